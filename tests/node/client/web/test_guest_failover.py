"""A guest's seat outlives the computer that served the page, and the browser that it was taken in."""

import re
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

import pytest
import trio
import trio.testing
from playwright.sync_api import Page, expect

from consensus.crypto.signing import SigningKey
from node.client.web.feed import TableFeed
from node.client.web.guests import GuestServer
from node.errors import OperatorError
from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.operations import Leave
from node.game.receipts import BlockResult
from node.replica.mempool import sign_action
from node.replica.replica import REST_MS
from node.runtime.runtime import QUIET_SECONDS
from tests.node.client.web.conftest import ROOT, SECONDS_MAX, Friends, Party, Visit, throw
from tests.node.client.web.test_felt import complaints
from tests.node.client.web.test_guests import ask, sit_down


@pytest.mark.parametrize("late_ms", [2 * REST_MS, REST_MS + 1_000 * sum(QUIET_SECONDS)])
async def test_a_block_is_shown_though_its_record_comes_a_moment_after_the_word(
    tmp_path: Path, late_ms: float
) -> None:
    asked: list[int] = []
    tries = 1 + round(late_ms / REST_MS)

    def prove(result: BlockResult) -> tuple[bytes, tuple[bytes, ...], bytes, tuple[bytes, ...]]:
        asked.append(result.height)
        if len(asked) < tries:
            raise OperatorError("no certificate here shows that it is final")
        return b"terms", (), b"block", ()

    def find_roll(*_asked: object) -> NoReturn:
        raise AssertionError("nobody asks for a roll")

    feed = TableFeed(tmp_path, CrapsRules(CrapsParams()), bytes(32), prove, find_roll)
    feed._remember(BlockResult(7, 1, (), (), (), (), ()))
    assert (await feed.prove(7)).block == b"block".hex()
    assert asked == [7] * tries


async def test_guests_come_in_at_one_port_for_good(tmp_path: Path) -> None:
    told: list[str] = []
    known = tmp_path / "guests.txt"

    def no_store(*_asked: object) -> NoReturn:
        raise OperatorError("there is no node behind this door")

    def door() -> GuestServer:
        feed = TableFeed(tmp_path, CrapsRules(CrapsParams()), bytes(32), no_store, no_store)
        return GuestServer(feed, lambda: "127.0.0.1", known, told.append)

    async def visit(port: int) -> bytes:
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            await stream.send_all(f"GET / HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n\r\n".encode())
            return bytes(await stream.receive_some())

    async with trio.open_nursery() as nursery:
        entrance = await door().open(1, nursery)
        port = int(entrance.rpartition(":")[2])
        assert (await visit(port)).startswith(b"HTTP/1.1 200")
        nursery.cancel_scope.cancel()
    assert int(known.read_text()) == port
    with trio.fail_after(SECONDS_MAX):
        async with trio.open_nursery() as nursery:
            with socket.create_server(("", 0)) as other:
                port = other.getsockname()[1]
                known.write_text(str(port))
                assert await door().open(1, nursery) == f"127.0.0.1:{port}"
                await trio.testing.wait_all_tasks_blocked()
            (sentence,) = told
            assert sentence.startswith(f"Something else has port {port}, where your guests")
            while True:
                with suppress(OSError):
                    assert (await visit(port)).startswith(b"HTTP/1.1 200")
                    break
                await trio.sleep(0.1)
            nursery.cancel_scope.cancel()


def bitcraps(*words: object) -> bytes:
    command = [sys.executable, "-m", "node", *map(str, words)]
    return subprocess.run(
        command, cwd=ROOT, check=True, capture_output=True, timeout=SECONDS_MAX
    ).stdout


def bet_on_field(phone: Page, chips: int) -> None:
    """Bet five more, so that so many lie there, and wait until that is final."""
    phone.locator("#bet-field").click()
    own = phone.locator("#bet-field .own")
    expect(own).to_have_text(str(chips))
    expect(own).to_have_class("own")


def test_a_guest_plays_on_when_the_serving_node_is_killed(visit: Visit, friends: Friends) -> None:
    phone = sit_down(visit, friends.doors["Anna"], "Ben")
    late = visit(friends.doors["Anna"])
    expect(late.locator("#say")).to_have_text("All places are taken.")
    expect(late.locator("#name")).to_have_count(0)
    late.close()
    bet_on_field(phone, 5)
    throw(friends.doors["Carl"], phone)
    listed = bitcraps("prove", "--data", friends.folders["Dora"], "--list").decode()
    found = re.search(r"^(\S+)\t\S+\tfield 5$", listed, re.MULTILINE)
    assert found is not None
    proof = friends.folders["Dora"] / "proof"
    proof.write_bytes(bitcraps("prove", "--data", friends.folders["Dora"], "--bet", found[1]))
    assert b"Ben" in bitcraps("verify", "--data", friends.folders["Emil"], proof)

    phone.locator("#bet-field").click()
    friends.nodes["Anna"].kill()  # with a bet on its way, which counts once
    expect(phone.locator(".toast")).to_contain_text("You play on through Carl’s")
    expect(phone.locator("#bet-field .own")).to_have_class("own")
    bet_on_field(phone, 10)
    throw(friends.doors["Carl"], phone)
    expect(phone.locator("#past li").last).to_have_class(re.compile("signed"))
    phone.locator(".trust").click()
    expect(phone.locator("#sheet")).to_contain_text("You play as a guest of Carl")
    phone.get_by_role("button", name="Keep my seat").click()
    expect(phone.locator("#sheet")).to_contain_text("in case this phone or Carl’s computer is gone")
    link = phone.locator("#sheet code", has_text=friends.doors["Carl"]).inner_text()
    there = visit(link)  # as after a reload, which would find nothing
    expect(there.locator("#players .me")).to_contain_text("You")


def leave(entrance: str, phone: Page) -> None:
    """Give up the seat of a phone, by its own key."""
    key = SigningKey(bytes.fromhex(phone.evaluate("localStorage.getItem('seat')")))
    table = ask(f"{entrance}api/v1/table?as={key.public_key.hex()}")[1]
    view, chain = table["view"], bytes.fromhex(table["chain"])
    signed = sign_action(key, chain, 0, view["seq"] + 1, [Leave(view["session"])])
    assert ask(f"{entrance}api/v1/actions", signed.envelope)[1][0]["refused"] == ""


def test_a_guest_misses_no_throw_in_a_minute_without_network(visit: Visit, party: Party) -> None:
    phone, host = sit_down(visit, party.entrance, "Finn"), visit(party.host)
    for _ in range(2):
        throw(party.host, host)
    phone.clock.install()
    phone.route("**/api/v1/rolls/*", lambda route: route.abort())
    with phone.expect_request("**/api/v1/rolls/*"):
        phone.reload()  # then it has to ask for all but the newest
    phone.locator("#past button").click()
    phone.get_by_role("button", name="Earlier").click()
    expect(phone.locator("#sheet")).to_contain_text("Not checked")
    phone.locator("#sheet .x").click()
    phone.context.set_offline(offline=True)
    phone.unroute("**/api/v1/rolls/*")
    phone.clock.run_for(60_000)
    expect(phone.locator("#say")).to_have_text("Looking for the table …")
    throw(party.host, host)
    leave(party.entrance, phone)  # as the table lets go of who is away for longer
    throw(party.host, host)
    phone.context.set_offline(offline=False)
    thrown = ask(f"{party.entrance}api/v1/table")[1]["view"]["last"][-3:]
    totals = [str(sum(roll["dice"])) for roll in thrown]
    expect(phone.locator("#past")).to_have_text(re.compile(r"\s*".join([*totals, "$"])))
    expect(phone.locator("#players .me:not(.out)")).to_contain_text("You")
    expect(phone.locator("#past li:not(.signed)")).to_have_count(0)


def test_a_link_takes_the_seat_into_another_browser(visit: Visit, party: Party) -> None:
    phone = sit_down(visit, party.entrance, "Gina")
    offered = phone.locator("#second", has_text="Keep my seat")  # beside the first step
    offered.click()
    expect(phone.locator("#sheet")).to_contain_text("It works while Anna’s computer runs.")
    link = phone.locator("#seat-0").inner_text()
    phone.keyboard.press("Escape")
    bet_on_field(phone, 5)
    expect(offered).to_have_count(0)
    assert re.fullmatch(r"http://[0-9.]+:[0-9]+/#seat=[0-9a-f]{64}", link)
    other = visit(link)
    expect(other.locator("#bet-field .own")).to_have_text("5")
    assert "seat" not in other.url
    bet_on_field(other, 10)
    other.reload()
    expect(other.locator("#bet-field .own")).to_have_text("10")

    twin = visit(party.entrance)
    twin.locator("#name").fill("gina")
    twin.locator("#gold").click()
    expect(twin.get_by_role("alert")).to_contain_text("Gina sits here already. If that is you,")
    assert complaints(twin) == ""

    # Who has a seat in this browser is asked first.
    link = party.entrance + link[link.index("#") :]
    hana = sit_down(visit, party.entrance, "Hana")
    hana.once("dialog", lambda dialog: dialog.dismiss())
    with hana.expect_event("dialog"):
        hana.goto(link)
    expect(hana.locator("#players .me")).to_contain_text("You")
    expect(hana.locator("#bet-field .own")).to_have_count(0)
    hana.once("dialog", lambda dialog: dialog.accept())
    with hana.expect_event("dialog"):
        hana.goto(link)
    expect(hana.locator("#bet-field .own")).to_have_text("10")
