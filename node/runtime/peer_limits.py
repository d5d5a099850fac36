"""Per-peer limits enforced by the runtime: the gossip rate and the fault rate."""

import logging
from collections import defaultdict

from consensus.protocol.effects import Now
from consensus.protocol.messages import FrameType
from node.network.mesh import Mesh
from node.replica.effects import PeerId
from node.replica.rate_limit import TokenBucket
from node.runtime.events import EventDispatcher, PeerBanned
from node.runtime.statistics import RuntimeCounters

log = logging.getLogger(__name__)

FAULTS_PER_MINUTE_MAX = 100
"""A peer that commits this many faults within a minute is temporarily banned."""
GOSSIP_PER_SECOND = 1_000
"""Sustained limit on signed actions received from one peer.

An honest peer has only one action of its own in flight between two blocks.
"""
GOSSIP_BURST = 4_000
"""Burst limit on actions from one peer, which forwards all pending actions over a new link."""
_MINUTE_MS = 60_000
# Hot path: compared with every frame, and looking up an Enum member is slow.
_ACTION = FrameType.ACTION


class PeerLimits:
    """Rate-limits each peer's gossip, and temporarily bans peers that commit too many faults."""

    def __init__(self, mesh: Mesh, events: EventDispatcher, counters: RuntimeCounters) -> None:
        """Apply bans through `mesh`, publish them to `events`, and count faults in `counters`."""
        self._mesh = mesh
        self._events = events
        self._counters = counters
        self._gossip_buckets: dict[PeerId, TokenBucket] = {}
        self._faults: defaultdict[int, _FaultMeter] = defaultdict(_FaultMeter)

    def drop_excess_gossip(
        self, frames: list[tuple[PeerId, bytes]], now: Now
    ) -> list[tuple[PeerId, bytes]]:
        """Return `frames` without actions above a peer's rate limit; report each as a fault."""
        accepted = []
        for peer, frame in frames:
            if frame[0] == _ACTION:
                bucket = self._gossip_buckets.get(peer)
                if bucket is None:
                    bucket = self._gossip_buckets[peer] = TokenBucket(
                        GOSSIP_PER_SECOND, GOSSIP_BURST
                    )
                if bucket.take(1, now.mono_ms):
                    self.report_fault(
                        peer, f"more than {GOSSIP_PER_SECOND} actions per second", now
                    )
                    continue
            accepted.append((peer, frame))
        return accepted

    def actions_left(self, peer: PeerId) -> int:
        """Return how many actions `peer` may still send in a burst."""
        bucket = self._gossip_buckets.get(peer)
        return GOSSIP_BURST if bucket is None else bucket.level()

    def report_fault(self, peer: PeerId, fault: str, now: Now) -> None:
        """Count and log a protocol fault by `peer`, and ban the peer if it has too many."""
        self._counters.count_fault(fault)
        log.warning("fault peer=%d reason=%s", peer, fault)
        if self._faults[peer].record_fault(now.mono_ms):
            self._mesh.ban_temporarily(
                peer, f"{FAULTS_PER_MINUTE_MAX} faults in a minute, last: {fault}"
            )
            self._events.publish(PeerBanned(peer, fault))


class _FaultMeter:
    """Counts one peer's faults in fixed one-minute windows."""

    __slots__ = ("_count", "_since_ms")

    def __init__(self) -> None:
        self._count = 0
        self._since_ms = 0

    def record_fault(self, now_ms: int) -> bool:
        """Count a fault. Return True and reset the count if it reaches the limit."""
        if now_ms - self._since_ms >= _MINUTE_MS:
            self._since_ms, self._count = now_ms, 0
        self._count += 1
        if self._count < FAULTS_PER_MINUTE_MAX:
            return False
        self._count = 0
        return True
