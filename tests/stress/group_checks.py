"""Check that a node starts tables and admits players only with its player's consent (PROTOCOL 15).

The checker keeps its own record of the lobby screens that each player saw and the buttons that they
pressed. That record is independent of the roster and lobby code that it checks.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from msgspec.structs import replace

from consensus.crypto.signing import key_id
from netsim.checkers.invariants import InvariantViolationError
from node.game.params import decode_params
from node.group.lobby import Screen
from node.group.presence import Terms
from node.group.roster import Entry, Roster
from node.replica.genesis import Descriptor
from node.replica.membership import Member


def require(condition: object, text: str) -> None:
    """Raise `InvariantViolationError` with the message `text` unless `condition` holds.

    `text` must start with the name of the violated invariant.
    """
    if not condition:
        raise InvariantViolationError(text)


@dataclass(slots=True)
class PlayerRecord:
    """What one honest player has agreed to in the UI, against which their node is checked.

    Attributes:
        approved: The devices that the player has approved.
        requests: The join requests that the player has approved, with their stacks and seats.
        removed: The identity keys that the player has removed.
        click: The screen and the terms to which the player last agreed in a lobby, or None.
        left_out: The identity keys that the player has chosen to start without, in that lobby.
    """

    approved: list[Entry] = field(default_factory=list)
    requests: list[Member] = field(default_factory=list)
    removed: list[bytes] = field(default_factory=list)
    click: tuple[Screen, Terms] | None = None
    left_out: list[bytes] = field(default_factory=list)

    def press(self, screen: Screen, terms: Terms, without: Collection[bytes]) -> None:
        """Record that the player agreed to start a table, and so approved the devices on `screen`.

        `without` holds the identity keys of the devices that the player excludes. If `screen` shows
        a table that the host has proposed for signing, excluding anyone rejects that proposal. If
        the player has agreed before, the screen of that earlier agreement is then recorded instead
        of `screen`.
        """
        if self.click is not None and screen.shows_draft and without:
            screen = self.click[0]
        else:
            shown = [computer.identity for computer in screen.computers]
            self.left_out = [key for key in self.left_out if key not in shown]
        self.click, self.left_out = (screen, terms), [*self.left_out, *without]
        kept = (c.member for c in screen.computers if c.identity not in self.left_out)
        self.approved += (*map(Entry.of, kept), *screen.phones)

    def check_founding(
        self,
        descriptor: Descriptor,
        own: bytes,
        roster: Roster,
        stack_of: Callable[[Terms, str], int],
    ) -> None:
        """Check that a new table matches the lobby that the player saw when they last agreed to it.

        Call this when the node with the identity key `own` signs the table's descriptor, or moves
        to the table without asking its player again.
        """
        assert self.click is not None, "a node does not sign or move without a click"
        screen, terms = self.click
        params, agreed = decode_params(descriptor.params), decode_params(terms.params)
        chosen = replace(params, barred=())
        rules = chosen, descriptor.keeps_stacks, descriptor.continues
        is_agreed = rules == (agreed, terms.keeps_stacks, terms.continues)
        require(is_agreed, "consent: the terms are not those of the click")
        others = [c for c in screen.computers if c.identity not in {own, *self.left_out}]
        all_vote = len(descriptor.validators) == len(descriptor.members)
        for computer in others:
            name = computer.member.nickname
            require(computer.member in descriptor.members, f"consent: {name} is no founder")
            votes = descriptor.members.index(computer.member) in descriptor.validators
            require(votes == computer.votes or all_vote, f"consent: {name}'s vote has changed")
        for member, stack in zip(descriptor.members, descriptor.stacks, strict=True):
            key, name = member.identity, member.nickname
            is_welcome = Entry.of(member) in self.approved and key not in self.left_out
            require(is_welcome or key == own, f"consent: {name} is a founder without an approval")
            stacks = stack_of(terms, name), dict(screen.stacks).get(key)
            require(stack in stacks, f"consent: nobody saw {name}'s stack of {stack}")
        for entry in roster.entries:
            is_seen = entry in screen.barred or key_id(entry.identity) not in params.barred
            require(is_seen, f"consent: {entry.name} is barred unseen")
        is_barred = all(key_id(key) in params.barred for key in self.removed)
        require(is_barred, "barred: the table would admit a key that its founder has removed")

    def check_approval(self, applicant: Member, stack: int, *, is_pending: bool) -> None:
        """Check that the node approves `applicant` only with its player's consent.

        `applicant` is a device that asks to join the table, and `stack` is the number of chips that
        the node expects it to start with. `is_pending` is True if a validator has already approved
        the same join request.
        """
        rule = "phone-admission" if applicant.guest else "computer-admission"
        is_known = Entry.of(applicant) in self.approved or (applicant.guest and is_pending)
        is_usual = applicant.opening_stack == stack and not applicant.replaces
        is_approved = applicant in self.requests or (is_known and is_usual)
        require(is_approved, f"{rule}: no player has approved {applicant.nickname} like this")
        require(applicant.identity not in self.removed, f"{rule}: a removed key is approved")
