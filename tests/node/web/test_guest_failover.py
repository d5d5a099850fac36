"""A guest's seat must survive the loss of the serving node and a change of browser."""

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
from node.errors import OperatorError
from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.operations import Leave
from node.game.receipts import BlockResult
from node.network.interfaces import is_on_local_network
from node.replica.mempool import sign_action
from node.replica.replica import DEFER_MS_MAX
from node.runtime.runtime import CHECKPOINT_WAITS_SECONDS
from node.storage.guest_server import PortFile
from node.web.feed import ServedTable, TableFeed
from node.web.guests import GuestServer
from node.web.http import Request
from tests.node.processes import run_checked
from tests.node.web.accessibility import assert_accessible
from tests.node.web.conftest import (
    ROOT,
    TIMEOUT_SECONDS,
    FourNodeTable,
    Party,
    Visit,
    play_one_roll,
)
from tests.node.web.test_guests import fetch, sit_down

pytestmark = pytest.mark.extended


@pytest.mark.slow
@pytest.mark.parametrize(
    "late_ms", [2 * DEFER_MS_MAX, DEFER_MS_MAX + 1_000 * sum(CHECKPOINT_WAITS_SECONDS)]
)
async def test_block_proof_is_retried_until_finality_is_stored(
    tmp_path: Path, late_ms: float
) -> None:
    requested: list[int] = []
    tries = 1 + round(late_ms / DEFER_MS_MAX)

    def prove(result: BlockResult) -> tuple[bytes, tuple[bytes, ...], bytes, tuple[bytes, ...]]:
        requested.append(result.height)
        if len(requested) < tries:
            raise OperatorError("the finalization certificate is not stored yet")
        return b"terms", (), b"block", ()

    def find_roll(*_args: object) -> NoReturn:
        raise AssertionError("no roll should be requested")

    feed = TableFeed(
        tmp_path, lambda: ServedTable(CrapsRules(CrapsParams()), bytes(32), prove, find_roll)
    )
    feed._add_result(BlockResult(7, 1, (), (), (), (), ()))
    assert (await feed.prove(7)).block == b"block".hex()
    assert requested == [7] * tries


@pytest.mark.slow
async def test_guest_server_saves_its_port_and_waits_if_it_is_in_use(tmp_path: Path) -> None:
    notices: list[str] = []
    port_file = tmp_path / "guests.txt"

    def no_store(*_args: object) -> NoReturn:
        raise OperatorError("no node is running")

    def make_server() -> GuestServer:
        feed = TableFeed(
            tmp_path, lambda: ServedTable(CrapsRules(CrapsParams()), bytes(32), no_store, no_store)
        )
        return GuestServer(
            feed,
            lambda: "127.0.0.1",
            PortFile(port_file),
            notices.append,
            lambda: "invite",
            allows_address=is_on_local_network,
        )

    async def get_index(port: int) -> bytes:
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            await stream.send_all(f"GET / HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n\r\n".encode())
            return bytes(await stream.receive_some())

    async with trio.open_nursery() as nursery:
        guest_url = await make_server().open(1, nursery)
        port = int(guest_url.rpartition(":")[2])
        assert (await get_index(port)).startswith(b"HTTP/1.1 200")
        nursery.cancel_scope.cancel()
    assert int(port_file.read_text()) == port
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            with socket.create_server(("", 0)) as other:
                port = other.getsockname()[1]
                port_file.write_text(str(port))
                assert await make_server().open(1, nursery) == f"127.0.0.1:{port}"
                await trio.testing.wait_all_tasks_blocked()
            (notice,) = notices
            assert notice.startswith(f"Port {port} is in use by another program. Your guests")
            while True:
                with suppress(OSError):
                    assert (await get_index(port)).startswith(b"HTTP/1.1 200")
                    break
                await trio.sleep(0.1)
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("height", "addresses", "turns"),
    [(7, 1, 1), (9, 20, 0)],
    ids=["one address, a block that is not stored", "many addresses, a future block"],
)
async def test_backlog_of_slow_requests_delays_another_address_by_at_most_one_turn(
    tmp_path: Path, autojump_clock: trio.abc.Clock, height: int, addresses: int, turns: int
) -> None:
    def no_store(*_args: object) -> NoReturn:
        raise OperatorError("no node is running")

    feed = TableFeed(
        tmp_path, lambda: ServedTable(CrapsRules(CrapsParams()), bytes(32), no_store, no_store)
    )
    server = GuestServer(
        feed,
        lambda: "127.0.0.1",
        PortFile(tmp_path / "guests.txt"),
        print,
        str,
        allows_address=is_on_local_network,
    )
    feed._add_result(BlockResult(7, 1, (), (), (), (), ()))
    answered: list[str] = []

    async def request_block(address: str, height: int) -> None:
        request = Request(
            address=address, method="GET", path=f"/api/v1/blocks/{height}", query="",
            headers={"host": "localhost"}, body=b"",
        )  # fmt: skip
        await server.handle_request(request)
        answered.append(address)

    async with trio.open_nursery() as nursery:
        for number in range(20):
            nursery.start_soon(request_block, f"10.0.1.{number % addresses}", height)
        await trio.testing.wait_all_tasks_blocked()
        await request_block("10.0.0.2", 1)
        nursery.cancel_scope.cancel()
    assert answered.index("10.0.0.2") == turns


def binary_output(*args: object) -> bytes:
    command = [sys.executable, "-m", "node", *map(str, args)]
    return subprocess.run(
        command, cwd=ROOT, check=True, capture_output=True, timeout=TIMEOUT_SECONDS
    ).stdout


def bet_on_field(phone: Page, chips: int) -> None:
    """Add 5 chips to the field bet, and wait until a stake of `chips` is final."""
    phone.locator("#bet-field").click()
    chip = phone.locator("#bet-field .my-chip")
    expect(chip).to_have_text(str(chips))
    expect(chip).to_have_class(re.compile(r"^my-chip p[0-7]( striped)?$"))


def enter_code(phone: Page, code: str) -> None:
    phone.get_by_role("button", name="Restore my seat").click()
    phone.get_by_label("Rejoin code or name").fill(code)
    phone.keyboard.press("Enter")


def test_guest_fails_over_when_serving_node_is_killed(
    visit: Visit, four_nodes: FourNodeTable
) -> None:
    phone = sit_down(visit, four_nodes.guest_urls["Anna"], "Ben")
    late = visit(four_nodes.guest_urls["Anna"])
    expect(late.get_by_role("heading", level=1)).to_have_text("The table is full.")
    expect(late.locator("#name")).to_have_count(0)
    late.close()
    bet_on_field(phone, 5)
    play_one_roll(four_nodes.guest_urls["Carl"], phone)
    listed = run_checked("prove", "--data", four_nodes.data_dirs["Dora"], "--list")[0]
    match = re.search(r"^(\S+)\t\S+\tfield 5$", listed, re.MULTILINE)
    assert match is not None
    proof = four_nodes.data_dirs["Dora"] / "proof"
    proof.write_bytes(
        binary_output("prove", "--data", four_nodes.data_dirs["Dora"], "--bet", match[1])
    )
    assert "Ben" in run_checked("verify", "--data", four_nodes.data_dirs["Emil"], proof)[0]

    phone.on("dialog", lambda dialog: dialog.accept())
    phone.locator("#bet-field").click()
    four_nodes.nodes["Anna"].kill()  # The bet in flight must be applied exactly once.
    expect(phone.locator(".toast")).to_contain_text("You’re now playing through Carl’s")
    expect(phone.locator("#bet-field .my-chip")).to_have_class(
        re.compile(r"^my-chip p[0-7]( striped)?$")
    )
    bet_on_field(phone, 10)
    play_one_roll(four_nodes.guest_urls["Carl"], phone)
    expect(phone.locator("#history li").last).to_have_class(re.compile("verified"))
    phone.locator(".trust").click()
    expect(phone.locator("#sheet")).to_contain_text("You’re playing as Carl’s guest")
    expect(phone.locator("#sheet")).to_contain_text("this page came from Anna’s computer")
    phone.get_by_role("button", name="Get my rejoin code").click()
    expect(phone.locator("#sheet")).to_contain_text(
        "in case this phone or Carl’s computer goes down"
    )
    expect(phone.locator("#sheet")).to_contain_text(four_nodes.guest_urls["Carl"].split("/")[2])
    rejoined = visit(four_nodes.guest_urls["Carl"])  # A reload would fail.
    expect(rejoined.get_by_role("heading", level=1)).to_have_text("The table is full.")
    enter_code(rejoined, phone.locator("#rejoin-code").inner_text())
    expect(rejoined.locator("#players .me")).to_contain_text("You")


def leave(guest_url: str, phone: Page) -> None:
    """Leave the game with an action signed by the guest key stored in `phone`."""
    key = SigningKey(
        bytes.fromhex(phone.evaluate("import('/lib/guest.js').then((guest) => guest.rejoinCode())"))
    )
    table = fetch(f"{guest_url}api/v1/table?as={key.public_key.hex()}")[1]
    view, chain = table["view"], bytes.fromhex(table["chain"])
    signed = sign_action(key, chain, 0, view["seq"] + 1, [Leave(view["session"])])
    assert fetch(f"{guest_url}api/v1/actions", signed.envelope)[1][0]["refused"] == ""


def test_guest_catches_up_on_rolls_after_a_minute_offline(visit: Visit, own_party: Party) -> None:
    party = own_party
    phone, host = sit_down(visit, party.guest_url, "Finn"), visit(party.host)
    for _ in range(2):
        play_one_roll(party.host, host)
    phone.clock.install()
    phone.route("**/api/v1/rolls/*", lambda route: route.abort())
    with phone.expect_request("**/api/v1/rolls/*"):
        phone.reload()  # After a reload the page must request all proofs except the latest.
    phone.locator("#history button").click()
    phone.get_by_role("button", name="Earlier").click()
    expect(phone.locator("#sheet")).to_contain_text("Not verified")
    phone.locator("#sheet .close").click()
    phone.context.set_offline(offline=True)
    phone.unroute("**/api/v1/rolls/*")
    phone.clock.run_for(60_000)
    expect(phone.locator("#headline")).to_have_text("Reconnecting…")
    play_one_roll(party.host, host)
    # Simulates the table unseating a player who is offline for too long.
    leave(party.guest_url, phone)
    play_one_roll(party.host, host)
    phone.context.set_offline(offline=False)
    recent = fetch(f"{party.guest_url}api/v1/table")[1]["view"]["recent_rolls"][-3:]
    totals = [str(sum(roll["dice"])) for roll in recent]
    expect(phone.locator("#history")).to_have_text(re.compile(r"\s*".join([*totals, "$"])))
    expect(phone.locator("#players .me:not(.watching)")).to_contain_text("You")
    expect(phone.locator("#history li:not(.verified)")).to_have_count(0)


@pytest.mark.long
def test_rejoin_code_restores_seat_in_another_browser(visit: Visit, party: Party) -> None:
    phone = sit_down(visit, party.guest_url, "Gina")
    offered = phone.locator("#secondary", has_text="Rejoin code")
    offered.click()
    expect(phone.locator("#sheet")).to_contain_text("It works while Anna’s computer is running.")
    code = phone.locator("#rejoin-code").inner_text()
    phone.keyboard.press("Escape")
    bet_on_field(phone, 5)
    expect(offered).to_have_count(0)
    assert re.fullmatch(r"[0-9a-f]{64}", code)
    other = visit(party.guest_url)
    urls: list[str] = []
    other.on("framenavigated", lambda frame: urls.append(frame.url))
    other.on("request", lambda request: urls.append(request.url))
    enter_code(other, "ab" * 32)  # Such as the code for another table.
    expect(other.get_by_role("dialog")).to_contain_text(
        "No seat at this table has that code or name"
    )
    other.keyboard.press("Escape")
    enter_code(other, f" {code.upper()} ")
    expect(other.locator("#bet-field .my-chip")).to_have_text("5")
    assert code not in " ".join(urls).lower()
    bet_on_field(other, 10)
    other.reload()
    expect(other.locator("#bet-field .my-chip")).to_have_text("10")

    same_name = visit(party.guest_url)
    same_name.locator("#name").fill("gina")
    same_name.get_by_role("button", name="Take a seat").click()
    expect(same_name.get_by_role("alert")).to_contain_text("Is this you, Gina? Ask the table")
    assert_accessible(same_name)
