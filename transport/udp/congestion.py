"""RTT estimation, congestion control and pacing for UDP streams.

The main congestion signal is a rising round-trip time (RTT), which indicates a queue on the path.
Packet loss alone is a weak signal, because a poor wireless link loses packets at any sending rate.
Loss without queueing therefore shrinks the congestion window less, and never below the initial
window.
"""

DATAGRAM_BYTES_MAX = 1232
"""Maximum UDP payload: the 1,280-byte minimum IPv6 MTU less headers (RFC 8200, section 5)."""
WINDOW_BYTES_MIN = 2 * DATAGRAM_BYTES_MAX
WINDOW_BYTES_INITIAL = 10 * DATAGRAM_BYTES_MAX
"""Initial congestion window (RFC 6928)."""
WINDOW_BYTES_MAX = 2 << 20
INITIAL_RTT_SECONDS = 0.2
QUEUE_MARGIN_SECONDS = 0.005
"""The path is queueing if all recent RTT samples exceed 1.5 x the minimum RTT plus this margin."""
QUEUE_SAMPLES = 8
"""Number of round-trip time samples that must all be high before the path counts as queueing.

One sample is not enough, because a radio link delays single packets even without a queue.
"""
MIN_RTT_LIFETIME_SECONDS = 10
"""Age at which the minimum RTT expires, because the path itself may have become longer."""
BURST_SECONDS = 0.01
"""The pacer allows a burst of this much sending time, to catch up after a scheduling delay."""
TICK_SECONDS = 0.001
"""The granularity of timers. The pacer adds it to each wait before the next send."""
RTO_SECONDS_MIN = 0.03
RTO_SECONDS_MAX = 1.0
"""Upper limit of the retransmission timeout, including its backoff.

If twice the smoothed round-trip time is longer, that is the limit instead.
"""
LONG_QUEUE_SECONDS = 0.1
"""Queueing delay above which a path counts as too slow for redundant copies of data."""
UNQUEUED_RTT_SECONDS_MAX = 0.8
"""Longest RTT that distance alone can cause. A longer one indicates a queue, even if the queue has
lasted so long that the minimum RTT includes it.
"""


class CongestionController:
    """RTT estimator, congestion window and pacer for one network path.

    All times are seconds on a monotonic clock.
    """

    def __init__(self, now: float) -> None:
        """Start in slow start, with the initial window and no RTT sample."""
        self.smoothed_rtt = 0.0
        """Smoothed RTT in seconds, or 0 before the first sample."""
        self.window = float(WINDOW_BYTES_INITIAL)
        self.bytes_in_flight = 0
        """Total size of the sent datagrams that are neither acknowledged nor declared lost."""
        self._rtt_variation = 0.0
        self.is_queueing = False
        """True if the recent RTT samples indicate a standing queue on the path."""
        self._min_rtt, self._min_rtt_at = 0.0, now
        self._recent_rtts: list[float] = []
        self._in_slow_start = True
        self._reduced_at = now
        self._credit, self._credit_at = float(WINDOW_BYTES_INITIAL), now

    @property
    def rto(self) -> float:
        """Retransmission timeout in seconds, computed from the smoothed RTT and its variation."""
        if not self.smoothed_rtt:
            return INITIAL_RTT_SECONDS
        return min(max(self.smoothed_rtt + 4 * self._rtt_variation, RTO_SECONDS_MIN), self.rto_max)

    @property
    def rto_max(self) -> float:
        """The longest retransmission timeout in seconds."""
        return max(RTO_SECONDS_MAX, 2 * self.smoothed_rtt)

    @property
    def has_long_queue(self) -> bool:
        """True if the smoothed RTT shows that packets wait long on the path."""
        return self.smoothed_rtt > min(self._min_rtt + LONG_QUEUE_SECONDS, UNQUEUED_RTT_SECONDS_MAX)

    def on_rtt_sample(self, rtt: float, now: float) -> None:
        """Update the RTT estimates with one sample, which must exclude the peer's ACK delay."""
        if not self.smoothed_rtt:
            self.smoothed_rtt, self._rtt_variation = rtt, rtt / 2
        else:
            self._rtt_variation += (abs(self.smoothed_rtt - rtt) - self._rtt_variation) / 4
            self.smoothed_rtt += (rtt - self.smoothed_rtt) / 8
        if (
            not self._min_rtt
            or rtt <= self._min_rtt
            or now > self._min_rtt_at + MIN_RTT_LIFETIME_SECONDS
        ):
            self._min_rtt, self._min_rtt_at = rtt, now
        self._recent_rtts.append(rtt)
        if len(self._recent_rtts) == QUEUE_SAMPLES:
            self.is_queueing = min(self._recent_rtts) > 1.5 * self._min_rtt + QUEUE_MARGIN_SECONDS
            self._recent_rtts.clear()

    def on_acked(self, size: int) -> None:
        """Record `size` acknowledged bytes and adjust the congestion window.

        The window shrinks while the path is queueing. Otherwise it grows, if at least half of it
        was in use.
        """
        was_in_use = 2 * self.bytes_in_flight >= self.window
        self.bytes_in_flight -= size
        if self.is_queueing:
            self._in_slow_start = False
            self.window = max(self.window - size / 8, min(self.window, WINDOW_BYTES_INITIAL))
        elif was_in_use:
            increase = size if self._in_slow_start else size * DATAGRAM_BYTES_MAX / self.window
            self.window = min(self.window + increase, WINDOW_BYTES_MAX)

    def on_lost(self, size: int, sent_at: float, now: float) -> None:
        """Record `size` lost bytes and reduce the window, at most once per round trip."""
        self.bytes_in_flight -= size
        if sent_at < self._reduced_at:
            return
        self._reduced_at, self._in_slow_start = now, False
        factor, floor = (
            (0.7, WINDOW_BYTES_MIN) if self.is_queueing else (0.85, WINDOW_BYTES_INITIAL)
        )
        self.window = max(self.window * factor, min(self.window, floor))

    def on_persistent_congestion(self) -> None:
        """Return to slow start with the minimum window, after repeated retransmission timeouts."""
        self.window, self._in_slow_start = float(WINDOW_BYTES_MIN), True

    def next_send_time(self, now: float) -> float | None:
        """Return the earliest time at which the pacer allows the next datagram.

        Returns:
            `now` if it may be sent immediately, or None while the congestion window is full.
        """
        if self.bytes_in_flight and self.bytes_in_flight + DATAGRAM_BYTES_MAX > self.window:
            return None
        rate = (
            (2 if self._in_slow_start else 1.25)
            * self.window
            / (self.smoothed_rtt or INITIAL_RTT_SECONDS)
        )
        burst = max(WINDOW_BYTES_INITIAL, rate * BURST_SECONDS)
        self._credit = min(burst, self._credit + rate * (now - self._credit_at))
        self._credit_at = now
        return now if self._credit > 0 else now + TICK_SECONDS - self._credit / rate

    def on_sent(self, size: int) -> None:
        """Record that a datagram of `size` bytes was sent."""
        self.bytes_in_flight += size
        self._credit -= size
