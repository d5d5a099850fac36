"""Capture the plaintext frames of full nodes at both ends of each encrypted link.

Frames are captured where they pass between a replica and its runtime. Links preserve order, so a
received frame matches the oldest equal frame in flight. Any older frames were lost when a link
closed.
"""

# mypy: disable-error-code="explicit-override"
# `typing.override` requires Python 3.12.

from collections import deque
from collections.abc import Callable, Sequence

from consensus.protocol.effects import Committed, Now, Send
from netsim.byzantine.faulty_leader import LeaderAttack
from netsim.cluster.version_skew import VersionSkew
from netsim.model.trace import Trace
from node.recording.recorder import RecordedReplica
from node.replica.effects import BlockExecuted, PeerId, ReplicaEffect


class FrameCapture:
    """Matches sent frames with received frames, and records them in one table's trace."""

    def __init__(self, trace: Trace, hosts: int, now_ms: Callable[[], int]) -> None:
        """Capture frames between `hosts` nodes. `now_ms` returns the virtual time."""
        self._trace = trace
        self._hosts = hosts
        self._now_ms = now_ms
        self._in_flight: dict[tuple[int, int], deque[tuple[int, bytes]]] = {}
        self._height = 0

    def on_send(self, sender: int, effects: Sequence[ReplicaEffect]) -> None:
        """Record the frames in a node's `Send` effects as in flight, even if the link is down.

        Also record the bets and rolls of each block that no node has executed before.
        """
        bodies = {each.height: each.body for each in effects if isinstance(each, Committed)}
        for effect in effects:
            if isinstance(effect, BlockExecuted) and effect.height > self._height:
                self._height = effect.height
                self._trace.note_play(self._now_ms(), bodies[effect.height], effect.result)
            elif isinstance(effect, Send):
                for receiver in range(self._hosts) if effect.to is None else (effect.to,):
                    if receiver != sender:
                        empty_queue = deque[tuple[int, bytes]](maxlen=self._trace.keep)
                        queue = self._in_flight.setdefault((sender, receiver), empty_queue)
                        queue.append((self._now_ms(), effect.frame))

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


class CapturingReplica(RecordedReplica):
    """A replica that captures its frames, and rewrites them for version skew or an attack."""

    capture: FrameCapture | None = None
    """Destination of captured frames; None disables capture."""
    host: int = 0
    skew: VersionSkew | None = None
    """Rewrites outgoing frames while the node simulates another protocol version."""
    attack: LeaderAttack | None = None
    """Rewrites frames while the node is a faulty leader."""
    observe: Callable[[object], None] | None = None
    """Called with each effect, before the runtime performs it."""

    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> list[ReplicaEffect]:
        """Capture the received frames, then process them as usual."""
        if self.capture is not None:
            for sender, data in batch:
                self.capture.on_receive(sender, self.host, data)
        if self.attack is not None:
            batch = [(sender, data) for sender, data in batch if self.attack.accepts(data)]
        return super().receive(batch, now)

    def _step(self, now: Now) -> list[ReplicaEffect]:
        effects = super()._step(now)
        if self.observe is not None:
            for effect in effects:
                self.observe(effect)
        if self.attack is not None:
            effects = list(self.attack.rewrite(self, effects))
        if self.skew is not None:
            effects = [
                rewritten for effect in effects for rewritten in _apply_skew(effect, self.skew)
            ]
        if self.capture is not None:
            self.capture.on_send(self.host, effects)
        return effects


def _apply_skew(effect: ReplicaEffect, skew: VersionSkew) -> list[ReplicaEffect]:
    if not isinstance(effect, Send):
        return [effect]
    return [Send(effect.to, rewritten) for rewritten in skew.rewrite(effect.frame)]
