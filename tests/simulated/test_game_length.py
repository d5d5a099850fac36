"""A table with a length ends by itself, in the same way on every replica (PROTOCOL 12.4)."""

import pytest

from bench.craps_cluster import CrapsCluster
from node.game.craps.bets import CrapsBet
from node.game.game_clock import CLOCK_STEP_MS_MAX, MINUTE_MS
from node.game.operations import PlaceBet, Sit, TakeDown
from node.game.params import GameParams

pytestmark = [pytest.mark.simulation, pytest.mark.slow]


def idle_table(minutes: int) -> CrapsCluster:
    """Return a table of four whose clock has been started by a bet that is down again."""
    table = CrapsCluster(4, seed=1, params=GameParams(minutes=minutes))
    for operation in Sit(0), PlaceBet(0, CrapsBet.FIELD, 0, 5), TakeDown(0, CrapsBet.FIELD, 0):
        assert not table.submit_and_wait(0, operation).code
    return table


def ended_after(table: CrapsCluster, ms: int) -> set[bool]:
    table.network.run(table.network.now_ms + ms)
    return {replica.final.membership.has_ended for replica in table.replicas}


def test_idle_table_ends_on_time_with_few_blocks() -> None:
    table = idle_table(2)
    height = table.replicas[0].final.height
    assert ended_after(table, 2 * MINUTE_MS - 3_000) == {False}
    assert ended_after(table, 5_000) == {True}
    final = table.replicas[0].final
    assert not final.membership.lacks_validators
    assert final.height - height < 20


def test_outage_does_not_use_up_the_time() -> None:
    table = idle_table(2)
    for index in range(4):
        table.network.crash(index)
    table.network.run(table.network.now_ms + 10 * MINUTE_MS)
    for index in range(4):
        table.network.boot(index)
    assert ended_after(table, 2 * MINUTE_MS - CLOCK_STEP_MS_MAX - 5_000) == {False}
    assert ended_after(table, CLOCK_STEP_MS_MAX + 5_000) == {True}


def test_last_roll_is_a_seven_out() -> None:
    params = GameParams(minutes=1, length_played=1, betting_min_ms=0, betting_max_ms=1_000)
    table = CrapsCluster(4, seed=1, params=params)
    table.submit_and_wait(0, Sit(0))
    for _ in range(100):
        table.submit(0, PlaceBet(0, CrapsBet.FIELD, 0, 5))
        if ended_after(table, 500) == {True}:
            break
    assert ended_after(table, 1_000) == {True}
    *earlier, last = table.rolls
    assert (any(roll.hand_ended for roll in earlier), last.hand_ended) == (False, 1)
