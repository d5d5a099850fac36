"""Tests of double-signing protection in one consensus engine (PROTOCOL 9.2)."""

import pytest

from consensus.crypto.signing import parse_envelope
from consensus.protocol.effects import FloorLogged, Persist, Send
from consensus.protocol.messages import FrameType, Status, parse_frame
from consensus.simplex.double_sign_guard import ABSTAIN_VIEWS
from consensus.simplex.votes import FINALIZE, NOTARIZE, NULLIFY
from tests.consensus.simplex.harness import EngineHarness


def make_status(view: int, ask: int = 0) -> Status:
    return Status(ask, 0, view, 0, 0, bytes(32), 1, 0)


def restart_with_lost_journal(harness: EngineHarness) -> None:
    """Restart the engine with an empty journal and an unknown signing floor."""
    harness.start_engine(records=())
    harness.engine.sign_guard.floor = None


def test_restarted_validator_casts_no_new_vote_until_enough_peers_respond() -> None:
    harness = EngineHarness(n=4)
    harness.receive_proposal(harness.make_block(1))
    harness.advance()
    harness.start_engine(skip_startup_check=False)
    harness.receive_vote(harness.validators.leader(2), NULLIFY, 1)
    leader = harness.validators.leader(1)
    for signer in [i for i in harness.others if i != leader]:
        harness.receive_vote(signer, NULLIFY, 1)
    harness.advance(60_000)
    assert set(harness.sent_votes()) == {(NOTARIZE, 1)}, "only the stored vote may be retransmitted"
    first, second, third = harness.others
    harness.receive_status_response(first, 1)
    harness.advance(1_000)
    assert harness.engine.sign_guard.is_waiting_for_peers
    harness.receive_status_response(second, 2_000_000)  # no certificate proves this view
    harness.advance(1_000)
    assert harness.engine.sign_guard.is_waiting_for_peers
    # An unsolicited STATUS does not count: it may predate this validator's last vote.
    harness.receive(third, FrameType.STATUS, make_status(1))
    harness.advance(1_000)
    assert harness.engine.sign_guard.is_waiting_for_peers
    harness.receive_status_response(second, 1)
    harness.advance(1_000)
    assert not harness.engine.sign_guard.is_waiting_for_peers
    assert (NULLIFY, 1) in harness.sent_votes()


def test_validator_with_empty_journal_also_checks_with_peers_before_voting() -> None:
    """An empty journal may be a disk image from before the validator's first vote."""
    harness = EngineHarness(n=4)
    harness.start_engine(records=(), skip_startup_check=False)
    harness.add_action()
    harness.advance(60_000)
    assert harness.sent_votes() == []
    for other in harness.others[:2]:
        harness.receive_status_response(other, 1)
    harness.advance(60_000)
    assert harness.sent_votes()


def test_own_vote_missing_from_journal_at_startup_triggers_recovery_of_lost_votes() -> None:
    harness = EngineHarness(n=4)
    harness.receive_proposal(harness.make_block(1))
    harness.advance()
    harness.start_engine(skip_startup_check=False)
    harness.receive_vote(harness.me, NULLIFY, 2, sender=harness.others[0])
    for other in harness.others[:2]:
        harness.receive_status_response(other, 1)
    harness.advance(1_000)
    assert not harness.engine.sign_guard.is_waiting_for_peers
    assert harness.engine.sign_guard.floor is None
    harness.receive_status_response(harness.others[2], 1)
    harness.advance()
    assert harness.engine.sign_guard.floor == 2 + ABSTAIN_VIEWS
    assert not harness.engine.sign_guard.disabled_reason


def test_peer_is_sent_its_own_votes_before_the_first_status_response() -> None:
    harness = EngineHarness(n=4)
    signer = harness.others[0]
    harness.receive_vote(signer, NULLIFY, 1)
    harness.receive_vote(harness.others[1], NULLIFY, 1)
    harness.advance()
    harness.engine.peer_up(signer, harness.now)
    harness.receive(signer, FrameType.STATUS, make_status(1, ask=1))
    frames = [
        parse_frame(e.frame) for e in harness.advance() if isinstance(e, Send) and e.to == signer
    ]
    frame_types = [frame_type for frame_type, _ in frames]
    vote_position = frame_types.index(FrameType.VOTE)
    assert frames[vote_position][1] == parse_envelope(harness.sign_vote(signer, NULLIFY, 1))
    assert frame_types.count(FrameType.VOTE) == 1
    response_positions = [
        i for i, (n, m) in enumerate(frames) if isinstance(m, Status) and not m.ask
    ]
    assert vote_position < response_positions[0]
    harness.receive(signer, FrameType.STATUS, make_status(1, ask=1))
    later_types = [e.frame[0] for e in harness.advance() if isinstance(e, Send) and e.to == signer]
    assert FrameType.VOTE not in later_types


@pytest.mark.parametrize("received_as", ["vote", "certificate"])
def test_vote_with_own_key_that_is_missing_from_journal_disables_voting(received_as: str) -> None:
    harness = EngineHarness(n=4)
    if received_as == "vote":
        harness.receive_vote(harness.me, NULLIFY, 1, sender=harness.others[0])
    else:
        harness.receive_certificate(
            harness.sign_certificate((harness.me, *harness.others[:2]), NULLIFY, 1)
        )
    harness.advance()
    assert (
        "NULLIFY vote in view 1 is signed with this node's key"
        in harness.engine.sign_guard.disabled_reason
    )
    harness.add_action()
    harness.advance(120_000)
    assert harness.sent_votes() == []


def test_forged_vote_with_own_key_id_does_not_disable_voting() -> None:
    harness = EngineHarness(n=4)
    envelope = parse_envelope(harness.sign_vote(harness.me, NULLIFY, 1))
    other = parse_envelope(harness.sign_vote(harness.others[0], NULLIFY, 1))
    forged = type(envelope)(envelope.kid, envelope.payload, other.signature)
    harness.receive(harness.others[0], FrameType.VOTE, forged)
    harness.advance()
    assert not harness.engine.sign_guard.disabled_reason


def test_own_vote_relayed_back_by_a_peer_does_not_disable_voting() -> None:
    harness = EngineHarness(n=4)
    block = harness.make_block(1)
    harness.receive_proposal(block)
    harness.advance()
    assert harness.sent_votes() == [(NOTARIZE, 1)]
    harness.receive_vote(harness.me, NOTARIZE, 1, block.hash, sender=harness.others[0])
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, block.hash))
    harness.advance()
    assert not harness.engine.sign_guard.disabled_reason
    assert harness.sent_votes() == [(FINALIZE, 1)]


def test_recovering_validator_learns_its_first_safe_view_from_2f_plus_1_peers() -> None:
    harness = EngineHarness(n=4)
    restart_with_lost_journal(harness)
    for view in range(1, 7):
        harness.receive_certificate(harness.make_certificate(NULLIFY, view))
    harness.advance()
    for other in harness.others[:2]:
        harness.receive_status_response(other, 7)
    # An unsolicited STATUS does not count.
    harness.receive(harness.others[2], FrameType.STATUS, make_status(3))
    harness.advance()
    assert harness.engine.sign_guard.floor is None
    harness.receive_status_response(harness.others[2], 3)
    effects = harness.advance()
    records = [r for e in effects if isinstance(e, Persist) for r in e.records]
    assert FloorLogged(epoch=0, view=8 + ABSTAIN_VIEWS) in records
    harness.add_action()
    for view in range(7, 9 + ABSTAIN_VIEWS):
        harness.advance(120_000)
        assert harness.sent_votes() == []
        harness.receive_certificate(harness.sign_certificate(harness.others, NULLIFY, view))
    harness.advance(120_000)
    assert {view for _, view in harness.sent_votes()} == {9 + ABSTAIN_VIEWS}


def test_recovering_validator_resumes_voting_only_above_the_view_of_its_lost_vote() -> None:
    harness = EngineHarness(n=4)
    restart_with_lost_journal(harness)
    harness.receive_vote(harness.me, NULLIFY, 2, sender=harness.others[0])
    for other in harness.others:
        harness.receive_status_response(other, 1)
    harness.advance()
    assert harness.engine.sign_guard.floor == 2 + ABSTAIN_VIEWS
    assert not harness.engine.sign_guard.disabled_reason
    # A vote that appears after the floor is set must come from another device.
    harness.receive_vote(harness.me, NULLIFY, 3, sender=harness.others[0])
    harness.advance()
    assert harness.engine.sign_guard.disabled_reason


@pytest.mark.parametrize(("response_count", "is_disabled"), [(2, False), (3, True)])
def test_own_vote_above_views_reported_by_2f_plus_1_peers_disables_voting(
    response_count: int, is_disabled: bool
) -> None:
    """Once 2f + 1 peers have reported view 7, a vote in view 9 cannot be an old, lost vote."""
    harness = EngineHarness(n=4)
    restart_with_lost_journal(harness)
    for other in harness.others[:response_count]:
        harness.receive_status_response(other, 7)
    for view in (8, 9):  # no certificate proves view 7, so the recovery check continues
        assert not harness.engine.sign_guard.disabled_reason
        harness.receive_vote(harness.me, NULLIFY, view, sender=harness.others[0])
        harness.advance()
    assert harness.engine.sign_guard.floor is None
    assert bool(harness.engine.sign_guard.disabled_reason) == is_disabled


@pytest.mark.parametrize("n", [1, 2, 3])
def test_validator_that_may_have_lost_votes_never_votes_if_no_fault_is_tolerated(n: int) -> None:
    harness = EngineHarness(n=n)
    restart_with_lost_journal(harness)
    for other in harness.others:
        harness.receive_status_response(other, 1)
    harness.add_action()
    harness.advance(120_000)
    assert harness.engine.sign_guard.floor is None
    assert harness.sent_votes() == []


def test_stored_ban_on_voting_in_old_views_is_enforced_after_restart() -> None:
    harness = EngineHarness(n=4)
    harness.start_engine(records=(FloorLogged(epoch=0, view=5), FloorLogged(epoch=1, view=99)))
    assert harness.engine.sign_guard.floor == 5
    assert not harness.engine.sign_guard.may_vote(5)
    assert harness.engine.sign_guard.may_vote(6)
