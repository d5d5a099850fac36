"""Tests that a validator marked as faulty loses its turn as leader (PROTOCOL 7, R3, R6 and R9)."""

from consensus.protocol.messages import VoteKind
from tests.consensus.simplex.harness import CoordinatorHarness

NOTARIZE, NULLIFY = VoteKind.NOTARIZE, VoteKind.NULLIFY


def test_proposal_of_faulty_leader_gets_a_nullify_vote_and_no_notarize_vote() -> None:
    harness = CoordinatorHarness()
    harness.coordinator.mark_faulty(harness.validators.leader(1))
    harness.receive_proposal(harness.make_block(1))
    harness.advance()
    assert harness.sent_votes() == [(NULLIFY, 1)]
    assert harness.peer_faults() == []


def test_active_node_nullifies_view_of_faulty_leader_without_waiting() -> None:
    harness = CoordinatorHarness()
    harness.coordinator.mark_faulty(harness.validators.leader(1))
    harness.add_action()
    harness.advance()
    assert harness.sent_votes() == [(NULLIFY, 1)]


def test_idle_node_does_not_nullify_view_of_faulty_leader() -> None:
    harness = CoordinatorHarness()
    harness.coordinator.mark_faulty(harness.validators.leader(1))
    harness.advance(60_000)
    assert harness.sent_votes() == []


def test_leader_marked_as_faulty_nullifies_its_own_view_instead_of_proposing() -> None:
    harness = CoordinatorHarness(leads_view=1)
    harness.coordinator.mark_faulty(harness.me)
    harness.add_action()
    harness.advance()
    assert harness.sent_proposals() == []
    assert harness.sent_votes() == [(NULLIFY, 1)]


def test_faulty_marks_are_ignored_if_all_validators_are_marked() -> None:
    harness = CoordinatorHarness()
    for index in range(harness.validators.n):
        harness.coordinator.mark_faulty(harness.others[0] if index == harness.me else index)  # type: ignore[arg-type]
    harness.advance()
    harness.coordinator.mark_faulty(harness.me)
    harness.receive_proposal(harness.make_block(1))
    harness.advance()
    assert harness.sent_votes() == [(NOTARIZE, 1)]
