"""Calls of `node.api` at a table that makes no progress although all nodes are connected."""

import pytest
import trio

from node.api import OperatorError, Player, local_table
from node.api.stalls import STALL_SECONDS
from tests.node.nodes import runtime_of
from tests.node.processes import UNTIMED_RULES

pytestmark = pytest.mark.slow


def lose_frames(player: Player) -> None:
    """Drop every frame that reaches a node. Its links stay up."""
    mesh = runtime_of(player).mesh
    take = mesh.take
    mesh.take = lambda count: take(count)[:0]


def deliver_frames(player: Player) -> None:
    del runtime_of(player).mesh.take


async def test_pending_action_fails_with_the_diagnosis_and_can_still_become_final() -> None:
    async with local_table(2, rules=UNTIMED_RULES) as (anna, ben):
        session = await anna.sit()
        await trio.sleep(2 * STALL_SECONDS)  # The idle time before the call must not count.
        lose_frames(ben)
        started = trio.current_time()
        expected = f"nothing has become final for 30 s: .*{ben.name}.*may still become final"
        with pytest.raises(OperatorError, match=expected):
            await session.bet("pass 10")
        assert STALL_SECONDS <= trio.current_time() - started < STALL_SECONDS + 3
        assert not (await anna.view()).offline
        deliver_frames(ben)
        await anna.wait_for(lambda view: view.own.bets)


async def test_wait_for_a_roll_outlasts_a_slow_player_but_not_a_silent_node() -> None:
    rules = {"betting_max_ms": 4_000 * STALL_SECONDS}
    async with local_table(2, rules=rules) as (anna, ben):
        await (await anna.sit()).bet("pass 10")
        session = await ben.sit()
        await session.bet("pass 10")
        started = trio.current_time()

        async def fall_silent() -> None:
            await trio.sleep(2 * STALL_SECONDS)
            lose_frames(anna)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(fall_silent)
            with pytest.raises(OperatorError, match=f"nothing has become final.*{anna.name}"):
                await session.roll()
        assert trio.current_time() - started > 4 * STALL_SECONDS


async def test_time_in_which_the_program_blocks_its_event_loop_is_no_stall() -> None:
    async with local_table(2, rules=UNTIMED_RULES) as (anna, ben):
        session = await anna.sit()
        lose_frames(ben)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(session.bet, "pass 10")
            await trio.sleep(2)
            trio.lowlevel.current_clock().jump(2 * STALL_SECONDS)
            await trio.sleep(2)
            deliver_frames(ben)
        assert (await anna.view()).own.bets
