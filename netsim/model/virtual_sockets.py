"""Simulated TCP and UDP sockets on top of the network model, for running the real transport code.

Each host has one IP address, which can change, and a loopback address that leads to itself.

Stream data is split into segments, and the network model decides when each one arrives. A segment
on a cut link waits until the link heals, as if TCP retransmitted it. A corrupted segment is
delivered, so the link's cipher must detect it. A datagram can be lost, duplicated or reordered. A
corrupted datagram is dropped, as if its checksum had failed.

All events happen in virtual time and in a deterministic order. Between nodes, a network may carry
only streams or only datagrams, and the nodes must discover which. Phones always use streams. These
are not encrypted, so their segments are never corrupted: TCP's checksum would have them sent again.
"""

# Trio's sockets accept more argument types than these.
# mypy: disable-error-code="override"
# ruff: noqa: SLF001
# The two ends of a connection access each other's private state.

import errno
import heapq
import math
import socket as real
from collections import deque
from collections.abc import Callable, Container, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from hashlib import blake2b
from itertools import count
from typing import Literal, Self, override
from unittest.mock import patch

import trio

from netsim.model.alarm import Alarm
from netsim.model.distributions import US_PER_S
from netsim.model.nat import NatKind, NatModel
from netsim.model.network_model import Integrity, NetworkModel
from netsim.model.process import true_time
from transport import features
from transport.udp import sockets as udp
from transport.udp.sockets import BATCH_DATAGRAMS, SocketAddress

HOST: ContextVar[int] = ContextVar("host")
"""The index of the host to which the current task belongs."""
SEGMENT_BYTES = 16 << 10
BUFFER_BYTES = 256 << 10
"""The maximum number of bytes in flight in one direction. A writer blocks at this limit."""
PORT = 7777
LOOPBACK = "127.0.0.1"
WILDCARD = "0.0.0.0"  # noqa: S104  (only simulated sockets are bound to it)
FIRST_EPHEMERAL_PORT = 50_000
"""The first port that is assigned to a socket that does not request a specific one."""
DUMMY_FILENO = 1_000_000
"""A file descriptor that is never open. Direct I/O on it fails, so callers fall back to trio."""


def address_of(host: int) -> str:
    """Return the IP address of a host index."""
    return f"10.0.{host // 250}.{host % 250 + 1}"


def host_at(address: str) -> int:
    """Return the host index of an IP address."""
    _, _, high, low = address.split(".")
    return int(high) * 250 + int(low) - 1


class VirtualNetwork(trio.abc.SocketFactory):
    """A trio socket factory that connects simulated hosts and delivers the data in flight."""

    def __init__(
        self,
        model: NetworkModel,
        *,
        protocols: Container[Literal["tcp", "udp"]] = ("tcp",),
        routers: Sequence[NatKind] = (),
        phones: Container[int] = (),
    ) -> None:
        """Create a network without connections.

        Args:
            model: Decides the delay and loss of each segment or datagram.
            protocols: The protocols that work between nodes.
            routers: The type of each host's NAT, which applies to datagrams.
            phones: The hosts that run a browser instead of a node.
        """
        self.model = model
        self.routers = NatModel(routers)
        self.protocols, self.phones = protocols, phones
        self.bound: dict[SocketAddress, list[VirtualUdpSocket]] = {}
        self.digest = blake2b(digest_size=16)
        self.segments = 0
        self.listeners: dict[tuple[int, int], VirtualSocket] = {}
        """The listening TCP sockets, by host and port."""
        self.open: list[VirtualSocket] = []
        self.unplugged: set[int] = set()
        """The hosts that have left the network permanently. Nothing passes to or from them."""
        self.on_message: Callable[[int], None] = lambda _sender: None
        """Called just before a segment with data leaves one computer for another."""
        self.moved: dict[int, str] = {}
        """The new address of each host that has left `address_of`, or "" while it has none.

        Nothing passes any longer on a TCP connection from or to the old address.
        """
        self._heap: list[tuple[int, int, Callable[[], None]]] = []
        self._sequence = 0
        self._alarm = Alarm()
        self._waiting_segments: dict[tuple[int, int, VirtualSocket], list[Callable[[], None]]] = {}

    @property
    def now_us(self) -> int:
        """The current virtual time in microseconds."""
        return round(true_time() * US_PER_S)

    def current_address(self, host: int) -> str:
        """Return the IP address that `host` has now, or "" if it has none."""
        return self.moved.get(host, address_of(host))

    def current_host(self, address: str) -> int | None:
        """Return the host that has an IP address now, or None if its host has moved away."""
        for host, new_address in self.moved.items():
            if new_address == address:
                return host
        return None if (host := host_at(address)) in self.moved else host

    @override
    def socket(self, family: int = 0, type: int = 0, proto: int = 0) -> VirtualSocket:
        """Create a TCP socket on the host of the current task. Hosts have no IPv6."""
        if family == real.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "this simulated network does not carry IPv6")
        return VirtualSocket(self, HOST.get())

    def at(self, when_us: int, callback: Callable[[], None]) -> None:
        """Schedule `callback` for the virtual time `when_us`."""
        self._sequence += 1
        heapq.heappush(self._heap, (when_us, self._sequence, callback))
        self._alarm.ring()

    async def run(self) -> None:
        """Run the scheduled deliveries until cancelled."""
        while True:
            now_us = self.now_us
            while self._heap and self._heap[0][0] <= now_us:
                heapq.heappop(self._heap)[2]()
            self._alarm = Alarm()
            await self._alarm.wait(self._heap[0][0] / US_PER_S if self._heap else math.inf)

    def send_segment(
        self, a: int, b: int, stream: VirtualSocket, data: bytes, arrive: Callable[[bytes], None]
    ) -> None:
        """Send a segment from host `a` to host `b`, after any waiting segments of its stream."""
        if a in self.unplugged or b in self.unplugged or stream._has_lost_address:
            return
        self.segments += 1
        now_us = self.now_us
        self.digest.update(f"{now_us} {a} {b} {len(data)} ".encode() + data)

        resend = partial(self.send_segment, a, b, stream, data, arrive)

        flow = (a, b, stream)
        is_checked = a in self.phones or b in self.phones
        if data and not (is_checked or (a, b) in self.model.blocked):
            self.on_message(a)
        if (a, b) in self.model.blocked or flow in self._waiting_segments:
            self._waiting_segments.setdefault(flow, []).append(resend)
            return
        deliveries = self.model.submit(now_us, a, b, len(data), is_stream=True)
        if deliveries is None:  # TCP retransmits it, and later segments wait behind it
            self._waiting_segments[flow] = [resend]
            self.at(now_us + self.model.retry_us(), lambda: self._release(flow))
            return
        for at_us, integrity in deliveries:
            self.at(at_us, partial(arrive, data if is_checked else integrity.apply_to(data)))

    def send_datagram(self, datagram: bytes, source: SocketAddress, to: SocketAddress) -> None:
        """Send a datagram through the NATs and the network model, which may drop it."""
        self.segments += 1
        a = host_at(source[0])
        is_loopback = to[0] == LOOPBACK
        b = a if is_loopback else self.current_host(to[0])
        source = LOOPBACK if is_loopback else self.current_address(a), source[1]
        if b is None or not source[0] or a in self.unplugged or b in self.unplugged:
            return
        if is_loopback or b in self.moved:  # A socket stays bound under its host's first address.
            to = address_of(b), to[1]
        now_us = self.now_us
        self.digest.update(f"{now_us} {a} {b} {len(datagram)} ".encode() + datagram)
        observed = self.routers.translate_outbound(a, source, to)

        def arrive() -> None:
            destination = self.routers.translate_inbound(b, observed, to)
            sockets = [] if destination is None else self.bound.get(destination, [])
            for endpoint in sorted(sockets, key=lambda endpoint: endpoint.remote is None):
                if endpoint.remote in {None, observed}:
                    endpoint.deliver(datagram, observed)
                    return

        for at_us, integrity in self.model.submit(now_us, a, b, len(datagram)) or ():
            if integrity is Integrity.INTACT:
                self.at(at_us, arrive)

    @contextmanager
    def patch_udp(self) -> Iterator[None]:
        """Make the transport open virtual UDP sockets instead of real ones within this context."""

        def open_socket(
            family: int, local: SocketAddress | None = None, remote: SocketAddress | None = None
        ) -> object:
            if "udp" not in self.protocols or family == real.AF_INET6:
                raise OSError(errno.ENETUNREACH, "this simulated network does not carry UDP")
            return VirtualUdpSocket(self, HOST.get(), local, remote)

        with (
            patch.object(udp, "UdpSocket", open_socket),
            patch.object(udp, "local_address_for", lambda *_: self.current_address(HOST.get())),
            patch.object(features, "HAS_REUSEPORT", True),  # as on Linux
        ):
            yield

    def heal_links(self, pairs: Sequence[tuple[int, int]]) -> None:
        """Undo one cut of each link, and send the waiting segments of the links that reopen."""
        for a, b in self.model.unblock(pairs):
            for flow in [flow for flow in self._waiting_segments if flow[:2] == (a, b)]:
                self._release(flow)

    def _release(self, flow: tuple[int, int, VirtualSocket]) -> None:
        for resend in self._waiting_segments.pop(flow, []):
            resend()

    def discard_unsent(self, host: int) -> None:
        """Drop the segments that still wait at `host`. The caller then closes its sockets."""
        for flow in [flow for flow in self._waiting_segments if flow[0] == host]:
            del self._waiting_segments[flow]

    def reset_connections(self, hosts: Sequence[int]) -> int:
        """Reset all TCP connections of `hosts`, and return the number of connections."""
        endpoints = [
            endpoint
            for endpoint in self.open
            if endpoint.host in hosts
            or (endpoint._peer is not None and endpoint._peer.host in hosts)
        ]
        for endpoint in endpoints:
            endpoint.reset()
        return len(endpoints) // 2

    def kill(self, host: int) -> None:
        """Simulate a process crash: close the host's TCP sockets and unbind its UDP ports."""
        for endpoint in [*self.listeners.values(), *self.open]:
            if endpoint.host == host:
                endpoint.close()
        for address in [address for address in self.bound if address[0] == address_of(host)]:
            del self.bound[address]


class VirtualSocket(trio.socket.SocketType):
    """A simulated TCP socket: either one end of a connection or a listener."""

    def __init__(self, network: VirtualNetwork, host: int) -> None:
        """Create an unconnected socket on `host`."""
        super().__init__()
        self.host = host
        self._network = network
        self._peer: VirtualSocket | None = None
        self._ip, self._port = network.current_address(host), PORT
        self._closed = False
        self._received = bytearray()
        self._error: OSError | None = None
        self._eof = False
        self._accept_queue: deque[VirtualSocket] = deque()
        self._changed: trio.Event | None = None  # It exists only while a task waits for it.
        self._bytes_in_flight = 0

    # The socket methods that trio's streams and listeners use.

    type = real.SOCK_STREAM
    family = real.AF_INET
    did_shutdown_SHUT_WR = False  # noqa: N815  (half-closed connections are not simulated)

    @override
    def __enter__(self) -> Self:
        """Return the socket, which is closed on exit."""
        return self

    @override
    def __exit__(self, *_error: object) -> None:
        """Close the socket."""
        self.close()

    @override
    def fileno(self) -> int:
        """Return a dummy file descriptor, or -1 after `close`, as trio's streams expect."""
        return -1 if self._closed else DUMMY_FILENO

    @override
    def setsockopt(self, *_args: object) -> None:
        """Accept and ignore any socket option."""

    @override
    def getsockopt(self, *args: object) -> int:
        """Return 1 for any integer option. Options with a buffer, such as TCP_INFO, raise."""
        if len(args) > 2:
            raise OSError(errno.ENOPROTOOPT, "no such option")
        return 1

    @override
    async def bind(self, address: tuple[str, int]) -> None:
        """Bind to the port in `address`, or to a free one, on all addresses of the host."""
        if address[0] in {LOOPBACK, WILDCARD}:
            self._ip = address[0]
        taken = self._network.listeners
        free = (port for port in count(FIRST_EPHEMERAL_PORT) if (self.host, port) not in taken)
        self._port = address[1] or next(free)

    def _use_loopback_for(self, address: tuple[str, int]) -> None:
        if address[0] == LOOPBACK:
            self._ip = LOOPBACK

    @property
    def _has_lost_address(self) -> bool:
        """True if the host of either end no longer has the address of this connection."""
        network = self._network
        return bool(network.moved) and any(
            end is not None and end._ip not in {LOOPBACK, network.current_address(end.host)}
            for end in (self, self._peer)
        )

    @override
    def listen(self, backlog: int = 0) -> None:
        """Accept connections on the bound port. Raises `OSError` if another socket does."""
        if self._network.listeners.setdefault((self.host, self._port), self) is not self:
            raise OSError(errno.EADDRINUSE, "Address already in use")

    @override
    def getsockname(self) -> tuple[str, int]:
        """Return the local address."""
        return self._ip, self._port

    @override
    def getpeername(self) -> tuple[str, int]:
        """Return the remote address."""
        if self._peer is None:
            raise OSError(errno.ENOTCONN, "not connected")
        return self._peer.getsockname()

    def _notify(self) -> None:
        if self._changed is not None:
            self._changed.set()
            self._changed = None

    async def _wait_until(self, ready: Callable[[], bool]) -> None:
        await trio.lowlevel.checkpoint()
        while not ready():
            if self._closed:
                raise OSError(errno.EBADF, "closed")
            if self._error is not None:
                raise self._error
            self._changed = trio.Event() if self._changed is None else self._changed
            await self._changed.wait()

    @override
    async def accept(self) -> tuple[VirtualSocket, object]:
        """Wait for an incoming connection, which may have been reset since. It has no address."""
        await self._wait_until(lambda: bool(self._accept_queue))
        return self._accept_queue.popleft(), None

    @override
    async def connect(self, address: tuple[str, int]) -> None:
        """Connect to a listener in one round trip. This blocks while nobody answers."""
        self._use_loopback_for(address)
        network = self._network
        target = self.host if address[0] == LOOPBACK else network.current_host(address[0])
        if target is None or not self._ip:
            await trio.sleep_forever()
        if "tcp" not in network.protocols and self.host not in network.phones:
            raise ConnectionRefusedError(
                errno.ECONNREFUSED, "this simulated network does not carry TCP"
            )
        responses: list[VirtualSocket | None] = []

        def on_request(_data: bytes) -> None:
            listener = network.listeners.get((target, address[1]))
            accepted: VirtualSocket | None = None
            if listener is not None and not self._closed:
                accepted = VirtualSocket(network, target)
                accepted._peer, accepted._port = self, listener._port
                accepted._use_loopback_for(address)
                self._peer = accepted  # From now on, a reset or a close reaches both ends.
                network.open += accepted, self
                listener._accept_queue.append(accepted)
                listener._notify()
            network.send_segment(target, self.host, self, b"", lambda _data: on_response(accepted))

        def on_response(accepted: VirtualSocket | None) -> None:
            responses.append(accepted)
            self._notify()

        self._port = 40_000 + network.segments % 20_000
        network.send_segment(self.host, target, self, b"", on_request)
        await self._wait_until(lambda: bool(responses))
        if responses[0] is None:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "connection refused")

    @override
    async def send(self, data: bytes | memoryview) -> int:
        """Wait for buffer space, send at most one segment, and return the number of bytes sent."""
        await self._wait_until(lambda: self._bytes_in_flight < BUFFER_BYTES)
        peer = self._peer
        if self._closed or peer is None:
            raise OSError(errno.EBADF, "closed")
        segment = bytes(data[:SEGMENT_BYTES])
        self._bytes_in_flight += len(segment)

        def arrive(data: bytes) -> None:
            self._bytes_in_flight -= len(data)
            self._notify()
            if not peer._closed:
                peer._received += data
                peer._notify()

        self._network.send_segment(self.host, peer.host, self, segment, arrive)
        return len(segment)

    @override
    async def recv(self, size: int) -> bytes:
        """Wait for data, and return up to `size` bytes. Return b"" at the end of the stream."""
        await self._wait_until(lambda: bool(self._received) or self._eof)
        data = bytes(self._received[:size])
        del self._received[:size]
        return data

    @override
    async def wait_writable(self) -> None:
        """Wait until the send buffer has space."""
        await self._wait_until(lambda: self._bytes_in_flight < BUFFER_BYTES)

    @override
    def shutdown(self, how: int) -> None:
        """Do nothing, because half-closed connections are not simulated."""

    def reset(self) -> None:
        """Reset this end of the connection, which immediately wakes blocked readers and writers."""
        if self in self._network.open:
            self._network.open.remove(self)
        self._error = ConnectionResetError(errno.ECONNRESET, "reset")
        self._peer = None
        self._notify()

    @override
    def close(self) -> None:
        """Close the socket. The peer sees the end of the stream after all data in flight."""
        if self._closed:
            return
        self._closed = True
        network, peer = self._network, self._peer
        if self in network.open:
            network.open.remove(self)
        if network.listeners.get((self.host, self._port)) is self:
            del network.listeners[self.host, self._port]
        for unaccepted in self._accept_queue:
            unaccepted.close()
        self._notify()

        def on_eof(_data: bytes) -> None:
            if peer is not None and not peer._closed:
                peer._eof = True
                peer._notify()

        if peer is not None:
            network.send_segment(self.host, peer.host, self, b"", on_eof)


class VirtualUdpSocket:
    """A simulated replacement for `transport.udp.sockets.UdpSocket`."""

    def __init__(
        self,
        network: VirtualNetwork,
        host: int,
        local: SocketAddress | None,
        remote: SocketAddress | None,
    ) -> None:
        """Bind to the port of `local`, or to a free port. If `remote` is given, connect to it."""
        port = local[1] if local is not None else FIRST_EPHEMERAL_PORT + network.segments % 10_000
        while local is None and (address_of(host), port) in network.bound:
            port += 1
        self.remote = remote
        self.refused = False
        self._network, self._address = network, (address_of(host), port)
        self._arrived: list[tuple[bytes, SocketAddress]] = []
        self._changed = trio.Event()
        network.bound.setdefault(self._address, []).append(self)

    async def wait_readable(self) -> None:
        """Wait until a datagram is available, or until `wake` or `close` is called."""
        await trio.lowlevel.checkpoint()
        if not self._arrived and self in self._network.bound.get(self._address, []):
            self._changed = trio.Event()
            await self._changed.wait()

    def wake(self) -> None:
        """Wake the task that is waiting in `wait_readable`."""
        self._changed.set()

    def deliver(self, datagram: bytes, source: SocketAddress) -> None:
        """Queue an incoming datagram."""
        self._arrived.append((datagram, source))
        self._changed.set()

    def receive(self) -> list[tuple[bytes, SocketAddress]]:
        """Remove and return up to one batch of received (datagram, source) pairs."""
        batch = self._arrived[:BATCH_DATAGRAMS]
        del self._arrived[:BATCH_DATAGRAMS]
        return batch

    def send(self, datagram: bytes, to: SocketAddress) -> None:
        """Send a datagram, unless the socket is closed or its host has crashed."""
        if self in self._network.bound.get(self._address, []):
            self._network.send_datagram(datagram, self._address, self.remote or to)

    def receive_calls(self) -> list[tuple[bytes, SocketAddress, str]]:
        """Return what `receive` does, with each datagram's local destination address added.

        That address is always "", because a simulated host has only one.
        """
        return [(datagram, source, "") for datagram, source in self.receive()]

    def reply(self, datagram: bytes, to: SocketAddress, _called_host: str) -> None:
        """Send a datagram from the host's only address."""
        self.send(datagram, to)

    def close(self) -> None:
        """Release the port and wake any waiting task."""
        sockets = self._network.bound.get(self._address, [])
        if self in sockets:
            sockets.remove(self)
        self.wake()
