"""Memory use of the observer that builds a running node's report."""

import pytest

from node.game.operations import CreateSession
from node.game.registry import CRAPS
from node.recording.entries import InputKind
from node.recording.run_summary import ROUND_BYTES_MAX, RunObserver
from tests.harness.craps_cluster import CrapsCluster


@pytest.mark.simulation
def test_frames_retained_during_a_stall_stay_within_the_size_limit() -> None:
    table = CrapsCluster(4, seed=1)
    table.network.partition((0,), (1, 2, 3))
    table.submit(0, CreateSession(CRAPS))
    observer = RunObserver(table.replicas[0], same_process=False)
    retained_bytes = []
    for ms in range(100):
        observer.observe(int(InputKind.RECEIVE), ms, ms, [(1, bytes(1 << 20))], ())
        retained_bytes.append(
            sum(len(frame) for _, frames in observer._round_frames for _, frame in frames)
        )
    assert 0 < max(retained_bytes) <= ROUND_BYTES_MAX
