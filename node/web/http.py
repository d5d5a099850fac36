"""Small HTTP/1.1 server for the web UI, built on h11 and trio.

Each connection handles one request at a time. The reply is a complete response or a stream of
server-sent events. This module limits the size, duration and rate of requests and the number of
connections, so handlers need no such limits. At a connection limit, a new connection evicts an old
one, so a handler may be cancelled at any time.

A request that proves a seat counts toward that seat's limits. All other clients are strangers, who
share separate limits, so they can take nothing from a seat. A request beyond a rate is delayed:
refusing it would cost about as much as answering it, and the client could ask again at once.
"""

import ipaddress
import logging
import math
import re
import socket
from collections import defaultdict
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing, suppress
from functools import lru_cache
from http import HTTPStatus
from typing import TypeAlias
from weakref import WeakValueDictionary

import h11
import msgspec
import trio
from msgspec.structs import replace

from node.clock import monotonic_ms
from node.errors import ErrorCode
from transport.base import Address
from transport.rate_limit import TokenBucket

log = logging.getLogger(__name__)

HEAD_BYTES_MAX = 16 << 10
"""Maximum size of the request line and headers."""
BODY_BYTES_MAX = 64 << 10
BROWSERS_DEFAULT = 32
"""The number of browsers for which a server on loopback has room."""
CONNECTIONS_PER_BROWSER = 6
"""The number of connections that a browser opens to one server."""
CONNECTIONS_PER_SEAT = 8 * CONNECTIONS_PER_BROWSER
STREAMS_PER_SEAT = 2 * CONNECTIONS_PER_BROWSER
WATCHERS_MAX = 32
"""Event streams of strangers beyond one for each browser. Each costs time at every update."""
POOL_SHARE = 2
"""The most connections for each browser in each of a server's four pools."""
FILES_PER_BROWSER = 4 * POOL_SHARE
"""The most sockets that a server keeps open, for each browser for which it has room."""
REQUEST_TIMEOUT_SECONDS = 30
"""Time allowed from a request's first byte to its last. It outlasts a brief stall of the node."""
IDLE_TIMEOUT_SECONDS = 60
WRITE_TIMEOUT_SECONDS = 30
"""A client that does not accept a write within this time is disconnected."""
SEND_BUFFER_BYTES = 64 << 10
"""Without this limit, the system buffers megabytes for each client that does not read."""
REQUESTS_PER_SECOND = 50
"""Sustained rate that all seats share: more than anybody can tap."""
REQUESTS_BURST = 200
SEAT_REQUESTS_PER_SECOND, SEAT_REQUESTS_BURST = 3, 30
"""What each seat keeps when the shared rate is used up. A page sends several taps as one."""
STRANGER_REQUESTS_PER_SECOND = 400
"""Rate and burst for all strangers together. A phone needs about five requests to get a seat."""
STRANGER_FILES_PER_SECOND = 2_000
"""The same for static files. A page has about 80, so 1,000 phones can load it within a minute."""
TURNS_PER_CLIENT = 16
"""How many requests of one seat or address wait for a rate at a time. So addresses take turns."""
SMALL_REQUEST_BYTES = 2 << 10
"""Size up to which a request, with its headers, is read without throttling.

The web UI's requests are smaller than this.
"""
LARGE_REQUEST_BYTES_PER_SECOND = 128 << 10
"""The limit on reading request bytes beyond `SMALL_REQUEST_BYTES`, for all connections together.

Parsing tiny chunks or headers takes up to 3 microseconds per byte, during which the node can do
nothing else.
"""

JSON = "application/json"
DEFAULT_HEADERS = (
    ("Cache-Control", "no-store"),
    ("X-Content-Type-Options", "nosniff"),
    ("Referrer-Policy", "no-referrer"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
    (
        "Content-Security-Policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; "
        "connect-src 'self'; frame-src 'self'; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
)
"""Headers of every response that does not override them. They allow only same-origin scripts and
styles, and forbid framing and caching.
"""


Headers: TypeAlias = tuple[tuple[str, str], ...]


class HttpRequest(msgspec.Struct, frozen=True, kw_only=True):
    """An HTTP request. Header names are lowercase; `query` is the part after the `?`."""

    address: str
    """The client's IP address, or the name of its seat once that is known."""
    server_address: str = ""
    """The `host:port` at which the connection arrived. Unlike `Host`, it cannot be forged."""
    method: str
    path: str
    query: str
    headers: Mapping[str, str]
    body: bytes


class Response(msgspec.Struct, frozen=True):
    """An HTTP response with a complete body, which must be empty for status 304."""

    status: int
    body: bytes = b""
    content_type: str = "text/plain; charset=utf-8"
    headers: Headers = ()


class EventStream(msgspec.Struct, frozen=True):
    """A streaming response of server-sent events (HTML standard 9.2), each a line of JSON."""

    events: AsyncGenerator[bytes, None]
    headers: Headers = ()


Handler = Callable[[HttpRequest], Awaitable[Response | EventStream]]


class ErrorReply(msgspec.Struct, frozen=True):
    """The body of an error response. `error` is a message that can be shown to a player."""

    error: str
    code: ErrorCode


STATUSES = {
    ErrorCode.INVALID: 400,
    ErrorCode.UNAUTHORIZED: 401,
    ErrorCode.FORBIDDEN: 403,
    ErrorCode.NOT_FOUND: 404,
    ErrorCode.WRONG_METHOD: 405,
    ErrorCode.REFUSED: 409,
    ErrorCode.NO_TABLE: 409,
    ErrorCode.RATE_LIMITED: 429,
    ErrorCode.INTERNAL: 500,
    ErrorCode.UNAVAILABLE: 503,
    ErrorCode.NODE_ENDED: 503,
}
"""The HTTP status of each error code. A client may repeat a request after 429 and 503."""


def error_response(code: ErrorCode, text: str, headers: Headers = ()) -> Response:
    """Return a response with an `ErrorReply`."""
    return Response(STATUSES[code], msgspec.json.encode(ErrorReply(text, code)), JSON, headers)


TOO_MANY_REQUESTS = error_response(ErrorCode.RATE_LIMITED, "too many requests: wait a moment")
WRONG_HOST = Response(
    421,
    b"BitCraps does not answer under this name, because a web site could use such a name to reach "
    b"your table. Open the page with the computer's IP address, its name ending in .local, or "
    b"localhost.\n",
)
"""The response to a request whose Host header fails `is_local_host`."""


def is_local_host(host: str) -> bool:
    """Return True if `host`, the value of a Host header, is safe from DNS rebinding.

    That attack needs a name in the public DNS, so IP addresses, `localhost` and mDNS names are
    safe. The port is ignored, because a forwarded port differs from the one that is bound.
    """
    name = re.sub(r"\.?(:\d+)?$", "", host.lower(), count=1)
    try:
        ipaddress.ip_address(name.strip("[]"))
    except ValueError:
        return name == "localhost" or name.endswith(".local")
    return True


class _Pool:
    """Connections that share a limit, by client and least recently used first."""

    def __init__(
        self, limit: int, client_limit: float = math.inf, share: int = CONNECTIONS_PER_BROWSER
    ) -> None:
        self._limit, self._client_limit, self._share = limit, client_limit, share
        self._clients: dict[_Connection, str] = {}
        self._connections: dict[str, dict[_Connection, None]] = {}

    def add(self, connection: "_Connection", client: str) -> None:
        self._clients[connection] = client
        self._connections.setdefault(client, {})[connection] = None

    def discard(self, connection: "_Connection") -> None:
        if (client := self._clients.pop(connection, None)) is not None:
            del self._connections[client][connection]
            if not self._connections[client]:
                del self._connections[client]

    def surplus(self, client: str) -> "_Connection | None":
        """Return the connection that must go after `client` has added one, if any.

        In a full pool, it belongs to the client with the most, if that is more than its share.
        """
        if len(self._connections[client]) > self._client_limit:
            return next(iter(self._connections[client]))
        if len(self._clients) <= self._limit:
            return None
        most = max(self._connections.values(), key=len)
        return next(iter(most if len(most) > self._share else self._clients))


class HttpServer:
    """Serves HTTP connections concurrently. A failure ends only the affected connection."""

    def __init__(
        self,
        handler: Handler,
        *,
        browsers: int = BROWSERS_DEFAULT,
        seat_of: Callable[[HttpRequest], str] = lambda _request: "",
        is_file: Callable[[str], bool] = lambda _path: False,
        allows_address: Callable[[str], bool] = lambda _address: True,
    ) -> None:
        """Create the server.

        Args:
            handler: Returns the response to a request. If it raises, the connection is closed.
            browsers: The number of seats, and of strangers, for which the server has room.
            seat_of: Returns the name of the seat that a request proves, or "". The server keeps a
                rate for each name, so strangers must not be able to invent names.
            is_file: Whether a path names a file that is served from memory.
            allows_address: Whether to serve an IP address. Other connections are closed unread.
        """
        self._handler, self._seat_of = handler, seat_of
        self._is_file, self._allows_address = is_file, allows_address
        limit = POOL_SHARE * browsers
        # Event streams have their own pools, or they would always be the least recently used.
        self._seats = _Pool(limit, CONNECTIONS_PER_SEAT)
        self._seat_streams = _Pool(limit, STREAMS_PER_SEAT, POOL_SHARE)
        self._strangers = _Pool(limit)
        self._stranger_streams = _Pool(browsers + WATCHERS_MAX)
        self._seat_rates = defaultdict[str, TokenBucket](
            lambda: TokenBucket(SEAT_REQUESTS_PER_SECOND, SEAT_REQUESTS_BURST)
        )
        self._shared_rate = TokenBucket(REQUESTS_PER_SECOND, REQUESTS_BURST)
        self._stranger_rate = TokenBucket(
            STRANGER_REQUESTS_PER_SECOND, STRANGER_REQUESTS_PER_SECOND
        )
        self._file_rate = TokenBucket(STRANGER_FILES_PER_SECOND, STRANGER_FILES_PER_SECOND)
        self._turns = WeakValueDictionary[tuple[str, TokenBucket], trio.Semaphore]()
        self._large_request_lock = trio.Lock()

    async def handle(self, stream: trio.SocketStream) -> None:
        """Serve one connection until it closes or a newer one evicts it."""
        async with stream:
            try:
                connection = _Connection(stream, self._respond, self._large_request_lock)
            except OSError:
                return  # The client has already disconnected.
            if not self._allows_address(connection.address):
                return
            try:
                self._move(connection, self._strangers, connection.address)
                with connection.scope:
                    await connection.run()
            except* (trio.BrokenResourceError, trio.ClosedResourceError):
                pass  # The client disconnected.
            except* Exception:
                # A failed request must not crash the node.
                log.exception("web request failed")
            finally:
                self._forget(connection)

    async def _respond(
        self, connection: "_Connection", request: HttpRequest
    ) -> Response | EventStream:
        """Wait until the client's rate allows the request, and return the handler's response."""
        if seat := self._seat_of(request):
            request, rate = replace(request, address=seat), self._seat_rates[seat]
        else:
            rate = self._file_rate if self._is_file(request.path) else self._stranger_rate
        client = request.address
        self._move(connection, self._seats if seat else self._strangers, client)
        async with self._turns.setdefault((client, rate), trio.Semaphore(TURNS_PER_CLIENT)):
            if not seat or self._shared_rate.take(1, monotonic_ms()):
                with trio.CancelScope(shield=True):  # Evicted requests must not run up a debt.
                    await rate.pace()
        response = await self._handler(request)
        if isinstance(response, EventStream):
            connection.unseated_stream = None if seat else request
            self._move(connection, self._seat_streams if seat else self._stranger_streams, client)
        return response

    def _move(self, connection: "_Connection", pool: _Pool, client: str) -> None:
        """Make `connection` the newest of `pool`, and evict another if that exceeds a limit."""
        self._forget(connection)
        pool.add(connection, client)
        if (surplus := pool.surplus(client)) is None:
            return
        request, surplus.unseated_stream = surplus.unseated_stream, None
        if request and (seat := self._seat_of(request)):
            self._move(surplus, self._seat_streams, seat)
        else:
            self._forget(surplus)
            surplus.scope.cancel()

    def _forget(self, connection: "_Connection") -> None:
        for pool in self._seats, self._seat_streams, self._strangers, self._stranger_streams:
            pool.discard(connection)


class _Connection:
    """One HTTP connection. Each request is read completely before it is handled."""

    def __init__(
        self,
        stream: trio.SocketStream,
        handler: Callable[["_Connection", HttpRequest], Awaitable[Response | EventStream]],
        large_request_lock: trio.Lock,
    ) -> None:
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)
        self.address = str(stream.socket.getpeername()[0])
        self.scope = trio.CancelScope()
        self.unseated_stream: HttpRequest | None = None
        """The request of an event stream whose client had no seat then, but may have one now."""
        self._server_address = str(Address(*stream.socket.getsockname()[:2]))
        self._stream = stream
        self._handler = handler
        self._large_request_lock = large_request_lock
        self._request_bytes = 0
        self._omits_body = False
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)

    async def run(self) -> None:
        while True:
            try:
                request = await self._next_request()
            except h11.RemoteProtocolError as error:
                if self._http.our_state in {h11.IDLE, h11.SEND_RESPONSE}:
                    await self._send_response(
                        Response(error.error_status_hint, b"malformed request\n")
                    )
                return
            if request is None:
                return
            response = await self._handler(self, request)
            if isinstance(response, EventStream):
                await self._stream_events(response)
                return
            await self._send_response(response)
            if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
                return
            self._http.start_next_cycle()
            self._request_bytes = 0
            self._omits_body = False

    async def _next_request(self) -> HttpRequest | None:
        """Return the next request, or None to disconnect. One that is too large gets a 413."""
        with trio.move_on_after(IDLE_TIMEOUT_SECONDS) as timeout:
            head = await self._next_event(timeout)
            if not isinstance(head, h11.Request):
                return None
            self._omits_body = head.method == b"HEAD"
            body = bytearray()
            while isinstance(data := await self._next_event(timeout), h11.Data):
                body += data.data
                if len(body) > BODY_BYTES_MAX:
                    text = f"request body exceeds {BODY_BYTES_MAX} bytes\n"
                    await self._send_response(Response(413, text.encode()))
                    return None
            if not isinstance(data, h11.EndOfMessage):
                return None
            path, _, query = head.target.decode("ascii").partition("?")
            headers = {
                name.decode("ascii"): value.decode("latin-1") for name, value in head.headers
            }
            return HttpRequest(
                method=head.method.decode("ascii"), path=path, query=query, headers=headers,
                body=bytes(body), address=self.address, server_address=self._server_address,
            )  # fmt: skip
        return None

    async def _next_event(self, scope: trio.CancelScope) -> object:
        while (event := self._http.next_event()) is h11.NEED_DATA:
            if self._http.they_are_waiting_for_100_continue:
                await self._send(h11.InformationalResponse(status_code=100, headers=[]))
            data = await self._stream.receive_some(SMALL_REQUEST_BYTES)
            request_deadline = trio.current_time() + REQUEST_TIMEOUT_SECONDS
            scope.deadline = min(scope.deadline, request_deadline)
            self._request_bytes += len(data)
            if self._request_bytes > SMALL_REQUEST_BYTES:
                async with self._large_request_lock:
                    await trio.sleep(len(data) / LARGE_REQUEST_BYTES_PER_SECOND)
            self._http.receive_data(data)
        return event

    async def _send_response(self, response: Response) -> None:
        head = _head(response.status, response.headers, response.content_type, len(response.body))
        body = [h11.Data(data=response.body)] if response.body and not self._omits_body else []
        await self._send(head, *body, h11.EndOfMessage())

    async def _stream_events(self, response: EventStream) -> None:
        """Send events until the stream ends or the client disconnects."""
        headers = (("Content-Type", "text/event-stream"), ("Connection", "close"))
        all_headers = [*headers, *_with_default_headers(response.headers)]
        await self._send(h11.Response(status_code=200, headers=all_headers))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cancel_on_disconnect, nursery.cancel_scope)
            async with aclosing(response.events) as stream:
                async for event in stream:
                    data = h11.Data(data=b"data: " + event + b"\n\n" if event else b":\n\n")
                    await self._send(data)
            nursery.cancel_scope.cancel()

    async def _cancel_on_disconnect(self, scope: trio.CancelScope) -> None:
        """Cancel `scope` on EOF or on any data. A browser sends nothing after a stream request."""
        with suppress(trio.BrokenResourceError):
            await self._stream.receive_some(1)
        scope.cancel()

    async def _send(self, *events: h11.Event) -> None:
        self.scope.relative_deadline = WRITE_TIMEOUT_SECONDS
        await self._stream.send_all(b"".join(self._http.send(event) or b"" for event in events))
        self.scope.deadline = math.inf


@lru_cache(maxsize=256)
def _head(status: int, headers: Headers, content_type: str, size: int) -> h11.Response:
    """Return the head of a response. It is cached, because h11 validates each header slowly."""
    # In a 304, these headers would describe the body that the client has stored.
    if status != HTTPStatus.NOT_MODIFIED:
        headers += (("Content-Type", content_type), ("Content-Length", str(size)))
    return h11.Response(status_code=status, headers=list(_with_default_headers(headers)))


def _with_default_headers(headers: Headers) -> Headers:
    """Return `headers` plus each of the `DEFAULT_HEADERS` that they do not override."""
    overridden = {name for name, _ in headers}
    return (*(header for header in DEFAULT_HEADERS if header[0] not in overridden), *headers)
