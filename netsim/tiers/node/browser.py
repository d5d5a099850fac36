"""The HTTP and WebSocket client of a simulated phone, on virtual or real sockets."""

from collections import defaultdict
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from http import HTTPStatus
from itertools import count
from typing import Any, TypeAlias

import h11
import msgspec
import trio

from netsim.tiers.node.live_protocol import LiveProtocol, RefusedError
from node.watched import Watched
from node.web.api.routes import API
from transport.base import parse_address
from transport.http import http_connection

_NETWORK_ERRORS = (
    OSError,
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    h11.RemoteProtocolError,
)
_FILE_HEADERS = (
    ("Connection", "keep-alive"),
    ("User-Agent", "Mozilla/5.0 (Linux; Android 10; K) Mobile"),
    ("Accept", "*/*"),
    ("Accept-Encoding", "gzip, deflate"),
    ("Accept-Language", "en-US,en;q=0.9"),
)

Json: TypeAlias = dict[str, Any]


class LiveSocket:
    """An open live socket. Its methods raise `RefusedError` once it has ended.

    Requests are answered only while somebody calls `receive`.
    """

    def __init__(self, browser: Browser, stream: trio.SocketStream, address: str) -> None:
        """Use a new connection of `browser`."""
        self._browser, self._stream = browser, stream
        self._protocol = LiveProtocol(address, headers=browser.headers.items())
        self._sending = trio.StrictFIFOLock()
        self._unread: Iterator[Json] = iter(())
        self._ids = count(1)
        self._answers: dict[int, Watched[Json | None]] = {}

    async def open(self, hello: Json) -> None:
        """Make the handshake, and send a `hello` with these fields."""
        await self._write(self._protocol.handshake)
        while not self._protocol.is_open:
            self._unread = iter([*await self._read()])
        await self.send({"type": "hello"} | hello)

    def close(self) -> None:
        """Close the connection, and fail the requests that wait."""
        self._stream.socket.close()
        for answer in self._answers.values():
            answer.set(answer.value or {"code": ""})

    async def receive(self) -> Json:
        """Return the node's next message."""
        while (message := next(self._unread, None)) is None:
            self._unread = await self._read()
        if answer := self._answers.get(message.get("id", 0)):
            answer.set(message)
        return message

    async def send(self, message: Json) -> None:
        """Send a message."""
        await self._write(self._protocol.encode(message))

    async def request(self, kind: str, **fields: object) -> Any:  # noqa: ANN401  (JSON)
        """Make a request, and return its result."""
        number = next(self._ids)
        self._answers[number] = Watched(None)
        try:
            await self.send({"type": kind, "id": number} | fields)
            answer = await self._answers[number].wait_for(bool) or {}
        finally:
            del self._answers[number]
        if "code" in answer:
            raise RefusedError(answer["code"])
        return answer["result"]

    async def _read(self) -> Iterator[Json]:
        if pongs := self._protocol.take_pongs():
            await self._write(pongs)
        try:
            data = await self._stream.receive_some()
        except _NETWORK_ERRORS:
            raise RefusedError from None
        self._browser.received += len(data)
        return self._protocol.decode(data)

    async def _write(self, data: bytes) -> None:
        try:
            async with self._sending:
                await self._stream.send_all(data)
        except _NETWORK_ERRORS:
            raise RefusedError from None


class Browser:
    """Makes requests. Each raises `RefusedError` unless its response has the status 200.

    Attributes:
        received: The bytes of all responses and messages, with their headers.
        sockets_ended: How many live sockets have ended.
        headers: Further headers of each API request and each live socket.
    """

    def __init__(
        self, source: str | None = None, *, keeps_alive: bool = False, token: str = ""
    ) -> None:
        """Connect from the IP address `source`, as the node's owner if `token` is given.

        `keeps_alive` reuses connections.
        """
        self.received = 0
        self.sockets_ended = 0
        self._source, self._keeps_alive = source, keeps_alive
        self._token = [("Authorization", f"Bearer {token}")] if token else []
        self.headers: dict[str, str] = {}
        self._idle = defaultdict[str, list[trio.SocketStream]](list)

    def node_behind(self, address: str) -> str:
        """Return the `host:port` of the server that answers this browser at `address`."""
        return address

    async def _connect(self, address: str) -> trio.SocketStream:
        server = parse_address(self.node_behind(address))
        return await trio.open_tcp_stream(*server, local_address=self._source)

    def close_idle(self) -> None:
        """Close the connections that are kept alive."""
        while self._idle:
            for stream in self._idle.popitem()[1]:
                stream.socket.close()

    async def fetch(self, address: str, method: str, path: str, body: bytes = b"") -> Any:  # noqa: ANN401
        """Make a request, and return the decoded JSON of its response."""
        return msgspec.json.decode(await self.download(address, method, path, body))

    @asynccontextmanager
    async def open_live(self, address: str, hello: Json) -> AsyncIterator[LiveSocket]:
        """Yield a live socket that has sent a `hello` with these fields."""
        try:
            stream = await self._connect(address)
        except OSError:
            raise RefusedError from None
        try:
            with closing(LiveSocket(self, stream, address)) as socket:
                await socket.open(hello)
                yield socket
        finally:
            self.sockets_ended += 1

    async def download(self, address: str, method: str, path: str, body: bytes = b"") -> bytes:
        """Make an API request, and return the body of its response."""
        headers = [("Host", address), ("Content-Length", str(len(body))), *self._token]
        headers += self.headers.items()
        request = h11.Request(method=method, target=f"{API}/{path}", headers=headers)
        return await self._request(address, request, body)

    async def load_file(self, address: str, path: str) -> None:
        """Download the page's file with this URL path."""
        headers = [("Host", address), *_FILE_HEADERS]
        await self._request(address, h11.Request(method="GET", target=path, headers=headers))

    async def _request(self, address: str, request: h11.Request, body: bytes = b"") -> bytes:
        """Like a browser, repeat a request only if a reused connection ends without a response."""
        idle = self._idle[address]
        while True:
            client, stream = http_connection(h11.CLIENT), idle.pop() if idle else None
            is_reused = stream is not None
            try:
                stream = stream or await self._connect(address)
                await stream.send_all(client.send(request) + client.send(h11.Data(body)))
                return await self._read_response(stream, client)
            except _NETWORK_ERRORS:
                if not is_reused or client.their_http_version:
                    raise RefusedError from None
            finally:
                if stream is not None and self._keeps_alive and client.their_state is h11.DONE:
                    idle.append(stream)
                elif stream is not None:
                    await stream.aclose()

    async def _read_response(self, stream: trio.SocketStream, client: h11.Connection) -> bytes:  # noqa: TID251
        body = bytearray()
        while not isinstance(event := client.next_event(), h11.EndOfMessage):
            if isinstance(event, h11.Data):
                body += event.data
            elif not isinstance(event, h11.Response):
                client.receive_data(data := await stream.receive_some())
                self.received += len(data)
            elif event.status_code != HTTPStatus.OK:
                raise RefusedError(f"status {event.status_code}")
        return bytes(body)
