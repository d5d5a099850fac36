"""The offence tracker: which received messages let a node prove an offence (PROTOCOL 9.3)."""

from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from consensus.beacon.block_items import DealCertificate, Opening, Settle
from consensus.crypto.shamir import ELEMENT_BYTES
from consensus.crypto.signing import (
    Domain,
    PublicKey,
    SigningKey,
    parse_envelope,
    sign_envelope,
    verify,
)
from consensus.encoding import digest, encode
from consensus.protocol.effects import SharesLogged
from consensus.protocol.messages import (
    NO_DIGEST,
    BlockFlag,
    Body,
    Certificate,
    DealMessage,
    FrameType,
    Header,
    Proposal,
    RevealPaths,
    VoteKind,
    block_hash,
    body_hash,
    frame,
    parse_frame,
    vote_payload,
)
from consensus.protocol.validators import bitmap
from consensus.vss.dealing import DealHeader, Dealing
from consensus.vss.reveal import RevealPayload
from netsim.checkers.provable_offences import (
    OffenceTracker,
    ProvableOffence,
    ReceiveWindow,
    share_at,
)

CHAIN = digest("simulated", b"attribution")
KEYS = [SigningKey(bytes((i,)) * 32) for i in range(4)]
WITNESS, OFFENDER = 0, 3
A, B = digest("a", b""), digest("b", b"")
NOTARIZE, NULLIFY, FINALIZE = VoteKind.NOTARIZE, VoteKind.NULLIFY, VoteKind.FINALIZE
WINDOW = ReceiveWindow(
    host=WITNESS,
    boot=1,
    epoch=2,
    view=7,
    final_view=5,
    next_batches=(4, 4, 4, 4),
    next_roll=9,
    pending=(7, 8),
)


class FixedValidators:
    """Four validators in epochs 1 and 2, indexed by host. The offender leads every view."""

    def keys_at(self, epoch: int) -> Sequence[tuple[int, PublicKey]]:
        return [(i, key.public_key) for i, key in enumerate(KEYS)] if epoch in {1, 2} else []

    def leader_at(self, epoch: int, view: int) -> int:
        del epoch, view
        return OFFENDER


@pytest.fixture
def tracker() -> OffenceTracker:
    return OffenceTracker(CHAIN, verify, FixedValidators(), [OFFENDER])


def receive(
    tracker: OffenceTracker, window: ReceiveWindow, sender: int, *frames: bytes
) -> list[str]:
    """Pass frames to the tracker and return the kinds of offence that become provable.

    Asserts that no host other than `OFFENDER` is accused.
    """
    offences = [offence for data in frames for offence in tracker.on_receive(window, sender, data)]
    assert {offence.offender for offence in offences} <= {OFFENDER}
    return [offence.kind for offence in offences]


def vote(kind: VoteKind, block_digest: bytes, *, view: int = 7, epoch: int = 2) -> bytes:
    payload = vote_payload(kind, epoch, view, block_digest)
    return frame(FrameType.VOTE, sign_envelope(KEYS[OFFENDER], Domain.VOTE, CHAIN, payload))


def corrupt(data: bytes) -> bytes:
    return data[:-1] + bytes((data[-1] ^ 1,))


VOTE_PAIRS = [
    (NOTARIZE, A, NOTARIZE, B, True),
    (FINALIZE, A, FINALIZE, B, True),
    (NULLIFY, NO_DIGEST, FINALIZE, A, True),
    (FINALIZE, A, NULLIFY, NO_DIGEST, True),
    (NOTARIZE, A, NOTARIZE, A, False),
    (NOTARIZE, A, FINALIZE, A, False),
    (NOTARIZE, A, FINALIZE, B, False),
    (NOTARIZE, A, NULLIFY, NO_DIGEST, False),
    (NULLIFY, NO_DIGEST, NULLIFY, NO_DIGEST, False),
]


@pytest.mark.parametrize(
    ("kind", "block_digest", "other_kind", "other_digest", "is_offence"), VOTE_PAIRS
)
def test_two_votes_prove_offence_if_and_only_if_they_conflict(
    tracker: OffenceTracker,
    kind: VoteKind,
    block_digest: bytes,
    other_kind: VoteKind,
    other_digest: bytes,
    is_offence: bool,
) -> None:
    assert not receive(tracker, WINDOW, OFFENDER, vote(kind, block_digest))
    assert bool(receive(tracker, WINDOW, OFFENDER, vote(other_kind, other_digest))) == is_offence


@pytest.mark.parametrize(
    ("window", "sender", "data"),
    [
        (WINDOW, OFFENDER, vote(NOTARIZE, B, view=6)),  # different view
        (WINDOW, 2, vote(NOTARIZE, B)),  # forwarded by another validator
        (WINDOW, OFFENDER, vote(NOTARIZE, B)[:-1]),
        (WINDOW, OFFENDER, corrupt(vote(NOTARIZE, B))),
        (WINDOW, OFFENDER, vote(NOTARIZE, B, epoch=1)),
        (
            replace(WINDOW, boot=2),
            OFFENDER,
            vote(NOTARIZE, B),
        ),  # the first vote was lost in a restart
        (
            replace(WINDOW, host=1),
            OFFENDER,
            vote(NOTARIZE, B),
        ),  # each vote reached a different host
        (replace(WINDOW, final_view=7), OFFENDER, vote(NOTARIZE, B)),  # the view is already final
        (replace(WINDOW, view=5), OFFENDER, vote(NOTARIZE, B)),  # too far ahead to be stored
    ],
)
def test_second_vote_that_is_invalid_or_unrelated_or_discardable_proves_no_offence(
    tracker: OffenceTracker, window: ReceiveWindow, sender: int, data: bytes
) -> None:
    assert not receive(tracker, WINDOW, OFFENDER, vote(NOTARIZE, A))
    assert not receive(tracker, window, sender, data)


def test_votes_count_only_if_well_formed_and_sent_by_their_signer() -> None:
    tracker = OffenceTracker(CHAIN, verify, FixedValidators(), [2, OFFENDER])
    # a nullify vote with a block digest is malformed
    assert not receive(tracker, WINDOW, OFFENDER, vote(FINALIZE, A), vote(NULLIFY, B))
    assert not receive(tracker, WINDOW, 2, vote(NOTARIZE, A), vote(NOTARIZE, B))


# Votes inside proposals and certificates.


def proposal(time_ms: int, view: int = 7, body: Body | None = None, **fields: Any) -> bytes:
    body = body or Body(b"", (), (), ())
    header = Header(
        version=1,
        chain_id=CHAIN,
        epoch=2,
        view=view,
        height=3,
        time_ms=time_ms,
        parent_view=6,
        parent_hash=A,
        proposer=OFFENDER,
        flags=BlockFlag.PLAIN,
        body_hash=body_hash(body),
        state_root=A,
        receipts_root=A,
    )
    data = encode(replace(header, **fields))
    payload = vote_payload(NOTARIZE, 2, view, block_hash(data))
    envelope = sign_envelope(KEYS[OFFENDER], Domain.VOTE, CHAIN, payload)
    return frame(FrameType.PROPOSAL, Proposal(data, encode(body), envelope))


def test_second_proposal_in_a_view_proves_double_vote(tracker: OffenceTracker) -> None:
    assert receive(tracker, WINDOW, OFFENDER, proposal(1), proposal(2)) == ["votes"]
    assert receive(tracker, WINDOW, OFFENDER, vote(NOTARIZE, B)) == ["votes"]


@pytest.mark.parametrize(
    ("window", "sender", "data"),
    [
        (WINDOW, OFFENDER, proposal(1)),
        (WINDOW, OFFENDER, proposal(2, body_hash=A)),  # the body does not match the header
        (WINDOW, OFFENDER, proposal(2, epoch=1)),
        (WINDOW, 2, proposal(2)),  # not sent by the view's leader
        (replace(WINDOW, final_view=7), OFFENDER, proposal(2)),
        (replace(WINDOW, view=6), OFFENDER, proposal(2)),
        (WINDOW, OFFENDER, proposal(2)[:-1]),
    ],
)
def test_proposal_that_is_duplicate_or_invalid_or_ignored_proves_no_offence(
    tracker: OffenceTracker, window: ReceiveWindow, sender: int, data: bytes
) -> None:
    assert not receive(tracker, WINDOW, OFFENDER, proposal(1))
    assert not receive(tracker, window, sender, data)


def certificate(
    kind: VoteKind, block_digest: bytes, signers: Sequence[int] = (1, 2, OFFENDER), view: int = 7
) -> Certificate:
    payload = vote_payload(kind, 2, view, block_digest)
    signed = [sign_envelope(KEYS[i], Domain.VOTE, CHAIN, payload) for i in signers]
    signatures = tuple(parse_envelope(envelope).signature for envelope in signed)
    return Certificate(kind, 2, view, block_digest, bitmap(signers, 4), signatures)


def test_certificate_from_any_sender_counts_as_votes_of_its_signers(
    tracker: OffenceTracker,
) -> None:
    received = frame(FrameType.CERTIFICATE, certificate(NOTARIZE, A))
    assert not receive(tracker, WINDOW, 1, received)  # no conflicting vote yet
    assert not receive(tracker, WINDOW, OFFENDER, vote(NOTARIZE, B))
    for sender in (1, OFFENDER):
        assert receive(tracker, WINDOW, sender, received) == ["votes"]


@pytest.mark.parametrize(
    ("window", "received"),
    [
        (WINDOW, certificate(NOTARIZE, B)),
        (WINDOW, certificate(NOTARIZE, A, (0, 1, 2))),
        (WINDOW, certificate(NOTARIZE, A, (1, OFFENDER))),  # fewer signers than a quorum
        (WINDOW, certificate(NOTARIZE, A, view=6)),
        (replace(WINDOW, final_view=7), certificate(NOTARIZE, A)),
        (
            WINDOW,
            replace(certificate(NOTARIZE, A), signatures=certificate(NOTARIZE, B).signatures),
        ),
        (WINDOW, replace(certificate(NOTARIZE, A), signers=b"\x1e")),
    ],
)
def test_invalid_or_non_conflicting_certificate_proves_no_offence(
    tracker: OffenceTracker, window: ReceiveWindow, received: Certificate
) -> None:
    assert not receive(tracker, WINDOW, OFFENDER, vote(NOTARIZE, B))
    assert not receive(tracker, window, 1, frame(FrameType.CERTIFICATE, received))


def test_certificates_inside_block_count_once_node_votes_to_notarize_that_block(
    tracker: OffenceTracker,
) -> None:
    body = Body(encode(certificate(NOTARIZE, A, view=6)), (), (), ())
    block = proposal(1, body=body)
    assert not receive(tracker, WINDOW, OFFENDER, vote(NOTARIZE, B, view=6), block)
    _, message = parse_frame(block)
    assert isinstance(message, Proposal)
    block_digest = block_hash(message.header)
    wrong_body = frame(FrameType.PROPOSAL, Proposal(message.header, b"\x80", message.vote))
    assert not receive(tracker, WINDOW, OFFENDER, wrong_body)  # the body does not match the header
    for kind, signer, is_offence in (
        (NULLIFY, WITNESS, False), (NOTARIZE, OFFENDER, False), (NOTARIZE, WITNESS, True),
    ):  # fmt: skip
        payload = vote_payload(kind, 2, 7, NO_DIGEST if kind is NULLIFY else block_digest)
        envelope = sign_envelope(KEYS[signer], Domain.VOTE, CHAIN, payload)
        offences = tracker.on_send(WITNESS, 1, frame(FrameType.VOTE, envelope))
        assert offences == ([ProvableOffence(OFFENDER, "votes")] if is_offence else [])


# Dealings and shares.


def deal(
    batch: int = 4, root: bytes = A, *, dealer: int = OFFENDER, signer: int = OFFENDER
) -> bytes:
    header = DealHeader(2, dealer, batch, root)
    return sign_envelope(KEYS[signer], Domain.DEAL, CHAIN, encode(header))


def deal_frame(envelope: bytes) -> bytes:
    return frame(FrameType.DEAL, DealMessage(envelope, bytes(32), b"box"))


def test_two_different_secret_sharing_headers_for_one_batch_prove_an_offence(
    tracker: OffenceTracker,
) -> None:
    assert (
        receive(
            tracker, WINDOW, OFFENDER, deal_frame(deal()), deal_frame(deal()), deal_frame(deal(5))
        )
        == []
    )
    assert receive(tracker, WINDOW, OFFENDER, deal_frame(deal(root=B))) == ["dealings"]


@pytest.mark.parametrize(
    ("window", "sender", "data"),
    [
        (WINDOW, OFFENDER, deal_frame(deal(5, B))),
        (WINDOW, 2, deal_frame(deal(root=B))),
        (WINDOW, OFFENDER, deal_frame(deal(root=B, signer=2))),
        (WINDOW, OFFENDER, deal_frame(deal(root=B, dealer=2))),
        (WINDOW, OFFENDER, deal_frame(corrupt(deal(root=B)))),
        (replace(WINDOW, next_batches=(4, 4, 4, 5)), OFFENDER, deal_frame(deal(root=B))),
        (replace(WINDOW, next_batches=(4, 4, 4, 2)), OFFENDER, deal_frame(deal(root=B))),
        (replace(WINDOW, boot=2), OFFENDER, deal_frame(deal(root=B))),
        (replace(WINDOW, epoch=1), OFFENDER, deal_frame(deal(root=B))),
    ],
)
def test_invalid_unrelated_or_discardable_secret_sharing_header_proves_no_offence(
    tracker: OffenceTracker, window: ReceiveWindow, sender: int, data: bytes
) -> None:
    assert not receive(tracker, WINDOW, OFFENDER, deal_frame(deal()))
    assert not receive(tracker, window, sender, data)


def test_secret_sharing_that_conflicts_with_a_stored_one_is_provable_after_restart(
    tracker: OffenceTracker,
) -> None:
    tracker.on_store(
        WITNESS, SharesLogged(epoch=2, dealer=OFFENDER, batch=4, deal=deal(), shares=b"")
    )
    after_restart = replace(WINDOW, boot=2)
    assert receive(tracker, after_restart, OFFENDER, deal_frame(deal())) == []
    assert receive(tracker, after_restart, OFFENDER, deal_frame(deal(root=B))) == ["dealings"]


def finalize(tracker: OffenceTracker, *items: bytes, boot: int = 1) -> list[ProvableOffence]:
    return list(tracker.on_finalize(WITNESS, boot, 2, Body(b"", (), items, ())))


def test_secret_sharing_that_conflicts_with_one_in_a_final_block_is_provable(
    tracker: OffenceTracker,
) -> None:
    assert not receive(tracker, WINDOW, OFFENDER, deal_frame(deal()))
    same, other = (
        encode(DealCertificate(1, deal(root=root), b"\x0f", (), b"\0", b"")) for root in (A, B)
    )
    assert finalize(tracker, same) == []
    assert finalize(tracker, other) == [ProvableOffence(OFFENDER, "dealings")]
    assert finalize(tracker, other, boot=2) == []


DEALING = Dealing(CHAIN, 2, 1, 4, t=3, n=4, entropy=A)
TRUE_SHARE, FALSE_SHARE = DEALING.shares[OFFENDER][0], bytes(ELEMENT_BYTES)


def reveal(share: bytes, holder: int = OFFENDER, roll: int = 8, secrets: bytes = B) -> bytes:
    payload = encode(RevealPayload(2, roll, A, secrets, (share,)))
    return frame(FrameType.REVEAL, sign_envelope(KEYS[holder], Domain.REVEAL, CHAIN, payload))


def settle(roll: int = 8, fault: tuple[bytes, ...] = ()) -> bytes:
    shares = b"".join(DEALING.shares[j][0] for j in (0, 1, 2))
    opening = Opening(bitmap((0, 1, 2), 4), shares, bytes(6 * 32), fault)
    return encode(Settle(2, roll, (opening,)))


def test_share_is_reconstructed_from_any_three_shares() -> None:
    shares = [row[7] for row in DEALING.shares]
    for others in ((0, 1, 2), (1, 2, 3), (3, 0, 1)):
        for holder in range(4):
            assert share_at({j: shares[j] for j in others}, holder) == shares[holder]


@pytest.mark.parametrize("roll", [7, 8, 9, 16])
def test_false_share_becomes_provable_when_its_roll_is_settled(
    tracker: OffenceTracker, roll: int
) -> None:
    tracker.on_send(WITNESS, 1, reveal(DEALING.shares[WITNESS][0], WITNESS, roll))
    assert not receive(tracker, WINDOW, OFFENDER, reveal(FALSE_SHARE, roll=roll))
    assert finalize(tracker, settle(roll - 1)) == []
    assert finalize(tracker, settle(roll)) == [ProvableOffence(OFFENDER, "shares")]
    assert finalize(tracker, settle(roll)) == []


REVEAL_WITH_PATHS = frame(FrameType.REVEAL_PATHS, RevealPaths(reveal(TRUE_SHARE)[1:], ((),)))


@pytest.mark.parametrize(
    ("window", "frames", "item"),
    [
        (WINDOW, [reveal(TRUE_SHARE)], settle()),
        (WINDOW, [reveal(b"")], settle()),
        (
            WINDOW,
            [reveal(TRUE_SHARE), reveal(FALSE_SHARE)],
            settle(),
        ),  # only the first reveal counts
        (WINDOW, [REVEAL_WITH_PATHS, reveal(FALSE_SHARE)], settle()),
        (WINDOW, [corrupt(reveal(FALSE_SHARE)), reveal(FALSE_SHARE)], settle()),
        (WINDOW, [reveal(FALSE_SHARE, secrets=A)], settle()),
        (WINDOW, [reveal(FALSE_SHARE, roll=6)], settle(6)),
        (WINDOW, [reveal(FALSE_SHARE, roll=17)], settle(17)),
        (WINDOW, [reveal(FALSE_SHARE, holder=2)], settle()),
        (WINDOW, [reveal(FALSE_SHARE)], settle(fault=(bytes(32),))),
        (replace(WINDOW, boot=2), [reveal(FALSE_SHARE)], settle()),
        (replace(WINDOW, epoch=1), [reveal(FALSE_SHARE)], settle()),
    ],
)
def test_share_reveal_that_is_correct_or_unusable_or_discardable_proves_no_offence(
    tracker: OffenceTracker, window: ReceiveWindow, frames: Sequence[bytes], item: bytes
) -> None:
    for roll in (6, 8, 17):
        tracker.on_send(WITNESS, 1, reveal(DEALING.shares[WITNESS][0], WITNESS, roll))
    assert not receive(tracker, window, OFFENDER, *frames)
    assert finalize(tracker, item) == []


def test_invalid_forwarded_share_reveal_does_not_mask_later_false_share() -> None:
    tracker = OffenceTracker(CHAIN, verify, FixedValidators(), [2, OFFENDER])
    tracker.on_send(WITNESS, 1, reveal(DEALING.shares[WITNESS][0], WITNESS))
    assert not tracker.on_receive(WINDOW, 2, corrupt(reveal(FALSE_SHARE)))
    assert not tracker.on_receive(WINDOW, 2, reveal(FALSE_SHARE))
    assert finalize(tracker, settle()) == [ProvableOffence(OFFENDER, "shares")]
