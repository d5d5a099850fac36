"""A table that continues a game starts with that game's rolls, each of them once."""

from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import pytest

from consensus.protocol.effects import LogRecord
from consensus.protocol.messages import FrameType
from node.game.receipts import RollResult
from node.group.stored_tables import store_new_table
from node.lifecycle.inherited_statistics import inherit_statistics
from node.proofs.checkpoint import Checkpoint
from node.runtime.saved_statistics import load_statistics
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.storage.store import NodeStore
from node.storage.table_file import Table
from tests.harness.craps_cluster import wait
from tests.node.checkpoints import checkpoint_of, draft_of, hide_finality
from tests.node.results.stalled_tables import ResultTable

pytestmark = pytest.mark.simulation


@pytest.fixture
def table() -> ResultTable:
    """A table of three that has settled two rolls."""
    table = ResultTable(3)
    for _ in range(2):
        table.stall()
        table.resume()
    return table


def records_of(table: ResultTable) -> list[LogRecord]:
    table.network.perform(0, table.replicas[0].flush())
    return list(table.records)


def inherit(
    root: Path, table: ResultTable, checkpoint: Checkpoint, records: Sequence[LogRecord]
) -> tuple[list[RollResult], list[int]]:
    """Return the rolls and gaps of a node that crashed with `records`, moved, and restarted."""
    data_dir = DataDir(table.write(root, records))
    descriptor, _ = checkpoint.successor(draft_of(table, [0, 1]))
    successor = checkpoint.complete(Table(descriptor, (), ((), ())))
    store_new_table(data_dir, successor)
    for _ in range(2):
        inherit_statistics(data_dir, successor, Keys(bytes(32)))
    directory = data_dir.require_current().root
    with closing(NodeStore(directory, successor.chain_id, b"owner")) as store:
        counters, rolls = load_statistics(directory, store, successor, ())
    assert counters.counts.rolls == counters.history.rolls == len(rolls)
    assert counters.history.height == descriptor.start_height
    return rolls, counters.history.gaps


@pytest.mark.slow
def test_roll_in_a_block_that_is_not_final_is_kept(table: ResultTable, tmp_path: Path) -> None:
    table.stall()
    hide_finality(table, lambda: not table.replicas[2].notarized.closed)
    table.run_until(lambda: not table.replicas[2].final.closed)
    checkpoint, records = checkpoint_of(table, 0), records_of(table)
    assert table.replicas[0].final.closed
    assert not checkpoint.state.closed
    table.resume()
    assert inherit(tmp_path, table, checkpoint, records) == (table.rolls, [])


@pytest.mark.slow
def test_pending_roll_that_a_missed_block_has_settled_leaves_a_gap(
    table: ResultTable, tmp_path: Path
) -> None:
    table.stall()
    records, rolls, height = records_of(table), list(table.rolls), table.replicas[0].final.height
    hide_finality(table, lambda: not table.replicas[2].notarized.closed)
    table.run_until(lambda: not table.replicas[2].final.closed)
    checkpoint = checkpoint_of(table, 0)
    assert checkpoint.state.height == height + 1
    assert not checkpoint.state.closed
    assert inherit(tmp_path, table, checkpoint, records) == (rolls, [len(rolls)])


@pytest.mark.slow
def test_roll_that_the_move_settles_is_kept(table: ResultTable, tmp_path: Path) -> None:
    table.stall()
    table.network.should_drop = lambda _sender, _to, data: data[0] == FrameType.VOTE
    for peer in (1, 2):
        table.network.reconnect(0, peer)
    wait(table, 2_000)
    checkpoint, records = checkpoint_of(table, 0), records_of(table)
    assert checkpoint.settled.result.rolls
    table.resume()
    assert inherit(tmp_path, table, checkpoint, records) == (table.rolls, [])


@pytest.mark.slow
def test_missed_rolls_leave_a_gap_and_those_of_another_branch_are_dropped(
    table: ResultTable, tmp_path: Path
) -> None:
    early, records, rolls = checkpoint_of(table, 0), records_of(table), list(table.rolls)
    table.stall()
    table.resume()
    late = checkpoint_of(table, 0)
    assert inherit(tmp_path / "behind", table, late, records) == (rolls, [len(rolls)])
    assert inherit(tmp_path / "ahead", table, early, records_of(table)) == ([], [0])
