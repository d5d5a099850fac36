"""The cost of building and of decoding a node's report."""

import pytest
from msgspec import ValidationError, msgpack

from node.game.operations import CreateSession
from node.game.registry import CRAPS
from node.recording.entries import InputKind
from node.recording.run_summary import ROUND_BYTES_MAX, RunObserver, Stall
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


def test_wrong_key_of_a_counter_is_refused_before_the_next_is_read() -> None:
    """Pairs of integers can be chosen to have equal hashes."""
    cut_off = msgpack.encode([0, None, {(1, 2): 1, (3, 4): 1}])[:-1]
    with pytest.raises(ValidationError, match="Expected `str`"):
        msgpack.decode(cut_off, type=Stall)
