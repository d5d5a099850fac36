"""A replica lengthens its timers only for links that are reported as slow (PROTOCOL 8)."""

import pytest

from node.replica.effects import PeerId
from tests.harness.craps_cluster import CrapsCluster

pytestmark = pytest.mark.simulation


@pytest.mark.slow
def test_slow_link_affects_only_its_own_replica_and_stays_slow_in_the_next_epoch() -> None:
    table = CrapsCluster(4, seed=1)
    network, replica = table.network, table.replicas[0]
    network.perform(0, replica.peer_up(PeerId(1), network.clock(0), is_slow=True))
    expected_bytes = {0: set[int](), 1: set[int]()}

    def note_expected_bytes(_sender: int, _to: int, _frame: bytes) -> bool:
        for host, sizes in expected_bytes.items():
            sizes.add(table.replicas[host].coordinator.timing.expected_bytes)
        return False

    network.should_drop = note_expected_bytes
    table.play(1, limit_ms=60_000)
    assert max(expected_bytes[0]) > 0 == max(expected_bytes[1])
    table.change_vote(3, 0)
    table.play(3, limit_ms=300_000)
    assert replica.final.membership.epoch == 1
    assert [table.replicas[host].coordinator.timing.slow_mask.bit_count() for host in (0, 1)] == [
        1,
        0,
    ]
