"""The invariant `decision`: a node does what its player has decided, also after a restart.

The checker knows only the clicks and their replies. A click that was refused, or that a crash left
without a reply, may or may not have taken effect. The first screen that shows which one settles it.
"""

import enum
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from typing import NoReturn

import msgspec
from msgspec.structs import force_setattr

from netsim.checkers.consent import person_of
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.nicknames import first_name
from node.replica.names import TABLE_MARK


class Fact(enum.Enum):
    """What a player can decide about somebody or something. Each is false until then."""

    REMOVED = "{} is removed"
    APPROVED = "{} needs no further approval"
    ENDED_LINK = "the link with the secret {} is invalid"
    PHONES = "phones are served"
    NO_PHONES = "phones are not served"
    IS_TABLE = "the computer is used as the table"
    OWNER_STARTS = "phones may not start a game"
    CONFIRMED = "the result {} is confirmed"
    REJECTED = "the result of table {} is rejected"
    DELETED = "the game {} is deleted"
    PLAYING = "the app returns to its game when it starts"
    HOSTING = "the app reopens its lobby when it starts"
    NO_VOTE = "the node runs with --no-vote"


_FOR_ALL_GROUPS = (
    Fact.IS_TABLE, Fact.OWNER_STARTS, Fact.CONFIRMED, Fact.REJECTED, Fact.DELETED, Fact.PLAYING,
    Fact.HOSTING, Fact.NO_VOTE,
)  # fmt: skip


class Decision(msgspec.Struct, frozen=True):
    """A fact about `subject` is to be true or false. With None, either is right from now on."""

    fact: Fact
    subject: str = ""
    holds: bool | None = True

    def __post_init__(self) -> None:
        """Let a decision about a player outlast a change of name."""
        force_setattr(self, "subject", first_name(self.subject))


class Decisions:
    """What one player has decided. The checks raise `InvariantViolationError`.

    Attributes:
        group: The id of the group whose lobby or table the node has last shown, in hexadecimal.
        withdrawn: The people whose approval the player has taken back since the node opened its
            table. It lasts there until the table has removed them.
    """

    def __init__(self, node: int) -> None:
        """Start with no decision by the player at `node`."""
        self.group = ""
        self.withdrawn: set[str] = set()
        self._node = node
        self._facts: dict[tuple[Fact, str], dict[str, bool | None]] = {}

    def _about(self, fact: Fact) -> dict[str, bool | None]:
        return self._facts.setdefault((fact, "" if fact in _FOR_ALL_GROUPS else self.group), {})

    def holds(self, fact: Fact, subject: str = "") -> bool | None:
        """Return whether a fact must be true, or None if it may be either."""
        return self._about(fact).get(first_name(subject), False)

    def may_know_in_other_role(self, name: str) -> bool:
        """Return True if the computer may be approved with `TABLE_MARK` added or removed."""
        person = person_of(name)
        other_name = person + TABLE_MARK if first_name(name) == person else person
        return self.holds(Fact.APPROVED, other_name) is not False

    def subjects(self, fact: Fact) -> list[str]:
        """Return the subjects for which `fact` must be true, in the order of first mention."""
        return [subject for subject, holds in self._about(fact).items() if holds]

    def record(self, decision: Decision) -> None:
        """Record a decision that has taken effect."""
        is_withdrawal = decision.fact is Fact.APPROVED and decision.holds is False
        if is_withdrawal and self.holds(Fact.APPROVED, decision.subject) is not False:
            self.withdrawn.add(person_of(decision.subject))
        self._about(decision.fact)[decision.subject] = decision.holds

    def allow(self, decision: Decision) -> None:
        """Record a decision that may take effect."""
        if self.holds(decision.fact, decision.subject) != decision.holds:
            self._about(decision.fact)[decision.subject] = None

    @contextmanager
    def deciding(self, decisions: Sequence[Decision]) -> Iterator[None]:
        """Record a click whose request is the `with` body. It binds the node if that returns."""
        for decision in decisions:
            self.allow(decision)
        yield
        for decision in decisions:
            self.record(decision)

    def check(self, fact: Fact, subject: str = "", *, shown: bool) -> None:
        """Check what a screen shows of one fact."""
        if self.holds(fact, subject) is (not shown):
            text = fact.value.format(subject)
            self.fail(f"acts as if {text}, unasked" if shown else f"ignores that {text}")
        self.record(Decision(fact, subject, shown))

    def check_list(self, fact: Fact, shown: Collection[str]) -> None:
        """Check a screen that lists all the subjects of `fact`."""
        shown = [*map(first_name, shown)]
        for subject in (*self._about(fact), *shown):
            self.check(fact, subject, shown=subject in shown)

    def check_admission(self, name: str, *, needs_click: bool) -> None:
        """Check that the node may vote to seat `name` (PROTOCOL 15.3)."""
        if self.holds(Fact.REMOVED, name):
            self.fail(f"votes to admit {name}, whom its player has removed")
        is_unapproved = self.holds(Fact.APPROVED, name) is False
        if needs_click and is_unapproved and not self.may_know_in_other_role(name):
            self.fail(f"votes to admit {name}, whom its player has not approved")

    def check_removal(self, name: str) -> None:
        """Check that the node may vote to remove `name` (PROTOCOL 15.7)."""
        if self.holds(Fact.REMOVED, name) is False:
            self.fail(f"votes to remove {name}, unasked")

    def fail(self, problem: str) -> NoReturn:
        """Report that the node has gone against its player."""
        raise InvariantViolationError(f"decision: node {self._node} {problem}")
