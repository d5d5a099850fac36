"""Non-blocking UDP sockets.

A datagram that cannot be sent immediately is dropped, just as the network might drop it.
"""

import socket
from contextlib import suppress

import trio

from transport import features
from transport.forking import keep_from_forks
from transport.udp.congestion import DATAGRAM_BYTES_MAX

SocketAddress = tuple[str, int] | tuple[str, int, int, int]
"""IPv4 or IPv6 address tuple, in the form used by the `socket` module."""
BATCH_DATAGRAMS = 64
RECEIVE_BUFFER_BYTES = 4 << 20
"""Requested kernel receive buffer, for datagrams that arrive while this process is busy.

Linux may grant less. macOS may refuse the request, and the socket then keeps its default.
"""
_READ_BYTES = DATAGRAM_BYTES_MAX + 1 if features.TRUNCATES_DATAGRAMS else 1 << 16
"""Size of the buffer into which one datagram is received.

On Windows it fits any datagram, because Windows raises an error instead of truncating a datagram
that is too long for the buffer.
"""
_PKTINFO_SPACE_BYTES = 64
"""Buffer size for one control message with an `in_pktinfo` or an `in6_pktinfo`."""


class UdpSocket:
    """Non-blocking UDP socket, optionally bound to a shared port and connected to one peer."""

    def __init__(
        self, family: int, local: SocketAddress | None = None, remote: SocketAddress | None = None
    ) -> None:
        """Open the socket.

        Args:
            family: The address family.
            local: The address to bind with `features.share_port`, or None for an ephemeral port.
            remote: The peer to connect to. The kernel then delivers that peer's datagrams to this
                socket, and not to others on the same port.

        Raises:
            OSError: The socket cannot be created, bound or connected.
        """
        self._socket = keep_from_forks(socket.socket(family, socket.SOCK_DGRAM))
        self._is_connected = remote is not None
        self.refused = False
        """True once the remote host has reported that the port is closed (ICMP port
        unreachable).
        """
        try:
            self._socket.setblocking(False)
            with suppress(OSError):
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
            if local is not None:
                features.share_port(self._socket)
                if family == socket.AF_INET6:
                    self._socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
                if remote is None:
                    features.request_called_host(self._socket)
                self._socket.bind(local)
            if remote is not None:
                self._socket.connect(remote)
        except OSError:
            self._socket.close()
            raise

    async def wait_readable(self) -> None:
        """Wait until a datagram arrives, or until `wake` or `close` is called."""
        with suppress(trio.ClosedResourceError):
            await trio.lowlevel.wait_readable(self._socket)

    def wake(self) -> None:
        """Interrupt a pending `wait_readable` call."""
        trio.lowlevel.notify_closing(self._socket)

    def receive(self) -> list[tuple[bytes, SocketAddress]]:
        """Return up to 64 received datagrams with their source addresses, without blocking.

        Oversized datagrams are truncated to `DATAGRAM_BYTES_MAX + 1` bytes.
        """
        datagrams = []
        for _ in range(BATCH_DATAGRAMS):
            try:
                datagram, source = self._socket.recvfrom(_READ_BYTES)
            except ConnectionRefusedError, ConnectionResetError:
                # Windows reports a closed port as a reset, even on a socket that is not connected.
                self.refused = self._is_connected
            except OSError:
                break  # No datagram is left, or a transient network error occurred.
            else:
                datagrams.append((datagram[: DATAGRAM_BYTES_MAX + 1], source))
        return datagrams

    def send(self, datagram: bytes, destination: SocketAddress) -> None:
        """Send `datagram`, or drop it if the call would block or fails."""
        with suppress(OSError):
            if self._is_connected:
                self._socket.send(datagram)
            else:
                self._socket.sendto(datagram, destination)

    def receive_calls(self) -> list[tuple[bytes, SocketAddress, str]]:
        """Like `receive`, but add the local IP address to which each datagram was sent.

        The socket must be bound and not connected. The address is "" if it is a link-local IPv6
        address, which is meaningless without its interface, or if the system does not report it.
        """
        if not hasattr(self._socket, "recvmsg"):
            return [(datagram, source, "") for datagram, source in self.receive()]
        calls = []
        with suppress(OSError):  # No datagram is left, or a transient network error occurred.
            for _ in range(BATCH_DATAGRAMS):
                datagram, control, _, source = self._socket.recvmsg(
                    _READ_BYTES, _PKTINFO_SPACE_BYTES
                )
                called_host = ""
                for level, _, info in control:
                    if level == socket.IPPROTO_IP:
                        called_host = socket.inet_ntop(socket.AF_INET, info[8:12])
                    elif not info.startswith(b"\xfe\x80"):
                        called_host = socket.inet_ntop(socket.AF_INET6, info[:16])
                calls.append((datagram, source, called_host))
        return calls

    def reply(self, datagram: bytes, destination: SocketAddress, called_host: str) -> None:
        """Like `send`, but from the local IP address `called_host`, unless that is "".

        `called_host` is the address to which the peer sent its request. By default, the kernel
        chooses the source address from its routing table. A NAT or a firewall in front of the peer
        would drop a reply that came from a different address.
        """
        if not (called_host and hasattr(self._socket, "sendmsg")):
            self.send(datagram, destination)
            return
        if ":" in called_host:
            info = socket.inet_pton(socket.AF_INET6, called_host) + bytes(4)
            control = socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, info
        else:
            info = bytes(4) + socket.inet_pton(socket.AF_INET, called_host) + bytes(4)
            control = socket.IPPROTO_IP, socket.IP_PKTINFO, info
        with suppress(OSError):
            self._socket.sendmsg([datagram], [control], 0, destination)

    def close(self) -> None:
        """Close the socket and interrupt a pending `wait_readable` call."""
        self.wake()
        self._socket.close()


class BorrowedSocket:
    """Stand-in for a stream's own socket, on systems where sockets cannot share a port.

    It sends through the listener's socket, and receives nothing. The listener receives the stream's
    datagrams and passes them to the stream.
    """

    def __init__(self, owner: UdpSocket) -> None:
        """Send through `owner`, which stays open when this object is closed."""
        self.send = owner.send
        self._woken = trio.Event()

    async def wait_readable(self) -> None:
        """Wait until `wake` or `close` is called, because this socket never receives datagrams."""
        self._woken = trio.Event()
        await self._woken.wait()

    def wake(self) -> None:
        """Interrupt a pending `wait_readable` call."""
        self._woken.set()

    def receive(self) -> list[tuple[bytes, SocketAddress]]:
        """Return an empty list, because the listener receives this stream's datagrams."""
        return []

    close = wake


def is_own_address(family: int, host: str) -> bool:
    """Return True if this computer currently has the IP address `host`."""
    # The probe is a TCP socket, because Wine lets a UDP socket bind to any IPv4 address.
    with suppress(OSError), socket.socket(family, socket.SOCK_STREAM) as probe:
        probe.bind((host, 0))
        return True
    return False


def local_address_for(family: int, destination: SocketAddress) -> str:
    """Return the local IP address currently used to reach `destination`, or "" if none."""
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect(destination)
        return str(probe.getsockname()[0])
    return ""
