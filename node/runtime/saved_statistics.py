"""Persistence of a node's counters, game history and most recent rolls across restarts.

`DIR/statistics.json` is written periodically and at shutdown. After a crash, the missing part is
recovered from the journal: from the blocks that are re-executed at startup, and from the settled
rolls. The file affects neither votes nor balances. If it is missing or corrupt, old counts are lost
but the node still starts.
"""

import logging
from collections.abc import Sequence
from copy import deepcopy
from pathlib import Path

import msgspec
import trio

from consensus.beacon.block_items import recompute_seed
from consensus.encoding import INT_MAX, DecodeError
from consensus.protocol.effects import RollLogged
from node.errors import OperatorError
from node.game.receipts import BlockResult, RollResult
from node.game.rules import GameRules, derive_roll
from node.replica.membership import Member
from node.runtime.runtime import ProtocolRuntime
from node.runtime.statistics import (
    FORMAT_VERSION,
    LatencyHistogram,
    RuntimeCounters,
    SavedStatistics,
)
from node.storage.config import DataDir
from node.storage.files import read_if_present, write_file
from node.storage.store import Store
from node.storage.table_file import Table, rules_of
from node.views.fairness import FairnessMeter
from node.views.history import GameHistory
from transport.wakeup import next_tick, wait_for_tick

log = logging.getLogger(__name__)

STATISTICS_FILE = "statistics.json"
FILE_BYTES_MAX = 64 << 20
"""Size limit of the statistics file; fits the kept rolls and charts of a hall."""
SAVE_INTERVAL_SECONDS = 20
"""Interval between saves, which bounds the counts that are lost if the node is killed."""


def load_statistics(
    data_dir: Path,
    store: Store,
    table: Table,
    replayed: Sequence[BlockResult],
    members: Sequence[Member] = (),
) -> tuple[RuntimeCounters, list[RollResult]]:
    """Return the saved counters and recent rolls, brought up to date from the journal.

    `replayed` holds the results of the blocks re-executed at startup. After a crash, any blocks
    between the saved file and the latest snapshot are missing from the chip counts and from the
    history. The fairness meter is always complete, because its rolls are read from the journal.
    `members` are those after the replayed blocks.

    Raises:
        OperatorError: The rolls stored in the journal are corrupt.
    """
    rules, final_height = rules_of(table), max(store.final_height(), table.descriptor.start_height)
    saved = _read(data_dir / STATISTICS_FILE, store.chain_id.hex(), final_height)
    counters, rolls, height = RuntimeCounters(), [], 0
    meter, meter_height = FairnessMeter.of(rules), 0
    if saved is not None:
        counters.counts, height, rolls = saved.counts, saved.height, saved.rolls
        counters.history = saved.history
        counters.latencies = LatencyHistogram(saved.latencies)
        if saved.fairness is not None and meter.restore(saved.fairness):
            meter_height = height
    counters.history.set_game(rules)
    for result in replayed:
        counters.history.add(result, members=members)
        if result.height > height:
            counters.count_result(result)
            rolls.extend(result.rolls)
    meter.add_all(outcomes_above(store, rules, meter_height))
    counters.fairness = meter
    counters.baseline = deepcopy(counters.counts)
    return counters, rolls


def outcomes_above(store: Store, rules: GameRules, height: int) -> list[int]:
    """Return the outcomes of all rolls settled above `height`, recomputed from their proofs.

    Raises:
        OperatorError: The store is corrupt, or a roll has an invalid proof.
    """
    return [recompute_roll(rules, roll)[0] for roll in store.rolls_above(height)]


def recompute_roll(rules: GameRules, roll: RollLogged) -> tuple[int, tuple[int, ...]]:
    """Return the outcome and the dice of a stored roll. Raises `OperatorError` on a bad proof."""
    try:
        return derive_roll(rules, recompute_seed(roll.proof), roll.session, roll.number)
    except DecodeError as error:
        raise OperatorError(f"roll {roll.number} has an invalid proof: {error}") from None


def read_history(data_dir: DataDir, chain_id: bytes) -> GameHistory | None:
    """Return the saved history of a table, or None if there is none that can be read."""
    saved = _read(data_dir.table_dir(chain_id).root / STATISTICS_FILE, chain_id.hex(), INT_MAX)
    return None if saved is None else saved.history


def _read(path: Path, chain_id: str, height: int) -> SavedStatistics | None:
    """Read the statistics file. Return None if it is missing, corrupt or unusable.

    It is unusable if it has another format version, belongs to a table other than `chain_id`, or
    was saved at a block above `height`.
    """
    try:
        if (data := read_if_present(path, FILE_BYTES_MAX + 1)) is None:
            return None
        saved = msgspec.json.decode(data, type=SavedStatistics)
    except (OperatorError, msgspec.DecodeError) as error:
        log.warning("statistics reset file=%s reason=%s", path, error)
        return None
    if (saved.version, saved.chain_id) != (FORMAT_VERSION, chain_id) or saved.height > height:
        log.warning("statistics reset file=%s reason=%s", path, "wrong table, version or height")
        return None
    return saved


def write_statistics(data_dir: Path, encoded: bytes) -> None:
    """Atomically write an encoded `SavedStatistics`. A write error is logged, not raised."""
    path = data_dir / STATISTICS_FILE
    try:
        write_file(path, encoded, replace=True)
    except OperatorError as error:
        log.warning("statistics not written file=%s reason=%s", path, error)


def _snapshot(runtime: ProtocolRuntime) -> SavedStatistics:
    """Return the statistics to save for the node's next start."""
    counters, counts = runtime.counters, runtime.counters.counts
    counts.ran_ms = counters.baseline.ran_ms + runtime.now().mono_ms - counters.started_ms
    return counters.saved(runtime.table.chain_id, runtime.replica.final.height, runtime.rolls)


async def save_statistics_periodically(runtime: ProtocolRuntime, data_dir: Path) -> None:
    """Save the node's statistics every 20 s, and once more on shutdown or cancellation.

    They are also saved after each snapshot of the table's state. A restarted node re-executes only
    the blocks after the snapshot, so it could not count the earlier ones again.
    """
    height = runtime.replica.snapshot_height
    try:
        while not runtime.ended.is_set():
            with trio.move_on_at(next_tick(SAVE_INTERVAL_SECONDS)):
                while not runtime.ended.is_set() and runtime.replica.snapshot_height <= height:
                    await wait_for_tick(unless=runtime.ended)
            height = runtime.replica.snapshot_height
            encoded = msgspec.json.encode(_snapshot(runtime))
            await trio.to_thread.run_sync(write_statistics, data_dir, encoded)
    finally:
        write_statistics(data_dir, msgspec.json.encode(_snapshot(runtime)))
