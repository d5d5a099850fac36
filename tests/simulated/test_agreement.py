"""PROTOCOL 7 to 10: engines over a counter agree under loss, crashes and partitions."""

import pytest

from netsim.cluster.counter_cluster import CounterCluster
from tests.simulated.scenarios import feed


@pytest.mark.parametrize("n", [1, 2, 3, 4, 5, 7])
def test_every_increment_becomes_final_in_one_block_and_then_the_table_sleeps(n: int) -> None:
    table = CounterCluster(n, seed=1)
    feed(table, 10, every_ms=200)
    table.network.run(5_000)
    assert table.totals() == [10] * n
    assert [tip.height for tip in table.finals()] == [10] * n
    votes = table.network.counts.votes
    table.network.run(3_600_000)
    assert table.quiet()
    assert table.network.counts.votes == votes
    assert table.network.counts.blocks == 10


@pytest.mark.parametrize("n", [10, 31])
def test_a_large_table_agrees_and_sleeps_as_well(n: int) -> None:
    table = CounterCluster(n, seed=1)
    feed(table, 3, every_ms=300)
    table.network.run(3_000)
    assert table.totals() == [3] * n
    assert table.quiet()
    assert table.network.counts.blocks == 3


def test_a_table_without_quorum_stands_still_and_goes_on_when_healed() -> None:
    table = CounterCluster(4, seed=3)
    table.network.partition((0, 1), (2, 3))
    table.increment(b"x")
    table.network.run(20_000)
    assert table.totals() == [0] * 4
    table.network.heal()
    table.network.run(60_000)
    assert table.totals() == [1] * 4
