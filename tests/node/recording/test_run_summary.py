"""What a node keeps for the account of its evening, while it runs."""

from netsim.cluster.craps_cluster import CrapsCluster
from node.game.operations import CreateSession
from node.game.registry import CRAPS
from node.recording.entries import Kind
from node.recording.run_summary import ROUND_BYTES_MAX, Observer


def test_a_peer_that_says_a_lot_while_the_table_stands_still_fills_no_memory() -> None:
    table = CrapsCluster(4, seed=1)
    table.network.partition((0,), (1, 2, 3))
    table.submit(0, CreateSession(CRAPS))
    observer = Observer(table.replicas[0], goes_on=False)
    kept = []
    for ms in range(100):
        observer.take(int(Kind.RECEIVE), ms, ms, [(1, bytes(1 << 20))], ())
        kept.append(sum(len(frame) for _, frames in observer._round for _, frame in frames))
    assert 0 < max(kept) <= ROUND_BYTES_MAX
