"""The HTTP client of a simulated phone, on virtual or real sockets."""

from collections import Counter, defaultdict
from collections.abc import AsyncGenerator
from contextlib import aclosing
from http import HTTPStatus
from typing import Any, TypeAlias

import h11
import msgspec
import trio

from node.web.http import JSON
from node.web.routes import API, EVENT_STREAM
from transport.base import parse_address

_NETWORK_ERRORS = (OSError, trio.BrokenResourceError, h11.RemoteProtocolError)

Json: TypeAlias = dict[str, Any]


class RefusedError(Exception):
    """A request has no result. `status` is that of the response, or 0 if there was none."""

    def __init__(self, status: int = 0) -> None:
        """Create the error."""
        super().__init__(status)
        self.status = status


class Browser:
    """Makes API requests. Each raises `RefusedError` unless its response has the status 200.

    Attributes:
        received: The bytes of all responses, with their headers.
        streams_ended: How many event streams have ended, by their path without the query.
    """

    def __init__(
        self, source: str | None = None, *, keeps_alive: bool = False, token: str = ""
    ) -> None:
        """Connect from the IP address `source`, as the node's owner if `token` is given.

        `keeps_alive` reuses connections, and needs real sockets.
        """
        self.received = 0
        self.streams_ended = Counter[str]()
        self._source, self._keeps_alive = source, keeps_alive
        self._headers = [("Authorization", f"Bearer {token}")] if token else []
        self._idle = defaultdict[str, list[trio.SocketStream]](list)

    async def fetch(self, address: str, method: str, path: str, body: bytes = b"") -> Any:  # noqa: ANN401
        """Make a request, and return the decoded JSON of its response."""
        return msgspec.json.decode(await self.download(address, method, path, body))

    async def download(self, address: str, method: str, path: str, body: bytes = b"") -> bytes:
        """Make a request, and return the body of its response."""
        async with aclosing(self._read_body(address, method, path, body, JSON)) as pieces:
            return b"".join([piece async for piece in pieces])

    async def read_events(self, address: str, path: str) -> AsyncGenerator[Json, None]:
        """Yield each server-sent event, and {} for a heartbeat."""
        rest = b""
        try:
            async with aclosing(self._read_body(address, "GET", path, b"", EVENT_STREAM)) as pieces:
                async for piece in pieces:
                    *events, rest = (rest + piece).split(b"\n\n")
                    for event in events:
                        yield msgspec.json.decode(event[6:]) if event.startswith(b"data: ") else {}
        finally:
            self.streams_ended[path.partition("?")[0]] += 1

    async def _connect(self, address: str) -> trio.SocketStream:
        while self._idle[address]:
            stream = self._idle[address].pop()
            if not stream.socket.is_readable():
                return stream
            await stream.aclose()  # The server has closed it.
        return await trio.open_tcp_stream(*parse_address(address), local_address=self._source)

    async def _read_body(
        self, address: str, method: str, path: str, body: bytes, accept: str
    ) -> AsyncGenerator[bytes, None]:
        client = h11.Connection(h11.CLIENT)
        headers = [("Host", address), ("Accept", accept), ("Content-Length", str(len(body)))]
        request = h11.Request(
            method=method, target=f"{API}/{path}", headers=headers + self._headers
        )
        stream = None
        try:
            stream = await self._connect(address)
            await stream.send_all(client.send(request) + client.send(h11.Data(body)))
            while not isinstance(event := client.next_event(), h11.EndOfMessage):
                if isinstance(event, h11.Data):
                    yield bytes(event.data)
                elif not isinstance(event, h11.Response):
                    client.receive_data(data := await stream.receive_some())
                    self.received += len(data)
                elif event.status_code != HTTPStatus.OK:
                    raise RefusedError(event.status_code)
        except _NETWORK_ERRORS:
            raise RefusedError from None
        finally:
            if stream is not None and self._keeps_alive and client.their_state is h11.DONE:
                self._idle[address].append(stream)
            elif stream is not None:
                await stream.aclose()
