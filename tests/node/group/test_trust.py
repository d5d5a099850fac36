"""Removals, forgeries, crashes and new devices, with real nodes (PROTOCOL 15)."""

import shutil
from itertools import groupby
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from node.control.requests import (
    GetStandings,
    LeaveTable,
    LetBack,
    NextGame,
    RemovePlayer,
)
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Roll, Sit
from node.game.params import encode_params
from node.group.roles.lobby_host import NewTable
from node.group.roster import Entry, Roster, save_roster
from node.group.stored_tables import store_new_table
from node.lifecycle.node import Joining, NodeOptions
from node.lifecycle.open_table import OpenTable
from node.network.invite import parse_invite
from node.replica.membership import SetLocked, new_member
from node.results.result_store import Source
from node.results.stored_games import delete_files
from node.results.summary import Status
from node.storage.config import DataDir
from node.storage.table_file import load_table, member_of
from node.storage.watermark import SigningWatermark
from tests.english import english
from tests.node.group.groups import (
    PARAMS,
    Player,
    crash_when_storing,
    end_game,
    party,
    player_names,
    start,
    together,
)
from tests.node.group.lobbies import visit
from tests.node.nodes import submit_all, until
from tests.node.results.stalled_tables import forge_result, withhold_reveals

pytestmark = pytest.mark.slow


def table_of(player: Player) -> OpenTable:
    assert player.node.table is not None
    return player.node.table


def friends(player: Player) -> list[str]:
    return sorted(entry.name for entry in table_of(player).group.roster.entries)


async def restart(player: Player) -> None:
    table = table_of(player).runtime.table
    await player.go_home()
    player.node.resume(player.config, table)
    await player.view()


async def plan_after(player: Player) -> NewTable:
    group = parse_invite(await player.link()).group
    return NewTable(name="Friday", params=encode_params(PARAMS), group=group)


async def test_key_planted_in_a_forged_result_gains_nothing(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        mal, eve = await group.player("Mal"), await group.player("Eve")
        ann = await group.player("Ann", options=NodeOptions(votes=False))
        ann.join(await mal.host())
        await start(mal, ann)
        await ann.control.submit([Sit(0)])
        table, state = table_of(ann).runtime.table, table_of(ann).runtime.replica.final
        game, membership, keys = (
            state.game.fork(),
            state.membership.fork(),
            member_of(eve.keys, "Eve"),
        )
        planted = new_member(replace(keys, nickname="Eve"), votes=True, stack=1_000)
        membership.approve(membership.validator_slots[0], planted)
        game.begin_block(state.height + 1, state.time_ms + 1, can_close=False)
        game.admit(1_000)
        game.end_block()
        state = replace(state, game=game, membership=membership)
        forged = forge_result(table, [mal.keys.consensus], state, 10**9)

        plan = await plan_after(ann)
        await mal.go_home()
        await mal.host(plan)
        await start(mal)
        assert mal.node.results.add(forged, Source.OWN)
        await until(lambda: ann.node.results.verified(table.chain_id) == forged)
        assert "Eve" in {
            row.name for row in (await ann.control.call(GetStandings())).history.players
        }
        await mal.go_home()
        await ann.go_home()
        invite = parse_invite(link := await ann.host(plan))
        await start(ann)
        stranger = await visit(group.nursery, invite, "Eve", eve.keys)
        assert "no longer valid" in await stranger.ask(replace(invite, secret=b""))
        assert not (await stranger.hear()).table
        eve.join(link)
        (request,) = (await ann.view(lambda view: view.join_requests)).join_requests
        assert (request.approved, friends(ann)) == (False, ["Mal"])


async def test_roll_that_a_removed_validator_withholds_is_on_hold_until_its_shares_arrive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.roles.removals.PENDING_ROLL_SECONDS", 1)
    async with party(tmp_path) as group:
        ann, mal = await group.table("Ann", "Mal")
        old = table_of(ann).runtime
        for player in (ann, mal):  # If Mal's honest node had the shares, it would settle the roll.
            withhold_reveals(table_of(player).runtime, monkeypatch)
        monkeypatch.setattr(table_of(mal).member._exchange, "supplied", lambda _: [])
        await submit_all(ann.control, Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 100))
        await until(lambda: bool(old.replica.final.beacon.can_close()))
        await submit_all(ann.control, Roll(0))
        await until(lambda: bool(old.replica.final.closed))
        assert (await ann.control.call(RemovePlayer("Mal"))).continues
        assert not old.is_suspended
        view = await ann.view(lambda view: view.next_game.is_roll_held)
        assert "finished without Mal" in view.next_game.text
        await ann.control.call(NextGame("new", keep_stacks=True))
        view = await together(ann, after=old.table.chain_id.hex())
        assert (player_names(view), view.own.stack) == (["Ann"], 900)

        def status() -> Status:
            result = ann.node.results.get(old.table.chain_id)
            assert result is not None
            return result.summary.status

        assert status() == Status.ROLL_PENDING
        await restart(mal)
        await until(lambda: status() != Status.ROLL_PENDING)
        assert (await mal.view()).offer is None


async def test_suspension_survives_a_restart_and_ends_with_let_back_in(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, cy, mal = await group.table("Ann", "Cy", "Mal")
        await ann.control.call(RemovePlayer("Mal"))
        await restart(ann)
        old = await together(ann, cy, mal)
        assert (table_of(ann).runtime.is_suspended, old.removed_names) == (True, ("Mal",))
        assert "You removed Mal" in english(ann.node.notices.warnings)[0]
        await cy.view(lambda view: view.next_game.is_possible)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cy.control.submit, [SetLocked(1)])
            await trio.sleep(1)
            assert not table_of(cy).runtime.replica.final.membership.is_locked
            await ann.control.call(LetBack("Mal"))
        view = await cy.view(lambda view: not view.next_game.is_possible)
        assert (view.chain, english(ann.node.notices.warnings)) == (old.chain, ())


async def test_beside_a_removed_key_a_newcomer_is_warned_and_takes_no_vote_or_seat(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, cy = await group.table("Ann", "Cy")
        await ann.control.submit([Sit(0)])
        mal, old, plan = (
            await group.player("Mal"),
            table_of(ann).runtime.table,
            await plan_after(cy),
        )
        await ann.go_home()
        await cy.go_home()
        mal.join(await cy.host(plan))
        await start(cy, mal)
        roster = Roster(
            (Entry.of(member_of(cy.keys, "Cy")),), (Entry.of(member_of(mal.keys, "Mal")),)
        )
        save_roster(ann.data_dir.roster(old.descriptor.group), roster)
        ann.node.resume(ann.config, old)
        await ann.view(lambda view: view.offer)
        await ann.control.call(NextGame())
        await mal.approve("Ann")
        await together(ann, cy, after=old.chain_id.hex())
        await until(lambda: bool(ann.node.notices.warnings))
        assert (
            "You removed Mal, but they are at this table" in english(ann.node.notices.warnings)[0]
        )
        await ann.view(lambda view: not view.next_game.is_seating)
        await trio.sleep(1)
        await ann.control.submit([SetLocked(0)])  # Whatever she submitted before is now final.
        view, members = await ann.view(), table_of(ann).runtime.replica.final.membership
        assert (view.own.seated, members.members[view.me].wants_vote) == (False, 0)
        await ann.control.call(LetBack("Mal"))
        await until(lambda: table_of(ann).runtime.replica.final.membership.may_approve(view.me))


async def test_player_who_missed_a_newcomer_needs_one_click(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob, cy, dee = await group.table("Ann", "Bob", "Cy", "Dee")
        eve = await group.player("Eve", options=NodeOptions(votes=False))
        eve.join(await ann.link())
        for player in (ann, bob, dee):
            await player.approve("Eve")
        await together(ann, bob, cy, dee, eve)
        assert "Eve" not in friends(cy)
        old = await end_game(ann, bob, cy, dee, eve)
        voters = "Only Ann, Bob, Cy and Dee vote now. Any computer can later."
        assert english((await ann.view()).next_game.notes) == (voters,)
        assert english((await cy.view()).next_game.notes) == (
            "You have not approved the computer Eve. It could help to choose the dice.",
            voters,
        )
        for player in (ann, bob, cy, dee, eve):
            await player.control.call(NextGame(action="new"))
        await together(ann, bob, cy, dee, eve, after=old)
        assert (friends(cy), friends(eve)) == (
            ["Ann", "Bob", "Dee", "Eve"],
            ["Ann", "Bob", "Cy", "Dee"],
        )


async def test_two_halves_of_a_group_meet_with_one_click_each(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        halves = [await group.player(name) for name in ("Ann", "Bob", "Cy", "Dee")]
        ann, bob, cy, dee = halves
        plan = NewTable(name="Friday", params=encode_params(PARAMS), group=bytes(range(16)))
        for host, friend in ((ann, bob), (cy, dee)):
            friend.join(await host.host(plan))
            await start(host, friend)
            for player in (host, friend):
                await player.go_home()
        link = await ann.host(plan)
        for player in (bob, cy, dee):
            player.join(link)
        lobby = await dee.lobby(lambda lobby: len(lobby.players) == 4)
        assert english(lobby.agreement.notes) == ("New to you: Ann and Bob.",)
        await start(*halves)
        assert (friends(bob), friends(dee)) == (["Ann", "Cy", "Dee"], ["Ann", "Bob", "Cy"])


@pytest.mark.parametrize("copies_id", [False, True])
async def test_strangers_table_of_the_same_name_is_another_group_or_brings_a_warning(
    tmp_path: Path, copies_id: bool
) -> None:
    async with party(tmp_path) as group:
        (ann, bob), mal = await group.table("Ann", "Bob"), await group.player("Mal")
        plan, old = await plan_after(ann), table_of(ann).runtime.table
        await ann.go_home()
        ann.join(await mal.host(plan if copies_id else None))
        assert english((await ann.lobby()).agreement.notes) == ("New to you: Mal.",)
        warnings = english(ann.node.notices.warnings)
        assert ["you have not played" in text for text in warnings] == [True] * copies_id
        if not copies_id:
            await start(mal, ann)
        await ann.go_home()
        await mal.go_home()
        ann.node.resume(ann.config, old)
        await together(ann, bob)
        mal.join(await ann.link())
        (request,) = (await ann.view(lambda view: view.join_requests)).join_requests
        assert (request.approved, friends(ann)) == (False, ["Bob"])


@pytest.mark.parametrize("has_stored", [False, True])
async def test_others_start_without_a_host_that_crashes_and_it_returns_by_join(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_stored: bool
) -> None:
    async with party(tmp_path) as group:
        players = await group.table("Ann", "Bob", "Cy")
        host, *others = sorted(players, key=lambda player: player.keys.identity.public_key)
        old = await end_game(*players)
        crash_when_storing(host, monkeypatch, has_stored=has_stored)
        for player in players:
            await player.control.call(NextGame(action="new"))
        assert "battery" in await host.error()
        for player in others:
            await player.view(lambda view: view.next_game.waiting_for == (host.name,))
        await others[0].control.call(NextGame(action="start"))
        await others[1].view(lambda view: view.next_game.must_confirm)
        await others[1].agree()
        new = await together(*others, after=old)
        current = host.data_dir.current()
        assert current is not None
        assert (current.root.name != old) == has_stored
        host.node.resume(host.config, load_table(current.table))
        await host.view(lambda view: view.offer)
        await host.control.call(NextGame())
        await host.view(lambda view: view.chain == new.chain)
        await together(*players)


@pytest.mark.parametrize("has_file", [False, True])
@pytest.mark.parametrize("others_wait", [False, True])
async def test_founder_that_crashes_after_signing_is_shown_join(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, others_wait: bool, has_file: bool
) -> None:
    async with party(tmp_path) as group:
        players = await group.table("Ann", "Bob", "Cy")
        *others, founder = sorted(players, key=lambda player: player.keys.identity.public_key)
        old, first = await end_game(*players), table_of(founder).runtime.table
        crash_when_storing(founder, monkeypatch, has_stored=False)
        for player in players:
            await player.control.call(NextGame(action="new"))
        assert "battery" in await founder.error()
        new = await together(*others, after=old)
        assert len(new.players) == 3
        if has_file:  # It crashed just before it made the table current.
            table = table_of(others[0]).runtime.table
            monkeypatch.undo()
            store_new_table(founder.data_dir, table)
        if not others_wait:
            for player in others:
                await player.view(lambda view: len(view.next_game.computers) == 2)
                await player.control.call(NextGame())
            new = await together(*others, after=new.chain)
        founder.node.resume(founder.config, first)
        assert (await founder.view(lambda view: view.offer)).chain == old
        await founder.control.call(NextGame())
        assert (await together(*players, after=old)).chain == new.chain
        await others[0].control.submit([SetLocked(1)])


async def test_new_laptop_needs_clicks_and_keeps_its_players_row(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.table("Ann", "Bob")
        laptop, link = await group.player("Bob", "new"), await ann.link()
        laptop.join(link)
        assert "already uses this name" in await laptop.error()
        old = (await ann.view()).chain
        await bob.go_home()
        await ann.control.call(RemovePlayer("Bob"))
        await together(ann, after=old)
        laptop.join(link)
        (request,) = (await ann.view(lambda view: view.join_requests)).join_requests
        assert (english(request.note), request.approved) == ("removed earlier", False)
        await ann.approve("Bob")
        await together(ann, laptop)
        rows = (await ann.control.call(GetStandings())).history.players
        assert sorted((row.name, len(row.devices)) for row in rows) == [("Ann", 1), ("Bob", 2)]


async def test_new_laptop_in_a_lobby_replaces_the_old_one_on_the_roster(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.table("Ann", "Bob")
        laptop, plan = await group.player("Bob", "new"), await plan_after(ann)
        await ann.go_home()
        await bob.go_home()
        laptop.join(await ann.host(plan))
        lobby = await ann.lobby(lambda lobby: len(lobby.players) == 2)
        assert english(lobby.agreement.notes) == ("Is this Bob, on a new device?",)
        await start(ann, laptop)
        assert table_of(ann).group.roster.entries == (Entry.of(member_of(laptop.keys, "Bob")),)


@pytest.mark.parametrize("loss", ["deleted table", "older backup", "everything but the keys"])
async def test_table_that_is_joined_again_is_never_voted_at_with_a_new_watermark(
    tmp_path: Path, loss: str
) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.table("Ann", "Bob")
        old, backup = await end_game(ann, bob), tmp_path / "backup"
        shutil.copytree(bob.data_dir.root, backup, ignore=shutil.ignore_patterns("*lock"))
        for player in (ann, bob):
            await player.control.call(NextGame(action="new"))
        chain_id = bytes.fromhex((await together(ann, bob, after=old)).chain)
        await bob.control.submit([Sit(0)])
        await bob.go_home()
        root = bob.data_dir.table_dir(chain_id).root
        voted = SigningWatermark(root, chain_id).position
        if loss == "deleted table":
            delete_files(bob.data_dir, chain_id)
        else:
            if loss == "everything but the keys":
                shutil.rmtree(backup)
            backup.mkdir(exist_ok=True)
            bob.data_dir = DataDir(backup)
            await bob.start()
        bob.join(await ann.link())
        await bob.node.stage.wait_for(lambda stage: not isinstance(stage, Joining))
        watermark = SigningWatermark(bob.data_dir.table_dir(chain_id).root, chain_id)
        floor = watermark.signing_floor((0, 0)).view
        assert floor is None or (loss == "deleted table" and floor >= voted[1] > 0)
        assert (await bob.view(lambda view: view.own.seated)).chain == chain_id.hex()


async def test_late_arrival_still_knows_the_others_after_games_alone(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        (ann,) = await group.table("Ann")
        bob = await group.player("Bob")
        bob.join(await ann.link())
        await ann.approve("Bob")
        await together(ann, bob)
        await bob.view(lambda view: len(view.voters) == 2)
        old = await end_game(ann, bob)
        identity = table_of(ann).group.identity
        await ann.control.call(LeaveTable())
        for _ in range(2):
            await bob.view(lambda view: len(view.next_game.computers) == 1)
            await bob.control.call(NextGame(action="new"))
            await together(bob, after=old)
            old = await end_game(bob)
        assert friends(bob) == []
        assert table_of(bob).group.knows(identity)


async def test_removed_player_is_told_so_without_a_break_while_the_other_moves_on(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        anna, ben = await group.table("Anna", "Ben")
        table, shown = table_of(ben), list[tuple[str, ...]]()

        def has_lost_link(_steps: int) -> bool:
            view = table.view()
            shown.append(view.next_game.removed_by)
            assert view.next_game.removed_by or not view.quorum_shortfall
            return bool(view.quorum_shortfall)

        group.nursery.start_soon(anna.control.call, RemovePlayer("Ben"))
        await table.driver.stepped.wait_for(has_lost_link)
        assert [names for names, _ in groupby(shown)] == [(), ("Anna",)]
