"""Tests of vote counting, certificates and equivocation evidence (PROTOCOL 7 R0 and 9.3)."""

import pytest

from consensus.crypto.signing import Domain, Envelope, parse_envelope, sign_envelope, verify
from consensus.encoding import decode_as, digest, encode
from consensus.evidence import Evidence, OffenceKind, build_evidence, verify_evidence
from consensus.protocol.messages import (
    NO_DIGEST,
    BlockFlag,
    BlockHash,
    Body,
    Certificate,
    Header,
    VoteKind,
    body_hash,
    vote_payload,
)
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex.chain import Tip, genesis
from consensus.simplex.views import VIEWS_KEPT, VOTE_VIEWS_MAX, Views
from consensus.simplex.votes import QuorumCertificate, VoteVerifier
from tests.consensus.simplex.harness import CHAIN_ID, FINALIZE, NOTARIZE, NULLIFY, ValidatorKeys

A, B, C = digest("block", b"a"), digest("block", b"b"), digest("block", b"c")
ME = ValidatorIndex(0)


class ViewsHarness(ValidatorKeys):
    """The `Views` of validator 0 of `n`, with a counter of signature verifications."""

    def __init__(self, n: int = 4) -> None:
        super().__init__(n)
        self.verifications = 0
        self.verifier = VoteVerifier(self.validators, CHAIN_ID, 0, self._verify)
        self.views = Views(self.verifier, ME, genesis(CHAIN_ID))

    def _verify(self, key: bytes, message: bytes, signature: bytes, /) -> bool:
        self.verifications += 1
        return verify(key, message, signature)  # type: ignore[arg-type]

    def receive_vote(
        self,
        signer: int,
        kind: VoteKind,
        view: int = 1,
        block_digest: bytes = NO_DIGEST,
        *,
        sender: int | None = None,
        forged: bool = False,
    ) -> None:
        """Deliver a vote by `signer`, with an invalid signature if `forged` is True."""
        envelope = parse_envelope(self.sign_vote(signer, kind, view, block_digest))
        if forged:
            envelope = Envelope(envelope.kid, envelope.payload, bytes(64))
        sender_index = ValidatorIndex(signer if sender is None else sender)
        self.views.add_vote(sender_index, envelope)


def test_votes_are_verified_only_when_a_quorum_needs_them_and_only_once() -> None:
    harness = ViewsHarness(7)
    for signer in range(1, 5):
        harness.receive_vote(signer, NOTARIZE, block_digest=A)
    harness.views.certify_quorums()
    assert harness.verifications == 0
    harness.receive_vote(5, NOTARIZE, block_digest=A)
    harness.receive_vote(6, NOTARIZE, block_digest=A)
    harness.views.certify_quorums()
    assert harness.verifications == 5
    harness.receive_vote(6, NOTARIZE, block_digest=A)
    harness.views.certify_quorums()
    assert harness.verifications == 5
    notarization = harness.views.get_or_create(1).notarization
    assert notarization is not None
    assert harness.views.add_certificate(decode_as(notarization.data, Certificate))
    assert harness.verifications == 5


def test_only_new_signatures_of_a_received_certificate_are_verified() -> None:
    harness = ViewsHarness(7)
    for signer in range(1, 6):
        harness.receive_vote(signer, NOTARIZE, block_digest=A)
    harness.views.certify_quorums()
    view_state = harness.views.get_or_create(1)
    view_state.notarization = None
    assert harness.views.add_certificate(harness.sign_certificate([2, 3, 4, 5, 6], NOTARIZE, 1, A))
    assert harness.verifications == 5 + 1


def test_forged_forwarded_vote_is_senders_fault_and_does_not_displace_the_real_vote() -> None:
    harness = ViewsHarness()
    harness.receive_vote(1, NOTARIZE, block_digest=A, sender=3, forged=True)
    assert harness.views.faults == [(3, "invalid vote signature")]
    for signer in (1, 2, 3):
        harness.receive_vote(signer, NOTARIZE, block_digest=A)
    harness.views.certify_quorums()
    assert harness.views.get_or_create(1).notarization is not None


def test_forwarded_duplicate_vote_is_not_verified() -> None:
    harness = ViewsHarness()
    harness.receive_vote(1, NOTARIZE, block_digest=A)
    for _ in range(5):
        harness.receive_vote(1, NOTARIZE, block_digest=A, sender=2)
    assert harness.verifications == 0
    harness.receive_vote(3, NOTARIZE, block_digest=A, sender=2)
    assert harness.verifications == 1
    harness.receive_vote(3, NOTARIZE, block_digest=A, sender=2)
    assert harness.verifications == 1


def test_only_validly_signed_nullify_votes_count_toward_f_plus_1() -> None:
    harness = ViewsHarness(7)
    leader = harness.validators.leader(1)
    non_leaders = [i for i in range(1, 7) if i != leader]
    for signer in non_leaders[:2]:
        harness.receive_vote(signer, NULLIFY)
    harness.receive_vote(non_leaders[2], NULLIFY, forged=True)
    assert not harness.views.must_nullify()
    assert harness.views.faults == [(non_leaders[2], "invalid vote signature")]
    harness.receive_vote(non_leaders[3], NULLIFY)
    assert harness.views.must_nullify()


@pytest.mark.parametrize("leader_nullified", [True, False])
def test_leader_of_nullified_view_is_unresponsive_unless_it_voted_to_nullify(
    leader_nullified: bool,
) -> None:
    harness = ViewsHarness(7)
    leader = harness.validators.leader(1)
    signers = [i for i in range(7) if i != leader][:5]
    if leader_nullified:
        signers = sorted((*signers[:4], leader))
    harness.views.add_certificate(harness.sign_certificate(signers, NULLIFY, 1, NO_DIGEST))
    assert harness.views.unresponsive_leaders == ([] if leader_nullified else [leader])


def test_proposal_is_dropped_when_a_later_view_is_finalized() -> None:
    harness = ViewsHarness()
    harness.views.get_or_create(1).proposal_frame = b"frame"
    harness.views.view = 3
    harness.views.on_finalized(Tip(1, 2, BlockHash(B), 5), None)
    assert harness.views.get_or_create(1).proposal_frame == b""


def test_invalid_signature_is_dropped_at_quorum_and_other_votes_still_count() -> None:
    harness = ViewsHarness()
    harness.receive_vote(1, NOTARIZE, block_digest=A, forged=True)
    harness.receive_vote(2, NOTARIZE, block_digest=A)
    harness.receive_vote(3, NOTARIZE, block_digest=A)
    harness.views.certify_quorums()
    assert harness.views.get_or_create(1).notarization is None
    assert harness.views.faults == [(1, "invalid vote signature")]
    harness.receive_vote(1, NOTARIZE, block_digest=A)
    harness.views.certify_quorums()
    assert harness.views.get_or_create(1).notarization is not None


def test_second_vote_of_an_equivocator_still_counts_toward_a_quorum() -> None:
    harness = ViewsHarness()
    harness.receive_vote(3, NOTARIZE, block_digest=A)
    harness.receive_vote(3, NOTARIZE, block_digest=B)
    harness.receive_vote(3, NOTARIZE, block_digest=C)
    harness.receive_vote(1, NOTARIZE, block_digest=B)
    harness.receive_vote(2, NOTARIZE, block_digest=B)
    harness.views.certify_quorums()
    assert harness.views.get_or_create(1).notarization is not None
    assert len(harness.views.get_or_create(1).tally.statements) == 2


def test_votes_outside_the_view_window_or_of_another_epoch_are_not_stored() -> None:
    harness = ViewsHarness()
    harness.views.view = 40
    harness.receive_vote(1, NULLIFY, view=42)
    harness.receive_vote(1, NULLIFY, view=10**12)
    other_epoch_vote = sign_envelope(
        harness.keys[1], Domain.VOTE, CHAIN_ID, vote_payload(NULLIFY, 1, 40, NO_DIGEST)
    )
    harness.views.add_vote(ValidatorIndex(1), parse_envelope(other_epoch_vote))
    assert all(harness.views.get(view) is None for view in (40, 42, 10**12))
    harness.receive_vote(1, NULLIFY, view=41)
    assert harness.views.get(41) is not None
    harness.views.view = 1_000
    harness.receive_vote(1, NULLIFY, view=1_000 - VOTE_VIEWS_MAX)
    assert harness.views.get(1_000 - VOTE_VIEWS_MAX) is None
    harness.views.on_finalized(Tip(1, 990, BlockHash(B), 5), None)
    harness.receive_vote(1, NULLIFY, view=990 - VIEWS_KEPT)
    assert harness.views.get(990 - VIEWS_KEPT) is None
    harness.receive_vote(1, NULLIFY, view=991 - VIEWS_KEPT)
    assert harness.views.get(991 - VIEWS_KEPT) is not None


def test_at_most_two_votes_per_signer_view_and_kind_are_stored() -> None:
    harness = ViewsHarness()
    for i in range(500):
        harness.receive_vote(1, NOTARIZE, block_digest=digest("flood", i.to_bytes(2, "big")))
        harness.receive_vote(1, FINALIZE, block_digest=digest("flood", i.to_bytes(2, "big")))
    assert len(harness.views.get_or_create(1).tally.statements) == 4
    assert len(harness.views.evidence) == 2


def test_flood_of_forged_votes_uses_bounded_memory_and_yields_no_evidence() -> None:
    harness = ViewsHarness()
    for i in range(100):
        for kind in (NOTARIZE, FINALIZE):
            block_digest = digest("flood", i.to_bytes(2, "big"))
            harness.receive_vote(1, kind, view=1 + i % 2, block_digest=block_digest, forged=True)
    for view in (1, 2):
        statements = harness.views.get_or_create(view).tally.statements
        assert len(statements) == 2  # only the first vote of each kind, not yet verified
    assert len(harness.views._statements) == 4
    harness.receive_vote(1, NULLIFY, forged=True)
    assert not harness.views.must_nullify()
    assert harness.views.get_or_create(1).tally.nullify is None
    assert harness.views.evidence == ()


@pytest.mark.parametrize(
    ("first", "second", "kind"),
    [
        ((NOTARIZE, A), (NOTARIZE, B), OffenceKind.TWO_NOTARIZE),
        ((NULLIFY, NO_DIGEST), (FINALIZE, A), OffenceKind.NULLIFY_AND_FINALIZE),
        ((FINALIZE, A), (NULLIFY, NO_DIGEST), OffenceKind.NULLIFY_AND_FINALIZE),
        ((FINALIZE, A), (FINALIZE, B), OffenceKind.TWO_FINALIZE),
    ],
)
def test_two_conflicting_votes_become_verifiable_evidence(
    first: tuple[VoteKind, bytes], second: tuple[VoteKind, bytes], kind: OffenceKind
) -> None:
    harness = ViewsHarness()
    harness.receive_vote(2, first[0], block_digest=first[1])
    assert not harness.views.evidence
    harness.receive_vote(2, second[0], block_digest=second[1])
    (proof,) = harness.views.evidence
    offence = verify_evidence(proof, harness.validators, CHAIN_ID, 0, verify)
    assert not isinstance(offence, str)
    assert (offence.offender, offence.kind, offence.number) == (2, kind, 1)
    assert harness.views.faults == [(2, f"{kind.name} in view 1")]


@pytest.mark.parametrize(
    ("vote", "certified"),
    [
        ((NOTARIZE, B), (NOTARIZE, A)),
        ((NULLIFY, NO_DIGEST), (FINALIZE, A)),
        ((FINALIZE, B), (FINALIZE, A)),
    ],
)
@pytest.mark.parametrize("vote_first", [True, False])
def test_vote_that_conflicts_with_a_certificate_is_evidence_in_either_order(
    vote: tuple[VoteKind, bytes], certified: tuple[VoteKind, bytes], vote_first: bool
) -> None:
    harness = ViewsHarness()
    certificate = harness.sign_certificate([1, 2, 3], certified[0], 1, certified[1])
    if vote_first:
        harness.receive_vote(3, vote[0], block_digest=vote[1])
    harness.views.add_certificate(certificate)
    if not vote_first:
        harness.receive_vote(3, vote[0], block_digest=vote[1])
    (proof,) = harness.views.evidence
    offence = verify_evidence(proof, harness.validators, CHAIN_ID, 0, verify)
    assert not isinstance(offence, str)
    assert offence.offender == 3


def test_certificate_inside_a_block_yields_evidence_even_if_view_is_already_notarized() -> None:
    harness = ViewsHarness(7)
    harness.receive_vote(6, NOTARIZE, block_digest=B)
    harness.views.add_certificate(harness.sign_certificate([0, 1, 2, 3, 4], NOTARIZE, 1, A))
    assert not harness.views.evidence
    body = Body(encode(harness.sign_certificate([1, 2, 3, 4, 6], NOTARIZE, 1, A)), (), (), ())
    header = Header(
        version=1,
        chain_id=CHAIN_ID,
        epoch=0,
        view=2,
        height=2,
        time_ms=10,
        parent_view=1,
        parent_hash=A,
        proposer=1,
        flags=BlockFlag.PLAIN,
        body_hash=body_hash(body),
        state_root=bytes(32),
        receipts_root=bytes(32),
    )
    assert harness.views.check_justification(header, body) == ""
    (proof,) = harness.views.evidence
    offence = verify_evidence(proof, harness.validators, CHAIN_ID, 0, verify)
    assert not isinstance(offence, str)
    assert offence.offender == 6


def test_nullify_vote_that_conflicts_with_finalization_of_final_block_is_evidence() -> None:
    harness = ViewsHarness()
    harness.views.view = 5
    harness.receive_vote(3, NULLIFY, view=3)
    harness.views.on_finalized(Tip(1, 3, BlockHash(A), 5), None)
    assert harness.views.add_certificate(harness.sign_certificate([1, 2, 3], FINALIZE, 3, A))
    (proof,) = harness.views.evidence
    offence = verify_evidence(proof, harness.validators, CHAIN_ID, 0, verify)
    assert not isinstance(offence, str)
    assert (offence.offender, offence.kind) == (3, OffenceKind.NULLIFY_AND_FINALIZE)


@pytest.mark.parametrize("is_finalized", [False, True])
@pytest.mark.parametrize("kind", [NOTARIZE, FINALIZE])
def test_conflicting_certificates_yield_evidence_against_all_common_signers(
    kind: VoteKind, is_finalized: bool
) -> None:
    harness = ViewsHarness(7)
    harness.views.add_certificate(harness.sign_certificate([0, 1, 2, 3, 4], kind, 3, A))
    if is_finalized:
        harness.views.view = 4
        harness.views.on_finalized(
            Tip(1, 3, BlockHash(A), 5), QuorumCertificate(FINALIZE, 3, A, b"")
        )
    rival = harness.sign_certificate([2, 3, 4, 5, 6], kind, 3, B)
    harness.views.add_certificate(rival)
    offences = [
        verify_evidence(proof, harness.validators, CHAIN_ID, 0, verify)
        for proof in harness.views.evidence
    ]
    assert [item.offender for item in offences if not isinstance(item, str)] == [2, 3, 4]
    view_state = harness.views.get_or_create(3)
    assert A in [item.digest for item in view_state.certificates()]
    assert B not in [item.digest for item in view_state.certificates()]


def test_stale_certificates_are_not_verified() -> None:
    harness = ViewsHarness(7)
    old = harness.sign_certificate([0, 1, 2, 3, 4], NOTARIZE, 3, A)
    for signer in range(1, 6):
        harness.receive_vote(signer, FINALIZE, view=1, block_digest=A)
    harness.views.view = 4
    harness.views.on_finalized(Tip(1, 3, BlockHash(A), 5), None)
    harness.views.finalization = QuorumCertificate(FINALIZE, 3, A, b"")
    assert harness.views.add_certificate(old)
    assert harness.views.add_certificate(harness.sign_certificate([1, 2], NULLIFY, 2, NO_DIGEST))
    assert harness.verifications == 0


def test_votes_of_honest_validators_never_become_evidence() -> None:
    harness = ViewsHarness()
    for signer in (1, 2, 3):
        # The signer notarizes and nullifies view 1, then notarizes and finalizes another block in
        # view 2.
        harness.receive_vote(signer, NOTARIZE, view=1, block_digest=A)
        harness.receive_vote(signer, NULLIFY, view=1)
        harness.receive_vote(signer, NOTARIZE, view=1, block_digest=A)
        harness.receive_vote(signer, NOTARIZE, view=2, block_digest=B)
        harness.receive_vote(signer, FINALIZE, view=2, block_digest=B)
    harness.views.certify_quorums()
    assert harness.views.evidence == ()
    assert harness.views.faults == []


def test_forged_vote_of_a_proven_equivocator_adds_no_evidence() -> None:
    # Regression test for a simulation with babbling adversaries (n = 7, seed 1003).
    harness = ViewsHarness()
    harness.receive_vote(2, FINALIZE, block_digest=A)
    harness.receive_vote(2, FINALIZE, block_digest=B)
    harness.receive_vote(2, NULLIFY, forged=True)
    assert len(harness.views.evidence) == 1


def test_late_conflicting_vote_below_the_final_view_still_becomes_evidence() -> None:
    harness = ViewsHarness()
    harness.receive_vote(1, NOTARIZE, view=1, block_digest=A)
    harness.views.view = 4
    harness.views.on_finalized(Tip(1, 3, BlockHash(B), 5), None)
    harness.receive_vote(1, NOTARIZE, view=1, block_digest=C)
    assert len(harness.views.evidence) == 1
    harness.views.view = VIEWS_KEPT + 4
    harness.views.on_finalized(Tip(2, VIEWS_KEPT + 3, BlockHash(C), 6), None)
    assert harness.views.get(1) is None
    assert harness.views.get(3) is None


@pytest.mark.parametrize(
    "defect",
    [
        "too few signers",
        "unknown signer",
        "more signers than signatures",
        "more signatures than signers",
        "long bitmap",
        "invalid signature",
        "nullification with a digest",
        "notarization without a digest",
    ],
)
def test_certificate_without_a_valid_quorum_is_rejected(defect: str) -> None:
    harness = ViewsHarness(7)
    good = harness.sign_certificate([1, 2, 3, 4, 5], NOTARIZE, 1, A)
    zero_signature = bytes(64)
    certificates = {
        "too few signers": harness.sign_certificate([1, 2, 3, 4], NOTARIZE, 1, A),
        "unknown signer": Certificate(1, 0, 1, A, b"\xbe", (*good.signatures, zero_signature)),
        "more signers than signatures": Certificate(1, 0, 1, A, b"\x7e", good.signatures),
        "more signatures than signers": Certificate(
            1, 0, 1, A, b"\x3e", (*good.signatures, zero_signature)
        ),
        "long bitmap": Certificate(1, 0, 1, A, b"\x3e\x00", good.signatures),
        "invalid signature": Certificate(
            1, 0, 1, A, b"\x3e", (*good.signatures[:4], zero_signature)
        ),
        "nullification with a digest": harness.sign_certificate([1, 2, 3, 4, 5], NULLIFY, 1, A),
        "notarization without a digest": harness.sign_certificate(
            [1, 2, 3, 4, 5], NOTARIZE, 1, NO_DIGEST
        ),
    }
    assert not harness.views.add_certificate(certificates[defect])
    assert harness.views.new_certificates == []
    assert harness.views.add_certificate(good)
    assert harness.views.get_or_create(1).notarization is not None


def test_evidence_is_invalid_unless_one_signer_cast_two_conflicting_votes() -> None:
    harness = ViewsHarness()
    vote_a, vote_b = harness.sign_vote(1, NOTARIZE, 1, A), harness.sign_vote(1, NOTARIZE, 1, B)
    proof = build_evidence(Domain.VOTE, vote_a, vote_b)
    assert proof == build_evidence(Domain.VOTE, vote_b, vote_a)
    record = decode_as(proof, Evidence)
    assert not isinstance(verify_evidence(proof, harness.validators, CHAIN_ID, 0, verify), str)
    invalid_proofs = [
        encode(Evidence(3, Domain.VOTE, record.first, record.first)),
        encode(Evidence(3, Domain.VOTE, record.second, record.first)),
        encode(Evidence(1, Domain.VOTE, record.first, record.second)),
        encode(Evidence(3, Domain.VOTE, record.first, harness.sign_vote(2, NOTARIZE, 1, B))),
        encode(Evidence(3, Domain.VOTE, record.first, harness.sign_vote(1, NOTARIZE, 2, B))),
        encode(Evidence(3, Domain.VOTE, record.first, harness.sign_vote(1, NULLIFY, 1))),
        encode(Evidence(3, Domain.VOTE, record.first, record.second[:-1] + b"\x00")),
        proof + b"\x00",
        b"",
    ]
    for bad in invalid_proofs:
        assert isinstance(verify_evidence(bad, harness.validators, CHAIN_ID, 0, verify), str)
    assert isinstance(verify_evidence(proof, harness.validators, digest("x", b""), 0, verify), str)
    assert isinstance(verify_evidence(proof, harness.validators, CHAIN_ID, 1, verify), str)
