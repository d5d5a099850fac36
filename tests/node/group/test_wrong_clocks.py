"""Groups whose computers have a wrong date during some of their games."""

import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace

from node.control.requests import GetStandings, NextGame
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Sit
from node.results.stored_games import latest_game
from tests.node.group.groups import (
    PLAN,
    Party,
    Player,
    continue_with,
    end_game,
    party,
    roll,
    start,
    table_of,
    together,
)
from tests.node.nodes import submit_all, until

pytestmark = pytest.mark.slow

DAY_NS = 86_400 * 10**9
SetClocks = Callable[[int], None]


@asynccontextmanager
async def party_with_clocks(root: Path) -> AsyncIterator[tuple[Party, SetClocks]]:
    """Yield a party, and a function that sets by how many days all clocks are ahead."""
    true_ns = time.time_ns
    with pytest.MonkeyPatch.context() as patch:

        def set_clocks(days: int) -> None:
            patch.setattr(time, "time_ns", lambda: max(true_ns() + days * DAY_NS, DAY_NS))

        async with party(root) as group:
            yield group, set_clocks


async def play(player: Player) -> str:
    """Let one roll decide a Field bet, which changes the stack. Return the table's id."""
    before = (await player.view()).rolls
    await player.control.submit((Sit(0),))
    if not (await player.view()).own.bets:  # A continued game may still have its point.
        await submit_all(player.control, PlaceBet(0, CrapsBet.PASS, 0, 10))
    await submit_all(player.control, PlaceBet(0, CrapsBet.FIELD, 0, 50))
    await roll(player)
    return (await player.view(lambda view: view.rolls > before)).chain


async def meet(group_id: bytes | None, host: Player, *others: Player) -> bytes:
    """Start a game with kept stacks from Home, and return the group's id."""
    link = await host.host(replace(PLAN, group=group_id, keeps_stacks=group_id is not None))
    for player in others:
        player.join(link)
    await start(host, *others)
    return table_of(host).runtime.table.descriptor.group


async def go_home(*players: Player) -> None:
    for player in players:
        await player.go_home()


def counted(player: Player, group_id: bytes) -> list[str]:
    return [result.summary.chain_id.hex() for result in player.node.results.results(group_id)]


@pytest.mark.parametrize("days", [(0, -14, 0), (14, 0, 0), (0, -30_000, 0), (40_000, 0, -14)])
async def test_each_game_opens_with_the_stacks_of_the_one_before(
    tmp_path: Path, days: tuple[int, ...]
) -> None:
    async with party_with_clocks(tmp_path) as (group, set_clocks):
        ann, bob = await group.player("Ann"), await group.player("Bob")
        group_id, stack, played = None, 1_000, []
        for shift in days:
            set_clocks(shift)
            group_id = await meet(group_id, ann, bob)
            assert (await ann.view()).own.stack == stack
            played.append(await play(ann))
            await end_game(ann, bob)
            report = await bob.control.call(GetStandings())
            (stack,) = (row.stack for row in report.game.players if row.name == "Ann")
            assert [result.chain for result in report.results] == played
            await go_home(ann, bob)
        for player in (ann, bob):
            games = player.node.games()
            assert [game.chain_id.hex() for game in games] == played
            assert games != sorted(games, key=lambda game: game.time_ms)
            closed = [replace(game, is_current=False) for game in games]
            assert latest_game(closed) == closed[-1]


async def test_computer_that_missed_a_game_puts_it_in_its_place(tmp_path: Path) -> None:
    async with party_with_clocks(tmp_path) as (group, set_clocks):
        ann, bob, cy = [await group.player(name) for name in ("Ann", "Bob", "Cy")]
        group_id, played = None, list[str]()
        for shift, players in (0, (ann, bob, cy)), (-14, (ann, bob)), (-28, (ann, bob, cy)):
            set_clocks(shift)
            group_id = await meet(group_id, *players)
            if cy in players and played:
                await until(lambda: cy.node.results.get(bytes.fromhex(played[-1])) is not None)
            played.append(await play(ann))
            await end_game(*players)
            await go_home(*players)
        assert group_id is not None
        assert counted(cy, group_id) == counted(ann, group_id) == played


async def test_continued_game_stays_after_the_one_before(tmp_path: Path) -> None:
    async with party_with_clocks(tmp_path) as (group, set_clocks):
        ann, bob = await group.table("Ann", "Bob")
        first = await play(ann)
        await end_game(ann, bob)
        await go_home(ann, bob)
        set_clocks(-14)
        group_id = await meet(ann.node.games()[0].group, ann, bob)
        left = await play(ann)
        await go_home(bob)
        set_clocks(-28)
        await continue_with(ann)
        continued = await play(ann)
        await go_home(ann)
        assert counted(ann, group_id) == [first, continued]
        assert [game.chain_id.hex() for game in ann.node.games()] == [first, left, continued]


async def test_order_survives_the_deletion_of_a_game_in_the_middle(tmp_path: Path) -> None:
    async with party_with_clocks(tmp_path) as (group, set_clocks):
        (ann,) = await group.table("Ann")
        first = await play(ann)
        await end_game(ann)
        await go_home(ann)
        set_clocks(-14)
        group_id = await meet(ann.node.games()[0].group, ann)
        without_roll = await end_game(ann)
        await ann.control.call(NextGame("new"))
        await together(ann, after=without_roll)
        last = await play(ann)
        await end_game(ann)
        await go_home(ann)
        assert [game.chain_id.hex() for game in ann.node.games()] == [first, last]
        assert counted(ann, group_id) == [first, last]


async def test_resumed_game_becomes_the_latest(tmp_path: Path) -> None:
    async with party_with_clocks(tmp_path) as (group, set_clocks):
        (ann,) = await group.table("Ann")
        first, table = await play(ann), table_of(ann).runtime.table
        await go_home(ann)
        group_id = await meet(table.descriptor.group, ann)
        second = await play(ann)
        await end_game(ann)
        await go_home(ann)
        assert counted(ann, group_id) == [first, second]
        set_clocks(-14)
        ann.node.resume(ann.config, table)
        await play(ann)
        await go_home(ann)
        assert counted(ann, group_id) == [second, first]
