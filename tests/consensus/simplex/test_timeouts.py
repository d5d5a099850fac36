"""Tests of view timeouts, idling, retransmission, clocks and restarts (PROTOCOL 8 and 9)."""

import itertools
from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as, encode
from consensus.protocol.effects import BlockLogged, CertificateLogged, Persist, Send, VoteLogged
from consensus.protocol.messages import (
    NO_DIGEST,
    Certificate,
    FrameType,
    GetBlocks,
    GetCert,
    Proposal,
    Status,
    VoteKind,
    VotePayload,
    block_hash,
    parse_frame,
)
from consensus.simplex.block_sync import FETCH_TIMEOUT_DELTAS
from consensus.simplex.chain import Tip
from consensus.simplex.dissemination import IDLE_RETRIES_MAX, RETRY_STEPS_MAX
from tests.consensus.simplex.harness import (
    DELTA_MS,
    FINALIZE,
    NOTARIZE,
    NULLIFY,
    WALL_MS,
    BuiltBlock,
    CoordinatorHarness,
)

# R6 and view timeouts.


def test_view_times_out_after_3_message_delays_without_proposal_or_5_without_quorum() -> None:
    harness = CoordinatorHarness()
    harness.add_action()
    harness.advance(3 * DELTA_MS - 1)
    assert harness.sent_votes() == []
    harness.advance(1)
    assert harness.sent_votes() == [(NULLIFY, 1)]
    harness = CoordinatorHarness()
    harness.receive_proposal(harness.make_block(1))
    harness.advance(5 * DELTA_MS - 1)
    assert (NULLIFY, 1) not in harness.sent_votes()
    harness.advance(1)
    assert harness.sent_votes() == [(NULLIFY, 1)]


@pytest.mark.parametrize(("slow_views", "extra_ms"), [((1, 2), 3 * 500), ((2, 3), 0), ((1,), 0)])
def test_leader_gets_time_to_send_system_items_only_on_one_of_more_than_f_slow_links(
    slow_views: tuple[int, ...], extra_ms: int
) -> None:
    harness = CoordinatorHarness()
    for view in slow_views:
        harness.coordinator.timing.set_slow(harness.validators.leader(view), is_slow=True)
    harness.coordinator.timing.expected_bytes = 1_000
    harness.add_action()
    harness.advance(3 * harness.coordinator.timing.delta_ms + extra_ms - 1)
    assert harness.sent_votes() == []
    harness.advance(1)
    assert harness.sent_votes() == [(NULLIFY, 1)]


@pytest.mark.parametrize("is_slow", [False, True])
def test_missing_block_is_requested_at_once_unless_its_leader_is_on_a_slow_link(
    *, is_slow: bool
) -> None:
    harness = CoordinatorHarness()
    harness.coordinator.timing.set_slow(harness.validators.leader(1), is_slow=is_slow)
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, harness.make_block(1).hash))
    if is_slow:
        harness.advance(DELTA_MS - 1)
        assert not harness.sent_frames(FrameType.GET_BLOCKS)
    harness.advance(1 if is_slow else 0)
    assert len(harness.sent_frames(FrameType.GET_BLOCKS)) == 1


def test_block_is_requested_at_once_if_the_slow_link_to_its_leader_has_opened_in_its_view() -> None:
    harness = CoordinatorHarness()
    leader = harness.validators.leader(1)
    harness.coordinator.timing.set_slow(leader, is_slow=True)
    harness.coordinator.peer_up(leader, harness.now)
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, harness.make_block(1).hash))
    harness.advance()
    assert [to for to, _ in harness.sent_frames(FrameType.GET_BLOCKS)] == [leader]


@pytest.mark.parametrize("is_slow", [False, True])
def test_new_slow_link_gets_the_votes_that_it_has_missed(*, is_slow: bool) -> None:
    harness = CoordinatorHarness()
    harness.receive_proposal(harness.make_block(1))
    harness.advance()
    [(_, vote)] = harness.sent_frames(FrameType.VOTE)
    peer = harness.others[0]
    harness.coordinator.timing.set_slow(peer, is_slow=is_slow)
    harness.coordinator.peer_up(peer, harness.now)
    harness.advance()
    assert harness.sent_frames(FrameType.VOTE) == ([(peer, vote)] if is_slow else [])


@pytest.mark.parametrize("holder_position", range(5))
def test_block_of_a_slow_leader_is_first_requested_from_a_peer_that_has_voted_to_finalize_it(
    holder_position: int,
) -> None:
    """A peer without the block does not respond, and on slow links the timeout is many seconds."""
    harness = CoordinatorHarness(n=7)
    leader, block = harness.validators.leader(1), harness.make_block(1)
    holder = [peer for peer in harness.others if peer != leader][holder_position]
    harness.coordinator.timing.set_slow(leader, is_slow=True)
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, block.hash))
    for signer in (leader, holder):
        harness.receive_vote(signer, FINALIZE, 1, block.hash)
    harness.advance(DELTA_MS)
    assert [to for to, _ in harness.sent_frames(FrameType.GET_BLOCKS)] == [holder]
    # The wait for the leader was no timeout, so the first request's timeout is not doubled.
    harness.advance(FETCH_TIMEOUT_DELTAS * DELTA_MS)
    [(next_peer, _)] = harness.sent_frames(FrameType.GET_BLOCKS)
    assert next_peer != holder


def test_view_timeout_grows_by_half_after_each_failed_view() -> None:
    harness = CoordinatorHarness(n=7)
    harness.add_action(b"z")
    for view, base in ((1, 150), (2, 225), (3, 337)):
        assert harness.validators.leader(view) != harness.me
        harness.advance()
        harness.advance(base - 1)
        assert (NULLIFY, view) not in harness.sent_votes()
        harness.advance(1)
        assert (NULLIFY, view) in harness.sent_votes()
        harness.receive_certificate(harness.make_certificate(NULLIFY, view))


@pytest.mark.parametrize("n", [4, 7])
def test_validator_nullifies_after_f_plus_1_nullify_votes_but_not_after_f(n: int) -> None:
    harness = CoordinatorHarness(n)
    leader = harness.validators.leader(1)
    non_leaders = [i for i in harness.others if i != leader]
    f = (n - 1) // 3
    for signer in non_leaders[:f]:
        harness.receive_vote(signer, NULLIFY, 1)
    harness.advance()
    assert harness.sent_votes() == []
    harness.receive_vote(non_leaders[f], NULLIFY, 1)
    harness.advance()
    assert harness.sent_votes() == [(NULLIFY, 1)]


def test_validator_nullifies_immediately_after_the_leaders_nullify_vote() -> None:
    harness = CoordinatorHarness()
    harness.receive_vote(harness.validators.leader(1), NULLIFY, 1)
    harness.advance()
    assert harness.sent_votes() == [(NULLIFY, 1)]


def test_leader_that_missed_its_turn_is_skipped_until_it_sends_a_message() -> None:
    def nullify_first_view(harness: CoordinatorHarness) -> int:
        """Deliver nullify votes for view 1 from all peers but its leader, and return the leader."""
        leader = harness.validators.leader(1)
        for signer in harness.others:
            if signer != leader:
                harness.receive_vote(signer, NULLIFY, 1)
        harness.advance()
        assert harness.sent_votes() == [(NULLIFY, 1)]
        return leader

    harness = CoordinatorHarness(n=4)
    leader = nullify_first_view(harness)
    for view in range(2, 5):
        harness.receive_certificate(
            harness.make_certificate(NULLIFY, view),
            sender=next(i for i in harness.others if i != leader),
        )
    harness.advance()
    assert harness.validators.leader(5) == leader
    harness.add_action()
    harness.advance()
    assert harness.sent_votes() == [(NULLIFY, 5)]

    harness = CoordinatorHarness(n=4)
    assert nullify_first_view(harness) == leader
    harness.receive(leader, FrameType.STATUS, Status(0, 0, 2, 0, 0, bytes(32), 1, 0))
    for view in range(2, 5):
        harness.receive_certificate(
            harness.make_certificate(NULLIFY, view),
            sender=next(i for i in harness.others if i != leader),
        )
    harness.advance()
    harness.add_action()
    harness.advance()
    assert harness.sent_votes() == []
    assert not harness.coordinator.sign_guard.disabled_reason


# Idling, retransmission and certificate forwarding.


def test_idle_node_only_sends_one_status_request_per_minute() -> None:
    harness = CoordinatorHarness()
    harness.advance(10_000)
    assert harness.coordinator.deadline_ms == 1_000 + 60_000
    harness.advance(600_000)
    request_certificates = {parse_frame(e.frame)[0] for e in harness.effects if isinstance(e, Send)}
    assert request_certificates == {FrameType.STATUS}
    assert len(harness.effects) == 10


def test_votes_are_retransmitted_unchanged_at_growing_intervals() -> None:
    harness = CoordinatorHarness()
    harness.receive_proposal(harness.make_block(1))
    harness.advance()
    ((_, first),) = harness.sent_frames(FrameType.VOTE)
    times = []
    for _ in range(4_000):
        harness.advance(1)
        for _, retransmitted in harness.sent_frames(FrameType.VOTE):
            if decode_as(parse_envelope(retransmitted).payload, VotePayload).kind == NOTARIZE:
                assert retransmitted == first
                times.append(harness.now_ms - 1_000)
    gaps = [after - before for before, after in itertools.pairwise(times)]
    assert times[0] == 4 * DELTA_MS
    assert gaps[:4] == [200, 320, 512, 819]
    assert len(times) <= 9


def test_node_stops_retransmitting_in_a_view_that_nobody_else_needs_and_resumes_for_work() -> None:
    harness = CoordinatorHarness()
    harness.receive_proposal(harness.make_block(1))
    harness.advance()
    times = []
    while harness.coordinator.is_active:
        deadline_ms = harness.coordinator.deadline_ms
        assert deadline_ms is not None
        assert deadline_ms < 60_000
        harness.advance(deadline_ms - harness.now_ms)
        if (NOTARIZE, 1) in harness.sent_votes():
            times.append(harness.now_ms)
    gaps = [after - before for before, after in itertools.pairwise(times)]
    assert len(times) == IDLE_RETRIES_MAX
    assert gaps[RETRY_STEPS_MAX - 1] < gaps[RETRY_STEPS_MAX] == gaps[-1]
    harness.advance(600_000)
    assert harness.sent_votes() == []
    harness.add_action(b"new")
    harness.advance(4 * DELTA_MS)
    assert (NULLIFY, 1) in harness.sent_votes()


@pytest.mark.parametrize("is_idle", [True, False])
def test_lagging_peer_is_sent_certificates_at_most_once_per_message_delay(is_idle: bool) -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.finalize_block(first, ms=1_000)
    if not is_idle:
        harness.add_action(b"y")
        harness.advance()
    assert harness.coordinator.is_active is not is_idle
    lagging_status = Status(1, 0, 1, 0, 0, bytes(32), 1, 0)
    for _ in range(3):
        harness.receive(harness.others[1], FrameType.STATUS, lagging_status)
    harness.advance()
    assert [
        (recipient, decode_as(data, Certificate).kind)
        for recipient, data in harness.sent_frames(FrameType.CERTIFICATE)
    ] == [(harness.others[1], FINALIZE)]
    assert len(harness.sent_frames(FrameType.STATUS)) == 3


def test_certificate_rate_limit_is_reset_when_peer_restarts_or_reconnects() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    second = harness.make_block(2, first, (b"y",))
    for block in (first, second):
        harness.finalize_block(block, ms=1_000)
    assert harness.coordinator.final.height == 2
    peer = harness.others[1]

    def certificates_sent(final_view: int) -> int:
        """Deliver the peer's STATUS and return the number of certificates sent in response."""
        harness.effects.clear()
        harness.receive(peer, FrameType.STATUS, Status(1, 0, 1, 0, final_view, bytes(32), 1, 0))
        harness.advance()
        return len(harness.sent_frames(FrameType.CERTIFICATE))

    assert certificates_sent(1) == 1
    assert certificates_sent(1) == 0
    assert certificates_sent(0) == 1, (
        "a lower final view indicates a restart, which resets the limit"
    )
    assert certificates_sent(0) == 0
    harness.coordinator.peer_up(peer, harness.now)
    assert certificates_sent(0) == 1


def test_idle_node_retransmits_its_votes_to_a_peer_that_is_stuck_in_the_same_view() -> None:
    harness = CoordinatorHarness(n=7)
    for signer in harness.others[:3]:
        harness.receive_vote(signer, NULLIFY, 1)
    harness.advance(60_000)
    assert not harness.coordinator.is_active
    harness.receive(harness.others[1], FrameType.STATUS, Status(1, 0, 1, 0, 0, bytes(32), 1, 0))
    harness.advance()
    assert harness.sent_votes() == [(NULLIFY, 1)]
    assert harness.sent_frames(FrameType.VOTE)[0][0] == harness.others[1]


def test_certificates_are_forwarded_only_to_peers_that_may_lack_them() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_proposal(first)
    harness.advance()
    for signer in harness.others:
        harness.receive_vote(signer, NOTARIZE, 1, first.hash)
    harness.advance()
    up_to_date, lagging = harness.others[:2], harness.others[2]
    for signer in up_to_date:
        harness.receive_vote(signer, FINALIZE, 1, first.hash)
    harness.advance(2 * DELTA_MS)
    assert {recipient for recipient, _ in harness.sent_frames(FrameType.CERTIFICATE)} == {lagging}


def test_forwarding_timers_are_canceled_once_all_peers_have_latest_certificates() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_proposal(first)
    harness.advance()
    for kind in (NOTARIZE, FINALIZE):
        for signer in harness.others:
            harness.receive_vote(signer, kind, 1, first.hash)
        harness.advance()
    assert harness.coordinator.final.view == 1
    harness.advance(DELTA_MS // 2 + 1)
    assert harness.coordinator.deadline_ms == 1_000 + 60_000  # only the periodic STATUS request
    # A peer that later reports an older view is sent the certificates immediately.
    harness.receive_status_response(harness.others[0], 1)
    harness.advance()
    assert {recipient for recipient, _ in harness.sent_frames(FrameType.CERTIFICATE)} == {
        harness.others[0]
    }


def test_get_cert_response_contains_finalization_or_else_all_certificates_of_the_view() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_proposal(first)
    harness.receive_certificate(harness.make_certificate(NULLIFY, 1))
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, first.hash))
    harness.receive_certificate(harness.make_certificate(NULLIFY, 2))
    harness.advance(500)

    def request_certificates(view: int) -> list[tuple[int, int]]:
        harness.receive(harness.others[0], FrameType.GET_CERT, GetCert(0, view))
        harness.advance()
        certificates = [
            decode_as(data, Certificate) for _, data in harness.sent_frames(FrameType.CERTIFICATE)
        ]
        return [(certificate.kind, certificate.view) for certificate in certificates]

    assert request_certificates(1) == [(NOTARIZE, 1), (NULLIFY, 1)]
    assert request_certificates(2) == [(NULLIFY, 2)]
    assert request_certificates(3) == []
    harness.receive_certificate(harness.make_certificate(FINALIZE, 1, first.hash))
    harness.advance(500)
    assert request_certificates(1) == [(FINALIZE, 1)]


def test_reconnected_peer_is_sent_certificates_that_it_had_before() -> None:
    for reconnected in (False, True):
        harness = CoordinatorHarness()
        harness.receive_certificate(harness.make_certificate(NULLIFY, 1))
        harness.advance(100)
        peer = harness.others[0]
        harness.receive_vote(peer, NULLIFY, 2)  # shows that the peer had entered view 2
        harness.add_action()
        if reconnected:
            harness.coordinator.peer_up(peer, harness.now)
        harness.advance(4 * DELTA_MS)
        assert (
            peer in {recipient for recipient, _ in harness.sent_frames(FrameType.CERTIFICATE)}
        ) is reconnected


def test_proposal_is_retransmitted_only_to_peers_that_have_not_voted_for_it() -> None:
    harness = CoordinatorHarness(n=7, leads_view=1)
    harness.add_action()
    harness.advance()
    ((header, _),) = harness.sent_proposals()
    voted = harness.others[:2]
    for signer in voted:
        harness.receive_vote(signer, NOTARIZE, 1, block_hash(encode(header)))
    harness.advance(4 * DELTA_MS)
    assert {recipient for recipient, _ in harness.sent_frames(FrameType.PROPOSAL)} == set(
        harness.others
    ) - set(voted)


def test_at_most_sixteen_finalize_votes_are_retransmitted() -> None:
    harness = CoordinatorHarness()
    parent = None
    for view in range(1, 21):
        parent = harness.make_block(view, parent, (bytes((view,)),))
        if harness.validators.leader(view) != harness.me:
            harness.receive_proposal(parent)
        harness.receive_certificate(harness.make_certificate(NOTARIZE, view, parent.hash))
        harness.advance()
        for recipient, _ in harness.sent_frames(FrameType.GET_BLOCKS):
            harness.receive_block(parent, sender=recipient)
            harness.advance()
    harness.advance(2 * DELTA_MS)
    assert harness.sent_votes() == [(FINALIZE, view) for view in range(5, 21)]


def test_view_timeout_grows_when_blocks_are_notarized_only_after_the_timeout() -> None:
    """A view that the node voted to nullify counts as failed, even if it is notarized later."""
    harness = CoordinatorHarness()
    harness.add_action(b"never in a block")
    parent = None
    for view, wait_ms in ((1, 150), (2, 225), (3, 337)):
        assert harness.validators.leader(view) != harness.me
        harness.advance(wait_ms - 1)
        assert (NULLIFY, view) not in harness.sent_votes()
        harness.advance(1)
        assert (NULLIFY, view) in harness.sent_votes()
        parent = harness.make_block(view, parent, (bytes((view,)),))
        harness.receive_proposal(parent)
        harness.receive_certificate(harness.make_certificate(NOTARIZE, view, parent.hash))
        harness.advance()


# Clocks.


def receive_clock_samples(
    harness: CoordinatorHarness, offset_ms: int, senders: Sequence[int], round_trip_ms: int = 0
) -> None:
    """Deliver responses to the startup STATUS request from peers with skewed clocks."""
    request_ms = WALL_MS + harness.now_ms
    harness.advance(round_trip_ms)
    for sender in senders:
        wall_ms = WALL_MS + harness.now_ms - round_trip_ms // 2 + offset_ms
        harness.receive(
            sender, FrameType.STATUS, Status(0, 0, 1, 0, 0, bytes(32), wall_ms, request_ms)
        )
    harness.advance()


def test_node_with_wrong_clock_proposes_and_validates_by_the_peer_corrected_clock() -> None:
    harness = CoordinatorHarness(leads_view=1)
    receive_clock_samples(harness, -3_600_000, senders=harness.others)
    assert (
        harness.coordinator.timing.table_clock(harness.now) == WALL_MS + harness.now_ms - 3_600_000
    )
    harness.add_action()
    harness.advance()
    ((header, _),) = harness.sent_proposals()
    assert header.time_ms == WALL_MS + harness.now_ms - 3_600_000
    harness = CoordinatorHarness()
    receive_clock_samples(harness, 3_600_000, senders=harness.others)
    harness.receive_proposal(harness.make_block(1, time_ms=WALL_MS + harness.now_ms + 3_600_000))
    harness.advance()
    assert harness.sent_votes() == [(NOTARIZE, 1)]


def test_slow_status_responses_increase_the_delay_estimate() -> None:
    harness = CoordinatorHarness()
    receive_clock_samples(harness, 0, senders=harness.others, round_trip_ms=600)
    assert harness.coordinator.delta_ms == 300


def test_leader_estimates_delay_from_notarize_votes_for_its_own_proposal() -> None:
    harness = CoordinatorHarness(leads_view=1)
    harness.add_action()
    harness.advance()
    ((header, _),) = harness.sent_proposals()
    harness.advance(240)
    for signer in harness.others[:2]:
        harness.receive_vote(signer, NOTARIZE, 1, block_hash(encode(header)))
    harness.advance()
    assert harness.coordinator.delta_ms == 120


# Restart.


def test_restarted_leader_retransmits_its_stored_proposal_and_signs_no_other() -> None:
    harness = CoordinatorHarness(leads_view=1)
    harness.add_action()
    harness.advance()
    proposal = harness.sent_frames(FrameType.PROPOSAL)
    harness.start_coordinator()
    assert harness.coordinator.view == 1
    assert {data for _, data in harness.sent_frames(FrameType.PROPOSAL)} == {proposal[0][1]}
    harness.add_action(b"y")
    harness.advance()
    assert [decode_as(data, Proposal) for _, data in harness.sent_frames(FrameType.PROPOSAL)] == []
    votes = [record for record in harness.disk if isinstance(record, VoteLogged)]
    assert len(votes) == 1


def test_own_stored_votes_count_toward_a_quorum_after_restart() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_proposal(first)
    harness.advance()
    harness.start_coordinator()
    leader = harness.validators.leader(1)
    other = next(i for i in harness.others if i != leader)
    for signer in (leader, other):
        harness.receive_vote(signer, NOTARIZE, 1, first.hash)
    harness.advance()
    assert (FINALIZE, 1) in harness.sent_votes()


@pytest.mark.parametrize("kind", [NULLIFY, FINALIZE])
def test_restarted_node_casts_no_vote_that_conflicts_with_a_stored_vote(kind: VoteKind) -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    if kind is NULLIFY:
        harness.receive_vote(harness.validators.leader(1), NULLIFY, 1)
        harness.advance()
    harness.receive_proposal(first)
    harness.advance()
    if kind is FINALIZE:
        harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, first.hash))
        harness.advance()
    harness.start_coordinator()
    harness.receive_proposal(harness.make_block(1, actions=(b"rival",)))
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, first.hash))
    for signer in harness.others:
        harness.receive_vote(signer, NULLIFY, 1)
    harness.advance(10_000)
    stored_votes = {
        (r.kind, r.digest) for r in harness.disk if isinstance(r, VoteLogged) and r.view == 1
    }
    excluded = NULLIFY if kind is FINALIZE else FINALIZE
    assert excluded not in {vote_kind for vote_kind, _ in stored_votes}
    assert [block_digest for vote_kind, block_digest in stored_votes if vote_kind == NOTARIZE] == [
        first.hash
    ]


def test_certificates_are_stored_with_next_vote_and_restore_the_view_after_restart() -> None:
    harness = CoordinatorHarness(n=7)
    for view in (1, 2):
        harness.receive_certificate(harness.make_certificate(NULLIFY, view))
    effects = harness.advance()
    assert not any(isinstance(effect, Persist) for effect in effects)
    harness.add_action()
    harness.advance(1_000)
    assert [r.view for r in harness.disk if isinstance(r, CertificateLogged)] == [1, 2]
    harness.start_coordinator()
    assert harness.coordinator.view == 3


def test_leader_started_from_snapshot_requests_its_finalization_before_proposing() -> None:
    harness = CoordinatorHarness(leads_view=2)
    base = Tip(5, 1, harness.make_block(1, actions=()).hash, WALL_MS)
    harness.start_coordinator(base, records=())
    harness.add_action()
    harness.advance()
    ((_, data),) = harness.sent_frames(FrameType.GET_CERT)
    assert decode_as(data, GetCert).view == 1
    harness.receive_certificate(harness.make_certificate(FINALIZE, 1, base.hash))
    harness.advance()
    ((header, body),) = harness.sent_proposals()
    assert (header.height, header.parent_hash) == (6, base.hash)
    assert decode_as(body.parent_cert, Certificate).kind == FINALIZE


def test_journal_records_of_another_epoch_are_ignored_at_startup() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    later = BuiltBlock(replace(first.header, epoch=1, view=2), first.body)
    harness.disk = [
        VoteLogged(kind=NULLIFY, epoch=1, view=1, digest=NO_DIGEST, envelope=b"another's"),
        CertificateLogged(kind=NULLIFY, epoch=1, view=4, digest=NO_DIGEST, certificate=b"other"),
        BlockLogged(
            hash=later.hash, height=1, view=2, header=later.header_bytes, body=later.body_bytes
        ),
    ]
    harness.start_coordinator()
    assert (harness.coordinator.view, harness.sent_votes()) == (1, [])
    harness.receive(harness.others[0], FrameType.GET_BLOCKS, GetBlocks(later.hash, 1, 0))
    harness.advance()
    assert harness.sent_frames(FrameType.BLOCKS) == []


@pytest.mark.parametrize(("kind", "block_digest"), [(NULLIFY, NO_DIGEST), (NOTARIZE, b"x" * 32)])
def test_single_vote_from_a_non_leader_does_not_start_an_idle_nodes_view_timers(
    kind: VoteKind, block_digest: bytes
) -> None:
    harness = CoordinatorHarness()
    harness.receive_vote(
        next(i for i in harness.others if i != harness.validators.leader(1)), kind, 1, block_digest
    )
    harness.coordinator._views.dirty = True  # force re-evaluation, as any later message could
    harness.advance(DELTA_MS)
    assert not harness.coordinator.is_active
    assert harness.sent_votes() == []


@pytest.mark.parametrize("leads_view", [2, 3])
def test_only_next_leader_stops_waiting_when_latest_block_can_no_longer_be_finalized(
    leads_view: int,
) -> None:
    """With more than n - q nullify votes, the tip's view can no longer be finalized.

    The next leader then proposes an empty block at once. Other validators still wait 8Δ before they
    start their view timers.
    """
    harness = CoordinatorHarness(leads_view=leads_view)
    first = harness.make_block(1)
    harness.receive_proposal(first)
    harness.advance()
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, first.hash))
    harness.receive_vote(harness.others[0], NULLIFY, 1)
    harness.advance()
    assert harness.sent_proposals() == []
    harness.receive_vote(harness.others[1], NULLIFY, 1)
    harness.advance()
    proposed = [(header.parent_hash, body.actions) for header, body in harness.sent_proposals()]
    assert proposed == ([(first.hash, ())] if leads_view == 2 else [])
    harness.advance(8 * DELTA_MS - 1)
    assert leads_view == 2 or (NULLIFY, 2) not in harness.sent_votes()


def test_leader_that_lacks_the_latest_notarized_block_does_not_nullify_its_view_early() -> None:
    harness = CoordinatorHarness(leads_view=2)
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, harness.make_block(1).hash))
    for other in harness.others[:2]:
        harness.receive_vote(other, NULLIFY, 1)
    harness.advance()
    harness.advance(8 * DELTA_MS - 1)
    assert (NULLIFY, 2) not in harness.sent_votes()
