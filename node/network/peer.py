"""Per-peer state that outlives individual links, and the peer status shown to users."""

import math
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import msgspec
import trio

from node.network.channel import Channel, PathRank, PeerCounters
from node.network.dial_schedule import DialSchedule
from node.network.path_choice import PathChoice
from node.replica.effects import PeerId
from transport.base import Address, LinkFault, LinkRefused
from transport.link import IDLE_TIMEOUT_SECONDS
from transport.rate_limit import TokenBucket

INBOX_FRAMES_MAX = 200
INBOX_BYTES_MAX = 1 << 20
"""When a peer's inbox reaches this size, reading from that peer pauses until frames are taken."""
STALL_MEMORY_SECONDS = 40
"""The path to a peer counts as broken if two links to it have stalled within this time.

A link has stalled if it stopped delivering data. The second link's handshake succeeded, so the peer
itself is running. On a path that drops large packets, a link stalls about every 10 s. One of the
two nodes waits 5 s before it dials. If only that node can connect, a link stalls every 15 s.
"""
SLOW_ROUND_TRIP_SECONDS = 1.0
"""A path counts as slow once its smoothed round-trip time reaches this value. It then stays slow
while the round-trip time is at least half of it.
"""
SLOW_MEMORY_SECONDS = 60
"""How long a path still counts as slow after its last long round trip.

Nodes use longer timers on a slow path. That empties the path's queue and shortens the round trips,
although its bandwidth is as low as before. A short round trip therefore does not prove that the
path has recovered.
"""
SLOW_IDLE_TIMEOUT_SECONDS = 60
"""Idle timeout of a slow link. It is long because keepalive pings may wait in a long queue."""
NEW_LINKS_BURST = 10
"""Number of new links with one peer that are accepted in quick succession. After those, the limit
is one per second. Each link makes this node send its status, its pending actions and other catch-up
messages.
"""


class PeerStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The state and traffic of the link to one peer, as reported by `bitcraps status`."""

    name: str
    up: bool
    is_elsewhere: bool = False
    """True if the peer is linked, but is at another table or in a lobby. `up` is then False."""
    remote: str
    transport: str
    """`tcp`, `udp`, `punched` (hole-punched UDP), `bluetooth`, `forwarded` (through a member),
    `broker`, or "" without a link.
    """
    round_trip_ms: int
    loss_percent: int
    """Packet loss: over the whole life of a TCP link, or over the recent past of a UDP link."""
    datagram_limit: int
    """The largest UDP payload that this node sends to the peer, in bytes.

    It is 0 unless the path is known to drop larger datagrams.
    """
    keeps_stalling: bool
    """True if links to the peer open, but then stop delivering data."""
    version: tuple[int, ...]
    """The software version that the peer stated on its latest link.

    It is () if the peer has had no link, or has been removed and its votes are no longer needed.
    """
    queued_bytes: int
    counters: PeerCounters


@dataclass(slots=True)
class PeerState:
    """The mesh's state for one other member: current link, inbox, and dialing state."""

    index: PeerId
    identity: bytes
    name: str
    discharged: bool
    guest: bool
    is_follower: bool = False
    is_forgotten: bool = False
    channel: Channel | None = None
    inbox: deque[bytes] = field(default_factory=deque)
    inbox_bytes: int = 0
    drained: trio.Event = field(default_factory=trio.Event)
    """Set when the event loop takes frames from the inbox."""
    unlinked: trio.Event = field(default_factory=trio.Event)
    unreachable_since: float = math.inf
    """When direct dials began to fail.

    It is `inf` while they are not failing, and `-inf` if the peer counts as unreachable at once,
    for example because it has no address.
    """
    forwarding_bytes: int = 0
    """Bytes of forwarding frames received from this peer, plus a fixed overhead for each frame.

    Above `FORWARDING_BURST_BYTES`, the mesh pauses reading from the peer and then resets the count.
    """
    should_dial: trio.Event = field(default_factory=trio.Event)
    """Set if the peer's address or this node's network has changed since the last dial."""
    has_new_network: bool = False
    """True if this node has woken up or changed its network since it last dialed the peer."""
    dial_schedule: DialSchedule = field(default_factory=DialSchedule)
    paths: PathChoice = field(default_factory=PathChoice)
    banned_until: float = 0.0
    returned_at: float = -math.inf
    """When the discharged peer last began to use its `DEPARTED_LINK_SECONDS` with a new link."""
    new_links: TokenBucket = field(default_factory=lambda: TokenBucket(1, NEW_LINKS_BURST))
    linked_indirectly: trio.Event = field(default_factory=trio.Event)
    """Set when a forwarded or brokered link to this peer is established."""
    observed_addresses: tuple[Address, ...] = ()
    """The addresses at which other nodes see this peer's UDP port, as reported by the peer."""
    addresses_received: trio.Event = field(default_factory=trio.Event)
    """Set when the peer has sent its observed addresses."""
    probed_at: float = -math.inf
    version: tuple[int, ...] = ()
    stalled_at: tuple[float, float] = (-math.inf, -math.inf)
    """When the last two links that stopped delivering data were closed, in order."""
    slow_until: float = -math.inf
    """Until when the path counts as slow because of its round-trip time."""
    slow_via: bytes = b""
    """The third party on that slow path, if any. It cannot make another path count as slow."""
    lost_at: float | None = None
    """When the last link that has closed fell silent, or None if none has closed."""
    was_slow_or_indirect: bool = False
    """True if that link was slow, or a third party carried it."""
    counters: PeerCounters = field(default_factory=PeerCounters)

    @property
    def keeps_stalling(self) -> bool:
        """True if links to the peer open, but then stop delivering data."""
        return trio.current_time() < self.stalled_at[0] + STALL_MEMORY_SECONDS

    @property
    def is_slow(self) -> bool:
        """True if the link's first hop is Bluetooth, or a recent round trip was long.

        See `SLOW_ROUND_TRIP_SECONDS` and PROTOCOL 14.
        """
        is_bluetooth = self.channel is not None and self.channel.link.path.starts_over_bluetooth
        return is_bluetooth or trio.current_time() < self.slow_until

    def check_speed(self, channel: Channel) -> None:
        """Update `is_slow` and the idle timeout from the round-trip time of this peer's link."""
        link = channel.link
        if link.path.round_trip >= SLOW_ROUND_TRIP_SECONDS / (2 if self.is_slow else 1):
            self.slow_until = trio.current_time() + SLOW_MEMORY_SECONDS
            self.slow_via = channel.via
        match channel.rank:
            case PathRank.BLUETOOTH:  # Its queue is short, so silence means that the peer is gone.
                is_queued = False
            case PathRank.FORWARDED:  # Only repeated timeouts reveal a queue at the forwarder.
                is_queued = self.is_slow or self.keeps_stalling
            case _:
                is_queued = self.is_slow
        link.idle_timeout_seconds = SLOW_IDLE_TIMEOUT_SECONDS if is_queued else IDLE_TIMEOUT_SECONDS

    @property
    def rank(self) -> PathRank:
        """How preferable the current link's transport is, or `PathRank.NONE` without a link."""
        return PathRank.NONE if self.channel is None else self.channel.rank

    @property
    def is_direct(self) -> bool:
        """True if the peer is linked directly over TCP or UDP."""
        return self.rank is PathRank.DIRECT

    def permit_within(self, seconds: float) -> Callable[[bytes], bool]:
        """Return the check of the peer's identity for a handshake that this node starts now.

        With finite `seconds`, the handshake is a trial. The check then raises `LinkRefused` if the
        answer took longer or the link has been replaced, so that the peer never sees a new link.
        """
        deadline, compared = trio.current_time() + seconds, self.channel

        def permit(identity: bytes) -> bool:
            is_outdated = seconds < math.inf and self.channel not in {compared, None}
            if is_outdated or trio.current_time() > deadline:
                raise LinkRefused(LinkFault.LOCAL, "the path is no better than the current one")
            return identity == self.identity

        return permit

    def set_channel(self, new: Channel | None) -> None:
        """Replace or remove the link, and remember how the old one has served."""
        if (old := self.channel) is not None:
            self.lost_at = old.link.heard_at
            self.was_slow_or_indirect = self.is_slow or bool(old.via)
        self.channel, now = new, trio.current_time()
        if old is not None and old.via and (new is None or new.via):
            # The greater key starts no trials, so it dials only if the link has broken there.
            is_compared = new is not None and new.dialed_by_smaller
            self.paths.on_failure(old.via, old.link.delay_seconds if is_compared else math.inf, now)
            if old.rank is PathRank.FORWARDED:
                self.paths.give_brokers_head_start(now)
        if new is not None:
            self.version = new.link.peer_version
            self.dial_schedule.reset()
            self.paths.on_link(new.link.peer_static, now)
            if self.slow_via not in {b"", new.via}:
                self.slow_until = -math.inf

    def has_room(self, frames: int = 0, size: int = 0) -> bool:
        """Return True if the inbox stays below its limits with this many more frames and bytes."""
        return (
            len(self.inbox) + frames < INBOX_FRAMES_MAX
            and self.inbox_bytes + size < INBOX_BYTES_MAX
        )

    def disconnect(self, reason: str) -> None:
        """Close the link, if there is one, and discard the frames that have not been taken."""
        self.inbox.clear()
        self.inbox_bytes = 0
        self.drained.set()
        if self.channel is not None:
            self.channel.close(reason)

    def add_to_inbox(self, frames: Sequence[bytes]) -> None:
        """Append received frames to the inbox and count them."""
        size = sum(map(len, frames))
        self.counters.frames_received += len(frames)
        self.counters.bytes_received += size
        self.inbox += frames
        self.inbox_bytes += size

    async def let_dial_first(self, seconds: float) -> None:
        """Wait `seconds` for the peer to dial this node, or until this node's network changes.

        The wait continues even if the peer announces a new address.
        """
        with trio.move_on_after(seconds):
            while not self.has_new_network:
                self.should_dial = trio.Event()
                await self.should_dial.wait()

    async def wait_unlinked(self, *, direct: bool = False) -> None:
        """Wait until the peer has no link or, if `direct` is True, no direct link."""
        while self.is_direct if direct else self.channel is not None:
            if self.unlinked.is_set():
                self.unlinked = trio.Event()
            await self.unlinked.wait()

    def refuse_new_link(self) -> str:
        """Return the reason to refuse a new link to this peer, or "" to accept it.

        A link is refused while the peer is banned, or if it exceeds the rate limit on new links.
        Each accepted link counts toward that limit.
        """
        now = trio.current_time()
        if now < self.banned_until:
            return "banned after too many faults"
        return "too many new links" if self.new_links.take(1, round(now * 1000)) else ""
