"""Lets the bots of a practice table vote as its person does, who would otherwise be outnumbered."""

import trio

from consensus.crypto.signing import key_id
from node.errors import unless_results_are_lost
from node.lifecycle.open_table import OpenTable
from node.replica.membership import Admit, Membership, Motion, request_id
from node.runtime.events import BlockFinalized, EventDispatcher, StateSynced

RETRY_SECONDS = 0.2
"""The pause after a vote, so that one that the table refuses is not repeated in a tight loop."""


async def vote_with(identity: bytes, table: OpenTable, events: EventDispatcher) -> None:
    """Approve each motion and join request that the member with this key has approved.

    Raises:
        NoTableError: The node stopped, or moved to the next game.
    """
    with events.subscribe(BlockFinalized, StateSynced) as changes:
        while True:
            final, me = table.runtime.replica.final, table.runtime.replica.player
            if (vote := _missing_vote(final.membership, final.time_ms, me, identity)) is not None:
                with unless_results_are_lost():
                    await table.runtime.submit((vote,))
                await trio.sleep(RETRY_SECONDS)
            else:
                await changes.receive()


def _missing_vote(
    membership: Membership, time_ms: int, me: int | None, identity: bytes
) -> Motion | Admit | None:
    """Return an approval that the member with the key `identity` has given, and `me` has not."""
    if me is None or membership.has_ended or not membership.may_approve(me):
        return None
    person = membership.slot_of(key_id(identity))
    motions = membership.open_motions(time_ms).items()
    approvals: dict[Motion | Admit, tuple[int, ...]] = dict(motions)
    for request in membership.join_requests:
        applicant = request.member
        admit = Admit(request_id(applicant), applicant.opening_stack, applicant.replaces)
        approvals[admit] = request.approvers
    wanted = (vote for vote, slots in approvals.items() if person in slots and me not in slots)
    return next(wanted, None)
