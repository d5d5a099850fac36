"""Web server for the node's owner, the player who runs it.

The server listens on loopback and requires a random bearer token. The token
is in the fragment of the URL that `bitcraps` prints, so browsers never send it automatically.
`docs/api.md` describes the API.
"""

import secrets
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import override

import trio

from node.clock import wall_clock_ms
from node.control.api import Callers, Route
from node.errors import ErrorCode, OperatorError
from node.recording.log_setup import log_failure
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import DataDir
from node.texts import Text, Wording
from node.web.api.routes import LIVE_PATH, BaseServer
from node.web.api.visitor import Visitor
from node.web.http.budget import Budget
from node.web.http.server import (
    LOOPBACK_BYTES_MAX,
    HttpRequest,
    HttpServer,
    Response,
    Upgrade,
    error_response,
)

TOKEN_IDLE_MS_MAX = 24 * 3_600_000
"""The longest time since the last start of the app or a game for which the token is reused.

After a longer pause, the web page gets a new access token. An open tab has to survive a restart
during a game night, but a link that has leaked should not work forever.
"""


def new_token() -> str:
    """Return a random bearer token of 128 bits, as URL-safe text."""
    return secrets.token_urlsafe(16)


def page_link(port: int, token: str) -> str:
    """Return the private URL, with its access token, at which the player opens the web UI."""
    return f"http://127.0.0.1:{port}/#{token}"


async def listen_on_loopback(port: int, option: str) -> trio.SocketListener:
    """Return a listener for the owner's server. Port 0 selects a free port.

    Raises:
        OperatorError: `port` is not available. The hint names `option` as the way to change it.
    """
    try:
        (listener,) = await trio.open_tcp_listeners(port, host="127.0.0.1")
    except OSError as error:
        raise OperatorError(
            f"cannot serve the page on port {port}: {error.strerror}",
            hint=f"choose another with {option}",
        ) from None
    return listener


async def listen_again(
    data_dir: DataDir, port: int, option: str
) -> tuple[trio.SocketListener, str]:
    """Return a listener and an access token for the web UI, reusing the last run's if possible.

    If the previous port is taken, the token changes too, because an open browser tab may have sent
    the old token to the program that now has that port. `port` and `option` are as for
    `listen_on_loopback`.
    """
    saved, listener = load_app_settings(data_dir), None
    is_recent = 0 <= wall_clock_ms() - saved.used_ms < TOKEN_IDLE_MS_MAX
    if port in {0, saved.port}:
        with suppress(OperatorError):
            listener = await listen_on_loopback(saved.port, option)
    token = saved.token if saved.token and listener and is_recent else new_token()
    update_app_settings(data_dir, token=token, used_ms=wall_clock_ms())
    listener = listener or await listen_on_loopback(port, option)
    update_app_settings(data_dir, port=listener.socket.getsockname()[1])
    return listener, token


class OwnerServer(BaseServer):
    """Serves the web UI to whoever has the token."""

    def __init__(self, routes: Sequence[Route], token: str, owner: Callable[[], Visitor]) -> None:
        """Create the web server for this node's own player, who authenticates with `token`.

        `owner` returns the `Visitor` that handles that player's requests at the displayed table.
        """
        super().__init__(routes, Callers.OWNER, lambda: owner().feed, Budget(LOOPBACK_BYTES_MAX))
        self._secret, self._owner = token, owner

    async def run(self, listener: trio.SocketListener) -> None:
        """Serve on a listener from `listen_on_loopback` until cancelled."""
        # All local programs and web sites share the owner's address, so they must not be able to
        # use up its budget. Without the token, they get only a file from memory or a refusal.
        server = HttpServer(
            self.handle_request,
            self.budget,
            seat_of=lambda request: "owner" if self._has_token(request) else "",
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.budget.run)
            nursery.start_soon(self.live.run, self._owner().app)
            await server.serve([listener])

    @override
    async def handle_api(self, request: HttpRequest) -> Response | Upgrade:
        """Serve an API route, and answer an unexpected exception with an error response.

        Simply closing the connection would mislead the player, because the web page would then
        report that the program has ended.
        """
        try:
            return await super().handle_api(request)
        except Exception as error:  # noqa: BLE001  # The page shows it.
            return error_response(ErrorCode.INTERNAL, self.report_bug(error).wording)

    @override
    def report_bug(self, error: Exception) -> OperatorError:
        """Log an unexpected exception, and return an error that names the log file."""
        log_failure(error)
        text = Text("unexpected_error_logged", {"path": self._owner().app.value.log_file})
        return OperatorError(text, ErrorCode.INTERNAL)

    @override
    def allows_origin(self, _origin: str) -> bool:
        """Reject all cross-origin requests: no other site may use the owner's seat."""
        return False

    @override
    def visitor(self, request: HttpRequest) -> Visitor:
        """Return the owner. Raises `OperatorError` unless the request has the bearer token."""
        if self._has_token(request):
            return self._owner()
        if "authorization" in request.headers:
            problem: Wording = Text("page_link_expired")
        elif request.path == LIVE_PATH:
            problem = "send the `token` in the `hello`; it follows # in the link"
        else:
            problem = "send `Authorization: Bearer TOKEN`; TOKEN follows # in the link"
        raise OperatorError(problem, ErrorCode.UNAUTHORIZED)

    def _has_token(self, request: HttpRequest) -> bool:
        token = request.headers.get("authorization", "").removeprefix("Bearer ")
        return secrets.compare_digest(token.encode(), self._secret.encode())
