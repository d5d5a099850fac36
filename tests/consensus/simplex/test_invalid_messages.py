"""Tests that the coordinator reports invalid messages without raising an exception (PROTOCOL 7)."""

from consensus.crypto.signing import Envelope, parse_envelope
from consensus.protocol.messages import (
    NO_DIGEST,
    Blocks,
    Certificate,
    FrameType,
    GetBlocks,
    GetCert,
    Proposal,
    Status,
    vote_payload,
)
from tests.consensus.simplex.harness import NOTARIZE, NULLIFY, CoordinatorHarness


def test_message_of_a_non_consensus_type_is_reported_without_raising() -> None:
    harness = CoordinatorHarness()
    harness.receive(harness.others[0], FrameType.GET_REVEAL, GetCert(0, 1))
    harness.receive(
        harness.others[0],
        FrameType.GET_ANCHOR,
        parse_envelope(harness.sign_vote(0, NULLIFY, 1, NO_DIGEST)),
    )
    harness.advance()
    assert [peer for peer, _ in harness.peer_faults()] == [harness.others[0]]


def test_malformed_messages_of_every_type_cause_only_peer_faults() -> None:
    harness = CoordinatorHarness()
    sender = harness.others[0]
    kid = harness.validators.kids[sender]
    harness.receive(sender, FrameType.VOTE, Envelope(kid, b"\x80", bytes(64)))
    harness.receive(sender, FrameType.VOTE, Envelope(bytes(8), b"\x80", bytes(64)))  # type: ignore[arg-type]
    harness.receive(
        sender, FrameType.VOTE, Envelope(kid, vote_payload(NOTARIZE, 0, 1, NO_DIGEST), bytes(64))
    )
    harness.receive(
        sender, FrameType.VOTE, Envelope(kid, vote_payload(NULLIFY, 0, 1, b"1" * 32), bytes(64))
    )
    harness.receive(sender, FrameType.PROPOSAL, Proposal(b"", b"", b""))
    harness.receive(
        sender, FrameType.CERTIFICATE, Certificate(1, 0, 1, b"1" * 32, b"\x07", (bytes(64),) * 3)
    )
    harness.receive(sender, FrameType.BLOCKS, Blocks(bytes(32), (), ()))
    harness.receive(sender, FrameType.GET_BLOCKS, GetBlocks(bytes(32), 1, 0))
    harness.receive(sender, FrameType.GET_CERT, GetCert(0, 2**63 - 1))
    harness.receive(
        sender, FrameType.STATUS, Status(0, 0, 2**63 - 1, 0, 2**63 - 1, bytes(32), 2**63 - 1, 7)
    )
    harness.advance()
    assert harness.sent_votes() == []
    assert [peer for peer, _ in harness.peer_faults()] == [sender] * 6


def test_proposal_with_an_invalid_header_is_nullified_without_waiting_for_its_parent() -> None:
    harness = CoordinatorHarness()
    missing = harness.make_block(1)
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, missing.hash))
    harness.receive_proposal(
        harness.make_block(2, missing, (b"y",)).with_header(proposer=missing.header.proposer)
    )
    harness.advance()
    assert harness.sent_votes() == [(NULLIFY, 2)]
    assert harness.peer_faults() == [
        (harness.validators.leader(2), "invalid proposal: proposer is not the leader")
    ]
