"""Measures the round trip of a link that a third party carries, without I/O (PROTOCOL 14.8).

A forwarder could recognize probes by their size, and delay only the other records. Every record is
therefore timed. Its *transit* is the receiver's clock minus the sender's, and includes the unknown
offset between the two. That offset cancels in the sum of the transits of both directions.
"""

import math
import struct

TIMING = struct.Struct(">hh")
"""The sender's clock, and the longest transit that it has seen since its last record, in ticks."""
TICK_SECONDS = 0.004
"""With this unit, 16 bits hold a round trip of two minutes, which is twice the longest timeout."""
SILENCE_SECONDS = 4
"""Longer silence counts as delay. A ping is due after 2 s, and a broker's stream holds it 1.8 s."""
MEMORY_SECONDS = 3
"""The weight of a sample falls by the factor e in this time, which spans several blocks."""


def _wrapped(ticks: int) -> int:
    return (ticks + 0x8000) % 0x10000 - 0x8000


class DelayMeter:
    """The timing of one end of a link. Each `now` is a monotonic time in seconds."""

    def __init__(self, now: float) -> None:
        """Start this end's clock at 0."""
        self._started_at = self._received_at = now
        self._transit = self._longest_transit = 0
        self._sum = self._sum_of_squares = 0.0

    def seconds(self, now: float) -> float:
        """Return the recent round-trip time, or 0 if it is not known yet.

        Each sample is weighted by its own length, so many quick records cannot hide a long stall.
        """
        mean = self._sum_of_squares / self._sum if self._sum else 0.0
        return mean + self._overdue_seconds(now)

    def stamp(self, now: float) -> bytes:
        """Return the timing field of a record that is sent now."""
        longest = self._longest_transit + round(self._overdue_seconds(now) / TICK_SECONDS)
        self._longest_transit = self._transit
        return TIMING.pack(self._clock(now), _wrapped(longest))

    def on_received(self, timing: bytes, now: float, *, is_ping: bool) -> None:
        """Take a sample from the timing field of a record, which has `TIMING.size` bytes."""
        sent_at, outward = TIMING.unpack(timing)
        transit = _wrapped(self._clock(now) - sent_at)
        # A ping may have waited at its sender, so it can show only that the path has improved.
        self._transit = min(transit, self._transit) if is_ping else transit
        self._longest_transit = max(self._longest_transit, self._transit)
        sample = max(1, _wrapped(outward + self._transit)) * TICK_SECONDS
        decay = math.exp((self._received_at - now) / MEMORY_SECONDS)
        self._sum = self._sum * decay + sample
        self._sum_of_squares = self._sum_of_squares * decay + sample * sample
        self._received_at = now

    def _clock(self, now: float) -> int:
        return _wrapped(round((now - self._started_at) / TICK_SECONDS))

    def _overdue_seconds(self, now: float) -> float:
        return max(0.0, now - self._received_at - SILENCE_SECONDS)
