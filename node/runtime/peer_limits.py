"""Count each peer's protocol faults, and temporarily ban a peer that commits too many.

The rate of valid messages is limited elsewhere, by the replica's work budget.
"""

import logging
from collections import defaultdict

from consensus.protocol.effects import Now
from node.network.mesh import Mesh
from node.replica.effects import PeerId
from node.runtime.events import EventDispatcher, PeerBanned
from node.runtime.statistics import RuntimeCounters

log = logging.getLogger(__name__)

FAULTS_PER_MINUTE_MAX = 100
"""A peer that commits this many faults within a minute is temporarily banned."""
_MINUTE_MS = 60_000


class PeerLimits:
    """Temporarily bans peers that commit too many faults."""

    def __init__(self, mesh: Mesh, events: EventDispatcher, counters: RuntimeCounters) -> None:
        """Apply bans through `mesh`, publish them to `events`, and count faults in `counters`."""
        self._mesh = mesh
        self._events = events
        self._counters = counters
        self._faults: defaultdict[int, _FaultMeter] = defaultdict(_FaultMeter)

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
