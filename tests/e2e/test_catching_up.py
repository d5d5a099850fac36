"""State sync with real sockets and files: a lagging node catches up and votes (PROTOCOL 10)."""

from pathlib import Path

import pytest
import trio

from node.bots.player import Bot
from node.bots.strategies import STRATEGIES
from node.control.control_socket import ControlClient, open_control
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit, TakeDown
from node.game.params import KB_PER_MINUTE_MAX, GameParams, encode_params
from node.game.registry import CRAPS
from node.group.stored_tables import store_new_table
from node.lifecycle.node import Node
from node.replica import replica as replica_module, state_sync
from node.results.inspection import open_store, read_node_summary
from node.storage.config import DataDir
from node.storage.table_file import rules_of
from node.views.table import TableView
from tests.node.nodes import running_node
from tests.node.tables import make_table

LAG_BLOCKS, SNAPSHOT_INTERVAL = 24, 12
PASS = PlaceBet(0, CrapsBet.PASS, 0, 10)
DOWN = TakeDown(0, CrapsBet.PASS, 0)


class RestartableNode:
    """A node that runs in the test process. Cancel `scope` to stop it; call `run` to restart it."""

    def __init__(self, root: Path, index: int) -> None:
        self.table, keys, _ = SEATING
        self.keys = keys[index]
        self.data_dir = DataDir(root / str(index))
        self.data_dir.root.mkdir()
        store_new_table(self.data_dir, self.table)
        self.scope = trio.CancelScope()

    async def run(self, task_status: "trio.TaskStatus[Node]" = trio.TASK_STATUS_IGNORED) -> None:
        self.scope = trio.CancelScope()
        with self.scope:
            async with running_node(self.data_dir, self.table, self.keys) as node:
                task_status.started(node)
                await trio.sleep_forever()

    async def client(self) -> ControlClient:
        return await open_control(self.data_dir.root)

    async def view(self) -> TableView:
        async with await self.client() as client:
            return await client.view()


SEATING = make_table(
    4, params=encode_params(GameParams(betting_min_ms=0, kb_per_minute=KB_PER_MINUTE_MAX))
)


async def fill_blocks(node: RestartableNode, count: int) -> None:
    """Finalize `count` more blocks by submitting one operation for each."""
    async with await node.client() as client:
        for number in range(count):
            (answer,) = await client.submit((DOWN if number % 2 else PASS,))
            assert answer.receipt.code == 0


async def play(node: RestartableNode) -> None:
    """Run a pass-line bot on a node until cancelled."""
    rules = rules_of(node.table)
    strategy = STRATEGIES[CRAPS]["pass"](rules, 0)
    async with await node.client() as client:
        await Bot(client, strategy, rules, pace_seconds=60, ready_timeout_seconds=60).run(None)


async def at_height(node: RestartableNode, height: int) -> None:
    async with await node.client() as client:
        await client.wait_for_view(lambda view: view.height >= height)


@pytest.mark.slow
async def test_node_that_missed_many_blocks_catches_up_by_state_sync_and_votes_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_sync, "SYNC_LAG_BLOCKS", LAG_BLOCKS)
    monkeypatch.setattr(replica_module, "SNAPSHOT_BLOCKS", SNAPSHOT_INTERVAL)
    nodes = [RestartableNode(tmp_path, index) for index in range(4)]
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
