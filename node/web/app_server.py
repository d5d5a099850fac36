"""The owner's web server in the app, which can also create, join and leave tables.

All of its routes need the owner's bearer token, and pass the same Host and Origin checks.
"""

from collections.abc import Sequence
from typing import Protocol, TypeVar

import msgspec

from node.errors import OperatorError
from node.settings.new_table import TableForm, TableRequest
from node.web.app_state import AppFeed
from node.web.feed import TableFeed
from node.web.http import EventStream, Request, Response
from node.web.reports import ReportSource, route_reports
from node.web.routes import error_response, json_response
from node.web.server import OwnerServer

T = TypeVar("T")


class JoinTableRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to join the table in a pasted `link`, or else the nearby table with this id."""

    nickname: str
    link: str = ""
    nearby: str = ""


class PracticeRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to play against bots, by default under the name "you"."""

    nickname: str = ""


class ResumeRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to return to the earlier game with this id."""

    id: str


class AppActions(Protocol):
    """What the page can ask of the app. Each method raises `OperatorError` to refuse."""

    def table_form(self) -> TableForm:
        """Return the contents of the New table form."""

    async def create_table(self, request: TableRequest) -> None:
        """Begin to open a lobby."""

    def join(self, request: JoinTableRequest) -> None:
        """Begin to join a table."""

    def practice(self, request: PracticeRequest) -> None:
        """Begin to open a practice table."""

    def resume(self, request: ResumeRequest) -> None:
        """Begin to return to an unfinished game."""

    async def go_home(self) -> None:
        """Stop the lobby or the node, and wait until the app is at Home."""

    def start_game(self) -> None:
        """Start the game with the players who are in the hosted lobby."""

    def decide(self, request_id: str, *, approve: bool) -> None:
        """Approve or decline a request to join the hosted lobby."""


class AppServer(OwnerServer):
    """Serves the owner's page before, during and after any number of games."""

    def __init__(
        self, feed: TableFeed, token: str, app: AppFeed, actions: AppActions, stored: ReportSource
    ) -> None:
        """Create a server that shows the state in `app`, and passes requests to `actions`.

        `stored` supplies the results of earlier games while the app is not at a table.
        """
        super().__init__(feed, token)
        self.app = app
        self._actions = actions
        self._stored = stored

    async def route(  # type: ignore[explicit-override]  # typing.override is 3.12
        self, request: Request, path: Sequence[str], viewer_key: bytes
    ) -> Response | EventStream:
        """Handle the routes under `app`. Each action is answered with the resulting state."""
        if (request.method, *path) == ("GET", "app", "rules"):
            return json_response(self._actions.table_form())
        if (request.method, *path[:1]) == ("POST", "app"):
            try:
                if await self._act(path[1:], request.body):
                    return json_response(self.app.state)
            except OperatorError as error:
                return error_response(400, str(error))
        if self.app.state.stage != "table" and (
            report := await route_reports(self._stored, request, path)
        ):
            return report
        return await super().route(request, path, viewer_key)

    async def _act(self, action: Sequence[str], body: bytes) -> bool:
        """Carry out an action, or return False if there is none with this path."""
        match action:
            case ["tables"]:
                await self._actions.create_table(_decode(body, TableRequest))
            case ["join"]:
                self._actions.join(_decode(body, JoinTableRequest))
            case ["practice"]:
                self._actions.practice(_decode(body, PracticeRequest))
            case ["resume"]:
                self._actions.resume(_decode(body, ResumeRequest))
            case ["home"]:
                await self._actions.go_home()
            case ["start"]:
                self._actions.start_game()
            case ["requests", request_id, "approve" | "decline" as decision]:
                self._actions.decide(request_id, approve=decision == "approve")
            case _:
                return False
        return True


def _decode(body: bytes, request_type: type[T]) -> T:
    try:
        return msgspec.json.decode(body or b"{}", type=request_type)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise OperatorError(f"invalid request: {error}") from None
