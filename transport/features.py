"""The socket features that differ between operating systems.

This is the only module of the package that knows which system it runs on.
"""

import socket
import sys

HAS_BLUEZ = sys.platform == "linux"
"""True if the Bluetooth stack is BlueZ, the only one on which a node can accept connections."""
HAS_CORE_BLUETOOTH = sys.platform == "darwin"
"""True if the Bluetooth stack is Apple's, which keeps dialing until the dial is withdrawn."""
HAS_LOCAL_NETWORK_PERMISSION = sys.platform == "darwin"
"""True if a program needs the user's permission to send to the local network (Apple's TN3179)."""
HAS_REUSEPORT = sys.platform != "win32"
"""True if several UDP sockets can share a port, with predictable delivery.

A datagram then goes to the socket that is connected to its sender, if there is one.
On Windows, it is undefined which of the sockets on a port receives a datagram.
"""
TRUNCATES_DATAGRAMS = sys.platform != "win32"
"""True if receiving a datagram into a buffer that is too short is not an error."""
TCP_INFO: int | None = 11 if sys.platform == "linux" else None
"""Socket option of tcp(7) for `struct tcp_info`. Other systems lack it or use another layout."""


def share_port(udp_socket: socket.socket) -> None:
    """Let other UDP sockets of this user bind the same port, if `HAS_REUSEPORT` is true."""
    if sys.platform != "win32" and HAS_REUSEPORT:
        udp_socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)


def request_called_host(udp_socket: socket.socket) -> None:
    """Make `recvmsg` report the local address of each datagram. Windows has no `recvmsg`."""
    if sys.platform != "win32":
        if udp_socket.family == socket.AF_INET6:
            udp_socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        else:
            udp_socket.setsockopt(socket.IPPROTO_IP, socket.IP_PKTINFO, 1)


def ignore_closing_connections(tcp_socket: socket.socket) -> None:
    """Let `bind` succeed on a port whose old connections are still closing (`SO_REUSEADDR`).

    Binding still fails if another socket listens on the port. Windows behaves this way by default,
    so the option is not set there. On Windows it would allow binding a port that is in use.
    """
    if sys.platform != "win32":
        tcp_socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
