"""Showing peers the actions that the chain does not hold yet, again and ever more slowly."""

from consensus.protocol.effects import Now, Send
from consensus.protocol.messages import FrameType, frame
from node.replica.effects import PeerId
from node.replica.mempool import Mempool
from node.replica.state import ChainState

RESEND_BYTES_MAX = 256 << 10
"""Actions pushed again in one go to peers that may have missed them."""
RESEND_DELTAS = 8
"""Delays until the first repetition; each later one waits twice as long, up to `RESEND_STEPS_MAX`."""
RESEND_STEPS_MAX = 5


class ActionRelay:
    """See the module's text."""

    def __init__(self, mempool: Mempool) -> None:
        """Begin with nothing said."""
        self._mempool = mempool
        self._repeated = 0
        self.deadline_ms: int | None = None
        """When the next repetition is due, monotonic milliseconds; None while nothing waits."""

    def push(self, peer: PeerId | None, tip: ChainState) -> list[Send[PeerId]]:
        """Return what shows one peer, or all, the actions behind the newest state."""
        waiting = self._mempool.beyond(tip.game.seqs(), RESEND_BYTES_MAX)
        return [Send(peer, frame(FrameType.ACTION, envelope)) for envelope in waiting]

    def repeat(
        self, tip: ChainState, delta_ms: int, now: Now, *, waits: bool
    ) -> list[Send[PeerId]]:
        """Return what is due to be shown again, as something still `waits` that a block could take."""
        if not waits:
            self.deadline_ms, self._repeated = None, 0
            return []
        sends: list[Send[PeerId]] = []
        if self.deadline_ms is not None and now.mono_ms >= self.deadline_ms:
            sends = self.push(None, tip)
            self._repeated = min(self._repeated + 1, RESEND_STEPS_MAX)
            self.deadline_ms = None
        if self.deadline_ms is None:
            self.deadline_ms = now.mono_ms + (RESEND_DELTAS * delta_ms << self._repeated)
        return sends
