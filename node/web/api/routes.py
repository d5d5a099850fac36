"""What the owner's server and the guest server share: access checks, files, and the routing.

Every request must have an accepted Host header, which prevents DNS rebinding. It must also be
same-origin or come from an allowed origin, which keeps out other sites' scripts.
"""

import logging
import secrets
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Any
from urllib.parse import parse_qsl, unquote

import msgspec
from msgspec.structs import replace

from node.control.api import ALL_FIELDS, Callers, Route, decoding
from node.control.json_limits import check_json_limits
from node.errors import UNEXPECTED_ERROR, ErrorCode, OperatorError
from node.network.invite import guest_link
from node.network.site_link import API_VERSION
from node.qr import qr_svg
from node.web.api.live import LiveSessions
from node.web.api.visitor import Visitor
from node.web.http.budget import Budget
from node.web.http.server import (
    JSON,
    WRONG_HOST,
    HttpRequest,
    Response,
    Upgrade,
    error_response,
    has_own_host,
)
from node.web.state.feed import TableFeed
from node.web.static_files import CONTENT_TYPES, static_response

log = logging.getLogger(__name__)

API = f"/api/{API_VERSION}"
LIVE_PATH = f"{API}/live"
QUERY_CHARS_MAX = 2 << 10
"""It takes up to 2 ms to parse a query of this size. The longest one of the page holds a link."""
_BLANK_SVG = b'<svg xmlns="http://www.w3.org/2000/svg"/>'
"""Stands in for the QR code of a link that ended after the page had asked for its picture."""


class BaseServer(ABC):
    """Base class of the owner's and the guests' web servers. Subclasses identify the caller.

    Attributes:
        budget: The time and memory that all clients share. The subclass runs it.
        live: The live sockets. The subclass runs them.
    """

    def __init__(
        self, routes: Sequence[Route], role: Callers, feed: Callable[[], TableFeed], budget: Budget
    ) -> None:
        """Create a server for the `routes` that HTTP or the live socket carries.

        All callers of this server have `role`. A route that does not allow that role is refused.
        `feed` returns the feed of the table that the server shows.
        """
        self._routes = defaultdict[str, list[Route]](list)
        for route in routes:
            if route.method:
                self._routes[_first_segment(route.path)].append(route)
        self._role, self._current_feed = role, feed
        self.budget, self.live = budget, LiveSessions(self, routes)

    @abstractmethod
    def visitor(self, request: HttpRequest) -> Visitor:
        """Return the caller of a request or a `hello`. Raises `OperatorError` to refuse it."""

    @abstractmethod
    def allows_origin(self, origin: str) -> bool:
        """Return True if pages from `origin` may make cross-origin API requests."""

    def admission_version(self) -> object:
        """Return a value that changes when `visitor` may refuse a client that it has admitted."""
        return None

    def check_caller(self, route: Route) -> None:
        """Raise `OperatorError` unless this server's callers may use `route`."""
        if self._role not in route.callers:
            callers = "the player who runs this node" if self._role is Callers.GUESTS else "a guest"
            raise OperatorError(f"only {callers} may do that", ErrorCode.FORBIDDEN)

    def report_bug(self, error: Exception) -> OperatorError:
        """Log an unexpected exception of a request, and return what its caller is told."""
        log.error("web request failed", exc_info=error)
        return OperatorError(UNEXPECTED_ERROR, ErrorCode.INTERNAL)

    async def handle_request(self, request: HttpRequest) -> Response | Upgrade:
        """Check the Host and Origin headers, then serve a file or an API route.

        An `OperatorError` becomes an error response. Any other exception is a bug. Unless a
        subclass answers it, `HttpServer` logs it and closes only that connection.
        """
        if not has_own_host(request):
            return WRONG_HOST
        is_api = request.path.startswith(f"{API}/")
        origin = request.headers.get("origin", "")
        if origin in {"", _own_origin(request)}:
            return await self.handle_api(request) if is_api else self._serve_file(request)
        if request.is_outside or not (is_api and self.allows_origin(origin)):
            return error_response(
                ErrorCode.FORBIDDEN,
                "other web sites may not use this table: open its link directly",
            )
        response = await self.handle_api(request)
        if isinstance(response, Upgrade):
            return response
        return replace(
            response, headers=(*response.headers, ("Access-Control-Allow-Origin", origin))
        )

    async def handle_api(self, request: HttpRequest) -> Response | Upgrade:
        """Serve an API route, whatever the Host and Origin headers are."""
        if (request.method, request.path) == ("GET", LIVE_PATH):
            return Upgrade(partial(self.live.serve, request))  # Its `hello` says who calls.
        try:
            visitor = self.visitor(request)
            return await self._route(request, visitor)
        except OperatorError as error:
            is_unauthorized = error.code is ErrorCode.UNAUTHORIZED
            headers = (("WWW-Authenticate", "Bearer"),) if is_unauthorized else ()
            return error_response(error.code, error.wording, headers)

    async def _route(self, request: HttpRequest, visitor: Visitor) -> Response:
        _check_length("path", request.path)
        path = request.path.removeprefix(API)
        matches = {
            route.method: (route, parameters)
            for route in self._routes.get(_first_segment(path), ())
            if (parameters := _match_path(route.path, path)) is not None
        }
        if not matches:
            raise OperatorError(f"no such route: {request.path[:80]!r}", ErrorCode.NOT_FOUND)
        if request.method not in matches:
            allowed = ", ".join(matches)
            text = f"this route takes {allowed}, not {request.method[:20]}"
            return error_response(ErrorCode.WRONG_METHOD, text, (("Allow", allowed),))
        route, parameters = matches[request.method]
        self.check_caller(route)
        decoded: Any = route.decode(
            _fields_of(route, query_parameters(request) | parameters, request.body)
        )
        reply = await decoded.handle(visitor)
        if isinstance(reply, Response):
            charset = "; charset=utf-8" if route.media_type.startswith("text/") else ""
            return replace(reply, content_type=route.media_type + charset)
        return Response(200, msgspec.json.encode(reply), JSON)

    def _serve_file(self, request: HttpRequest) -> Response:
        if request.method not in {"GET", "HEAD"}:
            return Response(405, headers=(("Allow", "GET, HEAD"),))
        if request.path.startswith("/%23"):  # A messenger has percent-encoded the link's `#`.
            return Response(302, headers=(("Location", request.path.replace("%23", "#", 1)),))
        if request.path == "/guests.svg" and not request.is_outside:
            link = ""
            with suppress(OperatorError):
                link = self._qr_link(query_parameters(request))
            return Response(200, qr_svg(link) if link else _BLANK_SVG, CONTENT_TYPES[".svg"])
        return static_response(request) or Response(404, b"not found\n")

    def _qr_link(self, query: dict[str, str]) -> str:
        """Return the join link to encode in the QR code that phones scan, or "" if there is none.

        Anyone can request the QR code. The link therefore includes the invite secret only if the
        request's `query` shows that the caller already knows it.
        """
        feed, invite = self._current_feed(), query.get("invite", "")
        if link := query.get("link"):
            return link if secrets.compare_digest(link.encode(), feed.site_link.encode()) else ""
        is_known = secrets.compare_digest(invite.encode(), feed.guest_invite.encode())
        return feed.shown_address and guest_link(feed.shown_address, invite if is_known else "")


def _own_origin(request: HttpRequest) -> str:
    if request.is_outside:
        return f"https://{request.server_address}"
    return f"http://{request.headers['host']}"


def _first_segment(path: str) -> str:
    return path.removeprefix("/").partition("/")[0]


def _match_path(template: str, path: str) -> dict[str, str] | None:
    """Return the values of a template's `{name}` segments, or None if `path` does not fit it."""
    names, values = template.split("/"), path.split("/")
    if len(names) != len(values):
        return None
    parameters = {}
    for name, value in zip(names, values, strict=True):
        if name.startswith("{") and value:
            parameters[name.strip("{}")] = unquote(value)
        elif name != value:
            return None
    return parameters


@cache
def url_fields(route: Route) -> tuple[msgspec.structs.FieldInfo, ...]:
    """Return the fields of a route's request that are parameters in its URL."""
    if route.body == ALL_FIELDS:
        return ()
    return tuple(
        field for field in msgspec.structs.fields(route.request) if field.name != route.body
    )


@cache
def body_type(route: Route) -> Any:  # noqa: ANN401  # any annotation
    """Return the type of a route's HTTP body, or None if it has none."""
    if route.body == ALL_FIELDS:
        return route.request
    fields = msgspec.structs.fields(route.request)
    return next((field.type for field in fields if field.name == route.body), None)


def _fields_of(route: Route, parameters: dict[str, str], body: bytes) -> dict[str, object]:
    """Return the fields of a request, read from its URL parameters and its body.

    A parameter is ignored unless it is one of the route's `url_fields`.
    """
    fields: dict[str, object] = {}
    for field in url_fields(route):
        if (name := field.encode_name) in parameters:
            with decoding(f"parameter {name}={parameters[name][:40]!r}"):
                fields[name] = msgspec.convert(parameters[name], field.type, strict=False)
    with decoding():
        check_json_limits(body)
        if route.body == ALL_FIELDS:
            return msgspec.json.decode(body or b"{}", type=dict[str, object])
        if route.body and body:  # Without it, the required field is missing.
            fields[route.body] = msgspec.json.decode(body)
    return fields


def query_parameters(request: HttpRequest) -> dict[str, str]:
    """Return the parameters in a request's query. Of several with one name, the last counts.

    Raises:
        OperatorError: The query has more than `QUERY_CHARS_MAX` characters.
    """
    _check_length("query", request.query)
    return dict(parse_qsl(request.query, keep_blank_values=True))


def _check_length(name: str, part_of_url: str) -> None:
    if (size := len(part_of_url)) > QUERY_CHARS_MAX:
        raise OperatorError(
            f"the {name} has {size} characters, but the limit is {QUERY_CHARS_MAX}",
            ErrorCode.INVALID,
        )
