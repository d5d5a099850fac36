"""Read the events of a game from its stored blocks, by executing them again."""

import time
from contextlib import suppress
from typing import NamedTuple

from consensus.encoding import DecodeError
from node.api.block_events import BlockEvents, Step
from node.api.events import TableEvent
from node.errors import OperatorError
from node.proofs.audit import open_lineage, open_store_of
from node.proofs.lineage import GameStep, ProvedMove
from node.proofs.reader import BlockCache, GameReader, PausedError
from node.proofs.replay import MissingError, RefutedError
from node.replica.genesis import chain_id_of
from node.storage.config import DataDir
from node.storage.table_file import Table, rules_of

READ_SECONDS = 0.25
"""The time after which a read returns, which bounds its memory and the wait for a cancellation."""


class Block(NamedTuple):
    """The events of the step at a height."""

    table: bytes
    height: int
    events: list[TableEvent]


class Reading(NamedTuple):
    """Blocks in ascending order. Any other height below `end` is not stored.

    With `is_complete`, the store had no block from `end` on.
    """

    blocks: list[Block]
    end: int
    is_complete: bool


class StoredEvents:
    """The events of a table, and of the earlier tables of its game."""

    def __init__(self, data_dir: DataDir, table: Table) -> None:
        self.table, self._directory = table, data_dir.table_dir(table.chain_id)
        self._cache, self._moves = BlockCache(), list[ProvedMove]()

    def read(self, height: int) -> Reading:
        """Return some blocks from `height` on. This blocks, so call it in a thread.

        Raises:
            OperatorError: The stored game is damaged.
        """
        try:
            return self._read(height)
        except (MissingError, RefutedError, DecodeError) as error:
            raise OperatorError(f"the stored game cannot be read: {error}") from None

    def _read(self, height: int) -> Reading:
        table, rules, blocks = self.table, rules_of(self.table), list[Block]()
        with (
            open_store_of(self._directory, table) as store,
            open_lineage(self._directory, table, store, known=self._moves) as lineage,
            suppress(PausedError),
        ):
            self._moves, deadline = lineage.moves, time.perf_counter() + READ_SECONDS
            reader = GameReader(lineage, self._cache, lambda: time.perf_counter() > deadline)
            for step in map(_step_of, reader.steps(height) if height <= lineage.newest else ()):
                if step.state.height >= height:
                    events = [*BlockEvents(table, rules, step).all()]
                    blocks.append(Block(step.table, step.state.height, events))
            return Reading(blocks, max(height, lineage.newest + 1), is_complete=True)
        return Reading(blocks, blocks[-1].height + 1 if blocks else height, is_complete=False)


def _step_of(step: GameStep) -> Step:
    if isinstance(step, ProvedMove):
        return Step(chain_id_of(step.descriptor), None, step.before, step.state)
    return Step(step.header.chain_id, step.body, step.before, step.state)
