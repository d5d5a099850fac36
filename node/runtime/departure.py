"""Become a validator on arrival at a table, and resign before leaving (PROTOCOL 13.2).

This is the policy of one node, not a replicated rule. It waits for status reports from peers, which
cause no event, so it polls while it has work to do.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence

import trio

from consensus.protocol.validators import faults_tolerated
from node.errors import NoTableError, OperatorError
from node.game.operations import Leave
from node.replica.effects import SubmissionResult
from node.replica.membership import VALIDATORS_MIN, Membership, SetVote
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica
from node.replica.table_timers import REQUEST_RETRY_MS

log = logging.getLogger(__name__)

POLL_SECONDS = 0.1
LEAVE_SECONDS_MAX = 45
"""How long a node that leaves the table waits at most for the table to stop needing it.

It allows for a pending roll to settle, and for the current epoch to end, because the validators
change only between epochs. An epoch lasts at least 20 s.
"""
FOLLOWER_WAIT_SECONDS = 3
"""Longest wait before a node leaves a table whose game is over.

The wait lets the other members, including those that do not vote, learn that the game has ended.
"""


class Departure:
    """Asks for this node to become or stop being a validator, and handles leaving the table."""

    def __init__(
        self,
        replica: Callable[[], Replica],
        is_up: Callable[[int], bool],
        submit: Callable[[Sequence[AnyOperation]], Awaitable[list[SubmissionResult]]],
    ) -> None:
        """Create the policy of one node.

        Args:
            replica: Returns the node's current replica, which is only read.
            is_up: Returns True if a slot is this node's own, or this node has a link to it.
            submit: Submits operations of the local player, and returns their results.
        """
        self.wants_vote = True
        """False if the node runs with `--no-vote`."""
        self._replica = replica
        self._is_up = is_up
        self._submit = submit
        self.is_leaving = False
        """True while `leave` runs. Clients, such as a bot, must not take a seat again meanwhile."""

    @property
    def _membership(self) -> Membership:
        return self._replica().final.membership

    async def request_vote(
        self, *, votes: bool, may_ask: Callable[[], bool] = lambda: True
    ) -> None:
        """Ask the table to make this node a validator, or a follower if `votes` is False.

        The request is sent once the node has caught up and `may_ask` returns True. The node stays a
        validator if the game would end or stall without it.

        The call returns when the table has recorded the request, when the request cannot be
        granted, or when a later call asks for the opposite.

        Raises:
            NoTableError: The node stopped during a request.
        """
        self.wants_vote = votes
        while self.wants_vote == votes and not (self.is_leaving or self._membership.has_ended):
            replica = self._replica()
            me = replica.player
            is_ready = replica.is_caught_up and may_ask()
            if me is None or SetVote in map(type, replica.pending) or not is_ready:
                await trio.sleep(POLL_SECONDS)
                continue
            member = self._membership.members[me]
            if member.wants_vote == votes or member.offence or member.removed:
                return
            if not votes and not self._plays_on_without(me):
                log.warning("keeping the vote, because the table needs it")
                return
            if not await self._try_submit(SetVote(int(votes))):
                wait_ms = self._membership.vote_request_ms(me) - self._replica().final.time_ms
                await trio.sleep(max(wait_ms, REQUEST_RETRY_MS) / 1000)

    def _plays_on_without(self, me: int) -> bool:
        """Return True if the table would neither end nor lose its quorum without this vote."""
        membership = self._without_vote(me)
        remaining = membership.next_validators()
        offline = sum(not self._is_up(slot) for slot in remaining)
        return not membership.is_ending and offline <= faults_tolerated(len(remaining))

    @property
    def _is_one_of_two(self) -> bool:
        """True if this node and one other are the last validators of a game that goes on."""
        membership = self._membership
        staying = {*membership.validator_slots} & {*membership.next_validators()}
        is_needed = self._replica().player in staying and len(staying) == VALIDATORS_MIN
        return is_needed and not membership.is_ending

    def _without_vote(self, me: int) -> Membership:
        membership = self._membership.fork()
        membership.apply(me, SetVote(0), self._replica().final.time_ms)
        return membership

    @property
    def _is_stalled(self) -> bool:
        online = sum(map(self._is_up, self._membership.validator_slots))
        return online < self._replica().validators.q and not self._membership.has_ended

    async def leave(self) -> bool:
        """Give up the player's seats and voting rights, and wait until this node is not needed.

        One of two validators gives up nothing, because that would let it end the game when it
        likes. It is simply absent, and the other can continue without it. Nor is anything submitted
        to a table without a quorum, where it would take effect when the player returns.

        Returns:
            False if the table still needs this node.

        Raises:
            NoTableError: The node stopped.
        """
        if self._is_stalled:
            return False
        self.is_leaving = True
        try:
            return await self._hand_over()
        finally:
            self.is_leaving = False

    async def _hand_over(self) -> bool:
        with trio.move_on_after(LEAVE_SECONDS_MAX) as timeout:
            while (operation := self._next_operation()) or not self._has_handed_over():
                if self._is_one_of_two and (self._is_stalled or self._is_between_rolls):
                    return False
                if operation is not None:
                    await self._try_submit(operation)  # A seat is refused while the dice are out.
                await trio.sleep(POLL_SECONDS)
        if self._membership.has_ended:
            with trio.move_on_after(FOLLOWER_WAIT_SECONDS):
                while not self._hold_the_seal(range(len(self._membership.members))):  # noqa: ASYNC110
                    await trio.sleep(POLL_SECONDS)
        return not timeout.cancelled_caught

    def _next_operation(self) -> Leave | SetVote | None:
        """Return the next operation that leaving requires, or None if there is none.

        The player leaves their seats first, because giving up the vote may end the game.
        """
        replica = self._replica()
        me, membership = replica.player, self._membership
        if me is None or membership.has_ended or membership.is_removed(me) or self._is_one_of_two:
            return None
        if (session := replica.final.game.seated_in(me)) is not None:
            return Leave(session)
        if membership.members[me].wants_vote or SetVote in map(type, replica.pending):
            return SetVote(0)
        return None

    @property
    def _is_between_rolls(self) -> bool:
        """True if neither a roll nor another validator's departure is waiting for this node."""
        replica, slots = self._replica(), self._membership.validator_slots
        is_rolling = replica.notarized.closed or replica.final.closed
        return not is_rolling and len(slots) == VALIDATORS_MIN and self._hold_the_seal(slots)

    def _has_handed_over(self) -> bool:
        """Return True if this node is no longer a validator, and may leave without stalling others.

        All connected validators must have reached this node's epoch. Until then, this node may hold
        the only copy of the certificate that ended the previous epoch.
        """
        slots = self._membership.validator_slots
        is_needed = self._replica().player in slots and not self._membership.has_ended
        return not is_needed and self._hold_the_seal(slots)

    def _hold_the_seal(self, slots: Sequence[int]) -> bool:
        replica = self._replica()
        informed = (replica.player, *replica.peers_in_epoch)
        return all(slot in informed for slot in slots if self._is_up(slot))

    async def _try_submit(self, operation: AnyOperation) -> bool:
        """Submit an operation, and return False if the table refused it.

        If no result arrives, this returns True, and the caller must check the table's state to
        learn whether the operation took effect.
        """
        try:
            (result,) = await self._submit((operation,))
        except NoTableError:
            raise
        except OperatorError:  # State sync lost the result. The caller checks the state again.
            await trio.sleep(POLL_SECONDS)
            return True
        return not result.receipt.code
