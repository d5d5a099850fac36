"""Consensus on a replicated counter, with and without a quorum (PROTOCOL 7 to 10)."""

import pytest

from tests.consensus.counter_cluster import CounterCluster
from tests.simulated.scenarios import schedule_increments


@pytest.mark.slow
@pytest.mark.parametrize("n", [1, 2, 3, 4, 5, 7])
def test_each_counter_increment_is_finalized_in_one_block_and_cluster_then_goes_idle(
    n: int,
) -> None:
    table = CounterCluster(n, seed=1)
    schedule_increments(table, 10, every_ms=200)
    table.network.run(5_000)
    assert table.totals() == [10] * n
    assert [tip.height for tip in table.finals()] == [10] * n
    votes = table.network.counts.votes
    table.network.run(3_600_000)
    assert table.is_idle()
    assert table.network.counts.votes == votes
    assert table.network.counts.blocks == 10


@pytest.mark.slow
@pytest.mark.parametrize("n", [10, 31])
def test_large_cluster_finalizes_counter_increments_and_goes_idle(n: int) -> None:
    table = CounterCluster(n, seed=1)
    schedule_increments(table, 3, every_ms=300)
    table.network.run(3_000)
    assert table.totals() == [3] * n
    assert table.is_idle()
    assert table.network.counts.blocks == 3


def test_cluster_stalls_without_quorum_and_resumes_after_partition_heals() -> None:
    table = CounterCluster(4, seed=3)
    table.network.partition((0, 1), (2, 3))
    table.increment(b"x")
    table.network.run(20_000)
    assert table.totals() == [0] * 4
    table.network.heal()
    table.network.run(60_000)
    assert table.totals() == [1] * 4
