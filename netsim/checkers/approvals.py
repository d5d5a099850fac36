"""The invariant `approval`: no new bet beside a computer that the player has not approved.

The approvals come from the simulated clicks (`Decisions`), and the members from the final state.
The checker takes neither from the node's roster, nor from its list of unapproved computers.
"""

from collections.abc import Iterable

from netsim.checkers.consent import person_of
from netsim.checkers.decisions import Decisions, Fact
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.screens.compare import Json, require
from node.game.operations import PlaceBet, PlaceBets
from node.replica.membership import Member, Membership


def has_bet(operations: Iterable[object]) -> bool:
    """Return True if one of the operations puts chips on the table."""
    return any(isinstance(each, PlaceBet | PlaceBets) for each in operations)


class Approvals:
    """What one player has approved. The checks raise `InvariantViolationError` (PROTOCOL 15.1)."""

    def __init__(self, identity: bytes, decisions: Decisions, *, approves_all: bool) -> None:
        """Follow the clicks at the node with this key. `approves_all` is an option of the node."""
        self._identity, self._decisions, self._approves_all = identity, decisions, approves_all

    def needed(self, membership: Membership) -> list[Member]:
        """Return the computers that need an approval, whether or not they have it."""
        if self._approves_all or membership.has_ended:
            return []
        voters = {membership.members[slot].identity for slot in membership.validator_slots}
        may_vote = self._identity in voters or not self._decisions.holds(Fact.NO_VOTE)
        return [
            each
            for each in membership.members
            if not (each.guest or each.identity == self._identity)
            if each.identity in voters
            or ((may_vote or each.wants_vote) and not (each.removed or each.offence))
        ]

    def is_approved(self, nickname: str) -> bool | None:
        """Return whether the clicks have approved a computer, or None if they may have."""
        decisions = self._decisions
        if decisions.may_know_in_other_role(nickname) or person_of(nickname) in decisions.withdrawn:
            return None
        return decisions.holds(Fact.APPROVED, nickname)

    def _missing(self, membership: Membership) -> list[str]:
        names = (member.nickname for member in self.needed(membership))
        return [name for name in names if self.is_approved(name) is False]

    def check_bet(self, membership: Membership, event: str) -> None:
        """Check that a bet may reach a replica with these final members. `event` describes it."""
        if names := self._missing(membership):
            raise InvariantViolationError(
                f"approval: {event}, although its player has not approved {', '.join(names)}"
            )

    def check_question(self, state: Json, membership: Membership) -> None:
        """Check the computers that a `PageState` asks about. `membership` is that of its block.

        The screen may be older than the last click, so it may still list an approved computer.
        """
        listed = [(each["key"], each["name"]) for each in state["view"]["unapproved"]]
        is_member = any(m.identity == self._identity and not m.removed for m in membership.members)
        needed = [(each.identity.hex(), each.nickname) for each in self.needed(membership)]
        right = [each for each in needed if each in listed and is_member]
        require(right == listed, f"a question about {listed}, instead of some of {needed}")
        names = [name for _, name in listed]
        for name in self._missing(membership) if is_member else ():
            require(name in names, f"no question about {name}, who is not approved")
