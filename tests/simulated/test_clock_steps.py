"""Play goes on at full speed after a node's wall clock is set (PROTOCOL 8)."""

import pytest

from consensus.protocol.messages import FrameType
from consensus.protocol.timing import CLOCK_STEP_MS_MAX
from netsim.cluster.craps_cluster import CrapsCluster

pytestmark = pytest.mark.slow

HOUR_MS = 3_600_000
ROLL_MS = 10_000
"""More than twice the time that the scripted players need for a roll."""


def playing_table(n: int) -> CrapsCluster:
    table = CrapsCluster(n, seed=1)
    table.play(1, 3 * ROLL_MS)
    return table


def clock_error_ms(table: CrapsCluster) -> int:
    """Return how far the table clock of host 1 is ahead of the true time."""
    clock = table.network.clock
    return table.replicas[1].engine.timing.table_clock(clock(1)) - clock(0).wall_ms


def failed_views(table: CrapsCluster) -> int:
    """Return the number of views that produced no block during the next two rolls."""
    before = table.replicas[0].engine.final
    table.play(len(table.rolls) + 2, 2 * ROLL_MS)
    after = table.replicas[0].engine.final
    return (after.view - before.view) - (after.height - before.height)


@pytest.mark.parametrize("step_ms", [-HOUR_MS, HOUR_MS])
def test_node_proposes_in_each_of_its_views_after_its_clock_is_set(step_ms: int) -> None:
    table = playing_table(4)
    table.network.hosts[1].clock.shift(step_ms)
    table.play_turn(CLOCK_STEP_MS_MAX)
    assert failed_views(table) == 0
    assert abs(clock_error_ms(table)) < 100


@pytest.mark.parametrize("n", [1, 2])
def test_table_without_a_majority_of_correct_clocks_rolls_after_a_clock_is_set_back(n: int) -> None:
    table = playing_table(n)
    table.network.hosts[0].clock.shift(-HOUR_MS)
    table.play(3, 2 * ROLL_MS)
    table.network.crash(0)
    table.network.boot(0)
    table.play(5, 3 * ROLL_MS)


def test_node_with_a_wrong_clock_enters_the_next_epoch_with_the_corrected_time() -> None:
    table = playing_table(5)
    table.network.hosts[1].clock.shift(HOUR_MS)
    table.play_turn(CLOCK_STEP_MS_MAX)
    table.network.should_drop = lambda _sender, peer, frame: (
        peer == 1 and frame[0] == FrameType.STATUS
    )
    table.change_vote(4, 0)
    assert abs(clock_error_ms(table)) < 100
