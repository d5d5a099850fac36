"""How long a table has made no progress, and when to ask its player about Continue."""

import math
from collections.abc import Callable

import trio

from node.group.next_table.facts import Quorum, Stall
from node.network.peer import SLOW_IDLE_TIMEOUT_SECONDS, PeerState
from node.runtime.reporting import diagnose_table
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
    """Times how long a table has made no progress."""

    def __init__(self, runtime: ProtocolRuntime) -> None:
        """Start the stall timer."""
        self._runtime = runtime
        self._height, self._rolls = 0, runtime.progress[1]
        self._stall_text = ""
        self._stalled_since = trio.current_time()
        self._sampled_at = -math.inf
        self._patience = STALL_SECONDS
        self._silent_dealers: tuple[int, ...] = ()

    @property
    def stalled_seconds(self) -> float:
        """How long the table had been held up at the last sample."""
        return max(0, self._sampled_at - self._stalled_since)

    def read(self, quorum: Quorum, *, can_vote: bool) -> Stall:
        """Update the timer, and return the stall as it is now."""
        runtime, membership = self._runtime, self._runtime.replica.final.membership
        self._sample(quorum, can_vote=can_vote)
        is_long = trio.current_time() - self._stalled_since >= STALL_SECONDS
        reason: Wording = as_sentence(self._stall_text) if is_long and self._stall_text else ""
        if membership.has_ended:
            reason = TOO_FEW_VALIDATORS if membership.lacks_validators else ""
        silent = tuple(sorted(membership.members[slot].nickname for slot in self._silent_dealers))
        woke_at = runtime.mesh.woke_at
        return Stall(
            is_long=is_long, is_worth_asking=self._is_worth_asking(), reason=reason,
            holders=silent or quorum.absent,
            has_old_links=self._needs_one_of(
                lambda peer: peer.channel is None or peer.channel.link.heard_at < woke_at
            ),
        )  # fmt: skip

    def _sample(self, quorum: Quorum, *, can_vote: bool) -> None:
        """Restart the stall timer if the table makes progress or is not held up."""
        runtime, now = self._runtime, trio.current_time()
        has_rolled = runtime.progress[1] != self._rolls
        if not has_rolled and now - self._sampled_at < SAMPLE_SECONDS:
            return
        diagnosis, height = diagnose_table(runtime), runtime.replica.final.height
        # A busy table lacks some votes at almost any moment, but it gets them.
        has_voted = diagnosis.stall is Cause.VOTES and height != self._height
        self._sampled_at, self._height, self._rolls = now, height, runtime.progress[1]
        is_held_up = bool(quorum.shortfall or diagnosis.stall)
        self._stall_text = diagnosis.player if is_held_up else ""
        self._silent_dealers = diagnosis.slots if diagnosis.cause is Cause.SHARES else ()
        has_ended = runtime.replica.final.membership.has_ended
        lacks_votes = (quorum.is_lacking or not can_vote) and not has_ended
        if has_rolled or has_voted or not (is_held_up or lacks_votes):
            self._stalled_since, self._patience = now, STALL_SECONDS
        elif self._needs_one_of(_may_be_delayed):
            self._patience = SLOW_ABSENT_SECONDS

    def _is_worth_asking(self) -> bool:
        """Return True if a game has stalled for long enough to ask the player about it."""
        runtime, now = self._runtime, trio.current_time()
        if runtime.replica.final.membership.has_ended or now < runtime.mesh.woke_at + STALL_SECONDS:
            return False
        return self._needs_one_of(_is_gone) or now >= self._stalled_since + self._patience

    def _needs_one_of(self, is_missing: Callable[[PeerState], bool]) -> bool:
        """Return True if there is no quorum without the peers for which `is_missing` holds."""
        runtime = self._runtime
        slots = runtime.replica.final.membership.validator_slots
        missing = sum(is_missing(peer) for peer in runtime.mesh.other_peers if peer.index in slots)
        return len(slots) - missing < runtime.replica.validators.q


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
