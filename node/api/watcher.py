"""Follow a node's table, and end the API's waits when that table closes or stalls."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from weakref import WeakValueDictionary

import trio

from node.api.stalls import CHECK_SECONDS, StallGuard
from node.control.control import Control
from node.errors import ErrorCode, NodeEndedError, NoTableError, OperatorError
from node.game.receipts import Receipt, ReceiptCode, RollResult, receipt_text
from node.lifecycle.node import AtTable, Node, Stopped
from node.lifecycle.open_table import OpenTable
from node.replica.effects import BlockExecuted
from node.replica.mempool import AnyOperation
from node.runtime.events import VIEW_EVENTS, Subscription
from node.watched import Watched

CATCH_UP_POLL_SECONDS = 0.05
"""No event reports that a node has caught up, so a node that is starting checks this often."""


@dataclass
class AwaitedRoll:
    """A roll by its number in a session. `result` is None until the watcher has seen it settled."""

    number: int
    result: RollResult | None = None


class TableWatcher:
    """The only event subscriber that the calls of one `Player` need, however many of them wait.

    Attributes:
        node: The running node.
        name: The nickname with which the node asks for a seat.
        height: The watcher has handled the events of all blocks up to this one.
    """

    def __init__(self, node: Node, name: str) -> None:
        self.node, self.name, self.height = node, name, 0
        self._table: OpenTable | None = None  # Set once the node has caught up.
        self._changes = Watched(0)
        self._is_closed = False
        self._stalls = StallGuard()
        self._rolls = WeakValueDictionary[tuple[int, int], AwaitedRoll]()

    async def run(self) -> None:
        """Follow the node's first table until it closes. Raises `OperatorError` if it halts."""
        try:
            await self.node.stage.wait_for(lambda stage: isinstance(stage, AtTable | Stopped))
            with self.node.events.subscribe(BlockExecuted, *VIEW_EVENTS) as events:
                table = self.node.table
                while table is not None and self.node.table is table:
                    self._observe(table)
                    await self._handle_events(events)
        finally:
            self._is_closed = True
            self._changes.set(self._changes.value + 1)

    def _observe(self, table: OpenTable) -> None:
        runtime, replica = table.runtime, table.runtime.replica
        if runtime.halted is not None:
            raise OperatorError(runtime.halt_text)
        has_ended = replica.final.membership.has_ended
        if replica.player is not None and (has_ended or replica.is_caught_up):
            self._table = table
        self._stalls.check(runtime)
        self.height = replica.final.height
        self._changes.set(self._changes.value + 1)

    async def _handle_events(self, events: Subscription) -> None:
        """Wait for an event, and store the awaited rolls that are in the queued ones."""
        seconds = CATCH_UP_POLL_SECONDS if self._table is None else CHECK_SECONDS
        with trio.move_on_after(seconds), suppress(NodeEndedError):
            for event in (await events.receive(), *events.drain()):
                for roll in event.result.rolls if isinstance(event, BlockExecuted) else ():
                    if awaited := self._rolls.get((roll.serial, roll.number)):
                        awaited.result = roll

    def expect_roll(self, serial: int, number: int) -> AwaitedRoll:
        """Return the record that gets a future roll's result. The caller must keep a reference."""
        return self._rolls.setdefault((serial, number), AwaitedRoll(number))

    @property
    def is_game_over(self) -> bool:
        """True if the table has ended, and will never change again."""
        return self._table is not None and self._table.runtime.replica.final.membership.has_ended

    async def table(self) -> OpenTable:
        """Return the table, once the node is a member and has caught up. Raises as `wait` does."""
        await self.wait(lambda: self._table is not None and not self._is_closed)
        assert self._table is not None, "it was awaited"
        return self._table

    async def wait(self, condition: Callable[[], object]) -> None:
        """Wait until `condition` holds. It is checked now and after each change of the table.

        Raises:
            NoTableError: The node has stopped, or the game is over.
            OperatorError: The table has been stalled for `STALL_SECONDS`.
        """
        await trio.lowlevel.checkpoint()
        with self._stalls.limit():
            while not condition():
                if self._is_closed:
                    raise NoTableError("the node has stopped", ErrorCode.NODE_ENDED)
                if self.is_game_over:
                    raise NoTableError(receipt_text(Receipt(ReceiptCode.GAME_OVER)))
                await self._changes.changed.wait()

    async def submit(self, *operations: AnyOperation) -> list[Receipt]:
        """Return the receipt of each operation once it is refused or final. Raises as `wait`."""
        await self.table()
        with self._stalls.limit(is_submission=True):
            # Each `Control` has its own rate limit, so a thousand sessions can act at once.
            receipts = [each.receipt for each in await Control(self.node).submit(operations)]
        for receipt in receipts:
            if receipt.code == ReceiptCode.GAME_OVER:
                raise NoTableError(receipt_text(receipt))
        return receipts
