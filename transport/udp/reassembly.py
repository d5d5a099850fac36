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
        self._early: dict[int, bytearray] = {}  # Out-of-order data by offset. No two ranges touch.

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

    @property
    def ranges(self) -> Sequence[tuple[int, int]]:
        """The start and end offsets of each buffered out-of-order byte range."""
        return tuple((start, start + len(data)) for start, data in sorted(self._early.items()))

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
        if start > self.next_offset:
            return self._store_out_of_order(start, end, data)
        self._deliver(start, data)
        while self._early and (start := min(self._early)) <= self.next_offset:
            self._deliver(start, self._early.pop(start))
        return True

    def _deliver(self, start: int, data: bytes | bytearray) -> None:
        self._ready += data[self.next_offset - start :]
        self.next_offset = max(self.next_offset, start + len(data))

    def _store_out_of_order(self, start: int, end: int, data: bytes) -> bool:
        """Buffer out-of-order data, merging it with the ranges that it overlaps or touches.

        Return False if the data is already buffered, or would need more than `RANGES_MAX` ranges.
        """
        touched = [(first, last) for first, last in self.ranges if first <= end and start <= last]
        is_known = any(first <= start and end <= last for first, last in touched)
        if is_known or len(self._early) - len(touched) >= RANGES_MAX:
            return False
        pieces = [(first, self._early.pop(first)) for first, _ in touched]
        (base, merged), *others = sorted([*pieces, (start, bytearray(data))])
        for first, piece in others:
            merged += piece[base + len(merged) - first :]
        self._early[base] = merged
        return True
