"""The proof of the specification's guarantees, for any number of validators, views and crashes.

It follows PROTOCOL 7.1. An inductive invariant states what each fact of an honest node implies. G1
to G3 follow because quorums overlap, and G4 by induction on the blocks.
"""

from collections.abc import Mapping

from z3 import And, ForAll, Implies, Not, Or

from netsim.checkers import specification as spec
from netsim.checkers.specification import (
    DISK,
    FINAL,
    FINALIZE,
    MEMORY,
    NOTARIZE,
    NULLIFY,
    REVEAL,
    SENT,
    VOTES,
    Block,
    Formula,
    held_in,
    is_certified,
)
from tests.proof.logic import Proof, UnboundedState, a, b, c, n, s, subject_of

_STORAGE = {
    **{f"sent {kind} is stored": (SENT, kind, held_in(DISK, kind)) for kind in VOTES},
    **{f"stored {kind} is known": (DISK, kind, held_in(MEMORY, kind)) for kind in (*VOTES, FINAL)},
}
_VALIDITY = {
    "certified parent": spec.PARENT_IS_CERTIFIED,
    "nullified skips": spec.SKIPS_ARE_NULLIFIED,
    "tail after seal": spec.TAILS_FOLLOW_SEAL,
}
_IMPLICATIONS = {
    **_STORAGE,
    "I1": (MEMORY, NOTARIZE, spec.ONE_BLOCK_PER_VIEW),
    "I2": (MEMORY, FINALIZE, spec.NO_NULLIFY_VOTE),
    "I3": (MEMORY, FINALIZE, spec.IS_NOTARIZED),
    **{f"I4 {name}": (MEMORY, NOTARIZE, rule) for name, rule in _VALIDITY.items()},
    "committed is final": (MEMORY, FINAL, spec.IS_FINAL),
    "reported is final": (SENT, FINAL, spec.IS_FINAL),
    "revealed is final": (SENT, REVEAL, spec.IS_FINAL),
}
"""The parts of the invariant: a fact's place and kind, and the condition that it implies."""
_USED_IS_FINAL = ("reported is final", "revealed is final")


def invariant(state: UnboundedState) -> dict[str, Formula]:
    """Return the parts of the inductive invariant, by name."""
    parts = {}
    for name, (place, kind, condition) in _IMPLICATIONS.items():
        x = subject_of(kind, "x")
        fact = And(Not(state.is_byzantine(n)), state.has(place, kind, n, x))
        parts[name] = ForAll([n, x], Implies(fact, condition.holds(state, n, x)))
    return parts


def _support(name: str) -> list[str]:
    """Name only the parts that matter, so that Z3 can also find a counterexample."""
    return [name, *_STORAGE, *(["committed is final"] if name in _USED_IS_FINAL else [])]


def _notarized(block: Block) -> Formula:
    return is_certified(s, NOTARIZE, block)


def _finalized(block: Block) -> Formula:
    return is_certified(s, FINALIZE, block)


def _extends_earlier_finalized_blocks(block: Block) -> Formula:
    is_later = And(_finalized(a), _notarized(block), s.view(a) <= s.view(block))
    return ForAll(a, Implies(is_later, s.extends(block, a)))


def _has_notarized_ancestors(block: Block) -> Formula:
    is_ancestor = And(_notarized(block), s.extends(block, a))
    return ForAll(a, Implies(is_ancestor, Or(a == s.root, _notarized(a))))


def _is_tail_after_seal(block: Block) -> Formula:
    is_after_seal = And(_notarized(block), s.extends(block, a), block != a, s.is_seal(a))
    return ForAll(a, Implies(is_after_seal, s.is_tail(block)))


def prove(steps: Mapping[str, spec.Step]) -> None:
    """Prove `one_chain` and `one_seal` for these steps, or raise `ProofError`."""
    proof = Proof(steps)
    proof.by_induction_on_steps(invariant, _support)

    quorums = ("overlap", *_STORAGE)
    are_rivals = And(_notarized(a), _notarized(c), s.view(a) == s.view(c))
    proof.by_deduction("G1", ForAll([a, c], Implies(are_rivals, a == c)), "I1", *quorums)
    is_contested = And(_finalized(a), is_certified(s, NULLIFY, s.view(a)))
    proof.by_deduction("G2", ForAll(a, Not(is_contested)), "I2", *quorums)
    proof.by_deduction("G3", ForAll(a, Implies(_finalized(a), _notarized(a))), "I3", *quorums)
    for name, rule in _VALIDITY.items():
        # With a quantifier for `b`, Z3 would apply these to one parent after another.
        is_valid = Implies(_notarized(b), rule.holds(s, n, b))
        proof.by_deduction(name, is_valid, f"I4 {name}", *quorums)
    proof.by_induction_on_blocks(
        "view > 0",
        lambda block: Implies(_notarized(block), s.view(block) > 0),
        *("certified parent", "views are natural numbers"),
    )

    tree = ("root", "reflexive", "root has no ancestor", "certified parent", "G3")
    proof.by_induction_on_blocks(
        "G4", _extends_earlier_finalized_blocks, *tree, "nullified skips", "view > 0", "G1", "G2"
    )
    is_ordered = Implies(And(_finalized(b), _finalized(c)), Or(s.extends(b, c), s.extends(c, b)))
    proof.by_deduction("finalized blocks are ordered", ForAll([b, c], is_ordered), "G3", "G4")
    order = ("finalized blocks are ordered", "transitive", "ancestors are ordered")
    proof.by_deduction("one chain", spec.one_chain(s), *order, *_USED_IS_FINAL)

    proof.by_induction_on_blocks("ancestors are notarized", _has_notarized_ancestors, *tree)
    proof.by_induction_on_blocks("tails", _is_tail_after_seal, *tree, "tail after seal")
    are_nested = And(_finalized(c), s.extends(c, b), s.extends(b, a), a != b)
    proof.by_deduction(
        "no seal after a seal",
        ForAll([a, b, c], Not(And(are_nested, s.is_seal(a), s.is_seal(b)))),
        *("root", "a seal is no tail", "G3", "ancestors are notarized", "tails"),
    )
    proof.by_deduction(
        "one seal", spec.one_seal(s), "one chain", "no seal after a seal", *_USED_IS_FINAL
    )
