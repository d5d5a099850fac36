"""A client's end of the live socket (docs/api.md), without I/O."""

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
from wsproto import ConnectionType, WSConnection, events
from wsproto.connection import ConnectionState
from wsproto.extensions import PerMessageDeflate

from node.web.api.routes import LIVE_PATH
from node.web.state.patches import Json, apply_patch


class RefusedError(Exception):
    """A request has no result. `code` is that of the error, or "" if the node gave none."""

    def __init__(self, code: str = "") -> None:
        """Create the error."""
        super().__init__(code)
        self.code = code


class LiveProtocol:
    """Turns messages into bytes and back, with compression as in a browser.

    Attributes:
        handshake: The bytes to send first.
        is_open: True once the node has accepted them.
    """

    def __init__(self, address: str, headers: Sequence[tuple[bytes, bytes]] = ()) -> None:
        """Prepare a socket to the server at `host:port`."""
        self._connection, self._text = WSConnection(ConnectionType.CLIENT), ""
        request = events.Request(address, LIVE_PATH, [PerMessageDeflate()], [*headers])
        self.handshake, self.is_open = self._connection.send(request), False
        self._pongs = b""

    def encode(self, message: Json) -> bytes:
        """Return the frame of a message. Its `bytes` values become base64."""
        if self._connection.state is not ConnectionState.OPEN:
            raise RefusedError
        return self._connection.send(events.TextMessage(msgspec.json.encode(message).decode()))

    def decode(self, data: bytes | bytearray) -> Iterator[Any]:
        """Yield the messages that `data` completes. Raises `RefusedError` at the socket's end."""
        if not data:
            raise RefusedError
        self._connection.receive_data(bytes(data))
        for event in self._connection.events():
            if isinstance(event, events.AcceptConnection):
                self.is_open = True
            elif isinstance(event, events.TextMessage):
                self._text += event.data
                if event.message_finished:
                    text, self._text = self._text, ""
                    yield msgspec.json.decode(text)
            elif isinstance(event, events.Ping):
                self._pongs += self._connection.send(event.response())
            else:
                raise RefusedError

    def take_pongs(self) -> bytes:
        """Return the answers to the pings that `decode` has met since the last call."""
        pongs, self._pongs = self._pongs, b""
        return pongs


def next_document(document: Json, message: Json) -> Json:
    """Return the table's document after a `table` message."""
    return apply_patch({} if message.get("reset") else document, message["patch"])
