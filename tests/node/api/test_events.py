"""The events of `node.api`: their kinds, their cursors, and the way from game to game."""

import random
from collections import Counter
from contextlib import AsyncExitStack, suppress
from functools import partial

import pytest
import trio

from node.api import (
    BetPlaced,
    BetTakenDown,
    DiceRolled,
    EventsDropped,
    GameEnded,
    NoTableError,
    OperatorError,
    PlayerJoined,
    PlayerLeft,
    PlayerRemoved,
    PlayerSat,
    RefusedError,
    host_table,
    join_table,
    live_blocks,
    local_table,
    stored_events,
)
from node.control.control import Control
from node.control.requests import RemovePlayer
from node.proofs.audit import open_lineage, open_store_of
from node.proofs.prover import Prover
from node.replica import state_sync
from node.storage.config import DataDir
from node.storage.table_file import load_table
from tests.node.api.games import end_game, play, read
from tests.node.processes import UNTIMED_RULES

pytestmark = pytest.mark.slow

anna_hosts = partial(host_table, "Anna", rules=UNTIMED_RULES)


def of_kind(kind, events):
    return [event for event in events if isinstance(event, kind)]


async def test_events_tell_who_came_and_went_and_how_the_game_ended():
    async with anna_hosts() as anna, anna.events() as events:
        session = await anna.sit()
        async with join_table(anna.invite, "Ben", votes=False) as ben:
            his = await ben.sit()
            field, six = await his.bet("field 10"), await his.bet("place 6 12")
            await his.command("down field 4")
            await his.command("leave")
            await Control(anna._watcher.node).call(RemovePlayer("Ben"))
        line = await session.bet("pass 10")
        await session.bet("field 5")
        roll = await session.roll()
        await end_game(anna)
        seen, view = [event async for event in events], await anna.view()
    assert [type(event) for event in seen] == [
        PlayerSat, PlayerJoined, PlayerSat, BetPlaced, BetPlaced, *[BetTakenDown] * 3, PlayerLeft,
        PlayerRemoved, BetPlaced, BetPlaced, DiceRolled, GameEnded,
    ]  # fmt: skip
    down = [(event.id, event.player, event.chips) for event in of_kind(BetTakenDown, seen)]
    assert down[0] == (field, "Ben", 4)
    assert sorted(down[1:]) == sorted([(field, "Ben", 6), (six, "Ben", 12)])
    assert seen[-2] == roll
    ids = {event.bet: event.id for event in of_kind(BetPlaced, seen)}
    assert ids["pass"] == line
    assert {each.bet: each.id for each in roll.payouts}.items() <= ids.items()
    assert {(event.game, event.table) for event in seen} == {(view.chain, view.chain)}
    times = [(event.block, event.time_ms) for event in seen]
    assert times == sorted(times)
    assert seen[-1].block == view.height
    assert list(seen[-1].results) == ["Anna"]


async def test_equal_bets_of_one_block_get_the_ids_that_prove_lists(tmp_path):
    ids = []

    async def bet(session, text):
        ids.append(await session.bet(text))

    async with anna_hosts(data_dir=tmp_path) as anna:
        session = await anna.sit()
        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(bet, session, "field 5")
        several = await session.bet("inside 22")
        await end_game(anna)
        placed = [event.id for event in of_kind(BetPlaced, await read(anna))]
    assert placed[20:] == [f"{several}.{part}" for part in range(4)]
    assert sorted(ids) == sorted(placed[:20])
    directory = DataDir(tmp_path).current()
    table = load_table(directory.table)
    with open_store_of(directory, table) as store, open_lineage(directory, table, store) as lineage:
        assert [each.id.text for each in Prover(lineage).list_bets()] == placed


async def test_stored_events_equal_the_live_ones_after_every_cursor(tmp_path, monkeypatch):
    async with anna_hosts(data_dir=tmp_path) as anna, anna.events() as events:
        await play(anna, 3)
        await (await anna.sit()).bet("inside 22")
        await (await anna.sit()).command("leave")
        live = [await anext(events)]
        while not isinstance(live[-1], PlayerLeft):
            live.append(await anext(events))
    monkeypatch.setattr(stored_events, "READ_SECONDS", 0)  # Each read ends after one block.
    async with anna_hosts(data_dir=tmp_path) as anna:
        await end_game(anna)
        stored = await read(anna)
        assert stored[: len(live)] == live
        for index, event in enumerate(stored, 1):
            assert await read(anna, event.cursor) == stored[index:]


async def test_slow_reader_loses_nothing(monkeypatch):
    monkeypatch.setattr(live_blocks, "BLOCKS_KEPT", 2)
    async with anna_hosts() as anna:
        session = await anna.sit()
        async with anna.events() as events:
            ids = [await session.bet(f"field {chips}") for chips in range(5, 15)]
            assert [(await anext(events)).id for _ in ids] == ids


async def test_events_account_for_every_chip_that_leaves_the_layout_without_a_roll(seed):
    texts = (
        "pass 10", "come 10", "odds 10", "dont come 10", "place 6 12", "inside 22", "hard 8 5",
        "down", "down place 6", "down pass", "leave",
    )  # fmt: skip
    choose = random.Random(seed).choice

    async def command(session):
        with suppress(RefusedError):
            await session.command(choose(texts))

    async with (
        anna_hosts(rules=UNTIMED_RULES | {"buy_in": 50_000}) as anna,
        anna.events() as events,
    ):
        for _ in range(25):
            before, session = await anna.view(), await anna.sit()
            async with trio.open_nursery() as nursery:
                for _ in range(5):
                    nursery.start_soon(command, session)
            session, change = await anna.sit(), 0
            await session.bet("come 5" if (await anna.view()).board[0] else "pass 5")
            layout = (await anna.view()).layout
            await session.roll()
            while not isinstance(event := await anext(events), DiceRolled):
                change += {BetPlaced: 1, BetTakenDown: -1}.get(type(event), 0) * getattr(
                    event, "chips", 0
                )
            assert change == layout - before.layout


async def test_blocks_that_the_node_has_skipped_are_reported(tmp_path, monkeypatch):
    monkeypatch.setattr(state_sync, "SYNC_LAG_BLOCKS", 4)
    monkeypatch.setattr("node.replica.replica.SNAPSHOT_BLOCKS", 8)
    async with anna_hosts() as anna:
        join = partial(join_table, anna.invite, "Ben", votes=False, data_dir=tmp_path)
        async with join() as ben, ben.events() as events:
            await play(anna)
            first = await anext(events)
        await play(anna, 10)
        async with join() as ben:
            await play(anna)
            await end_game(anna)
            whole, his = await read(anna, first.cursor), await read(ben, first.cursor)
            (gap,) = of_kind(EventsDropped, his)
            assert await read(ben, gap.cursor) == his[his.index(gap) + 1 :]
    his.remove(gap)
    assert his == [event for event in whole if not 0 <= event.block - gap.block < gap.count]
    assert len(his) < len(whole)


async def test_cursor_of_another_group_is_reported_and_other_text_is_refused():
    async with anna_hosts() as anna:
        await end_game(anna)
        foreign = (await read(anna))[0].cursor
    async with anna_hosts() as anna:
        await end_game(anna)
        dropped, *rest = await read(anna, foreign)
        assert (type(dropped), rest) == (EventsDropped, await read(anna))
        for text in "12.0", foreign[1:], f"{foreign}.1":
            with pytest.raises(OperatorError, match="is not the cursor of an event"):
                await read(anna, text)


async def test_events_follow_play_again_and_an_old_session_cannot_bet(tmp_path):
    async with (
        anna_hosts(seats=2) as anna,
        join_table(anna.invite, "Ben", plays_on=True) as ben,
        ben.events() as events,
    ):
        old = await anna.sit()
        await anna.play_on()  # The game is running.
        for game in range(2):
            await play(anna)
            await (await ben.sit()).command("leave")
            await (await ben.sit()).command("end game")
            await end_game(anna)
            if not game:
                await anna.play_on()
                await ben.play_on()
                with pytest.raises(NoTableError, match="the game is over"):
                    await old.bet("pass 10")
        seen = await read(anna, games=2)
        assert [await anext(events) for _ in seen] == seen
        assert await read(anna, seen[-1].cursor) == []
    assert not of_kind(EventsDropped, seen)
    assert list(Counter(event.game for event in of_kind(DiceRolled, seen)).values()) == [1, 1]


async def test_events_and_sessions_follow_continue():
    async with anna_hosts(seats=2) as anna, AsyncExitStack() as stack:
        async with join_table(anna.invite, "Ben"):
            events = await stack.enter_async_context(anna.events())
            session = await anna.sit()
            line = await session.bet("pass 10")
        await anna.wait_for(lambda view: view.next_game.is_possible)
        await anna.play_on()
        field = await session.bet("field 5")
        roll = await session.roll()
        await end_game(anna)
        seen = [event async for event in events]
        assert seen == await read(anna)
        _, first, second, rolled, _ = seen
        assert (first.id, second.id, rolled) == (line, field, roll)
        assert first.game == first.table == second.game != second.table
        # This is the cursor of a reader at a node that had more of the first table's blocks.
        dropped, *rest = await read(anna, f"{first.table}.{second.block + 5}.1")
        assert (type(dropped), rest) == (EventsDropped, seen[2:])


async def test_node_that_was_away_when_a_game_ended_reports_the_gap_and_the_result(tmp_path):
    async with anna_hosts() as anna:
        join = partial(join_table, anna.invite, "Ben", votes=False, data_dir=tmp_path)
        async with join() as ben, ben.events() as events:
            await anna.sit()
            first = await anext(events)
        for _ in range(2):
            await play(anna)
            await end_game(anna)
            await anna.play_on()
        async with join() as ben:
            await play(anna)
            await end_game(anna)
            await ben.wait_for(lambda view: view.ended)
            whole, his = await read(anna, games=3), await read(ben, first.cursor, games=3)
            for index, event in enumerate(his, 1):
                assert await read(ben, event.cursor, games=3) == his[index:]
    games = [*dict.fromkeys(event.game for event in whole)]
    assert [*dict.fromkeys(event.game for event in of_kind(EventsDropped, his))] == games
    assert of_kind(GameEnded, his)[0] == of_kind(GameEnded, whole)[0]
    assert [e for e in his if e.game == games[2]][1:] == [e for e in whole if e.game == games[2]]


async def test_playing_on_approves_no_computer():
    async with (
        local_table(3, rules=UNTIMED_RULES) as players,
        join_table(players[0].invite, "Ben", votes=False, plays_on=True) as ben,
        join_table(players[0].invite, "Max", votes=False, plays_on=True),
        trio.open_nursery() as nursery,
    ):
        await end_game(*players)
        first = await ben.wait_for(lambda view: view.ended)
        for player in players:
            nursery.start_soon(player.play_on)
        await trio.sleep(3)
        assert not (await ben.view()).next_game.has_agreed
        with pytest.raises(RefusedError, match=r"would have Max: call `Player\.approve`"):
            await ben.play_on()
        await ben.approve("Max")
        await ben.play_on()
        assert (await ben.view()).chain != first.chain
