"""The table's agreed timers, said by one voter at a time so that one tick is enough (PROTOCOL 12.4)."""

from consensus.protocol.effects import Now
from consensus.protocol.timing import Timing, earliest
from node.game.operations import Tick
from node.replica.membership import Membership, SetVote
from node.replica.mempool import AnyOperation
from node.replica.state import NO_SESSION, ChainState

LOOK_MS = 50
"""The timers of all games are looked through so soon after a block, and no oftener however fast blocks come."""


class TableTimers:
    """See the module's text."""

    def __init__(self) -> None:
        """Begin with nothing said."""
        self._said: tuple[int, AnyOperation] | None = None  # at which height what
        self._back_in = -1  # the epoch in which this node asked for the vote that it had
        # What is due in which state: asked for in every step, while few of them have another one.
        self._final: ChainState | None = None
        self._due: tuple[int, int] | None = None
        self._look_ms = 0
        self.deadline_ms: int | None = None
        """When `announce` may have something to say, monotonic milliseconds."""

    def schedule_check(self, now: Now) -> None:
        """Take note that a block is final: it may have started a timer, and nothing else need follow."""
        self.deadline_ms = earliest(self.deadline_ms, now.mono_ms + LOOK_MS)

    def announce(
        self, final: ChainState, voter: int | None, timing: Timing, now: Now
    ) -> AnyOperation | None:
        """Return what is to be said now of the timer that is due next, once a block.

        `voter` is the slot of this node's member, None if it has no vote: then others say it.
        """
        self.deadline_ms = None
        if self._final is not final:
            if now.mono_ms < self._look_ms:
                self.deadline_ms = self._look_ms
                return None
            self._final, self._due, self._look_ms = final, final.next_due(), now.mono_ms + LOOK_MS
        if self._due is None or voter is None:
            return None
        (due_ms, session), voters = self._due, final.membership.voters
        turn = (voters.index(voter) - final.height) % len(voters)
        wait_ms = due_ms + 2 * turn * timing.delta_ms - timing.table_clock(now)
        if wait_ms > 0:
            self.deadline_ms = now.mono_ms + wait_ms
            return None
        # When the voters are due to change, the next block changes them, whatever is in it. Whoever
        # wishes again what it wished before makes such a block, and changes nothing else.
        wish = final.membership.members[voter].wants
        operation = SetVote(wish) if session == NO_SESSION else Tick(session)
        if self._said == (final.height, operation):
            return None
        self._said = (final.height, operation)
        return operation

    def request_vote_back(self, membership: Membership, player: int | None) -> AnyOperation | None:
        """Return what asks for the vote that a member lost by being away, once in an epoch."""
        if player is None or player in membership.voters or not membership.is_inactive(player):
            return None
        if self._back_in == membership.epoch:
            return None
        self._back_in = membership.epoch
        return SetVote(1)
