"""How fast datagrams may follow each other: round trips, a window, and a pace (PROTOCOL 14.1).

A road that gets slower under what is sent has a queue, and who fills it gives way. Loss alone is no
such sign, for a weak radio loses whatever is sent: it costs less than loss behind a queue, and never
takes more than what any connection may begin with.
"""

DATAGRAM_BYTES_MAX = 1232
"""What IPv6 carries everywhere: 1,280 bytes less its own head and that of UDP (RFC 8200, section 5)."""
WINDOW_BYTES_MIN = 2 * DATAGRAM_BYTES_MAX
WINDOW_BYTES_START = 10 * DATAGRAM_BYTES_MAX
"""What may go into a network that nothing is known of (RFC 6928)."""
WINDOW_BYTES_MAX = 2 << 20
ROUND_TRIP_START = 0.2
QUEUE_SECONDS = 0.005
"""If every round trip of some is half longer than the least, and this much, there is a queue."""
LATELY = 8
"""So many are looked at, for a radio delays one or another without any queue."""
LEAST_LASTS_SECONDS = 10
"""After so long without one as short, the road itself has become longer."""
BURST_SECONDS = 0.01
"""What may go out at once: what was due while this process did something else."""
TICK_SECONDS = 0.001
"""No timer is finer."""
WAIT_SECONDS_MIN = 0.03
WAIT_SECONDS_MAX = 1.0


class CongestionController:
    """What is known of one road. Times are seconds of any clock that never goes back."""

    __slots__ = (
        "_credit", "_credit_at", "_cut_at", "_grows", "_lately", "_least", "_least_at", "_varies",
        "flight", "is_queueing", "round_trip", "window",
    )  # fmt: skip

    def __init__(self, now: float) -> None:
        """Know nothing."""
        self.round_trip = 0.0
        """Smoothed; 0 before the first was measured."""
        self.window = float(WINDOW_BYTES_START)
        self.flight = 0
        """Bytes of datagrams of which nobody knows yet whether they arrived."""
        self._varies = 0.0
        self.is_queueing = False
        """Whether all that is sent waits somewhere on the way."""
        self._least, self._least_at = 0.0, now
        self._lately: list[float] = []
        self._grows = True
        self._cut_at = now
        self._credit, self._credit_at = float(WINDOW_BYTES_START), now

    @property
    def wait(self) -> float:
        """Seconds after which an answer is overdue."""
        if not self.round_trip:
            return ROUND_TRIP_START
        return min(max(self.round_trip + 4 * self._varies, WAIT_SECONDS_MIN), WAIT_SECONDS_MAX)

    def measured(self, seconds: float, now: float) -> None:
        """Take one round trip, without the time for which the other end held its answer."""
        if not self.round_trip:
            self.round_trip, self._varies = seconds, seconds / 2
        else:
            self._varies += (abs(self.round_trip - seconds) - self._varies) / 4
            self.round_trip += (seconds - self.round_trip) / 8
        if not self._least or seconds <= self._least or now > self._least_at + LEAST_LASTS_SECONDS:
            self._least, self._least_at = seconds, now
        self._lately.append(seconds)
        if len(self._lately) == LATELY:
            self.is_queueing = min(self._lately) > 1.5 * self._least + QUEUE_SECONDS
            self._lately.clear()

    def arrived(self, size: int) -> None:
        """Take note of bytes that arrived: a window that was of use grows, before a queue it shrinks."""
        was_full = 2 * self.flight >= self.window
        self.flight -= size
        if self.is_queueing:
            self._grows = False
            self.window = max(self.window - size / 8, min(self.window, WINDOW_BYTES_START))
        elif was_full:
            more = size if self._grows else size * DATAGRAM_BYTES_MAX / self.window
            self.window = min(self.window + more, WINDOW_BYTES_MAX)

    def lost(self, size: int, sent_at: float, now: float) -> None:
        """Take note of bytes that did not arrive. Those of one round trip are one sign."""
        self.flight -= size
        if sent_at < self._cut_at:
            return
        self._cut_at, self._grows = now, False
        share, least = (0.7, WINDOW_BYTES_MIN) if self.is_queueing else (0.85, WINDOW_BYTES_START)
        self.window = max(self.window * share, min(self.window, least))

    def stalled(self) -> None:
        """Begin small again: of all that was sent nothing is heard."""
        self.window, self._grows = float(WINDOW_BYTES_MIN), True

    def ready_at(self, now: float) -> float | None:
        """Return when the next datagram may go, at once being `now`; None while the window is full."""
        if self.flight and self.flight + DATAGRAM_BYTES_MAX > self.window:
            return None
        rate = (2 if self._grows else 1.25) * self.window / (self.round_trip or ROUND_TRIP_START)
        burst = max(WINDOW_BYTES_START, rate * BURST_SECONDS)
        self._credit = min(burst, self._credit + rate * (now - self._credit_at))
        self._credit_at = now
        return now if self._credit > 0 else now + TICK_SECONDS - self._credit / rate

    def sent(self, size: int) -> None:
        """Take note of a datagram that has gone out."""
        self.flight += size
        self._credit -= size
