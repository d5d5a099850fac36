"""Follow a node's tables, and end the API's waits when one closes or stalls."""

from collections.abc import Callable

import trio

from node.api.live_blocks import LiveBlocks
from node.api.stalls import CHECK_SECONDS, StallGuard
from node.control.control import Control
from node.errors import ErrorCode, NoTableError, OperatorError
from node.game.receipts import Receipt, ReceiptCode, receipt_text
from node.lifecycle.node import Node, Stopped
from node.lifecycle.open_table import OpenTable
from node.replica.effects import SubmissionResult
from node.replica.mempool import AnyOperation
from node.runtime.events import VIEW_EVENTS, Subscription
from node.watched import Watched

CATCH_UP_POLL_SECONDS = 0.05
"""No event reports that a node has caught up, so a node that is starting checks this often."""


class TableWatcher:
    """The only event subscriber that the calls of one `Player` need, however many of them wait.

    Attributes:
        node: The running node.
        name: The nickname with which the node asks for a seat.
        plays_on: Whether the node agrees by itself to the next tables that others propose.
        blocks: The newest blocks of the running table.
        arrived_at: The time on trio's clock at which the node had caught up with `latest`.
    """

    def __init__(self, node: Node, name: str, *, plays_on: bool) -> None:
        self.node, self.name, self.plays_on = node, name, plays_on
        self.blocks, self.arrived_at = LiveBlocks(), 0.0
        self._table: OpenTable | None = None  # Set once the node has caught up.
        self._changes = Watched(0)
        self._is_closed = False
        self._stalls = StallGuard()

    async def run(self) -> None:
        """Follow the node's tables until it stops. Raises `OperatorError` if it halts."""
        try:
            with self.node.events.subscribe(*VIEW_EVENTS) as events:
                while self.node.stage.value != Stopped():
                    if (table := self.node.table) is not None:
                        self._observe(table)
                    await self._wait_for_event(events)
        finally:
            self._is_closed = True
            self._changes.set(self._changes.value + 1)

    def _observe(self, table: OpenTable) -> None:
        runtime, replica = table.runtime, table.runtime.replica
        if runtime.halted is not None:
            raise OperatorError(runtime.halt_text)
        has_ended = replica.final.membership.has_ended
        is_ready = replica.player is not None and (has_ended or replica.is_caught_up)
        if is_ready and self._table is not table:
            self._table, self.arrived_at = table, trio.current_time()
        self.blocks.observe(table)
        self._stalls.check(runtime)
        self._changes.set(self._changes.value + 1)

    async def _wait_for_event(self, events: Subscription) -> None:
        is_starting = self.node.table not in {None, self._table}
        with trio.move_on_after(CATCH_UP_POLL_SECONDS if is_starting else CHECK_SECONDS):
            await events.wait()

    @property
    def latest(self) -> OpenTable:
        """The last result of `table`, which may have closed since."""
        assert self._table is not None, "the node has caught up with a table"
        return self._table

    @property
    def _is_at_table(self) -> bool:
        return self._table is not None and self._table is self.node.table

    @property
    def is_game_over(self) -> bool:
        """True if the node's table has ended, and will never change again."""
        return self._is_at_table and self.latest.runtime.replica.final.membership.has_ended

    @property
    def is_moving_on(self) -> bool:
        """True if the node is on its way to another table, or would go without a further call."""
        if self._is_closed or not self._is_at_table:
            return not self._is_closed
        member = self.latest.member
        is_asking = member.offer is not None and member.offer.is_asking
        return self.plays_on or member.next_game.has_agreed or is_asking

    async def table(self) -> OpenTable:
        """Return the table, once the node is a member and has caught up. Raises as `wait` does."""
        await self.wait(lambda: self._is_at_table and not self._is_closed)
        return self.latest

    async def wait_for_players(self, condition: Callable[[], object]) -> None:
        """Like `wait`, but also after the end of the game, and however long the table stalls."""
        while not condition():
            self._require_running()
            await self._changes.changed.wait()

    def _require_running(self) -> None:
        if self._is_closed:
            raise NoTableError("the node has stopped", ErrorCode.NODE_ENDED)

    async def wait(self, condition: Callable[[], object]) -> None:
        """Wait until `condition` holds. It is checked now and after each change of the table.

        Raises:
            NoTableError: The node has stopped, or the game is over.
            OperatorError: The table has been stalled for `STALL_SECONDS`.
        """
        await trio.lowlevel.checkpoint()
        with self._stalls.limit():
            while not condition():
                self._require_running()
                if self.is_game_over:
                    raise NoTableError(receipt_text(Receipt(ReceiptCode.GAME_OVER)))
                await self._changes.changed.wait()

    async def submit(self, *operations: AnyOperation) -> list[SubmissionResult]:
        """Return the result of each operation once it is refused or final. Raises as `wait`."""
        await self.table()
        with self._stalls.limit(is_submission=True):
            # Each `Control` has its own rate limit, so a thousand sessions can act at once.
            results = await Control(self.node).submit(operations)
        for result in results:
            if result.receipt.code == ReceiptCode.GAME_OVER:
                raise NoTableError(receipt_text(result.receipt))
        return results
