"""NAT traversal: address discovery, forwarder selection and hole punching (PROTOCOL 14.2, 14.3).

When a peer cannot be dialed, or its direct link stops responding, the node connects to it through
another member, the forwarder. The two peers then exchange their observed addresses over the
forwarded link and try to open a direct UDP link by hole punching. `Mesh` runs the resulting links
and decides which one to keep.
"""

import math
import operator
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Protocol, TypeAlias

import trio

from node.network import backoff
from node.network.channel import PROBE_TIMEOUT_SECONDS, Channel, PathRank
from node.network.forwarding import ForwardedCarrier, Forwarding
from node.network.hole_punching import (
    OBSERVED_ADDRESSES_MAX,
    ObservedAddresses,
    credible_addresses,
    parse_observed_addresses,
    public_first,
)
from node.network.path_choice import Path
from node.network.peer import PeerState
from node.storage.internet import InternetSettings
from transport.base import BROKER_PATH, Address, parse_address
from transport.endpoint import LinkListener
from transport.link import Link

UNREACHABLE_SECONDS = 2.0
"""A peer counts as unreachable after direct dials have failed for this long.

Forwarders are then used for it until a direct link is established.
"""
BLUETOOTH_GRACE_SECONDS = 7.0
"""Delay before the first attempt to reach a peer through a forwarder, if Bluetooth is on.

It gives Bluetooth, which connects slowly, time to open a link first.
"""
RESPONSE_TIMEOUT_SECONDS = 3.0
"""How long to wait for a peer to respond with its observed addresses."""
DISCOVERY_PEERS_MAX = 4
"""Maximum number of peers that are queried for this node's observed address."""
STUN_INTERVAL_SECONDS = 5.0
"""Minimum interval between queries to the STUN servers, however many peers ask for addresses."""
PROBE_INTERVAL_SECONDS = 5.0
"""Minimum interval between rounds of hole-punching probes that one peer can trigger."""
FAILOVER_POLL_SECONDS = 0.25
"""Interval between checks whether an unresponsive link has recovered or a forwarder is usable."""
FORWARDER_ACTIVITY_MARGIN_SECONDS = 0.3
"""Margin for choosing a forwarder when the link to a peer has stopped responding.

A member is tried only if its own link last received data at least this much later than the
unresponsive link did. If both stopped at the same time, this node itself is probably cut off.
"""
FAILOVER_HEAD_START_SECONDS = 0.2
"""How long the node with the greater identity key waits before it replaces a failed link through a
forwarder, so that both ends do not try at once.
"""

Task: TypeAlias = Callable[[], Awaitable[object]]


class LinkOwner(Protocol):
    """The part of `Mesh` that NAT traversal uses."""

    internet: InternetSettings | None
    other_peers: list[PeerState]
    peers_by_identity: dict[bytes, PeerState]

    @property
    def local_links(self) -> object | None:
        """The provider of Bluetooth links, or None if Bluetooth is off."""
        ...

    def send_now(self, identity: bytes, frame: bytes) -> bool:
        """Send a frame to a member at once. Return False if it could not be queued."""
        ...

    def spawn(self, task: Task) -> None:
        """Run `task` in the background, independently of any link."""
        ...

    async def run_link_attempt(
        self, peer: PeerState, opening: Awaitable[Link], *, dialed: bool
    ) -> float:
        """Await the link from `opening`, and run it until it closes.

        `dialed` is True if this node initiated the link. Return the link's lifetime in seconds, or
        0 if it failed to open.
        """
        ...


class NatTraversal:
    """Discovers this node's observed addresses, selects forwarders and punches holes for a mesh."""

    def __init__(
        self, mesh: LinkOwner, listener: LinkListener, stun_servers: Sequence[Address]
    ) -> None:
        """Set up NAT traversal for `mesh`, which receives each link that this object opens.

        All UDP probes are sent from the socket of `listener`.
        """
        self.forwarding = Forwarding(mesh.send_now, mesh.peers_by_identity)
        self.observed_addresses: tuple[Address, ...] = ()
        """Where peers and STUN servers last saw this node's UDP port, public addresses first."""
        self.stun_servers = stun_servers
        self._stun_lock = trio.Lock()
        self._stun_addresses: tuple[Address, ...] = ()
        self._stun_queried_at = -math.inf
        self._mesh = mesh
        self._follower_forwarders = backoff.Pacer(backoff.FORWARDED.turn)
        self._brokered_punches = backoff.Pacer(backoff.PUNCHED.turn)
        self._listener = listener

    def receive_forwarding(self, peer: PeerState, link: Link, frame: bytes) -> bool:
        """Handle a frame of a forwarded link, and count it against the rate limit of `peer`.

        Return False if the frame is malformed.
        """
        cost = self.forwarding.handle_frame(link, peer.name, frame)
        peer.forwarding_bytes += cost
        while self.forwarding.incoming:
            self._mesh.spawn(partial(self._accept_forwarded, *self.forwarding.incoming.popleft()))
        return cost > 0

    def on_direct_link(self, peer: PeerState, channel: Channel, *, dialed: bool) -> None:
        """Record whether a new direct link was hole-punched, and start address discovery if needed.

        `dialed` is True if this node dialed the link. Each dialed or hole-punched link starts
        discovery again, until a peer has observed this node at a public address.
        """
        channel.is_punched = channel.link.remote in map(str, peer.observed_addresses)
        channel.is_listen_address = dialed or channel.is_punched
        has_public_address = any(address.is_public for address in self.observed_addresses)
        if channel.is_listen_address and not has_public_address:
            self._mesh.spawn(self.discover_addresses)

    async def keep_forwarded(self, peer: PeerState) -> None:
        """Connect to a peer through another member whenever it has no link and cannot be dialed.

        There is exponential backoff between the rounds of attempts.
        """
        own, pauses = self._listener.identity, backoff.FORWARDED.pauses()
        if self._mesh.local_links is not None:
            await trio.sleep(BLUETOOTH_GRACE_SECONDS)
        while not peer.is_forgotten:
            if peer.channel is not None:
                await peer.wait_unlinked()
                pauses = backoff.FORWARDED.pauses()
            await trio.sleep(backoff.FORWARDED.head_start(own, peer.identity))
            if trio.current_time() < peer.unreachable_since + UNREACHABLE_SECONDS:
                continue
            await trio.sleep(max(0.0, peer.banned_until - trio.current_time()))
            # A round without any link to a forwarder does not show that the peer is absent.
            has_forwarder = any(other.channel for other in self._mesh.other_peers)
            if await self.try_forwarders(peer) or not has_forwarder:
                pauses = backoff.FORWARDED.pauses()
            await trio.sleep(backoff.jittered(next(pauses)))
            if peer.is_follower and peer.channel is None:
                await self._follower_forwarders.wait_turn()

    async def try_forwarders(self, peer: PeerState) -> bool:
        """Try to reach `peer` through each other member in turn, who would forward the traffic.

        This is done only while `peer` has no link. The forwarder that failed last is asked last.
        Return True if a link was opened and lasted long enough to count as stable.
        """
        while self._mesh.internet and peer.paths.is_in_head_start(trio.current_time()):  # noqa: ASYNC110  (its end can move)
            await trio.sleep(FAILOVER_POLL_SECONDS)
        for path in sorted(self.paths_to(peer), key=lambda path: self._failed_at(peer, path.via)):
            if peer.channel is None and await self.dial(peer, path.via) > backoff.FORWARDED.stable:
                return True
        return False

    def _failed_at(self, peer: PeerState, via: bytes) -> float:
        """Return when a forwarder last failed `peer`, or the member through whom it is reached."""
        channel = self._mesh.peers_by_identity[via].channel
        return max(map(peer.paths.failed_at, (via, channel.via if channel else via)))

    def paths_to(self, peer: PeerState) -> Iterator[Path]:
        """Yield a path through each member who could forward a link to `peer`, best rank first.

        Members who are reached through a broker, or through the current forwarder, are left out.
        """
        avoided = {peer.identity, peer.channel and peer.channel.via}
        for via in sorted(self._mesh.other_peers, key=lambda candidate: -candidate.rank):
            hops = via.identity, via.channel and via.channel.via
            if via.rank > PathRank.BROKERED and avoided.isdisjoint(hops):
                yield Path(PathRank.FORWARDED, via.identity, via.is_slow)

    async def dial(self, peer: PeerState, via: bytes, within: float = math.inf) -> float:
        """Run a link through the member with the key `via`, and return its lifetime in seconds.

        The result is 0 if no link opens. `within` is as for `PeerState.permit_within`.
        """
        member = self._mesh.peers_by_identity.get(via)
        if member is None or member.channel is None or member.discharged or peer.discharged:
            return 0.0
        carrier = self.forwarding.open(member.channel.link, member.name, peer.identity)
        return await self._link_via(peer, carrier, within, initiator=True)

    async def _link_via(
        self,
        peer: PeerState,
        carrier: ForwardedCarrier,
        within: float = math.inf,
        *,
        initiator: bool,
    ) -> float:
        """Open a link over `carrier`, and run the link until it closes.

        Return how many seconds the link was open, or 0 if it did not open.
        """
        if carrier.path.forwarder == peer.identity:  # It would replace the link that carries it.
            await carrier.aclose()
            return 0.0
        opening = self._listener.open_link(carrier, peer.permit_within(within), initiator=initiator)
        return await self._mesh.run_link_attempt(peer, opening, dialed=initiator)

    async def _accept_forwarded(self, identity: bytes, carrier: ForwardedCarrier) -> None:
        """Accept an incoming link from the member `identity` through a forwarder."""
        peer = self._mesh.peers_by_identity.get(identity)  # It may have been removed meanwhile.
        # A path through both a member and the broker is worse than the broker alone.
        if peer is None or (
            peer.rank is PathRank.BROKERED and carrier.via.path.name == BROKER_PATH
        ):
            await carrier.aclose()
        else:
            await self._link_via(peer, carrier, initiator=False)

    async def watch_link(self, peer: PeerState, channel: Channel) -> None:
        """Start a failover to a forwarder each time that a peer's link becomes unresponsive."""
        while True:
            await channel.link.wait_unresponsive()
            finished = trio.Event()
            self._mesh.spawn(partial(self._fail_over_to_forwarder, peer, channel, finished))
            await finished.wait()

    async def _fail_over_to_forwarder(
        self, peer: PeerState, idle_channel: Channel, finished: trio.Event
    ) -> None:
        """Try to reach a peer through another member while the link to that peer is silent.

        This stops when `idle_channel` recovers or is replaced, and then sets `finished`. A member
        is not tried if this node's link to it has been silent for about as long, because that
        suggests that this node itself is cut off.
        """
        if self._listener.identity > peer.identity:
            await trio.sleep(FAILOVER_HEAD_START_SECONDS)
        pause = PROBE_TIMEOUT_SECONDS
        while peer.channel is idle_channel and idle_channel.is_idle:
            members = self._mesh.other_peers
            for via in sorted(members, key=lambda member: self._failed_at(peer, member.identity)):
                channel = via.channel
                if channel is None or channel is idle_channel or channel.rank is PathRank.BROKERED:
                    continue
                if peer.channel is not idle_channel:
                    break
                if (
                    channel.link.idle_seconds + FORWARDER_ACTIVITY_MARGIN_SECONDS
                    < idle_channel.link.idle_seconds
                ):
                    await self.dial(peer, via.identity)
                elif pause < FAILOVER_POLL_SECONDS:
                    # At an idle table every link is idle, so test this one.
                    channel.link.send_probe()
            await trio.sleep(pause)
            pause = FAILOVER_POLL_SECONDS
        finished.set()

    async def keep_punching(self, peer: PeerState) -> None:
        """Attempt NAT hole punching, with exponential backoff, while a peer's link is indirect."""
        policy, pauses = backoff.PUNCHED, backoff.PUNCHED.pauses()
        while not peer.is_forgotten:
            if not self._may_punch(peer):
                peer.linked_indirectly = trio.Event()
                await peer.linked_indirectly.wait()
                await trio.sleep(policy.head_start(self._listener.identity, peer.identity))
                continue
            peer.addresses_received = trio.Event()
            await self._send_addresses(peer, is_request=True)
            with trio.move_on_after(RESPONSE_TIMEOUT_SECONDS):
                await peer.addresses_received.wait()
            # Each round of probes must be paid for by a padded frame from the peer.
            targets = peer.observed_addresses if peer.addresses_received.is_set() else ()
            attempt = self._listener.dial_through_nat(targets, partial(operator.eq, peer.identity))
            if await self._mesh.run_link_attempt(peer, attempt, dialed=True) >= policy.stable:
                pauses = policy.pauses()
            else:
                await trio.sleep(backoff.jittered(next(pauses)))
                if peer.rank is PathRank.BROKERED:
                    await self._brokered_punches.wait_turn()

    def _may_punch(self, peer: PeerState) -> bool:
        """Return True if hole punching should be tried, because the peer's link is indirect.

        A link that starts over Bluetooth does not count unless STUN servers are configured, because
        the players may have no IP network.
        """
        if peer.channel is None or peer.rank > PathRank.FORWARDED or peer.discharged:
            return False
        return bool(self.stun_servers) or not peer.channel.link.path.starts_over_bluetooth

    async def _answer_punch(self, peer: PeerState) -> None:
        """Answer a hole-punching request: send this node's observed addresses, and probe the peer.

        The outgoing probes open the local NAT, if there is one, for the peer's datagrams.
        """
        await self._send_addresses(peer, is_request=False)
        await self._listener.discover_address(peer.observed_addresses)

    async def _send_addresses(self, peer: PeerState, *, is_request: bool) -> None:
        message = ObservedAddresses(await self.discover_addresses(), is_request)
        self._mesh.send_now(peer.identity, message.to_frame())

    async def discover_addresses(self) -> tuple[Address, ...]:
        """Return the addresses at which STUN servers and peers see this node's UDP port.

        Returns the previous result if nobody responds. Peers with a UDP link are preferred. Peers
        with a TCP link are queried too, because UDP may also work for them: TCP may merely have
        connected first.
        """
        channels = (peer.channel for peer in self._mesh.other_peers if peer.channel is not None)
        links = [channel.link for channel in channels if channel.is_listen_address]
        links.sort(key=lambda link: link.path.name != "udp")
        targets = [parse_address(link.remote) for link in links]
        targets = public_first(targets)[:DISCOVERY_PEERS_MAX]
        async with trio.open_nursery() as nursery:
            if self.stun_servers:
                nursery.start_soon(self._query_stun)
            from_peers = await self._listener.discover_address(targets)
        if responses := credible_addresses(self._stun_addresses, from_peers):
            self.observed_addresses = tuple(public_first(responses)[:OBSERVED_ADDRESSES_MAX])
        return self.observed_addresses

    async def _query_stun(self) -> None:
        async with self._stun_lock:
            if trio.current_time() >= self._stun_queried_at + STUN_INTERVAL_SECONDS:
                self._stun_addresses = await self._listener.query_stun(self.stun_servers)
                self._stun_queried_at = trio.current_time()

    def receive_addresses(self, peer: PeerState, _link: Link, frame: bytes) -> bool:
        """Store a peer's observed addresses, and answer a hole-punching request if allowed.

        Return False if the frame is malformed.
        """
        if (message := parse_observed_addresses(frame)) is None:
            return False
        peer.observed_addresses = message.addresses
        peer.addresses_received.set()
        now = trio.current_time()
        if (
            message.is_request
            and not (peer.is_direct or peer.discharged)
            and now >= peer.probed_at + PROBE_INTERVAL_SECONDS
        ):
            peer.probed_at = now
            self._mesh.spawn(partial(self._answer_punch, peer))
        return True
