"""What is kept of one other member while links come and go, and what a person is shown of it."""

import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

import trio

from node.network.channel import Channel, PathRank, PeerCounters
from node.replica.effects import PeerId
from transport.base import Address

INBOX_FRAMES_MAX = 200
INBOX_BYTES_MAX = 1 << 20
"""From here on a peer is not read until the owner has taken some: only that peer feels it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerStatus:
    """One peer as a person wants to see it."""

    name: str
    up: bool
    remote: str
    road: str
    """`tcp`, `udp`, `punched` for UDP that home routers were opened for, `relay`, or empty without a link."""
    round_trip_ms: int
    loss_percent: int
    """Of what was sent over TCP since the link began, over UDP lately."""
    queued_bytes: int
    counters: PeerCounters


def _happened() -> trio.Event:
    event = trio.Event()
    event.set()
    return event


@dataclass(slots=True)
class PeerState:
    """One other member, and what is under way with it."""

    index: PeerId
    identity: bytes
    name: str
    left: bool
    gone: bool = False
    channel: Channel | None = None
    inbox: deque[bytes] = field(default_factory=deque)
    inbox_bytes: int = 0
    drained: trio.Event | None = None
    """Set when the owner has taken frames; None until the inbox was full once."""
    unlinked: trio.Event = field(default_factory=_happened)
    vain_since: float = math.inf
    """Since when it is dialled in vain: for ever if there is nowhere to dial."""
    lent_bytes: int = 0
    """What was relayed for it, or to this node, since it last had to wait for that."""
    stirred: trio.Event = field(default_factory=trio.Event)
    """Set when an address was learnt: there may be somewhere to dial now."""
    held_until: float = 0.0
    relayed: trio.Event = field(default_factory=trio.Event)
    """Set when another member begins to relay."""
    places: tuple[Address, ...] = ()
    """As what it says that others see its UDP port."""
    told: trio.Event = field(default_factory=trio.Event)
    """Set when it has said so."""
    knocked_at: float = -math.inf
    is_urgent: bool = False
    """Whether it cannot reach this node where it did, so that this one has to dial at once."""
    counters: PeerCounters = field(default_factory=PeerCounters)

    @property
    def reach(self) -> PathRank:
        """By what sort of way there is a link."""
        return PathRank.NONE if self.channel is None else self.channel.reach

    @property
    def is_direct(self) -> bool:
        """Whether nobody has to relay."""
        return self.reach is PathRank.DIRECT

    def has_room(self, frames: int = 0, size: int = 0) -> bool:
        """Say whether it is read on, with so much more in its inbox; else the owner has to take some."""
        return (
            len(self.inbox) + frames < INBOX_FRAMES_MAX
            and self.inbox_bytes + size < INBOX_BYTES_MAX
        )

    def hear(self, frames: Sequence[bytes], size: int) -> None:
        """Keep frames of so many bytes together for the owner."""
        self.counters.frames_received += len(frames)
        self.counters.bytes_received += size
        self.inbox += frames
        self.inbox_bytes += size
