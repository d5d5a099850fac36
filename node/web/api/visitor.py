"""The caller of a request that comes from a browser."""

from contextlib import AbstractAsyncContextManager, nullcontext
from typing import ClassVar

from node.control.api import Caller
from node.results.game_report import Excerpts
from node.watched import Watched
from node.web.state.app_state import AppState
from node.web.state.feed import TableFeed


class Visitor(Caller, frozen=True, kw_only=True):
    """A browser that makes a request.

    The methods here serve this node's own player. `Guest` overrides them for other players' phones.
    """

    is_owner: ClassVar[bool] = True

    feed: TableFeed
    app: Watched[AppState]
    app_viewers: Watched[int]
    """The number of browser tabs with a live socket. A hidden tab closes its socket."""

    def viewer(self, _key: str) -> bytes:
        """Return the identity key of the player whose view of the table this browser gets.

        This base class returns `b""`, which stands for this node's own player. `Guest` overrides
        the method to use `_key`, the hexadecimal identity key that the request claims.
        """
        return b""

    async def wait_for_table(self) -> None:
        """Wait while the node changes tables. Raises `OperatorError` if it is at none."""
        await self.node.at_table()

    async def next_turn(self) -> None:
        """Wait until this browser may cause more work. The owner never waits.

        A handler calls it after a wait that ends for many browsers at the same time.
        """

    def thread_turn(self) -> AbstractAsyncContextManager[None]:
        """Return a context to hold while a thread works for this browser. The owner never waits."""
        return nullcontext()

    async def game_report(self, result: str) -> Excerpts:
        """Return a game's standings and charts.

        `result` is the id of a game result or of a table, or "" for the current or latest game.
        """
        return Excerpts(await self.node.reports.game_report(result))
