"""Full nodes that take a vote, and hand it back when their players leave (PROTOCOL 13.2)."""

from collections.abc import Sequence
from contextlib import suppress

import pytest
import trio

from node.api import Player, local_table
from node.bots.player import Bot
from node.control.control import Control
from node.control.requests import LeaveReply, LeaveTable
from node.errors import NoTableError
from node.terminal.status_text import QUIT_STOPS_NODE
from tests.node.nodes import node_of, runtime_of, stop_node
from tests.node.processes import UNTIMED_RULES
from tests.node.terminal.driver import TerminalDriver
from tests.node.view_fixtures import RULES

pytestmark = pytest.mark.slow


async def wait_for_links(players: Sequence[Player], absent: int = 0) -> None:
    for player in players:
        await player.wait_for(lambda view: len(view.offline) == absent)


@pytest.mark.parametrize("leaver_count", [2, 3, 4])
async def test_simultaneous_departures_leave_the_rest_playing_or_end_the_game(
    leaver_count: int,
) -> None:
    async def leave(player: Player) -> None:
        assert await player.leave()

    async with local_table(4, rules=UNTIMED_RULES) as players:
        await wait_for_links(players)
        async with trio.open_nursery() as nursery:
            for player in players[:leaver_count]:
                nursery.start_soon(leave, player)
        for player in players[leaver_count:]:
            assert (await player.view()).ended == (leaver_count > 2)
            if leaver_count == 2:
                await (await player.sit()).bet("pass 10")


async def test_player_with_a_bot_leaves_the_seat_and_gets_removable_bets_back() -> None:
    async def run_bot(player: Player) -> None:
        bot = Bot(
            Control(node_of(player)), lambda _view: (), RULES,
            pace_seconds=600, ready_timeout_seconds=600,
        )  # fmt: skip
        with suppress(NoTableError):
            await bot.run(None)

    async with local_table(3, rules=UNTIMED_RULES) as players, trio.open_nursery() as nursery:
        await wait_for_links(players)
        for player in players:
            await (await player.sit()).bet("pass 10")
        nursery.start_soon(run_bot, players[2])
        slot = (await players[2].wait_for(lambda view: view.own.ready)).me
        nursery.start_soon(players[2].leave)
        view = await players[0].wait_for(lambda view: not view.players[slot].wants_vote)
        assert (view.players[slot].seated, view.players[slot].stack) == (False, view.buy_in)


async def test_quit_that_stalls_the_table_leaves_the_others_with_continue() -> None:
    async with local_table(4) as players, trio.open_nursery() as nursery:
        await wait_for_links(players)
        await stop_node(players[3])
        await wait_for_links(players[:3], absent=1)
        driver = TerminalDriver(Control(node_of(players[0])), QUIT_STOPS_NODE)
        nursery.start_soon(driver.run)
        driver.type("quit")
        await driver.expect("Your node is stopping")
        view = await players[1].wait_for(lambda view: view.next_game.is_possible)
        assert (len(view.voters), view.next_game.may_lose_bets) == (3, False)
        nursery.cancel_scope.cancel()


async def test_quit_that_ends_the_game_promises_no_return() -> None:
    async with local_table(1) as (alone,):
        driver = TerminalDriver(Control(node_of(alone)), QUIT_STOPS_NODE)
        driver.type("quit")
        await driver.run()
        await driver.expect("Your node is stopping.\n")


async def test_one_of_two_who_leaves_is_absent_and_the_bets_stay_up() -> None:
    async with local_table(2, rules=UNTIMED_RULES) as (stays, leaves):
        for player in stays, leaves:
            await (await player.sit()).bet("pass 10")
        before = await stays.wait_for(lambda view: view.layout == 20)
        assert not await leaves.leave()
        view = await stays.wait_for(lambda view: view.next_game.is_possible)
        assert (view.ended, view.layout, view.voters) == (False, before.layout, before.voters)


async def test_leaving_a_table_without_a_quorum_submits_nothing() -> None:
    async with local_table(2) as (leaves, absent):
        await stop_node(absent)
        await leaves.wait_for(lambda view: view.quorum_shortfall)
        runtime = runtime_of(leaves)
        assert await Control(node_of(leaves)).call(LeaveTable()) == LeaveReply()
        assert runtime.replica.pending == ()


async def test_no_vote_gives_up_a_vote_unless_that_would_end_the_game() -> None:
    async with local_table(3) as players:
        await wait_for_links(players)
        await runtime_of(players[0]).departure.request_vote(votes=False)
        await players[1].wait_for(lambda view: len(view.voters) == 2)
        await runtime_of(players[1]).departure.request_vote(votes=False)
        assert (await players[1].view()).own.wants_vote
        await runtime_of(players[0]).departure.request_vote(votes=True)
        await players[0].wait_for(lambda view: len(view.voters) == 3)
