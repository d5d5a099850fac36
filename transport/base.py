"""Shared transport types: the carrier interface, addresses and errors (PROTOCOL 14)."""

import enum
import ipaddress
import socket
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol, override

import trio

RECORD_BYTES_MAX = 65_535
"""Maximum size of a carrier frame, which holds one Noise message (Noise spec, section 3)."""
HOST_CHARS_MAX = 64
BROKER_PATH = "broker"
"""The `PathInfo.name` of a connection through an MQTT broker."""


class LinkFault(enum.StrEnum):
    """Reason why a connection was closed or refused.

    Statistics use the member name, and log lines use the value.
    """

    HALF_OPEN = "handshake timed out"
    HANDSHAKE = (
        "handshake failed: the peer is at a different table, or a message was altered in transit"
    )
    IDENTITY = "invalid identity signature"
    NOT_ON_ROSTER = "identity is not on the roster"
    SELF = "peer has this node's own identity key"
    COPY = "peer is another program with this node's identity key"
    TOO_MANY = "too many connections or half-open handshakes"
    BAD_RECORD = "record was altered, replayed or out of order"
    OVERSIZED = "frame length exceeds the limit"
    IDLE_TIMEOUT = "idle timeout: no data received"
    STALLED = "write timeout: the peer is not reading"
    BROKEN = "connection failed or was lost"
    LOOKUP = "name lookup failed"
    CLOSED = "closed by the peer"
    LOCAL = "closed by this node"
    CRASHED = "handler failed, see the traceback"


class LinkError(Exception):
    """Base class for errors that end a connection. `fault` holds the reason."""

    def __init__(self, fault: LinkFault, detail: str = "") -> None:
        """Store the reason and an optional `detail`, which is appended to the message."""
        super().__init__(f"{fault}: {detail}" if detail else str(fault))
        self.fault = fault
        self.detail = detail


class LinkRefused(LinkError):  # noqa: N818  (the base class has the suffix)
    """The connection attempt or the handshake failed, so no link was established."""


class PortClosed(LinkRefused):
    """The address refused a TCP connection: nothing listens there, or a firewall rejects it."""


class LinkClosed(LinkError):  # noqa: N818  (the base class has the suffix)
    """An established link has closed and can no longer send or receive."""


@dataclass(slots=True)
class Counters:
    """Traffic and error counters since startup, shared by all links of a node."""

    opened: int = 0
    faults: Counter[LinkFault] = field(default_factory=Counter)
    frames_sent: int = 0
    frames_received: int = 0
    bytes_sent: int = 0
    bytes_received: int = 0
    writes: int = 0


class PacketCounts(NamedTuple):
    """The packets of a connection so far. Counts that the transport does not know are 0.

    Attributes:
        sent: The packets to the peer.
        sent_lost: Those that TCP has retransmitted, or an estimate from a UDP peer's reports.
        expected: The packets from the peer, according to their numbers.
        expected_lost: Those that have not arrived.
    """

    sent: int = 0
    sent_lost: int = 0
    expected: int = 0
    expected_lost: int = 0


class PathInfo(NamedTuple):
    """Transport name and quality of a link's network path. Unknown values are 0."""

    name: str
    round_trip: float = 0.0
    """Smoothed round-trip time in seconds."""
    loss: float = 0.0
    """Fraction of sent packets that were retransmitted or lost."""
    datagram_limit: int = 0
    """The UDP payload size in bytes, if the path is known to drop larger datagrams."""
    forwarder: bytes = b""
    """For a forwarded link, the identity key of the first member that forwards it; else empty."""
    starts_over_bluetooth: bool = False
    via: bytes = b""
    """The third party that was asked to carry the link: a member's identity key, or a broker's
    label. It is empty for a direct link.
    """
    packets: PacketCounts = PacketCounts()


class MonitoredPath(Protocol):
    """A connection that reports the quality of its network path.

    A connection that can detect an unresponsive peer overrides `idle_seconds`, `wait_unresponsive`
    and `send_probe`. With their defaults, the peer always appears to be responsive.
    """

    @property
    def path(self) -> PathInfo:
        """The transport name, round-trip time and loss rate of this connection."""
        ...

    @property
    def idle_seconds(self) -> float:
        """Seconds since the last packet from the peer, or 0 if that is not tracked."""
        return 0.0

    async def wait_unresponsive(self) -> None:
        """Wait until the peer stops responding, or forever if that cannot be detected."""
        await trio.sleep_forever()

    def send_probe(self) -> None:
        """Probe the peer now if that is possible, as a last check before it counts as lost."""
        return


class Carrier(MonitoredPath, Protocol):
    """Ordered, unencrypted channel for frames of up to `RECORD_BYTES_MAX` bytes."""

    bytes_received: int
    """The bytes received so far, including those of an incomplete frame."""

    @property
    def remote(self) -> str:
        """The peer's address, or `THROUGH` and the relay or member that carries the link."""
        ...

    async def send_frames(self, frames: Sequence[bytes]) -> None:
        """Send `frames` in one write, after any data left over from `send_nowait`.

        The carrier is unusable if this call is cancelled.

        Raises:
            LinkClosed: The connection is closed or broken.
        """
        ...

    def send_nowait(self, frames: Sequence[bytes]) -> bool:
        """Queue `frames` and send as much as possible without blocking.

        Must not be called while `send_frames` is in progress.

        Returns:
            True if everything was sent. If data remains or the carrier is closed, the result is
            False and the caller must call `send_frames` next, possibly with no frames.
        """
        ...

    async def receive_frames(self) -> list[bytes]:
        """Wait for at least one frame, then return all received frames.

        Raises:
            LinkClosed: The connection is closed or broken.
        """
        ...

    def unread(self, frames: Sequence[bytes]) -> None:
        """Push `frames` back, so that the next `receive_frames` call returns them first."""
        ...

    async def aclose(self) -> None:
        """Close without waiting for the peer, and interrupt a pending `receive_frames` call."""
        ...


class Address(NamedTuple):
    """Network address to listen on or dial: an IP address or host name, and a port."""

    host: str
    port: int

    @property
    def ip(self) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
        """The host as an IP address, or None if it is not one."""
        try:
            return ipaddress.ip_address(self.host)
        except ValueError:
            return None

    @property
    def is_loopback(self) -> bool:
        """True if the host is a loopback IP address or "localhost". No DNS lookup is made."""
        return self.ip.is_loopback if self.ip else self.host == "localhost"

    @property
    def is_name(self) -> bool:
        """True if the host is a name, and not an IP address."""
        return ":" not in self.host and not self.host.replace(".", "").isdigit()

    @property
    def is_wildcard(self) -> bool:
        """True if the host is 0.0.0.0 or ::. Either stands for all IPv4 and IPv6 addresses."""
        return self.ip is not None and self.ip.is_unspecified

    @property
    def is_unicast(self) -> bool:
        """True if this could be the address and port of a single host."""
        return bool(self.port) and not (self.is_wildcard or (self.ip and self.ip.is_multicast))

    @property
    def family(self) -> socket.AddressFamily:
        """The address family of the host. A host name counts as IPv4."""
        return socket.AF_INET6 if ":" in self.host else socket.AF_INET

    @property
    def is_public(self) -> bool:
        """True if remote players can be expected to reach this address.

        A routable IPv6 address is not enough. Most home computers have one, but their routers block
        incoming connections to it, and many remote players have no IPv6.
        """
        return self.is_routable and self.family == socket.AF_INET

    @property
    def is_routable(self) -> bool:
        """True if the host is a globally routable IP address or a host name."""
        return self.ip is None or self.ip.is_global

    @override
    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


THROUGH = "through "
"""The start of `Carrier.remote` if the peer has no address on that path."""


def split_remote(remote: str) -> tuple[str | None, str | None]:
    """Return the log fields `remote` and `via` for a `Carrier.remote`. One of them is None."""
    return (None, remote.removeprefix(THROUGH)) if remote.startswith(THROUGH) else (remote, None)


PACKED_ADDRESS_BYTES = 18


def pack_address(host: str, port: int) -> bytes:
    """Encode an IP address and port in 18 bytes. IPv4 is mapped to IPv6 (RFC 4291)."""
    ip = ipaddress.ip_address(host.partition("%")[0])
    packed = ip.packed if ip.version == 6 else b"\xff\xff".rjust(12, b"\0") + ip.packed
    return packed + port.to_bytes(2, "big")


def unpack_address(data: bytes) -> Address:
    """Decode the 18 bytes produced by `pack_address`."""
    assert len(data) == PACKED_ADDRESS_BYTES, f"packed address has {len(data)} bytes"
    ip = ipaddress.IPv6Address(data[:16])
    return Address(str(ip.ipv4_mapped or ip), int.from_bytes(data[16:], "big"))


def parse_address(text: str) -> Address:
    """Parse `host:port` or `[ipv6]:port`.

    Raises:
        ValueError: `text` has neither form. The message quotes its first 80 characters.
    """
    host, colon, port = text.rpartition(":")
    if not (colon and port.isascii() and port.isdigit() and len(port) <= 5 and int(port) < 65_536):
        raise ValueError(f"{text[:80]!r} is not host:port with a port of 0 to 65535")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
        if not _is_ipv6(host):
            raise ValueError(f"{text[:80]!r} has no IPv6 address in its brackets")
    elif not (0 < len(host) <= HOST_CHARS_MAX and host.isascii() and _is_host_name(host)):
        raise ValueError(f"{text[:80]!r} has no host name or IP address before the port")
    return Address(host, int(port))


def _is_ipv6(host: str) -> bool:
    ip = Address(host, 0).ip  # `ipaddress` accepts any characters in the zone ID.
    return isinstance(ip, ipaddress.IPv6Address) and host.isascii() and host.isprintable()


def _is_host_name(host: str) -> bool:
    return all(char.isalnum() or char in "-._" for char in host)
