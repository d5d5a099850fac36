"""Non-blocking UDP sockets.

A datagram that cannot be sent immediately is dropped, just as the network might drop it.
"""

import socket
import sys
from contextlib import suppress

import trio

from transport.udp.congestion import DATAGRAM_BYTES_MAX

SocketAddress = tuple[str, int] | tuple[str, int, int, int]
"""IPv4 or IPv6 address tuple, in the form used by the `socket` module."""
BATCH_DATAGRAMS = 64
RECEIVE_BUFFER_BYTES = 4 << 20
"""Requested kernel receive buffer, for datagrams that arrive while this process is busy.

The kernel may grant less.
"""
_IP_PKTINFO = 26 if sys.platform == "darwin" else 8
"""Socket option of ip(7) for a datagram's local address. `socket` names it from Python 3.12 on."""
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
            local: The address to bind with `SO_REUSEPORT`, or None for an ephemeral port.
            remote: The peer to connect to. The kernel then delivers that peer's datagrams to this
                socket, and not to others on the same port.

        Raises:
            OSError: The socket cannot be created, bound or connected.
        """
        self._socket = socket.socket(family, socket.SOCK_DGRAM)
        self._is_connected = remote is not None
        self.refused = False
        """True once the remote host has reported that the port is closed (ICMP port
        unreachable).
        """
        try:
            self._socket.setblocking(False)
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
            if local is not None:
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
                if family == socket.AF_INET6:
                    self._socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
                    self._socket.setsockopt(
                        socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, remote is None
                    )
                else:
                    self._socket.setsockopt(socket.IPPROTO_IP, _IP_PKTINFO, remote is None)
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
        try:
            for _ in range(BATCH_DATAGRAMS):
                datagrams.append(self._socket.recvfrom(DATAGRAM_BYTES_MAX + 1))  # noqa: PERF401
        except ConnectionRefusedError:
            self.refused = True
        except OSError:
            pass  # No datagram is left, or a transient network error occurred.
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
        address, which is meaningless without its interface.
        """
        calls = []
        with suppress(OSError):  # No datagram is left, or a transient network error occurred.
            for _ in range(BATCH_DATAGRAMS):
                datagram, control, _, source = self._socket.recvmsg(
                    DATAGRAM_BYTES_MAX + 1, _PKTINFO_SPACE_BYTES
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

        The kernel would choose the source address by its routes. A NAT or a firewall in front of
        the caller drops a reply from any address but the one that was called.
        """
        control = []
        if ":" in called_host:
            info = socket.inet_pton(socket.AF_INET6, called_host) + bytes(4)
            control.append((socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, info))
        elif called_host:
            info = bytes(4) + socket.inet_pton(socket.AF_INET, called_host) + bytes(4)
            control.append((socket.IPPROTO_IP, _IP_PKTINFO, info))
        with suppress(OSError):
            self._socket.sendmsg([datagram], control, 0, destination)

    def close(self) -> None:
        """Close the socket and interrupt a pending `wait_readable` call."""
        self.wake()
        self._socket.close()


def is_own_address(family: int, host: str) -> bool:
    """Return True if this computer currently has the IP address `host`."""
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.bind((host, 0))
        return True
    return False


def local_address_for(family: int, destination: SocketAddress) -> str:
    """Return the local IP address currently used to reach `destination`, or "" if none."""
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect(destination)
        return str(probe.getsockname()[0])
    return ""
