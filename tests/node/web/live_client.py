"""A blocking client of the live socket."""

import socket
import time
from collections.abc import Iterator
from itertools import count
from typing import Any, Self
from urllib.parse import urlsplit

from netsim.tiers.node.live_protocol import LiveProtocol, next_document
from node.web.state.patches import Json, assemble
from tests.harness.hangs import TIMEOUT_SECONDS


class LiveClient:
    """A socket to the server of `link`. Its methods raise `RefusedError` once that has ended.

    The `hello` has the token of an owner's link, and the given fields.
    """

    def __init__(self, link: str, *, source: str = "", origin: str = "", **hello: str) -> None:
        url = urlsplit(link)
        self._protocol = LiveProtocol(url.netloc, origin)
        self._socket = socket.create_connection(
            (url.hostname, url.port or 80), TIMEOUT_SECONDS, (source, 0) if source else None
        )
        self._unread: Iterator[Json] = iter(())
        self._document: Json = {}
        self._ids = count(1)
        try:
            self._socket.sendall(self._protocol.handshake)
            while not self._protocol.is_open:
                assert not [*self._protocol.decode(self._socket.recv(1 << 16))]
            self.send(
                {"type": "hello", "token": "" if "=" in url.fragment else url.fragment} | hello
            )
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._socket.close()

    @property
    def state(self) -> Json:
        """The `PageState` after the messages that have been read."""
        return assemble(self._document)

    def send(self, message: Json) -> None:
        self._socket.sendall(self._protocol.encode(message))

    def messages(self, seconds: float = TIMEOUT_SECONDS) -> Iterator[Json]:
        """Yield the node's messages for about `seconds`."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            for message in self._unread:
                if message["type"] == "table":
                    self._document = next_document(self._document, message)
                yield message
            if pongs := self._protocol.take_pongs():
                self._socket.sendall(pongs)
            self._unread = self._protocol.decode(self._socket.recv(1 << 16))

    def next(self, kind: str) -> Json:
        """Skip to the next message of this type, and return it."""
        return next(message for message in self.messages() if message["type"] == kind)

    def call(self, kind: str, **fields: object) -> Any:
        """Make a request, and return its result, or else the whole `error` message."""
        number = next(self._ids)
        self.send({"type": kind, "id": number, **fields})
        answer = next(each for each in self.messages() if each.get("id") in {0, number})
        return answer.get("result", answer)


def call_once(link: str, kind: str, **fields: object) -> Any:
    """Make one request on a socket of its own. See `LiveClient.call`."""
    with LiveClient(link) as client:
        return client.call(kind, **fields)
