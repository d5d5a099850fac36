"""A bounded search finds a run that breaks a guarantee for each planted bug, and none without.

The table has four validators, of which one is Byzantine, and five blocks in two views. The search
uses neither the axioms nor the invariant of the proof. It also shows that the guarantees can fail.
Each run that it finds is confirmed with the interpreter that checks the real replicas.
"""

from collections.abc import Callable, Mapping, Sequence
from itertools import product
from typing import TypeAlias

import pytest
import z3

from consensus.protocol.messages import BlockFlag
from netsim.checkers import specification as spec
from netsim.checkers.conformance import Block, EpochState, StepError, Subject
from netsim.checkers.specification import DISK, MEMORY, NULLIFY, STEPS, Formula, Step
from tests.proof.planted import BUGS

pytestmark = [pytest.mark.extended, pytest.mark.slow]

HONEST, BYZANTINE, QUORUM = (0, 1, 2), (3,), 3
VIEWS = (1, 2)
STEPS_PER_NODE = 12

Move: TypeAlias = tuple[str, int, Subject]
"""The name of a step or "crash", the node that takes it, and its subject."""


def start(steps: Mapping[str, Step]) -> tuple[EpochState, list[Block]]:
    """Return a state without facts, and its blocks."""
    state = EpochState(HONEST + BYZANTINE, QUORUM, BYZANTINE, steps)
    seal = state.add_block(1, b"seal", state.root, BlockFlag.SEAL)
    return state, [
        seal,
        state.add_block(1, b"rival", state.root, BlockFlag.PLAIN),
        state.add_block(2, b"skips view 1", state.root, BlockFlag.PLAIN),
        state.add_block(2, b"tail", seal, BlockFlag.TAIL),
        state.add_block(2, b"second seal", seal, BlockFlag.SEAL),
    ]


class BoundedState:
    """A `specification.State` with concrete nodes and blocks, whose facts are formulas."""

    all_of, any_of, no = staticmethod(z3.And), staticmethod(z3.Or), staticmethod(z3.Not)

    def __init__(self, concrete: EpochState, blocks: Sequence[Block]) -> None:
        self.root, self.view, self.parent = concrete.root, concrete.view, concrete.parent
        self.is_seal, self.is_tail = concrete.is_seal, concrete.is_tail
        self.extends, self.is_byzantine = concrete.extends, concrete.is_byzantine
        self.blocks = blocks
        self.facts: dict[tuple[str, str, int, Subject], Formula] = {}

    def has(self, place: str, kind: str, node: int, subject: Subject) -> Formula:
        return self.facts.get((place, kind, node, subject), False)

    def some_node(self, holds: Callable[[int], Formula]) -> Formula:
        return z3.Or(*map(holds, HONEST + BYZANTINE))

    def some_quorum(self, holds: Callable[[int], Formula]) -> Formula:
        return z3.AtLeast(*map(holds, HONEST + BYZANTINE), QUORUM)

    def some_block(self, holds: Callable[[Block], Formula]) -> Formula:
        return z3.Or(*map(holds, self.blocks))

    def some_block_in(self, view: int, holds: Callable[[Block], Formula]) -> Formula:
        return z3.Or(*(holds(block) for block in self.blocks if block.view == view))

    def some_extension(self, block: Block, holds: Callable[[Block], Formula]) -> Formula:
        return z3.Or(*(holds(other) for other in self.blocks if self.extends(other, block)))

    def all_certified_between(self, kind: str, low: int, high: int) -> Formula:
        return z3.And(*(spec.is_certified(self, kind, view) for view in range(low + 1, high)))


def find_unsafe_run(concrete: EpochState, blocks: Sequence[Block]) -> list[Move] | None:
    """Return a run that breaks a guarantee, or None. The nodes take turns, and may pass."""
    s, solver = BoundedState(concrete, blocks), z3.SolverFor("QF_FD")
    choices: list[tuple[Formula, Move]] = []
    for _, node in product(range(STEPS_PER_NODE), HONEST):
        crashes, after = z3.FreshBool(), dict(s.facts)
        turn: list[tuple[Formula, Move]] = [(crashes, ("crash", node, 0))]
        for name, step in concrete.steps.items():
            subjects: Sequence[Subject] = VIEWS if step.kind == NULLIFY else blocks
            for subject in subjects:
                is_taken, fact = z3.FreshBool(), (step.place, step.kind, node, subject)
                turn.append((is_taken, (name, node, subject)))
                conditions = [condition.holds(s, node, subject) for condition in step.conditions]
                solver.add(z3.Implies(is_taken, z3.And(*conditions)))
                after[fact] = z3.Or(is_taken, s.has(*fact))
                if step.place == MEMORY:
                    after[fact] = z3.If(crashes, s.has(DISK, step.kind, node, subject), after[fact])
        solver.add(z3.AtMost(*(is_taken for is_taken, _ in turn), 1))
        s.facts = after
        choices += turn
    solver.add(z3.Not(z3.And(spec.one_chain(s), spec.one_seal(s))))
    result = solver.check()
    assert result != z3.unknown
    if result == z3.unsat:
        return None
    model = solver.model()
    return [move for is_taken, move in choices if z3.is_true(model.eval(is_taken))]


def replay(state: EpochState, run: Sequence[Move]) -> None:
    for name, node, subject in run:
        if name == "crash":
            state.crash(node)
        else:
            state.take(name, node, subject)


def test_no_short_run_breaks_a_guarantee() -> None:
    assert find_unsafe_run(*start(STEPS)) is None


@pytest.mark.parametrize("bug", BUGS)
def test_bug_allows_an_unsafe_run_that_the_specification_forbids(bug: str) -> None:
    state, blocks = start(BUGS[bug])
    run = find_unsafe_run(state, blocks)
    assert run is not None
    replay(state, run)
    assert not (spec.one_chain(state) and spec.one_seal(state))
    state.facts.clear()
    state.steps = STEPS
    with pytest.raises(StepError):
        replay(state, run)
