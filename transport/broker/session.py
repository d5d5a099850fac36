"""Broker addresses, and the interface of a connection to a broker (PROTOCOL 14.6).

`mqtt.connect_broker` implements the interface over a network. The simulator has its own version.
"""

import enum
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Protocol, override
from urllib.parse import unquote, urlsplit

from transport.base import Address, parse_address

BROKERS_MAX = 4
"""Maximum number of brokers of a group. A node keeps a connection to each."""
URL_CHARS_MAX = 200
"""Maximum length of a broker's URL, which has to fit into an invite's QR code."""
PAYLOAD_BYTES_MAX = 64 << 10
"""Maximum payload of a publish. A session discards larger ones without buffering them."""


class Obstacle(enum.Enum):
    """The step at which a connection failed before it reached the broker: DNS, proxy or TCP."""

    DNS = enum.auto()
    PROXY = enum.auto()
    PORT = enum.auto()
    """No TCP connection to the broker's port was made. The network or the broker is at fault."""


class BrokerError(Exception):
    """The connection to a broker failed or was lost. The message says why, without the URL."""

    def __init__(self, reason: str, obstacle: Obstacle | None = None) -> None:
        super().__init__(reason)
        self.obstacle = obstacle


# Not a Struct, because `repr` must omit the password.
@dataclass(frozen=True, slots=True)
class BrokerUrl:
    """The address of an MQTT broker's WebSocket endpoint. `str` omits the user and password."""

    host: str
    port: int
    path: str = "/"
    is_secure: bool = True
    user: str = ""
    password: str = field(default="", repr=False)

    @property
    def authority(self) -> str:
        """The host, followed by the port unless that is the default for the scheme."""
        address = str(Address(self.host, self.port))
        return address.removesuffix(":443" if self.is_secure else ":80")

    @override
    def __str__(self) -> str:
        path = "" if self.path == "/" else self.path
        return f"{'wss' if self.is_secure else 'ws'}://{self.authority}{path}"


def parse_broker_url(text: str) -> BrokerUrl:
    """Parse `wss://[user:password@]host[:port][/path]`. A loopback host may also use `ws://`.

    Raises:
        ValueError: `text` has another form, or more than `URL_CHARS_MAX` characters. The message
            quotes it without the user and password.
    """
    if len(text) > URL_CHARS_MAX:
        raise ValueError(
            f"the relay's URL has {len(text)} characters, but the limit is {URL_CHARS_MAX}"
        )
    shown = repr(text.rpartition("@")[2])
    malformed = ValueError(f"{shown} is not a relay's URL; write wss://HOST[:PORT][/PATH]")
    try:
        parts = urlsplit(text)
        is_secure, host = parts.scheme == "wss", parts.hostname or ""
        port = (443 if is_secure else 80) if parts.port is None else parts.port
        address = parse_address(str(Address(host, port)))
        str(address).encode("idna")  # As TLS does for the name. It limits each label.
    except ValueError:
        raise malformed from None
    is_plain = all("!" <= char <= "~" and char not in "?#" for char in text)
    if parts.scheme not in {"ws", "wss"} or not is_plain or port == 0 or "@" in parts.path:
        raise malformed
    if not is_secure and not address.is_loopback:
        raise ValueError(f"{shown} is not encrypted and not on this computer; use wss://")
    user = unquote(parts.username or "")
    password = unquote(parts.password or "") if user else ""
    return BrokerUrl(host, port, parts.path or "/", is_secure, user, password)


class BrokerSession(Protocol):
    """One connection to a broker. Messages are delivered at most once (QoS 0)."""

    async def subscribe(self, topic: str) -> None:
        """Subscribe to `topic`, and wait for the confirmation. Raises `BrokerError`."""
        ...

    def publish(self, topic: str, payload: bytes) -> None:
        """Queue a message. It is dropped if the queue is full or the connection is lost."""
        ...

    async def receive(self) -> tuple[str, bytes]:
        """Return the topic and payload of the next message, which may be this session's own.

        Raises:
            BrokerError: The connection is lost.
        """
        ...


ConnectBroker = Callable[[BrokerUrl], AbstractAsyncContextManager[BrokerSession]]
"""Opens a session. Entering the context raises `BrokerError` if that fails."""
