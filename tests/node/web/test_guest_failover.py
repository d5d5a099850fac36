"""A guest's seat must survive the loss of the serving node and a change of browser."""

import re
from collections.abc import Callable
from pathlib import Path

import pytest
import trio
from playwright.sync_api import expect

from consensus.crypto.signing import SigningKey
from node.game.operations import Leave
from node.replica.mempool import sign_action
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import DataDir
from node.web.guests.server import PORTS
from tests.english import english
from tests.harness.ports import occupy
from tests.node.processes import binary_output, run_checked, wait_until
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App, fetch, start_together
from tests.node.web.conftest import (
    FourNodeTable,
    Party,
    Visit,
    listening_ports,
    play_one_roll,
    suspended,
)
from tests.node.web.guest_host import hosting_table
from tests.node.web.interception import Interceptor, Sent
from tests.node.web.live_client import call_once
from tests.node.web.phones import ask_for_seat, ask_to_restore, sit_down, wait_for_fallbacks
from tests.node.web.playing import (
    TOO_MUCH,
    assert_results,
    bet_on_field,
    place_first_bet,
    save_proof,
    tap,
)
from tests.node.web.started_games import Game, game
from transport.base import Address

__all__ = ["game"]

pytestmark = [pytest.mark.extended, pytest.mark.page_modules]


async def get_index(port: int) -> bytes:
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        await stream.send_all(f"GET / HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n\r\n".encode())
        return bytes(await stream.receive_some())


async def test_guest_server_saves_the_port_that_it_chooses(tmp_path: Path) -> None:
    async with hosting_table(tmp_path) as host:
        update_app_settings(host.node.data_dir, guest_port=0)
        await host.server.open()
        port = load_app_settings(host.node.data_dir).guest_port
        assert port in PORTS
        assert host.feed.guest_address.endswith(f":{port}")
        assert (await get_index(port)).startswith(b"HTTP/1.1 200")


async def test_guest_server_moves_from_a_busy_port_and_says_so(tmp_path: Path) -> None:
    async with hosting_table(tmp_path) as host:
        old = load_app_settings(host.node.data_dir).guest_port
        async with await occupy(Address("0.0.0.0", old)):
            await host.server.open()
        port = load_app_settings(host.node.data_dir).guest_port
        assert port != old
        assert host.feed.guest_address.endswith(f":{port}")
        (warning,) = english((await host.feed.page_state())["warnings"])
        assert warning.startswith(f"Port {old} is in use, so phones now join on port {port}.")
        assert (await get_index(port)).startswith(b"HTTP/1.1 200")


def test_guest_fails_over_when_serving_node_is_killed(
    visit: Visit, four_nodes: FourNodeTable
) -> None:
    """The taps that the killed node has held must be applied exactly once."""
    phone = sit_down(visit, four_nodes.guest_urls["Anna"], "Ben")
    place_first_bet(phone)
    wait_for_fallbacks(phone, 3)
    wire = Interceptor(phone)
    with suspended(four_nodes.nodes["Dora"]), suspended(four_nodes.nodes["Emil"]):
        for chips in (10, TOO_MUCH, 20):
            tap(wire, chips)
        four_nodes.nodes["Anna"].kill()
        expect(phone.locator(".toast")).to_contain_text("Lost contact with Anna’s computer")
        tap(wire, 7)
        # The phone looks for a better server. Dora wakes up and still reports her old quorum.
        dora = four_nodes.guest_urls["Dora"]
        phone.wait_for_event("request", lambda request: request.url.startswith(dora))
    assert_results(phone, [True, False, True, True], 42)

    play_one_roll(four_nodes.guest_urls["Carl"], phone)
    last_roll = phone.locator("#history li").last
    expect(last_roll).to_have_class(re.compile("verified"))
    expect(last_roll).to_have_attribute("title", re.compile(r"your net result of [+−]?\d+$"))
    phone.locator(".trust").click()
    expect(phone.locator("#sheet")).to_contain_text(re.compile("as (Carl|Dora|Emil)’s guest"))
    expect(phone.locator("#sheet")).to_contain_text("this page came from Anna’s computer")
    expect(phone.locator(".secrets")).to_contain_text(re.compile("(Carl|Dora|Emil)’s secret"))
    phone.get_by_role("button", name="Verify this roll").click()
    expect(phone.locator(".verify-result")).to_contain_text("The roll checks out.")
    phone.get_by_role("button", name="Rolls and proofs").click()
    assert save_proof(phone, four_nodes.data_dirs["Anna"])["rolls"][0]["number"] == 1

    data = "--data", four_nodes.data_dirs["Carl"]
    match = re.search(
        r"^(\S+)\t\S+\tfield 5$", run_checked("prove", *data, "--list")[0], re.MULTILINE
    )
    assert match is not None
    proof = four_nodes.data_dirs["Carl"] / "proof"
    proof.write_bytes(binary_output("prove", *data, "--bet", match[1]))
    verified = run_checked("verify", "--data", four_nodes.data_dirs["Emil"], proof)[0]
    assert "Ben" in verified
    assert verified.rstrip().endswith("cannot show that the voting computers did not collude")


@pytest.mark.posix("Wine does not list the listening sockets of another process")
def test_computer_serves_phones_without_a_banner_until_its_player_declines(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    def served() -> list[str]:
        return sorted(name for name, _ in anna.call("table")["view"]["guest_servers"])

    anna, ben = start_app("Anna"), start_app("Ben")
    start_together(anna, ben)
    page = visit(ben.link)
    wait_until(lambda: served() == ["Anna", "Ben"])
    port = load_app_settings(DataDir(ben.data_dir)).guest_port
    assert port in listening_ports(ben.process.pid)
    page.get_by_role("button", name="Invite").click()
    (stop := page.get_by_role("button", name="Stop serving")).wait_for()
    expect(page.locator(".notices > *")).to_have_count(0)
    stop.click()
    wait_until(lambda: served() == ["Anna"])
    expect(stop).to_have_count(0)
    page.close()
    assert port not in listening_ports(ben.process.pid)
    run_checked("play", "--data", ben.data_dir, "-c", "guests on")
    wait_until(lambda: served() == ["Anna", "Ben"])


def leave(guest_url: str, key: SigningKey) -> None:
    """Leave the game with an action that a guest's key has signed."""
    table = fetch(f"{guest_url}api/v1/table?as={key.public_key.hex()}")[1]
    view, chain = table["view"], bytes.fromhex(table["chain"])
    signed = sign_action(key, chain, 0, view["seq"] + 1, [Leave(view["session"])])
    assert call_once(guest_url, "action", envelope=signed.envelope)[0]["refused"] == ""


def test_guest_catches_up_on_rolls_after_a_minute_offline(visit: Visit, game: Game) -> None:
    party = game.party
    phone = sit_down(visit, party.guest_url, "Finn")
    for _ in range(2):
        game.roll()
    phone.clock.install()
    wire = Interceptor(phone)
    wire.on_sent["payout_proof"] = Sent.refuse
    with wire.expect("payout_proof"):
        phone.reload()  # After a reload the page must request all proofs except the latest.
    phone.locator("#history button").click()
    phone.get_by_role("button", name="Earlier").click()
    expect(phone.locator("#sheet")).to_contain_text("Not verified")
    phone.locator("#sheet .close").click()
    seed = phone.evaluate("import('/net/guest.js').then((guest) => guest.recall('seat'))")
    phone.context.set_offline(offline=True)
    wire.on_sent.clear()
    phone.clock.run_for(11_000)
    expect(phone.locator("#headline")).to_have_text("Reconnecting…")
    phone.clock.run_for(49_000)
    expect(phone.locator("#headline")).to_have_text("Can’t find the table.")
    expect(phone.locator("#hint")).to_contain_text("ask one for their QR code")
    game.roll()
    # Simulates the table unseating a player who is offline for too long.
    leave(party.guest_url, SigningKey(bytes.fromhex(seed)))
    game.roll()
    phone.context.set_offline(offline=False)
    recent = fetch(f"{party.guest_url}api/v1/table")[1]["view"]["recent_rolls"][-3:]
    totals = [str(sum(roll["dice"])) for roll in recent]
    expect(phone.locator("#history")).to_have_text(re.compile(r"\s*".join([*totals, "$"])))
    expect(phone.locator("#players .me:not(.watching)")).to_contain_text("You")
    expect(phone.locator("#history li:not([title^='Rolled by Anna'])")).to_have_count(0)
    phone.locator("#history button").click()
    phone.get_by_role("button", name="Earlier").click()
    expect(phone.locator("#sheet h2")).to_have_text(re.compile(r"Roll 3: \d and \d, total \d+"))
    phone.get_by_role("button", name="Verify this roll").click()
    expect(phone.locator(".verify-result")).to_contain_text("the house made it")


def test_new_phone_gets_its_seat_and_bet_after_one_approval_even_at_a_locked_table(
    visit: Visit, own_party: Party, tmp_path: Path
) -> None:
    lost = sit_down(visit, own_party.guest_url, "Gina")
    bet_on_field(lost, 5)
    phone = ask_for_seat(visit(own_party.guest_url), "gina")
    expect(phone.get_by_role("alert")).to_contain_text("Is this you, Gina? Ask the table")
    assert_accessible(phone)
    run_checked("play", "--data", tmp_path / "anna", "-c", "lock")
    expect(lost.locator("#bar")).to_contain_text("Locked")
    phone.reload()
    expect(phone.locator("#lobby")).to_contain_text("This table is locked.")
    phone.get_by_role("button", name="Restore my seat").click()
    ask_to_restore(phone, "gina")
    phone.reload()
    expect(phone.locator("#lobby")).to_contain_text("Waiting for the table to restore your seat.")
    host = visit(own_party.host)
    host.get_by_role("button", name="Restore seat").click()
    question = host.get_by_role("alertdialog", name="seat to the new device?")
    question.get_by_role("button", name="Move seat").click()
    expect(lost.locator("#headline")).to_contain_text("moved to another device")
    expect(phone.locator("#players .me")).to_contain_text("You")
    expect(phone.locator("#rail .stack strong")).to_have_text("9,995")
    expect(phone.locator("#bet-field .my-chip")).to_have_text("5")
    standings = fetch(f"{own_party.guest_url}api/v1/report")[1]["standings"]
    assert [row["name"] for row in standings["game"]["players"]] == ["Gina"]
