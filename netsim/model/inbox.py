"""The frames that have reached a simulated host, and wait for its node to take them."""

import itertools
from collections import deque
from collections.abc import Collection, Iterable

from node.network.mesh import BACKLOG_SECONDS_MAX
from node.network.peer import INBOX_FRAMES_MAX
from node.replica.effects import PeerId
from node.runtime.runtime import BATCH_FRAMES_MAX


class Inbox:
    """One queue for each peer, which a node reads as `Mesh` reads its links.

    A queue has no limit, because it also stands for the buffers of the link.
    """

    def __init__(self) -> None:
        """Create an empty inbox."""
        self._queues: dict[PeerId, deque[tuple[int, PeerId, bytes]]] = {}  # none is empty
        self._arrivals = itertools.count()
        self._backlog_since_ms: dict[int, int] = {}

    def __len__(self) -> int:
        return sum(map(len, self._queues.values()))

    def add(self, frames: Iterable[tuple[PeerId, bytes]]) -> None:
        """Queue (sender, frame) pairs."""
        for peer, data in frames:
            self._queues.setdefault(peer, deque()).append((next(self._arrivals), peer, data))

    def has_frames(self, throttled: Collection[int]) -> bool:
        """Return True if a frame waits whose sender is not `throttled`."""
        if not throttled:  # This and the next shortcut are the usual case (`bench.simulator`).
            return bool(self._queues)
        return any(peer not in throttled for peer in self._queues)

    def take(self, throttled: Collection[int]) -> list[tuple[PeerId, bytes]]:
        """Remove a batch in which the peers take turns, and return it in the order of arrival."""
        if len(self._queues) == 1 and not throttled:
            [queue] = self._queues.values()
            if len(queue) == 1:
                self._queues.clear()
                return [queue[0][1:]]
        taken: list[tuple[int, PeerId, bytes]] = []
        rotation = deque(peer for peer in self._queues if peer not in throttled)
        while rotation and len(taken) < BATCH_FRAMES_MAX:
            peer = rotation.popleft()
            taken.append(self._queues[peer].popleft())
            if self._queues[peer]:
                rotation.append(peer)
            else:
                del self._queues[peer]
        return [(peer, data) for _, peer, data in sorted(taken)]

    def discard_backlogs(self, throttled: Collection[int], now_ms: int) -> list[int]:
        """Empty the queues whose links `Mesh.throttle` would close now, and return their peers."""
        self._backlog_since_ms = dict.fromkeys(throttled, now_ms) | {
            peer: since_ms
            for peer, since_ms in self._backlog_since_ms.items()
            if peer in throttled or peer in self._queues
        }
        peers = [
            peer
            for peer, since_ms in self._backlog_since_ms.items()
            if now_ms - since_ms >= BACKLOG_SECONDS_MAX * 1_000
            and len(self._queues.get(PeerId(peer), ())) >= INBOX_FRAMES_MAX // 2
        ]
        for peer in peers:
            del self._queues[PeerId(peer)], self._backlog_since_ms[peer]
        return peers
