"""Tests of the backoff and the pauses between views, and of the events that end them."""

import pytest

from consensus.crypto.signing import verify
from consensus.encoding import decode_as, encode
from consensus.light_client import TrustedEpoch, check_ancestry
from consensus.protocol.effects import BlockLogged
from consensus.protocol.messages import SKIPS_MAX, Certificate, FrameType, GetCert, Status
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex import backoff, chain
from consensus.simplex.backoff import pause_ms
from consensus.simplex.chain import Tip, genesis
from tests.consensus.simplex.harness import (
    CHAIN_ID,
    DELTA_MS,
    FINALIZE,
    NOTARIZE,
    NULLIFY,
    BuiltBlock,
    CoordinatorHarness,
)

FIRST_TIMEOUT_MS = 3 * DELTA_MS


def nullify_views(harness: CoordinatorHarness, views: range) -> None:
    for view in views:
        harness.receive_certificate(harness.make_certificate(NULLIFY, view))
    harness.advance()


def proposal_timeout_ms(harness: CoordinatorHarness) -> int:
    """Return how long the coordinator still waits for a proposal, once all peers are heard."""
    for peer in harness.others:
        harness.receive(peer, FrameType.STATUS, Status(0, 0, 10**6, 0, 10**6, bytes(32), 1, 0))
    harness.add_action(b"never in a block")
    harness.advance()
    deadline_ms = harness.coordinator.timers()["proposal timeout"]
    assert deadline_ms is not None
    return deadline_ms - harness.now_ms


def test_backoff_lasts_until_blocks_of_f_plus_1_leaders_are_final() -> None:
    harness = CoordinatorHarness()
    block = None
    for view in (1, 5, 9):  # All have the same leader, and three views fail between them.
        block = harness.make_block(view, block, (bytes((view,)),))
        harness.finalize_block(block)
    assert proposal_timeout_ms(harness) == FIRST_TIMEOUT_MS * 3**5 // 2**5  # 6 failures, minus f
    harness.finalize_block(harness.make_block(10, block))
    assert proposal_timeout_ms(harness) == FIRST_TIMEOUT_MS


def test_leader_without_a_link_is_awaited_without_backoff() -> None:
    harness = CoordinatorHarness()
    nullify_views(harness, range(1, 21))
    assert proposal_timeout_ms(harness) == 60_000
    harness.coordinator.peer_down(harness.validators.leader(21))
    assert proposal_timeout_ms(harness) == FIRST_TIMEOUT_MS


@pytest.mark.parametrize(("ahead_ms", "votes"), [(40_000, []), (90_000, [(NULLIFY, 21)])])
def test_backoff_does_not_apply_to_a_proposal_that_stays_early_beyond_the_timeout(
    ahead_ms: int, votes: list[tuple[int, int]]
) -> None:
    harness = CoordinatorHarness()
    nullify_views(harness, range(1, 21))
    harness.receive_proposal(harness.make_block(21, time_ms=harness.now.wall_ms + ahead_ms))
    harness.advance()
    harness.advance(5 * DELTA_MS)
    assert harness.sent_votes() == votes


@pytest.mark.parametrize(("lost_links", "timeout_ms"), [(1, 60_000), (2, FIRST_TIMEOUT_MS)])
def test_new_link_ends_the_backoff_only_if_it_restores_a_quorum(
    lost_links: int, timeout_ms: int
) -> None:
    harness = CoordinatorHarness()
    nullify_views(harness, range(1, 21))
    for peer in harness.others[:lost_links]:
        harness.coordinator.peer_down(peer)
    for peer in harness.others[:lost_links]:
        harness.coordinator.peer_up(peer, harness.now)
    assert proposal_timeout_ms(harness) == timeout_ms


def test_votes_are_retransmitted_within_one_message_delay_after_a_quorum_is_regained() -> None:
    harness = CoordinatorHarness()
    harness.add_action()
    for peer in harness.others:
        harness.coordinator.peer_down(peer)
    harness.advance(10_000)
    retry_ms = harness.coordinator.timers()["vote retransmission"]
    assert retry_ms is not None
    harness.advance(retry_ms - harness.now_ms)
    for peer in harness.others[:2]:
        harness.coordinator.peer_up(peer, harness.now)
    harness.advance(DELTA_MS)
    assert harness.sent_votes() == [(NULLIFY, 1)]


# The delay estimate.


def propose_and_wait(ms: int) -> tuple[CoordinatorHarness, bytes]:
    """Return a coordinator that proposed a block `ms` ago, and the hash of that block."""
    harness = CoordinatorHarness(n=7, leads_view=1)
    harness.add_action()
    harness.advance(ms)
    (block,) = (record for record in harness.disk if isinstance(record, BlockLogged))
    return harness, block.hash


def test_retransmitted_vote_is_no_sample_of_the_delay() -> None:
    harness, block = propose_and_wait(100)
    for _ in range(2):
        harness.receive_vote(harness.others[0], NOTARIZE, 1, block)
        harness.advance(5_000)
    assert harness.coordinator.timing.round_trips_ms()[harness.others[0]] == 100


def test_outage_before_a_new_link_is_no_sample_of_the_delay() -> None:
    harness, block = propose_and_wait(20_000)
    early, late = harness.others[:2]
    harness.receive_vote(early, NOTARIZE, 1, block)
    for peer in (early, late):
        harness.coordinator.peer_up(peer, harness.now)
    harness.receive_vote(late, NOTARIZE, 1, block)
    assert harness.coordinator.timing.round_trips_ms() == (None,) * 7


def test_estimate_covers_a_distant_validator_once_a_near_one_has_no_link() -> None:
    harness = CoordinatorHarness()
    coordinator, estimates = harness.coordinator, []
    for peer, round_trip_ms in zip(harness.others, (40, 60, 600), strict=True):
        coordinator.timing.sample(peer, round_trip_ms)
    for peer in harness.others:
        estimates.append(coordinator.delta_ms)
        coordinator.peer_down(peer)
    assert [*estimates, coordinator.delta_ms] == [30, 300, 300, DELTA_MS]


@pytest.mark.parametrize(("before_ms", "after_ms"), [(8_000, 40), (1_000, 760)])
def test_quick_round_trip_replaces_only_a_much_longer_estimate(
    before_ms: int, after_ms: int
) -> None:
    timing, peer = CoordinatorHarness().coordinator.timing, ValidatorIndex(0)
    timing.sample(peer, before_ms)
    timing.sample(peer, 40)
    assert timing.round_trips_ms()[peer] == after_ms


# Pauses.


def test_pause_starts_beyond_16_open_blocks_or_256_open_views_and_is_at_most_a_minute() -> None:
    assert [pause_ms(blocks, 256) for blocks in (16, 17, 18, 32)] == [0, 150, 225, 60_000]
    assert [pause_ms(blocks, 257) for blocks in (0, 17, 10**6)] == [1_000, 1_000, 60_000]


def notarize_chain(harness: CoordinatorHarness, count: int) -> list[BuiltBlock]:
    blocks = harness.make_chain(count)
    for block in blocks:
        harness.receive_proposal(block)
        harness.receive_certificate(harness.make_certificate(NOTARIZE, *position(block)))
        harness.advance()
    return blocks


def position(block: BuiltBlock) -> tuple[int, bytes]:
    return block.header.view, block.hash


@pytest.mark.parametrize("is_finalized", [False, True])
def test_vote_on_a_long_open_chain_waits_for_the_pause_or_for_a_finalization(
    monkeypatch: pytest.MonkeyPatch, *, is_finalized: bool
) -> None:
    monkeypatch.setattr(backoff, "OPEN_BLOCKS_UNPAUSED_MAX", 1)
    harness = CoordinatorHarness()
    tip = notarize_chain(harness, 2)[-1]
    harness.receive_proposal(harness.make_block(3, tip))
    harness.advance(149)
    assert (NOTARIZE, 3) not in harness.sent_votes()
    if is_finalized:
        harness.receive_certificate(harness.make_certificate(FINALIZE, *position(tip)))
    harness.advance(0 if is_finalized else 1)
    assert (NOTARIZE, 3) in harness.sent_votes()


def test_one_validator_of_three_cannot_nullify_views_at_network_speed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(backoff, "OPEN_VIEWS_UNPAUSED_MAX", 4)
    harness = CoordinatorHarness(n=3)
    for _ in range(100):
        for signer in harness.others:
            harness.receive_vote(signer, NULLIFY, harness.coordinator.view)
        harness.advance(30)
    assert harness.coordinator.view == 4 + 3


def test_late_notarization_of_an_executed_block_that_memory_dropped_gets_a_finalize_vote(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(chain, "OPEN_BLOCKS_MAX", 1)
    harness = CoordinatorHarness()
    first, second = harness.make_chain(2)
    harness.receive_proposal(first)
    harness.advance()
    harness.receive_proposal(second)
    harness.receive_certificate(harness.make_certificate(NOTARIZE, *position(first)))
    harness.advance()
    assert (FINALIZE, 1) in harness.sent_votes()


# More skipped views than a block has room for.

LONG_VIEW = 3 * SKIPS_MAX + 1


def answer_certificate_requests(harness: CoordinatorHarness) -> list[int]:
    """Answer each GET_CERT with a nullification at once. Return the size of each batch."""
    batches = []
    while requests := harness.sent_frames(FrameType.GET_CERT):
        batches.append(len(requests))
        for peer, data in requests:
            view = decode_as(data, GetCert).view
            harness.receive_certificate(harness.make_certificate(NULLIFY, view), sender=peer)
        harness.advance()
    return batches


def test_leader_requests_nullifications_in_batches_and_proposes_with_the_newest_ones() -> None:
    harness = CoordinatorHarness(leads_view=LONG_VIEW)
    harness.add_action()
    nullify_views(harness, range(LONG_VIEW - 1, LONG_VIEW))
    assert answer_certificate_requests(harness) == [1, 32, 32, 30]
    ((header, body),) = harness.sent_proposals()
    views = [decode_as(skip, Certificate).view for skip in body.skips]
    assert views == list(range(LONG_VIEW - SKIPS_MAX, LONG_VIEW))
    base = genesis(CHAIN_ID).hash
    trusted = TrustedEpoch(CHAIN_ID, 0, harness.validators, 0, base)
    assert check_ancestry(trusted, (base, None), header, body, verify) == ""


def test_validator_votes_only_once_it_holds_the_nullifications_that_the_block_omits() -> None:
    harness = CoordinatorHarness()
    block = harness.make_block(LONG_VIEW)
    harness.receive_proposal(block.with_body(skips=block.body.skips[-SKIPS_MAX:]))
    harness.advance()
    assert (harness.sent_votes(), harness.peer_faults()) == ([], [])
    assert harness.sent_frames(FrameType.GET_CERT)[0][0] == harness.validators.leader(LONG_VIEW)
    assert answer_certificate_requests(harness) == [1, 32, 31]
    assert harness.sent_votes() == [(NOTARIZE, LONG_VIEW)]


def test_notarization_does_not_replace_a_nullification_that_the_block_omits() -> None:
    """The notarized block may be final on other nodes, so no block may skip it."""
    harness = CoordinatorHarness()
    notarize_chain(harness, 1)
    nullify_views(harness, range(2, LONG_VIEW))
    block = harness.make_block(LONG_VIEW, actions=(b"other",))
    harness.receive_proposal(block.with_body(skips=block.body.skips[-SKIPS_MAX:]))
    harness.advance()
    assert (harness.sent_votes(), harness.peer_faults()) == ([], [])
    nullify_views(harness, range(1, 2))
    assert harness.sent_votes() == [(NOTARIZE, LONG_VIEW)]


def test_certificate_request_moves_to_another_peer_after_a_timeout() -> None:
    harness = CoordinatorHarness(leads_view=4)
    harness.add_action()
    nullify_views(harness, range(3, 4))
    ((first_peer, request),) = harness.sent_frames(FrameType.GET_CERT)
    harness.advance(4 * DELTA_MS)
    ((second_peer, repeated),) = harness.sent_frames(FrameType.GET_CERT)
    assert (second_peer != first_peer, repeated) == (True, request)


def test_replayed_proposal_that_skipped_a_block_without_own_finalization_is_no_fault() -> None:
    """A node that starts from a snapshot does not know the later block that made it final."""
    harness = CoordinatorHarness()
    snapshot = harness.make_block(1)
    harness.start_coordinator(Tip(1, 1, snapshot.hash, snapshot.header.time_ms))
    harness.receive_proposal(harness.make_block(2), sender=harness.validators.leader(3))
    harness.advance()
    assert (harness.sent_votes(), harness.peer_faults()) == ([], [])


def test_lagging_peer_is_sent_the_newest_notarization_although_later_views_failed() -> None:
    harness = CoordinatorHarness()
    (tip,) = notarize_chain(harness, 1)
    nullify_views(harness, range(2, 3))
    harness.advance(3 * DELTA_MS)
    peer = harness.others[0]
    harness.receive(peer, FrameType.STATUS, Status(0, 0, 1, 0, 0, bytes(32), 1, 0))
    harness.advance()
    notarization = encode(harness.make_certificate(NOTARIZE, *position(tip)))
    assert (peer, notarization) in harness.sent_frames(FrameType.CERTIFICATE)
