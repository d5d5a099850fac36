"""Bounded buffer that puts received stream data back in order (PROTOCOL 14.1)."""

from bisect import bisect_left, bisect_right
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

    __slots__ = ("_data", "_ends", "_ready", "_ready_bytes", "_starts", "next_offset")

    def __init__(self) -> None:
        self.next_offset = 0
        """Offset of the first missing byte. All earlier bytes have been received."""
        self._ready: list[bytes] = []
        self._ready_bytes = 0
        self._starts: list[int] = []
        self._ends: list[int] = []
        self._data: list[bytearray] = []

    @property
    def window(self) -> int:
        """The receive window: the number of bytes that may be buffered."""
        return min(RECEIVE_WINDOW_BYTES_INITIAL + self.next_offset, RECEIVE_WINDOW_BYTES_MAX)

    @property
    def limit(self) -> int:
        """The flow-control limit: the first stream offset that is not yet accepted."""
        return self.next_offset - self._ready_bytes + self.window

    @property
    def has_ready(self) -> bool:
        """True if in-order data is available to `read`."""
        return bool(self._ready)

    @property
    def ranges(self) -> Sequence[tuple[int, int]]:
        """The start and end offsets of each buffered out-of-order byte range."""
        return tuple(zip(self._starts, self._ends, strict=True)) if self._starts else ()

    def read(self) -> bytes:
        """Remove and return all in-order data."""
        data = self._ready[0] if len(self._ready) == 1 else b"".join(self._ready)
        self._ready.clear()
        self._ready_bytes = 0
        return data

    def put(self, start: int, data: bytes) -> bool:
        """Insert `data` at stream offset `start`. Return True if any new bytes were stored.

        Data is dropped if it exceeds `limit` or would create more than `RANGES_MAX` ranges.
        """
        end = start + len(data)
        if end <= self.next_offset or end > self.limit:
            return False
        if start > self.next_offset:
            return self._store_out_of_order(start, end, data)
        self._deliver(data[self.next_offset - start :])
        while self._starts and self._starts[0] <= self.next_offset:
            start, end, buffered = self._starts.pop(0), self._ends.pop(0), self._data.pop(0)
            if end > self.next_offset:
                self._deliver(bytes(buffered[self.next_offset - start :]))
        return True

    def _deliver(self, data: bytes) -> None:
        self._ready.append(data)
        self._ready_bytes += len(data)
        self.next_offset += len(data)

    def _store_out_of_order(self, start: int, end: int, data: bytes) -> bool:
        """Buffer out-of-order data, merging it with the ranges that it overlaps or touches.

        Return False if the data is already buffered, or would need more than `RANGES_MAX` ranges.
        """
        first, last = bisect_left(self._ends, start), bisect_right(self._starts, end)
        if first == last:
            if len(self._data) >= RANGES_MAX:
                return False
            self._starts.insert(first, start)
            self._ends.insert(first, end)
            self._data.insert(first, bytearray(data))
            return True
        head_start, tail_end = self._starts[first], self._ends[last - 1]
        if head_start <= start and end <= self._ends[first]:
            return False
        merged = self._data[first]
        if start < head_start:
            merged = bytearray(data) + (merged[end - head_start :] if last == first + 1 else b"")
        else:
            merged += data[self._ends[first] - start :]
        if last > first + 1 and tail_end > end:
            merged += self._data[last - 1][end - self._starts[last - 1] :]
        self._starts[first:last] = [min(start, head_start)]
        self._ends[first:last] = [max(end, tail_end)]
        self._data[first:last] = [merged]
        return True
