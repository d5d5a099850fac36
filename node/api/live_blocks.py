"""The newest blocks of a running table, and the bets and rolls that calls await in them."""

from collections import defaultdict, deque
from dataclasses import dataclass, field
from weakref import WeakValueDictionary

from consensus.protocol.effects import Committed
from node.api.block_events import BlockEvents, Step
from node.api.cursor import game_of
from node.api.events import DiceRolled
from node.api.stored_events import Block
from node.lifecycle.open_table import OpenTable
from node.proofs.receipt import operations_of
from node.replica.mempool import AnyOperation
from node.replica.state import ChainState

BLOCKS_KEPT = 256
"""A reader that is further behind gets its events from the store."""


@dataclass
class AwaitedRoll:
    """A roll by its number in a session. `result` is None until a block has settled it."""

    number: int
    result: DiceRolled | None = None


@dataclass
class AwaitedBets:
    """By height, the ids of the player's accepted operations that equal a submitted one."""

    ids: defaultdict[int, deque[str]] = field(default_factory=lambda: defaultdict(deque))


class LiveBlocks:
    """Observes the final blocks of one table after another.

    The caller of an `expect` method must keep a reference to the result.
    """

    def __init__(self) -> None:
        self._table: OpenTable | None = None
        self._newest: ChainState | None = None
        self._steps: dict[int, Step] = {}
        self._rolls = WeakValueDictionary[tuple[bytes, int, int], AwaitedRoll]()
        self._bets = WeakValueDictionary[AnyOperation, AwaitedBets]()

    def observe(self, table: OpenTable) -> None:
        """Keep the blocks of `table` from its current state on, and forget any other table's."""
        if table is not self._table:
            self._table, self._steps, table.runtime.on_block = table, {}, self._add
        self._newest = table.runtime.replica.final

    def block(self, table: OpenTable, height: int) -> Block | None:
        """Return the events of a block, or None if it is not kept."""
        if table is not self._table or (step := self._steps.get(height)) is None:
            return None
        return Block(step.table, height, [*_events_of(table, step).all()])

    def expect_roll(self, game: bytes, serial: int, number: int) -> AwaitedRoll:
        """Return the record that gets a future roll's result."""
        return self._rolls.setdefault((game, serial, number), AwaitedRoll(number))

    def expect_bets(self, operation: AnyOperation) -> AwaitedBets:
        """Return the record that gets the id of an operation which is about to be submitted."""
        return self._bets.setdefault(operation, AwaitedBets())

    def _add(self, block: Committed, state: ChainState) -> None:
        table, before, self._newest = self._table, self._newest, state
        assert table is not None and before is not None, "`observe` has set them"  # noqa: PT018
        step = Step(table.runtime.table.chain_id, block.body, before, state)
        if before.height == state.height - 1:  # Otherwise the node has downloaded a state.
            self._steps[state.height] = step
            if len(self._steps) > BLOCKS_KEPT:
                del self._steps[next(iter(self._steps))]
            self._note_rolls(table, step)
        player = table.runtime.replica.player
        for done in operations_of(block.body, state.result) if self._bets else ():
            is_accepted = done.player == player and not done.receipt.code
            if is_accepted and (awaited := self._bets.get(done.operation)):
                awaited.ids[state.height].append(done.id.text)

    def _note_rolls(self, table: OpenTable, step: Step) -> None:
        game, rolls = game_of(table.runtime.table), step.state.result.rolls
        awaited = [self._rolls.get((game, roll.serial, roll.number)) for roll in rolls]
        if any(awaited):
            for each, event in zip(awaited, _events_of(table, step).rolls(), strict=True):
                if each is not None:
                    each.result = event


def _events_of(table: OpenTable, step: Step) -> BlockEvents:
    return BlockEvents(table.runtime.table, table.rules, step)
