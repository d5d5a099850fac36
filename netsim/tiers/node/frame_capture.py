"""Capture the plaintext frames of full nodes at both ends of each encrypted link.

Frames are captured where they pass between a replica and its runtime. Links preserve order, so a
received frame matches the oldest equal frame in flight. Any older frames were lost when a link
closed.
"""

from collections import deque
from collections.abc import Callable

from netsim.model.trace import Trace


class FrameCapture:
    """Matches sent frames with received frames, and records them in a trace."""

    def __init__(self, trace: Trace, now_ms: Callable[[], int]) -> None:
        """Record frames in `trace`. `now_ms` returns the virtual time."""
        self._trace = trace
        self._now_ms = now_ms
        self._in_flight: dict[tuple[int, int], deque[tuple[int, bytes]]] = {}

    def on_send(self, sender: int, receiver: int, data: bytes) -> None:
        """Record a frame as in flight from one host to another, even if their link is down."""
        queue = self._in_flight.setdefault((sender, receiver), deque(maxlen=self._trace.keep))
        queue.append((self._now_ms(), data))

    def on_receive(self, sender: int, receiver: int, data: bytes) -> None:
        """Record a frame's arrival, and record older frames on the same link as lost."""
        queue = self._in_flight.get((sender, receiver), ())
        while queue:
            sent_ms, frame = queue.popleft()
            is_match = frame == data
            self._trace.message(
                sent_ms, sender, receiver, self._now_ms() if is_match else -1, frame
            )
            if is_match:
                return

    def flush(self) -> None:
        """Record all frames that are still in flight as lost."""
        for (sender, receiver), queue in self._in_flight.items():
            for sent_ms, data in queue:
                self._trace.message(sent_ms, sender, receiver, -1, data)
        self._in_flight.clear()
