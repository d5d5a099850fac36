"""Bounded buffer that puts received stream data back in order (PROTOCOL 14.1)."""

from collections.abc import Sequence

RANGES_MAX = 32
"""Maximum number of out-of-order byte ranges that are buffered and reported to the sender.

Data that would create a further range is dropped.
"""
RECEIVE_WINDOW_BYTES_INITIAL = 128 << 10
RECEIVE_WINDOW_BYTES_MAX = 2 << 20
"""Maximum receive window, which covers unread and out-of-order data.

The window starts small and grows with the bytes received, so a new peer can tie up little memory.
"""


class ReassemblyBuffer:
    """Receive buffer that reorders the data of one stream. Byte offsets start at 0."""

    def __init__(self) -> None:
        self.next_offset = 0
        """Offset of the first missing byte. All earlier bytes have been received."""
        self._ready = bytearray()
        self._early = bytearray()  # The stream from `next_offset` on, with zeros in its gaps.
        self.ranges: Sequence[tuple[int, int]] = ()
        """The start and end offsets of the out-of-order data, sorted. No two ranges touch."""

    @property
    def window(self) -> int:
        """The receive window: the number of bytes that may be buffered."""
        return min(RECEIVE_WINDOW_BYTES_INITIAL + self.next_offset, RECEIVE_WINDOW_BYTES_MAX)

    @property
    def limit(self) -> int:
        """The flow-control limit: the first stream offset that is not yet accepted."""
        return self.next_offset - len(self._ready) + self.window

    @property
    def has_ready(self) -> bool:
        """True if in-order data is available to `read`."""
        return bool(self._ready)

    def read(self) -> bytes:
        """Remove and return all in-order data."""
        data, self._ready = bytes(self._ready), bytearray()
        return data

    def put(self, start: int, data: bytes) -> bool:
        """Insert `data` at stream offset `start`. Return True if any new bytes were stored.

        Data is dropped if it exceeds `limit` or would create more than `RANGES_MAX` ranges.
        """
        end = start + len(data)
        if end <= self.next_offset or end > self.limit:
            return False
        if start < self.next_offset:
            start, data = self.next_offset, data[self.next_offset - start :]
        if any(first <= start and end <= last for first, last in self.ranges):
            return False
        ranges = _with_range(self.ranges, start, end)
        ready_bytes = ranges.pop(0)[1] - start if start == self.next_offset else 0
        if len(ranges) > RANGES_MAX:
            return False
        # Writing in place keeps a small segment from causing a copy of its large neighbor.
        position = start - self.next_offset
        self._early += bytes(max(position - len(self._early), 0))
        self._early[position : position + len(data)] = data
        self._ready += self._early[:ready_bytes]
        del self._early[:ready_bytes]
        self.next_offset += ready_bytes
        self.ranges = tuple(ranges)
        return True


def _with_range(ranges: Sequence[tuple[int, int]], start: int, end: int) -> list[tuple[int, int]]:
    """Return sorted ranges with one more, which absorbs those that it overlaps or touches."""
    apart = []
    for first, last in ranges:
        if first <= end and start <= last:
            start, end = min(first, start), max(last, end)
        else:
            apart.append((first, last))
    return sorted([*apart, (start, end)])
