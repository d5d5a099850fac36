"""Which computers at a table keep this node from taking bets (PROTOCOL 15.1).

Whoever holds enough votes can choose the dice, and every block is still valid. A computer can also
be admitted while this node is away. The node therefore compares the table's computers with its
player's roster whenever a bet is made. This module does no I/O.
"""

from consensus.crypto.signing import key_id
from node.group.roster import Entry, Roster
from node.replica.genesis import Descriptor
from node.replica.membership import Member, Membership


class ComputerCheck:
    """Finds the computers of one table that the player has not approved.

    Removing a computer takes it off the roster at once, but it votes until the table has acted. So
    that play goes on meanwhile, an approval that this object has seen lasts as long as the object.
    """

    def __init__(
        self, identity: bytes, descriptor: Descriptor, roster: Roster, *, wants_vote: bool
    ) -> None:
        """Create the check for the node with the key `identity`, at the table of `descriptor`.

        If the node has signed that, its player has approved the founders.
        """
        self._identity, self._wants_vote = identity, wants_vote
        self._approved = {identity}
        founders = [member.identity for member in descriptor.members]
        if identity in founders:
            self._approved.update(key for key in founders if not roster.is_removed(key))

    def unapproved(self, membership: Membership, roster: Roster) -> list[Member]:
        """Return the unapproved computers that could help to choose the dice, in slot order."""
        if membership.has_ended:
            return []
        found, counts_followers = [], self._may_vote(membership)
        for slot in membership.computer_slots:
            member = membership.members[slot]
            if member.identity in self._approved:
                continue
            if roster.knows(Entry.of(member)):
                self._approved.add(member.identity)
            elif _could_make_dice(membership, slot, counts_followers=counts_followers):
                found.append(member)
        return found

    def _may_vote(self, membership: Membership) -> bool:
        """Return True if this node has a vote, or is about to get one."""
        slot = membership.slot_of(key_id(self._identity))
        return self._wants_vote or slot in membership.validator_slots


def _could_make_dice(membership: Membership, slot: int, *, counts_followers: bool) -> bool:
    """Return True if a computer votes or could come to vote.

    A removed or convicted validator makes the dice until its epoch ends, and a quorum can delay
    that. Without `counts_followers`, a computer without a vote counts only once it asks for one.
    """
    member = membership.members[slot]
    if slot in membership.validator_slots:
        return True
    if member.removed or member.offence:
        return False
    return counts_followers or bool(member.wants_vote)
