"""Liveness in specific situations that have stalled other BFT implementations."""

import pytest

from consensus.protocol.effects import CertificateLogged
from consensus.protocol.messages import SKIPS_MAX, FrameType, VoteKind
from consensus.simplex.views import VOTE_VIEWS_MAX
from netsim.model.distributions import DurationDistribution
from netsim.model.network_model import Links
from tests.consensus.counter_cluster import CounterCluster
from tests.simulated import scenarios
from tests.simulated.scenarios import crash_soon, schedule_increments


@pytest.mark.parametrize("n", [4, 7])
def test_node_that_missed_last_finalization_receives_it_from_idle_peers(n: int, seed: int) -> None:
    scenarios.run_lost_finalization(n, seed)


def test_view_with_split_finalize_and_nullify_votes_is_resolved_by_one_empty_block(
    seed: int,
) -> None:
    scenarios.run_split_finalization(4, seed)


def test_idle_node_joins_peers_in_nullifying_view_of_crashed_leader(seed: int) -> None:
    scenarios.run_missed_action(4, seed)


def test_nodes_that_left_view_with_different_certificates_agree_in_next_view(seed: int) -> None:
    scenarios.run_split_certificates(4, seed)


@pytest.mark.slow
def test_idle_cluster_produces_no_votes_or_blocks_for_a_day() -> None:
    table = CounterCluster(4, seed=1)
    table.network.run(24 * 3_600_000)
    counts = table.network.counts
    assert (counts.votes, counts.certificates, counts.blocks) == (0, 0, 0)
    assert (
        counts.frames <= 4 * 3 * 2 * 24 * 60 + 100
    )  # a request and a response per peer and minute


@pytest.mark.slow
@pytest.mark.parametrize("n", [4, 7])
def test_low_load_produces_about_one_block_per_action(n: int) -> None:
    table = CounterCluster(
        n, seed=2, links=Links(latency=DurationDistribution("uniform(1ms,60ms)"))
    )
    schedule_increments(table, 100, every_ms=500)
    table.network.run(60_000)
    assert table.totals() == [100] * n
    assert 100 <= table.network.counts.blocks <= 130


@pytest.mark.slow
def test_cluster_recovers_from_node_crash_at_any_step(seed: int) -> None:
    for effects in range(0, 60, 2):
        table = CounterCluster(4, seed=seed + effects)
        table.network.run(150)
        crash_soon(table.network, seed % 4, effects, down_ms=300)
        schedule_increments(table, 6, every_ms=60)
        table.network.run(2_000)
        table.settle()


@pytest.mark.slow
@pytest.mark.parametrize("n", [1, 2, 4])
def test_cluster_recovers_when_all_nodes_crash_simultaneously(n: int) -> None:
    for at_ms in range(100, 400, 10):
        table = CounterCluster(n, seed=at_ms)
        schedule_increments(table, 4, every_ms=60)
        table.network.run(at_ms)
        for index in range(n):
            table.network.crash(index)
        for index in range(n):
            table.network.boot(index)
        schedule_increments(table, 6, every_ms=60, start_ms=at_ms)
        table.settle()


@pytest.mark.parametrize("can_receive", [True, False])
def test_node_with_one_way_links_does_not_block_other_nodes(can_receive: bool) -> None:
    table = CounterCluster(4, seed=3)
    table.network.partition(
        *(((3,), (0, 1, 2)) if can_receive else ((0, 1, 2), (3,))), one_way=True
    )
    for i in range(20):
        table.network.at(100 + 300 * i, lambda i=i: table.increment(bytes((i,)), at=i % 3))  # type: ignore[misc]
    table.network.run(15_000)
    assert table.totals()[:3] == [20] * 3
    table.settle()
    assert table.totals() == [20] * 4


@pytest.mark.slow
def test_single_block_is_finalized_after_more_nullified_views_than_any_limit() -> None:
    # High latency reduces the number of retransmissions.
    slow_links = Links(latency=DurationDistribution("uniform(700ms,900ms)"))
    table = CounterCluster(4, seed=4, links=slow_links)
    table.network.should_drop = lambda _from, _to, data: data[0] == FrameType.PROPOSAL
    table.increment(b"x", at=0)
    while min(node.coordinator.view for node in table.nodes) < SKIPS_MAX + VOTE_VIEWS_MAX:
        table.network.run(table.network.now_ms + 60_000)
    table.network.should_drop = None
    table.settle()
    assert table.totals() == [1] * 4
    assert table.network.counts.blocks == 1


@pytest.mark.slow
def test_view_timeout_backoff_resets_after_blocks_of_two_leaders_are_finalized() -> None:
    table = CounterCluster(4, seed=4)
    table.network.should_drop = lambda _from, _to, data: data[0] == FrameType.PROPOSAL
    table.increment(b"x", at=0)
    table.network.run(30_000)
    table.network.should_drop = None
    table.settle()
    table.increment(b"y")
    table.settle()
    table.network.crash(table.validators.leader(table.nodes[0].coordinator.view))
    start_ms = table.network.now_ms
    table.increment(b"z")
    while min(table.totals()) < 3:
        table.network.run(table.network.now_ms + 10)
    assert table.network.now_ms - start_ms < 500


def test_crashed_leader_causes_view_timeout_only_once() -> None:
    table = CounterCluster(4, seed=6)
    table.network.crash(3)
    durations = []
    for i in range(12):
        start_ms = table.network.now_ms
        table.increment(bytes((i,)))
        while min(table.totals()) < i + 1:
            table.network.run(table.network.now_ms + 1)
        durations.append(table.network.now_ms - start_ms)
        table.network.run(table.network.now_ms + 1_000)
    assert max(durations[4:]) < 3 * 20 + 100


@pytest.mark.slow
def test_lagging_node_catches_up_from_one_honest_peer_despite_byzantine_peers() -> None:
    from netsim.byzantine.consensus_attacks import SyncLiar

    table = CounterCluster(
        7, seed=7, adversaries=scenarios.adversary_factories({5: SyncLiar, 6: SyncLiar})
    )
    table.network.run(500)  # finish the startup check, which needs every honest peer
    table.network.crash(0)
    schedule_increments(table, 150, every_ms=40)
    table.network.run(20_000)
    assert set(table.totals()) == {150}
    # The restarted node receives messages from only one honest peer.
    table.network.model.block((i, 0) for i in (1, 2, 3))
    table.network.boot(0)
    table.network.run(table.network.now_ms + 60_000)
    assert table.nodes[0].app.total == 150


def test_restarted_node_resumes_near_its_last_view_without_double_signing() -> None:
    table = CounterCluster(4, seed=8)
    table.network.should_drop = lambda _from, _to, data: data[0] == FrameType.PROPOSAL
    table.increment(b"x", at=0)
    table.network.run(5_000)
    view = table.nodes[1].coordinator.view
    assert view > 2
    table.network.crash(1)
    table.network.boot(1)
    assert table.nodes[1].coordinator.view >= view - 1
    records = table.network.hosts[1].disk.records
    assert any(isinstance(r, CertificateLogged) and r.kind == VoteKind.NULLIFY for r in records)
    table.network.should_drop = None
    table.settle()
