"""The web server against strangers: whatever they send, it answers the others and ends nothing."""

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from node.client.web import http
from node.client.web.http import EventStream, HttpServer, Request, Response

GET = b"GET /x?y=1 HTTP/1.1\r\nHost: a\r\n\r\n"


async def echo(request: Request) -> Response | EventStream:
    if request.path == "/events":
        return EventStream(ticks())
    return Response(
        200, f"{request.method} {request.path} {request.query} ".encode() + request.body
    )


async def ticks() -> AsyncGenerator[bytes, None]:
    for number in range(3):
        yield str(number).encode()
    await trio.sleep_forever()


Connect = Callable[[], Awaitable[trio.SocketStream]]


@asynccontextmanager
async def served() -> AsyncGenerator[Connect, None]:
    """Serve in a moment that does not pass: rates never recover."""
    server = HttpServer(echo, now_ms=lambda: 0)
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port = listener.socket.getsockname()[1]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.serve_listeners, server.handle, [listener])
        yield partial(trio.open_tcp_stream, "127.0.0.1", port)
        nursery.cancel_scope.cancel()


async def read_all(stream: trio.SocketStream) -> bytes:
    data = b""
    async with stream:
        try:
            while more := await stream.receive_some(1 << 16):
                data += more
        except trio.BrokenResourceError:
            pass  # what was sent behind an error was not read
    return data


async def said(connect: Connect, sent: bytes) -> bytes:
    stream = await connect()
    await stream.send_all(sent)
    return await read_all(stream)


async def test_requests_are_answered_one_after_the_other_on_one_connection() -> None:
    post = b"POST /p HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 3\r\n\r\nabc"
    async with served() as connect:
        answers = await said(connect, GET + post)
    assert answers.count(b"HTTP/1.1 200") == 2
    assert b"GET /x y=1 " in answers
    assert answers.endswith(b"POST /p  abc")
    assert answers.count(b"default-src 'none'") == 2


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\r\n\r\n", b"400"),  # somebody speaks TLS
        (b"GET / HTTP/1.1\r\n\r\n", b"400"),  # no host
        (b"GET / HTTP/1.1\r\nHost: a\r\nX: " + b"x" * http.HEAD_BYTES_MAX, b"431"),
        (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: x\r\n\r\n", b"400"),
        (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 99999\r\n\r\n" + b"x" * 99999, b"413"),
    ],
)  # fmt: skip
async def test_what_is_no_good_request_is_refused_and_others_are_served(
    sent: bytes, status: bytes
) -> None:
    async with served() as connect:
        answer = await said(connect, sent)
        assert answer.startswith(b"HTTP/1.1 " + status)
        assert b"200" in await said(connect, GET.replace(b"Host", b"Connection: close\r\nHost"))


async def test_who_asks_for_a_web_socket_is_answered_without_one(
    autojump_clock: trio.abc.Clock,
) -> None:
    upgrade = b"Upgrade: websocket\r\nConnection: upgrade\r\n\r\n\x81"
    async with served() as connect:
        assert (await said(connect, b"GET / HTTP/1.1\r\nHost: a\r\n" + upgrade)).count(b"200") == 1
        assert b"200" in await said(connect, GET.replace(b"Host", b"Connection: close\r\nHost"))


async def test_who_is_slow_or_silent_loses_the_connection(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with served() as connect:
        silent, slow = await connect(), await connect()
        started = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(read_all, silent)
            for byte in b"GET /":
                await slow.send_all(bytes([byte]))
                await trio.sleep(1)
            assert await read_all(slow) == b""
            assert trio.current_time() - started <= http.REQUEST_SECONDS + 1
        assert trio.current_time() - started >= http.IDLE_SECONDS


async def test_an_address_has_so_many_connections_and_no_more() -> None:
    async with served() as connect:
        streams = [await connect() for _ in range(http.CONNECTIONS_PER_ADDRESS)]
        for stream in streams:
            await stream.send_all(GET)
            assert await stream.receive_some(1)
        assert await said(connect, GET) == b""
        await streams[0].aclose()
        while not await said(connect, GET.replace(b"Host", b"Connection: close\r\nHost")):  # noqa: ASYNC110
            await trio.sleep(0.01)  # until the server has seen the end
        for stream in streams:
            await stream.aclose()


async def test_who_asks_too_often_is_told_when_to_come_back() -> None:
    async with served() as connect:
        answers = await said(connect, GET * (http.REQUESTS_BURST * 2) + b"\r\nx\r\n\r\n")
    assert answers.count(b"HTTP/1.1 200") >= http.REQUESTS_BURST
    assert b"HTTP/1.1 429" in answers
    assert b"Retry-After: 1" in answers


async def test_events_go_out_until_the_browser_goes() -> None:
    async with served() as connect:
        stream = await connect()
        await stream.send_all(GET.replace(b"/x?y=1", b"/events"))
        data = b""
        while b"data: 2" not in data:
            data += await stream.receive_some(1 << 12)
        assert data.count(b"data: ") == 3
        await stream.send_eof()
        assert (await read_all(stream)).strip() in {b"", b"0"}
