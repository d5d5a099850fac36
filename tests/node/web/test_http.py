"""Tests of the HTTP server's limits: a bad client must not affect other clients."""

import socket
import tracemalloc
import zlib
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Container
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress
from functools import partial
from typing import override

import pytest
import trio
import trio.testing

from node.system import raise_open_files_limit
from node.web.api.routes import LIVE_PATH
from node.web.guests.server import HALL_BYTES
from node.web.http import server as http, websocket
from node.web.http.budget import Budget
from node.web.http.channel import MESSAGE_BYTES_MAX, SOCKET_BYTES, Channel, Piece
from node.web.http.server import HttpRequest, HttpServer, Identify, Response, Upgrade
from tests.harness import raw_socket as raw
from transport.http import HEAD_BYTES_MAX

GET = b"GET /x?y=1 HTTP/1.1\r\nHost: a\r\n\r\n"
LIVE = raw.handshake("a")
DEFLATING = raw.handshake("a", raw.OFFERS_DEFLATE)
CLOSE = raw.frame((1000).to_bytes(2), raw.FINAL | raw.CLOSE)
LAST_GET = GET.replace(b"Host", b"Connection: close\r\nHost")
POOL = 64
"""The server has room for this many idle connections."""
CONNECTIONS_PER_BROWSER = 6


def by(seat: str, request: bytes) -> bytes:
    return request.replace(b"Host", f"Seat: {seat}\r\nHost".encode())


async def echo(request: HttpRequest) -> Response | Upgrade:
    if request.path == LIVE_PATH:
        return Upgrade(partial(echo_messages, request))
    if request.path == "/stored":
        return Response(304, headers=(("Cache-Control", "no-cache"),))
    if request.path == "/where":
        return Response(200, request.server_address.encode())
    if request.path == "/hang":
        await trio.sleep_forever()
    return Response(
        200, f"{request.method} {request.path} {request.query} ".encode() + request.body
    )


async def echo_messages(request: HttpRequest, channel: Channel, identify: Identify) -> None:
    with suppress(trio.EndOfChannel):
        while True:
            channel.hold(identify(request)[0], 0)
            channel.send((Piece(b"echo "), Piece(await channel.receive())))


Connect = Callable[..., Awaitable[trio.SocketStream]]


@asynccontextmanager
async def running_server(
    seats: Container[str] = ("Ann", "Ben"),
    bytes_max: int = POOL * http.CONNECTION_BYTES,
    handler: http.Handler = echo,
) -> AsyncGenerator[Connect]:
    """Run an echo server. A request proves one of the `seats` by naming it in a header."""

    def seat_of(request: HttpRequest) -> str:
        return seat if (seat := request.headers.get("seat", "")) in seats else ""

    server = HttpServer(handler, Budget(bytes_max, trio.current_time), seat_of=seat_of)
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port = listener.socket.getsockname()[1]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.budget.run)
        nursery.start_soon(server.serve, [listener])
        yield partial(trio.open_tcp_stream, "127.0.0.1", port)
        nursery.cancel_scope.cancel()


async def read_all(stream: trio.SocketStream) -> bytes:
    data = b""
    async with stream:
        try:
            while more := await stream.receive_some(1 << 16):
                data += more
        except trio.BrokenResourceError:
            pass  # The server closed the connection with unread data.
    return data


async def exchange(connect: Connect, request: bytes) -> bytes:
    stream = await connect()
    await stream.send_all(request)
    return await read_all(stream)


async def test_pipelined_requests_are_answered_in_order() -> None:
    post = b"POST /p HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 3\r\n\r\nabc"
    async with running_server() as connect:
        responses = await exchange(connect, GET + post)
    assert responses.count(b"HTTP/1.1 200") == 2
    assert b"GET /x y=1 " in responses
    assert responses.endswith(b"POST /p  abc")
    assert responses.count(b"default-src 'none'") == 2


async def test_status_304_describes_no_body_and_other_responses_stay_uncacheable() -> None:
    async with running_server() as connect:
        responses = await exchange(connect, GET.replace(b"/x", b"/stored") + LAST_GET)
    stored, other, _ = responses.split(b"\r\n\r\n")
    assert stored.startswith(b"HTTP/1.1 304")
    assert b"Cache-Control: no-cache" in stored
    for text in (b"no-store", b"Content-Length", b"Content-Type:", b"Transfer-Encoding"):
        assert text not in stored
    assert other.startswith(b"HTTP/1.1 200")
    assert b"Cache-Control: no-store" in other


@pytest.mark.slow
@pytest.mark.parametrize(
    ("raw_request", "status"),
    [
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\r\n\r\n", b"400"),  # TLS handshake
        (b"GET / HTTP/1.1\r\n\r\n", b"400"),  # no Host header
        (b"GET / HTTP/1.1\r\nHost: a\r\nX: " + b"x" * HEAD_BYTES_MAX, b"431"),
        (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: x\r\n\r\n", b"400"),
        (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 99999\r\n\r\n" + b"x" * 99999, b"413"),
        (b"GET / HTTP/1.1\r\nHost: a\r\n" + b"a:\r\n" * http.HEADERS_MAX + b"\r\n", b"431"),
        (b"GET / HTTP/1.1\r\nHost: a\r\n" + b"a:\r\n" * http.HEADERS_MAX, b"431"),
        (b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n", b"411"),
        (GET.replace(b"/x", LIVE_PATH.encode()), b"400"),  # no WebSocket handshake
    ],
)  # fmt: skip
async def test_malformed_request_is_rejected_and_server_keeps_serving(
    raw_request: bytes, status: bytes
) -> None:
    async with running_server() as connect:
        response = await exchange(connect, raw_request)
        assert response.startswith(b"HTTP/1.1 " + status)
        assert b"\r\nConnection: close\r\n" in response
        assert b"200" in await exchange(connect, LAST_GET)


@pytest.mark.parametrize(
    ("headers", "refusal"),
    [
        (b"Content-Length: 65537\r\n\r\n", b"the body has 65537 bytes, but the limit is 65536\n"),
        (b"Content-Length: 99999\r\nExpect: 100-continue\r\n\r\n", b"the limit is 65536\n"),
        (b"X: " + b"x" * HEAD_BYTES_MAX, b"the headers exceed the limit of 16384 bytes\n"),
    ],
    ids=["body", "announced body", "head"],
)
async def test_oversized_request_is_refused_with_its_limit_before_the_rest_arrives(
    headers: bytes, refusal: bytes
) -> None:
    async with running_server() as connect:
        response = await exchange(connect, b"POST / HTTP/1.1\r\nHost: a\r\n" + headers)
    assert response.startswith(b"HTTP/1.1 4")
    assert response.endswith(refusal)


async def test_websocket_upgrade_request_gets_plain_http_response(
    autojump_clock: trio.abc.Clock,
) -> None:
    upgrade = b"Upgrade: websocket\r\nConnection: upgrade\r\n\r\n\x81"
    async with running_server() as connect:
        assert (await exchange(connect, b"GET / HTTP/1.1\r\nHost: a\r\n" + upgrade)).count(
            b"200"
        ) == 1
        assert b"200" in await exchange(connect, LAST_GET)


async def test_slow_and_idle_connections_time_out(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with running_server() as connect:
        idle, slow = await connect(), await connect()
        started = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(read_all, idle)
            for byte in b"GET /":
                await slow.send_all(bytes([byte]))
                await trio.sleep(1)
            assert await read_all(slow) == b""
            assert trio.current_time() - started <= http.REQUEST_TIMEOUT_SECONDS + 1
        assert trio.current_time() - started >= http.IDLE_TIMEOUT_SECONDS


async def hold(
    stack: AsyncExitStack, connect: Connect, address: str, data: bytes = b""
) -> trio.SocketStream:
    """Connect from `address`, send `data`, and let the server process it.

    Use `mock_clock`: in real time, a server that waits for its budget would look idle.
    """
    stream = await stack.enter_async_context(await connect(local_address=address))
    await stream.send_all(data)
    await trio.testing.wait_all_tasks_blocked()
    return stream


def is_open(stream: trio.SocketStream) -> bool:
    """Discard what the server has sent, and return False if it has closed the connection."""
    with socket.fromfd(stream.socket.fileno(), socket.AF_INET, socket.SOCK_STREAM) as duplicate:
        duplicate.setblocking(False)
        try:
            while duplicate.recv(1 << 16):
                pass
        except OSError as error:
            return isinstance(error, BlockingIOError)
    return False


@pytest.mark.slow
@pytest.mark.parametrize("addresses", [1, 4, POOL])
@pytest.mark.parametrize(
    "data",
    [b"", GET[:9], GET.replace(b"/x", b"/hang"), LIVE],
    ids=["idle", "partial request", "slow request", "live socket"],
)
@pytest.mark.usefixtures("mock_clock")
async def test_browser_is_served_while_strangers_hold_every_connection(
    data: bytes, addresses: int
) -> None:
    async with running_server() as connect, AsyncExitStack() as stack:
        strangers = [
            await hold(stack, connect, f"127.0.1.{1 + number % addresses}", data)
            for number in range(POOL)
        ]
        browser = [
            await hold(stack, connect, "127.0.1.1" if addresses == 1 else "127.0.0.1")
            for _ in range(CONNECTIONS_PER_BROWSER)
        ]
        assert POOL // 3 < sum(map(is_open, strangers + browser)) <= POOL
        assert all(map(is_open, browser))
        for stream in browser:
            await stream.send_all(LAST_GET)
            assert (await read_all(stream)).startswith(b"HTTP/1.1 200")


@pytest.mark.slow
@pytest.mark.parametrize(("data", "addresses"), [(b"", 1), (b"", 200), (LIVE, 4)])
@pytest.mark.usefixtures("mock_clock")
async def test_flood_of_connections_does_not_evict_a_players_live_socket(
    data: bytes, addresses: int
) -> None:
    async with running_server() as connect, AsyncExitStack() as stack:
        player = await hold(stack, connect, "127.0.1.1" if addresses == 1 else "127.0.0.1", LIVE)
        strangers = [
            await hold(stack, connect, f"127.0.1.{1 + number % addresses}", data)
            for number in range(POOL + 10)
        ]
        assert [is_open(stream) for stream in (player, strangers[0], strangers[-1])] == [
            True, False, True,
        ]  # fmt: skip


async def test_head_request_gets_headers_without_a_body() -> None:
    async with running_server() as connect:
        response = await exchange(connect, LAST_GET.replace(b"GET", b"HEAD"))
    assert response.startswith(b"HTTP/1.1 200")
    assert response.endswith(b"\r\n\r\n")


@pytest.mark.slow
@pytest.mark.parametrize("flooder", ["nobody", "Ben"])
@pytest.mark.parametrize("data", [GET, GET.replace(b"/x", b"/hang"), LIVE])
@pytest.mark.usefixtures("mock_clock")
async def test_flood_from_the_same_address_evicts_nothing_of_a_seat(
    flooder: str, data: bytes
) -> None:
    seats = {"Ben"}
    async with running_server(seats) as connect, AsyncExitStack() as stack:
        own = [await hold(stack, connect, "127.0.0.1", by("Ann", LIVE))]
        seats.add("Ann")  # A phone keeps the socket that it opened before it had a seat.
        await own[0].send_all(raw.frame(b""))
        own += [await hold(stack, connect, "127.0.0.1", by("Ann", one)) for one in (GET, LIVE)]
        flood = [
            await hold(stack, connect, "127.0.0.1", by(flooder, data)) for _ in range(2 * POOL)
        ]
        assert all(map(is_open, own))
        assert sum(map(is_open, flood)) <= POOL


@pytest.mark.slow
@pytest.mark.usefixtures("mock_clock")
async def test_many_hostile_seats_cannot_evict_the_stream_of_another() -> None:
    names = [str(number % 10) for number in range(POOL)]
    async with running_server({"Ann", *names}) as connect, AsyncExitStack() as stack:
        own = await hold(stack, connect, "127.0.0.1", by("Ann", LIVE))
        flood = [await hold(stack, connect, "127.0.0.1", by(name, LIVE)) for name in names]
        assert is_open(own)
        assert sum(map(is_open, flood)) < POOL * http.CONNECTION_BYTES // SOCKET_BYTES


@pytest.mark.slow
@pytest.mark.usefixtures("mock_clock")
async def test_full_table_behind_one_address_keeps_its_streams() -> None:
    raise_open_files_limit(3_000)
    async with running_server(bytes_max=HALL_BYTES) as connect, AsyncExitStack() as stack:
        phones = [await hold(stack, connect, "127.0.0.1", LIVE) for _ in range(1_000)]
        assert all(map(is_open, phones))


@pytest.mark.parametrize("flooder", ["Ben", "nobody"])
@pytest.mark.parametrize("pipelined", [1, 20])
async def test_flood_waits_for_the_budget_and_a_seat_on_a_new_connection_passes_it(
    mock_clock: trio.testing.MockClock, flooder: str, pipelined: int
) -> None:
    served: list[str] = []

    async def work(request: HttpRequest) -> Response:
        served.append(request.headers["seat"])
        mock_clock.jump(0.1)
        return Response(200)

    async with (
        running_server(bytes_max=HALL_BYTES, handler=work) as connect,
        AsyncExitStack() as stack,
    ):
        await exchange(connect, by("Ann", LAST_GET))
        for _ in range(200 // pipelined):  # Connecting again renews nothing.
            await hold(stack, connect, "127.0.1.1", by(flooder, GET * pipelined))
        assert len(served) < 80
        await hold(stack, connect, "127.0.0.1", by("Ann", LAST_GET))
        while len(served) < 202:
            mock_clock.jump(0.1)
            await trio.testing.wait_all_tasks_blocked()
    assert "Ann" in served[1:150]


@pytest.mark.parametrize(
    "data",
    [GET.replace(b"/x", b"/large") * 9,
     b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 60000\r\n\r\n" + bytes(50_000),
     LIVE + raw.frame(bytes(60_000))[:-1]],
    ids=["unread response", "unfinished request", "unfinished message"],
)  # fmt: skip
@pytest.mark.usefixtures("mock_clock")
async def test_buffered_data_counts_toward_the_memory(data: bytes) -> None:
    async def large(_request: HttpRequest) -> Response:
        return Response(200, bytes(1 << 20))

    async with running_server(handler=large) as connect, AsyncExitStack() as stack:
        flood = [await hold(stack, connect, "127.0.0.1", data) for _ in range(POOL // 4)]
        assert [is_open(flood[0]), is_open(flood[-1])] == [False, True]


async def test_queue_of_connections_is_accepted_in_a_few_passes(
    mock_clock: trio.testing.MockClock,
) -> None:
    served: list[HttpRequest] = []

    async def note(request: HttpRequest) -> Response:
        served.append(request)
        return Response(200)

    async with running_server(bytes_max=HALL_BYTES, handler=note) as connect:
        async with await connect() as first:
            address = first.socket.getpeername()
        with ExitStack() as stack:
            for _ in range(100):
                stack.enter_context(socket.create_connection(address)).sendall(GET)
            passes = 0
            while len(served) < 100:
                passes += 1
                await trio.lowlevel.checkpoint()
    assert passes < 50


async def test_stall_of_ten_seconds_cuts_no_request(mock_clock: trio.testing.MockClock) -> None:
    async with running_server() as connect, AsyncExitStack() as stack:
        stream = await hold(stack, connect, "127.0.0.1", LAST_GET[:9])
        mock_clock.jump(11)
        await stream.send_all(LAST_GET[9:])
        assert b"200" in await read_all(stream)


async def test_request_names_the_address_at_which_it_arrived() -> None:
    async with running_server() as connect:
        stream = await connect()
        port = stream.socket.getpeername()[1]
        await stream.send_all(LAST_GET.replace(b"/x", b"/where"))
        assert (await read_all(stream)).endswith(f"\n127.0.0.1:{port}".encode())


async def test_client_that_stops_reading_is_not_read_and_is_dropped_without_a_traceback(
    autojump_clock: trio.testing.MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    autojump_clock.autojump_threshold = 0.1
    async with running_server() as connect, await connect() as stream:
        await stream.send_all(LIVE)
        with pytest.raises(trio.BrokenResourceError):
            await stream.send_all(raw.frame(bytes(60_000)) * 500)
        assert trio.current_time() == pytest.approx(websocket.WRITE_TIMEOUT_SECONDS, abs=1)
    assert not caplog.records


@pytest.mark.parametrize(
    "header", [b"Connection", b"Upgrade", b"Sec-WebSocket-Version", b"Sec-WebSocket-Key"]
)
async def test_handshake_error_names_the_missing_header(header: bytes) -> None:
    async with running_server() as connect:
        data = await exchange(connect, LIVE.replace(header + b":", b"Other:"))
    assert data.startswith(b"HTTP/1.1 400")
    assert b"missing " + header in data


async def test_handshake_of_firefox_with_two_connection_options_is_accepted() -> None:
    request = LIVE.replace(b"Connection:", b"Connection: keep-alive,")
    async with running_server() as connect:
        assert (await exchange(connect, request + CLOSE)).startswith(b"HTTP/1.1 101")


async def test_handshake_parses_neither_the_host_name_nor_a_long_list() -> None:
    """Decoding this name would take 0.3 s, and then fail."""
    name = "xn--" + ("\ufdfa" * 1_000).encode("punycode").decode()
    offers = raw.OFFERS_DEFLATE.replace(": ", ": " + "," * 8_000)
    async with running_server() as connect:
        data = await exchange(connect, raw.handshake(name, offers) + CLOSE)
    assert data.startswith(b"HTTP/1.1 101")
    assert b"deflate" not in data


async def test_fragments_and_pings_are_read_and_pieces_form_one_deflated_message() -> None:
    text = raw.deflate(b"hello")
    first, ping = (
        raw.frame(text[:2], raw.DEFLATED | raw.TEXT),
        raw.frame(b"p", raw.FINAL | raw.PING),
    )
    async with running_server() as connect:
        data = await exchange(
            connect, DEFLATING + first + ping + raw.frame(text[2:], raw.FINAL) + CLOSE
        )
    frames = data.partition(b"\r\n\r\n")[2]
    assert (frames[:4], frames[-4:]) == (b"\x8a\x01p\xc1", b"\x88\x02\x03\xe8")
    assert zlib.decompressobj(-zlib.MAX_WBITS).decompress(frames[5:-4]) == b"echo hello"


@pytest.mark.parametrize("is_deflated", [False, True])
async def test_largest_messages_arrive_and_a_small_window_gets_plain_text(
    is_deflated: bool,
) -> None:
    text = b"x" * MESSAGE_BYTES_MAX
    deflated = raw.frame(raw.deflate(text), raw.FINAL | raw.DEFLATED | raw.TEXT)
    frame = deflated if is_deflated else raw.frame(text)
    request = DEFLATING.replace(b"deflate", b"deflate; server_max_window_bits=9")
    async with running_server() as connect:
        data = await exchange(connect, request + 2 * frame + CLOSE)
    assert data.count(b"echo " + text) == 2


async def test_control_character_in_a_handshake_is_refused() -> None:
    """It passes h11, but not the library's `Headers`."""
    async with running_server() as connect:
        data = await exchange(connect, LIVE.replace(b"websocket", b"web\x01socket"))
    assert data.startswith(b"HTTP/1.1 400")


@pytest.mark.parametrize(
    "start",
    [raw.frame(raw.deflate(b"x"), raw.DEFLATED | raw.TEXT), raw.frame(bytes(30_000))[:-1]],
    ids=["inflater", "frame"],
)
async def test_unfinished_message_is_charged_for_its_memory(start: bytes) -> None:
    async with running_server(bytes_max=2 * SOCKET_BYTES) as connect:
        stream = await connect()
        await stream.send_all(DEFLATING + start)
        await stream.send_eof()
        assert b"\x88" not in await read_all(stream), "an evicted socket gets no closing frame"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("frames", "code"),
    [
        (raw.frame(b"x", raw.FINAL | raw.BINARY), 1003),
        (raw.frame(b"\xff"), 1007),
        (raw.frame(b"\xff", raw.FINAL | raw.DEFLATED | raw.TEXT), 1002),
        (raw.frame(b"", raw.FINAL | raw.DEFLATED | raw.PING), 1002),
        (b"\x81\x01x", 1002),
        (raw.frame(bytes(MESSAGE_BYTES_MAX + 1)), 1009),
        (raw.frame(bytes(MESSAGE_BYTES_MAX + 1), raw.DEFLATED | raw.TEXT), 1009),
        (raw.frame(raw.deflate(bytes(8 << 20)), raw.FINAL | raw.DEFLATED | raw.TEXT), 1009),
        (raw.frame(b"", raw.TEXT) + raw.frame(b"", raw.CONTINUATION) * websocket.FRAMES_MAX, 1009),
        (raw.frame(b"\3\0", raw.DEFLATED | raw.TEXT)
         + raw.frame(bytes(40_000), raw.CONTINUATION) * 2, 1009),
        (raw.frame(raw.deflate(bytes(40_000)) + b"\0\0\xff\xff", raw.DEFLATED | raw.TEXT)
         + raw.frame(raw.deflate(bytes(40_000)), raw.CONTINUATION), 1009),
        (raw.frame(b"x", raw.FINAL | raw.CONTINUATION), 1002),
        (raw.frame(b"x", raw.TEXT) * 2, 1002),
    ],
    ids=["binary", "not UTF-8", "not deflated", "deflated ping", "unmasked", "large",
         "large and deflated", "bomb", "endless", "after the final block", "bomb in fragments",
         "no start", "two starts"],
)  # fmt: skip
async def test_bad_message_closes_the_socket_and_takes_little_memory(
    frames: bytes, code: int
) -> None:
    async with running_server() as connect:
        stream = await connect()
        tracemalloc.start()
        try:
            await stream.send_all(DEFLATING + frames)
            await stream.send_eof()
            data = await read_all(stream)
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    reason = b"a message may have at most 65536 bytes, in at most 1024 frames" * (code == 1009)
    assert data.endswith(b"\r\n\r\n\x88%c" % (2 + len(reason)) + code.to_bytes(2) + reason)
    assert peak < 2 << 20


async def test_each_ping_takes_a_turn() -> None:
    """The server's steps are counted, because the network may deliver many pongs in one read."""
    pings, steps, counted = 200, Counter[trio.lowlevel.Task](), list[int]()

    class StepCounter(trio.abc.Instrument):
        @override
        def before_task_step(self, task: trio.lowlevel.Task) -> None:
            steps[task] += 1

    async def serve(_request: HttpRequest) -> Upgrade:
        return Upgrade(receive_one)

    async def receive_one(channel: Channel, _identify: Identify) -> None:
        steps.clear()
        await channel.receive()
        counted.append(steps[trio.lowlevel.current_task()])

    trio.lowlevel.add_instrument(StepCounter())
    flood = raw.frame(b"", raw.FINAL | raw.PING) * pings
    async with running_server(handler=serve) as connect:
        data = await exchange(connect, LIVE + flood + raw.frame(b"last"))
    assert data.count(b"\x8a\x00") == pings
    assert counted[0] >= pings


async def test_download_fits_beside_the_sockets_that_are_spared() -> None:
    seats, body = [str(number) for number in range(90)], bytes(100 * SOCKET_BYTES)

    async def serve(request: HttpRequest) -> Response | Upgrade:
        return await echo(request) if request.path == LIVE_PATH else Response(200, body)

    async with running_server(seats, len(body), serve) as connect, AsyncExitStack() as stack:
        for seat in seats:
            stream = await stack.enter_async_context(await connect())
            await stream.send_all(by(seat, LIVE))
            await stream.receive_some()
        assert len(await exchange(connect, by("0", LAST_GET))) > len(body)
