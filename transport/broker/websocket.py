"""The client's end of a WebSocket (RFC 6455) to a server that is not trusted.

It calls the parsers of `websockets` one step at a time. The library's `receive_data` would buffer
whole frames, join the chunks of a refusal in quadratic time, and log passwords at the debug level.
"""

from collections.abc import Generator, Iterator, Mapping

import trio
from websockets.client import ClientProtocol
from websockets.exceptions import InvalidMessage
from websockets.frames import Frame, Opcode
from websockets.http11 import Response
from websockets.streams import StreamReader
from websockets.typing import Subprotocol
from websockets.uri import WebSocketURI

from transport.broker.session import BrokerUrl

HEAD_BYTES_MAX = 16 << 10
"""The limit on the status line and the headers of the server's reply."""
_CONTROL_BYTES_MAX = 125
"""Only a data frame can have a longer payload (RFC 6455 5.5)."""


class WebSocketClient:
    """Makes the handshake, and then parses the server's frames without buffering a long one.

    Its methods raise `WebSocketException` if the server breaks the protocol.
    """

    def __init__(self, url: BrokerUrl, subprotocol: str = "") -> None:
        """Prepare a socket to `url`, whose user and password are not sent."""
        self._handshake = ClientProtocol(
            WebSocketURI(url.is_secure, url.host, url.port, url.path, query=""),
            subprotocols=[Subprotocol(subprotocol)] if subprotocol else None,
        )
        self._input, self._long_payload = StreamReader(), bytearray()
        self._frames = self._parse_frames()

    async def request(self, stream: trio.abc.Stream, headers: Mapping[str, str]) -> Response:
        """Send the handshake with further `headers`, and return the reply without its body."""
        request, reader = self._handshake.connect(), self._input
        request.headers.update(headers)
        await stream.send_all(request.serialize())
        # With `proxy`, the parser stops after the headers.
        parser = Response.parse(reader.read_line, reader.read_exact, reader.read_to_eof, proxy=True)
        room = HEAD_BYTES_MAX
        while room:
            if not (data := await stream.receive_some(room)):
                raise trio.BrokenResourceError
            room -= len(data)
            reader.feed_data(data)
            try:
                next(parser)
            except StopIteration as parsed:
                reply: Response = parsed.value
                return reply
            except ValueError, EOFError:
                break
        raise InvalidMessage("the reply is malformed or too long")

    def check(self, reply: Response) -> None:
        """Raise `InvalidHandshake` unless the reply to `request` opens the socket."""
        self._handshake.process_response(reply)

    def feed(self, data: bytes | bytearray) -> Iterator[Frame]:
        """Yield the frames that have arrived. A long payload comes in several binary ones."""
        self._input.feed_data(data)
        while True:
            frame = next(self._frames)
            if self._long_payload:
                part, self._long_payload = self._long_payload, bytearray()
                yield Frame(Opcode.BINARY, part)
            elif frame is not None:
                yield frame
            else:
                return

    def _parse_frames(self) -> Iterator[Frame | None]:
        """Yield each frame, and None whenever the input is used up."""
        while True:
            frame = yield from Frame.parse(self._read_field, mask=False)
            yield frame

    def _read_field(self, size: int) -> Generator[None, None, bytearray]:
        """Return a field of a frame to the parser, but divert a long payload as it arrives."""
        if size <= _CONTROL_BYTES_MAX:
            return (yield from self._input.read_exact(size))
        while size:
            while not self._input.buffer:
                yield
            part = yield from self._input.read_exact(min(size, len(self._input.buffer)))
            self._long_payload += part
            size -= len(part)
        return bytearray()
