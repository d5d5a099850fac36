"""HTTP/1.1 for a page and its few users: h11 says what the bytes mean, trio moves them.

One request at a time on a connection, answered whole or by a stream of events. Everything that a
stranger can make long, slow or many has a bound here, so that whoever answers requests needs none.
"""

import logging
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from typing import TypeAlias

import h11
import trio

from node.replica.rate_limit import TokenBucket

log = logging.getLogger(__name__)

HEAD_BYTES_MAX = 16 << 10
"""A request's first line and headers."""
BODY_BYTES_MAX = 64 << 10
CONNECTIONS_MAX = 128
CONNECTIONS_PER_ADDRESS = 48
"""A browser opens up to six for each page, and a household of eight shares an address."""
REQUEST_SECONDS = 10
"""From the first byte of a request to its last, so that nobody holds a place by being slow."""
IDLE_SECONDS = 60
WRITE_SECONDS = 10
"""A browser that takes nothing for so long is gone."""
REQUESTS_PER_SECOND = 50
"""Of one address in the long run: four people who tap as fast as they can."""
REQUESTS_BURST = 200
ADDRESSES_MAX = 1_024
"""Addresses whose rate is remembered; the one that was silent longest gives way."""
_READ_BYTES = 16 << 10

SECURITY = (
    ("X-Content-Type-Options", "nosniff"),
    ("Referrer-Policy", "no-referrer"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
    (
        "Content-Security-Policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
        "frame-src 'self'; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
)
"""With every answer that says nothing else: no script and no style but the page's own, from nowhere else,
in no frame."""


Headers: TypeAlias = tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """One request. Names of headers are in lower case; `query` is what stands behind the `?`."""

    method: str
    path: str
    query: str
    headers: Mapping[str, str]
    body: bytes


@dataclass(frozen=True, slots=True)
class Response:
    """A whole answer."""

    status: int
    body: bytes = b""
    kind: str = "text/plain; charset=utf-8"
    headers: Headers = ()


@dataclass(frozen=True, slots=True)
class EventStream:
    """An answer without an end: server-sent events (HTML standard 9.2), each a line of JSON."""

    events: AsyncGenerator[bytes, None] = field(repr=False)
    headers: Headers = ()


Handler = Callable[[Request], Awaitable[Response | EventStream]]


class HttpServer:
    """Serves connections side by side; a bad one ends itself only."""

    def __init__(self, handler: Handler, *, now_ms: Callable[[], int]) -> None:
        """Answer by `handler`, which must not raise; `now_ms` is a monotonic clock."""
        self._handler = handler
        self._now_ms = now_ms
        self._open: Counter[str] = Counter()
        self._rates: dict[str, TokenBucket] = {}

    async def handle(self, stream: trio.SocketStream) -> None:
        """Serve one connection to its end."""
        try:
            address = str(stream.socket.getpeername()[0])
        except OSError:
            return  # it is gone
        async with stream:
            if self._open.total() >= CONNECTIONS_MAX or (
                self._open[address] >= CONNECTIONS_PER_ADDRESS
            ):
                return
            self._open[address] += 1
            try:
                await _Connection(stream, self._handler, self._bucket(address), self._now_ms).run()
            except (trio.BrokenResourceError, trio.ClosedResourceError):
                pass  # the browser went away
            except Exception:
                # A page must not end the node that it looks at.
                log.exception("page request failed")
            finally:
                self._open[address] -= 1
                if not self._open[address]:
                    del self._open[address]

    def _bucket(self, address: str) -> TokenBucket:
        bucket = self._rates.pop(address, None) or TokenBucket(REQUESTS_PER_SECOND, REQUESTS_BURST)
        self._rates[address] = bucket
        if len(self._rates) > ADDRESSES_MAX:
            del self._rates[next(iter(self._rates))]
        return bucket


class _Connection:
    """One connection: requests one after the other, each read whole before it is answered."""

    def __init__(
        self,
        stream: trio.SocketStream,
        handler: Handler,
        rate: TokenBucket,
        now_ms: Callable[[], int],
    ) -> None:
        self._stream = stream
        self._handler = handler
        self._rate = rate
        self._now_ms = now_ms
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)

    async def run(self) -> None:
        while True:
            try:
                request = await self._next_request()
            except h11.RemoteProtocolError as error:
                if self._http.our_state in {h11.IDLE, h11.SEND_RESPONSE}:
                    await self._answer(Response(error.error_status_hint, b"not understood\n"))
                return
            if request is None:
                return
            if wait_ms := self._rate.take(1, self._now_ms()):
                seconds = ("Retry-After", str(-(-wait_ms // 1000)))
                answer: Response | EventStream = Response(
                    429, b"too many requests\n", headers=(seconds,)
                )
            elif isinstance(request, Response):
                answer = request
            else:
                answer = await self._handler(request)
            if isinstance(answer, EventStream):
                await self._stream_events(answer)
                return
            await self._answer(answer)
            if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
                return
            self._http.start_next_cycle()

    async def _next_request(self) -> Request | Response | None:
        """Return the next request, the answer to one that is refused, or None at the end."""
        with trio.move_on_after(IDLE_SECONDS) as patience:
            head = await self._next_event(patience)
            if not isinstance(head, h11.Request):
                return None
            body = bytearray()
            while isinstance(data := await self._next_event(patience), h11.Data):
                body += data.data
                if len(body) > BODY_BYTES_MAX:
                    return Response(413, f"at most {BODY_BYTES_MAX} bytes\n".encode())
            if not isinstance(data, h11.EndOfMessage):
                return None
            path, _, query = head.target.decode("ascii").partition("?")
            headers = {
                name.decode("ascii"): value.decode("latin-1") for name, value in head.headers
            }
            return Request(
                method=head.method.decode("ascii"), path=path, query=query, headers=headers,
                body=bytes(body),
            )  # fmt: skip
        return None

    async def _next_event(self, patience: trio.CancelScope) -> object:
        while (event := self._http.next_event()) is h11.NEED_DATA:
            if self._http.they_are_waiting_for_100_continue:
                go_on = h11.InformationalResponse(status_code=100, headers=[])
                await self._send(self._http.send(go_on))
            data = await self._stream.receive_some(_READ_BYTES)
            begun = trio.current_time() + REQUEST_SECONDS
            patience.deadline = min(patience.deadline, begun)
            self._http.receive_data(data)
        return event

    async def _answer(self, answer: Response) -> None:
        headers = [
            ("Content-Type", answer.kind),
            ("Content-Length", str(len(answer.body))),
            ("Cache-Control", "no-store"),
            *_secured(answer.headers),
        ]
        head = h11.Response(status_code=answer.status, headers=headers)
        parts = [self._http.send(head)]
        if answer.body:
            parts.append(self._http.send(h11.Data(data=answer.body)))
        parts.append(self._http.send(h11.EndOfMessage()))
        await self._send(b"".join(part or b"" for part in parts))

    async def _stream_events(self, answer: EventStream) -> None:
        """Send events until the browser goes, which its side of the connection tells."""
        headers = [
            ("Content-Type", "text/event-stream"),
            ("Cache-Control", "no-store"),
            ("Connection", "close"),
            *_secured(answer.headers),
        ]
        await self._send(self._http.send(h11.Response(status_code=200, headers=headers)))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._end_with_browser, nursery.cancel_scope)
            async with aclosing(answer.events) as stream:
                async for event in stream:
                    data = h11.Data(data=b"data: " + event + b"\n\n" if event else b":\n\n")
                    await self._send(self._http.send(data))
            nursery.cancel_scope.cancel()

    async def _end_with_browser(self, scope: trio.CancelScope) -> None:
        """Whatever comes behind a request for a stream ends it: a browser sends nothing."""
        with suppress(trio.BrokenResourceError):
            await self._stream.receive_some(1)
        scope.cancel()

    async def _send(self, data: bytes | None) -> None:
        with trio.move_on_after(WRITE_SECONDS) as patience:
            await self._stream.send_all(data or b"")
        if patience.cancelled_caught:
            raise trio.BrokenResourceError("the browser takes nothing")


def _secured(headers: Headers) -> Headers:
    """Return the headers of an answer with those of `SECURITY` that it does not set itself."""
    own = {name for name, _ in headers}
    return (*(one for one in SECURITY if one[0] not in own), *headers)
