"""Tests of the guest server: each guest controls their own seat and no other."""

import re
import socket
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from consensus.crypto.signing import PublicKey, key_id
from consensus.encoding import encode
from node.game.operations import Leave, PlaceBet, Sit, TakeDown
from node.replica.genesis import Join
from node.replica.membership import SetVote
from node.replica.mempool import AnyOperation, sign_action
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_join
from tests.node.web.apps import fetch
from tests.node.web.conftest import (
    ROLLED_BY_ANNA,
    Party,
    Visit,
    listening_ports,
    play_one_roll,
    single_node_table,
    start_guest_server,
    table_with_guests,
)
from tests.node.web.live_client import LiveClient, call_once
from tests.node.web.phones import sit_down

pytestmark = pytest.mark.extended


@dataclass
class Guest:
    """A guest that uses the API directly instead of a browser."""

    guest_url: str
    keys: Keys

    @property
    def key(self) -> PublicKey:
        return self.keys.identity.public_key

    def table(self) -> Any:
        status, page = fetch(f"{self.guest_url}api/v1/table?as={self.key.hex()}")
        assert status == 200
        return page

    def join(self, name: str, *, guest: int = 1) -> str:
        """Ask a table that admits everyone until it has decided. Return the refusal, or ""."""
        chain = self.table()["chain"]
        request = Join(member_of(self.keys, name), guest)
        signed = sign_join(self.keys, bytes.fromhex(chain), request)
        with LiveClient(self.guest_url) as client:
            result = client.call("join", chain=chain, envelope=signed)
            while result["status"] == "waiting":
                result = client.next("join")["result"]
        return str(result["refused"])

    def sign(self, seq: int, *operations: AnyOperation) -> bytes:
        chain = bytes.fromhex(self.table()["chain"])
        return sign_action(self.keys.identity, chain, 0, seq, operations).envelope

    def post_action(self, envelope: bytes) -> Any:
        return call_once(self.guest_url, "action", envelope=envelope)


@pytest.mark.process
@pytest.mark.posix("Wine does not list the listening sockets of another process")
def test_guest_port_opens_only_on_request(tmp_path: Path) -> None:
    with single_node_table(tmp_path / "anna") as (address, process):
        before = listening_ports(process)
        port = int(start_guest_server(address).strip("/").rpartition(":")[2])
        assert port not in before
        assert listening_ports(process) == before | {port}


@pytest.mark.process
def test_only_actions_signed_by_the_guest_change_the_table(party: Party) -> None:
    guest, thief = Guest(party.guest_url, Keys(b"g" * 32)), Guest(party.guest_url, Keys(b"t" * 32))
    assert guest.table()["view"]["me"] == -1
    assert guest.join("Gil") == ""
    assert thief.join("Ted", guest=0).startswith("only a phone can ask here")  # It could vote.
    assert thief.join("anna").startswith("a member of this table already uses this name")
    view = guest.table()["view"]
    assert not view["players"][view["me"]]["votes"]

    game = max(0, view["session"])
    field = next(box["kind"] for box in guest.table()["betting_areas"] if box["name"] == "field")
    bet = PlaceBet(game, field, 0, 7)
    signed = guest.sign(1, Sit(game), bet)
    answers = guest.post_action(signed)
    assert {response["refused"] for response in answers} == {""}
    assert guest.post_action(signed) == answers  # A repeated action is applied only once.

    chain = bytes.fromhex(guest.table()["chain"])
    forged = sign_action(thief.keys.identity, chain, 0, 2, [bet]).envelope
    as_guest = forged.replace(key_id(thief.key), key_id(guest.key))
    wrong_table = sign_action(guest.keys.identity, bytes(32), 0, 2, [bet]).envelope
    altered = guest.sign(2, bet).replace(encode(bet), encode(PlaceBet(game, field, 0, 8)))
    for envelope in (forged, as_guest, wrong_table, altered, b"", signed[:-1], bytes(5_000)):
        assert guest.post_action(envelope)["code"] == "invalid"
    # A guest validator could stall the table.
    assert guest.post_action(guest.sign(2, SetVote(1)))["code"] == "invalid"
    # The sequence number is already used.
    assert guest.post_action(guest.sign(1, bet))[0]["height"] == 0
    after = guest.table()["view"]
    assert after["seq"] == 1
    me, before = after["players"][after["me"]], view["players"][view["me"]]
    assert [entry["stake"] for entry in me["bets"]] == [7]
    assert me["stack"] == before["stack"] - 7
    guest.post_action(guest.sign(2, TakeDown(game, field, 0), Leave(game)))


@pytest.mark.process
def test_guest_server_rejects_owner_routes_and_foreign_origins(party: Party) -> None:
    guest_url, secret = party.guest_url, party.host.partition("#")[2]
    for path in ("operations", "guests", "results/0123456789abcdef/confirm"):
        assert (
            fetch(f"{guest_url}api/v1/{path}", b"[[9,0]]", Authorization=f"Bearer {secret}")[0]
            == 403
        )
    standings = fetch(f"{guest_url}api/v1/report?result=another")[1]["standings"]
    assert standings["game"]["players"]
    assert standings["results"] == standings["groups"] == []
    assert call_once(guest_url, "operations", operations={"op": "sit"})["code"] == "forbidden"
    status, text = fetch(guest_url, Host="bank.example")
    assert (status, b"Open the page with the computer's IP address" in text) == (421, True)
    for host in ("anna.local:7777", "localhost:8000", "192.168.1.20:8000"):
        assert fetch(guest_url + "api/v1/table", Host=host, Origin=f"http://{host}")[0] == 200
    assert fetch(guest_url + "api/v1/table", Origin="http://bank.example")[0] == 403
    [[_, guest_address]] = fetch(guest_url + "api/v1/table")[1]["view"]["guest_servers"]
    for path, origin, status in (
        ("api/v1/table", f"http://{guest_address}", 200),  # The origin of a member's guest server.
        ("api/v1/table", "http://8.8.8.8:7777", 403),
        ("", f"http://{guest_address}", 403),
    ):
        assert fetch(guest_url + path, Origin=origin)[0] == status
    for key in ("", "?as=", "?as=xyz", "?as=00"):
        assert fetch(f"{guest_url}api/v1/table{key}")[1]["view"]["me"] == -1


HOSTILE_REQUESTS = (
    b"GET /api/v1/table HTTP/1.1\r\nHost: bank.example\r\n\r\n",
    b"POST /api/v1/operations HTTP/1.1\r\nHost: 127.0.0.1:%d\r\nContent-Length: 7\r\n\r\n[[9,0]]",
    b"GET /api/v1/live HTTP/1.1\r\nHost: 127.0.0.1:%d\r\nOrigin: http://a\r\n"
    b"Content-Length: 1\r\n\r\nx",
    b"POST /api/v1/live HTTP/1.1\r\nHost: 127.0.0.1:%d\r\nContent-Length: 99999999\r\n\r\n"
    + bytes(99_999),
    b"GET / HTTP/1.1\r\nHost: 127.0.0.1:%d\r\nUpgrade: websocket\r\n"
    b"Connection: upgrade\r\n\r\n\x81",
    b"GET / HTTP/1.1\r\nX: " + b"x" * 20_000,
    b"GET /api/v1/rolls/99999",
    bytes(range(256)),
)


@pytest.mark.process
def test_hostile_request_flood_changes_no_state_and_guests_can_still_join(
    tmp_path: Path,
) -> None:
    # A new table, so that the guests of other tests cannot change the state.
    with table_with_guests(tmp_path / "anna") as (_, guest_url):
        port = int(guest_url.strip("/").rpartition(":")[2])
        before = fetch(f"{guest_url}api/v1/table")[1]["view"]["state_root"]
        slow = [send_as_attacker(port, HOSTILE_REQUESTS[-2]) for _ in range(30)]
        for turn in range(2_000):
            request = HOSTILE_REQUESTS[turn % len(HOSTILE_REQUESTS)]
            send_as_attacker(port, request.replace(b"%d", str(port).encode())).close()
        assert fetch(f"{guest_url}api/v1/table")[1]["view"]["state_root"] == before
        assert Guest(guest_url, Keys(b"m" * 32)).join("Mo") == ""
        for connection in slow:
            connection.close()


def send_as_attacker(port: int, data: bytes) -> socket.socket:
    """Connect from 127.0.0.9 and send `data`, so per-address limits spare other clients."""
    connection = socket.create_connection(("127.0.0.1", port), 10, source_address=("127.0.0.9", 0))
    with suppress(OSError):  # The server may close the connection early.
        connection.sendall(data)
    return connection


def state_root(page: Page) -> str:
    """Return the state root that the server reports to this browser."""
    script = """async () => {
      const headers = { Authorization: `Bearer ${sessionStorage.getItem("secret")}` };
      return (await (await fetch("/api/v1/table", { headers })).json()).view.state_root;
    }"""
    return str(page.evaluate(script))


def test_three_browsers_on_one_node_play_and_verify_their_rolls(
    visit: Visit, own_party: Party
) -> None:
    party = own_party
    host = visit(party.host)
    guests = {name: sit_down(visit, party.guest_url, name) for name in ("Ben", "Cleo")}
    everybody = {"Anna": host, **guests}
    for _ in range(2):
        play_one_roll(party.host, *everybody.values())
    # Each browser has verified the dice and its payout against the signatures.
    for name, page in everybody.items():
        expect(page.locator("#history li")).to_have_count(2)
        title = "Rolled by your computer" if name == "Anna" else ROLLED_BY_ANNA
        expect(page.locator("#history li").last).to_have_attribute("title", title)
    guests["Ben"].locator(".trust").click()
    expect(guests["Ben"].locator("#sheet")).to_contain_text("Anna is the house here.")
    for warning in ("Anna could choose the dice", "could change it to bet your chips"):
        expect(guests["Ben"].locator("#sheet")).to_contain_text(warning)
    guests["Ben"].get_by_role("button", name="Verify this roll").click()
    expect(guests["Ben"].locator(".verify-result")).to_contain_text("the house made it")

    guests["Ben"].reload()
    expect(guests["Ben"].locator("#players .me")).to_contain_text("You")
    for player in fetch(f"{party.guest_url}api/v1/table")[1]["view"]["players"]:
        if player["name"] in everybody:
            stack = everybody[player["name"]].locator(".stack strong")
            expect(stack).to_have_text(f"{player['stack']:,}")
    assert len({state_root(page) for page in everybody.values()}) == 1


def test_newest_tab_takes_over_the_guest_seat(visit: Visit, party: Party) -> None:
    first = sit_down(visit, party.guest_url, "Dan")
    second = first.context.new_page()
    second.goto(party.guest_url)
    expect(first.locator("#headline")).to_have_text("You’re playing in another tab.")
    second.locator("#bet-field").click()
    expect(second.locator("#bet-field .my-chip")).to_have_class(
        re.compile(r"^my-chip p[0-7]( striped)?$")
    )
    first.get_by_role("button", name="Play here").click()
    expect(second.locator("#headline")).to_have_text("You’re playing in another tab.")
    first.locator("#bet-field").click()
    expect(first.locator("#bet-field .my-chip")).to_have_text("10")
    expect(first.locator("#bet-field .my-chip")).to_have_class(
        re.compile(r"^my-chip p[0-7]( striped)?$")
    )
