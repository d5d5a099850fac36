"""The history, counters and recent rolls with which a table starts if it continues a game.

They come from this node's own files of an earlier table, and from the table's checkpoint. Rolls
that neither has leave a gap in the history, as they do after state sync.
"""

import logging
from collections.abc import Sequence
from contextlib import closing

import msgspec

from consensus.crypto.signing import verify
from consensus.encoding import DecodeError, decode_as
from consensus.protocol.effects import Recovered
from consensus.protocol.messages import Body
from node.errors import OperatorError
from node.game.receipts import RollResult
from node.game.state import GameState
from node.proofs.checkpoint import Checkpoint, verify_checkpoint
from node.proofs.replay import RefutedError
from node.replica.carry import settle_rolls
from node.replica.genesis import Origin
from node.replica.replica import Replica
from node.replica.state import ChainState
from node.runtime.runtime import replica_setup
from node.runtime.saved_statistics import load_statistics, read_history, write_statistics
from node.runtime.statistics import RuntimeCounters
from node.storage.config import DataDir
from node.storage.encryption import without_secrets
from node.storage.files import exists
from node.storage.journal import open_for_reading
from node.storage.keystore import Keys
from node.storage.store import STORE_FILE
from node.storage.table_file import Table, load_table, rules_of
from node.views.fairness import FairnessMeter

log = logging.getLogger(__name__)


def inherit_statistics(data_dir: DataDir, table: Table, keys: Keys) -> None:
    """Write the first statistics of a table that continues a game, unless it has some.

    The earlier tables must not be running. Errors are only logged.
    """
    if not table.descriptor.origins or read_history(data_dir, table.chain_id) is not None:
        return
    try:
        checkpoint = verify_checkpoint(table.checkpoint, verify)
    except RefutedError as error:
        log.warning("statistics not inherited reason=%s", error)
        return
    counters = RuntimeCounters(fairness=FairnessMeter.of(rules_of(table)))
    counters.history.set_game(rules_of(table))
    rolls: list[RollResult] = []
    for origin in reversed(table.descriptor.origins):
        try:
            if earlier := _statistics_at(data_dir, origin, checkpoint, keys):
                counters, rolls = earlier
                break
        except (OperatorError, DecodeError) as error:
            log.warning("statistics not inherited reason=%s", error)
    if _is_up_to_date(rolls, checkpoint.state.game):
        counters.history.height = checkpoint.state.height  # The missing blocks had no rolls.
    _add_settled(counters, rolls, checkpoint.settled)
    saved = counters.saved(table.chain_id, table.descriptor.start_height, rolls)
    write_statistics(data_dir.table_dir(table.chain_id).root, msgspec.json.encode(saved))


def _statistics_at(
    data_dir: DataDir, origin: Origin, checkpoint: Checkpoint, keys: Keys
) -> tuple[RuntimeCounters, list[RollResult]] | None:
    """Return what this node knows of the game up to `origin`.

    Returns None if it was not at that table, or has played on there: that is another branch.
    """
    table_dir = data_dir.table_dir(origin.chain_id)
    if not exists(table_dir.root / STORE_FILE, skips_closed=True):
        return None
    table = load_table(table_dir.table)
    with closing(open_for_reading(table_dir.root)) as store:
        if store.final_height() > origin.height:
            return None
        counters, rolls = load_statistics(table_dir.root, store, table, ())
        if _is_up_to_date(rolls, checkpoint.state.game):
            return counters, rolls  # The usual case. Executing blocks again would delay the move.
        journal = without_secrets(store.load())
        replica = Replica(replica_setup(table, keys), journal, store.block)
        replayed, members = replica.pop_replayed(), replica.final.membership.members
        counters, rolls = load_statistics(table_dir.root, store, table, replayed, members)
    final = replica.final
    # If the game has moved twice, the table in between may have thrown a pending roll.
    if origin.chain_id == checkpoint.chain_id and final.closed and final.height < origin.height:
        settled = _settle_as_notarized(final, journal, checkpoint)
        _add_settled(counters, rolls, settled)
        if settled.closed.keys() - checkpoint.state.closed.keys():
            counters.history.add_gap()  # A block that this node lacks has settled these rolls.
    return counters, rolls


def _settle_as_notarized(
    final: ChainState, journal: Recovered, checkpoint: Checkpoint
) -> ChainState:
    """Settle the pending rolls of `final` that the blocks up to the checkpoint have settled.

    A roll that a final block has closed has the same dice in every later block that settles it.
    """
    later = (block for block in journal.blocks if block.height > final.height)
    items = (item for block in later for item in decode_as(block.body, Body).system)
    closing_block = next((each.hash for each in journal.finals if each.height == final.height), b"")
    _, known = settle_rolls(final, closing_block, items)
    settled = (item for number, item in known.items() if number not in checkpoint.state.closed)
    return settle_rolls(final, closing_block, settled)[0]


def _add_settled(counters: RuntimeCounters, rolls: list[RollResult], settled: ChainState) -> None:
    counters.count_result(settled.result)
    counters.history.add(settled.result, settled.game, settled.membership.members)
    rolls.extend(settled.result.rolls)


def _is_up_to_date(rolls: Sequence[RollResult], game: GameState) -> bool:
    """Return True if `rolls` have the last roll of every session of `game`."""
    last = {(each.serial, each.rolls) for each in game.sessions if each and each.rolls}
    known = [(roll.serial, roll.number) for roll in rolls]
    if not known:
        return not (last or any(account.rolls for account in game.accounts))
    return last.issubset(known) and known[-1] in last  # A session that has closed leaves no count.
