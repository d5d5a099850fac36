"""Small HTTP/1.1 server for the web UI, built on h11 and trio.

Each connection handles one request at a time. The reply is a complete response or the upgrade to a
WebSocket. This module limits the size and duration of a request. A `Budget` limits the
time and memory of all requests together, so handlers need no limits of their own. It may evict a
connection, so a handler may be cancelled at any time.

A request beyond the budget waits: refusing it would cost about as much as answering it, and the
client could ask again at once.
"""

import ipaddress
import logging
import math
import re
import socket
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing
from functools import lru_cache
from http import HTTPStatus
from typing import Protocol, TypeAlias

import h11
import msgspec
import trio

from node.errors import ErrorCode
from node.network.interfaces import address_group
from node.texts import Text, Wording, as_clause, text_of
from node.web.http.budget import Budget, Client, Part, Ticket
from node.web.http.channel import Channel
from node.web.http.websocket import READ_BYTES, WRITE_TIMEOUT_SECONDS, HandshakeError, WebSocket
from transport.accepting import BatchListener
from transport.base import Address
from transport.http import HEAD_BYTES_MAX, http_connection

log = logging.getLogger(__name__)

HEADERS_MAX = 64
"""A browser sends about 15. Each takes time and memory, however short it is."""
BODY_BYTES_MAX = 64 << 10
CONNECTION_BYTES = 16 << 10
"""The memory of an idle connection."""
COPIES = 3
"""The memory of a request, or of a response that is not sent yet, as a multiple of its size."""
LOOPBACK_BYTES_MAX = 256 * CONNECTION_BYTES
"""The memory for the connections of a server that is not for phones."""
REQUEST_TIMEOUT_SECONDS = 30
"""Time allowed from a request's first byte to its last. It outlasts a brief stall of the node."""
IDLE_TIMEOUT_SECONDS = 60
SEAT_IDLE_TIMEOUT_SECONDS = 600
"""A seat keeps its connections for longer, because a flood can delay new ones."""
SEND_BUFFER_BYTES = 64 << 10
"""Without this limit, the system buffers megabytes for each client that does not read."""

FORWARDING_HEADERS = frozenset(
    {"forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"}
)
_BEHIND_PROXY = Client(Part.ENTRANCE, "proxy")
"""Pays for a proxy's connection between requests, because the next one may be anybody's."""
_CLOSE = (("Connection", "close"),)
"""Keeps a proxy from sending another client's request on a connection that is about to end."""

JSON = "application/json"
POLICY = "default-src 'none'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
DEFAULT_HEADERS = (
    ("Cache-Control", "no-store"),
    ("X-Content-Type-Options", "nosniff"),
    ("Referrer-Policy", "no-referrer"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
    ("Content-Security-Policy", POLICY),
)
"""Headers of every response, unless overridden. They forbid scripts, framing and caching."""


Headers: TypeAlias = tuple[tuple[str, str], ...]


class HttpRequest(msgspec.Struct, frozen=True, kw_only=True):
    """An HTTP request. Header names are lowercase; `query` is the part after the `?`."""

    address: str
    """The client's IP address, or what stands for it on a link through a relay."""
    server_address: str = ""
    """The `host:port` at which the connection arrived. Unlike `Host`, it cannot be forged."""
    is_outside: bool = False
    """True if it may come from the internet. `server_address` is then the public name."""
    method: str
    path: str
    query: str
    headers: Mapping[str, str]
    body: bytes
    reply_headers: Headers = ()
    """Headers that any response gets, also an upgrade."""


class Response(msgspec.Struct, frozen=True):
    """An HTTP response with a complete body, which must be empty for status 304."""

    status: int
    body: bytes = b""
    content_type: str = "text/plain; charset=utf-8"
    headers: Headers = ()


Identify: TypeAlias = Callable[[HttpRequest], tuple[Client, HttpRequest]]
"""Returns who is charged for a request now, and the request as a handler would get it now."""


class Upgrade(msgspec.Struct, frozen=True):
    """The answer to a request that opens a live socket. `serve` runs for as long as that lasts."""

    serve: Callable[[Channel, Identify], Awaitable[None]]


Handler = Callable[[HttpRequest], Awaitable[Response | Upgrade]]


class ErrorReply(msgspec.Struct, frozen=True):
    """The body of an error response. `error` is in English, and `text` can be translated."""

    error: str
    code: ErrorCode
    text: Text | msgspec.UnsetType = msgspec.UNSET


STATUSES = {
    ErrorCode.INVALID: 400,
    ErrorCode.UNAUTHORIZED: 401,
    ErrorCode.NEEDS_LINK: 403,  # After a 401, a browser forgets the password of a proxy.
    ErrorCode.FORBIDDEN: 403,
    ErrorCode.NOT_FOUND: 404,
    ErrorCode.WRONG_METHOD: 405,
    ErrorCode.REFUSED: 409,
    ErrorCode.UNAPPROVED_COMPUTERS: 409,
    ErrorCode.NO_TABLE: 409,
    ErrorCode.RATE_LIMITED: 429,
    ErrorCode.INTERNAL: 500,
    ErrorCode.UNAVAILABLE: 503,
    ErrorCode.NODE_ENDED: 503,
}
"""The HTTP status of each error code. A client may repeat a request after 429 and 503."""


def error_response(code: ErrorCode, wording: Wording, headers: Headers = ()) -> Response:
    """Return a response with an `ErrorReply`."""
    reply = ErrorReply(as_clause(wording), code, text_of(wording))
    return Response(STATUSES[code], msgspec.json.encode(reply), JSON, headers)


WRONG_HOST = Response(
    421,
    b"BitCraps does not answer under this name, because a web site could use such a name to reach "
    b"your table. Open the page with the computer's IP address, its name ending in .local, or "
    b"localhost. Behind a proxy, the host must enter its public address beside the QR code, and "
    b"point the proxy at the port that is shown there.\n",
)
"""The response to a request that fails `has_own_host`."""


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


def is_forwarded(request: HttpRequest) -> bool:
    """Return True if a request says that it has passed a reverse proxy."""
    return not FORWARDING_HEADERS.isdisjoint(request.headers)


def has_own_host(request: HttpRequest) -> bool:
    """Return False if a request is for a foreign name, or has passed an unexpected proxy."""
    host = request.headers.get("host", "")  # HTTP/1.0 does not require the header.
    if not request.is_outside:
        return is_local_host(host) and not is_forwarded(request)
    # Some proxies drop the port, and some name the address to which they connect.
    is_public = host.lower().partition(":")[0] == request.server_address.partition(":")[0]
    return is_public or is_local_host(host)


class Proxy(Protocol):
    """A reverse proxy, each of whose connections carries the requests of many clients."""

    def has_address(self, address: str) -> bool:
        """Return True if the proxy connects from this IP address."""

    def sender_of(self, start: bytes) -> str:
        """Return the client's address from the first bytes of a request, without parsing them."""

    def resolve(self, request: HttpRequest) -> HttpRequest:
        """Return a request as its client has made it. It may have been resolved before."""


class HttpServer:
    """Serves HTTP connections concurrently. A failure ends only the affected connection.

    Attributes:
        handler: Returns the response to a request. If it raises, the connection is closed.
        budget: Grants the turns. Somebody must run it.
        seat_of: Returns the name of the seat that a request proves, or "".
        proxy: The reverse proxy that may be in front of this server.
    """

    def __init__(
        self,
        handler: Handler,
        budget: Budget,
        *,
        seat_of: Callable[[HttpRequest], str] = lambda _request: "",
        allows_address: Callable[[str], bool] = lambda _address: True,
        proxy: Proxy | None = None,
    ) -> None:
        """Create the server. A connection is closed unread unless it `allows_address`."""
        self.handler, self.budget, self.seat_of = handler, budget, seat_of
        self._allows_address, self.proxy = allows_address, proxy

    def is_proxy(self, address: str) -> bool:
        """Return True if this IP address is that of the server's proxy."""
        return self.proxy is not None and self.proxy.has_address(address)

    async def serve(self, listeners: Sequence[trio.SocketListener]) -> None:
        """Serve connections until cancelled, and then close the listeners."""
        turn = self.budget.entrance_turn
        await trio.serve_listeners(
            self.handle, [BatchListener(each, turn=turn, sheds=self._sheds) for each in listeners]
        )

    def _sheds(self, address: str, connection: socket.socket) -> bool:
        if self.proxy is not None and self.proxy.has_address(address):
            connection.setblocking(False)
            try:
                address = self.proxy.sender_of(connection.recv(READ_BYTES, socket.MSG_PEEK))
            except OSError:
                return False  # Its request has not arrived yet.
        return self.budget.sheds(address_group(address))

    async def handle(self, stream: trio.SocketStream) -> None:
        """Serve one connection until it closes or the budget evicts it."""
        with closing(stream.socket), self.budget.ticket() as ticket:
            try:
                connection = _Connection(stream, self, ticket)
            except OSError:
                return  # The client has already disconnected.
            if not (self.is_proxy(connection.address) or self._allows_address(connection.address)):
                return
            try:
                with connection.scope:
                    await connection.run()
            except* trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError:
                pass  # The client has disconnected, or does not read.
            except* Exception:
                # A failed request must not crash the node.
                log.exception("web request failed")


async def serve_apart(handler: Handler, listener: trio.SocketListener) -> None:
    """Serve until cancelled, with a budget of which phones can use nothing. See `HttpServer`."""
    budget = Budget(LOOPBACK_BYTES_MAX)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(budget.run)
        await HttpServer(handler, budget).serve([listener])


class _RefusedError(Exception):
    """A request is not read to its end. The connection is closed after `response`."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.response = Response(status, f"{text}\n".encode(), headers=_CLOSE)


class _Connection:
    """One HTTP connection. Each request is read completely before it is handled.

    It belongs to the client of its last request, and before the first one to its address.
    """

    def __init__(self, stream: trio.SocketStream, server: HttpServer, ticket: Ticket) -> None:
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)
        self.address = str(stream.socket.getpeername()[0])
        self.scope = trio.CancelScope()
        self._server_address = str(Address(*stream.socket.getsockname()[:2]))
        self._stream, self._server, self._ticket = stream, server, ticket
        self._budget = server.budget
        self._client = self._budget.client("", address_group(self.address))
        self._request_bytes = 0
        self._omits_body = False
        self._http = http_connection(h11.SERVER)

    async def run(self) -> None:
        while True:
            if self._server.is_proxy(self.address):
                self._client = _BEHIND_PROXY
            self._hold()
            try:
                request = await self._next_request()
            except _RefusedError as error:
                if self._http.our_state in {h11.IDLE, h11.SEND_RESPONSE}:
                    await self._send_response(error.response)
                return
            if request is None:
                return
            if self._client != self._ticket.payer:
                await self._budget.next_turn()
            response = await self._server.handler(request)
            if isinstance(response, Upgrade):
                await self._upgrade(request, response)
                return
            await self._send_response(response, request.reply_headers)
            if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
                return
            del request, response  # An idle connection must not hold their memory.
            self._http.start_next_cycle()
            self._request_bytes = 0
            self._omits_body = False
            if self._http.trailing_data[0]:  # The next request has been read with the last.
                await self._budget.next_turn()

    def _identify(self, request: HttpRequest) -> tuple[Client, HttpRequest]:
        if self._server.proxy is not None:
            request = self._server.proxy.resolve(request)
        seat = self._server.seat_of(request)
        return self._budget.client(seat, address_group(request.address)), request

    def _hold(self, unsent_bytes: int = 0) -> None:
        """Tell the budget how much memory the connection needs now."""
        size = CONNECTION_BYTES + COPIES * self._request_bytes
        # A download that is larger than the budget, such as the owner's log, must not evict itself.
        # It therefore counts for less than `SPARED_SHARE_MAX` leaves free.
        size += min(unsent_bytes, self._budget.bytes_max // 16)
        self._ticket.hold(self._client, size)

    async def _next_request(self) -> HttpRequest | None:
        """Return the next request, or None to disconnect. Raises `_RefusedError`."""
        is_seat = self._client.part is Part.SEATS
        seconds = SEAT_IDLE_TIMEOUT_SECONDS if is_seat else IDLE_TIMEOUT_SECONDS
        with trio.move_on_after(seconds) as timeout:
            head = await self._next_event(timeout)
            if not isinstance(head, h11.Request):
                return None
            self._omits_body = head.method == b"HEAD"
            _check_header_count(len(head.headers))
            headers = {
                name.decode("ascii"): value.decode("latin-1") for name, value in head.headers
            }
            if "transfer-encoding" in headers:  # Tiny chunks take long to parse.
                raise _RefusedError(411, "send the body with a Content-Length, not in chunks")
            if (size := int(headers.get("content-length", 0))) > BODY_BYTES_MAX:
                text = f"the body has {size} bytes, but the limit is {BODY_BYTES_MAX}"
                raise _RefusedError(413, text)
            path, _, query = head.target.decode("ascii").partition("?")
            request = HttpRequest(
                method=head.method.decode("ascii"), path=path, query=query, headers=headers,
                body=b"", address=self.address, server_address=self._server_address,
            )  # fmt: skip
            self._client, request = self._identify(request)
            self._hold()
            body = bytearray()
            while isinstance(data := await self._next_event(timeout), h11.Data):
                body += data.data
            if not isinstance(data, h11.EndOfMessage):
                return None
            return msgspec.structs.replace(request, body=bytes(body))
        return None

    async def _next_event(self, scope: trio.CancelScope) -> object:
        while (event := self._parse()) is h11.NEED_DATA:
            if self._http.their_state is h11.IDLE:  # h11 parses a whole head in one step.
                _check_header_count(self._http.trailing_data[0].count(b"\n") - 1)
            if self._http.they_are_waiting_for_100_continue:
                await self._send(h11.InformationalResponse(status_code=100, headers=[]))
            if data := await self._stream.receive_some(READ_BYTES):
                request_deadline = trio.current_time() + REQUEST_TIMEOUT_SECONDS
                scope.deadline = min(scope.deadline, request_deadline)
                self._request_bytes += len(data)
                if self._client is _BEHIND_PROXY and (proxy := self._server.proxy):
                    self._client = self._budget.client("", address_group(proxy.sender_of(data)))
                self._hold()
                await self._budget.next_turn()
            self._http.receive_data(data)
        return event

    def _parse(self) -> object:
        try:
            return self._http.next_event()
        except h11.RemoteProtocolError as error:
            status, text = error.error_status_hint, "malformed request"
            if status == HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE:
                text = f"the URL and the headers exceed the limit of {HEAD_BYTES_MAX} bytes"
            raise _RefusedError(status, text) from None

    async def _send_response(self, response: Response, further: Headers = ()) -> None:
        headers = response.headers + further
        head = _head(response.status, headers, response.content_type, len(response.body))
        body = [h11.Data(data=response.body)] if response.body and not self._omits_body else []
        await self._send(head, *body, h11.EndOfMessage())

    async def _upgrade(self, request: HttpRequest, upgrade: Upgrade) -> None:
        try:
            channel = WebSocket(
                self._stream, request.headers, self._budget, self._ticket, request.reply_headers
            )
        except HandshakeError as error:
            text = f"this route is a WebSocket: {error}"
            refusal = error_response(ErrorCode.INVALID, text, _CLOSE)
            await self._send_response(refusal, request.reply_headers)
            return
        channel.own_bytes += COPIES * max(0, self._request_bytes - READ_BYTES)
        async with channel.opened(self._http.trailing_data[0]):
            await upgrade.serve(channel, self._identify)

    async def _send(self, *events: h11.Event) -> None:
        data = b"".join(self._http.send(event) or b"" for event in events)
        self._hold(COPIES * len(data))
        self.scope.relative_deadline = WRITE_TIMEOUT_SECONDS
        await self._stream.send_all(data)
        self.scope.deadline = math.inf


def _check_header_count(count: int) -> None:
    if count > HEADERS_MAX:
        raise _RefusedError(431, f"request has more than {HEADERS_MAX} headers")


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
