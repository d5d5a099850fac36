"""What a program can do at a table, as the player of one node."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from node.api.events import EventStream, TableEvent
from node.api.session import RefusedError, Session, require_accepted
from node.api.watcher import TableWatcher
from node.control.control import Control
from node.control.requests import ApproveComputers, DecideRequest, LeaveTable
from node.game.operations import CreateSession, Sit
from node.game.params import SESSIONS_MAX
from node.game.receipts import ReceiptCode
from node.game.registry import game_named
from node.lifecycle.open_table import OpenTable
from node.runtime.events import ActionsExecuted, StateSynced
from node.runtime.reporting import collect_statistics
from node.runtime.statistics import RuntimeStatistics
from node.texts import Text
from node.views.lobby import JoinRequestView
from node.views.table import TableView


class Player:
    """The player of a running node. `host_table`, `join_table` and `local_table` yield it.

    A method that changes the table returns once the change is final at this node. Other nodes may
    see it a moment later, and `wait_for` waits for that.

    Attributes:
        name: The player's nickname.
        invite: The text with which others can join, through this node. Treat it as a password.
    """

    def __init__(self, watcher: TableWatcher, invite: str) -> None:
        self.name, self.invite = watcher.name, invite
        self._watcher = watcher

    async def sit(self, session: int = 0) -> Session:
        """Take a seat in a session, unless the player has one there.

        If the table has no session yet, this opens session 0. Most tables have only that one.

        Raises:
            RefusedError: The session is not open.
        """
        table = await self._watcher.table()
        if not 0 <= session < SESSIONS_MAX:
            raise RefusedError(f"a session's number is 0 to {SESSIONS_MAX - 1}, not {session}")
        while not await self._take_seat(table, session):
            pass
        return Session(self._watcher, table, session)

    async def _take_seat(self, table: OpenTable, session: int) -> bool:
        """Ask for a seat. Return False, after a new block, if another task's was not final yet."""
        height = table.runtime.replica.final.height
        (receipt,) = await self._watcher.submit(Sit(session))
        if receipt.code != ReceiptCode.ALREADY_SEATED:
            require_accepted(table, [receipt])
            return True
        view = table.view(session)
        if view.session == session and view.own.seated:
            return True
        await self._watcher.wait(lambda: table.runtime.replica.final.height > height)
        return False

    async def create_session(self) -> Session:
        """Open another session, which is a game with its own dice, and take a seat there.

        Raises:
            RefusedError: The table has as many sessions as its rule `max_sessions` allows, which
                is 1 by default. Or this player has created 32 sessions that are still open.
        """
        table = await self._watcher.table()
        (receipt,) = await self._watcher.submit(CreateSession(game_named(table.rules.name).number))
        require_accepted(table, [receipt])
        (number,) = receipt.values
        return await self.sit(number)

    @asynccontextmanager
    async def events(self) -> AsyncIterator[AsyncIterator[TableEvent]]:
        """Follow the bets and rolls of all sessions, from the start of an `async with` block on.

        The block gets an async iterator of `BetPlaced` and `DiceRolled` events. Every node has
        them in the same order. The iteration ends when the game is over.

        A reader that is more than 256 blocks behind loses the oldest blocks, and gets one
        `EventsDropped` with their number. It also gets one if the node itself has skipped blocks.

        Raises:
            OperatorError: About 60 such blocks are already open for this player.
        """
        with self._watcher.node.events.subscribe(ActionsExecuted, StateSynced) as blocks:
            yield EventStream(self._watcher, await self._watcher.table(), blocks)

    async def view(self, session: int | None = None) -> TableView:
        """Return the table after the last final block. This also works once the game is over.

        Args:
            session: The session whose bets and rolls the view shows. By default, and if that one
                is not open, it is the first in which the player has a seat, or else the first.
        """
        return (await self._watcher.table()).view(session)

    async def wait_for(
        self, condition: Callable[[TableView], object], session: int | None = None
    ) -> TableView:
        """Wait until `condition` is true for the `view` of `session`, and return that view."""
        table = await self._watcher.table()
        await self._watcher.wait(lambda: condition(table.view(session)))
        return table.view(session)

    async def approve(self, *names: str) -> None:
        """Approve computers, which can then help to make the dice at all of this group's games.

        The node takes no bet while the view's `unapproved` lists any. A computer in the view's
        `join_requests` also gets this node's vote for its admission.

        Args:
            names: The computers' nicknames. Without any, this approves all in `unapproved`.

        Raises:
            RefusedError: A name is not that of one computer that is at the table or asks to join.
                Nobody has been approved then.
        """
        view, control = await self.view(), Control(self._watcher.node)
        present = {each.name for each in view.players if not (each.guest or each.removed)}
        present.update(each.name for each in view.unapproved)
        requests = [_request_of(name, view) for name in names if name not in present]
        keys = (each.key for each in view.unapproved if each.name in names or not names)
        await control.call(ApproveComputers(tuple(keys)))
        for request in requests:
            await control.call(DecideRequest(request.id, "approve"))

    async def statistics(self) -> RuntimeStatistics:
        """Return the node's counters, rates and latencies."""
        return collect_statistics((await self._watcher.table()).runtime)

    async def leave(self) -> bool:
        """Give up the player's seats and vote, and stop the node.

        This waits until the table no longer needs the node, for at most 45 seconds. If the only
        validator leaves, the game is over. One of two validators keeps its seats and its vote, so
        the table has no quorum until it returns.

        Returns:
            False if the table still needs this node.
        """
        await self._watcher.table()
        reply = await Control(self._watcher.node).call(LeaveTable())
        await self._watcher.node.wait_stopped()
        return reply.handed_over


def _request_of(name: str, view: TableView) -> JoinRequestView:
    """Return the join request of the only computer with this name. Raises `RefusedError`."""
    named = [each for each in view.join_requests if each.name == name and not each.guest]
    if not named:
        raise RefusedError(f"no computer named {name!r} is at the table or asks to join")
    if len({each.key for each in named}) > 1:
        raise RefusedError(f"several computers ask to join as {name!r}")
    if not view.own.votes:
        raise RefusedError(Text("only_voters_admit"))
    return named[0]
