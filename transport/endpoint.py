"""Dial and accept authenticated links over TCP and UDP (PROTOCOL 14).

`dial` opens an outgoing link. `LinkListener` accepts incoming links and limits the number of
unfinished handshakes, so unauthenticated clients cannot lock members out.
"""

import errno
import ipaddress
import logging
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial

import msgspec
import trio

from transport.accepting import BatchListener
from transport.base import (
    PACKED_ADDRESS_BYTES,
    Address,
    Carrier,
    Counters,
    LinkError,
    LinkFault,
    LinkRefused,
    PortClosed,
    split_remote,
    unpack_address,
)
from transport.dns import NameLookupError, look_up
from transport.link import Credentials, Link, open_link
from transport.stream_carrier import StreamCarrier
from transport.udp.connection import HELLO_ATTEMPTS_MAX, DatagramStream, UdpListener, connect
from transport.udp.sockets import SocketAddress

log = logging.getLogger(__name__)

DIAL_TIMEOUT_SECONDS = 5
NEXT_ADDRESS_SECONDS = 0.5
"""Delay before a peer's next address is dialed too. It is enough for a handshake on a LAN."""
UNVERIFIED_TIMEOUT_SECONDS = 3
UNVERIFIED_HELLOS = 2
"""How many UDP HELLOs are sent to an address at which the peer has never answered.

One extra HELLO is sent to detect a closed port, and the dial ends after
`UNVERIFIED_TIMEOUT_SECONDS`. Such an address thus receives at most 3 UDP HELLOs and 3 TCP SYNs per
dial.
"""
HEAD_START_SECONDS = 0.25
"""How long a dial tries only UDP before it also tries TCP. The first to connect is used."""
UDP_GRACE_SECONDS = 1
"""How long a dial keeps trying UDP after the TCP attempt has failed."""
STUN_GRACE_SECONDS = 0.1
"""Wait after the first STUN response, so that both an IPv4 and an IPv6 answer can arrive."""
TCP_SEGMENT_BYTES_MAX = 512
"""TCP segment size outside loopback. With headers, it fits into a packet of 576 bytes.

The size is small because a TCP connection hangs if the path silently drops large segments, and a
program cannot make TCP probe for a smaller size. The listener announces this size, so it applies in
both directions.
"""
NON_MEMBER_LINKS_MAX = 32
"""Maximum number of open links to non-members. Links to members do not count.

At the limit, a new link evicts one that has not sent any frame.
"""
HALF_OPEN_MAX = 64
HALF_OPEN_PER_NETWORK_MAX = 16
"""Maximum number of unfinished handshakes from one source network.

The limit allows all nodes of a table to dial from one machine at the same time.
"""
BLUETOOTH_NETWORK = "bluetooth"
"""Pseudo source network under which all incoming Bluetooth connections are counted."""
BROKER_NETWORK = "broker"
"""Name that stands in for the source network of a handshake that arrives through a broker.

Unfinished handshakes are limited per source network. All non-members share this name, and so one
limit. A member's identity key is appended to the name, so each member has its own limit.
"""


async def dial(
    address: Address,
    credentials: Credentials,
    prologue: bytes,
    roster: Callable[[bytes], bool],
    counters: Counters,
    *,
    is_trusted: bool = True,
) -> Link:
    """Connect to `address` and return an authenticated link.

    After the lookup of a name, connecting times out after 5 s and the handshake after 10 s. If
    `is_trusted` is False, the address may belong to an uninvolved host, so the attempt sends fewer
    packets and ends sooner. The other arguments are as in `open_link`.

    Raises:
        LinkRefused: The lookup, the connection attempt or the handshake failed.
    """
    connect_to = partial(_connect_fastest, remote=str(address), is_trusted=is_trusted)
    if address.is_name:
        try:
            carrier = await dial_first(await look_up(address), connect_to)
        except NameLookupError as error:
            raise LinkRefused(LinkFault.LOOKUP, str(error)) from None
    else:
        carrier = await connect_to(address)
    return await open_link(carrier, credentials, prologue, roster, counters, initiator=True)


async def dial_first[T, C: Link | StreamCarrier | trio.SocketStream](
    addresses: Sequence[T], dial_one: Callable[[T], Awaitable[C]]
) -> C:
    """Dial several addresses of one peer, and return the first connection that opens.

    The attempts overlap, as in RFC 8305, because some of a computer's addresses are silent from
    any given network. Each starts when the previous one fails or has had `NEXT_ADDRESS_SECONDS`.

    Raises:
        LinkRefused: All attempts failed. This is the error of the last one to fail.
    """
    links: list[C] = []
    refusal = LinkRefused(LinkFault.BROKEN, "no address was given")

    async def attempt(address: T, failed: trio.Event) -> None:
        nonlocal refusal
        try:
            links.append(await dial_one(address))
            attempts.cancel_scope.cancel()
        except LinkRefused as error:
            refusal = error
            failed.set()

    try:
        async with trio.open_nursery() as attempts:
            for address in addresses:
                failed = trio.Event()
                attempts.start_soon(attempt, address, failed)
                with trio.move_on_after(NEXT_ADDRESS_SECONDS):
                    await failed.wait()
        if not links:
            raise refusal
        return links.pop(0)
    finally:
        with trio.CancelScope(shield=True):
            for redundant in links:
                await redundant.aclose()


async def _connect_fastest(address: Address, *, remote: str, is_trusted: bool) -> StreamCarrier:
    """Race a UDP and a TCP connection attempt, and return the first that succeeds.

    UDP gets a head start, because it copes better with packet loss and address changes. Neither
    occurs on loopback, so TCP is preferred there for its lower CPU cost.

    Raises:
        LinkRefused: Both attempts failed or timed out. It is a `PortClosed` if TCP was refused.
    """
    carriers: list[StreamCarrier] = []
    tcp_errors: list[Exception] = []
    tcp_failed, udp_failed = trio.Event(), trio.Event()
    tcp_first = address.is_loopback
    timeout = DIAL_TIMEOUT_SECONDS if is_trusted else UNVERIFIED_TIMEOUT_SECONDS

    async def try_tcp() -> None:
        if not tcp_first:
            with trio.move_on_after(HEAD_START_SECONDS):
                await udp_failed.wait()
        try:
            on_connected(await trio.open_tcp_stream(address.host, address.port))
        except (OSError, UnicodeError) as error:  # UnicodeError: the host name is invalid for DNS.
            tcp_errors.append(error)
            tcp_failed.set()
            attempts.cancel_scope.deadline = trio.current_time() + UDP_GRACE_SECONDS

    async def try_udp() -> None:
        if tcp_first:
            await tcp_failed.wait()  # Loopback loses no packets, so TCP fails quickly.
        try:
            stream = await connect(address, HELLO_ATTEMPTS_MAX if is_trusted else UNVERIFIED_HELLOS)
        except OSError, UnicodeError:
            udp_failed.set()
            return
        try:
            if tcp_first:  # A peer that has just started listening opened its TCP port first.
                with suppress(OSError):
                    on_connected(await trio.open_tcp_stream(address.host, address.port))
        finally:
            on_connected(stream)

    def on_connected(stream: trio.SocketStream | DatagramStream) -> None:
        carriers.append(StreamCarrier(stream, remote))
        attempts.cancel_scope.cancel()

    try:
        with trio.move_on_after(timeout):
            async with trio.open_nursery() as attempts:
                attempts.start_soon(try_tcp)
                attempts.start_soon(try_udp)
        if carriers:
            return carriers.pop(0)
    finally:  # Also after a cancellation. No other task will close these carriers.
        with trio.CancelScope(shield=True):
            for redundant in carriers:
                await redundant.aclose()
    reason = tcp_errors[0] if tcp_errors else f"no response within {timeout} s"
    # trio reports the attempts at a host's addresses as the cause of one error.
    causes = tcp_errors[0].__cause__ if tcp_errors else None
    is_closed = isinstance(causes, ExceptionGroup) and causes.subgroup(ConnectionRefusedError)
    raise (PortClosed if is_closed else LinkRefused)(LinkFault.BROKEN, f"{remote}: {reason}")


async def _open_tcp_listeners(address: Address) -> list[trio.SocketListener]:
    """Listen on `address`. A wildcard covers IPv4 and, if available, IPv6 on the same port.

    Raises:
        OSError: The port cannot be bound.
    """
    if not address.is_wildcard:
        return await trio.open_tcp_listeners(address.port, host=address.host)
    (ipv4,) = await trio.open_tcp_listeners(address.port, host="0.0.0.0")  # noqa: S104  (a wildcard was requested)
    try:
        return [ipv4, *await trio.open_tcp_listeners(ipv4.socket.getsockname()[1], host="::")]
    except BaseException as error:
        if isinstance(error, OSError) and error.errno != errno.EADDRINUSE:
            return [ipv4]  # This computer has no IPv6.
        ipv4.socket.close()
        raise


class _HalfOpen(msgspec.Struct, frozen=True):
    """Incoming connection whose handshake has not completed."""

    network: str
    scope: trio.CancelScope


class LinkListener:
    """Listener that accepts incoming links and passes each one to a handler.

    When a limit on unfinished handshakes is reached, a new connection evicts an older
    unauthenticated one. A flood of unauthenticated connections therefore cannot keep a member out
    for longer than a handshake takes.
    """

    def __init__(  # noqa: PLR0917  (the arguments of `open_link`, plus two callbacks)
        self,
        credentials: Credentials,
        prologue: bytes,
        roster: Callable[[bytes], bool],
        counters: Counters,
        handler: Callable[[Link], Awaitable[None]],
        is_member: Callable[[bytes], bool] = lambda _: False,
    ) -> None:
        """Create a listener. Call `serve` to start it.

        Args:
            credentials: This node's keys.
            prologue: The Noise prologue that peers must use.
            roster: Returns True if a peer's authenticated identity key may connect.
            counters: Updated by all handshakes and links.
            handler: Called with each new link. The link is closed when the handler returns.
            is_member: Returns True for identity keys that are exempt from `NON_MEMBER_LINKS_MAX`.
                The number of members is already bounded.
        """
        self.identity = credentials.identity
        self._credentials, self._prologue, self._roster = credentials, prologue, roster
        self._counters = counters
        self._handler = handler
        self._is_member = is_member
        self._non_member_links: dict[Link, trio.CancelScope] = {}  # Oldest first.
        self._half_open: dict[StreamCarrier, _HalfOpen] = {}  # Oldest first.
        self._member_hosts: dict[bytes, str] = {}  # Most recent source host of each member.
        self._udp_listeners: dict[int, UdpListener] = {}  # By address family.

    async def serve(
        self,
        address: Address,
        task_status: trio.TaskStatus[list[Address]] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Accept TCP and UDP connections on `address` until cancelled.

        The bound addresses are reported through `task_status`. If the UDP port is unavailable, the
        listener logs a warning and uses only TCP.

        Raises:
            OSError: The TCP port cannot be bound.
        """
        listeners = await _open_tcp_listeners(address)
        bound = [Address(*listener.socket.getsockname()[:2]) for listener in listeners]
        for listener in () if address.is_loopback else listeners:
            with suppress(OSError):  # Not every system has this option.
                listener.socket.setsockopt(
                    socket.IPPROTO_TCP, socket.TCP_MAXSEG, TCP_SEGMENT_BYTES_MAX
                )
        async with trio.open_nursery() as nursery:

            def accept_udp(stream: DatagramStream, source: SocketAddress) -> None:
                remote = str(Address(*source[:2]))
                nursery.start_soon(self._handle, StreamCarrier(stream, remote), source[0])

            for bound_address in bound:
                try:
                    udp_listener = UdpListener(bound_address, accept_udp)
                except OSError as error:
                    log.warning(
                        "cannot listen on UDP, using TCP only address=%s reason=%s",
                        bound_address,
                        error.strerror,
                    )
                else:
                    self._udp_listeners[udp_listener.family] = udp_listener
                    nursery.start_soon(udp_listener.serve)
            batched = [BatchListener(each, room=self._room_for_handshakes) for each in listeners]
            await nursery.start(trio.serve_listeners, self._accept_tcp, batched)
            task_status.started(bound)

    async def open_link(
        self, carrier: Carrier, roster: Callable[[bytes], bool], *, initiator: bool
    ) -> Link:
        """Call `transport.link.open_link` with this listener's keys, prologue and counters."""
        return await open_link(
            carrier, self._credentials, self._prologue, roster, self._counters, initiator=initiator
        )

    async def discover_address(self, addresses: Sequence[Address]) -> tuple[Address, ...]:
        """Probe `addresses` over UDP and return this node's address as observed by each.

        This takes at most 1.5 s. The probes also make a NAT in front of this node accept incoming
        datagrams from those addresses.
        """
        observed: dict[Address, None] = {}

        async def probe(address: Address) -> None:
            for udp_listener, sockaddr in await self._resolve(address):
                if welcome := await udp_listener.probe(sockaddr):
                    observed[unpack_address(welcome[-PACKED_ADDRESS_BYTES:])] = None

        async with trio.open_nursery() as nursery:
            for address in addresses:
                nursery.start_soon(probe, address)
        return tuple(observed)

    async def query_stun(self, servers: Sequence[Address]) -> tuple[Address, ...]:
        """Return the listening port's address as STUN servers see it, at most one for each family.

        All servers are queried at once, so one that is down causes no delay.
        """
        mapped: dict[int, Address] = {}

        async def query(udp_listener: UdpListener, server: Address) -> None:
            with suppress(NameLookupError):
                if (binding := await udp_listener.query_stun(server)) is not None:
                    if not mapped:
                        queries.cancel_scope.deadline = trio.current_time() + STUN_GRACE_SECONDS
                    mapped.setdefault(udp_listener.family, binding.mapped)

        async with trio.open_nursery() as queries:
            for udp_listener in self._udp_listeners.values():
                for server in servers:
                    queries.start_soon(query, udp_listener, server)
        return tuple(mapped.values())

    async def dial_through_nat(
        self, addresses: Sequence[Address], roster: Callable[[bytes], bool]
    ) -> Link:
        """Dial a peer behind a NAT by UDP hole punching (PROTOCOL 14.3).

        The peer must be probing this node at the same time.

        Args:
            addresses: The peer's candidate addresses. The first one that responds is used.
            roster: Returns True if the peer's authenticated identity key is the expected one.

        Raises:
            LinkRefused: No address responded, or the handshake failed.
        """
        responders: list[tuple[UdpListener, SocketAddress]] = []

        async def probe(address: Address) -> None:
            for udp_listener, sockaddr in await self._resolve(address):
                if await udp_listener.probe(sockaddr):
                    responders.append((udp_listener, sockaddr))
                    attempts.cancel_scope.cancel()

        async with trio.open_nursery() as attempts:
            for address in addresses:
                attempts.start_soon(probe, address)
        for udp_listener, sockaddr in responders[:1]:
            if (stream := await udp_listener.dial(sockaddr)) is not None:
                carrier = StreamCarrier(stream, str(Address(*sockaddr[:2])))
                return await self.open_link(carrier, roster, initiator=True)
        raise LinkRefused(
            LinkFault.BROKEN,
            f"hole punching failed: {' or '.join(map(str, addresses)) or 'no address was given'}",
        )

    async def _resolve(self, address: Address) -> list[tuple[UdpListener, SocketAddress]]:
        """Resolve `address` and pair the result with the UDP listener for its address family.

        The list is empty if resolution fails or there is no such listener.
        """
        try:
            results = await trio.socket.getaddrinfo(*address, type=trio.socket.SOCK_DGRAM)
        except OSError:
            return []
        family, sockaddr = results[0][0], results[0][4]
        assert isinstance(sockaddr[0], str), "getaddrinfo returned an unsupported address family"
        return [(self._udp_listeners[family], sockaddr)] if family in self._udp_listeners else []

    async def accept_bluetooth(self, carrier: StreamCarrier) -> None:
        """Handle an incoming Bluetooth connection until it closes."""
        await self._handle(carrier, BLUETOOTH_NETWORK)

    async def accept_brokered(self, carrier: StreamCarrier, caller: bytes) -> None:
        """Handle an incoming connection through an MQTT broker until it closes.

        `caller` is the identity key of the dialing node, whose signature has been verified.
        """
        suffix = f" {caller.hex()}" if self._is_member(caller) else ""
        await self._handle(carrier, BROKER_NETWORK + suffix)

    def _room_for_handshakes(self) -> int:
        """Return how many connections fit without an eviction.

        A batch that evicted would do so before a member's first message is read.
        """
        return HALF_OPEN_PER_NETWORK_MAX - len(self._half_open)

    async def _accept_tcp(self, stream: trio.SocketStream) -> None:
        try:
            host, port = stream.socket.getpeername()[:2]
        except OSError:  # The peer disconnected before the connection was accepted.
            await trio.aclose_forcefully(stream)
            return
        await self._handle(StreamCarrier(stream, str(Address(host, port))), host)

    async def _handle(self, carrier: StreamCarrier, host: str) -> None:
        """Handle one incoming connection until it closes. Only cancellation propagates."""
        try:
            link = await self._handshake(carrier, host)
            if link is None or not self._make_room_for(link.peer):
                self._counters.faults[LinkFault.TOO_MANY] += 1
                log.warning(
                    "link refused remote=%s via=%s reason=%s",
                    *split_remote(carrier.remote),
                    LinkFault.TOO_MANY,
                )
            else:
                await self._run_handler(link, host)
        except* LinkError as errors:
            log.debug(
                "connection closed remote=%s via=%s reason=%s",
                *split_remote(carrier.remote),
                errors.exceptions[0],
            )
        except* Exception:
            # An error in one connection's handler must not stop the node.
            self._counters.faults[LinkFault.CRASHED] += 1
            log.exception(
                "connection handler failed remote=%s via=%s", *split_remote(carrier.remote)
            )
        finally:
            await carrier.aclose()

    async def _handshake(self, carrier: StreamCarrier, host: str) -> Link | None:
        """Run the responder's handshake. Return None if a newer connection evicted this one."""
        is_pseudo = host.startswith((BLUETOOTH_NETWORK, BROKER_NETWORK))
        network = host if is_pseudo or host in self._member_hosts.values() else network_prefix(host)
        self._evict_half_open(network)
        with trio.CancelScope() as scope:
            self._half_open[carrier] = _HalfOpen(network, scope)
            try:
                return await self.open_link(carrier, self._roster, initiator=False)
            finally:
                self._half_open.pop(carrier, None)
        return None

    def _evict_half_open(self, network: str) -> None:
        """Evict one unfinished handshake if a new one from `network` would exceed a limit.

        The victim comes from `network` if that is at its limit, and otherwise from the network with
        the most handshakes. It is the oldest connection that has sent no data, or else the oldest.
        """
        counts = Counter(entry.network for entry in self._half_open.values())
        if counts[network] < HALF_OPEN_PER_NETWORK_MAX:
            if counts.total() < HALF_OPEN_MAX:
                return
            ((network, _),) = counts.most_common(1)
        candidates = [each for each, entry in self._half_open.items() if entry.network == network]
        victim = min(candidates, key=lambda carrier: carrier.bytes_received > 0)
        self._half_open.pop(victim).scope.cancel()

    def _make_room_for(self, identity: bytes) -> bool:
        """Return True if `identity` may open a link, evicting another link at the link limit.

        Members are always accepted. At the limit for non-members, the oldest link that has not sent
        any frame is closed to make room.
        """
        if self._is_member(identity) or len(self._non_member_links) < NON_MEMBER_LINKS_MAX:
            return True
        unused_link = next((link for link in self._non_member_links if not link.has_received), None)
        if unused_link is not None:
            self._non_member_links.pop(unused_link).cancel()
        return unused_link is not None

    async def _run_handler(self, link: Link, host: str) -> None:
        """Run the handler for a newly established link.

        If the peer is a table member, its network address `host` is remembered. Its next connection
        from there then has its own limit on unfinished handshakes, instead of sharing one with the
        other addresses of its subnet.
        """
        if self._is_member(link.peer):
            self._member_hosts[link.peer] = host
            await self._handler(link)
            return
        with trio.CancelScope() as scope:
            self._non_member_links[link] = scope
            try:
                await self._handler(link)
            finally:
                self._non_member_links.pop(link, None)


def network_prefix(host: str) -> str:
    """Return the /24 or /64 prefix of `host`, since one attacker may control a whole prefix."""
    address = ipaddress.ip_address(host.partition("%")[0])
    return str(
        ipaddress.ip_network(f"{address}/{24 if address.version == 4 else 64}", strict=False)
    )
