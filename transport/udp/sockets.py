"""UDP sockets that never wait: what cannot go out now is lost, as it may be anywhere on the way."""

import socket
from contextlib import suppress

import trio

from transport.udp.congestion import DATAGRAM_BYTES_MAX

Place = tuple[str, int] | tuple[str, int, int, int]
"""Where a datagram comes from or goes, as the system writes it."""
BATCH_DATAGRAMS = 64
BUFFER_BYTES = 4 << 20
"""Asked of the system for what arrives while this process does something else; it may give less."""


class UdpSocket:
    """One socket, by itself on a free port, or on a given one and for one other end alone."""

    def __init__(self, family: int, own: Place | None = None, other: Place | None = None) -> None:
        """Take `own`, beside others for whom it is `other` that counts; raises `OSError`."""
        self._socket = socket.socket(family, socket.SOCK_DGRAM)
        self._is_for_one = other is not None
        self.refused = False
        """Whether the computer at the other end has said that nobody listens there."""
        try:
            self._socket.setblocking(False)
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
            if own is not None:
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
                if family == socket.AF_INET6:
                    self._socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
                self._socket.bind(own)
            if other is not None:
                self._socket.connect(other)
        except OSError:
            self._socket.close()
            raise

    async def readable(self) -> None:
        """Wait until something has arrived, or `wake` or `close` is called."""
        with suppress(trio.ClosedResourceError):
            await trio.lowlevel.wait_readable(self._socket)

    def wake(self) -> None:
        """Let whoever waits look round."""
        trio.lowlevel.notify_closing(self._socket)

    def receive(self) -> list[tuple[bytes, Place]]:
        """Return what has arrived, up to 64 datagrams; longer ones than ours are cut."""
        arrived = []
        try:
            for _ in range(BATCH_DATAGRAMS):
                arrived.append(self._socket.recvfrom(DATAGRAM_BYTES_MAX + 1))  # noqa: PERF401
        except ConnectionRefusedError:
            self.refused = True
        except OSError:
            pass  # nothing is left, or the road has trouble that datagrams may have
        return arrived

    def send(self, datagram: bytes, to: Place) -> None:
        """Send if that goes at once."""
        with suppress(OSError):
            if self._is_for_one:
                self._socket.send(datagram)
            else:
                self._socket.sendto(datagram, to)

    def close(self) -> None:
        """Give the port back."""
        self.wake()
        self._socket.close()


def home(family: int, to: Place) -> str:
    """Return the address that this computer has towards another by now, "" if it is in no network."""
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect(to)
        return str(probe.getsockname()[0])
    return ""
