"""State sync with real sockets and files: a lagging node catches up and votes (PROTOCOL 10)."""

from pathlib import Path

import pytest
import trio

from node.game.operations import CreateSession, Sit
from node.replica import replica as replica_module, state_sync
from node.results.inspection import open_store, read_node_summary
from tests.node.restartable_nodes import (
    at_height,
    fill_blocks,
    four_nodes,
    play,
)

LAG_BLOCKS, SNAPSHOT_INTERVAL = 24, 12


@pytest.mark.slow
async def test_node_that_missed_many_blocks_catches_up_by_state_sync_and_votes_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_sync, "SYNC_LAG_BLOCKS", LAG_BLOCKS)
    monkeypatch.setattr(replica_module, "SNAPSHOT_BLOCKS", SNAPSHOT_INTERVAL)
    nodes = four_nodes(tmp_path)
    lagging = nodes[3]
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            first, *_ = [await nursery.start(node.run) for node in nodes]
            async with await nodes[0].client() as client:
                await client.submit((CreateSession(1), Sit(0)))
            await at_height(lagging, 1)
            height = (await lagging.view()).height
            lagging.scope.cancel()
            await fill_blocks(nodes[0], 4 * LAG_BLOCKS)
            returned = await nursery.start(lagging.run)
            # The bot's pending operations get no receipt, because the synced state contains none.
            nursery.start_soon(play, lagging)
            await at_height(lagging, height + 3 * LAG_BLOCKS)
            nodes[1].scope.cancel()  # the quorum now needs the lagging node's vote
            await fill_blocks(nodes[0], 4)
            await at_height(lagging, (await nodes[0].view()).height)
            lagging_view, reference_view = await lagging.view(), await nodes[0].view()
            # A block may be finalized between the two queries.
            while lagging_view.height != reference_view.height:
                await at_height(lagging, reference_view.height)
                lagging_view, reference_view = await lagging.view(), await nodes[0].view()
            assert lagging_view.state_root == reference_view.state_root
            for node, has_gaps in ((returned, True), (first, False)):
                charts = (await node.reports.game_report()).charts
                assert charts is not None
                assert bool(charts.gaps) == has_gaps
            nursery.cancel_scope.cancel()
    with open_store(lagging.data_dir.require_current()) as store:
        assert store.final(height + LAG_BLOCKS) is None  # state sync skipped these blocks
    summary = read_node_summary(lagging.data_dir.require_current())
    assert sum(summary.chips.values()) + summary.bank + summary.layout == summary.minted
