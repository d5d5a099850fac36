"""Tests of the consensus rules R1 to R8 on a single coordinator (PROTOCOL 7)."""

import pytest
from msgspec.structs import replace

from consensus.encoding import INT_MAX, decode_as, encode
from consensus.protocol.effects import (
    BlockLogged,
    Committed,
    FinalLogged,
    Halt,
    Persist,
    VoteLogged,
)
from consensus.protocol.messages import (
    BLOCK_TIME_MS_MAX,
    NO_DIGEST,
    BlockFlag,
    Blocks,
    Certificate,
    Draft,
    FrameType,
    GetBlocks,
    GetCert,
    Proposal,
    body_hash,
)
from consensus.simplex.chain import OPEN_BLOCKS_MAX
from tests.consensus.simplex.harness import (
    DELTA_MS,
    FINALIZE,
    NOTARIZE,
    NULLIFY,
    WALL_MS,
    BuiltBlock,
    CoordinatorHarness,
)

# R1: proposing.


def test_active_leader_proposes_once_and_stores_block_and_vote_before_sending() -> None:
    harness = CoordinatorHarness(leads_view=1)
    assert harness.sent_proposals() == []
    harness.add_action()
    effects = harness.advance()
    assert [header.view for header, _ in harness.sent_proposals()] == [1]
    assert isinstance(effects[0], Persist)
    assert [type(record) for record in effects[0].records] == [BlockLogged, VoteLogged]
    assert sum(isinstance(effect, Persist) for effect in effects) == 1
    harness.add_action(b"y")
    harness.advance()
    assert harness.sent_proposals() == []


def test_leader_with_nothing_to_propose_stays_idle() -> None:
    harness = CoordinatorHarness(leads_view=1)
    harness.advance(50_000)
    assert harness.sent_votes() == []
    assert not harness.coordinator.is_active


def test_leader_proposes_empty_block_if_last_block_is_not_final_after_8_message_delays() -> None:
    harness = CoordinatorHarness(leads_view=2)
    first = harness.make_block(1)
    harness.receive_proposal(first)
    harness.advance()
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, first.hash))
    harness.advance(8 * DELTA_MS - 1)
    assert harness.sent_proposals() == []
    harness.advance(1)
    ((header, body),) = harness.sent_proposals()
    assert (header.parent_hash, body.actions) == (first.hash, ())


def test_leader_requests_missing_certificate_from_next_views_leader_then_from_others() -> None:
    harness = CoordinatorHarness(n=7, leads_view=3)
    harness.add_action()
    # The leader has a certificate for view 2, but none for view 1.
    harness.receive_certificate(harness.make_certificate(NULLIFY, 2))
    requests = []
    for _ in range(6):
        harness.advance(4 * DELTA_MS)
        requests += [
            (recipient, decode_as(data, GetCert).view)
            for recipient, data in harness.sent_frames(FrameType.GET_CERT)
        ]
        if not harness.coordinator.is_active or len(requests) > 5:
            break
    assert requests[0] == (harness.validators.leader(2), 1)
    assert len({recipient for recipient, _ in requests}) == len(requests) > 1


def test_leader_waits_for_a_nullification_of_each_skipped_view_and_puts_them_in_its_block() -> None:
    harness = CoordinatorHarness(leads_view=3)
    harness.add_action()
    harness.receive_certificate(harness.make_certificate(NULLIFY, 2))
    harness.advance()
    assert harness.sent_proposals() == []
    harness.receive_certificate(harness.make_certificate(NULLIFY, 1))
    harness.advance()
    ((header, body),) = harness.sent_proposals()
    assert header.parent_view == 0
    assert len(body.skips) == 2


def test_leader_does_not_propose_in_a_view_that_it_voted_to_nullify() -> None:
    harness = CoordinatorHarness(leads_view=1)
    for signer in harness.others[:2]:
        harness.receive_vote(signer, NULLIFY, 1)
    harness.advance()
    assert harness.sent_votes() == [(NULLIFY, 1)]
    harness.add_action()
    harness.advance(10)
    assert harness.sent_proposals() == []


# R2 and R3: validating and notarizing.


def test_idle_validator_stores_valid_proposal_before_voting_to_notarize() -> None:
    harness = CoordinatorHarness()
    harness.receive_proposal(harness.make_block(1))
    effects = harness.advance()
    assert isinstance(effects[0], Persist)
    assert [type(record) for record in effects[0].records] == [BlockLogged, VoteLogged]
    assert harness.sent_votes() == [(NOTARIZE, 1)]


def test_only_the_leaders_first_unsigned_early_proposal_is_accepted_and_it_is_not_a_vote() -> None:
    """A draft from another peer is a fault, and the leader's second draft is ignored."""
    harness = CoordinatorHarness()
    leader, block, rival = (
        harness.validators.leader(1),
        harness.make_block(1),
        harness.make_block(1, actions=(b"y",)),
    )
    other = next(peer for peer in harness.others if peer != leader)
    harness.receive(other, FrameType.DRAFT, Draft(rival.header_bytes, rival.body_bytes))
    harness.advance()
    assert (harness.sent_votes(), harness.peer_faults()) == (
        [],
        [(other, "proposal lacks its leader's vote")],
    )
    for draft in (block, rival):
        harness.receive(leader, FrameType.DRAFT, Draft(draft.header_bytes, draft.body_bytes))
    harness.receive_vote(other, NOTARIZE, 1, block.hash)
    harness.advance()
    assert (harness.sent_votes(), harness.peer_faults()) == ([(NOTARIZE, 1)], [])
    # The signed proposal adds the leader's vote, which completes the quorum.
    harness.receive_proposal(block)
    harness.advance()
    assert harness.sent_votes() == [(FINALIZE, 1)]


def test_votes_received_after_an_unsigned_early_proposal_for_a_later_view_are_counted() -> None:
    """The draft's nullifications move the node to view 3, so it counts the votes that follow."""
    harness = CoordinatorHarness()
    leader, block = harness.validators.leader(3), harness.make_block(3)
    harness.receive(leader, FrameType.DRAFT, Draft(block.header_bytes, block.body_bytes))
    for signer in (leader, next(peer for peer in harness.others if peer != leader)):
        harness.receive_vote(signer, NOTARIZE, 3, block.hash)
    harness.advance()
    assert harness.sent_votes() == [(NOTARIZE, 3), (FINALIZE, 3)]


def test_validator_votes_to_notarize_an_empty_block() -> None:
    harness = CoordinatorHarness()
    harness.receive_proposal(harness.make_block(1, actions=()))
    harness.advance()
    assert harness.sent_votes() == [(NOTARIZE, 1)]


def make_defective_block(harness: CoordinatorHarness, defect: str) -> BuiltBlock:
    """Return a block for view 3 that extends a block of view 1 and has the given defect."""
    first, rival = harness.make_block(1), harness.make_block(1, actions=(b"rival",))
    good = harness.make_block(3, first, (b"y",))
    header, body = good.header, good.body
    match defect:
        case "chain":
            header = replace(header, chain_id=bytes(32))
        case "proposer":
            header = replace(header, proposer=(header.proposer + 1) % 4)
        case "height":
            header = replace(header, height=3)
        case "time":
            header = replace(header, time_ms=first.header.time_ms)
        case "state root":
            header = replace(header, state_root=bytes(32))
        case "duplicate action":
            body = replace(body, actions=(b"y", b"y"))
        case "action of the parent repeated":
            body = replace(body, actions=(b"x",))
        case "parent in the same view":
            header = replace(header, parent_view=3)
        case "parent hash":
            header = replace(header, parent_hash=rival.hash)
        case "cert of a conflicting block":
            body = replace(
                body, parent_cert=encode(harness.make_certificate(NOTARIZE, 1, rival.hash))
            )
        case "cert of another view":
            body = replace(
                body, parent_cert=encode(harness.make_certificate(NOTARIZE, 2, first.hash))
            )
        case "cert of another kind":
            body = replace(
                body, parent_cert=encode(harness.make_certificate(NULLIFY, 1, first.hash))
            )
        case "cert of another epoch":
            other = replace(harness.make_certificate(NOTARIZE, 1, first.hash), epoch=1)
            body = replace(body, parent_cert=encode(other))
        case "cert with a zero digest":
            header = replace(header, parent_hash=NO_DIGEST)
            body = replace(body, parent_cert=encode(harness.make_certificate(NULLIFY, 1)))
        case "no cert":
            body = replace(body, parent_cert=b"")
        case "no nullification":
            body = replace(body, skips=())
        case "nullification of another view":
            body = replace(body, skips=(encode(harness.make_certificate(NULLIFY, 1)),))
        case "notarization instead of nullification":
            body = replace(body, skips=(encode(harness.make_certificate(NOTARIZE, 2, first.hash)),))
        case "duplicate nullification":
            body = replace(body, skips=body.skips * 2)
        case "nullification with a bad signature":
            body = replace(body, skips=(body.skips[0][:-1] + bytes((body.skips[0][-1] ^ 1,)),))
        case "too large":
            return harness.make_block(3, first, tuple(bytes((i,)) * 60_000 for i in range(9)))
        case _:
            assert defect == "none"
    return BuiltBlock(replace(header, body_hash=body_hash(body)), body)


DEFECT_ERRORS = {
    "chain": "wrong chain or epoch",
    "proposer": "proposer is not the leader",
    "height": "height or parent view is wrong",
    "time": "is not after its parent's",
    "state root": "state root differs",
    "duplicate action": "increment twice",
    "action of the parent repeated": "increment twice",
    "parent in the same view": "is not between final and own view",
    "parent hash": "parent certificate does not prove the parent",
    "cert of a conflicting block": "parent certificate does not prove the parent",
    "cert of another view": "parent certificate does not prove the parent",
    "cert of another kind": "parent certificate does not prove the parent",
    "cert of another epoch": "parent certificate does not prove the parent",
    "cert with a zero digest": "parent certificate does not prove the parent",
    "no cert": "parent certificate does not prove the parent",
    "no nullification": "0 nullifications for the views skipped",
    "nullification of another view": "no valid nullification of view 2",
    "notarization instead of nullification": "no valid nullification of view 2",
    "duplicate nullification": "2 nullifications for the views skipped",
    "nullification with a bad signature": "no valid nullification of view 2",
    "too large": "540000 bytes of items; the limit is 524288",
}


def propose_defective_block(defect: str) -> CoordinatorHarness:
    """Move a coordinator to view 3, then deliver a proposal that has the given defect."""
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_proposal(first)
    harness.advance()
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, first.hash))
    harness.receive_certificate(harness.make_certificate(NULLIFY, 2))
    harness.advance()
    harness.receive_proposal(make_defective_block(harness, defect))
    harness.advance()
    return harness


def test_proposal_without_a_defect_gets_a_notarize_vote() -> None:
    harness = propose_defective_block("none")
    assert harness.sent_votes() == [(NOTARIZE, 3)]
    assert harness.peer_faults() == []


@pytest.mark.parametrize("defect", DEFECT_ERRORS)
def test_invalid_proposal_is_nullified_immediately_and_its_leader_is_reported(defect: str) -> None:
    harness = propose_defective_block(defect)
    assert harness.sent_votes() == [(NULLIFY, 3)]
    ((peer, fault),) = harness.peer_faults()
    assert peer == harness.validators.leader(3)
    assert fault.startswith("invalid proposal: ")
    assert DEFECT_ERRORS[defect] in fault


@pytest.mark.parametrize("defect", DEFECT_ERRORS)
def test_invalid_proposal_gets_no_notarize_vote_from_node_that_missed_certificates(
    defect: str,
) -> None:
    harness = CoordinatorHarness()
    harness.receive_proposal(harness.make_block(1))
    harness.advance()
    harness.receive_proposal(make_defective_block(harness, defect))
    harness.advance(100)
    assert (NOTARIZE, 3) not in harness.sent_votes()
    assert all(peer == harness.validators.leader(3) for peer, _ in harness.peer_faults())


def test_proposal_that_forks_from_final_block_is_invalid_despite_valid_certificates() -> None:
    harness = CoordinatorHarness()
    first, rival = harness.make_block(1), harness.make_block(1, actions=(b"rival",))
    harness.finalize_block(first)
    harness.receive_proposal(harness.make_block(2, rival, (b"y",)))
    harness.advance()
    assert harness.sent_votes() == [(NULLIFY, 2)]
    assert harness.peer_faults()[0][1].endswith("parent conflicts with the final block")
    harness.receive_certificate(harness.make_certificate(NULLIFY, 2))
    harness.advance()
    harness.receive_proposal(harness.make_block(3, None, (b"y",)))
    harness.advance()
    assert harness.sent_votes() == [(NULLIFY, 3)]
    assert harness.peer_faults()[-1][1].endswith("parent view 0 is not between final and own view")


@pytest.mark.parametrize("used_as", ["parent", "skip"])
def test_finalization_of_an_old_block_does_not_justify_a_proposal_in_a_later_view(
    used_as: str,
) -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_proposal(first)
    proof = harness.make_certificate(FINALIZE, 1, first.hash)
    harness.receive_certificate(proof)
    harness.receive_certificate(harness.make_certificate(NULLIFY, 2))
    harness.advance()
    good = harness.make_block(3, first, (b"y",))
    if used_as == "skip":
        harness.receive_proposal(good.with_body(skips=(encode(proof),)))
    else:
        harness.receive_proposal(
            good.with_header(parent_view=2).with_body(parent_cert=encode(proof), skips=())
        )
    harness.advance()
    assert harness.sent_votes() == [(NULLIFY, 3)]
    error = "no valid nullification" if used_as == "skip" else "parent certificate does not prove"
    assert error in harness.peer_faults()[0][1]


def test_proposal_for_later_view_is_not_stored_without_a_certificate_for_entering_it() -> None:
    harness = CoordinatorHarness()
    good = harness.make_block(3)
    first, skip = good.body.skips
    harness.receive_proposal(good.with_body(skips=(first, skip[:-1] + bytes((skip[-1] ^ 1,)))))
    harness.advance()
    assert harness.coordinator._views.get(3) is None
    error = "proposal lacks a certificate for entering view 3"
    assert harness.peer_faults() == [(harness.validators.leader(3), error)]


def test_forged_finalization_of_the_final_block_is_a_peer_fault() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    second = harness.make_block(2, first, (b"y",))
    for block in (first, second):
        harness.receive_proposal(block)
        harness.advance()
    proof = harness.make_certificate(FINALIZE, 2, second.hash)
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 2, second.hash))
    harness.receive_certificate(harness.make_certificate(FINALIZE, 1, first.hash))
    harness.advance()
    # as if a descendant's finalization had block the block final
    harness.coordinator._views.finalization = None
    harness.coordinator._views.final = harness.coordinator.final
    forged = replace(harness.make_certificate(FINALIZE, 1, first.hash), signatures=proof.signatures)
    harness.receive_certificate(forged)
    harness.advance()
    assert harness.peer_faults() == [(harness.others[0], "invalid certificate")]


def test_second_notarize_vote_with_own_key_is_flagged_as_not_cast_by_this_node() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_proposal(first)
    harness.advance()
    harness.receive_vote(harness.me, NOTARIZE, 1, first.hash)
    assert harness.coordinator._views.unknown_own_votes == []
    harness.receive_vote(harness.me, NOTARIZE, 1, harness.make_block(1, actions=(b"other",)).hash)
    assert harness.coordinator._views.unknown_own_votes == [(NOTARIZE, 1)]


def test_leaders_second_proposal_does_not_replace_the_first() -> None:
    harness = CoordinatorHarness()
    # timestamp too far ahead, so the vote is postponed
    first = harness.make_block(1, time_ms=WALL_MS + harness.now_ms + 3_000 + 100)
    harness.receive_proposal(first)
    harness.receive_proposal(harness.make_block(1, actions=(b"other",)))
    harness.advance()
    candidate = harness.coordinator._views.get_or_create(1).proposal
    assert candidate is not None
    assert candidate.hash == first.hash


def test_proposal_of_another_epoch_is_ignored() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_proposal(first.with_header(epoch=1))
    harness.advance()
    assert harness.effects == []


def test_first_block_of_an_epoch_is_invalid_with_a_parent_certificate() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_proposal(
        first.with_body(parent_cert=encode(harness.make_certificate(NOTARIZE, 1, first.hash)))
    )
    harness.advance()
    assert harness.sent_votes() == [(NULLIFY, 1)]


def test_certificates_in_a_proposal_advance_a_lagging_node_to_its_view() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_proposal(first)
    harness.advance()
    harness.receive_proposal(harness.make_block(3, first, (b"y",)))
    harness.advance()
    assert harness.coordinator.view == 3
    assert (NOTARIZE, 3) in harness.sent_votes()
    assert harness.coordinator.tip.hash == first.hash


@pytest.mark.parametrize("cause", ["block time", "application"])
def test_vote_on_proposal_that_is_not_valid_yet_is_postponed_without_a_peer_fault(
    cause: str,
) -> None:
    harness = CoordinatorHarness()
    valid_at_ms = harness.now_ms + 100
    if cause == "block time":
        harness.receive_proposal(harness.make_block(1, time_ms=WALL_MS + valid_at_ms + 3_000))
    else:
        harness.app.early_ms = lambda _block: valid_at_ms - harness.now_ms  # type: ignore[method-assign, assignment]
        harness.receive_proposal(harness.make_block(1))
    harness.advance(99)
    assert harness.sent_votes() == []
    harness.advance(1)
    assert harness.sent_votes() == [(NOTARIZE, 1)]
    assert harness.peer_faults() == []


@pytest.mark.parametrize("step_ms", [1, 2])
def test_only_the_earliest_child_of_a_block_from_the_future_gets_a_vote(step_ms: int) -> None:
    """A cheater can confirm a fast clock until its block is notarized, and then deny that clock."""
    harness = CoordinatorHarness()
    parent = harness.make_block(1, time_ms=WALL_MS + 3_600_000)
    harness.receive_proposal(parent)
    child = harness.make_block(2, parent, (), time_ms=parent.header.time_ms + step_ms)
    harness.receive_proposal(child)
    harness.advance()
    assert ((NOTARIZE, 2) in harness.sent_votes()) == (step_ms == 1)


def test_leader_holds_back_its_own_block_while_it_is_too_early() -> None:
    harness = CoordinatorHarness(leads_view=1)
    valid_at_ms = harness.now_ms + 100
    harness.app.early_ms = lambda _block: valid_at_ms - harness.now_ms  # type: ignore[method-assign, assignment]
    harness.add_action()
    harness.advance(99)
    assert (harness.sent_proposals(), harness.sent_votes()) == ([], [])
    harness.advance(1)
    ((header, _),) = harness.sent_proposals()
    assert header.view == 1


def test_proposal_with_far_future_timestamp_is_nullified_only_on_timeout() -> None:
    harness = CoordinatorHarness()
    harness.receive_proposal(harness.make_block(1, time_ms=WALL_MS + harness.now_ms + 3_600_000))
    harness.advance(5 * DELTA_MS - 1)
    assert harness.sent_votes() == []
    harness.advance(1)
    assert harness.sent_votes() == [(NULLIFY, 1)]
    assert harness.peer_faults() == []


def test_leaders_second_proposal_gets_no_vote_and_becomes_evidence() -> None:
    harness = CoordinatorHarness()
    harness.receive_proposal(harness.make_block(1))
    harness.advance()
    harness.receive_proposal(harness.make_block(1, actions=(b"other",)))
    harness.advance()
    assert harness.sent_votes() == [(NULLIFY, 1)]
    assert len(harness.coordinator.evidence) == 1
    assert harness.peer_faults() == [(harness.validators.leader(1), "TWO_NOTARIZE in view 1")]


def test_validator_that_nullified_a_view_may_notarize_but_not_finalize_its_block() -> None:
    harness = CoordinatorHarness()
    harness.add_action(b"z")
    harness.advance(3 * DELTA_MS)
    assert (NULLIFY, 1) in harness.sent_votes()
    first = harness.make_block(1)
    harness.receive_proposal(first)
    harness.advance()
    assert (NOTARIZE, 1) in harness.sent_votes()
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, first.hash))
    harness.advance(20)
    assert (FINALIZE, 1) not in harness.sent_votes()
    assert harness.coordinator.view == 2


@pytest.mark.parametrize("sender_role", ["leader", "other"])
@pytest.mark.parametrize("defect", ["other signer", "other block", "forged"])
def test_proposal_without_valid_leader_vote_is_a_fault_of_the_sender(
    sender_role: str, defect: str
) -> None:
    harness = CoordinatorHarness()
    block = harness.make_block(1)
    leader = harness.validators.leader(1)
    non_leader = next(i for i in harness.others if i != leader)
    block_digest = bytes(32) if defect == "other block" else block.hash
    vote = harness.sign_vote(
        non_leader if defect == "other signer" else leader, NOTARIZE, 1, block_digest
    )
    if defect == "forged":  # correct payload and key id, but an invalid signature
        vote = vote[:-1] + bytes((vote[-1] ^ 1,))
    sender = leader if sender_role == "leader" else non_leader
    harness.receive(
        sender, FrameType.PROPOSAL, Proposal(block.header_bytes, block.body_bytes, vote)
    )
    harness.advance()
    assert harness.sent_votes() == []
    assert harness.peer_faults() == [(sender, "proposal lacks its leader's vote")]


def test_proposal_with_mismatched_body_does_not_block_the_correct_proposal() -> None:
    harness = CoordinatorHarness()
    block, other = harness.make_block(1), harness.make_block(1, actions=(b"y",))
    vote = harness.sign_vote(harness.validators.leader(1), NOTARIZE, 1, block.hash)
    harness.receive(
        harness.others[0], FrameType.PROPOSAL, Proposal(block.header_bytes, other.body_bytes, vote)
    )
    harness.advance()
    assert harness.peer_faults() == [(harness.others[0], "malformed proposal")]
    harness.receive_proposal(block)
    harness.advance()
    assert harness.sent_votes() == [(NOTARIZE, 1)]


# R4, R5, R8: certificates.


def test_notarization_causes_one_finalize_vote_and_advances_the_view() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_proposal(first)
    harness.advance()
    for signer in harness.others:
        harness.receive_vote(signer, NOTARIZE, 1, first.hash)
    harness.advance()
    assert harness.sent_votes() == [(FINALIZE, 1)]
    assert harness.coordinator.view == 2
    for signer in harness.others:
        harness.receive_vote(signer, FINALIZE, 1, first.hash)
    effects = harness.advance()
    assert isinstance(effects[0], Persist)
    assert any(isinstance(record, FinalLogged) for record in effects[0].records)
    assert [e.height for e in effects if isinstance(e, Committed)] == [1]
    assert not harness.coordinator.is_active


def test_notarization_of_missing_block_advances_the_view_and_starts_a_fetch() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, first.hash))
    harness.advance()
    assert harness.coordinator.view == 2
    ((recipient, data),) = harness.sent_frames(FrameType.GET_BLOCKS)
    assert recipient == harness.validators.leader(1)
    assert decode_as(data, GetBlocks).hash == first.hash
    harness.advance(4 * DELTA_MS)
    ((second, _),) = harness.sent_frames(FrameType.GET_BLOCKS)
    assert second != recipient
    harness.receive_block(first)
    effects = harness.advance()
    assert harness.sent_votes() == [(FINALIZE, 1)]
    assert isinstance(effects[0], Persist)
    assert BlockLogged in [type(record) for record in effects[0].records]


def test_postponed_proposal_gets_its_vote_as_soon_as_its_parent_is_fetched() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    for signer in harness.others[:2]:
        harness.receive_vote(signer, NULLIFY, 1)
    harness.advance()
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, first.hash))
    harness.receive_proposal(harness.make_block(2, first, (b"y",)))
    harness.advance()
    assert harness.sent_votes() == []
    harness.receive_block(first)
    harness.advance()
    assert harness.sent_votes() == [(NOTARIZE, 2)]


def test_certificate_in_a_postponed_proposal_is_processed_immediately() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, first.hash))
    harness.advance()
    final = encode(harness.make_certificate(FINALIZE, 1, first.hash))
    harness.receive_proposal(harness.make_block(2, first, (b"y",)).with_body(parent_cert=final))
    harness.advance()
    # The target is now known to be final, so the fetch restarts.
    ((_, data),) = harness.sent_frames(FrameType.GET_BLOCKS)
    assert decode_as(data, GetBlocks).hash == first.hash


def serve_block_requests(
    harness: CoordinatorHarness, chain: list[BuiltBlock], *certificates: Certificate
) -> list[int]:
    """Respond to each block request from `chain`, and return the heights that became final.

    Every response includes `certificates`.
    """
    committed = []
    by_hash: dict[bytes, BuiltBlock] = {block.hash: block for block in chain}
    harness.advance()
    for _ in range(3 * len(chain)):
        committed += [e.height for e in harness.effects if isinstance(e, Committed)]
        requests = [
            (recipient, decode_as(data, GetBlocks))
            for recipient, data in harness.sent_frames(FrameType.GET_BLOCKS)
        ]
        if not requests:
            break
        ((recipient, request),) = requests
        blocks: list[tuple[bytes, bytes]] = []
        next_hash = request.hash
        while len(blocks) < request.count and next_hash in by_hash:
            block = by_hash[next_hash]
            blocks.append((block.header_bytes, b"" if request.headers_only else block.body_bytes))
            next_hash = block.header.parent_hash
        assert recipient is not None
        harness.receive(
            recipient, FrameType.BLOCKS, Blocks(request.hash, tuple(blocks), certificates)
        )
        harness.advance()
    return committed


def test_finalized_block_and_its_ancestors_are_fetched_and_committed_in_order() -> None:
    harness = CoordinatorHarness()
    chain = harness.make_chain(29)
    harness.receive_certificate(harness.make_certificate(FINALIZE, 29, chain[-1].hash))
    assert serve_block_requests(harness, chain) == list(range(1, 30))
    assert harness.coordinator.view == 30
    assert harness.coordinator.final.hash == chain[-1].hash


def test_fetched_finalization_is_stored_and_served_with_its_block() -> None:
    harness = CoordinatorHarness()
    chain = harness.make_chain(20)
    finalization = harness.make_certificate(FINALIZE, 16, chain[15].hash)
    harness.receive_certificate(harness.make_certificate(FINALIZE, 20, chain[-1].hash))
    assert serve_block_requests(harness, chain, finalization) == list(range(1, 21))
    finals = [record for record in harness.disk if isinstance(record, FinalLogged)]
    assert [record.height for record in finals if record.certificate] == [16, 20]
    assert finals[15].certificate == encode(finalization)
    for _ in range(2):
        harness.receive(harness.others[0], FrameType.GET_BLOCKS, GetBlocks(chain[17].hash, 4, 0))
        harness.advance()
        ((_, data),) = harness.sent_frames(FrameType.BLOCKS)
        assert decode_as(data, Blocks).certificates == (finalization,)
        harness.start_coordinator()


def test_block_response_with_forged_certificate_is_discarded_and_peer_is_switched() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    second = harness.make_block(2, first, (b"y",))
    harness.receive_certificate(harness.make_certificate(FINALIZE, 2, second.hash))
    harness.advance()
    ((byzantine_peer, data),) = harness.sent_frames(FrameType.GET_BLOCKS)
    assert byzantine_peer is not None
    finalization = harness.make_certificate(FINALIZE, 1, first.hash)
    forged = replace(finalization, signatures=finalization.signatures[::-1])
    pairs = tuple((block.header_bytes, block.body_bytes) for block in (second, first))
    response = Blocks(decode_as(data, GetBlocks).hash, pairs, (forged,))
    harness.receive(byzantine_peer, FrameType.BLOCKS, response)
    harness.advance()
    assert harness.peer_faults() == [
        (byzantine_peer, "block response contains an invalid certificate")
    ]
    assert harness.coordinator.final.height == 0
    ((next_peer, _),) = harness.sent_frames(FrameType.GET_BLOCKS)
    assert next_peer is not None
    assert next_peer != byzantine_peer
    harness.receive(next_peer, FrameType.BLOCKS, replace(response, certificates=(finalization,)))
    harness.advance()
    assert harness.coordinator.final.height == 2
    harness.receive(
        byzantine_peer, FrameType.BLOCKS, replace(response, certificates=(replace(forged, view=3),))
    )
    harness.advance()
    assert harness.peer_faults(), "a forged certificate is a fault even when no fetch is running"


@pytest.mark.parametrize("was_proposed", [True, False])
def test_notarized_block_on_a_nullified_fork_does_not_halt_the_node(was_proposed: bool) -> None:
    """A view can be both notarized and nullified, and a later leader may skip it (PROTOCOL 7)."""
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    ancestor = harness.make_block(2, first, (b"kept",))
    fork = harness.make_block(3, first, (b"beside",))
    last = harness.make_block(4, ancestor, (b"last",))
    child = harness.make_block(5, last, (b"more",))
    if was_proposed:
        harness.receive_certificate(harness.make_certificate(NULLIFY, 1))
        harness.receive_certificate(harness.make_certificate(NULLIFY, 2))
        harness.receive_proposal(fork)
        harness.advance()
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 3, fork.hash))
    harness.receive_certificate(harness.make_certificate(NULLIFY, 3))
    # Blocks arrive one by one, so `ancestor` is briefly the final block without its own
    # finalization.
    harness.receive_certificate(harness.make_certificate(FINALIZE, 4, last.hash))
    assert serve_block_requests(harness, [first, ancestor, fork, last, child]) == [1, 2, 3]
    assert not harness.coordinator.halted
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 5, child.hash))
    serve_block_requests(harness, [first, ancestor, fork, last, child])
    assert harness.coordinator.tip.hash == child.hash
    harness.receive_certificate(harness.make_certificate(FINALIZE, 5, child.hash))
    serve_block_requests(harness, [first, ancestor, fork, last, child])
    assert harness.coordinator.final.height == 4
    assert not harness.coordinator.halted


def test_notarized_block_that_skips_a_finalized_block_halts_the_node() -> None:
    """A later notarized block must extend every block with a finalization (PROTOCOL 7.1, G4)."""
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    final = harness.make_block(2, first, (b"final",))
    fork = harness.make_block(3, first, (b"beside",))
    harness.receive_certificate(harness.make_certificate(FINALIZE, 2, final.hash))
    assert serve_block_requests(harness, [first, final, fork]) == [1, 2]
    harness.receive_proposal(fork)
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 3, fork.hash))
    serve_block_requests(harness, [first, final, fork])
    assert harness.coordinator.halted == "two chains are certified at height 2"


def test_last_block_of_epoch_is_stored_with_the_empty_blocks_that_finalized_it() -> None:
    harness = CoordinatorHarness()
    seal = harness.make_block(1, flags=BlockFlag.SEAL)
    chain = [seal]
    for view in (2, 3, 5, 6, 7):
        chain.append(harness.make_block(view, chain[-1], (), flags=BlockFlag.TAIL))
    harness.receive_certificate(harness.make_certificate(FINALIZE, 7, chain[-1].hash))
    assert serve_block_requests(harness, chain) == [1]
    proof = harness.coordinator.sealed
    assert proof is not None
    assert proof.digest == chain[-1].hash
    for block in chain:
        assert harness.coordinator.bytes_of(block.hash) == (
            block.header_bytes,
            block.body_bytes,
            b"",
        )
    stored = [record.hash for record in harness.disk if isinstance(record, BlockLogged)]
    assert sorted(stored) == sorted(block.hash for block in chain)


def test_chain_longer_than_the_non_final_block_cache_is_still_finalized() -> None:
    harness = CoordinatorHarness()
    chain: list[BuiltBlock] = []
    for view in range(1, OPEN_BLOCKS_MAX + 10):
        chain.append(harness.make_block(view, chain[-1] if chain else None, (bytes((view,)),)))
        if harness.validators.leader(view) != harness.me:
            harness.receive_proposal(chain[-1])
        harness.receive_certificate(harness.make_certificate(NOTARIZE, view, chain[-1].hash))
        serve_block_requests(harness, chain)
    assert harness.coordinator.final.height == 0
    harness.receive_certificate(harness.make_certificate(FINALIZE, len(chain), chain[-1].hash))
    assert serve_block_requests(harness, chain) == list(range(1, len(chain) + 1))


@pytest.mark.parametrize("fetched", [False, True])
def test_certified_block_that_fails_to_execute_halts_the_node(fetched: bool) -> None:
    harness = CoordinatorHarness()
    block = harness.make_block(1).with_header(state_root=bytes(32))
    if not fetched:
        harness.receive_proposal(block)
        harness.advance()
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, block.hash))
    harness.advance()
    if fetched:
        harness.receive_block(block)
        harness.advance()
    assert any(isinstance(effect, Halt) for effect in harness.effects)
    assert harness.sent_votes() == []
    assert "diverged" in harness.coordinator.halted
    assert harness.coordinator.deadline_ms is None
    harness.add_action()
    harness.advance(1_000)
    assert harness.sent_votes() == []


HEADER_DEFECTS: dict[str, tuple[dict[str, object], str]] = {
    "earlier time": ({"time_ms": WALL_MS}, "is not after its parent's"),
    "earlier view": ({"view": 2}, "view 2 is not after its parent's"),
    "chain": ({"chain_id": bytes(32)}, "wrong chain or epoch"),
    "epoch": ({"epoch": 1}, "wrong chain or epoch"),
    "proposer": ({"proposer": 4}, "proposer is not the leader"),
}


@pytest.mark.parametrize("first_flags", [BlockFlag.PLAIN, BlockFlag.SEAL])
@pytest.mark.parametrize("defect", HEADER_DEFECTS)
def test_finalized_block_with_an_invalid_header_halts_the_node(
    defect: str, first_flags: BlockFlag
) -> None:
    """A sole validator can finalize any header, and then hand its table over to this node."""
    harness, (fields, error) = CoordinatorHarness(), HEADER_DEFECTS[defect]
    flags = BlockFlag.TAIL if first_flags == BlockFlag.SEAL else BlockFlag.PLAIN
    first = harness.make_block(5, flags=first_flags)
    invalid = harness.make_block(6, first, (), flags=flags).with_header(**fields)
    invalid.cumulative_actions = first.cumulative_actions
    last = harness.make_block(7, invalid, (), flags=flags)
    harness.receive_certificate(harness.make_certificate(FINALIZE, 7, last.hash))
    serve_block_requests(harness, [first, invalid, last])
    assert error in harness.coordinator.halted
    assert (harness.coordinator.final.height, harness.coordinator.sealed) == (
        int(not first_flags),
        None,
    )


def test_seal_whose_finalization_names_another_view_halts_the_node() -> None:
    """The node could not prove the change of epoch to anybody."""
    harness = CoordinatorHarness()
    seal = harness.make_block(1, flags=BlockFlag.SEAL)
    harness.receive_certificate(harness.make_certificate(FINALIZE, 2, seal.hash))
    assert serve_block_requests(harness, [seal]) == []
    assert "does not match its finalization" in harness.coordinator.halted


def test_seal_whose_view_has_the_finalization_of_another_block_halts_the_node() -> None:
    harness = CoordinatorHarness()
    seal = harness.make_block(1, flags=BlockFlag.SEAL)
    tail = harness.make_block(2, seal, (), flags=BlockFlag.TAIL)
    for block, digest in (seal, bytes(range(32))), (tail, tail.hash):
        harness.receive_proposal(block)
        harness.receive_certificate(harness.make_certificate(FINALIZE, block.header.view, digest))
    harness.advance()
    assert harness.coordinator.sealed is None
    assert "does not match its finalization" in harness.coordinator.halted


def test_invalid_block_that_arrives_with_its_notarization_gets_no_finalize_vote() -> None:
    """The node has not voted to nullify this view, so only the failed execution stops its vote."""
    harness = CoordinatorHarness()
    block = harness.make_block(1).with_header(state_root=bytes(32))
    harness.receive_proposal(block)
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, block.hash))
    harness.advance()
    assert "diverged" in harness.coordinator.halted
    assert harness.sent_votes() == []
    assert not any(isinstance(record, VoteLogged) for record in harness.disk)


def test_fetched_finalized_chain_that_conflicts_with_final_block_halts_the_node() -> None:
    harness = CoordinatorHarness()
    first, rival = harness.make_block(1), harness.make_block(1, actions=(b"rival",))
    harness.finalize_block(first)
    assert harness.coordinator.final.height == 1
    child = harness.make_block(2, rival, (b"y",))
    harness.receive_certificate(harness.make_certificate(FINALIZE, 2, child.hash))
    harness.advance()
    for block in (child, rival):
        if requests := harness.sent_frames(FrameType.GET_BLOCKS):
            harness.receive_block(block, sender=requests[0][0])
            harness.advance()
    assert "final" in harness.coordinator.halted


def test_finalization_of_cached_block_that_conflicts_with_final_block_halts_the_node() -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.finalize_block(first)
    rival = harness.make_block(2, None, (b"rival",))
    harness.receive_proposal(rival)
    harness.advance()
    harness.receive_certificate(harness.make_certificate(FINALIZE, 2, rival.hash))
    harness.advance()
    assert harness.coordinator.halted == "two chains are final at height 1"


def test_late_proposal_for_a_nullified_view_is_not_stored() -> None:
    harness = CoordinatorHarness()
    harness.receive_certificate(harness.make_certificate(NULLIFY, 1))
    harness.advance()
    late = harness.make_block(1)
    harness.receive_proposal(late)
    harness.advance()
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, late.hash))
    harness.advance()
    assert harness.sent_frames(FrameType.GET_BLOCKS)


def test_notarized_block_replaces_candidate_block_of_an_equivocating_leader() -> None:
    harness = CoordinatorHarness()
    candidate, certified = harness.make_block(1), harness.make_block(1, actions=(b"other",))
    harness.receive_proposal(candidate)
    harness.advance()
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, certified.hash))
    harness.advance()
    harness.receive_proposal(certified)
    harness.advance()
    assert harness.sent_votes() == [(FINALIZE, 1)]
    assert harness.coordinator.tip.hash == certified.hash


@pytest.mark.parametrize("time_ms", [BLOCK_TIME_MS_MAX + 1, INT_MAX])
def test_block_with_a_time_beyond_the_limit_is_refused_although_it_is_certified(
    time_ms: int,
) -> None:
    harness = CoordinatorHarness(leads_view=2)
    harness.add_action(b"y")
    harness.finalize_block(harness.make_block(1, time_ms=time_ms))
    assert harness.sent_proposals() == []
    assert harness.coordinator.final.height == 0
    assert harness.peer_faults() == [(harness.validators.leader(1), "malformed proposal")]


@pytest.mark.parametrize(
    ("parent_ms", "proposed_ms"),
    [(BLOCK_TIME_MS_MAX - 1, [BLOCK_TIME_MS_MAX]), (BLOCK_TIME_MS_MAX, [])],
)
def test_leader_proposes_no_block_with_a_time_beyond_the_limit(
    parent_ms: int, proposed_ms: list[int]
) -> None:
    harness = CoordinatorHarness(leads_view=2)
    harness.add_action(b"y")
    harness.finalize_block(harness.make_block(1, time_ms=parent_ms))
    assert harness.coordinator.final.height == 1
    assert [header.time_ms for header, _ in harness.sent_proposals()] == proposed_ms
