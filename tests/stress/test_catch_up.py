"""A lagging node and a new member both catch up from one honest peer (PROTOCOL 10).

`make catch-up` runs the same test with 10,000 blocks and the default sync thresholds.
"""

import pytest

from node.replica import replica as replica_module, state_sync
from tests.stress.catch_up import CatchUpRun

BLOCKS = 100


@pytest.mark.simulation
@pytest.mark.slow
@pytest.mark.parametrize("use_state_sync", [True, pytest.param(False, marks=pytest.mark.extended)])
@pytest.mark.smoke
def test_lagging_node_and_new_member_catch_up_from_single_honest_peer(
    use_state_sync: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_sync, "SYNC_LAG_BLOCKS", BLOCKS // 2)
    monkeypatch.setattr(replica_module, "SNAPSHOT_BLOCKS", BLOCKS // 4)
    result = CatchUpRun(4, state_sync=use_state_sync).run(BLOCKS)
    assert result.offline.blocks >= BLOCKS
    assert (result.offline.used_state_sync, result.newcomer.used_state_sync) == (
        use_state_sync,
        use_state_sync,
    )
    assert result.epochs >= 3
    assert result.faults, "the corrupted responses should be reported as peer faults"
