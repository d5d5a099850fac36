"""More computers than a lobby or a descriptor holds (PROTOCOL 15.3 and 15.4).

The tests of a next table lower the limit on founders to four.
"""

from collections.abc import Callable
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from node.control.requests import AgreeToLobby, DecideRequest, NextGame, StartGame
from node.game.operations import PlaceBet, Sit
from node.game.params import JoinRule, encode_params
from node.group.presence import Computer, Consent, SignedRequest
from node.group.roster import Entry
from node.lifecycle.node import Joining, NodeOptions
from node.replica.genesis import Join, build_descriptor, lobby_id_of
from node.replica.membership import EndGame
from node.storage.table_file import member_of, sign_join
from node.texts import Text
from node.views.lobby import LobbyView
from node.views.table import TableView
from tests.node.group.groups import (
    PARAMS,
    PLAN,
    Party,
    Player,
    party,
    roll,
    start,
    table_of,
    together,
    until_playing,
)
from tests.node.group.hostile_hosts import GROUP, NONCE, TERMS, hostile_host
from tests.node.group.lobbies import KEYS

pytestmark = pytest.mark.slow

FOUNDERS = 4
PLAN_FOR_TWO = replace(PLAN, seats=2)


async def waiting_for_start(group: Party, name: str, link: str) -> Player:
    player = await group.player(name)
    player.join(link)
    await player.node.stage.wait_for(
        lambda stage: isinstance(stage, Joining) and stage.progress == Text("progress_lobby_full")
    )
    return player


async def full_lobby(group: Party) -> list[Player]:
    """Return the host, the player who has the other seat, and one who waits."""
    ann, bob = await group.player("Ann"), await group.player("Bob")
    bob.join(link := await ann.host(PLAN_FOR_TWO))
    await bob.lobby()
    return [ann, bob, await waiting_for_start(group, "Cy", link)]


def naming(*names: str) -> Callable[[LobbyView], bool]:
    return lambda lobby: Text("note_latecomers", {"names": names}) in lobby.agreement.notes


def approved_by(player: Player) -> set[str]:
    assert player.node.group is not None
    return {entry.name for entry in player.node.group.roster.entries}


@pytest.fixture
def two_founders(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a lobby with two seats wait for Start, as one with the most seats does."""
    monkeypatch.setattr("node.group.autopilot.autopilot.MEMBERS_MAX", 2)
    monkeypatch.setattr("node.group.next_table.lobby.MEMBERS_MAX", 2)


async def test_ready_approves_no_latecomer_in_a_lobby_that_could_be_larger(tmp_path):
    async with party(tmp_path) as group:
        ann, bob, _ = await full_lobby(group)
        await trio.sleep(2)  # The host's node forwards Cy's request, and presses Start.
        agreement = (await bob.lobby()).agreement
        assert Text("note_strangers", {"names": ("Ann",)}) in agreement.notes
        await bob.control.call(AgreeToLobby(agreement.shown))
        await together(ann, bob)
        assert approved_by(bob) == {"Ann"}
        view = await bob.view(lambda view: view.join_requests)
        assert [(each.name, each.approved) for each in view.join_requests] == [("Cy", False)]


async def test_draft_with_fewer_founders_than_the_lobby_shows_no_latecomer(tmp_path, monkeypatch):
    monkeypatch.setattr("node.group.next_table.lobby.MEMBERS_MAX", 3)
    invented = sign_join(KEYS[1], lobby_id_of(GROUP), Join(member_of(KEYS[1], "Cy"), 0))
    async with hostile_host(tmp_path, confirms=False) as host:
        await host.accept()
        computers = host.peer.own, host.joiner, Computer(member_of(KEYS[2], "Ghost"))
        room = host.room(seats=3, computers=computers, stacks=(PARAMS.buy_in,) * 3)
        lobby = {"hosted": (room,), "requests": (SignedRequest(invented),)}
        await host.peer.send(**lobby)
        shown = (await host.bob.lobby(naming("Cy"))).agreement.shown
        await host.bob.control.call(AgreeToLobby(shown))
        (consent,) = (await host.peer.hear(lambda presence: presence.consent)).consent
        draft = build_descriptor(
            TERMS.name, NONCE, (host.peer.own.member, host.joiner.member), TERMS.params,
            group=GROUP, nonces={host.joiner.identity: consent.nonce},
        )  # fmt: skip
        await host.peer.send(**lobby, consent=(Consent(TERMS, NONCE, draft=(draft,)),))
        changed = await host.bob.lobby(lambda lobby: lobby.agreement.must_confirm)
        assert changed.agreement.computers == ("Bob", "Mal")
        assert not naming("Cy")(changed)


@pytest.mark.usefixtures("two_founders")
async def test_ready_and_start_approve_those_who_wait_and_were_shown(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob, cy = await full_lobby(group)
        shown = [(await each.lobby(naming("Cy"))).agreement for each in (ann, bob)]
        assert Text("note_strangers", {"names": ("Ann", "Cy")}) in shown[1].notes
        await waiting_for_start(group, "Di", (await ann.lobby()).invite)
        await bob.lobby(naming("Cy", "Di"))
        await bob.control.call(AgreeToLobby(shown[1].shown))
        await ann.control.call(StartGame(shown[0].shown))
        await together(ann, bob, cy)
        assert (approved_by(ann), approved_by(bob)) == ({"Bob", "Cy"}, {"Ann", "Cy"})
        view = await bob.view(lambda view: view.join_requests)
        assert [(each.name, each.approvals) for each in view.join_requests] == [("Di", 0)]


@pytest.mark.usefixtures("two_founders")
async def test_player_who_was_ready_early_can_approve_further_latecomers(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob, cy = await full_lobby(group)
        await bob.control.call(AgreeToLobby((await bob.lobby(naming("Cy"))).agreement.shown))
        di = await waiting_for_start(group, "Di", (await ann.lobby()).invite)
        agreement = (await bob.lobby(naming("Cy", "Di"))).agreement
        assert agreement.must_confirm
        await bob.control.call(AgreeToLobby(agreement.shown))
        assert not (await bob.lobby()).agreement.must_confirm
        await ann.control.call(StartGame((await ann.lobby(naming("Cy", "Di"))).agreement.shown))
        await together(ann, bob, cy, di)


@pytest.mark.usefixtures("two_founders")
async def test_host_who_declines_a_latecomer_after_start_does_not_approve_it(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, bob, cy = await full_lobby(group)
        lobby = await ann.lobby(naming("Cy"))
        assert [each.name for each in lobby.players if each.is_latecomer] == ["Cy"]
        await ann.control.call(StartGame(lobby.agreement.shown))
        await ann.control.call(DecideRequest(lobby.players[-1].request, "decline"))
        assert "Ann" in await cy.error()
        assert not (await ann.lobby()).agreement.has_agreed
        await start(ann, bob)
        assert approved_by(ann) == {"Bob"}


@pytest.mark.usefixtures("two_founders")
async def test_leaving_a_founder_out_of_a_first_table_seats_no_latecomer(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, _, cy = await full_lobby(group)
        shown = (await ann.lobby(naming("Cy"))).agreement.shown
        await ann.control.call(StartGame(shown, ("Bob",)))
        await together(ann, cy)
        assert len(table_of(ann).runtime.table.descriptor.members) == 1


async def test_click_that_nobody_has_seen_approves_no_latecomer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.next_table.lobby.MEMBERS_MAX", 2)
    async with party(tmp_path) as group:
        ann, bob, cy = await full_lobby(group)  # The host's node has pressed Start by itself.
        await bob.control.call(AgreeToLobby((await bob.lobby(naming("Cy"))).agreement.shown))
        await ann.view(lambda view: any(each.approvals for each in view.join_requests))
        assert approved_by(ann) == {"Bob"}
        await ann.approve("Cy")
        await together(ann, bob, cy)


async def test_host_cannot_forward_a_forgery_a_phone_or_a_double_as_a_latecomer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.next_table.lobby.MEMBERS_MAX", 2)

    def request(number: int, name: str, guest: int = 0, group: bytes = GROUP) -> SignedRequest:
        join = Join(member_of(KEYS[number], name), guest)
        return SignedRequest(sign_join(KEYS[number], lobby_id_of(group), join))

    requests = (
        request(1, "Cy"), request(2, "CY"), request(1, "Cyrus"), request(3, "Bob"),
        request(0, "Malory"), request(4, "Di", guest=1), request(5, "Ed", group=bytes(16)),
    )  # fmt: skip
    async with hostile_host(tmp_path) as host:
        await host.accept()
        await host.wait_until_handled(requests=requests)
        assert naming("Cy")(await host.bob.lobby())
        await host.peer.hear(lambda presence: presence.consent)
        click = (await host.bob.node.driver()).situation.click  # His node clicks by itself.
        assert click is not None
        assert (click.screen.latecomers, click.screen.new) == (
            (),
            (Entry.of(host.peer.own.member),),
        )


async def test_free_seat_goes_to_the_computer_that_has_waited_longest(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob, cy = await full_lobby(group)
        await waiting_for_start(group, "Di", (await ann.lobby()).invite)
        await bob.go_home()
        await cy.lobby(lambda lobby: lobby.agreement.computers == ("Ann", "Cy"))


async def test_waiting_computer_is_told_that_the_host_has_left(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, _, cy = await full_lobby(group)
        await ann.go_home()
        assert await cy.error() == "the host left before you had a seat"


async def test_nobody_waits_for_a_table_that_will_admit_nobody(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob, cy = [await group.player(name) for name in ("Ann", "Bob", "Cy")]
        params = encode_params(replace(PARAMS, join_rule=JoinRule.CLOSED))
        bob.join(link := await ann.host(replace(PLAN_FOR_TWO, params=params)))
        await bob.lobby()
        cy.join(link)
        assert await cy.error() == "the table is full: it has 2 seats"


async def crowded_table(
    group: Party, patch: pytest.MonkeyPatch, count: int, *, followers: int = 0
) -> list[Player]:
    """Seat `count` players, and return them by key. Those with the lowest keys do not vote.

    The founders have not approved the last `count - FOUNDERS` players.
    """
    patch.setattr("node.group.next_table.lobby.MEMBERS_MAX", FOUNDERS)
    players = [Player(group.root, group.nursery, f"p{number}") for number in range(count)]
    players.sort(key=lambda player: player.keys.identity.public_key)
    for number, player in enumerate(players):
        await player.start(NodeOptions(votes=number >= followers))
    voters = players[followers:]
    host, *others = seated = voters[:FOUNDERS]
    link = await host.host()
    for player in others:
        player.join(link)
    await start(host, *others)
    for newcomer in (*voters[FOUNDERS:], *players[:followers]):
        newcomer.join(link)
        validators = [player for player in seated if player in voters]
        for player in validators[: len(validators) - (len(validators) - 1) // 3]:
            await player.approve(newcomer.name)
        await newcomer.view((lambda view: view.own.votes) if newcomer in voters else bool)
        seated.append(newcomer)
    await together(*players)
    await until_playing(*players)
    return players


def latecomers(view: TableView) -> object:
    notes = view.next_game.notes
    return next((note.values["names"] for note in notes if note.code == "note_latecomers"), ())


def names(players: list[Player]) -> tuple[str, ...]:
    return tuple(sorted(player.name for player in players))


async def show(players: list[Player], founders: list[Player]) -> None:
    """Wait until every screen has these founders, and the other players as latecomers."""
    expected = names(founders), names([each for each in players if each not in founders])
    for player in players:
        await player.view(lambda view: (view.next_game.computers, latecomers(view)) == expected)


async def end(players: list[Player]) -> str:
    for player in players[: len(players) // 2 + 1]:
        await player.control.submit((EndGame(),))
    await show(players, players[:FOUNDERS])
    return (await players[0].view()).chain


async def click(*players: Player) -> None:
    for player in players:
        await player.control.call(NextGame())


def chips(view: TableView) -> dict[str, int]:
    return {p.name: p.stack + sum(bet.stake for bet in p.bets) for p in view.players}


@pytest.mark.parametrize("count", [FOUNDERS + 1, FOUNDERS + 2])
async def test_latecomers_who_click_first_follow_with_their_stacks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    async with party(tmp_path) as group:
        players = await crowded_table(group, monkeypatch, count)
        last = players[-1]
        await last.approve_computers()
        await last.control.submit((Sit(0), PlaceBet(0, 1, 0, 10)))
        await last.view(lambda view: view.own.bets)
        while (view := await last.view()).own.bets:
            await roll(last)
            await last.view(lambda new: new.recent_rolls != view.recent_rolls)
        old = await end(players)
        before = chips(await last.view())
        assert before[last.name] != PARAMS.buy_in

        await click(*players[FOUNDERS:])
        next_game = (await last.view(lambda view: view.next_game.has_agreed)).next_game
        assert Text("note_you_are_latecomer") in next_game.notes
        assert next_game.waiting_for == names(players[:FOUNDERS])
        await click(*players[:FOUNDERS])
        assert chips(await together(*players, after=old)) == before


async def test_latecomers_who_click_just_after_the_move_found_no_second_table(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with party(tmp_path) as group:
        players = await crowded_table(group, monkeypatch, FOUNDERS + 2)
        founders, late = players[:FOUNDERS], players[FOUNDERS:]
        old = await end(players)
        await click(*founders)
        for player in late:
            view = await player.view(lambda view: sum(map(bool, view.connections)) <= 1)
            assert view.next_game.computers == names(founders)
        await click(*late)
        assert not (await late[0].view()).next_game.waiting_for
        await together(*players, after=old)


async def test_latecomer_who_clicks_much_later_accepts_an_offer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with party(tmp_path) as group:
        *founders, late = players = await crowded_table(group, monkeypatch, FOUNDERS + 1)
        old = await end(players)
        await click(*founders)
        await trio.sleep(50)
        assert (await late.view(lambda view: view.offer)).chain == old
        await click(late)
        await together(*players, after=old)


@pytest.mark.parametrize("idle", [0, 2], ids=["host", "other founder"])
async def test_latecomer_takes_the_place_of_a_founder_who_is_left_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, idle: int
) -> None:
    async with party(tmp_path) as group:
        players = await crowded_table(group, monkeypatch, FOUNDERS + 2)
        old = await end(players)
        absent = (players.pop(idle).name,)
        await click(*players)
        for player in players:
            await player.view(lambda view: view.next_game.waiting_for == absent)
        for player in players:
            await player.control.call(NextGame("start", without=absent))
        await together(*players, after=old)
        members = table_of(players[0]).runtime.table.descriptor.members
        assert tuple(sorted(member.nickname for member in members)) == names(players[:FOUNDERS])


async def test_latecomer_does_not_follow_to_a_table_with_other_founders(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with party(tmp_path) as group:
        first, *others, late = players = await crowded_table(group, monkeypatch, FOUNDERS + 1)
        old = await end(players)
        await click(late)
        await first.control.call(NextGame(without=names([*others, late])))
        await late.view(lambda view: view.offer)
        await trio.sleep(5)
        view = await late.view()
        assert view.offer is not None
        assert (view.chain, view.offer.is_asking) == (old, False)


async def test_validators_found_the_continued_game_and_a_follower_keeps_its_bet(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with party(tmp_path) as group:
        *staying, y, z = await crowded_table(group, monkeypatch, 7, followers=3)
        late = staying[2]
        await late.approve_computers()
        await late.control.submit((Sit(0), PlaceBet(0, 1, 0, 10)))
        before = await late.view(lambda view: view.own.bets)
        for player in (y, z):
            await player.go_home()
        await show(staying, [each for each in staying if each is not late])
        await click(*staying)
        await together(*staying, after=before.chain)
        after = await late.view()
        assert (after.own.bets, chips(after)) == (before.own.bets, chips(before))
        (result,) = await late.control.submit((PlaceBet(0, 16, 0, 25),))
        assert not result.receipt.code
