"""Z3 proves the specification safe, and the proof fails when it should."""

from collections.abc import Callable

import pytest
import z3
from z3 import And, ForAll, Implies, Not, Or

from consensus.protocol.validators import VALIDATORS_MAX, quorum
from netsim.checkers import specification as spec
from netsim.checkers.specification import NULLIFY, STEPS, Formula, State
from tests.proof.logic import (
    AXIOMS,
    UNFOLDED,
    Proof,
    ProofError,
    a,
    actor,
    b,
    c,
    check,
    n,
    s,
    subject_of,
    transitions,
)
from tests.proof.planted import BUGS
from tests.proof.safety import invariant, prove

pytestmark = pytest.mark.extended


@pytest.mark.slow
def test_specification_guarantees_one_chain_and_one_seal() -> None:
    prove(STEPS)


def faults_tolerated(size: Formula) -> Formula:
    return (size - 1) / 3  # Z3 rounds the quotient of integers down.


def test_two_quorums_share_an_honest_validator_at_any_table_size() -> None:
    """Two sets of q out of n validators have at least 2q - n in common."""
    size, cheaters = z3.Ints("size cheaters")
    f = faults_tolerated(size)
    is_tolerated = And(size >= 1, Or(cheaters <= f, And(size <= 3, cheaters < size)))
    assert check(Not(Implies(is_tolerated, 2 * (size - f) - size > cheaters))) == z3.unsat


def test_replicas_use_the_quorum_size_of_the_proof() -> None:
    for size in range(1, VALIDATORS_MAX + 1):
        assert quorum(size) == size - z3.simplify(faults_tolerated(z3.IntVal(size))).as_long()


@pytest.mark.parametrize("name", STEPS)
def test_honest_node_can_take_each_step_in_a_state_that_satisfies_all_premises(name: str) -> None:
    """Contradictory axioms, or an invariant that rules out a step, would prove anything."""
    step = STEPS[name]
    [condition] = [condition for other, condition, _ in transitions(STEPS) if other == name]
    subject = subject_of(step.kind)
    is_new = Not(s.has(step.place, step.kind, actor, subject))
    # Z3 finds such a state only if it is small: one node, and one block after the root.
    is_small = And(
        ForAll(n, n == actor),
        ForAll(a, Or(a == s.root, a == c)),
        s.parent(c) == s.root,
        s.view(c) == 1,
        subject == (1 if step.kind == NULLIFY else c),
    )
    premises = (*AXIOMS.values(), ForAll(b, UNFOLDED), *invariant(s).values())
    assert check(*premises, is_small, Not(s.is_byzantine(actor)), condition, is_new) == z3.sat


@pytest.mark.parametrize("guarantee", [spec.one_chain, spec.one_seal])
def test_guarantee_does_not_follow_from_the_axioms_alone(
    guarantee: Callable[[State], Formula],
) -> None:
    with pytest.raises(ProofError, match="refuted"):
        Proof(STEPS).by_deduction("guarantee", guarantee(s), *AXIOMS)


def test_claim_that_was_not_proved_cannot_be_a_premise() -> None:
    proof = Proof(STEPS)
    with pytest.raises(ProofError, match="refuted"):
        proof.by_induction_on_blocks("all blocks are seals", s.is_seal)
    with pytest.raises(KeyError):
        proof.by_deduction("b is a seal", s.is_seal(b), "all blocks are seals")


@pytest.mark.parametrize("bug", BUGS)
def test_bug_in_the_specification_refutes_an_obligation_of_its_step(bug: str) -> None:
    [(name, step)] = BUGS[bug].items() - STEPS.items()
    with pytest.raises(ProofError, match=f"refuted: '{name}' keeps"):
        prove({name: step})  # The other steps are unchanged, and would only take time.
