"""Samples for a node's recording: lost packets, its computer's network, and its own warnings."""

import math
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

import trio

from node.network.channel import Channel
from node.recording.clock_log import SteadyClock
from node.recording.notes import (
    LOSS_MEMORY_SECONDS,
    SAMPLE_SECONDS,
    Change,
    ComputerChanged,
    Packets,
    RecordNote,
)
from node.recording.quotes import LogQuotes
from node.runtime.runtime import ProtocolRuntime
from transport.base import PacketCounts
from transport.wakeup import wait_for_tick

IDLE_SECONDS = 60
"""A table without input for this long records no packets, which would displace its last game."""
TALLY_SECONDS = 30
"""The shortest time between two reports of a `Tally`."""
TALLY_KEYS_MAX, TOTAL_KEYS_MAX = 16, 64


class Tally:
    """Counts events that a stranger can cause at any rate, and reports them at a bounded rate.

    Attributes:
        totals: All events so far. Those beyond `TOTAL_KEYS_MAX` keys have the key "".
    """

    def __init__(self) -> None:
        """Start with no events. The first is reported without delay."""
        self._counts, self.totals = Counter[str](), Counter[str]()
        self._due_at = -math.inf

    def add(self, key: str) -> None:
        """Count an event. Beyond `TALLY_KEYS_MAX` keys in one report, it gets the key ""."""
        self._counts[key if key in self._counts or len(self._counts) < TALLY_KEYS_MAX else ""] += 1
        self.totals[key if key in self.totals or len(self.totals) < TOTAL_KEYS_MAX else ""] += 1

    def report(self, write: Callable[[str, int], None], *, is_last: bool = False) -> None:
        """Pass each key and its count since the last report to `write`, if a report is due."""
        if self._counts and (is_last or trio.current_time() >= self._due_at):
            counts, self._counts = self._counts, Counter()
            self._due_at = trio.current_time() + TALLY_SECONDS
            for key, count in [*counts.items()]:  # A thread may still be adding to it.
                write(key, count)


@dataclass
class _LinkSample:
    channel: Channel
    counts: PacketCounts
    lost_at: float = -math.inf


class _Sampler:
    def __init__(self, runtime: ProtocolRuntime, record: RecordNote) -> None:
        self._runtime, self._record = runtime, record
        self._links: dict[int, _LinkSample] = {}
        self._steps, self._active_at = 0, trio.current_time()
        self._clock = SteadyClock()
        self._hosts: frozenset[str] = frozenset()
        self._is_offline = False

    def sample_computer(self) -> None:
        now = self._runtime.now()
        self._clock.read(now.mono_ms, now.wall_ms)
        if self._clock.jump_ms:  # An idle table has no other input that would date a sleep.
            self._record(ComputerChanged(Change.CLOCK_JUMP))
        hosts = self._runtime.announcer.local_hosts
        if (is_offline := bool(self._hosts) and not hosts) != self._is_offline:
            self._is_offline = is_offline
            self._record(ComputerChanged(Change.OFFLINE if is_offline else Change.ONLINE))
        if hosts and self._hosts - hosts:
            self._record(ComputerChanged(Change.NEW_ADDRESS))
        self._hosts = hosts or self._hosts

    def sample_links(self) -> None:
        if self._steps != self._runtime.counters.steps:
            self._steps, self._active_at = self._runtime.counters.steps, trio.current_time()
        earlier, self._links = self._links, {}
        for peer in self._runtime.mesh.other_peers:
            if peer.channel is not None:
                last = earlier.get(peer.index)
                if last is None or last.channel is not peer.channel:
                    last = _LinkSample(peer.channel, PacketCounts())
                self._links[peer.index] = last
                self._sample_link(peer.index, last)

    def _sample_link(self, peer: int, last: _LinkSample) -> None:
        now, is_first = trio.current_time(), not any(last.counts)
        # A late packet lowers a count of lost ones.
        counts = PacketCounts(*map(max, last.channel.link.path.packets, last.counts, strict=False))
        added = PacketCounts(*(new - old for new, old in zip(counts, last.counts, strict=True)))
        last.counts = counts
        if added.sent_lost or added.expected_lost:
            last.lost_at = now
        is_notable = is_first or now < last.lost_at + LOSS_MEMORY_SECONDS
        if any(added) and is_notable and now < self._active_at + IDLE_SECONDS:
            self._record(Packets(peer, *added))


async def record_samples(runtime: ProtocolRuntime, quotes: LogQuotes, record: RecordNote) -> None:
    """Take a sample every `SAMPLE_SECONDS`, and record what is notable, until cancelled."""
    sampler = _Sampler(runtime, record)
    try:
        while True:
            sampler.sample_computer()
            sampler.sample_links()
            quotes.report(record)
            await wait_for_tick(SAMPLE_SECONDS)
    finally:
        quotes.report(record, is_last=True)
