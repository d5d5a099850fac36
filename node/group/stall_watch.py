"""Whether a running table makes progress, and when to ask its player about Continue."""

import math
from collections.abc import Callable

import trio

from node.group.peers import Peers
from node.network.peer import SLOW_IDLE_TIMEOUT_SECONDS, PeerState
from node.runtime.reporting import absent_validators, diagnose_table
from node.runtime.runtime import ProtocolRuntime
from node.texts import Wording
from node.views.diagnosis import TOO_FEW_VALIDATORS, Cause
from node.views.wording import as_sentence
from transport.link import IDLE_TIMEOUT_SECONDS, PING_SECONDS

ABSENT_SECONDS = 10 + PING_SECONDS
"""A validator counts as gone this long after its last frame (PROTOCOL 15.6).

An idle link is silent between two pings, so that is an absence of at least 10 s.
"""
SLOW_ABSENT_SECONDS = SLOW_IDLE_TIMEOUT_SECONDS + PING_SECONDS
"""The same for a slow or indirect link, whose frames may wait in a queue or at a third party."""
STALL_SECONDS = 30
"""How long a table with a connected quorum is held up before Continue is accepted and suggested.

A node that has just started or woken also gets this long to find the others.
"""
SAMPLE_SECONDS = 0.9
"""Shortest interval between checks whether the table makes progress. It is just under a tick."""


class StallWatch:
    """Tells whether a table can make progress, and times how long it has made none."""

    def __init__(self, runtime: ProtocolRuntime, peers: Peers) -> None:
        """Start the stall timer."""
        self._runtime, self._peers = runtime, peers
        self._height, self._rolls = 0, runtime.progress[1]
        self._stall_text = ""
        self._stalled_since = trio.current_time()
        self._sampled_at = -math.inf
        self._patience = STALL_SECONDS
        self._silent_dealers: tuple[int, ...] = ()

    def sample(self) -> bool:
        """Restart the stall timer if the table makes progress or is not held up.

        Return True if there was a roll since the last call.
        """
        runtime, now = self._runtime, trio.current_time()
        has_rolled = runtime.progress[1] != self._rolls
        if has_rolled or now - self._sampled_at >= SAMPLE_SECONDS:
            diagnosis, height = diagnose_table(runtime), runtime.replica.final.height
            # A busy table lacks some votes at almost any moment, but it gets them.
            has_voted = diagnosis.stall is Cause.VOTES and height != self._height
            self._sampled_at, self._height, self._rolls = now, height, runtime.progress[1]
            is_held_up = bool(absent_validators(runtime)[0] or diagnosis.stall)
            self._stall_text = diagnosis.player if is_held_up else ""
            self._silent_dealers = diagnosis.slots if diagnosis.cause is Cause.SHARES else ()
            is_suspended = self.lacks_quorum and not runtime.replica.final.membership.has_ended
            if has_rolled or has_voted or not (is_held_up or is_suspended):
                self._stalled_since, self._patience = now, STALL_SECONDS
            elif self._needs_one_of(_may_be_delayed):
                self._patience = SLOW_ABSENT_SECONDS
        return has_rolled

    def _needs_one_of(self, is_missing: Callable[[PeerState], bool]) -> bool:
        """Return True if there is no quorum without the peers for which `is_missing` holds."""
        runtime = self._runtime
        slots = runtime.replica.final.membership.validator_slots
        missing = sum(is_missing(peer) for peer in runtime.mesh.other_peers if peer.index in slots)
        return len(slots) - missing < runtime.replica.validators.q

    @property
    def has_waited_enough(self) -> bool:
        """True if a game has stood still for so long that its player should hear of Continue."""
        runtime, now = self._runtime, trio.current_time()
        if runtime.replica.final.membership.has_ended or now < runtime.mesh.woke_at + STALL_SECONDS:
            return False
        return self._needs_one_of(_is_gone) or now >= self._stalled_since + self._patience

    @property
    def holders(self) -> tuple[str, ...]:
        """The names of the validators that a closed roll waits for, as far as this node knows."""
        members = self._runtime.replica.final.membership.members
        silent = tuple(sorted(members[slot].nickname for slot in self._silent_dealers))
        return silent or absent_validators(self._runtime)[1]

    @property
    def lacks_quorum(self) -> bool:
        """True if too few validators are linked and willing to vote."""
        runtime, membership = self._runtime, self._runtime.replica.final.membership
        if runtime.health.no_vote_text and membership.validator_slots == (runtime.replica.player,):
            return True  # No other validator could help this one to vote again.
        heard = self._peers.heard().values()
        suspended = {peer.link.peer for peer, presence in heard if presence.is_suspended}
        voting = sum(
            runtime.mesh.is_up(slot) and membership.identity_of(slot) not in suspended
            for slot in membership.validator_slots
        )
        return runtime.is_suspended or voting < runtime.replica.validators.q

    @property
    def is_live(self) -> bool:
        """True if this node's player is at a table that has not ended and has a quorum."""
        membership, me = self._runtime.replica.final.membership, self._runtime.replica.player
        if self._runtime.halted or me is None or membership.is_removed(me):
            return False
        return not (membership.has_ended or self.lacks_quorum)

    @property
    def has_heard_quorum(self) -> bool:
        """False while the quorum rests on links from before a sleep, which may be dead."""
        woke_at = self._runtime.mesh.woke_at
        return not self._needs_one_of(
            lambda peer: peer.channel is None or peer.channel.link.heard_at < woke_at
        )

    @property
    def has_company(self) -> bool:
        """True if the player's table is running with a quorum, and another member is connected."""
        return any(peer.channel for peer in self._runtime.mesh.other_peers) and self.is_live

    @property
    def stalled_seconds(self) -> float:
        """How long the table had been held up at the last sample."""
        return max(0, self._sampled_at - self._stalled_since)

    @property
    def is_stalled_for_long(self) -> bool:
        """True if the table has been held up for `STALL_SECONDS`."""
        return trio.current_time() - self._stalled_since >= STALL_SECONDS

    @property
    def reason(self) -> Wording:
        """The value for `NextGameView.reason`."""
        membership = self._runtime.replica.final.membership
        if membership.has_ended:
            return TOO_FEW_VALIDATORS if membership.lacks_validators else ""
        if self.is_stalled_for_long and self._stall_text:
            return as_sentence(self._stall_text)
        return ""


def _is_gone(peer: PeerState) -> bool:
    if peer.channel is not None or peer.lost_at is None:
        return False
    seconds = SLOW_ABSENT_SECONDS if peer.was_slow_or_indirect else ABSENT_SECONDS
    return trio.current_time() >= peer.lost_at + seconds


def _may_be_delayed(peer: PeerState) -> bool:
    """Return True if a peer is silent on a slow or indirect path."""
    if peer.channel is None:
        return peer.was_slow_or_indirect
    # Any other link would have closed by now.
    return trio.current_time() > peer.channel.link.heard_at + 2 * IDLE_TIMEOUT_SECONDS
