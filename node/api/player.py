"""What a program can do at a table, as the player of one node."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from node.api.event_stream import EventStream
from node.api.events import TableEvent
from node.api.next_table import play_on, strangers
from node.api.session import RefusedError, Session, require_accepted
from node.api.watcher import TableWatcher
from node.control.control import Control
from node.control.requests import ApproveComputers, DecideRequest, LeaveTable
from node.game.operations import CreateSession, Sit
from node.game.params import SESSIONS_MAX
from node.game.receipts import ReceiptCode
from node.game.registry import game_named
from node.lifecycle.open_table import OpenTable
from node.runtime.events import GroupChanged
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
        (result,) = await self._watcher.submit(Sit(session))
        if result.receipt.code != ReceiptCode.ALREADY_SEATED:
            require_accepted(table, [result])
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
                is 1 by default. Or this player has created `sessions_per_player` open sessions.
        """
        table = await self._watcher.table()
        (result,) = await self._watcher.submit(CreateSession(game_named(table.rules.name).number))
        require_accepted(table, [result])
        (number,) = result.receipt.values
        return await self.sit(number)

    @asynccontextmanager
    async def events(self, after: str | None = None) -> AsyncIterator[AsyncIterator[TableEvent]]:
        """Follow the events of all sessions, for the duration of an `async with` block.

        The block gets an async iterator. Every node has the same events in the same order, and a
        slow reader loses none. Where the node lacks blocks, there is an `EventsDropped` instead.

        The iteration ends after `GameEnded`, unless the node has agreed to a next game by then,
        through `play_on` or the argument `plays_on`. It then goes on with that game's events.

        Args:
            after: The `cursor` of the last event that the program has handled. With "", the events
                begin with the node's first game in this group. By default, they begin now.

        Raises:
            OperatorError: `after` is no cursor. The iterator raises it if the table is stalled and
                the node has not agreed to a next one, or if the stored game is damaged.
        """
        yield EventStream(self._watcher, await self._watcher.table(), after)

    async def play_on(self) -> None:
        """Press Play again if the game is over, or Continue if its table is stalled.

        This accepts the rules that another player has proposed, or else proposes the same ones. It
        waits as long as the others need to agree, and returns when the node's table can play. If
        that is so already, it returns at once.

        Raises:
            RefusedError: The next table would have a computer that needs `approve`, or the game
                cannot be continued.
        """
        await play_on(self._watcher)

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
        watcher = self._watcher
        await watcher.table()
        await watcher.wait(lambda: condition(watcher.latest.view(session)))
        return watcher.latest.view(session)

    async def approve(self, *names: str) -> None:
        """Approve computers, which can then help to make the dice at all of this group's games.

        The node takes no bet while the view's `unapproved` lists any. A computer in the view's
        `join_requests` also gets this node's vote for its admission. For the next table, name the
        computers that `play_on` asks for.

        Args:
            names: The computers' nicknames. Without any, this approves all in `unapproved`.

        Raises:
            RefusedError: A name is not that of one computer that is at the table or asks to join.
                Nobody has been approved then.
        """
        table, control = await self._watcher.table(), Control(self._watcher.node)
        view = table.view()
        founders = [each for each in strangers(table, view) if each.name in names]
        present = {each.name for each in view.players if not (each.guest or each.removed)}
        present.update(each.name for each in view.unapproved)
        present.update(each.name for each in founders)
        requests = [_request_of(name, view) for name in names if name not in present]
        keys = (each.key for each in view.unapproved if each.name in names or not names)
        if founders:
            table.group.set_roster(table.group.roster.approve(founders))
            table.group.events.publish(GroupChanged())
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
