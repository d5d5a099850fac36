"""A client's end of the live socket (docs/api.md), without I/O."""

from collections.abc import Iterable, Iterator
from typing import Any

import msgspec
from websockets.client import ClientProtocol
from websockets.extensions.permessage_deflate import ClientPerMessageDeflateFactory
from websockets.frames import Frame, Opcode
from websockets.http11 import Response
from websockets.protocol import State
from websockets.typing import Origin
from websockets.uri import parse_uri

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

    def __init__(
        self, address: str, origin: str = "", headers: Iterable[tuple[str, str]] = ()
    ) -> None:
        """Prepare a socket to the server at `host:port`. The handshake also has `headers`."""
        self._protocol = ClientProtocol(
            parse_uri(f"ws://{address}{LIVE_PATH}"),
            origin=Origin(origin) if origin else None,
            extensions=[ClientPerMessageDeflateFactory()],
            max_size=None,
        )
        request = self._protocol.connect()
        request.headers.update(headers)
        self.handshake, self.is_open = request.serialize(), False
        self._text = bytearray()

    def encode(self, message: Json) -> bytes:
        """Return the bytes to send for a message. Its `bytes` values become base64."""
        if self._protocol.state is not State.OPEN:
            raise RefusedError
        self._protocol.send_text(msgspec.json.encode(message))
        return b"".join(self._protocol.data_to_send())

    def decode(self, data: bytes | bytearray) -> Iterator[Any]:
        """Yield the messages that `data` completes. Raises `RefusedError` at the socket's end."""
        if not data:
            raise RefusedError
        self._protocol.receive_data(data)
        for event in self._protocol.events_received():
            if isinstance(event, Response):
                self.is_open = self._protocol.handshake_exc is None
            elif isinstance(event, Frame) and event.opcode in {Opcode.TEXT, Opcode.CONT}:
                self._text += event.data
                if event.fin:
                    text, self._text = self._text, bytearray()
                    yield msgspec.json.decode(text)
        if self._protocol.close_expected():
            raise RefusedError

    def take_pongs(self) -> bytes:
        """Return the unsent answers to the pings that `decode` has met."""
        return b"".join(self._protocol.data_to_send())


def next_document(document: Json, message: Json) -> Json:
    """Return the table's document after a `table` message."""
    return apply_patch({} if message.get("reset") else document, message["patch"])
