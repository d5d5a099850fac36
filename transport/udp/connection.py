"""UDP connections: stateless handshake, address validation and migration (PROTOCOL 14.1).

The listener keeps no state for a client until the client has proven, with a cookie, that it
receives datagrams at its source address. Each accepted connection gets its own socket, so a flood
on the listener's socket cannot crowd out its datagrams. Windows does not allow that, so there all
accepted connections use the listener's socket.
"""

import errno
import hmac
import logging
import os
from collections.abc import Callable
from contextlib import closing
from contextvars import copy_context
from dataclasses import dataclass, field
from functools import partial
from typing import override

import trio

from transport import features
from transport.base import PACKED_ADDRESS_BYTES, Address, PathInfo, pack_address
from transport.dns import look_up
from transport.rate_limit import TokenBucket
from transport.udp import sockets, stun
from transport.udp.path_mtu import DATAGRAM_SIZES
from transport.udp.reliability import ACK_DELAY_SECONDS, PREFIX_BYTES, ReliableStream
from transport.udp.sockets import BATCH_DATAGRAMS, BorrowedSocket, SocketAddress, UdpSocket
from transport.wakeup import next_tick

log = logging.getLogger(__name__)

HELLO, WELCOME, TO_SERVER, TO_CLIENT, RESET, PATH_CHALLENGE, PATH_RESPONSE = (
    bytes((kind,)) for kind in range(1, 8)
)
NONCE_BYTES = COOKIE_BYTES = 8
WELCOME_BYTES = PREFIX_BYTES + PACKED_ADDRESS_BYTES
"""Size of a WELCOME datagram, which is the listener's reply to a client's HELLO.

It includes the client's address as the listener sees it. A HELLO that is shorter than this is
ignored, so the listener cannot be used for amplification.
"""
HELLO_SECONDS = 0.15
"""Interval between HELLO retransmissions."""
HELLO_ATTEMPTS_MAX = 10
"""Maximum number of unanswered HELLOs to one address, which may belong to a third party."""
COOKIE_PERIOD_SECONDS = 60
"""A cookie is valid in the period of this length in which it was issued, and in the next."""
ADDRESS_POLL_SECONDS = 0.5
"""Interval at which a stream checks whether the local IP address has changed.

Path MTU probes are sent at the same interval.
"""
LINGER_SECONDS = 5
"""A closed stream keeps sending its unacknowledged data for up to this long."""
LINGERING_MAX = 64
"""Maximum number of closed streams of a listener that still wait for acknowledgments."""
STRAYS_PER_SECOND = 16
"""Rate limit for datagrams with an unknown connection ID that arrive on a stream's own socket.

That socket shares the listener's port and receives everything that its peer sends there. Such
datagrams are passed to the listener, where each one could open a new stream and socket. The streams
that were opened from one address and port share a limit, so opening more of them does not raise it.
"""
FLOOD_PAUSE_FACTOR = 3
"""The listener's pause after a full batch of datagrams, as a multiple of the batch's duration.

The pause limits the CPU time that a flood can take.
"""


class DatagramStream(trio.abc.AsyncResource):
    """Reliable byte stream to one peer over a UDP socket.

    As with TCP, the reading task takes data from the socket itself. A background task does the work
    that the kernel does for TCP: it retransmits, sends acknowledgments while the reader is busy,
    and detects address changes.
    """

    def __init__(  # noqa: PLR0917  (connection ID, socket, addresses, callbacks)
        self,
        prefix: bytes,
        family: int,
        remote: SocketAddress,
        udp_socket: UdpSocket | BorrowedSocket,
        local: SocketAddress | None = None,
        on_closed: Callable[[], None] = lambda: None,
        on_stray: Callable[[bytes, SocketAddress, str], None] = lambda *_: None,
        called_host: str = "",
    ) -> None:
        """Create the stream and start its background task.

        Args:
            prefix: The type byte and connection ID that start each outgoing datagram.
            family: The address family.
            remote: The peer's address.
            udp_socket: The socket to use. The stream takes ownership of it.
            local: The listener's address, if the stream shares the listener's port.
            on_closed: Called when the background task ends.
            on_stray: Called with received datagrams that have a different connection ID.
            called_host: The local IP address that the peer called and to which `udp_socket` is
                bound, or "" if the kernel chooses the source address.
        """
        self._prefix, self._family, self._socket = prefix, family, udp_socket
        self._incoming_kind = TO_CLIENT if prefix[:1] == TO_SERVER else TO_SERVER
        self._remote = self._first_remote = remote
        self._local, self._on_closed, self._on_stray = local, on_closed, on_stray
        self._reliable = ReliableStream(prefix, trio.current_time())
        self._local_host = sockets.local_address_for(family, remote)
        self._called_host = called_host
        self._secret = os.urandom(16)
        self._is_closed = self._is_broken = self._is_reader_waiting = False
        self._linger_until = 0.0
        self._validated_remote: SocketAddress | None = None
        self._timer = trio.CancelScope()
        self._drained = trio.Event()
        self._unresponsive = trio.Event()
        trio.lowlevel.spawn_system_task(self._run, context=copy_context())

    @property
    def path(self) -> PathInfo:
        """The transport name, smoothed round-trip time, recent loss rate and size limit."""
        stream = self._reliable
        return PathInfo(
            "udp",
            stream.congestion.smoothed_rtt,
            stream.loss_rate,
            stream.mtu.limit,
            packets=stream.loss_counter.counts,
        )

    @property
    def idle_seconds(self) -> float:
        """Seconds since the last valid datagram from the peer."""
        return trio.current_time() - self._reliable.last_received_at

    async def wait_unresponsive(self) -> None:
        """Wait until the peer's response is overdue by more than packet loss can explain."""
        while not self._reliable.is_unresponsive(trio.current_time()):
            if self._unresponsive.is_set():  # Otherwise another task may be waiting for it.
                self._unresponsive = trio.Event()
            await self._unresponsive.wait()

    def send_probe(self) -> None:
        """Probe the peer now, retransmit unacknowledged data, and reset congestion control."""
        now = trio.current_time()
        self._reliable.reset_path(now)
        self._transmit(now)

    # Application interface.

    async def receive_some(self) -> bytes:
        """Wait for data and return it, or return empty bytes at the end of the stream."""
        await trio.lowlevel.checkpoint_if_cancelled()
        while not self._is_closed:
            if data := self._reliable.read(trio.current_time()):
                self._set_timer()
                return data
            if self._reliable.has_ended:
                return b""
            if self._is_broken:
                raise trio.BrokenResourceError("peer timed out or reset the connection")
            self._is_reader_waiting = True
            try:
                await self._socket.wait_readable()
            finally:
                self._is_reader_waiting = False
            self._read_socket()
        raise trio.ClosedResourceError

    async def send_all(self, data: bytes) -> None:
        """Queue `data` for sending, then wait while the send buffer is full."""
        await trio.lowlevel.checkpoint_if_cancelled()
        if not self._is_unwritable:
            self._reliable.write(data)
            self._transmit(trio.current_time())
        while self._reliable.is_full and not self._is_unwritable:
            self._drained = trio.Event()
            await self._drained.wait()
        if self._is_closed:
            raise trio.ClosedResourceError
        if self._is_unwritable:
            raise trio.BrokenResourceError("peer timed out or closed the connection")

    def send_nowait(self, data: bytes) -> bool:
        """Queue `data` and return True, or return False if the stream is full or closed."""
        if self._reliable.is_full or self._is_unwritable:
            return False
        self._reliable.write(data)
        self._transmit(trio.current_time())
        return True

    @override
    async def aclose(self) -> None:
        """Close without waiting. Buffered data is still sent in the background for up to 5 s."""
        if not self._is_closed:
            self._is_closed = True
            now = trio.current_time()
            self._linger_until = now + LINGER_SECONDS
            self._reliable.finish()
            self._transmit(now)
            self._wake_tasks()
        await trio.lowlevel.checkpoint()

    def abort(self) -> None:
        """End the stream immediately, even if the peer has not acknowledged all data."""
        self._is_broken = True
        self._wake_tasks()

    @property
    def is_lingering(self) -> bool:
        """True if the stream is closed but still sending its buffered data."""
        return self._is_closed and not self._is_broken

    @property
    def _is_unwritable(self) -> bool:
        return self._is_closed or self._is_broken or self._reliable.has_ended

    # Network interface.

    def process_datagram(self, datagram: bytes, source: SocketAddress) -> bytes:
        """Process a datagram for this stream. Return the reply to send, or empty bytes for none."""
        kind = datagram[:1]
        if kind == self._incoming_kind:
            self._reliable.receive(datagram, trio.current_time())
            if source != self._remote:
                return PATH_CHALLENGE + self._prefix[1:] + self._cookie(source)
        elif kind == RESET:
            self.abort()
        elif kind == PATH_CHALLENGE:
            return PATH_RESPONSE + datagram[1:]
        elif kind == PATH_RESPONSE and len(datagram) in DATAGRAM_SIZES:
            self._reliable.mtu.on_echo(len(datagram))
        elif kind == PATH_RESPONSE and hmac.compare_digest(
            datagram[PREFIX_BYTES:], self._cookie(source)
        ):
            self._validated_remote = source
            self._wake_tasks()
        return b""

    def receive_forwarded(self, datagram: bytes, source: SocketAddress, called_host: str) -> bytes:
        """Process a datagram for this stream that arrived via the listener, and wake waiting tasks.

        `called_host` is the local IP address to which the datagram was sent, or "" if unknown.

        Returns:
            The reply, or empty bytes for none.
        """
        reply = self.process_datagram(datagram, source)
        if source == self._validated_remote != self._remote:
            self._called_host = called_host
        self._wake_tasks()
        return reply

    def _cookie(self, source: SocketAddress) -> bytes:
        return address_cookie(self._secret, self._prefix[1:], source)

    def _read_socket(self) -> None:
        """Process the datagrams queued on the socket, and send any that are now due."""
        for datagram, source in self._socket.receive():
            if datagram[1:PREFIX_BYTES] != self._prefix[1:]:
                self._on_stray(datagram, source, self._called_host)
            elif reply := self.process_datagram(datagram, source):
                self._socket.send(reply, source)
        now = trio.current_time()
        if now >= self._reliable.deadline:
            self._transmit(now)
        else:
            self._set_timer()
        if not self._reliable.is_full:
            self._drained.set()

    def _transmit(self, now: float) -> None:
        for datagram in self._reliable.datagrams_to_send(now):
            self._socket.send(datagram, self._remote)
        self._set_timer()

    def _set_timer(self) -> None:
        """Set the background task's timer to the stream's next deadline, if that is earlier."""
        if self._reliable.deadline < self._timer.deadline:  # noqa: PLR1730  (setting is costly)
            self._timer.deadline = self._reliable.deadline

    def _wake_tasks(self) -> None:
        """Wake the reader, the writer and the background task after a state change."""
        self._timer.cancel()
        self._drained.set()
        if self._is_reader_waiting:
            self._socket.wake()

    async def _run(self) -> None:
        """Run timers until the stream is closed and flushed, or until the peer is unreachable."""
        poll_at = trio.current_time()
        try:
            while not self._is_done(now := trio.current_time()):
                if now >= poll_at or self._validated_remote is not None:
                    poll_at = next_tick(ADDRESS_POLL_SECONDS)
                    self._migrate(now)
                    for size in self._reliable.probe_sizes(now):
                        probe = (PATH_CHALLENGE + self._prefix[1:]).ljust(size, b"\0")
                        self._socket.send(probe, self._remote)
                wake_at = min(self._reliable.deadline, poll_at)
                if self._reliable.is_unresponsive(now):
                    self._unresponsive.set()
                elif now < self._reliable.unresponsive_at:
                    wake_at = min(wake_at, self._reliable.unresponsive_at)
                if not self._is_reader_waiting:
                    wake_at = min(wake_at, now + ACK_DELAY_SECONDS)
                with trio.CancelScope(deadline=wake_at) as self._timer:
                    await trio.sleep_forever()
                if self._is_reader_waiting:
                    self._transmit(trio.current_time())
                else:
                    self._read_socket()
                    if self._is_closed:
                        self._reliable.read(trio.current_time())
        except Exception:
            # No task awaits this one, and an error here must end only this stream.
            log.exception("UDP stream failed remote=%s", Address(*self._remote[:2]))
        finally:
            self.abort()
            self._socket.close()
            self._on_closed()

    def _is_done(self, now: float) -> bool:
        if self._is_broken or self._reliable.has_timed_out:
            return True
        is_flushed = self._reliable.is_fully_acked or self._reliable.has_ended
        return self._is_closed and (is_flushed or now >= self._linger_until)

    def _migrate(self, now: float) -> None:
        """Switch to a new path if the local or the remote address has changed."""
        # A client falls back to the address that it dialed, which is reachable from other networks.
        fallback = self._first_remote if self._local is None else self._remote
        local_host = sockets.local_address_for(self._family, fallback)
        has_peer_moved = self._validated_remote not in {None, self._remote}
        is_called_host_gone = (
            local_host
            and self._called_host not in {"", local_host}
            and not sockets.is_own_address(self._family, self._called_host)
        )
        if not (has_peer_moved or is_called_host_gone) and local_host in {"", self._local_host}:
            self._validated_remote = None
            return
        if not has_peer_moved:
            self._called_host = ""
        self._remote, self._validated_remote = self._validated_remote or fallback, None
        self._local_host = local_host or self._local_host
        if self._local is not None and features.HAS_REUSEPORT:
            # A connected socket keeps its original addresses, so replace it.
            self._socket.close()
            local = self._called_host or self._local[0], self._local[1]
            try:
                self._socket = sockets.UdpSocket(self._family, local, self._remote)
            except OSError:  # The listener was bound to the old local address only.
                self._is_broken = True
        log.info("link migrated remote=%s local=%s", Address(*self._remote[:2]), self._local_host)
        self._reliable.reset_path(now)


async def connect(address: Address, hellos: int = HELLO_ATTEMPTS_MAX) -> DatagramStream:
    """Open a UDP stream to `address`.

    This sends up to `hellos` HELLO datagrams and waits up to 1.5 s for a reply. One extra HELLO is
    sent from a connected socket, to detect a closed port.

    Raises:
        OSError: The host name does not resolve, the port is closed, or there is no response.
    """
    results = await trio.socket.getaddrinfo(address.host, address.port, type=trio.socket.SOCK_DGRAM)
    family, sockaddr = results[0][0], results[0][4]
    assert isinstance(sockaddr[0], str), "getaddrinfo returned an unsupported address family"
    hello = (HELLO + os.urandom(NONCE_BYTES)).ljust(WELCOME_BYTES, b"\0")
    with closing(sockets.UdpSocket(family, remote=sockaddr)) as probe:
        udp_socket = sockets.UdpSocket(family)
        try:
            probe.send(hello, sockaddr)  # Only a connected socket receives ICMP port unreachable.
            probe.receive()
            for attempt in range(HELLO_ATTEMPTS_MAX):
                if probe.refused:
                    break
                if attempt < hellos:
                    udp_socket.send(hello, sockaddr)
                if (prefix := await _receive_welcome(udp_socket, hello)) is not None:
                    return DatagramStream(prefix, family, sockaddr, udp_socket)
                probe.receive()
        except trio.Cancelled:
            udp_socket.close()
            raise
        udp_socket.close()
        if probe.refused:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "UDP port is closed")
        raise TimeoutError(errno.ETIMEDOUT, "no response to UDP handshake")


async def _receive_welcome(udp_socket: UdpSocket, hello: bytes) -> bytes | None:
    """Wait `HELLO_SECONDS` for the WELCOME that answers `hello`.

    Returns:
        The prefix for the new stream's datagrams, or None on timeout.
    """
    with trio.move_on_after(HELLO_SECONDS):
        while True:
            await udp_socket.wait_readable()
            for datagram, _ in udp_socket.receive():
                if len(datagram) == WELCOME_BYTES and datagram[:9] == WELCOME + hello[1:9]:
                    return TO_SERVER + datagram[1:PREFIX_BYTES]
    return None


@dataclass(slots=True, eq=False)
class _PendingHello:
    """HELLO sent from the listener's socket that is waiting for its WELCOME."""

    welcome: bytes = b""
    answered: trio.Event = field(default_factory=trio.Event)


@dataclass(slots=True)
class _PendingBinding:
    """A STUN request that waits for the response of `server`."""

    server: Address
    mapped: Address | None = None
    answered: trio.Event = field(default_factory=trio.Event)


class UdpListener:
    """UDP listener that keeps no state for a client until its source address is validated.

    It can also dial from its own port, which enables NAT hole punching. Most NATs map a local port
    to the same external address for all destinations, and accept datagrams from addresses that the
    port has sent to. Two nodes behind such NATs can connect if both send from their listening
    ports.
    """

    def __init__(
        self, bound: Address, on_accept: Callable[[DatagramStream, SocketAddress], None]
    ) -> None:
        """Bind the UDP port that has the same number as the TCP listener's port.

        Args:
            bound: The address of the TCP listener.
            on_accept: Called with each new incoming stream and its source address.

        Raises:
            OSError: The port cannot be bound.
        """
        self.family = bound.family
        self._local: SocketAddress = (bound.host, bound.port)
        self._socket = sockets.UdpSocket(self.family, self._local)
        self._on_accept = on_accept
        self._secret = os.urandom(16)
        self._streams: dict[bytes, DatagramStream] = {}
        self._pending_hellos: dict[bytes, _PendingHello] = {}
        self._stun_servers: dict[Address, Address] = {}
        self._pending_bindings: dict[bytes, _PendingBinding] = {}
        self._stray_limits: dict[bytes, tuple[SocketAddress, TokenBucket]] = {}
        self._has_stopped = False

    async def serve(self) -> None:
        """Answer handshakes and accept streams until cancelled."""
        try:
            while True:
                await self._socket.wait_readable()
                started_at = trio.current_time()
                datagrams = self._socket.receive_calls()
                for datagram, source, called_host in datagrams:
                    self._handle_datagram(datagram, source, called_host)
                if len(datagrams) == BATCH_DATAGRAMS:
                    await trio.sleep(FLOOD_PAUSE_FACTOR * (trio.current_time() - started_at))
        finally:
            self._has_stopped = True
            self._socket.close()

    async def probe(self, address: SocketAddress) -> bytes:
        """Send HELLO datagrams to `address` for up to 1.5 s.

        This also makes a NAT in front of this node accept incoming datagrams from `address`.

        Returns:
            The WELCOME, which ends with this node's observed address, or empty bytes on timeout.
        """
        nonce = os.urandom(NONCE_BYTES)
        pending = self._pending_hellos[nonce] = _PendingHello()
        try:
            for _ in range(HELLO_ATTEMPTS_MAX):
                self._socket.send((HELLO + nonce).ljust(WELCOME_BYTES, b"\0"), address)
                with trio.move_on_after(HELLO_SECONDS):
                    await pending.answered.wait()
                    break
        finally:
            del self._pending_hellos[nonce]
        return pending.welcome

    async def query_stun(self, server: Address) -> stun.Binding | None:
        """Ask a STUN server at which address it sees the listening port.

        The server's IP address is cached until it stops responding, because a DNS lookup can take
        longer than a peer waits during hole punching.

        Returns:
            None if `stun.ATTEMPTS_MAX` requests get no valid response.

        Raises:
            NameLookupError: No address of the server was found in this listener's family.
        """
        found = self._stun_servers.get(server) or (await look_up(server, self.family))[0]
        self._stun_servers[server], transaction = found, os.urandom(stun.TRANSACTION_BYTES)
        pending = self._pending_bindings[transaction] = _PendingBinding(found)
        try:
            for _ in range(stun.ATTEMPTS_MAX):
                self._socket.send(stun.binding_request(transaction), found)
                with trio.move_on_after(stun.RETRANSMIT_SECONDS):
                    await pending.answered.wait()
                if pending.mapped is not None:
                    return stun.Binding(found, pending.mapped)
        finally:
            del self._pending_bindings[transaction]
        self._stun_servers.pop(server, None)
        return None

    def _receive_stun(self, transaction: bytes, datagram: bytes, source: SocketAddress) -> None:
        """Store the address from the first valid STUN response to a pending request.

        A response is ignored unless it comes from the server to which the request was sent.
        """
        pending = self._pending_bindings.get(transaction)
        if pending is None or pending.mapped is not None or pending.server != source[:2]:
            return
        mapped = stun.parse_mapped_address(datagram)
        if mapped is not None and mapped.family == self.family:
            pending.mapped = mapped
            pending.answered.set()

    async def dial(self, address: SocketAddress) -> DatagramStream | None:
        """Open a stream from the listening port to an address that has answered a probe.

        Returns:
            The stream, or None if the peer does not respond or the stream cannot be created.
        """
        welcome = await self.probe(address)
        return (
            self._create_stream(TO_SERVER + welcome[1:PREFIX_BYTES], address) if welcome else None
        )

    def _handle_stray(
        self, limit: TokenBucket, datagram: bytes, source: SocketAddress, called_host: str
    ) -> None:
        """Handle a datagram that arrived on a stream's socket but does not belong to that stream.

        The streams' sockets share the listener's port, so they can receive such datagrams. A stream
        may call this after the listener has closed. Datagrams that belong to no known stream are
        rate-limited.
        """
        if datagram[1:PREFIX_BYTES] not in self._streams:
            now_ms = round(trio.current_time() * 1_000)
            if self._has_stopped or limit.take(1, now_ms):
                return
        self._handle_datagram(datagram, source, called_host)

    def _handle_datagram(self, datagram: bytes, source: SocketAddress, called_host: str) -> None:
        # A STUN response starts with the same byte as a HELLO, so it must be recognized first.
        if transaction := stun.response_transaction(datagram):
            self._receive_stun(transaction, datagram, source)
        elif reply := self._process_datagram(datagram, source, called_host):
            self._socket.reply(reply, source, called_host)

    def _process_datagram(
        self, datagram: bytes, source: SocketAddress, called_host: str = ""
    ) -> bytes:
        """Process a datagram and return the reply, or empty bytes for none.

        `called_host` is the local IP address to which the datagram was sent, or "" if unknown.
        A reply is never longer than the request, which prevents amplification attacks.
        """
        kind, connection_id = datagram[:1], datagram[1:PREFIX_BYTES]
        nonce = connection_id[:NONCE_BYTES]
        if kind == HELLO and len(datagram) >= WELCOME_BYTES:
            return WELCOME + nonce + self._cookie(nonce, source, 0) + pack_address(*source[:2])
        if kind == WELCOME and len(datagram) == WELCOME_BYTES and nonce in self._pending_hellos:
            self._pending_hellos[nonce].welcome = datagram
            self._pending_hellos[nonce].answered.set()
            return b""
        if (stream := self._streams.get(connection_id)) is not None:
            return stream.receive_forwarded(datagram, source, called_host)
        if kind != TO_SERVER or len(connection_id) < NONCE_BYTES + COOKIE_BYTES:
            return b""
        cookie = connection_id[NONCE_BYTES:]
        if not any(hmac.compare_digest(cookie, self._cookie(nonce, source, age)) for age in (0, 1)):
            return RESET + connection_id
        self._accept(datagram, source, called_host)
        return b""

    def _cookie(self, nonce: bytes, source: SocketAddress, age: int) -> bytes:
        period = int(trio.current_time() // COOKIE_PERIOD_SECONDS) - age
        return address_cookie(self._secret, nonce + period.to_bytes(8, "big", signed=True), source)

    def _accept(self, datagram: bytes, source: SocketAddress, called_host: str) -> None:
        lingering = [candidate for candidate in self._streams.values() if candidate.is_lingering]
        if len(lingering) >= LINGERING_MAX:
            lingering[0].abort()
        stream = self._create_stream(TO_CLIENT + datagram[1:PREFIX_BYTES], source, called_host)
        if stream is not None:
            stream.receive_forwarded(datagram, source, called_host)
            self._on_accept(stream, source)

    def _create_stream(
        self, prefix: bytes, remote: SocketAddress, called_host: str = ""
    ) -> DatagramStream | None:
        """Create a stream to `remote` on the listening port, with its own socket if possible.

        `called_host` is the local IP address to which the peer sent its datagram, or "" if unknown.

        Returns:
            The stream, or None if no socket can be opened or the connection ID is already in use.
            The latter can happen because a dialed peer may reply with an ID that this listener
            issued.
        """
        connection_id = prefix[1:]
        if connection_id in self._streams:
            return None
        local = called_host or self._local[0], self._local[1]
        try:
            udp_socket = (
                sockets.UdpSocket(self.family, local, remote)
                if features.HAS_REUSEPORT
                else BorrowedSocket(self._socket)
            )
        except OSError as error:
            log.warning(
                "cannot open a socket for a UDP stream remote=%s reason=%s",
                Address(*remote[:2]),
                error.strerror,
            )
            return None

        limits = dict(self._stray_limits.values())
        limit = limits.get(remote) or TokenBucket(STRAYS_PER_SECOND, STRAYS_PER_SECOND)
        self._stray_limits[connection_id] = remote, limit

        def unregister() -> None:
            del self._streams[connection_id], self._stray_limits[connection_id]

        stream = self._streams[connection_id] = DatagramStream(
            prefix, self.family, remote, udp_socket, self._local,
            unregister, partial(self._handle_stray, limit), called_host,
        )  # fmt: skip
        return stream


def address_cookie(secret: bytes, context: bytes, address: SocketAddress) -> bytes:
    """Return an HMAC cookie for `address`. A peer echoes it to prove that it receives there."""
    message = context + f"{address[0]} {address[1]}".encode()
    return hmac.digest(secret, message, "sha256")[:COOKIE_BYTES]
