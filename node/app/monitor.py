"""Reports on a node that nobody watches: over HTTP with `--metrics`, and in the log."""

import logging
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

import trio

from node.app.servers import Servers
from node.app.verdict import find_problem
from node.errors import install_hint, trying_to
from node.group.notices import log_warning
from node.lifecycle.node import Joining, Node
from node.lifecycle.open_table import OpenTable
from node.recording.quotes import RECORDED, Anonymous
from node.terminal.console import tell
from node.terminal.status_text import motion_text
from node.terminal.table_text import member_questions, member_warnings
from node.texts import Wording, join_names
from node.views.table import TableView
from transport.base import Address
from transport.wakeup import wait_for_tick

if TYPE_CHECKING:
    from node.web.http.server import HttpRequest, Response

log = logging.getLogger(__name__)

VERDICT_POLL_SECONDS = 2
WARNINGS_POLL_SECONDS = 5
"""How often a view of the table is built to find its warnings. In a hall, that is expensive."""


class Monitor:
    """Serves `/health` and `/metrics`, and logs the verdict and the table's warnings."""

    def __init__(self, node: Node, servers: Servers, *, wants_phones: bool) -> None:
        """Watch `node`. With `wants_phones`, it is healthy only while it listens for phones."""
        self._node, self._servers, self._wants_phones = node, servers, wants_phones
        self._is_private = True

    async def start(self, nursery: trio.Nursery, address: Address | None) -> int:
        """Start to log, and to serve on `address` if there is one. Return the bound port, or 0.

        Raises:
            OperatorError: The node cannot listen on `address`.
        """
        nursery.start_soon(self._log_verdicts)
        nursery.start_soon(self._node.for_each_table, _log_warnings)
        if address is None:
            return 0
        from node.web.http.server import serve_apart  # Imported here for a faster start.

        with trying_to(f"serve metrics on {address}"):
            listeners = await trio.open_tcp_listeners(address.port, host=address.host)
        for listener in listeners:
            nursery.start_soon(serve_apart, self._respond, listener)
        self._is_private = address.ip is not None and address.ip.is_loopback
        port: int = listeners[0].socket.getsockname()[1]
        tell(f"Metrics: http://{Address(address.host, port)}/metrics")
        return port

    def problem(self) -> str:
        """Return the result of `find_problem`, which is "" while the node is healthy."""
        node, guests = self._node, self._servers.guests
        group, stage = node.group, node.stage.value
        is_excused = (isinstance(stage, Joining) and stage.lobby is not None) or (
            group is not None and (group.is_hidden or group.roster.declines_phones)
        )
        is_listening = guests is not None and guests.is_listening
        return find_problem(
            node, lacks_guest_server=self._wants_phones and not (is_listening or is_excused)
        )

    async def _respond(self, request: HttpRequest) -> Response:
        from node.web.http.server import WRONG_HOST, Response, has_own_host

        await trio.lowlevel.checkpoint()
        # On another address, a collector uses whatever name its network has for this computer.
        if self._is_private and not has_own_host(request):
            return WRONG_HOST
        match request.method, request.path:
            case "GET" | "HEAD", "/health":
                problem = self.problem()
                return Response(503 if problem else 200, f"{problem or 'healthy'}\n".encode())
            case "GET" | "HEAD", "/metrics":
                try:
                    from node.web.metrics import metrics_response
                except ImportError:
                    text = f"/metrics needs a package: {install_hint('metrics')}\n"
                    return Response(501, text.encode(errors="replace"))
                table, guests = self._node.table, self._servers.guests
                return metrics_response(table, guests, is_healthy=not self.problem())
            case _:
                return Response(404, b"not found: try GET /metrics or /health\n")

    async def _log_verdicts(self) -> None:
        last = ""
        while True:
            await wait_for_tick(VERDICT_POLL_SECONDS)
            if (problem := self.problem()) and not last:
                log.warning("unhealthy reason=%s", problem)
            elif problem and problem != last:
                log.warning("still unhealthy reason=%s", problem)
            elif last and not problem:
                log.info("healthy", extra=RECORDED)
            last = problem


async def _log_warnings(table: OpenTable) -> None:
    """Log each warning and each question of the owner's view of a table when it appears."""
    last: list[Wording] = []
    last_offline: Sequence[str] = ()
    while True:
        await wait_for_tick(WARNINGS_POLL_SECONDS)  # At first, no peer is connected yet.
        view = table.view()
        warnings, questions = [*_warnings_of(view)], [*_questions_of(view)]
        for text in warnings:
            if text and text not in last:
                log_warning(text)
        for text in questions:
            if text and text not in last:
                log.info("question text=%s", text, extra=RECORDED)
        offline = view.offline + view.elsewhere if view.quorum_shortfall else ()
        if offline and offline != last_offline:
            missing = view.quorum_shortfall
            log.warning("no quorum missing=%d offline=%s", missing, join_names(offline))
        last, last_offline = [*warnings, *questions], offline


def _warnings_of(view: TableView) -> Iterator[Wording]:
    # These two are made of fixed sentences and numbers.
    yield from map(Anonymous, (view.no_vote_text, view.clock_text))
    yield from (view.version_text, view.dice_text, view.offer_text)
    yield from member_warnings(view)


def _questions_of(view: TableView) -> Iterator[Wording]:
    yield view.next_game.text
    yield from (motion_text(motion, view) for motion in view.motions)
    yield from member_questions(view)
