"""How two nodes meet, over TCP or UDP: dialing, and a door that no caller can bring down (PROTOCOL 14)."""

import ipaddress
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

import trio

from transport.base import (
    PLACE_BYTES,
    Address,
    Counters,
    LinkError,
    LinkFault,
    LinkRefused,
    unpack_address,
)
from transport.link import Credentials, Link, open_link
from transport.stream_carrier import StreamCarrier
from transport.udp.connection import DatagramStream, UdpListener, connect
from transport.udp.sockets import Place

log = logging.getLogger(__name__)

DIAL_SECONDS = 5
HEAD_START_SECONDS = 0.25
"""By so much the better road is ahead of the other; who answers first is taken."""
UDP_ALONE_SECONDS = 1
"""How long UDP is tried on when TCP has found nobody."""
GUESTS_MAX = 32
"""Open links with others than members: a member always finds a place, and who says nothing makes room."""
HALF_OPEN_MAX = 64
HALF_OPEN_PER_NETWORK_MAX = 16
"""Half-open handshakes from one neighbourhood: a whole table on one machine may dial at once."""
NEAR = "near"
"""The neighbourhood of all who call by Bluetooth."""


async def dial(
    address: Address,
    credentials: Credentials,
    prologue: bytes,
    roster: Callable[[bytes], bool],
    counters: Counters,
) -> Link:
    """Connect within 5 s, shake hands within 5 more; raises `LinkRefused` naming the fault."""
    carrier = await _reach(address)
    return await open_link(carrier, credentials, prologue, roster, counters, initiator=True)


async def _reach(address: Address) -> StreamCarrier:
    """Return a connection by the road that answers first; raises `LinkRefused`.

    UDP is ahead, for it minds losses and a change of addresses less. On one computer there are
    none, and TCP costs less there.
    """
    found: list[StreamCarrier] = []
    problems: list[Exception] = []
    tcp_failed, udp_failed = trio.Event(), trio.Event()
    tcp_first = address.is_here

    async def by_tcp() -> None:
        if not tcp_first:
            with trio.move_on_after(HEAD_START_SECONDS):
                await udp_failed.wait()
        try:
            take(await trio.open_tcp_stream(address.host, address.port))
        except (OSError, UnicodeError) as error:  # some names cannot even be asked for
            problems.append(error)
            tcp_failed.set()
            attempts.cancel_scope.deadline = trio.current_time() + UDP_ALONE_SECONDS

    async def by_udp() -> None:
        if tcp_first:
            await tcp_failed.wait()  # here nothing is lost on the way, so it says so soon
        try:
            stream = await connect(address)
        except (OSError, UnicodeError):
            udp_failed.set()
            return
        try:
            if tcp_first:  # who has begun to listen meanwhile did so over TCP first
                with suppress(OSError):
                    take(await trio.open_tcp_stream(address.host, address.port))
        finally:
            take(stream)

    def take(stream: trio.SocketStream | DatagramStream) -> None:
        found.append(StreamCarrier(stream, str(address)))
        attempts.cancel_scope.cancel()

    try:
        with trio.move_on_after(DIAL_SECONDS):
            async with trio.open_nursery() as attempts:
                attempts.start_soon(by_tcp)
                attempts.start_soon(by_udp)
    except BaseException:  # cancelled, most likely: nobody else holds them yet
        for carrier in found:
            await carrier.aclose()
        raise
    for late in found[1:]:
        await late.aclose()
    if found:
        return found[0]
    problem = problems[0] if problems else f"did not answer in {DIAL_SECONDS} s"
    raise LinkRefused(LinkFault.CUT, f"{address}: {problem}")


@dataclass(frozen=True, slots=True)
class _HalfOpen:
    """A connection whose other end has proven nothing yet."""

    carrier: StreamCarrier
    neighbourhood: str
    scope: trio.CancelScope


class LinkListener:
    """Admits incoming connections within the limits and hands each open link to a handler.

    Whoever knocks takes the place of one who knocked before and has proven nothing, so no number of
    strangers keeps a member out for longer than a handshake takes.
    """

    def __init__(  # noqa: PLR0917  (who, with what, whom it lets in and what becomes of them)
        self,
        credentials: Credentials,
        prologue: bytes,
        roster: Callable[[bytes], bool],
        counters: Counters,
        handler: Callable[[Link], Awaitable[None]],
        is_member: Callable[[bytes], bool] = lambda _: False,
    ) -> None:
        """The handler owns the link until it returns; then the link is closed.

        The links of those for whom `is_member` are not counted: there are only so many members.
        """
        self._credentials, self._prologue, self._roster = credentials, prologue, roster
        self._counters = counters
        self._handler = handler
        self._is_member = is_member
        self._guests: dict[Link, trio.CancelScope] = {}  # oldest first
        self._half_open: dict[StreamCarrier, _HalfOpen] = {}  # oldest first
        self._homes: dict[bytes, str] = {}  # from where each member came last
        self._porches: dict[int, UdpListener] = {}  # by family of addresses

    async def serve(
        self,
        address: Address,
        task_status: "trio.TaskStatus[list[Address]]" = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Listen until cancelled; reports the bound addresses when it does.

        Raises:
            OSError: The address cannot be listened on.
        """
        listeners = await trio.open_tcp_listeners(address.port, host=address.host)
        bound = [Address(*listener.socket.getsockname()[:2]) for listener in listeners]
        async with trio.open_nursery() as nursery:

            def let_in(stream: DatagramStream, place: Place) -> None:
                remote = str(Address(*place[:2]))
                nursery.start_soon(self._handle, StreamCarrier(stream, remote), place[0])

            for one in bound:
                try:
                    porch = UdpListener(one, let_in)
                except OSError as error:
                    log.warning("no UDP address=%s reason=%s", one, error.strerror)
                else:
                    self._porches[porch.family] = porch
                    nursery.start_soon(porch.serve)
            await nursery.start(trio.serve_listeners, self._welcome, listeners)
            task_status.started(bound)

    async def knock(self, places: Sequence[Address]) -> tuple[Address, ...]:
        """Ask at some places as what they see this door's UDP port, for 1.5 s at most.

        A home router in front of this node lets in what comes from there meanwhile.
        """
        seen: dict[Address, None] = {}

        async def ask(place: Address) -> None:
            for porch, where in await self._ways(place):
                if welcome := await porch.knock(where):
                    seen[unpack_address(welcome[-PLACE_BYTES:])] = None

        async with trio.open_nursery() as nursery:
            for place in places:
                nursery.start_soon(ask, place)
        return tuple(seen)

    async def call(self, places: Sequence[Address], roster: Callable[[bytes], bool]) -> Link:
        """Link to somebody behind a home router who knocks here meanwhile, and is at one of these places.

        Raises:
            LinkRefused: Names the fault.
        """
        found: list[tuple[UdpListener, Place]] = []

        async def look(place: Address) -> None:
            for porch, where in await self._ways(place):
                if await porch.knock(where):
                    found.append((porch, where))
                    attempts.cancel_scope.cancel()

        async with trio.open_nursery() as attempts:
            for place in places:
                attempts.start_soon(look, place)
        for porch, where in found[:1]:
            if (stream := await porch.call(where)) is not None:
                return await open_link(
                    StreamCarrier(stream, str(Address(*where[:2]))), self._credentials,
                    self._prologue, roster, self._counters, initiator=True,
                )  # fmt: skip
        raise LinkRefused(
            LinkFault.CUT,
            f"no way through to {' or '.join(map(str, places)) or 'a place that was not told'}",
        )

    async def _ways(self, place: Address) -> list[tuple[UdpListener, Place]]:
        """Return from which porch a place is reached, and how the system writes it."""
        try:
            found = await trio.socket.getaddrinfo(*place, type=trio.socket.SOCK_DGRAM)
        except OSError:
            return []
        family, where = found[0][0], found[0][4]
        assert isinstance(where[0], str), "Python knows the family"
        return [(self._porches[family], where)] if family in self._porches else []

    async def admit(self, carrier: StreamCarrier) -> None:
        """Run a connection by Bluetooth to its end."""
        await self._handle(carrier, NEAR)

    async def _welcome(self, stream: trio.SocketStream) -> None:
        try:
            host, port = stream.socket.getpeername()[:2]
        except OSError:  # gone before it was accepted
            await trio.aclose_forcefully(stream)
            return
        await self._handle(StreamCarrier(stream, str(Address(host, port))), host)

    async def _handle(self, carrier: StreamCarrier, host: str) -> None:
        """Run one connection to its end. No exception of it leaves, but a cancellation."""
        try:
            link = await self._open(carrier, host)
            if link is None or not self._has_room(link.peer):
                self._counters.faults[LinkFault.TOO_MANY] += 1
                log.warning("link refused peer=%s reason=%s", carrier.remote, LinkFault.TOO_MANY)
            else:
                await self._receive(link, host)
        except* LinkError as errors:
            log.debug("connection over peer=%s reason=%s", carrier.remote, errors.exceptions[0])
        except* Exception:
            # One connection must not end the node, whatever its handler met (PROTOCOL 14).
            self._counters.faults[LinkFault.CRASHED] += 1
            log.exception("connection failed peer=%s", carrier.remote)
        finally:
            await carrier.aclose()

    async def _open(self, carrier: StreamCarrier, host: str) -> Link | None:
        """Shake hands; return None if the place was needed for somebody who came later."""
        neighbourhood = host if host in self._homes.values() else _network(host)
        self._make_room(neighbourhood)
        with trio.CancelScope() as scope:
            self._half_open[carrier] = _HalfOpen(carrier, neighbourhood, scope)
            try:
                return await open_link(
                    carrier,
                    self._credentials,
                    self._prologue,
                    self._roster,
                    self._counters,
                    initiator=False,
                )
            finally:
                self._half_open.pop(carrier, None)
        return None

    def _make_room(self, neighbourhood: str) -> None:
        """End the oldest half-open connection where there are too many, a silent one first."""
        crowds = Counter(one.neighbourhood for one in self._half_open.values())
        if crowds[neighbourhood] < HALF_OPEN_PER_NETWORK_MAX:
            if crowds.total() < HALF_OPEN_MAX:
                return
            ((neighbourhood, _),) = crowds.most_common(1)
        crowd = [one for one in self._half_open.values() if one.neighbourhood == neighbourhood]
        ended = min(crowd, key=lambda one: one.carrier.has_spoken)
        del self._half_open[ended.carrier]
        ended.scope.cancel()

    def _has_room(self, identity: bytes) -> bool:
        """Say whether one more link may be open; among guests the oldest that is mute ends for it."""
        if self._is_member(identity) or len(self._guests) < GUESTS_MAX:
            return True
        mute = next((link for link in self._guests if not link.has_spoken), None)
        if mute is not None:
            self._guests.pop(mute).cancel()
        return mute is not None

    async def _receive(self, link: Link, host: str) -> None:
        """Hand over an open link; a member's next connection from there has places of its own."""
        if self._is_member(link.peer):
            self._homes[link.peer] = host
            await self._handler(link)
            return
        with trio.CancelScope() as scope:
            self._guests[link] = scope
            try:
                await self._handler(link)
            finally:
                self._guests.pop(link, None)


def _network(host: str) -> str:
    """Return the /24 or /64 of an address: what one attacker can have many of."""
    if host == NEAR:
        return host
    address = ipaddress.ip_address(host.partition("%")[0])
    return str(
        ipaddress.ip_network(f"{address}/{24 if address.version == 4 else 64}", strict=False)
    )
