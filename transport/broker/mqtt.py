"""MQTT 3.1.1 client over WebSocket, limited to QoS 0 and clean sessions (PROTOCOL 14.6).

The broker is not trusted. The client never buffers more than one packet of `PACKET_BYTES_MAX`, and
it pauses reading when the broker sends too much.
"""

import os
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress

import trio
from websockets.frames import Frame, Opcode

from transport.broker.dialing import (
    NO_RESPONSE,
    RESPONSE_TIMEOUT_SECONDS,
    STREAM_ERRORS,
    describe,
    dial_broker,
)
from transport.broker.session import (
    PAYLOAD_BYTES_MAX,
    BrokerError,
    BrokerSession,
    BrokerUrl,
)
from transport.broker.websocket import WebSocketClient
from transport.rate_limit import TokenBucket
from transport.udp.sockets import local_address_for
from transport.wakeup import wait_for_tick

PACKET_BYTES_MAX = PAYLOAD_BYTES_MAX + 256
"""Maximum size of a received packet's body: a payload and its topic."""
SEND_QUEUE_BYTES_MAX = 1 << 20
RECEIVE_QUEUE_MESSAGES_MAX = 16
"""Reading pauses while this many messages wait for `receive`."""
READ_BYTES_PER_SECOND = 4 << 20
ITEM_COST_BYTES = 1 << 10
"""Bytes counted against `READ_BYTES_PER_SECOND` for each read, WebSocket frame and MQTT packet, in
addition to its size. This also limits a flood of tiny ones.
"""
TEST_SECONDS = 15
"""Interval at which the client publishes a message to itself, to test that the broker delivers.
These messages replace MQTT pings, and keep a NAT mapping open.
"""
ADDRESS_POLL_SECONDS = 1
"""Interval between checks that the connection's local address is still the one in use."""
CLOSE_TIMEOUT_SECONDS = 0.2
"""Time limit for sending queued messages when the session ends."""

# The first byte of each packet type (MQTT 3.1.1, section 2.2).
_CONNECT, _CONNACK, _PUBLISH, _SUBSCRIBE, _SUBACK = 0x10, 0x20, 0x30, 0x82, 0x90
_DISCONNECT = 0xE0
_RETAIN = 0x01
_CLEAN_SESSION, _HAS_PASSWORD, _HAS_USER = 0x02, 0x40, 0x80
_BAD_LOGIN, _NOT_AUTHORIZED = b"\x04", b"\x05"
_NO_DELIVERY = (
    f"it accepted the connection, but delivered no test message within {RESPONSE_TIMEOUT_SECONDS} s"
)


def encode_packet(first_byte: int, body: bytes = b"") -> bytes:
    """Return an MQTT packet: its first byte, the variable-length size of `body`, and `body`."""
    header, size = bytearray((first_byte,)), len(body)
    while size > 127:
        header.append(size & 127 | 128)
        size >>= 7
    return bytes((*header, size)) + body


def _encode_string(text: str) -> bytes:
    data = text.encode()
    return len(data).to_bytes(2, "big") + data


def _connect_packet(url: BrokerUrl) -> bytes:
    """Return a CONNECT packet. Its client id is random, so it does not identify this node."""
    flags = _CLEAN_SESSION | (_HAS_USER if url.user else 0) | (_HAS_PASSWORD if url.password else 0)
    header = _encode_string("MQTT") + bytes((4, flags)) + (4 * TEST_SECONDS).to_bytes(2, "big")
    fields = filter(None, (os.urandom(11).hex(), url.user, url.password))
    return encode_packet(_CONNECT, header + b"".join(map(_encode_string, fields)))


class PacketReader:
    """Incremental parser of MQTT packets. It skips those above `PACKET_BYTES_MAX`."""

    def __init__(self) -> None:
        """Start at a packet boundary."""
        self._buffer = bytearray()
        self._skip_bytes = 0

    def feed(self, data: bytes) -> Iterator[tuple[int, bytes]]:
        """Yield the first byte and the body of each packet that `data` completes.

        Raises:
            BrokerError: A packet's size is malformed.
        """
        buffer = self._buffer
        buffer += data
        while True:
            skipped = min(self._skip_bytes, len(buffer))
            del buffer[:skipped]
            self._skip_bytes -= skipped
            size = 0
            for index, byte in enumerate(buffer[1:5]):
                size |= (byte & 127) << 7 * index
                if byte < 128:
                    start = index + 2
                    break
            else:
                if len(buffer) >= 5:
                    raise BrokerError("it sent a malformed MQTT packet")
                return
            if size > PACKET_BYTES_MAX:
                self._skip_bytes = start + size
            elif len(buffer) < start + size:
                return
            else:
                self._skip_bytes = start + size
                yield buffer[0], bytes(buffer[start : start + size])


class _MqttSession:
    """`BrokerSession` on a connected socket. Its tasks store the first failure and never raise."""

    def __init__(
        self, url: BrokerUrl, tcp: trio.socket.SocketType, stream: trio.abc.Stream
    ) -> None:
        self._url, self._socket, self._stream = url, tcp, stream
        self._test_topic = os.urandom(16).hex()
        self._websocket = WebSocketClient(url, "mqtt")
        self._packets = PacketReader()
        self._read_limit = TokenBucket(READ_BYTES_PER_SECOND, READ_BYTES_PER_SECOND // 16)
        self._unsent = bytearray()
        self._has_unsent = trio.Event()
        self._is_closing = False
        self._write_ended = trio.Event()
        self._deliver, self._messages = trio.open_memory_channel[tuple[str, bytes]](
            RECEIVE_QUEUE_MESSAGES_MAX
        )
        self._responses: dict[int, bytes] = {}  # The latest body of each type of response.
        self._changed = trio.Event()
        self._subscribing = trio.Lock()
        self._error = ""

    async def open(self, nursery: trio.Nursery) -> None:
        """Start the tasks, complete the handshakes, and test the delivery. Raises `BrokerError`."""
        nursery.start_soon(self._write)
        nursery.start_soon(self._read)
        code = (await self._response(_CONNACK))[1:]
        if code in {_BAD_LOGIN, _NOT_AUTHORIZED}:
            raise BrokerError("it refused the user name or password")
        if code != b"\0":
            raise BrokerError(f"it refused the connection with MQTT code {code[:1].hex()}")
        await self.subscribe(self._test_topic)
        await self._test_delivery()
        nursery.start_soon(self._keep_testing)
        nursery.start_soon(self._watch_address)

    async def close(self) -> None:
        """Send the queued messages and a DISCONNECT, within `CLOSE_TIMEOUT_SECONDS`."""
        if _CONNACK in self._responses and not self._error:
            self._send(encode_packet(_DISCONNECT))
            self._is_closing = True
            with trio.move_on_after(CLOSE_TIMEOUT_SECONDS, shield=True):
                await self._write_ended.wait()

    async def subscribe(self, topic: str) -> None:
        async with self._subscribing:
            self._responses.pop(_SUBACK, None)
            body = b"\0\1" + _encode_string(topic) + b"\0"  # Packet id 1, QoS 0.
            self._send(encode_packet(_SUBSCRIBE, body))
            if (await self._response(_SUBACK))[2:] != b"\0":
                raise BrokerError("it refused the subscription")

    def publish(self, topic: str, payload: bytes) -> None:
        assert len(payload) <= PAYLOAD_BYTES_MAX, f"payload has {len(payload)} bytes"
        self._send(encode_packet(_PUBLISH, _encode_string(topic) + payload))

    async def receive(self) -> tuple[str, bytes]:
        try:
            return await self._messages.receive()
        except trio.EndOfChannel:
            raise BrokerError(self._error) from None

    def _send(self, payload: bytes, opcode: Opcode = Opcode.BINARY) -> None:
        if not self._error and len(self._unsent) < SEND_QUEUE_BYTES_MAX:
            self._unsent += Frame(opcode, payload).serialize(mask=True)
            self._has_unsent.set()

    def _fail(self, reason: str) -> None:
        self._error = self._error or reason
        self._deliver.close()
        self._changed.set()

    async def _response(self, first_byte: int, if_late: str = NO_RESPONSE) -> bytes:
        with trio.move_on_after(RESPONSE_TIMEOUT_SECONDS):
            while first_byte not in self._responses and not self._error:
                await self._changed.wait()
        if first_byte not in self._responses:
            self._fail(if_late)
            raise BrokerError(self._error)
        return self._responses[first_byte]

    async def _write(self) -> None:
        try:
            while self._unsent or not self._is_closing:
                await self._has_unsent.wait()
                data, self._unsent, self._has_unsent = self._unsent, bytearray(), trio.Event()
                await self._stream.send_all(data)
        except STREAM_ERRORS as error:
            self._fail(describe(error))
        self._write_ended.set()

    async def _read(self) -> None:
        try:
            self._websocket.check(await self._websocket.request(self._stream, {}))
            self._send(_connect_packet(self._url))
            await self._handle_data(b"")  # Frames may have arrived with the reply.
            while data := await self._stream.receive_some():
                await self._handle_data(data)
            self._fail("it closed the connection")
        except BrokerError as error:
            self._fail(str(error))
        except STREAM_ERRORS as error:
            self._fail(describe(error))

    async def _handle_data(self, data: bytes | bytearray) -> None:
        await self._read_limit.pace(len(data) + ITEM_COST_BYTES)
        for frame in self._websocket.feed(data):
            await self._read_limit.pace(ITEM_COST_BYTES)
            await self._handle_frame(frame)

    async def _handle_frame(self, frame: Frame) -> None:
        match frame.opcode:
            case Opcode.BINARY | Opcode.CONT:
                for first_byte, body in self._packets.feed(bytes(frame.data)):
                    await self._read_limit.pace(ITEM_COST_BYTES)
                    await self._handle_packet(first_byte, body)
            case Opcode.PING:
                self._send(bytes(frame.data), Opcode.PONG)
            case Opcode.PONG:
                pass
            case _:
                raise BrokerError("it closed the connection")

    async def _handle_packet(self, first_byte: int, body: bytes) -> None:
        if first_byte & ~_RETAIN == _PUBLISH:
            start = 2 + int.from_bytes(body[:2], "big")
            topic = body[2:start].decode(errors="replace")
            if topic == self._test_topic:
                self._store_response(_PUBLISH, b"")
            elif 0 <= len(body) - start <= PAYLOAD_BYTES_MAX:
                await self._deliver.send((topic, body[start:]))
        elif first_byte in {_CONNACK, _SUBACK}:
            self._store_response(first_byte, body)
        else:
            raise BrokerError(f"it sent an unexpected MQTT packet of type {first_byte >> 4}")

    def _store_response(self, first_byte: int, body: bytes) -> None:
        self._responses[first_byte] = body
        self._changed.set()
        self._changed = trio.Event()

    async def _test_delivery(self) -> None:
        """Publish a test message to this client, and raise `BrokerError` if it does not arrive.

        A broker may confirm every request and answer pings, yet deliver no messages. A node that
        only waits for incoming streams would not notice that without this test.
        """
        self._responses.pop(_PUBLISH, None)
        self.publish(self._test_topic, os.urandom(16))
        await self._response(_PUBLISH, _NO_DELIVERY)

    async def _keep_testing(self) -> None:
        with suppress(BrokerError):
            while True:
                await trio.sleep(TEST_SECONDS)
                await self._test_delivery()

    async def _watch_address(self) -> None:
        """Fail the session when the local IP address for the broker changes or has no route.

        TCP would not report this for minutes. The check connects a UDP socket to the broker's
        address, which looks up the route and sends nothing.
        """
        try:
            route = self._socket.family, self._socket.getpeername()
        except OSError:  # The connection is lost, which `_read` reports.
            return
        if not (first := local_address_for(*route)):
            return  # This system does not allow the lookup, so only timeouts reveal a change.
        while local_address_for(*route) == first:
            await wait_for_tick(ADDRESS_POLL_SECONDS)
        self._fail("this computer's address changed")


@asynccontextmanager
async def connect_broker(url: BrokerUrl) -> AsyncIterator[BrokerSession]:
    """Connect to a broker, and check that it delivers a test message.

    The connection uses the system's proxy and certificate authorities. The environment variable
    `SSL_CERT_FILE` names a private authority.

    Raises:
        BrokerError: The broker cannot be reached, is not trusted, refuses, or delivers nothing.
    """
    tcp, stream = await dial_broker(url)
    failure: Exception | None = None
    with tcp:
        session = _MqttSession(url, tcp, stream)
        async with trio.open_nursery() as nursery:
            # The tasks outlive a cancellation, so that `close` can send the last messages.
            with trio.CancelScope(shield=True):  # A cancelled `start` would wait for them forever.
                tasks = await nursery.start(_run_shielded_nursery)
            assert isinstance(tasks, trio.Nursery)
            try:
                await session.open(tasks)
                yield session
            except Exception as error:  # noqa: BLE001  (raised below, without an ExceptionGroup)
                failure = error
            finally:
                await session.close()
                tasks.cancel_scope.cancel()
    if failure is not None:
        raise failure


async def _run_shielded_nursery(task_status: trio.TaskStatus[trio.Nursery]) -> None:
    async with trio.open_nursery() as nursery:
        nursery.cancel_scope.shield = True
        task_status.started(nursery)
        await trio.sleep_forever()
