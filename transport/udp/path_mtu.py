"""Path MTU discovery without ICMP, after RFC 8899 (PROTOCOL 14.1).

Some paths drop large packets silently, for example a tunnel inside a tunnel. A stream starts with
the largest datagram size and falls back to the smallest when its data goes unacknowledged. Padded
probes, which the peer echoes, then find the largest size that works.
"""

import math
from collections.abc import Sequence

from transport.udp.congestion import DATAGRAM_BYTES_MAX

DATAGRAM_BYTES_MIN = 256
"""The smallest datagram size. Headers take about a quarter of it."""
DATAGRAM_SIZES = (DATAGRAM_BYTES_MIN, 512, 1024, DATAGRAM_BYTES_MAX)
CONFIRMATIONS = 8
"""Number of answered probes needed to conclude that the path drops larger datagrams.

Only probes of the current datagram size count. An answer to a larger probe restarts the count.
If half of all probes are lost at random, a wrong verdict has a probability of about 1 in 6,000.
"""
REPROBE_SECONDS = 30
"""Interval between probes of a path that drops large datagrams, in case it no longer does."""


class PathMtu:
    """The datagram size for one path, as a state machine without I/O."""

    def __init__(self) -> None:
        """Start with the largest datagram size, which nearly every path delivers."""
        self.datagram_bytes = DATAGRAM_BYTES_MAX
        self._confirmations = 0
        self._probed_at = -math.inf

    @property
    def limit(self) -> int:
        """The path's limit on the datagram size, or 0 if no limit is confirmed.

        The limit is the size in use, once probes have shown that the path drops larger datagrams.
        """
        return self.datagram_bytes if self._confirmations >= CONFIRMATIONS else 0

    def fall_back(self) -> None:
        """Use the smallest datagram size until the peer echoes a larger probe."""
        self.datagram_bytes, self._confirmations = DATAGRAM_BYTES_MIN, 0

    def probe_sizes(self, now: float) -> Sequence[int]:
        """Return the sizes of the probes to send now. Call this at regular intervals."""
        if self.datagram_bytes == DATAGRAM_BYTES_MAX or (
            self.limit and now < self._probed_at + REPROBE_SECONDS
        ):
            return ()
        self._probed_at = now
        return [size for size in reversed(DATAGRAM_SIZES) if size >= self.datagram_bytes]

    def on_echo(self, size: int) -> None:
        """Record that a probe of `size` bytes has crossed the path in both directions."""
        if size > self.datagram_bytes:
            self.datagram_bytes, self._confirmations = size, 0
        elif size == self.datagram_bytes < DATAGRAM_BYTES_MAX:
            self._confirmations += 1
