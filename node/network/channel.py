"""One open link with a member, and what waits to go out on it."""

import enum
import logging
from collections.abc import Sequence
from dataclasses import dataclass

import trio

from node.network.relay import RELAYED
from transport.base import LinkClosed
from transport.link import Link

log = logging.getLogger(__name__)

FRAME_COST_BYTES = 64
"""Charged for each queued frame beside its bytes, so that tiny ones cannot add up to objects."""
DIRECT_BYTES_MAX = 64 << 10
"""Up to here a turn's frames for a peer are handed to the system by the owner itself, which saves a
task switch for each peer; more waits for the peer's own task."""
QUIET_SECONDS = 0.5
"""A direct link on which nothing came for so long gives way to whoever calls through another member."""
RACE_SECONDS = 5
"""Two links of those who dial each other at once open within so long: they take no longer to shake hands."""
SLOW_BYTES_MAX = 4 << 10
"""So much on a road that may be a radio: what has been handed over cannot be overtaken any more."""
SMALL_BYTES_MAX = 1 << 10
"""Up to here a frame overtakes longer ones on such a road: votes are shorter, blocks and dealings not."""


class PathRank(enum.IntEnum):
    """How good a way to a member is; a link over a better one takes the place of the others."""

    NONE = 0
    RELAYED = 1
    NEAR = 2
    """By Bluetooth."""
    DIRECT = 3


_REACH = {"relay": PathRank.RELAYED, "bluetooth": PathRank.NEAR}
"""By the name of the road."""


@dataclass(slots=True)
class PeerCounters:
    """What passed between this node and one peer since the start."""

    frames_received: int = 0
    frames_sent: int = 0
    bytes_received: int = 0
    bytes_sent: int = 0
    writes: int = 0
    links: int = 0
    dropped: int = 0
    """Frames that found the outbox full."""
    absent: int = 0
    """Frames for which there was no link."""
    hold_offs: int = 0
    """Times that its link was closed for what it did."""


class Channel:
    """One open link and what waits to go out on it."""

    __slots__ = (
        "_opened_at",
        "by_smaller",
        "counters",
        "is_known_place",
        "is_punched",
        "is_slow",
        "link",
        "owed_bytes",
        "queued_bytes",
        "reach",
        "scope",
        "waiting",
        "wanted",
    )

    def __init__(self, link: Link, counters: PeerCounters, *, by_smaller: bool) -> None:
        """`by_smaller`: it was dialled by the smaller of the two identity keys."""
        self.link = link
        self._opened_at = trio.current_time()
        self.reach = _REACH.get(link.road.name, PathRank.DIRECT)
        self.is_slow = self.reach is not PathRank.DIRECT  # it may be a radio: nothing is sent twice
        self.is_punched = False  # whether it leads through home routers that both ends opened
        self.is_known_place = False  # whether the other one listens where the link leads
        self.counters = counters
        self.by_smaller = by_smaller
        self.scope = trio.CancelScope()
        self.waiting: list[bytes] = []
        self.queued_bytes = 0
        self.owed_bytes = 0  # what the last direct send cost, if the system has not taken all of it
        self.wanted = trio.Event()

    @property
    def is_quiet(self) -> bool:
        """Whether nothing has come for a moment: the way may be over, or nobody speaks."""
        return self.link.unheard >= QUIET_SECONDS

    def outranks(self, newer: "Channel") -> bool:
        """Say whether this link stays beside a newer one: both ends have to decide alike.

        That is for two who dial each other at once. Whoever dials later has no link any more, as a laptop that has
        another address.
        """
        if self.reach != newer.reach:
            return self.reach > newer.reach and not self.is_quiet
        if trio.current_time() > self._opened_at + RACE_SECONDS:
            return False
        return self.by_smaller and not newer.by_smaller

    def queue(self, frame: bytes) -> None:
        """Let a frame go out behind those that wait, with the next `flush` or when `run` starts."""
        self.waiting.append(frame)
        self.queued_bytes += len(frame) + FRAME_COST_BYTES

    def flush(self) -> None:
        """Send what waits at once if that needs no waiting, else let the task of the link do it."""
        at_once = SLOW_BYTES_MAX if self.is_slow else DIRECT_BYTES_MAX
        if self.queued_bytes <= at_once and not self.link.is_sending:
            frames, self.waiting = self.waiting, []
            is_sent = self.link.send_nowait(frames)
            self.count(frames, self.queued_bytes)
            if is_sent:
                self.queued_bytes = 0
                return
            self.owed_bytes = self.queued_bytes
        self.wanted.set()

    def _next(self) -> list[bytes]:
        """Take out what goes next: everything, but on a slow road all that is small, or one long frame."""
        small, long = self.waiting, list[bytes]()
        if self.is_slow:
            small = []
            for frame in self.waiting:
                # Relayed records have an order, whatever their length.
                is_small = len(frame) <= SMALL_BYTES_MAX or frame[0] == RELAYED
                (small if is_small else long).append(frame)
        self.waiting = long if small else long[1:]
        return small or long[:1]

    async def run(self) -> None:
        """Send in one write whatever could not be sent at once, for as long as the link is open."""
        try:
            while True:
                while not (self.waiting or self.owed_bytes):
                    self.wanted = trio.Event()
                    await self.wanted.wait()
                frames = self._next()
                cost = sum(map(len, frames)) + FRAME_COST_BYTES * len(frames)
                owed, self.owed_bytes = self.owed_bytes, 0
                await self.link.send(frames)
                self.queued_bytes -= owed + cost
                self.count(frames, cost)
        except LinkClosed:
            return  # the reader learns it too, and says so

    def count(self, frames: Sequence[bytes], cost: int) -> None:
        """Take note of what has gone out."""
        self.counters.frames_sent += len(frames)
        self.counters.bytes_sent += cost - FRAME_COST_BYTES * len(frames)
        self.counters.writes += 1

    def close(self, why: str) -> None:
        """End the link soon, from any task, without waiting."""
        log.info("link closed remote=%s reason=%s", self.link.remote, why)
        self.scope.cancel()
