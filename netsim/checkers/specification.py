"""The formal specification of consensus safety within one epoch (PROTOCOL 7.1).

Each rule is written once, against a `State` that supplies the logical operators. The proof in
`tests/proof` evaluates the rules to Z3 formulas. `conformance.py` evaluates them to booleans, for
each step that a simulated replica takes.

A *fact* is a vote, a block's finality or a reveal. An honest node holds facts in three places: in
memory, on disk, and sent to others. A Byzantine validator has signed every possible vote. Timers,
leaders and messages are left out: an honest node may take any enabled step at any time.

Besides the steps in `STEPS`, a node can crash at any time. A crash replaces the facts in its memory
with those on its disk.
"""

from collections.abc import Callable, Mapping
from typing import Any, Protocol, TypeAlias

import msgspec

# Each of these is a Z3 term in the proof, and a plain value in the simulator.
Formula: TypeAlias = Any
Node: TypeAlias = Any
Block: TypeAlias = Any
View: TypeAlias = Any
Subject: TypeAlias = Any
"""What a vote or another recorded fact refers to: a view for a nullify vote, or else a block."""

MEMORY, DISK, SENT = "memory", "disk", "sent"
NOTARIZE, NULLIFY, FINALIZE = VOTES = "notarize", "nullify", "finalize"
FINAL, REVEAL = "final", "reveal"


class State(Protocol):
    """The state of one epoch in the formal specification, and operators for formulas about it."""

    @property
    def root(self) -> Block:
        """The block on which the epoch starts. It has view 0, and is its own parent."""

    def view(self, block: Block, /) -> View:
        """Return the view in which a block was proposed."""

    def parent(self, block: Block, /) -> Block:
        """Return a block's parent."""

    def extends(self, block: Block, ancestor: Block, /) -> Formula:
        """Return the formula "`block` is `ancestor` or a descendant of it"."""

    def is_seal(self, block: Block, /) -> Formula:
        """Return the condition that a block is the last of its epoch, a seal (PROTOCOL 13.2)."""

    def is_tail(self, block: Block, /) -> Formula:
        """Return the formula that says that `block` is a tail block (PROTOCOL 13.2).

        A tail block is an empty block that follows an epoch's last block, only to make it final.
        """

    def is_byzantine(self, node: Node, /) -> Formula:
        """Return the formula "`node` is Byzantine"."""

    def has(self, place: str, kind: str, node: Node, subject: Subject, /) -> Formula:
        """Return the formula "`node` holds the fact `kind` about `subject` in `place`".

        An example of a fact is a notarize vote for a block. `place` is the node's memory, its disk,
        or the messages that it has sent.
        """

    def all_of(self, *formulas: Formula) -> Formula:
        """Return the conjunction."""

    def any_of(self, *formulas: Formula) -> Formula:
        """Return the disjunction."""

    def no(self, formula: Formula, /) -> Formula:
        """Return the negation."""

    def some_node(self, holds: Callable[[Node], Formula], /) -> Formula:
        """Return the formula "`holds` is true of some node"."""

    def some_quorum(self, holds: Callable[[Node], Formula], /) -> Formula:
        """Return the formula "`holds` is true of all validators in some quorum"."""

    def some_block(self, holds: Callable[[Block], Formula], /) -> Formula:
        """Return the formula "`holds` is true of some block"."""

    def some_block_in(self, view: View, holds: Callable[[Block], Formula], /) -> Formula:
        """Return the formula "`holds` is true of some block proposed in `view`"."""

    def some_extension(self, block: Block, holds: Callable[[Block], Formula], /) -> Formula:
        """Return the formula "`holds` is true of `block` or of some descendant of it"."""

    def all_certified_between(self, kind: str, low: View, high: View, /) -> Formula:
        """Return the formula "every view between `low` and `high` has a quorum of `kind` votes".

        `low` and `high` themselves are excluded.
        """


class Condition(msgspec.Struct, frozen=True):
    """A condition of a step.

    Attributes:
        rule: The name of the simulator's invariant that a node violates if the condition is false.
        text: What the condition requires.
        holds: Evaluates the condition for the node that takes the step, and the step's subject.
    """

    rule: str
    text: str
    holds: Callable[[State, Node, Subject], Formula]


class Step(msgspec.Struct, frozen=True):
    """A step that an honest node may take if all `conditions` hold, such as signing a vote.

    The step records a fact of type `kind`, such as a notarize vote. `place` says where the fact is
    recorded: in the node's memory, on its disk, or among the messages that it has sent.
    """

    place: str
    kind: str
    conditions: tuple[Condition, ...]


def is_certified(s: State, kind: str, subject: Subject) -> Formula:
    """Return the condition that a quorum has cast the vote `kind` on `subject`.

    Any node may then hold the certificate of that vote. A Byzantine node counts as having cast it.
    """
    return s.some_quorum(
        lambda n: s.any_of(
            s.is_byzantine(n), s.has(DISK, kind, n, subject), s.has(SENT, kind, n, subject)
        )
    )


def _has_certified_parent(s: State, _: Node, b: Block) -> Formula:
    p = s.parent(b)
    certified = s.any_of(p == s.root, is_certified(s, NOTARIZE, p), is_certified(s, FINALIZE, p))
    return s.all_of(s.view(p) < s.view(b), certified)


ONE_BLOCK_PER_VIEW = Condition(
    "I1",
    "it has voted to notarize no other block of the view",
    lambda s, n, b: s.no(
        s.some_block_in(s.view(b), lambda c: s.all_of(c != b, s.has(MEMORY, NOTARIZE, n, c)))
    ),
)
NO_FINALIZE_VOTE = Condition(
    "I2",
    "it has not voted to finalize a block of the view",
    lambda s, n, v: s.no(s.some_block_in(v, lambda b: s.has(MEMORY, FINALIZE, n, b))),
)
NO_NULLIFY_VOTE = Condition(
    "I2",
    "it has not voted to nullify the view",
    lambda s, n, b: s.no(s.has(MEMORY, NULLIFY, n, s.view(b))),
)
IS_NOTARIZED = Condition(
    "I3", "the block is notarized", lambda s, _, b: is_certified(s, NOTARIZE, b)
)
PARENT_IS_CERTIFIED = Condition(
    "I4", "the parent is a certified block of an earlier view", _has_certified_parent
)
SKIPS_ARE_NULLIFIED = Condition(
    "I4",
    "every view between the parent and the block is nullified",
    lambda s, _, b: s.all_certified_between(NULLIFY, s.view(s.parent(b)), s.view(b)),
)
TAILS_FOLLOW_SEAL = Condition(
    "I4",
    "the block is a tail block exactly if its parent is a seal or a tail block",
    lambda s, _, b: s.is_tail(b) == s.any_of(s.is_seal(s.parent(b)), s.is_tail(s.parent(b))),
)
IS_FINAL = Condition(
    "G5",
    "a quorum has stored votes to finalize the block or a descendant",
    lambda s, _, b: s.some_extension(b, lambda d: is_certified(s, FINALIZE, d)),
)
IS_VALID = (PARENT_IS_CERTIFIED, SKIPS_ARE_NULLIFIED, TAILS_FOLLOW_SEAL)
"""The conditions for a valid block on which the safety proof depends.

They come from consensus rule R2 and PROTOCOL 13.2.
"""


def held_in(place: str, kind: str, rule: str = "I6") -> Condition:
    """Return a precondition for a protocol step: the node must have a given vote in `place`.

    `place` is the node's memory, its disk or its sent messages. `kind` is the kind of vote, or
    `FINAL` to require a record that the block is final instead of a vote. `rule` names the
    invariant that is violated if the precondition does not hold.
    """
    text = f"its {place} holds the {'finality' if kind == FINAL else 'vote'}"
    return Condition(rule, text, lambda s, n, subject: s.has(place, kind, n, subject))


STEPS: Mapping[str, Step] = {
    "sign notarize": Step(MEMORY, NOTARIZE, (ONE_BLOCK_PER_VIEW, *IS_VALID)),
    "sign nullify": Step(MEMORY, NULLIFY, (NO_FINALIZE_VOTE,)),
    "sign finalize": Step(MEMORY, FINALIZE, (IS_NOTARIZED, NO_NULLIFY_VOTE)),
    "commit": Step(MEMORY, FINAL, (IS_FINAL,)),
    **{f"store {kind}": Step(DISK, kind, (held_in(MEMORY, kind),)) for kind in (*VOTES, FINAL)},
    **{f"send {kind}": Step(SENT, kind, (held_in(DISK, kind),)) for kind in VOTES},
    # A node may report a block before it stores the finality, but not reveal (PROTOCOL 9.1).
    "report": Step(SENT, FINAL, (held_in(MEMORY, FINAL, "G5"),)),
    "reveal": Step(SENT, REVEAL, (held_in(DISK, FINAL, "reveal"),)),
}


def _no_conflict(s: State, conflict: Callable[[Block, Block], Formula]) -> Formula:
    """Return the formula "`conflict` is false for any two blocks that honest nodes have acted on".

    A node has acted on a block if it has reported it as final, or has revealed its dice shares for
    a roll that the block closed.
    """

    def is_used(b: Block) -> Formula:
        return s.some_node(
            lambda n: s.all_of(
                s.no(s.is_byzantine(n)),
                s.any_of(s.has(SENT, FINAL, n, b), s.has(SENT, REVEAL, n, b)),
            )
        )

    def has_rival(a: Block) -> Formula:
        return s.some_block(lambda b: s.all_of(is_used(a), is_used(b), conflict(a, b)))

    return s.no(s.some_block(has_rival))


def one_chain(s: State) -> Formula:
    """Return the safety property that all blocks that honest nodes act on lie on one chain.

    A node acts on a block by reporting it as final, or by revealing its dice shares for a roll that
    the block closed.
    """
    return _no_conflict(s, lambda a, b: s.no(s.any_of(s.extends(a, b), s.extends(b, a))))


def one_seal(s: State) -> Formula:
    """Return the safety property that honest nodes act on at most one seal of an epoch.

    A seal is an epoch's last block, so the epoch then has only one successor. A node acts on a
    block by reporting it as final, or by revealing its dice shares for a roll that the block
    closed.
    """
    return _no_conflict(s, lambda a, b: s.all_of(a != b, s.is_seal(a), s.is_seal(b)))
