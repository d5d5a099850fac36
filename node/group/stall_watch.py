"""Whether a running table makes progress."""

import math

import trio

from node.group.peers import Peers
from node.runtime.reporting import absent_validators, diagnose_table
from node.runtime.runtime import ProtocolRuntime
from node.texts import Wording
from node.views.diagnosis import TOO_FEW_VALIDATORS, Cause
from node.views.wording import as_sentence

STALL_SECONDS = 30
"""How long a table is stalled before the player is advised to continue the game at a new table.

If a quorum is connected, the `continue` command is also refused until a stall has lasted this long.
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
        self._stalled_since, self._sampled_at = trio.current_time(), -math.inf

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
            self._stall_text = diagnosis.player
            if has_rolled or has_voted or not (absent_validators(runtime)[0] or diagnosis.stall):
                self._stalled_since = now
        return has_rolled

    @property
    def lacks_quorum(self) -> bool:
        """True if too few validators are linked and willing to vote."""
        runtime, membership = self._runtime, self._runtime.replica.final.membership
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
    def has_company(self) -> bool:
        """True if the player's table is running with a quorum, and another member is connected."""
        return any(peer.channel for peer in self._runtime.mesh.other_peers) and self.is_live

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
