"""The MQTT client against two real brokers and a hostile one (PROTOCOL 14.6)."""

import os
import socket
import subprocess
import sys
import tracemalloc
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from itertools import chain, repeat
from pathlib import Path
from urllib.parse import quote, urlsplit

import pytest
import trio
from hypothesis import given, strategies as st
from trio.testing import MockClock, wait_all_tasks_blocked
from websockets import Frame, Opcode, Request, ServerProtocol, Subprotocol

from tests.harness.servers import BROKERS, Authority, Server
from tests.transport.links import TABLE, A, B, accept_any, credentials
from transport.base import Counters
from transport.broker import mqtt
from transport.broker.mqtt import PacketReader, connect_broker, encode_packet
from transport.broker.rendezvous import Rendezvous
from transport.broker.session import PAYLOAD_BYTES_MAX, BrokerError, BrokerUrl, parse_broker_url
from transport.broker.websocket import WebSocketClient
from transport.endpoint import LinkListener
from transport.link import Link, open_link

CONNACK = encode_packet(0x20, b"\0\0")


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("wss://relay.example", "wss://relay.example"),
        ("wss://al:p%40ss%3A@relay.example:8884/mqtt", "wss://relay.example:8884/mqtt"),
        ("ws://al@[::1]:443", "ws://[::1]:443"),
    ],
)
def test_url_round_trips_and_is_shown_without_its_password(text: str, shown: str) -> None:
    url = parse_broker_url(text)
    login = f"{quote(url.user, safe='')}:{quote(url.password, safe='')}".removesuffix(":")
    assert (login, str(url)) == (urlsplit(text).netloc.rpartition("@")[0], shown)
    assert "p@ss" not in repr(url)


@pytest.mark.parametrize(
    "rest", ["", "a:0", "a:65536", "a b", "a/\r\nHost: b", "a/?b", "a/@b", "[a]", "é", "a" * 200]
)
def test_malformed_url_is_refused_without_quoting_its_password(rest: str) -> None:
    with pytest.raises(ValueError, match="relay's URL") as error:
        parse_broker_url(f"wss://al:hunter2@{rest}")
    assert "hunter2" not in str(error.value)


@pytest.mark.parametrize("host", ["a..example", "017700000001".zfill(60) + ":8884"])
def test_url_whose_host_header_cannot_be_encoded_is_refused(host: str) -> None:
    """The second host is 127.0.0.1 in octal, so the TCP connection would succeed."""
    with pytest.raises(ValueError, match="relay's URL"):
        parse_broker_url(f"wss://{host}")


def test_unencrypted_url_is_refused_outside_loopback() -> None:
    with pytest.raises(ValueError, match="use wss://"):
        parse_broker_url("ws://relay.example")


@pytest.mark.parametrize("text", ["http://127.0.0.1", "wss://a.example/" + "a" * 200])
def test_url_with_another_scheme_or_a_long_path_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="relay's URL"):
        parse_broker_url(text)


@given(
    st.lists(st.sampled_from([0, 1, 127, 128, 16_384, mqtt.PACKET_BYTES_MAX + 1]), max_size=4),
    st.integers(1, 300),
)
def test_reader_returns_the_packets_within_the_limit_however_they_are_split(
    sizes: list[int], step: int
) -> None:
    data, reader = b"".join(encode_packet(0x30, bytes(size)) for size in sizes), PacketReader()
    step *= 1 + len(data) // 1_000
    chunks = [data[start : start + step] for start in range(0, len(data), step)]
    received = [len(body) for chunk in chunks for _, body in reader.feed(chunk)]
    assert received == [size for size in sizes if size <= mqtt.PACKET_BYTES_MAX]


@pytest.mark.process
async def test_real_broker_delivers_messages_and_its_death_is_reported(each_broker: Server) -> None:
    async with connect_broker(parse_broker_url(each_broker.url)) as session:
        await session.subscribe("topic")
        for payload in (b"x", os.urandom(5_000)):
            session.publish("topic", payload)
            assert await session.receive() == ("topic", payload)
        each_broker.kill()
        with pytest.raises(BrokerError):
            await session.receive()
        session.publish("topic", b"dropped")


@pytest.mark.process
@pytest.mark.parametrize("name", BROKERS)
async def test_real_broker_needs_the_password_and_a_trusted_certificate(
    name: str, authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    with BROKERS[name](authority, password="right") as server:
        async with connect_broker(parse_broker_url(server.url)):
            pass
        with pytest.raises(BrokerError, match="user name or password"):
            await connect_broker(parse_broker_url(server.url.replace("right", "no"))).__aenter__()
        monkeypatch.delenv("SSL_CERT_FILE")
        with pytest.raises(BrokerError, match="certificate is not trusted"):
            await connect_broker(parse_broker_url(server.url)).__aenter__()


@pytest.mark.process
async def test_link_carries_large_frames_on_when_its_real_broker_is_killed(
    authority: Authority, nursery: trio.Nursery
) -> None:
    async def echo(link: Link) -> None:
        while True:
            await link.send(await link.receive())

    with BROKERS["mosquitto"](authority) as first, BROKERS["nats"](authority) as second:
        urls = [parse_broker_url(server.url) for server in (first, second)]
        ends = [Rendezvous(urls, bytes(16), credentials(keys)) for keys in (A, B)]
        listener = LinkListener(credentials(B), TABLE, accept_any, Counters(), echo)
        for end in ends:
            nursery.start_soon(end.run, listener.accept_brokered)
        carrier = await ends[0].dial(B.identity.public_key)
        link = await open_link(
            carrier, credentials(A), TABLE, accept_any, Counters(), initiator=True
        )
        frame = os.urandom(70_000)
        await link.send([b"first", frame])
        assert await link.receive() == [b"first"]
        first.kill()
        assert await link.receive() == [frame]
        assert [status.is_in_use for status in ends[0].status] == [False, True]


async def serve(nursery: trio.Nursery, chunks: Iterable[bytes], echoes: int = 0) -> BrokerUrl:
    """Start a WebSocket server that answers CONNECT with `chunks`, and then stays silent.

    After a `CONNACK`, it passes the client's test of delivery. At the end it echoes `echoes` more.
    """

    async def handle(stream: trio.SocketStream) -> None:
        async def receive() -> bytes:
            websocket.receive_data(bytes(await stream.receive_some()))
            (event,) = websocket.events_received()
            assert isinstance(event, Frame)
            return bytes(event.data)

        async def send(data: bytes) -> None:
            await stream.send_all(Frame(Opcode.BINARY, data).serialize(mask=False))

        websocket = ServerProtocol(subprotocols=[Subprotocol("mqtt")])
        with suppress(trio.BrokenResourceError):
            websocket.receive_data(bytes(await stream.receive_some()))
            (request,) = websocket.events_received()
            assert isinstance(request, Request)
            websocket.send_response(websocket.accept(request))
            await stream.send_all(b"".join(websocket.data_to_send()))
            await receive()
            for chunk in chunks:
                await send(chunk)
                if chunk == CONNACK:
                    await receive()
                    await send(encode_packet(0x90, b"\0\1\0"))
                    await send(await receive())
            for _ in range(echoes):
                packet = await receive()
                assert packet[0] == 0x30, "only a publish tests the delivery"
                await send(packet)
            await trio.sleep_forever()

    (listener,) = await nursery.start(partial(trio.serve_tcp, handle, 0, host="127.0.0.1"))
    return BrokerUrl("127.0.0.1", listener.socket.getsockname()[1], is_secure=False)


@pytest.mark.slow
async def test_huge_packet_is_skipped_without_being_buffered(nursery: trio.Nursery) -> None:
    huge = chain([b"\x30\x80\x80\x80\x01"], repeat(bytes(1 << 14), 1 << 7))  # 2 MiB
    url = await serve(nursery, chain([CONNACK], huge, [encode_packet(0x30, b"\0\1tnext")]))
    tracemalloc.start()
    try:
        async with connect_broker(url) as session:
            assert await session.receive() == ("t", b"next")
        assert tracemalloc.get_traced_memory()[1] < 1 << 20
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    ("chunks", "reason"),
    [
        ([CONNACK, b"\x30\xff\xff\xff\xff"], "malformed MQTT packet"),
        ([CONNACK, encode_packet(0x32, b"\0\1t\0\1")], "unexpected MQTT packet"),
        ([encode_packet(0x20, b"\0\3")], "MQTT code 03"),
        ([encode_packet(0x20, b"\0\4")], "user name or password"),
        ([CONNACK, encode_packet(0x30, b"\xff"), b"\xf0\0"], "unexpected MQTT packet"),
    ],
)
async def test_protocol_violation_ends_the_session(
    nursery: trio.Nursery, chunks: list[bytes], reason: str
) -> None:
    async def receive() -> None:
        async with connect_broker(await serve(nursery, chunks)) as session:
            await session.receive()

    with pytest.raises(BrokerError, match=reason):
        await receive()


@given(st.lists(st.sampled_from([0, 1, 125, 126, 300]), max_size=5), st.integers(1, 700))
def test_payloads_and_pings_arrive_however_they_are_cut(sizes: list[int], step: int) -> None:
    payloads = [bytes([number]) * size for number, size in enumerate(sizes)]
    ping, client = Frame(Opcode.PING, bytes(125)), WebSocketClient(BrokerUrl("a", 1))
    sent = [frame for each in payloads for frame in (Frame(Opcode.BINARY, each), ping)]
    data = b"".join(frame.serialize(mask=False) for frame in sent)
    frames = [
        each for at in range(0, len(data), step) for each in client.feed(data[at : at + step])
    ]
    assert b"".join(frame.data for frame in frames if frame != ping) == b"".join(payloads)
    assert frames.count(ping) == len(payloads)


def test_huge_frame_is_passed_on_as_it_arrives() -> None:
    """A broker puts a stranger's huge publish into one frame, which must not end the session."""
    start = b"\x82\x7f" + (1 << 28).to_bytes(8) + b"start"
    assert [*WebSocketClient(BrokerUrl("a", 1)).feed(start)] == [Frame(Opcode.BINARY, b"start")]


async def test_refused_subscription_is_reported(nursery: trio.Nursery) -> None:
    async with connect_broker(await serve(nursery, [CONNACK])) as session:
        assert isinstance(session, mqtt._MqttSession)

        async def refuse() -> None:
            await wait_all_tasks_blocked()
            await session._handle_packet(0x90, b"\0\1\x80")

        nursery.start_soon(refuse)
        with pytest.raises(BrokerError, match="refused the subscription"):
            await session.subscribe("topic")


async def test_publishes_for_a_broker_that_does_not_read_take_bounded_memory(
    nursery: trio.Nursery,
) -> None:
    async with connect_broker(await serve(nursery, [CONNACK])) as session:
        assert isinstance(session, mqtt._MqttSession)
        for _ in range(40):
            session.publish("topic", bytes(PAYLOAD_BYTES_MAX))
        assert len(session._unsent) < mqtt.SEND_QUEUE_BYTES_MAX + mqtt.PACKET_BYTES_MAX
        session._unsent.clear()


@pytest.mark.slow
async def test_broker_that_stops_delivering_to_an_idle_client_is_given_up(
    nursery: trio.Nursery, mock_clock: MockClock
) -> None:
    async with connect_broker(await serve(nursery, [CONNACK], echoes=2)) as session:
        mock_clock.autojump_threshold = 0.05
        with pytest.raises(BrokerError, match="delivered no test message"):
            await session.receive()
    assert trio.current_time() > 3 * mqtt.TEST_SECONDS


@pytest.mark.parametrize(
    ("response", "reason"),
    [
        (b"HTTP/1.0 404 No\r\n\r\n", "HTTP status 404"),
        (b"HTTP/1.1 502 No\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n", "HTTP status 502"),
        (b"\xff\r\n\r\n", "WebSocket protocol"),
        (b"HTTP/1.1 101 OK\n\n", "WebSocket protocol"),
        (b"HTTP/1.1 101 OK\r\nUpgrade: \xff\r\n\r\n", "WebSocket protocol"),
        (
            b"HTTP/1.1 404 No\r\n" + b"X: %b\r\n" % (b"a" * 6_000) * 3 + b"\r\n",
            "WebSocket protocol",
        ),
        (b"", "connection was lost"),
    ],
    ids=["refusal", "endless body", "no HTTP", "no CR", "not ASCII", "long head", "nothing"],
)
async def test_server_that_is_no_websocket_server_is_reported(
    nursery: trio.Nursery, response: bytes, reason: str
) -> None:
    async def handle(stream: trio.SocketStream) -> None:
        await stream.receive_some()
        await stream.send_all(response)

    (listener,) = await nursery.start(partial(trio.serve_tcp, handle, 0, host="127.0.0.1"))
    url = BrokerUrl("127.0.0.1", listener.socket.getsockname()[1], is_secure=False)
    with pytest.raises(BrokerError, match=reason):
        await connect_broker(url).__aenter__()


async def change_address() -> None:
    """Make 127.0.0.2 the source address while a session is open. Run this in a namespace."""
    await trio.run_process(["ip", "link", "set", "lo", "up"])
    async with trio.open_nursery() as nursery:
        async with connect_broker(await serve(nursery, [CONNACK])) as session:
            await wait_all_tasks_blocked()  # Another task records the first address.
            route = "local 127.0.0.1 dev lo table local src 127.0.0.2"
            await trio.run_process(["ip", "route", "replace", *route.split()])
            with pytest.raises(BrokerError, match="address changed"):
                await session.receive()
        nursery.cancel_scope.cancel()


@pytest.mark.namespace
@pytest.mark.needs("namespaces")
def test_session_ends_when_the_local_address_changes() -> None:
    code = "import trio, tests.transport.broker.test_mqtt as t; trio.run(t.change_address)"
    argv = ["unshare", "-rn", sys.executable, "-c", code]
    subprocess.run(argv, cwd=Path(__file__).parents[3], check=True)


async def test_connecting_can_be_cancelled_at_any_moment() -> None:
    async def connect(url: BrokerUrl) -> None:
        async with connect_broker(url):
            raise AssertionError("this broker never answers")

    with socket.create_server(("127.0.0.1", 0), backlog=64) as server:
        url = parse_broker_url(f"ws://127.0.0.1:{server.getsockname()[1]}/mqtt")
        for steps in range(40):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(connect, url)
                for _ in range(steps):
                    await trio.lowlevel.checkpoint()
                nursery.cancel_scope.cancel()
            assert nursery.cancel_scope.cancelled_caught
