"""An open link to a member together with its send queue."""

import enum
import logging
from collections.abc import Sequence
from dataclasses import dataclass

import trio

from node.network.frames import ServiceFrame
from transport.base import BROKER_PATH, LinkClosed, LinkFault, split_remote
from transport.link import IDLE_TIMEOUT_SECONDS, TIMEOUT_POLL_SECONDS, Link

log = logging.getLogger(__name__)

FRAME_COST_BYTES = 64
"""Overhead counted for each queued frame, so that many tiny frames cannot exhaust memory."""
INLINE_BYTES_MAX = 64 << 10
"""The most queued bytes that the event loop writes to a direct link itself.

Writing inline saves a task switch per peer. Larger amounts are left to the link's sender task.
"""
IDLE_SECONDS = 0.5
"""A link that has received nothing for this long may be replaced by a link on a worse path."""
PROBE_TIMEOUT_SECONDS = 0.1
"""How long an idle link has to answer a probe before a link on a worse path may replace it."""
SIMULTANEOUS_DIAL_SECONDS = 5
"""Two links that open within this time count as a simultaneous dial by both peers.

A handshake cannot take longer than this.
"""
SLOW_INLINE_BYTES_MAX = 4 << 10
"""The most queued bytes that the event loop itself writes to a link that is not direct.

Larger amounts are left to the link's sender task, which sends small frames such as votes first. The
limit is low because a vote cannot overtake data that has already been written.
"""
SHORT_QUEUE_BYTES, BUSY_QUEUE_SECONDS = 16 << 10, 0.05
"""`send_when_free` waits until at most this many bytes are queued, and polls at this interval."""
PRIORITY_FRAME_BYTES_MAX = 8 << 10
"""Frames up to this size are sent before larger ones, except on a direct TCP or UDP link.

Votes and ordinary blocks are below this size, and full dealings (batches of secret shares) are
above it. Blocks get the same priority as votes, because a vote that overtook its block would make
the peer request that block.
"""


class PathRank(enum.IntEnum):
    """Quality of the network path to a member. See `Channel.outranks`."""

    NONE = 0
    BROKERED = 1
    FORWARDED = 2
    BLUETOOTH = 3
    DIRECT = 4


_RANK_BY_TRANSPORT = {
    BROKER_PATH: PathRank.BROKERED,
    "forwarded": PathRank.FORWARDED,
    "bluetooth": PathRank.BLUETOOTH,
}
"""Path rank by transport name. All other transports are direct."""


@dataclass(slots=True)
class PeerCounters:
    """Traffic between this node and one peer since the process started."""

    frames_received: int = 0
    frames_sent: int = 0
    bytes_received: int = 0
    bytes_sent: int = 0
    writes: int = 0
    links: int = 0
    dropped_queue_full: int = 0
    """Outgoing frames dropped because the send queue was full."""
    dropped_no_link: int = 0
    """Outgoing frames dropped because there was no link."""
    bans: int = 0
    """Number of times that the peer was temporarily banned for protocol faults."""


class Channel:
    """An open link to a peer and the queue of frames waiting to be sent on it."""

    def __init__(self, link: Link, counters: PeerCounters, *, dialed_by_smaller: bool) -> None:
        """Wrap `link`. `dialed_by_smaller` is True if the smaller identity key dialed it."""
        self.link = link
        self._opened_at = trio.current_time()
        self.rank = _RANK_BY_TRANSPORT.get(link.path.name, PathRank.DIRECT)
        self.via = link.path.via
        # Any other path may use Bluetooth.
        self.sends_small_first = self.rank is not PathRank.DIRECT
        self.is_punched = False  # True if the link was opened by NAT hole punching
        self.is_listen_address = False  # True if the peer listens on the link's remote address
        self.counters = counters
        self.dialed_by_smaller = dialed_by_smaller
        self.scope = trio.CancelScope()
        self.queued_frames: list[bytes] = []
        self.queued_bytes = 0
        # queue cost of the last inline write, if the link did not accept all of it
        self.unfinished_bytes = 0
        self.send_needed = trio.Event()

    def has_stalled(self, fault: LinkFault) -> bool:
        """Return True if the link, which closed with `fault`, had stopped delivering data.

        That is certain if this node timed out. If only this node's outgoing data was lost, the peer
        times out instead, and this node sees just a closed link. To catch that case, a link also
        counts as stalled if it closed about one idle timeout after it opened.
        """
        lifetime = trio.current_time() - self._opened_at
        return (
            fault in {LinkFault.IDLE_TIMEOUT, LinkFault.STALLED}
            or abs(lifetime - IDLE_TIMEOUT_SECONDS) <= 2 * TIMEOUT_POLL_SECONDS
        )

    @property
    def is_idle(self) -> bool:
        """True if nothing was received recently: either the path failed or the peer is idle."""
        return self.link.idle_seconds >= IDLE_SECONDS

    def outranks(self, newer: Channel) -> bool:
        """Return True if this link should be kept instead of a newer link to the same peer.

        Both ends must reach the same decision. A better path wins unless it is idle. If both peers
        dialed at the same time, the link dialed by the smaller identity key wins. A peer that dials
        later has lost its link, for example after an address change, so then the newer link wins.
        Between two paths through third parties, a later dial also wins, because its dialer has
        compared them.
        """
        is_later = trio.current_time() > self._opened_at + SIMULTANEOUS_DIAL_SECONDS
        if is_later and (self.rank == newer.rank or (self.via and newer.via)):
            return False
        if self.rank != newer.rank:
            return self.rank > newer.rank and not self.is_idle
        return self.dialed_by_smaller and not newer.dialed_by_smaller

    def queue(self, frame: bytes) -> None:
        """Append a frame to the send queue.

        It is sent by the next `flush`, or when `run` starts.
        """
        self.link.in_transit.on_queued(frame)
        self.queued_frames.append(frame)
        self.queued_bytes += len(frame) + FRAME_COST_BYTES

    def flush(self) -> None:
        """Send the queued frames inline if that cannot block; otherwise wake the sender task."""
        inline_bytes_max = SLOW_INLINE_BYTES_MAX if self.sends_small_first else INLINE_BYTES_MAX
        if self.queued_bytes <= inline_bytes_max and not self.link.is_sending:
            frames, self.queued_frames = self.queued_frames, []
            is_sent = self.link.send_nowait(frames)
            self._count_write(frames, self.queued_bytes)
            if is_sent:
                self.queued_bytes = 0
                return
            self.unfinished_bytes = self.queued_bytes
        self.send_needed.set()

    async def send_when_free(self, frame: bytes) -> None:
        """Send a frame once the send queue is short. It is never dropped."""
        while self.queued_bytes > SHORT_QUEUE_BYTES:  # noqa: ASYNC110  (the queue has no such event)
            await trio.sleep(BUSY_QUEUE_SECONDS)
        self.queue(frame)
        self.flush()

    def _take_next_batch(self) -> list[bytes]:
        """Remove and return the frames for the next write.

        A direct link writes its whole queue. Any other link writes all small frames, or one large
        frame if there are no small ones. A frame is small if it has at most
        `PRIORITY_FRAME_BYTES_MAX` bytes. Forwarding frames always count as small.
        """
        small, large = list[bytes](), list[bytes]()
        for frame in self.queued_frames:
            # Forwarded records must stay in order, whatever their size.
            is_large = len(frame) > PRIORITY_FRAME_BYTES_MAX and frame[0] != ServiceFrame.FORWARDING
            (large if is_large and self.sends_small_first else small).append(frame)
        self.queued_frames = large if small else large[1:]
        return small or large[:1]

    async def run(self) -> None:
        """Write the frames that `flush` could not send inline, until the link closes."""
        try:
            while True:
                while not (self.queued_frames or self.unfinished_bytes):
                    self.send_needed = trio.Event()
                    await self.send_needed.wait()
                frames = self._take_next_batch()
                cost = sum(map(len, frames)) + FRAME_COST_BYTES * len(frames)
                unfinished, self.unfinished_bytes = self.unfinished_bytes, 0
                await self.link.send(frames)
                self.queued_bytes -= unfinished + cost
                self._count_write(frames, cost)
        except LinkClosed:
            return  # The reader task also detects the closed link, and logs it.

    def _count_write(self, frames: Sequence[bytes], cost: int) -> None:
        """Add one completed write to the peer's traffic counters."""
        self.counters.frames_sent += len(frames)
        self.counters.bytes_sent += cost - FRAME_COST_BYTES * len(frames)
        self.counters.writes += 1

    def close(self, reason: str) -> None:
        """Schedule the link to close. Does not block, and may be called from any task."""
        log.info("link closed remote=%s via=%s reason=%s", *split_remote(self.link.remote), reason)
        self.scope.cancel()
