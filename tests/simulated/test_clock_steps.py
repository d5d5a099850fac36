"""Play goes on at full speed after a node's wall clock is set (PROTOCOL 8)."""

import pytest

from consensus.protocol.messages import BLOCK_TIME_MS_MAX, FrameType
from consensus.protocol.timing import CLOCK_STEP_MS_MAX
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Roll, Sit
from node.game.params import GameParams
from node.game.receipts import ReceiptCode
from tests.harness.craps_cluster import CRAPS, CrapsCluster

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
    return table.replicas[1].coordinator.timing.table_clock(clock(1)) - clock(0).wall_ms


def failed_views(table: CrapsCluster) -> int:
    """Return the number of views that produced no block during the next two rolls."""
    before = table.replicas[0].coordinator.final
    table.play(len(table.rolls) + 2, 2 * ROLL_MS)
    after = table.replicas[0].coordinator.final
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


def betting_table(ahead_ms: list[int]) -> CrapsCluster:
    """Return a table with one host for each clock offset. Every player has a pass bet."""
    table = CrapsCluster(len(ahead_ms), seed=1, params=GameParams(betting_min_ms=0), begin=False)
    for host, offset_ms in zip(table.network.hosts, ahead_ms, strict=True):
        host.clock.shift(offset_ms)
    table.begin()
    table.network.run(500)
    table.submit_and_wait(0, CreateSession(CRAPS))
    for player in range(len(ahead_ms)):
        table.network.run(table.network.now_ms + 100)
        for operation in Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10):
            assert table.submit_and_wait(player, operation).code == ReceiptCode.DONE
    return table


def assert_betting_outlasts_a_jump_of_block_time(table: CrapsCluster) -> None:
    """Wait for a block that is an hour later, and check that it has not cost a seat or a turn."""
    before_ms = table.results[-1].time_ms
    table.run_until(lambda: table.results[-1].time_ms >= before_ms + HOUR_MS)
    table.network.run(table.network.now_ms + 1_000)
    assert table.rolls == []
    session = table.replicas[0].final.game.sessions[0]
    assert session is not None
    assert session.occupancy() == (len(table.replicas), 10 * len(table.replicas))
    assert table.submit_and_wait(0, Roll(0)).code == ReceiptCode.DONE


def test_betting_goes_on_when_two_fast_clocks_of_four_move_the_block_time() -> None:
    table = betting_table([8 * HOUR_MS, 0, 0, 8 * HOUR_MS])
    # Without the clock of host 1, the fast clocks are the majority of those that host 0 knows.
    table.network.should_drop = lambda sender, peer, frame: (
        (sender, peer) == (1, 0) and frame[0] == FrameType.STATUS
    )
    table.network.crash(0)
    table.network.boot(0)
    assert_betting_outlasts_a_jump_of_block_time(table)


def test_betting_goes_on_when_the_clock_of_a_lone_node_is_set_forward() -> None:
    table = betting_table([0])
    table.network.hosts[0].clock.shift(HOUR_MS)
    assert_betting_outlasts_a_jump_of_block_time(table)


def test_players_keep_their_seats_after_an_hour_without_a_quorum() -> None:
    """An automatic roll that was proposed during the outage has an early time, and still counts."""
    table = betting_table([0, 0])
    table.network.crash(1)
    table.network.run(table.network.now_ms + HOUR_MS)
    table.network.boot(1)
    table.network.run(table.network.now_ms + ROLL_MS)
    assert table.results[-1].time_ms > table.results[0].time_ms + HOUR_MS
    for player in range(2):
        receipt = table.submit_and_wait(player, PlaceBet(0, CrapsBet.FIELD, 0, 5))
        assert receipt.code == ReceiptCode.DONE


def test_lone_node_waits_while_its_clock_is_beyond_the_last_block_time() -> None:
    table = betting_table([0])
    height = len(table.results)
    table.network.hosts[0].clock.shift(BLOCK_TIME_MS_MAX)
    table.submit(0, Roll(0))
    table.network.run(table.network.now_ms + ROLL_MS)
    assert len(table.results) == height
    table.network.hosts[0].clock.shift(-BLOCK_TIME_MS_MAX)
    table.run_until(lambda: bool(table.rolls))
