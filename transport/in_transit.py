"""Tracks which frames a link's peer has yet to receive, without I/O (PROTOCOL 14).

A link is reliable, so a second copy of a frame is useless while the first is on its way. On a slow
link such copies would delay everything behind them, and that delay would cause further copies.
"""

import math
from collections import deque
from collections.abc import Sequence

from transport.framing import LENGTH_PREFIX_BYTES

SENT_BYTES_MAX = 2 << 20
"""Maximum total size of the sent, unacknowledged frames that are tracked. Beyond it, the oldest are
forgotten, so duplicates of them are no longer suppressed.
"""
FRAME_COST_BYTES = 128
"""Overhead that each sent frame counts toward `SENT_BYTES_MAX`, in addition to its length."""


class InTransit:
    """The frames that are queued for one link, or sent on it but not acknowledged."""

    def __init__(self) -> None:
        self._frames: set[bytes] = set()
        # Pairs of a record count and a sent frame. Acknowledging that count delivers the frame.
        self._sent: deque[tuple[int, bytes]] = deque()
        self._sent_bytes = 0

    def __contains__(self, frame: bytes) -> bool:
        """Return True if an equal frame will reach the peer, unless the link closes first."""
        return frame in self._frames

    def on_queued(self, frame: bytes) -> None:
        """Remember a frame that is waiting to be sent. The caller limits how many are waiting."""
        self._frames.add(frame)

    def on_sent(self, frames: Sequence[bytes], records_before: int, record_bytes: int) -> None:
        """Note, for each of `frames`, which encrypted record will carry its last byte.

        The frame counts as delivered once the peer acknowledges that record. The link has sent
        `records_before` records so far, and is now splitting `frames` into records of
        `record_bytes` each.
        """
        end = 0
        for frame in frames:
            end += LENGTH_PREFIX_BYTES + len(frame)
            if frame in self._frames:
                self._sent.append((records_before + math.ceil(end / record_bytes), frame))
                self._sent_bytes += len(frame) + FRAME_COST_BYTES
        while self._sent_bytes > SENT_BYTES_MAX:
            self._forget_oldest()

    def on_acknowledged(self, records: int) -> None:
        """Forget the sent frames that lie wholly in the link's first `records` Noise messages."""
        while self._sent and self._sent[0][0] <= records:
            self._forget_oldest()

    def _forget_oldest(self) -> None:
        _, frame = self._sent.popleft()
        self._frames.discard(frame)
        self._sent_bytes -= len(frame) + FRAME_COST_BYTES
