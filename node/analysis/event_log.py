"""The events of one table for the HTML report, from a simulation or from recordings.

Messages outnumber all other events by orders of magnitude, so only messages are sampled. Their
totals are counted before sampling, and so cover the whole run.
"""

import heapq
from collections import deque
from typing import NamedTuple

import msgspec

LOST, UNKNOWN = -1, -2
"""Special values for a message's arrival time, `TraceEvent.at_ms`.

`LOST` means that the message never arrived. `UNKNOWN` means that only its sender or only its
receiver has a recording of that time.
"""
TRAFFIC_BUCKETS_MAX = 400
"""Limit on time buckets in the traffic plot; about as many as its width can resolve."""
MESSAGES_PER_BUCKET = 16
"""An `EventLog` divides its message limit by this number to get its limit on traffic buckets.

A bucket holds the traffic statistics of one interval of time. A log with a low message limit thus
stays small, which matters when a simulation has thousands of logs.
"""
TEXT_CHARS_MAX = 300
"""Limit on the text of a message or of an event in a block, which may list dozens of bets."""
_GOLDEN_RATIO = 0x9E3779B9
"""Multiplier that gives each message a pseudo-random rank for sampling (Fibonacci hashing).

Its multiples modulo 2**32 are evenly spread. Keeping every n-th message instead could select the
same recipient of every broadcast.
"""


class TraceEvent(NamedTuple):
    """One event at a table, `ms` milliseconds after the start of the log.

    `host` is the node at which it happened, or -1 for the whole table. If the event is a message,
    it has a `peer` and a `size` in bytes, and `at_ms` is its arrival time, `LOST` or `UNKNOWN`.
    `view` and `block` are the view and the block height that an event concerns, or 0.
    """

    ms: int
    host: int
    kind: str
    peer: int = -1
    at_ms: int = 0
    size: int = 0
    text: str = ""
    view: int = 0
    block: int = 0


class MessageTotals(msgspec.Struct, array_like=True):
    """How many messages were sent, their size in bytes, and how many of them were lost."""

    count: int = 0
    size: int = 0
    lost: int = 0


class MessageStatistics(msgspec.Struct):
    """Statistics of all messages of a table, including those that were not retained.

    Attributes:
        step_ms: The length of a time bucket. The first bucket starts at 0.
        buckets: The bytes sent in each time bucket, by message type. Trailing zeros are omitted.
        totals: The totals by message type and sender.
        complete_from_ms: Every message that was sent at or after this time was retained.
    """

    step_ms: int = 1
    buckets: dict[str, list[int]] = {}
    totals: dict[str, dict[int, MessageTotals]] = {}
    complete_from_ms: int = 0


class EventLog:
    """A log of a table's events that keeps a bounded number of messages, and all other events.

    Half of the capacity for messages holds the most recent ones, because in a failed simulation
    they lead up to the failure. The other half holds an even sample of all earlier messages. The
    sample is deterministic.
    """

    def __init__(self, messages_max: int) -> None:
        """Create an empty log that retains at most `messages_max` messages."""
        self.traffic = MessageStatistics()
        self._sample_max = messages_max // 2
        self._recent_max = messages_max - self._sample_max
        self._buckets_max = min(max(messages_max // MESSAGES_PER_BUCKET, 2), TRAFFIC_BUCKETS_MAX)
        self._count = 0
        self._others: list[tuple[int, TraceEvent]] = []
        self._recent: deque[tuple[int, TraceEvent]] = deque()
        self._sample: list[tuple[int, int, TraceEvent]] = []  # a heap by pseudorandom priority
        self._evicted = 0

    def add(self, event: TraceEvent) -> None:
        """Add an event. Events need not be in time order, but `event.ms` must not be negative."""
        self._count += 1
        if len(event.text) > TEXT_CHARS_MAX and (event.peer >= 0 or event.block):
            event = event._replace(text=f"{event.text[: TEXT_CHARS_MAX - 1]}…")
        if event.peer < 0:
            self._others.append((self._count, event))
            return
        self._count_message(event)
        self._recent.append((self._count, event))
        if len(self._recent) > self._recent_max:
            self._evicted += 1
            entry = (self._evicted * _GOLDEN_RATIO & 0xFFFFFFFF, *self._recent.popleft())
            if len(self._sample) < self._sample_max:
                heapq.heappush(self._sample, entry)
            else:
                _, _, dropped = heapq.heappushpop(self._sample, entry)
                self.traffic.complete_from_ms = max(self.traffic.complete_from_ms, dropped.ms + 1)

    def _count_message(self, message: TraceEvent) -> None:
        traffic = self.traffic
        while message.ms >= traffic.step_ms * self._buckets_max:
            traffic.step_ms *= 2
            for row in traffic.buckets.values():
                row[:] = [sum(row[index : index + 2]) for index in range(0, len(row), 2)]
        row, index = traffic.buckets.setdefault(message.kind, []), message.ms // traffic.step_ms
        if index >= len(row):
            row += [0] * (index + 1 - len(row))
        row[index] += message.size
        senders = traffic.totals.setdefault(message.kind, {})
        totals = senders.get(message.host) or senders.setdefault(message.host, MessageTotals())
        totals.count += 1
        totals.size += message.size
        totals.lost += message.at_ms == LOST

    def events(self) -> list[TraceEvent]:
        """Return the retained events in time order. Ties stay in the order of addition."""
        numbered = [*self._others, *self._recent, *(entry[1:] for entry in self._sample)]
        return [event for _, event in sorted(numbered, key=lambda item: (item[1].ms, item[0]))]
