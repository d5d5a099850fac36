"""Tests of double-signing protection in one consensus coordinator (PROTOCOL 9.2)."""

from collections.abc import Sequence

import pytest

from consensus.crypto.signing import parse_envelope
from consensus.encoding import INT_MAX, decode_as
from consensus.protocol.effects import FloorLogged, Persist, Send
from consensus.protocol.messages import ASK_WITH_VOTES, FrameType, Status, parse_frame
from consensus.simplex.dissemination import ECHOED_VOTES_MAX
from consensus.simplex.double_sign_guard import (
    ABSTAIN_VIEWS,
    NO_SIGNING_FLOOR,
    UNKNOWN_SIGNING_FLOOR,
    DoubleSignGuard,
    SigningFloor,
)
from consensus.simplex.peers import VoteReport
from consensus.simplex.votes import FINALIZE, NOTARIZE, NULLIFY
from tests.consensus.simplex.harness import CoordinatorHarness, ValidatorKeys


def make_status(view: int, ask: int = 0) -> Status:
    return Status(ask, 0, view, 0, 0, bytes(32), 1, 0)


def restart_with_lost_journal(harness: CoordinatorHarness) -> None:
    """Restart the coordinator with an empty journal and an unknown signing floor."""
    harness.start_coordinator(records=())
    harness.coordinator.sign_guard.floor = None


def test_restarted_validator_casts_no_new_vote_until_enough_peers_respond() -> None:
    harness = CoordinatorHarness(n=4)
    harness.receive_proposal(harness.make_block(1))
    harness.advance()
    harness.start_coordinator(skip_startup_check=False)
    harness.receive_vote(harness.validators.leader(2), NULLIFY, 1)
    leader = harness.validators.leader(1)
    for signer in [i for i in harness.others if i != leader]:
        harness.receive_vote(signer, NULLIFY, 1)
    harness.advance(60_000)
    assert set(harness.sent_votes()) == {(NOTARIZE, 1)}, "only the stored vote may be retransmitted"
    first, second, third = harness.others
    harness.receive_status_response(first, 1)
    harness.advance(1_000)
    assert harness.coordinator.sign_guard.is_waiting_for_peers
    harness.receive_status_response(second, 2_000_000)  # no certificate proves this view
    harness.advance(1_000)
    assert harness.coordinator.sign_guard.is_waiting_for_peers
    # An unsolicited STATUS does not count: it may predate this validator's last vote.
    harness.receive(third, FrameType.STATUS, make_status(1))
    harness.advance(1_000)
    assert harness.coordinator.sign_guard.is_waiting_for_peers
    harness.receive_status_response(second, 1)
    harness.advance(1_000)
    assert not harness.coordinator.sign_guard.is_waiting_for_peers
    assert (NULLIFY, 1) in harness.sent_votes()


@pytest.mark.parametrize(
    "false_report", [VoteReport(1, 1_000_000), VoteReport(1_000_000, 1), VoteReport(INT_MAX, 0)]
)
def test_report_that_is_too_high_has_no_effect_once_the_peer_reports_the_truth(
    false_report: VoteReport,
) -> None:
    harness = CoordinatorHarness(n=4)
    harness.start_coordinator(records=(), skip_startup_check=False)
    harness.coordinator.sign_guard.floor = None
    harness.receive_certificate(harness.make_certificate(NULLIFY, 4))
    liar, *honest = harness.others
    for peer in honest:
        harness.receive_status_response(peer, 5)
    harness.receive_status_response(liar, false_report.view, false_report.notarize_view)
    harness.advance()
    assert harness.coordinator.sign_guard.floor is None
    harness.receive_status_response(liar, 5, 4)
    harness.advance()
    assert harness.coordinator.sign_guard.floor == 6 + ABSTAIN_VIEWS


def test_later_notarize_vote_of_a_peer_does_not_keep_a_restored_validator_from_nullifying() -> None:
    """The peer's earlier report already shows that view 5 was not notarized before the restore."""
    harness = CoordinatorHarness(n=4)
    harness.start_coordinator(records=(), skip_startup_check=False)
    harness.coordinator.sign_guard.floor = None
    harness.receive_certificate(harness.make_certificate(NULLIFY, 4))
    harness.add_action()
    for peer in harness.others:
        harness.receive_status_response(peer, 5, 4)
    harness.receive_status_response(harness.others[0], 5, 5)
    for _ in range(20):
        harness.advance(10_000)
    assert harness.coordinator.sign_guard.may_vote(5, NULLIFY)


def test_validator_with_empty_journal_also_checks_with_peers_before_voting() -> None:
    """An empty journal may be a disk image from before the validator's first vote."""
    harness = CoordinatorHarness(n=4)
    harness.start_coordinator(records=(), skip_startup_check=False)
    harness.add_action()
    harness.advance(60_000)
    assert harness.sent_votes() == []
    for other in harness.others[:2]:
        harness.receive_status_response(other, 1)
    harness.advance(60_000)
    assert harness.sent_votes()


def test_own_vote_missing_from_journal_at_startup_triggers_recovery_of_lost_votes() -> None:
    harness = CoordinatorHarness(n=4)
    harness.receive_proposal(harness.make_block(1))
    harness.advance()
    harness.start_coordinator(skip_startup_check=False)
    harness.receive_vote(harness.me, NULLIFY, 2, sender=harness.others[0])
    for other in harness.others[:2]:
        harness.receive_status_response(other, 1)
    harness.advance(1_000)
    assert not harness.coordinator.sign_guard.is_waiting_for_peers
    assert harness.coordinator.sign_guard.floor is None
    harness.receive_status_response(harness.others[2], 1)
    harness.advance()
    assert harness.coordinator.sign_guard.floor == 2 + ABSTAIN_VIEWS
    assert not harness.coordinator.sign_guard.disabled_reason


def test_peer_is_sent_its_own_votes_before_the_status_response_if_it_asks_for_them() -> None:
    harness = CoordinatorHarness(n=4)
    signer = harness.others[0]
    harness.receive_vote(signer, NULLIFY, 1)
    harness.receive_vote(harness.others[1], NULLIFY, 1)
    harness.advance()
    harness.coordinator.peer_up(signer, harness.now)
    harness.receive(signer, FrameType.STATUS, make_status(1, ask=ASK_WITH_VOTES))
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


def test_coordinator_asks_for_its_votes_whenever_it_starts() -> None:
    """After state sync, a node starts a new coordinator on the same links."""
    harness = CoordinatorHarness()
    harness.start_coordinator(skip_startup_check=False)
    harness.coordinator.peer_up(harness.others[0], harness.now)
    harness.advance()
    _, request = harness.sent_frames(FrameType.STATUS)[-1]
    assert decode_as(request, Status).ask == ASK_WITH_VOTES


def test_peer_with_more_votes_than_are_echoed_gets_the_newest_and_abstains_from_all() -> None:
    last_view = ECHOED_VOTES_MAX + 5
    peer, restored = CoordinatorHarness(leads_view=1), CoordinatorHarness()
    for view in range(1, last_view + 1):
        peer.receive_vote(restored.me, NULLIFY, view)
        peer.receive_certificate(peer.make_certificate(NULLIFY, view))
        peer.advance()
    peer.coordinator.peer_up(restored.me, peer.now)
    peer.receive(restored.me, FrameType.STATUS, make_status(1, ask=ASK_WITH_VOTES))
    peer.advance()
    echoed = [data for to, data in peer.sent_frames(FrameType.VOTE) if to == restored.me]
    newest_views = range(last_view, last_view - ECHOED_VOTES_MAX, -1)
    assert echoed == [peer.sign_vote(restored.me, NULLIFY, view) for view in newest_views]

    restored.start_coordinator(records=(), skip_startup_check=False)
    for data in echoed:
        restored.receive(peer.me, FrameType.VOTE, parse_envelope(data))
    restored.receive_certificate(restored.make_certificate(NULLIFY, last_view))
    for other in restored.others:
        restored.receive_status_response(other, last_view + 1)
    restored.advance()
    guard = restored.coordinator.sign_guard
    assert not any(guard.may_vote(view) for view in range(1, last_view + 1))
    assert guard.may_vote(last_view + ABSTAIN_VIEWS + 3)


@pytest.mark.parametrize("received_as", ["vote", "certificate"])
def test_new_vote_with_own_key_that_is_missing_from_journal_disables_voting(
    received_as: str,
) -> None:
    harness = CoordinatorHarness(n=4)
    for other in harness.others:
        harness.receive_status_response(other, 1)
    if received_as == "vote":
        harness.receive_vote(harness.me, NULLIFY, 3, sender=harness.others[0])
    else:
        harness.receive_certificate(
            harness.sign_certificate((harness.me, *harness.others[:2]), NULLIFY, 3)
        )
    harness.advance()
    assert (
        "NULLIFY vote in view 3 is signed with this node's key"
        in harness.coordinator.sign_guard.disabled_reason
    )
    harness.add_action()
    harness.advance(120_000)
    assert harness.sent_votes() == []


def test_forged_vote_with_own_key_id_does_not_disable_voting() -> None:
    harness = CoordinatorHarness(n=4)
    envelope = parse_envelope(harness.sign_vote(harness.me, NULLIFY, 1))
    other = parse_envelope(harness.sign_vote(harness.others[0], NULLIFY, 1))
    forged = type(envelope)(envelope.kid, envelope.payload, other.signature)
    harness.receive(harness.others[0], FrameType.VOTE, forged)
    harness.advance()
    assert not harness.coordinator.sign_guard.disabled_reason


def test_own_vote_forwarded_back_by_a_peer_does_not_disable_voting() -> None:
    harness = CoordinatorHarness(n=4)
    block = harness.make_block(1)
    harness.receive_proposal(block)
    harness.advance()
    assert harness.sent_votes() == [(NOTARIZE, 1)]
    harness.receive_vote(harness.me, NOTARIZE, 1, block.hash, sender=harness.others[0])
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, block.hash))
    harness.advance()
    assert not harness.coordinator.sign_guard.disabled_reason
    assert harness.sent_votes() == [(FINALIZE, 1)]


def test_recovering_validator_learns_its_first_safe_view_from_2f_plus_1_peers() -> None:
    harness = CoordinatorHarness(n=4)
    restart_with_lost_journal(harness)
    for view in range(1, 7):
        harness.receive_certificate(harness.make_certificate(NULLIFY, view))
    harness.advance()
    for other in harness.others[:2]:
        harness.receive_status_response(other, 7)
    # An unsolicited STATUS does not count.
    harness.receive(harness.others[2], FrameType.STATUS, make_status(3))
    harness.advance()
    assert harness.coordinator.sign_guard.floor is None
    harness.receive_status_response(harness.others[2], 3)
    effects = harness.advance()
    records = [r for e in effects if isinstance(e, Persist) for r in e.records]
    assert FloorLogged(epoch=0, view=8 + ABSTAIN_VIEWS) in records
    harness.add_action()
    for view in range(7, 9 + ABSTAIN_VIEWS):
        harness.advance(1_000)
        assert harness.sent_votes() == []
        harness.receive_certificate(harness.sign_certificate(harness.others, NULLIFY, view))
    harness.advance(120_000)
    assert {view for _, view in harness.sent_votes()} == {9 + ABSTAIN_VIEWS}


def test_recovering_validator_resumes_voting_only_above_the_view_of_its_lost_vote() -> None:
    harness = CoordinatorHarness(n=4)
    restart_with_lost_journal(harness)
    harness.receive_vote(harness.me, NULLIFY, 2, sender=harness.others[0])
    for other in harness.others:
        harness.receive_status_response(other, 1)
    harness.advance()
    assert harness.coordinator.sign_guard.floor == 2 + ABSTAIN_VIEWS
    assert not harness.coordinator.sign_guard.disabled_reason
    # A vote that appears after the floor is set must come from another device.
    harness.receive_vote(harness.me, NULLIFY, 3, sender=harness.others[0])
    harness.advance()
    assert harness.coordinator.sign_guard.disabled_reason


@pytest.mark.parametrize(("response_count", "is_disabled"), [(2, False), (3, True)])
def test_own_vote_above_views_reported_by_2f_plus_1_peers_disables_voting(
    response_count: int, is_disabled: bool
) -> None:
    """Once 2f + 1 peers have reported view 7, a vote in view 9 cannot be an old, lost vote."""
    harness = CoordinatorHarness(n=4)
    restart_with_lost_journal(harness)
    for other in harness.others[:response_count]:
        harness.receive_status_response(other, 7)
    for view in (8, 9):  # no certificate proves view 7, so the recovery check continues
        assert not harness.coordinator.sign_guard.disabled_reason
        harness.receive_vote(harness.me, NULLIFY, view, sender=harness.others[0])
        harness.advance()
    assert harness.coordinator.sign_guard.floor is None
    assert bool(harness.coordinator.sign_guard.disabled_reason) == is_disabled


def test_sole_validator_that_may_have_lost_votes_never_votes() -> None:
    harness = CoordinatorHarness(n=1)
    restart_with_lost_journal(harness)
    harness.add_action()
    harness.advance(120_000)
    assert harness.coordinator.sign_guard.floor is None
    assert harness.sent_votes() == []


@pytest.mark.parametrize("n", [2, 3, 4, 5])
def test_recovered_validator_only_nullifies_views_with_possible_lost_votes_if_stuck(n: int) -> None:
    harness = CoordinatorHarness(n=n)
    restart_with_lost_journal(harness)
    for other in harness.others[:3]:
        harness.receive_status_response(other, 1)
    harness.add_action()
    harness.advance(1_000)
    assert harness.sent_votes() == [], "it first watches for another device with its key"
    for view in (1, 2):
        harness.advance(60_000)
        assert set(harness.sent_votes()) == {(NULLIFY, view)}
        harness.receive_certificate(harness.make_certificate(NULLIFY, view))
    assert harness.coordinator.sign_guard.may_vote(3, FINALIZE)


@pytest.mark.parametrize(("n", "has_own_finalize"), [(5, False), (3, True)])
def test_recovered_validator_does_not_nullify_a_view_that_it_may_have_finalized(
    n: int, has_own_finalize: bool
) -> None:
    harness = CoordinatorHarness(n=n)
    restart_with_lost_journal(harness)
    if has_own_finalize:
        block = harness.make_block(1)
        harness.receive_vote(harness.me, FINALIZE, 1, block.hash, sender=harness.others[0])
    for other in harness.others[:3]:
        harness.receive_status_response(other, 1, notarize_view=1)
    harness.add_action()
    harness.advance(120_000)
    assert harness.coordinator.sign_guard.floor == 2
    assert harness.sent_votes() == []


def test_status_reports_the_last_view_in_which_the_sender_may_have_notarized() -> None:
    harness = CoordinatorHarness(n=4)

    def reported() -> int:
        harness.receive(harness.others[0], FrameType.STATUS, make_status(1, ask=1))
        messages = [parse_frame(e.frame)[1] for e in harness.advance() if isinstance(e, Send)]
        return next(m.notarize_view for m in messages if isinstance(m, Status) and not m.ask)

    assert reported() == 0
    harness.receive_proposal(harness.make_block(1))
    harness.advance()
    assert reported() == 1
    restart_with_lost_journal(harness)
    assert reported() == INT_MAX
    for other in harness.others:
        harness.receive_status_response(other, 1)
    harness.advance()
    assert reported() == 2


def test_recovering_validator_asks_a_peer_that_enters_the_epoch_after_its_request() -> None:
    harness = CoordinatorHarness(n=4)
    restart_with_lost_journal(harness)
    peer = harness.others[0]

    def is_asked_back() -> bool:
        harness.receive(peer, FrameType.STATUS, make_status(1, ask=1))
        messages = [parse_frame(e.frame)[1] for e in harness.advance() if isinstance(e, Send)]
        return any(isinstance(message, Status) and message.ask for message in messages)

    assert is_asked_back()
    harness.receive_status_response(peer, 1, notarize_view=INT_MAX)
    assert not is_asked_back(), "two restored nodes would ask each other forever"


@pytest.mark.parametrize("n", [3, 4])
def test_lost_vote_that_is_replayed_after_the_startup_check_only_pauses_voting(n: int) -> None:
    harness = CoordinatorHarness(n=n)
    for other in harness.others:
        harness.receive_status_response(other, 1)
    for _ in range(2):
        harness.receive_vote(harness.me, NULLIFY, 2, sender=harness.others[0])
        harness.advance()
        assert harness.coordinator.sign_guard.may_vote(3 + ABSTAIN_VIEWS)
        assert not harness.coordinator.sign_guard.may_vote(2)


def restored_guard(n: int, epoch: int = 0, logged: Sequence[FloorLogged] = ()) -> DoubleSignGuard:
    """Return the guard of a validator whose data directory is a copy."""
    validators = CoordinatorHarness(n=n).validators
    return DoubleSignGuard(
        validators, epoch, is_validator=True, initial_floor=UNKNOWN_SIGNING_FLOOR, logged=logged
    )


@pytest.mark.parametrize("false_view", [0, 1, 499, 500, 501, INT_MAX])
def test_false_reports_neither_lower_the_floor_nor_block_enough_honest_ones(
    false_view: int,
) -> None:
    """One honest validator has seen the lost votes, and two are far behind."""
    guard = restored_guard(7)
    reports = [VoteReport(false_view, false_view)] * 2 + [VoteReport(0, 1)] * 2
    guard.update([], reports, 500, is_stuck=True)
    assert guard.floor is None
    guard.update([], [*reports, VoteReport(500, 500)], 500, is_stuck=True)
    assert not any(guard.may_vote(500, kind) for kind in (NOTARIZE, NULLIFY, FINALIZE))
    assert not guard.may_vote(501)
    guard = restored_guard(8)
    guard.update([], [*reports[:2], *[VoteReport(500, 500)] * 5], 500, is_stuck=True)
    assert guard.floor == 501


def test_peer_that_has_lost_votes_itself_does_not_count_in_the_recovery_check() -> None:
    guard = restored_guard(4)
    guard.update([], [VoteReport(0, 1), VoteReport(0, 1), VoteReport(INT_MAX, 1)], 1, is_stuck=True)
    assert not guard.is_waiting_for_peers
    assert guard.floor is None


def test_floor_from_an_earlier_restore_does_not_replace_an_unknown_floor() -> None:
    guard = restored_guard(4, logged=[FloorLogged(epoch=0, view=20)])
    guard.update([], [VoteReport(499, 500)] * 2, 500, is_stuck=False)
    assert not guard.may_vote(500)
    guard.update([], [VoteReport(499, 500)] * 3, 500, is_stuck=False)
    assert guard.pop_records() == [FloorLogged(epoch=0, view=501 + ABSTAIN_VIEWS)]


def test_floor_stays_unknown_in_next_epoch_if_the_seal_may_predate_the_restore() -> None:
    guard = restored_guard(4)
    assert guard.floor_for_next_epoch(seal_view=900) == UNKNOWN_SIGNING_FLOOR
    guard.update([], [VoteReport(9, 10)] * 3, 10, is_stuck=False)
    assert guard.floor_for_next_epoch(seal_view=9) == UNKNOWN_SIGNING_FLOOR
    assert guard.floor_for_next_epoch(seal_view=10) == NO_SIGNING_FLOOR


def test_unknown_floor_is_restored_from_the_journal() -> None:
    harness = CoordinatorHarness(n=4)
    harness.start_coordinator(records=restored_guard(4).pop_records())
    assert harness.coordinator.sign_guard.floor is None


def test_stored_ban_on_voting_in_old_views_is_enforced_after_restart() -> None:
    harness = CoordinatorHarness(n=4)
    harness.start_coordinator(records=(FloorLogged(epoch=0, view=5), FloorLogged(epoch=1, view=99)))
    assert harness.coordinator.sign_guard.floor == 5
    assert not harness.coordinator.sign_guard.may_vote(5)
    assert harness.coordinator.sign_guard.may_vote(6)


def guard_with(
    floor: SigningFloor, *, n: int = 4, is_validator: bool = True, logged_view: int = 0
) -> DoubleSignGuard:
    """Return a guard in epoch 1 that has passed the startup check."""
    logged = [FloorLogged(epoch=1, view=logged_view)] if logged_view else []
    validators = ValidatorKeys(n).validators
    guard = DoubleSignGuard(
        validators, 1, is_validator=is_validator, initial_floor=floor, logged=logged
    )
    guard.is_waiting_for_peers = False
    return guard


def test_watermark_from_a_later_epoch_bars_this_epoch_and_is_kept_for_that_one() -> None:
    watermark = SigningFloor(epoch=2, view=5)
    guard = guard_with(watermark)
    assert not guard.may_vote(10**9)
    assert guard.floor_for_next_epoch(seal_view=3) == watermark


def test_follower_keeps_an_unknown_floor_for_the_epoch_in_which_it_may_vote() -> None:
    guard = guard_with(UNKNOWN_SIGNING_FLOOR, is_validator=False)
    assert guard.floor_for_next_epoch(seal_view=3) == UNKNOWN_SIGNING_FLOOR


def test_node_that_lacks_its_key_or_has_stopped_voting_vouches_for_no_view() -> None:
    stopped = guard_with(NO_SIGNING_FLOOR)
    assert stopped.last_unrecorded_view == 0
    stopped.disabled_reason = "another device uses the key"
    keyless = guard_with(NO_SIGNING_FLOOR, is_validator=False)
    assert (stopped.last_unrecorded_view, keyless.last_unrecorded_view) == (INT_MAX, INT_MAX)


def test_recovery_at_a_table_of_three_needs_both_peers_and_then_allows_a_nullify_vote() -> None:
    guard, report = guard_with(UNKNOWN_SIGNING_FLOOR, n=3), VoteReport(notarize_view=9, view=9)
    guard.update([], [report], 9, is_stuck=True)
    assert not guard.may_vote(9, NULLIFY)
    guard.update([], [report, report], 9, is_stuck=True)
    assert (guard.may_vote(9, NULLIFY), guard.may_vote(9, NOTARIZE)) == (True, False)


def test_stuck_node_keeps_its_floor_until_it_has_reached_the_reported_views() -> None:
    guard = guard_with(SigningFloor(epoch=1, view=40))
    guard.update([], [VoteReport(notarize_view=2, view=20)] * 3, 5, is_stuck=True)
    assert (guard.floor, guard.may_vote(5, NULLIFY)) == (40, False)


def test_recovery_check_never_lowers_the_floor_in_the_journal() -> None:
    guard = guard_with(UNKNOWN_SIGNING_FLOOR, logged_view=100)
    guard.update([], [VoteReport(notarize_view=4, view=5)] * 3, 5, is_stuck=False)
    assert guard.floor == 100
