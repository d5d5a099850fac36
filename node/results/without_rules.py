"""Read the rolls and the result of a stored table whose rules this program lacks."""

from collections.abc import Iterator

from consensus.crypto.signing import verify
from consensus.encoding import DecodeError
from consensus.protocol.effects import RollLogged
from node.errors import OperatorError
from node.game.rules import GameRules
from node.proofs.audit import chain_of_store, open_store_of, open_tables
from node.proofs.lineage import earlier_tables
from node.proofs.replay import MissingError, RefutedError
from node.proofs.without_rules import check_move, dice_rules, missing_rules, reading_layout
from node.results.result_store import ResultStore
from node.results.summary import Summary
from node.storage.config import DataDir, TableDir
from node.storage.table_file import Table


def why_not_executable(table: Table) -> str:
    """Like `missing_rules`, but invalid parameters raise `OperatorError`."""
    try:
        return missing_rules(table.descriptor)
    except RefutedError as error:
        raise OperatorError(str(error)) from None


def dice_of(table: Table) -> GameRules:
    """Return the result of `dice_rules`. Raises `OperatorError` if there is none."""
    if (rules := dice_rules(table.descriptor)) is None:
        raise OperatorError(f"the dice cannot be computed: {why_not_executable(table)}")
    return rules


def stored_rolls(table_dir: TableDir, table: Table) -> list[RollLogged]:
    """Return the rolls of a table and its game's earlier tables, newest first.

    Raises `OperatorError` if a table cannot be read.
    """
    try:
        with reading_layout(table.descriptor.version):
            return [*_rolls_of_game(table_dir, table)]
    except (DecodeError, MissingError, RefutedError) as error:
        raise OperatorError(f"the rolls in {table_dir.root} cannot be read: {error}") from None


def _rolls_of_game(table_dir: TableDir, table: Table) -> Iterator[RollLogged]:
    with open_store_of(table_dir, table) as store, open_tables(table_dir) as find:
        yield from reversed([*chain_of_store(store).rolls()])
        for move, earlier in earlier_tables(table, check_move, verify, find):
            yield from reversed([*move.rolls.values()])
            if earlier is not None:
                rolls = reversed([*earlier.chain.rolls()])
                yield from (roll for roll in rolls if roll.height <= earlier.final_height)


def stored_summary(data_dir: DataDir, table: Table) -> Summary | str:
    """Return the table's result that counts or that this node computed, or why there is none."""
    results = ResultStore(data_dir.results, b"")
    if held := results.counting(table.chain_id) or results.own(table.chain_id):
        return held.summary
    if results.damaged:
        return f"none can be read: {results.damaged[0]}"
    return "none is stored"
