"""When a table starts a game for its phones: the rule by itself, and in a real node's lobby."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from node.errors import OperatorError
from node.game.params import GameParams, JoinRule
from node.group.autopilot.phone_start import (
    COUNTDOWN_MS,
    PODIUM_COUNTDOWN_MS,
    PODIUM_MS,
    RECONNECT_MS,
    Occasion,
    StartVote,
    tap_digest,
)
from node.group.roles.lobby_host import LobbyHost
from node.group.roster import Entry
from node.lifecycle.node import Hosting
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.storage.app_settings import load_app_settings
from node.storage.internet import NO_OPTIONS, InternetOptions
from node.storage.keystore import Keys
from node.views.lobby import PhoneStart
from node.web.guests.requests import TapStart
from node.web.guests.server import Guest
from node.web.state.patches import Json
from tests.node.web.guest_host import GuestHost, Socket, hosting_lobby
from tests.work import count_lines

KEYS = {name: Keys(name.encode() * 32) for name in "ABCD"}


def key(name: str) -> bytes:
    return KEYS[name].identity.public_key


class Room:
    """An `StartVote` whose phones have one letter as their name."""

    def __init__(self, phones: str, *, is_podium: bool, nonce: bytes = b"1", **more: bool) -> None:
        self._occasion = Occasion(phones=(), is_podium=is_podium, **more)
        self.start = StartVote(nonce, self._occasion, 0)
        self.phones = phones
        self.is_due(0, phones)

    def is_due(self, now_ms: int, connected: str) -> bool:
        phones = [Entry(key(name), name, 1) for name in self.phones]
        self.start.observe(replace(self._occasion, phones=phones), [*map(key, connected)], now_ms)
        return self.start.is_due(now_ms)

    def tap(self, names: str) -> None:
        start_id = self.start.view.id
        for name in names:
            self.start.tap(start_id, key(name), KEYS[name].sign_link(tap_digest(start_id)))


def test_first_phone_keeps_its_role_through_a_reload_and_passes_it_on_when_it_is_gone() -> None:
    room = Room("ABC", is_podium=False)
    room.is_due(RECONNECT_MS - 1, "BC")
    with pytest.raises(OperatorError):
        room.tap("B")
    room.is_due(RECONNECT_MS, "BC")
    assert room.start.view.starter == "B"
    room.phones = "AC"
    assert not room.is_due(RECONNECT_MS, "BC")
    room.tap("C")
    assert room.is_due(RECONNECT_MS, "C")


@pytest.mark.parametrize(
    ("phones", "taps", "missing"),
    [("", "", 1), ("A", "A", 0), ("AB", "AA", 1), ("ABC", "AC", 0), ("ABCD", "AB", 1)],
)
def test_next_match_needs_more_than_half_and_waits_for_the_podium(
    phones: str, taps: str, missing: int
) -> None:
    room = Room(phones, is_podium=True)
    room.tap(taps)
    assert not room.is_due(PODIUM_MS - 1, phones)
    assert room.start.view.missing == missing
    assert room.is_due(PODIUM_MS, phones) == (not missing)


def test_only_connected_phones_count_and_a_reload_changes_nothing() -> None:
    room = Room("AB", is_podium=True)
    room.tap("A")
    assert not room.is_due(PODIUM_MS, "AB")
    assert not room.is_due(PODIUM_MS + RECONNECT_MS - 1, "A")
    assert not room.is_due(PODIUM_MS + 3 * RECONNECT_MS, ""), "nobody is there to play"
    assert room.is_due(PODIUM_MS + 4 * RECONNECT_MS, "A")


def test_replayed_forged_and_strangers_taps_are_refused() -> None:
    room, old_id = Room("A", is_podium=True), Room("A", is_podium=True, nonce=b"2").start.view.id
    new_id = room.start.view.id
    for named, signed, name, signer in [
        (old_id, old_id, "A", "A"),
        (new_id, old_id, "A", "A"),
        (new_id, new_id, "A", "B"),
        (new_id, new_id, "B", "B"),
    ]:
        with pytest.raises(OperatorError):
            room.start.tap(named, key(name), KEYS[signer].sign_link(tap_digest(signed)))
    assert not room.is_due(PODIUM_MS, "AB")


def test_server_counts_down_from_the_first_arrival_even_if_that_phone_leaves() -> None:
    room = Room("", is_podium=False, is_automatic=True, is_wanted=True)
    assert (room.is_due(100_000, "A"), room.start.view.seconds) == (False, None)
    room.phones = "A"
    assert (room.is_due(100_000, "A"), room.start.view.seconds) == (False, 15)
    assert (room.is_due(99_999 + COUNTDOWN_MS, ""), room.start.view.seconds) == (False, 1)
    assert room.is_due(100_000 + COUNTDOWN_MS, "")


def test_servers_next_match_follows_the_podium_and_a_tap_brings_it_forward() -> None:
    rooms = [Room("ABC", is_podium=True, is_automatic=True, is_wanted=True) for _ in range(2)]
    rooms[1].tap("A")
    assert [room.is_due(COUNTDOWN_MS, "ABC") for room in rooms] == [False, True]
    assert [rooms[0].is_due(PODIUM_COUNTDOWN_MS - early, "ABC") for early in (1, 0)] == [
        False,
        True,
    ]


def test_idle_phones_start_nothing_after_an_abandoned_game_but_a_newcomer_does() -> None:
    room = Room("A", is_podium=True, is_automatic=True)
    assert not room.is_due(1_000_000, "A")
    room.tap("D")
    assert room.start.view.tapped == ()
    assert not room.is_due(999_999 + COUNTDOWN_MS, "A")
    assert room.is_due(1_000_000 + COUNTDOWN_MS, "A")


@pytest.mark.parametrize("is_podium", [False, True])
def test_tap_in_a_hall_costs_the_same_however_many_phones_there_are(*, is_podium: bool) -> None:
    def lines_of_last_tap(count: int) -> int:
        keys = [Keys(bytes([n]) * 32) for n in range(count)]
        phones = [Entry(each.identity.public_key, f"P{n}", 1) for n, each in enumerate(keys)]
        occasion = Occasion(phones=phones, is_podium=is_podium, is_automatic=True)
        vote = StartVote(b"1", occasion, 0)
        vote.observe(occasion, [phone.identity for phone in phones], 0)
        start_id = vote.view.id
        *others, last = (
            (start_id, each.identity.public_key, each.sign_link(tap_digest(start_id)))
            for each in keys
        )
        for other in others:
            vote.tap(*other)
        lines = count_lines(lambda: (vote.tap(*last), vote.view))
        assert len(vote.view.tapped) == (PARTY_GUESTS_MAX if is_podium else 1)
        assert not vote.view.missing, "the taps that are not listed count too"
        return lines

    assert lines_of_last_tap(2 * PARTY_GUESTS_MAX + 2) == lines_of_last_tap(PARTY_GUESTS_MAX)


async def table_lobby(host: GuestHost) -> LobbyHost:
    lobby = (await host.node.driver()).group.role
    assert isinstance(lobby, LobbyHost)
    assert shown(host) is None
    lobby.use_as_table(is_table=True)
    return lobby


def shown(host: GuestHost) -> PhoneStart | None:
    stage = host.node.stage.value
    assert isinstance(stage, Hosting)
    return stage.lobby.phone_start


async def arrive(host: GuestHost, socket: Socket, name: str) -> None:
    fields = await host.join_fields(KEYS[name], name)
    assert (await socket.call("join", invite=host.invite, **fields))["status"] == "seated"
    (await host.node.driver()).step()


async def tap(socket: Socket, name: str, start: PhoneStart | None) -> Json:
    assert start is not None
    proof = key(name) + KEYS[name].sign_link(tap_digest(start.id))
    reply: Json = await socket.call("start", start=start.id, proof=proof)
    return reply


async def test_start_by_phone_admits_nobody_who_needs_the_owners_approval(tmp_path: Path) -> None:
    params = GameParams(join_rule=JoinRule.OPEN)
    async with (
        hosting_lobby(tmp_path, params=params) as host,
        host.socket(KEYS["A"]) as stranger,
        host.socket(KEYS["B"]) as friend,
    ):
        group = (await table_lobby(host)).driver.group
        group.set_roster(group.roster.approve([Entry(key("B"), "B", 1)]))
        await arrive(host, stranger, "A")
        await arrive(host, friend, "B")
        assert (await tap(stranger, "A", shown(host)))["code"] == "refused"
        assert (await tap(friend, "B", shown(host)))["tapped"] == ["B"]
        await host.node.stage.wait_for(lambda _: host.node.table)
        assert [entry.name for entry in group.roster.entries] == ["B"]


async def test_owners_switch_is_stored_and_ends_the_taps_made_before(tmp_path: Path) -> None:
    async with hosting_lobby(tmp_path) as host, host.socket(KEYS["A"]) as phone:
        lobby = await table_lobby(host)
        await arrive(host, phone, "A")
        before = shown(host)
        for allows in False, True:
            lobby.driver.group.let_phones_start(allows=allows)
            lobby.driver.step()
            settings = load_app_settings(host.node.data_dir)
            assert (settings.is_table, settings.phones_may_start) == (True, allows)
            assert (shown(host) == PhoneStart()) == (not allows)
            assert (await tap(phone, "A", before))["code"] == "refused"


@pytest.mark.parametrize("change", ["hall", "public address", "site"])
async def test_phones_start_nothing_beyond_a_party_on_the_wifi(tmp_path: Path, change: str) -> None:
    internet = InternetOptions(enabled=True, relays=("ws://127.0.0.1:9",))
    async with (
        hosting_lobby(tmp_path, internet if change == "site" else NO_OPTIONS) as host,
        host.socket(KEYS["A"]) as phone,
    ):
        lobby = await table_lobby(host)
        await arrive(host, phone, "A")
        before = shown(host)
        if change == "hall":
            await lobby.driver.requests.decide_hall(approves=True)
        elif change == "site":
            lobby.driver.set_site("https://example.org/")
        else:
            lobby.driver.group.set_public_url("https://example.org")
        lobby.driver.step()
        assert shown(host) is None
        refusal = "needs_link" if change == "public address" else "refused"
        assert (await tap(phone, "A", before))["code"] == refusal


async def test_tap_is_refused_once_the_table_is_founded_or_the_lobby_has_closed(
    tmp_path: Path,
) -> None:
    async with hosting_lobby(tmp_path) as host, host.socket(KEYS["A"]) as phone:
        lobby = await table_lobby(host)
        await arrive(host, phone, "A")
        start, (session,) = shown(host), host.server.live.admitted
        assert start is not None
        proof = key("A") + KEYS["A"].sign_link(tap_digest(start.id))
        request, guest = TapStart(id=1, start=start.id, proof=proof), session._visitor
        assert isinstance(guest, Guest)
        await request.handle(guest)
        lobby.driver.step()
        lobby.driver.step()
        assert lobby.driver.next_table is not None
        with pytest.raises(OperatorError, match="changed"):
            await request.handle(guest)
        await host.node.stage.wait_for(lambda _: host.node.current_driver is None)
        with pytest.raises(OperatorError, match="changed"):
            await request.handle(guest)
