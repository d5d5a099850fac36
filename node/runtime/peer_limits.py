"""Count each peer's protocol faults, to find a peer that must be banned temporarily.

The rate of valid messages is limited elsewhere, by the replica's work budget.
"""

FAULTS_PER_MINUTE_MAX = 100
"""A peer that commits this many faults within a minute is temporarily banned."""
_MINUTE_MS = 60_000


class FaultMeter:
    """Counts one peer's faults in fixed one-minute windows."""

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
