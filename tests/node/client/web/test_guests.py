"""Guests: a phone without a node has a seat of its own, and nobody else's."""

import json
import re
import socket
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from playwright.sync_api import Page, expect

from consensus.crypto.signing import PublicKey, key_id
from consensus.encoding import encode
from node.game.craps.bets import CrapsBet
from node.game.operations import Leave, PlaceBet, Sit, TakeDown
from node.replica.genesis import NO_INVITE, Join
from node.replica.membership import SetVote
from node.replica.mempool import AnyOperation, sign_action
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_join
from tests.node.client.web.conftest import Party, Visit, let_phones_in, table_of_anna, throw
from tests.node.client.web.test_felt import throw as throw_once


def ask(url: str, data: bytes | None = None, **headers: str) -> tuple[int, Any]:
    try:
        with urlopen(Request(url, data, headers)) as answer:
            return answer.status, json.load(answer)
    except HTTPError as error:
        with error:
            return error.code, error.read()


@dataclass
class Guest:
    """A guest whose browser is this program."""

    entrance: str
    keys: Keys

    @property
    def key(self) -> PublicKey:
        return self.keys.identity.public_key

    def table(self) -> Any:
        status, page = ask(f"{self.entrance}api/v1/table?as={self.key.hex()}")
        assert status == 200
        return page

    def join(self, name: str, secret: bytes = NO_INVITE) -> tuple[int, Any]:
        request = Join(secret, member_of(self.keys, name), ())
        signed = sign_join(self.keys, bytes.fromhex(self.table()["chain"]), request)
        return ask(f"{self.entrance}api/v1/join", signed)

    def sign(self, seq: int, *operations: AnyOperation) -> bytes:
        chain = bytes.fromhex(self.table()["chain"])
        return sign_action(self.keys.identity, chain, 0, seq, operations).envelope

    def hand_in(self, envelope: bytes) -> tuple[int, Any]:
        return ask(f"{self.entrance}api/v1/actions", envelope)


def test_what_a_guest_did_not_sign_changes_nothing(party: Party) -> None:
    guest, thief = Guest(party.entrance, Keys(b"g" * 32)), Guest(party.entrance, Keys(b"t" * 32))
    assert guest.table()["view"]["me"] == -1
    assert guest.join("Gil")[1][0]["refused"] == ""
    assert guest.join("Gil") == (200, [])
    assert thief.join("Ted", secret=b"of an invite ...")[0] == 400  # it could ask for a vote
    assert thief.join("gil")[1][0]["refused"].startswith("a member of this table has this name")
    view = guest.table()["view"]
    assert not view["players"][view["me"]]["votes"]

    game = max(0, view["session"])
    field = next(box["kind"] for box in guest.table()["boxes"] if box["name"] == "field")
    bet = PlaceBet(game, field, 0, 7)
    signed = guest.sign(1, Sit(game), bet)
    status, answers = guest.hand_in(signed)
    assert (status, {answer["refused"] for answer in answers}) == (200, {""})
    assert guest.hand_in(signed) == (200, answers)  # it counts once

    chain = bytes.fromhex(guest.table()["chain"])
    forged = sign_action(thief.keys.identity, chain, 0, 2, [bet]).envelope
    as_guest = forged.replace(key_id(thief.key), key_id(guest.key))
    elsewhere = sign_action(guest.keys.identity, bytes(32), 0, 2, [bet]).envelope
    altered = guest.sign(2, bet).replace(encode(bet), encode(PlaceBet(game, field, 0, 8)))
    for envelope in (forged, as_guest, elsewhere, altered, b"", signed[:-1]):
        assert guest.hand_in(envelope)[0] == 503
    assert guest.hand_in(guest.sign(2, SetVote(1)))[0] == 503  # a phone's vote could stop the table
    assert guest.hand_in(guest.sign(1, bet))[1][0]["height"] == 0  # the number is used
    after = guest.table()["view"]
    assert after["seq"] == 1
    # Bets that other tests left on the layout bring the dice at any moment.
    me, before = after["players"][after["me"]], view["players"][view["me"]]
    paid = [one for roll in after["last"] for one in roll["paid"] if one["player"] == after["me"]]
    assert [one["stake"] for one in me["bets"] or paid] == [7]
    gained = sum(one["chips"] for one in paid) - (7 if me["bets"] else 0)
    assert me["rack"] == before["rack"] + gained
    guest.hand_in(guest.sign(2, TakeDown(game, field, 0), Leave(game)))


def test_the_door_makes_the_node_sign_nothing_but_its_yes(party: Party) -> None:
    entrance, secret = party.entrance, party.host.partition("#")[2]
    for path in ("operations", "invite", "guests"):
        assert (
            ask(f"{entrance}api/v1/{path}", b"[[9,0]]", Authorization=f"Bearer {secret}")[0] == 404
        )
    assert ask(f"{entrance}api/v1/join", b"x")[0] == 400
    assert ask(entrance + "api/v1/table", Host="bank.example")[0] == 421
    assert ask(entrance + "api/v1/table", Origin="http://bank.example")[0] == 403
    [[_, door]] = ask(entrance + "api/v1/table")[1]["view"]["doors"]
    for path, origin, status in (
        ("api/v1/table", f"http://{door}", 200),  # a page of another member's door, or this one's
        ("api/v1/table", f"http://{door}0", 403),
        ("", f"http://{door}", 403),
    ):
        assert ask(entrance + path, Origin=origin)[0] == status
    for key in ("", "?as=", "?as=xyz", "?as=00"):
        assert ask(f"{entrance}api/v1/table{key}")[1]["view"]["me"] == -1


HOSTILE = (
    b"GET /api/v1/table HTTP/1.1\r\nHost: bank.example\r\n\r\n",
    b"POST /api/v1/operations HTTP/1.1\r\nHost: 127.0.0.1:%d\r\nContent-Length: 7\r\n\r\n[[9,0]]",
    b"POST /api/v1/actions HTTP/1.1\r\nHost: 127.0.0.1:%d\r\nOrigin: http://a\r\nContent-Length: 1\r\n\r\nx",
    b"POST /api/v1/join HTTP/1.1\r\nHost: 127.0.0.1:%d\r\nContent-Length: 99999999\r\n\r\n"
    + bytes(99_999),
    b"GET / HTTP/1.1\r\nHost: 127.0.0.1:%d\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n\x81",
    b"GET / HTTP/1.1\r\nX: " + b"x" * 20_000,
    b"GET /api/v1/rolls/99999",
    bytes(range(256)),
)


def test_thousands_of_hostile_requests_leave_the_node_playing_and_nothing_signed(
    tmp_path: Path,
) -> None:
    with table_of_anna(tmp_path / "anna") as (address, _):  # where no game of others has timers
        entrance = let_phones_in(address)
        port = int(entrance.strip("/").rpartition(":")[2])
        before = ask(f"{entrance}api/v1/table")[1]["view"]["state_root"]
        slow = [from_stranger(port, HOSTILE[-2]) for _ in range(30)]
        for turn in range(2_000):
            request = HOSTILE[turn % len(HOSTILE)]
            from_stranger(port, request.replace(b"%d", str(port).encode())).close()
        assert ask(f"{entrance}api/v1/table")[1]["view"]["state_root"] == before
        assert Guest(entrance, Keys(b"m" * 32)).join("Mo")[1][0]["refused"] == ""
        for one in slow:
            one.close()


def from_stranger(port: int, sent: bytes) -> socket.socket:
    """Send something from an address that nobody else has, for limits are those of an address."""
    stranger = socket.create_connection(("127.0.0.1", port), 10, source_address=("127.0.0.9", 0))
    with suppress(OSError):  # the server has heard enough
        stranger.sendall(sent)
    return stranger


def sit_down(visit: Visit, entrance: str, name: str) -> Page:
    phone = visit(entrance)
    expect(phone.locator("#say")).to_have_text("Anna keeps a seat for you.")
    phone.locator("#name").fill(name)
    phone.get_by_role("button", name="Sit down").click()
    expect(phone.locator("#players .me")).to_contain_text("You")
    return phone


def state_root(page: Page) -> str:
    """Return the state root of the table that the server shows this browser."""
    asked = """async () => {
      const headers = { Authorization: `Bearer ${sessionStorage.getItem("secret")}` };
      return (await (await fetch("/api/v1/table", { headers })).json()).view.state_root;
    }"""
    return str(page.evaluate(asked))


def test_four_browsers_with_one_node_play_a_whole_hand(visit: Visit, party: Party) -> None:
    host = visit(party.host)
    guests = {name: sit_down(visit, party.entrance, name) for name in ("Ben", "Cleo", "Eve")}
    everybody = {"Anna": host, **guests}
    total = 0
    while total != 7:
        point = ask(f"{party.entrance}api/v1/table")[1]["point"]
        throw(party.host, *everybody.values())
        dice = ask(f"{party.entrance}api/v1/table")[1]["view"]["last"][-1]["dice"]
        total = sum(dice) if point else 0
    for one in everybody.values():  # each browser held dice and pays against the votes
        expect(one.locator("#past li").last).to_have_class(re.compile("signed"))
    guests["Ben"].locator(".trust").click()
    expect(guests["Ben"].locator("#sheet")).to_contain_text("Anna is the house here.")
    guests["Ben"].get_by_role("button", name="Check this throw").click()
    expect(guests["Ben"].locator(".verdict")).to_contain_text("The throw is right.")

    guests["Ben"].reload()
    expect(guests["Ben"].locator("#players .me")).to_contain_text("You")
    for player in ask(f"{party.entrance}api/v1/table")[1]["view"]["players"]:
        if player["name"] in everybody:
            rack = everybody[player["name"]].locator(".purse strong")
            expect(rack).to_have_text(f"{player['rack']:,}")
    assert len({state_root(one) for one in everybody.values()}) == 1


def test_phones_that_went_away_keep_nobody_waiting(visit: Visit, tmp_path: Path) -> None:
    with table_of_anna(tmp_path / "anna", "--rule", "thrower_ms=1500") as (address, _):
        entrance = let_phones_in(address)
        gone = [Guest(entrance, Keys(bytes([number]) * 32)) for number in range(3)]
        for guest, name in zip(gone, ("Max", "Zoe", "Ida"), strict=True):
            assert guest.join(name)[1][0]["refused"] == ""
            assert guest.hand_in(guest.sign(1, Sit(0)))[1][0]["refused"] == ""
        phone = sit_down(visit, entrance, "Dan")
        for guest in gone:
            bet = guest.sign(2, PlaceBet(0, CrapsBet.PASS, 0, 10))
            assert guest.hand_in(bet)[1][0]["refused"] == ""
        phone.locator("#bet-pass").click()
        expect(phone.locator("#players .silent")).to_have_count(3)
        expect(phone.locator("#players .silent").first).to_contain_text("sits out")
        expect(phone.locator("#hint")).to_contain_text("did not throw in time, so the dice went on")
        for _ in range(5):
            throw_once(phone)  # no throw that the page offers is refused
        expect(phone.locator("#players .silent")).to_have_count(3)
        phone.close()


def test_of_two_tabs_the_newest_has_the_seat(visit: Visit, party: Party) -> None:
    first = sit_down(visit, party.entrance, "Dan")
    second = first.context.new_page()
    second.goto(party.entrance)
    expect(first.locator("#say")).to_have_text("You play in another tab.")
    second.locator("#bet-field").click()
    expect(second.locator("#bet-field .own")).to_have_class("own")
    first.get_by_role("button", name="Play here").click()
    expect(second.locator("#say")).to_have_text("You play in another tab.")
    first.locator("#bet-field").click()
    expect(first.locator("#bet-field .own")).to_have_text("10")
    expect(first.locator("#bet-field .own")).to_have_class("own")
