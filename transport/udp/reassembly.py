"""One direction's bytes put in order again, however they arrive, within bounds (PROTOCOL 14.1)."""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence

RUNS_MAX = 32
"""Stretches behind a gap that are kept, and told to the sender; what would make one more is dropped."""
ROOM_BYTES_START = 128 << 10
ROOM_BYTES_MAX = 2 << 20
"""What may wait to be read or for a gap to close. A stranger, who has sent little, gets little."""


class ReassemblyBuffer:
    """What has arrived of a stream whose bytes are counted from 0."""

    __slots__ = ("_begins", "_data", "_ends", "_ready", "_ready_bytes", "taken")

    def __init__(self) -> None:
        """Begin at byte 0."""
        self.taken = 0
        """Everything before this byte has arrived."""
        self._ready: list[bytes] = []
        self._ready_bytes = 0
        self._begins: list[int] = []
        self._ends: list[int] = []
        self._data: list[bytearray] = []

    @property
    def room(self) -> int:
        """How many bytes may wait."""
        return min(ROOM_BYTES_START + self.taken, ROOM_BYTES_MAX)

    @property
    def limit(self) -> int:
        """No byte from here on is accepted yet."""
        return self.taken - self._ready_bytes + self.room

    @property
    def has_ready(self) -> bool:
        """Whether there is something to read."""
        return bool(self._ready)

    @property
    def runs(self) -> Sequence[tuple[int, int]]:
        """Return where each stretch behind a gap begins and ends."""
        return tuple(zip(self._begins, self._ends, strict=True)) if self._begins else ()

    def read(self) -> bytes:
        """Return all that is in order."""
        data = self._ready[0] if len(self._ready) == 1 else b"".join(self._ready)
        self._ready.clear()
        self._ready_bytes = 0
        return data

    def put(self, begin: int, data: bytes) -> bool:
        """Take bytes from `begin` on; say whether any of them was news and could be kept."""
        end = begin + len(data)
        if end <= self.taken or end > self.limit:
            return False
        if begin > self.taken:
            return self._keep(begin, end, data)
        self._deliver(data[self.taken - begin :])
        while self._begins and self._begins[0] <= self.taken:
            begin, end, run = self._begins.pop(0), self._ends.pop(0), self._data.pop(0)
            if end > self.taken:
                self._deliver(bytes(run[self.taken - begin :]))
        return True

    def _deliver(self, data: bytes) -> None:
        self._ready.append(data)
        self._ready_bytes += len(data)
        self.taken += len(data)

    def _keep(self, begin: int, end: int, data: bytes) -> bool:
        """Put bytes behind a gap, as one with the stretches that they touch."""
        first, last = bisect_left(self._ends, begin), bisect_right(self._begins, end)
        if first == last:
            if len(self._data) >= RUNS_MAX:
                return False
            self._begins.insert(first, begin)
            self._ends.insert(first, end)
            self._data.insert(first, bytearray(data))
            return True
        head_begin, tail_end = self._begins[first], self._ends[last - 1]
        if head_begin <= begin and end <= self._ends[first]:
            return False
        whole = self._data[first]
        if begin < head_begin:
            whole = bytearray(data) + (whole[end - head_begin :] if last == first + 1 else b"")
        else:
            whole += data[self._ends[first] - begin :]
        if last > first + 1 and tail_end > end:
            whole += self._data[last - 1][end - self._begins[last - 1] :]
        self._begins[first:last] = [min(begin, head_begin)]
        self._ends[first:last] = [max(end, tail_end)]
        self._data[first:last] = [whole]
        return True
