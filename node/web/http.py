"""Small HTTP/1.1 server for the web UI, built on h11 and trio.

Each connection handles one request at a time. The reply is a complete response or a stream of
server-sent events. This module limits the size, duration and rate of requests and the number of
connections, so handlers need no such limits. At a connection limit, a new connection evicts an old
one, so a handler may be cancelled at any time.
"""

import ipaddress
import logging
import re
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing, suppress
from http import HTTPStatus
from typing import TypeAlias

import h11
import msgspec
import trio
from msgspec.structs import replace

from node.errors import ErrorCode
from transport.rate_limit import TokenBucket

log = logging.getLogger(__name__)

HEAD_BYTES_MAX = 16 << 10
"""Maximum size of the request line and headers."""
BODY_BYTES_MAX = 64 << 10
CONNECTIONS_MAX = 128
CONNECTIONS_PER_BROWSER = 6
"""The number of connections that a browser opens to one server."""
CONNECTIONS_PER_ADDRESS = 8 * CONNECTIONS_PER_BROWSER
"""The most connections from one IP address. Eight people may share an address."""
REQUEST_TIMEOUT_SECONDS = 10
"""Time allowed from a request's first byte to its last, so slow clients cannot hold connections."""
IDLE_TIMEOUT_SECONDS = 60
WRITE_TIMEOUT_SECONDS = 10
"""A client that does not accept a write within this time is disconnected."""
REQUESTS_PER_SECOND = 50
"""Sustained rate per IP address: enough for four people tapping as fast as they can."""
REQUESTS_BURST = 200
ADDRESSES_MAX = 1_024
"""Number of IP addresses with a rate limiter. The least recently used one is evicted."""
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
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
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
    """The client's IP address."""
    method: str
    path: str
    query: str
    headers: Mapping[str, str]
    body: bytes
    is_remote: bool = False
    """True if the request came over a guest link (PROTOCOL 14.7)."""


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


class HttpServer:
    """Serves HTTP connections concurrently. A failure ends only the affected connection."""

    def __init__(
        self,
        handler: Handler,
        *,
        now_ms: Callable[[], int],
        is_rate_limited: Callable[[HttpRequest], bool] = lambda _request: True,
        allows_address: Callable[[str], bool] = lambda _address: True,
    ) -> None:
        """Create the server.

        Args:
            handler: Returns the response to a request. If it raises, the connection is closed.
            now_ms: A monotonic clock.
            is_rate_limited: Whether a request counts toward its address's rate limit. Exempt only
                requests that are about as cheap to handle as to refuse.
            allows_address: Whether to serve an IP address. Other connections are closed unread.
        """
        self._allows_address = allows_address
        self._is_rate_limited = is_rate_limited
        self._handler = handler
        self._now_ms = now_ms
        self._connections: list[_Connection] = []  # Oldest first.
        self._rates: dict[str, TokenBucket] = {}
        self._large_request_lock = trio.Lock()

    async def handle(self, stream: trio.SocketStream) -> None:
        """Serve one connection until it closes or a newer one evicts it."""
        async with stream:
            try:
                address = str(stream.socket.getpeername()[0])
            except OSError:
                return  # The client has already disconnected.
            if not self._allows_address(address):
                return
            self._make_room_for(address)
            connection = _Connection(
                stream, address, self._respond, large_request_lock=self._large_request_lock
            )
            self._connections.append(connection)
            try:
                with connection.scope:
                    await connection.run()
            except* (trio.BrokenResourceError, trio.ClosedResourceError):
                pass  # The client disconnected.
            except* Exception:
                # A failed request must not crash the node.
                log.exception("web request failed")
            finally:
                if not connection.scope.cancel_called:
                    self._connections.remove(connection)

    async def _respond(self, request: HttpRequest) -> Response | EventStream:
        """Return the handler's response, or status 429 if the request is over the rate limit."""
        if self._is_rate_limited(request) and (
            wait_ms := self._bucket(request.address).take(1, self._now_ms())
        ):
            retry_after = ("Retry-After", str(-(-wait_ms // 1000)))
            return replace(TOO_MANY_REQUESTS, headers=(retry_after,))
        return await self._handler(request)

    def _make_room_for(self, address: str) -> None:
        """Evict one connection if a new one from `address` would exceed a limit.

        If `address` is at its own limit, the candidates are its connections. If instead the server
        is full, they are those of the address that has the most connections. But if no address has
        more than `CONNECTIONS_PER_BROWSER`, all connections are candidates.

        The oldest idle candidate is evicted, or the oldest busy one if most are busy. If busy ones
        were exempt, event streams and slow requests could fill the server.
        """
        counts = Counter(connection.address for connection in self._connections)
        candidates = self._connections
        if counts[address] < CONNECTIONS_PER_ADDRESS:
            if len(candidates) < CONNECTIONS_MAX:
                return
            ((address, _),) = counts.most_common(1)
        if counts[address] > CONNECTIONS_PER_BROWSER:
            candidates = [connection for connection in candidates if connection.address == address]
        idle = [connection for connection in candidates if connection.is_idle]
        busy = [connection for connection in candidates if not connection.is_idle]
        victim = max(idle, busy, key=len)[0]
        self._connections.remove(victim)
        victim.scope.cancel()

    def _bucket(self, address: str) -> TokenBucket:
        bucket = self._rates.pop(address, None) or TokenBucket(REQUESTS_PER_SECOND, REQUESTS_BURST)
        self._rates[address] = bucket
        if len(self._rates) > ADDRESSES_MAX:
            del self._rates[next(iter(self._rates))]
        return bucket


class _Connection:
    """One HTTP connection. Each request is read completely before it is handled."""

    def __init__(
        self,
        stream: trio.SocketStream,
        address: str,
        handler: Handler,
        *,
        large_request_lock: trio.Lock,
    ) -> None:
        self.address = address
        self.scope = trio.CancelScope()
        self.is_idle = True
        """True unless the handler has a request. A partly received request counts as idle."""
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
            if isinstance(request, Response):
                response: Response | EventStream = request
            else:
                self.is_idle = False
                response = await self._handler(request)
            if isinstance(response, EventStream):
                await self._stream_events(response)
                return
            self.is_idle = True
            await self._send_response(response)
            if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
                return
            self._http.start_next_cycle()
            self._request_bytes = 0
            self._omits_body = False

    async def _next_request(self) -> HttpRequest | Response | None:
        """Return the next request, a 413 response if it is too large, or None to disconnect."""
        with trio.move_on_after(IDLE_TIMEOUT_SECONDS) as timeout:
            head = await self._next_event(timeout)
            if not isinstance(head, h11.Request):
                return None
            self._omits_body = head.method == b"HEAD"
            body = bytearray()
            while isinstance(data := await self._next_event(timeout), h11.Data):
                body += data.data
                if len(body) > BODY_BYTES_MAX:
                    return Response(413, f"request body exceeds {BODY_BYTES_MAX} bytes\n".encode())
            if not isinstance(data, h11.EndOfMessage):
                return None
            path, _, query = head.target.decode("ascii").partition("?")
            headers = {
                name.decode("ascii"): value.decode("latin-1") for name, value in head.headers
            }
            return HttpRequest(
                method=head.method.decode("ascii"), path=path, query=query, headers=headers,
                body=bytes(body), address=self.address,
            )  # fmt: skip
        return None

    async def _next_event(self, scope: trio.CancelScope) -> object:
        while (event := self._http.next_event()) is h11.NEED_DATA:
            if self._http.they_are_waiting_for_100_continue:
                interim = h11.InformationalResponse(status_code=100, headers=[])
                await self._send(self._http.send(interim))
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
        headers = list(_with_default_headers(response.headers))
        # In a 304, these headers would describe the body that the client has stored.
        if response.status != HTTPStatus.NOT_MODIFIED:
            headers += [
                ("Content-Type", response.content_type),
                ("Content-Length", str(len(response.body))),
            ]
        head = h11.Response(status_code=response.status, headers=headers)
        parts = [self._http.send(head)]
        if response.body and not self._omits_body:
            parts.append(self._http.send(h11.Data(data=response.body)))
        parts.append(self._http.send(h11.EndOfMessage()))
        await self._send(b"".join(part or b"" for part in parts))

    async def _stream_events(self, response: EventStream) -> None:
        """Send events until the stream ends or the client disconnects."""
        headers = [
            ("Content-Type", "text/event-stream"),
            ("Connection", "close"),
            *_with_default_headers(response.headers),
        ]
        await self._send(self._http.send(h11.Response(status_code=200, headers=headers)))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cancel_on_disconnect, nursery.cancel_scope)
            async with aclosing(response.events) as stream:
                async for event in stream:
                    data = h11.Data(data=b"data: " + event + b"\n\n" if event else b":\n\n")
                    await self._send(self._http.send(data))
            nursery.cancel_scope.cancel()

    async def _cancel_on_disconnect(self, scope: trio.CancelScope) -> None:
        """Cancel `scope` on EOF or on any data. A browser sends nothing after a stream request."""
        with suppress(trio.BrokenResourceError):
            await self._stream.receive_some(1)
        scope.cancel()

    async def _send(self, data: bytes | None) -> None:
        with trio.move_on_after(WRITE_TIMEOUT_SECONDS) as timeout:
            await self._stream.send_all(data or b"")
        if timeout.cancelled_caught:
            raise trio.BrokenResourceError(
                f"write to the client timed out after {WRITE_TIMEOUT_SECONDS} s"
            )


def _with_default_headers(headers: Headers) -> Headers:
    """Return `headers` plus each of the `DEFAULT_HEADERS` that they do not override."""
    overridden = {name for name, _ in headers}
    return (*(header for header in DEFAULT_HEADERS if header[0] not in overridden), *headers)
