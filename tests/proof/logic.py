"""The trusted part of the safety proof: the axioms, the meaning of a step, and the proof rules.

The proof rests on this module, the specification and Z3. A wrong lemma in `safety.py` makes the
proof fail, because a formula can be a premise only after `Proof` has accepted it.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import TypeAlias

import z3
from z3 import And, Exists, ForAll, Implies, Not, Or

from netsim.checkers import specification as spec
from netsim.checkers.specification import DISK, MEMORY, NULLIFY, Block, Formula, Node, Subject, View

ROUNDS_MAX = 20
"""Limit on Z3's rounds of quantifier instantiation."""
WORK_UNITS_MAX = 20_000_000
"""Limit on Z3's work for one check, far above the need. Unlike a timeout, it ignores CPU load."""

NODE, QUORUM, BLOCK = map(z3.DeclareSort, ("Node", "Quorum", "Block"))
VIEW, BOOL = z3.IntSort(), z3.BoolSort()
is_member = z3.Function("is_member", NODE, QUORUM, BOOL)
n, actor = z3.Consts("n actor", NODE)
q, r = z3.Consts("q r", QUORUM)
a, b, c = z3.Consts("a b c", BLOCK)

Facts: TypeAlias = Callable[[str, str, Node, Subject], Formula]
"""Maps a place, a kind, a node and a subject to the formula that the node holds this fact."""


def _exists(sort: z3.SortRef, holds: Callable[[Subject], Formula]) -> Formula:
    x = z3.FreshConst(sort)
    return Exists(x, holds(x))


class UnboundedState:
    """A `specification.State` with any number of nodes, blocks and views."""

    all_of, any_of, no = staticmethod(And), staticmethod(Or), staticmethod(Not)
    root = z3.Const("root", BLOCK)
    view = z3.Function("view", BLOCK, VIEW)
    parent = z3.Function("parent", BLOCK, BLOCK)
    extends = z3.Function("extends", BLOCK, BLOCK, BOOL)
    is_seal = z3.Function("is_seal", BLOCK, BOOL)
    is_tail = z3.Function("is_tail", BLOCK, BOOL)
    is_byzantine = z3.Function("is_byzantine", NODE, BOOL)

    def __init__(self, facts: Facts) -> None:
        self.has = facts

    def some_node(self, holds: Callable[[Node], Formula]) -> Formula:
        return _exists(NODE, holds)

    def some_quorum(self, holds: Callable[[Node], Formula]) -> Formula:
        node = z3.FreshConst(NODE)
        return _exists(QUORUM, lambda x: ForAll(node, Implies(is_member(node, x), holds(node))))

    def some_block(self, holds: Callable[[Block], Formula]) -> Formula:
        return _exists(BLOCK, holds)

    def some_block_in(self, view: View, holds: Callable[[Block], Formula]) -> Formula:
        return _exists(BLOCK, lambda x: And(self.view(x) == view, holds(x)))

    def some_extension(self, block: Block, holds: Callable[[Block], Formula]) -> Formula:
        return _exists(BLOCK, lambda x: And(self.extends(x, block), holds(x)))

    def all_certified_between(self, kind: str, low: View, high: View) -> Formula:
        v = z3.FreshInt()
        return ForAll(v, Implies(And(low < v, v < high), spec.is_certified(self, kind, v)))


def subject_of(kind: str, name: str = "subject") -> Subject:
    """Return a variable for the view or block that a fact of `kind` is about."""
    return z3.Const(name, VIEW if kind == NULLIFY else BLOCK)


def _any_facts(place: str, kind: str, node: Node, x: Subject) -> Formula:
    return z3.Function(f"{place}_{kind}", NODE, x.sort(), BOOL)(node, x)


s = UnboundedState(_any_facts)
"""An arbitrary state."""
START = UnboundedState(lambda *_: z3.BoolVal(False))

AXIOMS: Mapping[str, Formula] = {
    # The only assumption about the validators.
    "overlap": ForAll(
        [q, r], Exists(n, And(is_member(n, q), is_member(n, r), Not(s.is_byzantine(n))))
    ),
    # The others hold in every tree of blocks.
    "root": And(s.view(s.root) == 0, s.parent(s.root) == s.root, Not(s.is_seal(s.root))),
    "views are natural numbers": ForAll(a, s.view(a) >= 0),
    "a seal is no tail": ForAll(a, Not(And(s.is_seal(a), s.is_tail(a)))),
    "reflexive": ForAll(a, s.extends(a, a)),
    "root has no ancestor": ForAll(a, Implies(s.extends(s.root, a), a == s.root)),
    "transitive": ForAll(
        [a, b, c], Implies(And(s.extends(a, b), s.extends(b, c)), s.extends(a, c))
    ),
    "ancestors are ordered": ForAll(
        [a, b, c],
        Implies(And(s.extends(c, a), s.extends(c, b)), Or(s.extends(a, b), s.extends(b, a))),
    ),
}
UNFOLDED = ForAll(a, s.extends(b, a) == Or(a == b, s.extends(s.parent(b), a)))
"""The last axiom. It holds for every `b`, but Z3 would instantiate a quantifier without end."""


def _after_step(step: spec.Step, place: str, kind: str, node: Node, x: Subject) -> Formula:
    if (place, kind) != (step.place, step.kind):
        return s.has(place, kind, node, x)
    return Or(s.has(place, kind, node, x), And(node == actor, x == subject_of(kind)))


def _after_crash(place: str, kind: str, node: Node, x: Subject) -> Formula:
    if place != MEMORY:
        return s.has(place, kind, node, x)
    return z3.If(node == actor, s.has(DISK, kind, node, x), s.has(MEMORY, kind, node, x))


def transitions(steps: Mapping[str, spec.Step]) -> Iterator[tuple[str, Formula, UnboundedState]]:
    """Yield each step's name, the condition for `actor` to take it in `s`, and the next state."""
    for name, step in steps.items():
        conditions = [rule.holds(s, actor, subject_of(step.kind)) for rule in step.conditions]
        yield name, And(*conditions), UnboundedState(partial(_after_step, step))
    yield "crash", z3.BoolVal(True), UnboundedState(_after_crash)


def check(*formulas: Formula) -> z3.CheckSatResult:
    """Return whether the formulas can all be true."""
    solver = z3.Solver()
    solver.set("smt.mbqi.max_iterations", ROUNDS_MAX)
    solver.set("rlimit", WORK_UNITS_MAX)
    solver.add(*formulas)
    return solver.check()


class ProofError(AssertionError):
    """Z3 has refuted an obligation, or could not decide it."""


class Proof:
    """Collects theorems: formulas that are true of every reachable state `s`.

    Each method takes the names of axioms and earlier theorems as its premises, so an argument can
    be neither circular nor based on a further assumption.
    """

    def __init__(self, steps: Mapping[str, spec.Step]) -> None:
        self._steps = steps
        self._theorems = dict(AXIOMS)

    def by_deduction(self, name: str, claim: Formula, *premises: str) -> None:
        """Prove that `claim` follows from the premises, for all values of its free variables."""
        self._require(name, [self._theorems[premise] for premise in premises], claim)
        self._theorems[name] = claim

    def by_induction_on_blocks(
        self, name: str, claim: Callable[[Block], Formula], *premises: str
    ) -> None:
        """Prove `claim` for every block, assuming it for the parent if that has a lower view.

        Views are natural numbers, so they cannot decrease without end.
        """
        hypothesis = Implies(s.view(s.parent(b)) < s.view(b), claim(s.parent(b)))
        known = [self._theorems[premise] for premise in premises]
        self._require(name, [*known, UNFOLDED, hypothesis], claim(b))
        self._theorems[name] = ForAll(b, claim(b))

    def by_induction_on_steps(
        self,
        invariant: Callable[[UnboundedState], Mapping[str, Formula]],
        support: Callable[[str], Sequence[str]],
    ) -> None:
        """Prove that all parts of `invariant` hold at the start, and after every step.

        `support` names the parts that are assumed before a step, to prove one part after it.
        """
        self._require("the start", [], And(*invariant(START).values()))
        before = invariant(s)
        for step, condition, after in transitions(self._steps):
            for name, part in invariant(after).items():
                assumed = [before[other] for other in support(name)]
                self._require(f"'{step}' keeps '{name}'", [*assumed, condition], part)
        self._theorems.update(before)

    def _require(self, name: str, premises: Sequence[Formula], conclusion: Formula) -> None:
        result = check(*premises, Not(conclusion))
        if result != z3.unsat:
            raise ProofError(f"{'refuted' if result == z3.sat else 'undecided'}: {name}")
