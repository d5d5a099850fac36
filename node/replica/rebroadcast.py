"""Rebroadcast pending actions with exponential backoff (PROTOCOL 8)."""

from consensus.protocol.effects import Now, Send
from consensus.protocol.timing import Timing
from node.replica.block_space import select_actions
from node.replica.effects import PeerId
from node.replica.mempool import Mempool, gossip_frames
from node.replica.state import ChainState

RESEND_DELTAS = 8
"""Delay before the first rebroadcast, in multiples of the delay estimate Δ̂. It doubles after each
rebroadcast, up to `RESEND_DOUBLINGS_MAX` times.
"""
RESEND_DOUBLINGS_MAX = 5


class Rebroadcaster:
    """Resends signed actions that are not yet in a block to peers that may have missed them."""

    def __init__(self, mempool: Mempool) -> None:
        """Watch the actions in `mempool`, with no rebroadcast scheduled."""
        self._mempool = mempool
        self._doublings = 0
        self.deadline_ms: int | None = None
        """Monotonic time of the next rebroadcast, or None if no action is pending."""

    def send_pending(
        self, peer: PeerId | None, tip: ChainState, clock_ms: int
    ) -> list[Send[PeerId]]:
        """Return messages that send `peer` the players' next actions after state `tip`.

        The actions are chosen by the same rules as for a block with the timestamp `clock_ms`. A
        cheating player therefore cannot make this node resend actions that no block may include, or
        send so many that another player's action is left out. If `peer` is None, the messages are
        broadcast.
        """
        actions = select_actions(self._mempool, tip, clock_ms)
        return [Send(peer, data) for data in gossip_frames(actions, tip.membership)]

    def rebroadcast(
        self, tip: ChainState, timing: Timing, now: Now, *, has_pending: bool
    ) -> list[Send[PeerId]]:
        """Return the rebroadcast that is due, if any, and schedule the next one.

        Args:
            tip: The state after the newest block.
            timing: The delay estimate and the table clock.
            now: The current time.
            has_pending: True if some player's next action is pending. False cancels the timer and
                resets the backoff.
        """
        if not has_pending:
            self.deadline_ms, self._doublings = None, 0
            return []
        sends: list[Send[PeerId]] = []
        if self.deadline_ms is not None and now.mono_ms >= self.deadline_ms:
            sends = self.send_pending(None, tip, timing.table_clock(now))
            self._doublings = min(self._doublings + 1, RESEND_DOUBLINGS_MAX)
            self.deadline_ms = None
        if self.deadline_ms is None:
            self.deadline_ms = now.mono_ms + (RESEND_DELTAS * timing.delta_ms << self._doublings)
        return sends
