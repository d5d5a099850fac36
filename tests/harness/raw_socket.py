"""The bytes that a client sends on a live socket, for clients that must be cheap or hostile."""

import struct
import zlib
from collections.abc import Mapping

import msgspec

from node.web.api.routes import LIVE_PATH

FINAL, DEFLATED, CONTINUATION, TEXT, BINARY, CLOSE, PING = 0x80, 0x40, 0, 1, 2, 8, 9
"""The parts of a frame's first byte (RFC 6455 5.2)."""
OFFERS_DEFLATE = "Sec-WebSocket-Extensions: permessage-deflate\r\n"


def handshake(host: str, headers: str = "") -> bytes:
    """Return the request that opens a socket, with further header lines."""
    return (
        f"GET {LIVE_PATH} HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
        f"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {'A' * 22}==\r\n{headers}\r\n"
    ).encode()


def frame(payload: bytes, first: int = FINAL | TEXT) -> bytes:
    """Return a frame whose mask changes nothing."""
    if (size := len(payload)) < 126:
        return struct.pack(">BB4x", first, 0x80 | size) + payload
    if size < 1 << 16:
        return struct.pack(">BBH4x", first, 0xFE, size) + payload
    return struct.pack(">BBQ4x", first, 0xFF, size) + payload


def deflate(text: bytes) -> bytes:
    """Return the payload of a compressed message."""
    compressor = zlib.compressobj(wbits=-zlib.MAX_WBITS)
    return (compressor.compress(text) + compressor.flush(zlib.Z_SYNC_FLUSH))[:-4]


def opening(host: str, hello: Mapping[str, str], headers: str = "") -> bytes:
    """Return the handshake, and a `hello` with these fields."""
    return handshake(host, headers) + frame(msgspec.json.encode({"type": "hello", **hello}))


def request(kind: str, **fields: object) -> bytes:
    """Return the frame of a request."""
    return frame(msgspec.json.encode({"type": kind, "id": 1} | fields))
