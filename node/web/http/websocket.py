"""The server's end of a WebSocket (RFC 6455), with compression (RFC 7692), on wsproto.

No compression state outlasts a message. It would take 300 kB for each socket, and what a crowd
shares could not be deflated once for all.
"""

import struct
import zlib
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress

import trio
from typing_extensions import override
from wsproto import ConnectionType, events
from wsproto.connection import Connection, ConnectionState
from wsproto.extensions import Extension
from wsproto.frame_protocol import CloseReason, Opcode, RsvBits
from wsproto.handshake import server_extensions_handshake
from wsproto.utilities import generate_accept_token

from node.web.http.budget import Budget, Ticket
from node.web.http.channel import MESSAGE_BYTES_MAX, Channel, Message, text_of
from transport.stream_carrier import system_socket

READ_BYTES = 2 << 10
"""The most that is read in one turn. The web UI's requests are smaller."""
WRITE_TIMEOUT_SECONDS = 30
"""A client that does not accept a write within this time is disconnected."""
CLOSE_SECONDS = 1
"""The time for a client to read the last message. Closing at once could reset the connection."""
PING_SECONDS = 15
"""The silence after which `probe` sends a ping, and the time for the client to answer it."""
FRAMES_MAX = 1_024
"""The most frames and reads that one message may take."""
_REQUIRED_HEADERS = {"connection": "upgrade", "upgrade": "websocket", "sec-websocket-version": "13"}
_HEADER_CHARS_MAX = 512
"""A longer header of a handshake is ignored. Those of a browser have fewer than 100 characters."""
_FLUSH_MARK = b"\x00\x00\xff\xff"
"""The end of flushed DEFLATE data, which a message leaves out (RFC 7692 7.2.1)."""
_FINAL, _COMPRESSED = 0x80, 0x40


class HandshakeError(Exception):
    """A request does not open a WebSocket."""


class _Inflater(Extension):
    """The receiving half of `permessage-deflate`. That of wsproto inflates without a limit."""

    name = "permessage-deflate"

    def __init__(self) -> None:
        self.deflated = bytearray()
        self._is_enabled = self._is_message_deflated = self._is_frame_deflated = False

    @override
    def enabled(self) -> bool:
        return self._is_enabled

    @override
    def offer(self) -> bool:
        return False

    @override
    def accept(self, offer: str) -> str | None:
        terms = "server_no_context_takeover; client_no_context_takeover"
        if "server_max_window_bits=15" in offer:
            terms += "; server_max_window_bits=15"
        elif "server_max_window_bits" in offer:
            return None
        self._is_enabled = True
        return terms

    @override
    def frame_inbound_header(
        self, proto: object, opcode: Opcode, rsv: RsvBits, payload_length: int
    ) -> RsvBits:
        if starts_message := opcode in {Opcode.TEXT, Opcode.BINARY}:
            self._is_message_deflated = rsv.rsv1
        self._is_frame_deflated = self._is_message_deflated and not opcode.iscontrol()
        return RsvBits(rsv1=starts_message, rsv2=False, rsv3=False)

    @override
    def frame_inbound_payload_data(self, proto: object, data: bytes) -> bytes:
        if not self._is_frame_deflated:
            return data
        self.deflated += data
        return b""

    @override
    def frame_inbound_complete(self, proto: object, fin: bool) -> bytes | CloseReason | None:
        if not (fin and self._is_frame_deflated):
            return None
        deflated, self.deflated = self.deflated + _FLUSH_MARK, bytearray()
        try:
            return zlib.decompressobj(-zlib.MAX_WBITS).decompress(deflated, MESSAGE_BYTES_MAX + 1)
        except zlib.error:
            return CloseReason.INVALID_FRAME_PAYLOAD_DATA


def _tokens(header: str) -> list[str]:
    return [each.strip() for each in header.split(",")] if len(header) <= _HEADER_CHARS_MAX else []


def _acceptance(headers: Mapping[str, str], inflater: _Inflater) -> bytes:
    """Return the response to a handshake (RFC 6455 4.2), or raise `HandshakeError`.

    wsproto's handshake would write the request and parse it again. That is most of the cost of a
    new socket, for which each phone of a crowd that reconnects has to wait (`bench.flood`).
    """
    for name, token in _REQUIRED_HEADERS.items():
        if token not in _tokens(headers.get(name, "").lower()):
            raise HandshakeError(f"send the header `{name}: {token}`")
    if not (key := headers.get("sec-websocket-key")):
        raise HandshakeError("send the header `sec-websocket-key`")
    lines = [
        b"HTTP/1.1 101 Switching Protocols",
        b"Upgrade: websocket",
        b"Connection: Upgrade",
        b"Sec-WebSocket-Accept: " + generate_accept_token(key.encode("latin-1")),
    ]
    offers = _tokens(headers.get("sec-websocket-extensions", ""))
    if terms := server_extensions_handshake(offers, [inflater]):
        lines.append(b"Sec-WebSocket-Extensions: " + terms)
    return b"\r\n".join(lines) + b"\r\n\r\n"


def _text_frame(payload: bytes, flags: int) -> bytes:
    """Return a frame (RFC 6455 5.2). wsproto cannot frame text that is deflated already."""
    first, size = _FINAL | flags | Opcode.TEXT, len(payload)
    if size < 126:
        return struct.pack(">BB", first, size) + payload
    if size < 1 << 16:
        return struct.pack(">BBH", first, 126, size) + payload
    return struct.pack(">BBQ", first, 127, size) + payload


class WebSocket(Channel):
    """A channel on a TCP connection. Each frame from the client takes a turn of the budget."""

    _nursery: trio.Nursery

    def __init__(
        self, stream: trio.SocketStream, headers: Mapping[str, str], budget: Budget, ticket: Ticket
    ) -> None:
        """Check the `headers` of a GET request. Raises `HandshakeError`."""
        super().__init__(ticket)
        self._stream, self._socket, self._budget = stream, system_socket(stream), budget
        self._inflater = _Inflater()
        self._acceptance = _acceptance(headers, self._inflater)
        self._protocol = Connection(ConnectionType.SERVER, [self._inflater])
        self._text, self._unsent = bytearray(), bytearray()
        self._drained = trio.Event()
        self._has_turn = False
        self._received_at = trio.current_time()
        self._pinged_at: float | None = None  # Set while the client has sent nothing since.
        self._close_code: int = CloseReason.POLICY_VIOLATION

    @asynccontextmanager
    async def opened(self, received: bytes) -> AsyncIterator[None]:
        """Answer the handshake, and close at the end. `received` was read with the request."""
        self._protocol.receive_data(received)
        async with trio.open_nursery() as self._nursery:
            self._write(self._acceptance)
            yield
            self._nursery.cancel_scope.relative_deadline = CLOSE_SECONDS
            self._write(self._protocol.send(events.CloseConnection(self._close_code)))
            while self._protocol.state is not ConnectionState.CLOSED:
                if not await self._stream.receive_some(READ_BYTES):
                    break
                await self._budget.next_turn()

    @override
    def _buffered_bytes(self) -> int:
        return 2 * (len(self._text) + len(self._inflater.deflated) + len(self._unsent))

    @property
    @override
    def is_behind(self) -> bool:
        """True while the system's buffer has no room for earlier messages."""
        return bool(self._unsent)

    @override
    def send(self, message: Message) -> None:
        """Send a text message, deflated if the client has offered that."""
        if self._inflater.enabled():
            deflated = b"".join(piece.deflated for piece in message)
            self._write(_text_frame(deflated.removesuffix(_FLUSH_MARK), _COMPRESSED))
        else:
            self._write(_text_frame(text_of(message), 0))

    @override
    def probe(self) -> bool:
        """Ping a silent client. TCP would take a quarter of an hour to notice that it has gone."""
        now = trio.current_time()
        if self._pinged_at is not None:
            return now < self._pinged_at + PING_SECONDS
        if now >= self._received_at + PING_SECONDS and self._protocol.state is ConnectionState.OPEN:
            self._pinged_at = now
            self._write(self._protocol.send(events.Ping()))
        return True

    def _write(self, data: bytes) -> None:
        if not self._unsent:
            if self._socket is not None:
                with suppress(OSError):  # `_flush` waits for room, or raises the error.
                    data = data[self._socket.send(data) :]
            if not data:
                return
            self._drained = trio.Event()
            self._nursery.start_soon(self._flush)
        self._unsent += data
        self._hold_buffers()

    async def _flush(self) -> None:
        while data := bytes(self._unsent):
            with trio.fail_after(WRITE_TIMEOUT_SECONDS):
                await self._stream.send_all(data)
            del self._unsent[: len(data)]
        self._hold_buffers()
        self._drained.set()
        self.on_drained()

    @override
    async def receive(self) -> bytes:
        """Return the next text message. A client that does not read is not read either."""
        frames = 0
        while True:
            event = next(self._protocol.events(), None) or await self._read()
            match event:
                case events.TextMessage():
                    self._text += event.data.encode()
                    frames += 1
                case events.Ping():
                    self._write(self._protocol.send(event.response()))
                case events.BytesMessage():
                    raise self._end(CloseReason.UNSUPPORTED_DATA)
                case events.CloseConnection():
                    raise self._end(event.code)
                case _:
                    pass
            size = len(self._text) + len(self._inflater.deflated)
            if size > MESSAGE_BYTES_MAX or frames > FRAMES_MAX:
                raise self._end(CloseReason.MESSAGE_TOO_BIG)
            if size > READ_BYTES:
                self._hold_buffers()
            await self._take_turn()
            if isinstance(event, events.TextMessage) and event.message_finished:
                text, self._text = bytes(self._text), bytearray()
                return text

    async def _read(self) -> events.Event | None:
        """Wait for input and a turn, and return the event that the input completes, if any."""
        if not (data := await self._stream.receive_some(READ_BYTES)):
            raise self._end(CloseReason.GOING_AWAY)
        self._received_at = trio.current_time()
        self._pinged_at = None
        if len(data) < READ_BYTES:  # A long message waits only once.
            await self._budget.wait_for_batch()
        await self._take_turn()
        self._has_turn = True
        self._protocol.receive_data(data)
        return next(self._protocol.events(), None)

    async def _take_turn(self) -> None:
        """Wait for a turn. The first frame of a read uses that of the read."""
        if self._has_turn:
            self._has_turn = False
            return
        if self._unsent:
            await self._drained.wait()
        await self._budget.next_turn()

    def _end(self, code: int) -> trio.EndOfChannel:
        self._close_code = code
        return trio.EndOfChannel()
