"""Tests of the light client, which verifies finality for a third party (PROTOCOL 9.4)."""

from collections.abc import Callable

import msgspec
import pytest

from consensus.crypto.signing import verify
from consensus.encoding import encode
from consensus.light_client import (
    FinalHeader,
    TrustedEpoch,
    check_ancestry,
    check_final,
    trust_genesis,
    trust_next,
    validators_of,
)
from consensus.protocol.messages import BlockFlag, BlockHash, Body, Header
from consensus.protocol.validators import VALIDATORS_MAX, bitmap, parse_bitmap
from tests.consensus.simplex.harness import (
    CHAIN_ID,
    FINALIZE,
    NOTARIZE,
    NULLIFY,
    BuiltBlock,
    CoordinatorHarness,
)

HARNESS = CoordinatorHarness()
KEYS = [key.public_key for key in HARNESS.keys]
FIRST = HARNESS.make_block(1, actions=(b"a",))
SECOND = HARNESS.make_block(2, FIRST, actions=(b"b",))


def make_trusted_epoch() -> TrustedEpoch:
    epoch = trust_genesis(CHAIN_ID, KEYS)
    assert isinstance(epoch, TrustedEpoch), epoch
    return epoch


def make_proof(block: BuiltBlock, *descendants: BuiltBlock, view: int | None = None) -> FinalHeader:
    """Return a finality proof for `block`, with a finalization of its last descendant."""
    last = descendants[-1] if descendants else block
    certificate = HARNESS.make_certificate(FINALIZE, view or last.header.view, last.hash)
    return FinalHeader(
        block.header_bytes,
        tuple(descendant.header_bytes for descendant in descendants),
        encode(certificate),
    )


def test_block_is_proven_final_by_its_own_finalization_or_that_of_a_descendant() -> None:
    assert check_final(make_trusted_epoch(), make_proof(FIRST), verify) == FIRST.header
    assert check_final(make_trusted_epoch(), make_proof(FIRST, SECOND), verify) == FIRST.header


def make_proof_with_signatures(*order: int) -> FinalHeader:
    """Return a proof for the first block with the signatures at the positions in `order`."""
    good = HARNESS.make_certificate(FINALIZE, 1, FIRST.hash)
    signer_indexes = parse_bitmap(good.signers, 4)
    assert signer_indexes is not None
    signatures = tuple(good.signatures[position] for position in order)
    signers = bitmap(signer_indexes[: len(order)], 4)
    bad = msgspec.structs.replace(good, signers=signers, signatures=signatures)
    return FinalHeader(FIRST.header_bytes, (), encode(bad))


SEAL = FIRST.with_header(flags=BlockFlag.SEAL)
TAIL = SECOND.with_header(flags=BlockFlag.TAIL, parent_hash=SEAL.hash, receipts_root=SEAL.hash)
INVALID_PROOFS: dict[str, tuple[Callable[[], FinalHeader], str]] = {
    "malformed header": (lambda: FinalHeader(b"\x80", (), b""), "malformed header"),
    "another table": (
        lambda: make_proof(FIRST.with_header(chain_id=bytes(32))),
        "belongs to another table",
    ),
    "another epoch": (lambda: make_proof(FIRST.with_header(epoch=1)), "belongs to epoch 1, not 0"),
    "height not above the epoch's start": (
        lambda: make_proof(FIRST.with_header(height=0)),
        "not above the seal at 0",
    ),
    "wrong parent of the first block": (
        lambda: make_proof(FIRST.with_header(parent_hash=bytes(32))),
        "does not extend the block at which its epoch starts",
    ),
    "descendant with another parent": (
        lambda: make_proof(FIRST, SECOND.with_header(parent_hash=bytes(32))),
        "different parent hash",
    ),
    "descendant skips a height": (
        lambda: make_proof(FIRST, SECOND.with_header(height=3)),
        "in view 2 cannot follow block 1",
    ),
    "descendant in the same view": (
        lambda: make_proof(FIRST, SECOND.with_header(view=1)),
        "in view 1 cannot follow block 1",
    ),
    "ordinary block after a seal": (
        lambda: make_proof(SEAL, SECOND.with_header(parent_hash=SEAL.hash)),
        "follows the seal of its epoch",
    ),
    "tail block of another seal": (
        lambda: make_proof(SEAL, TAIL.with_header(receipts_root=FIRST.hash)),
        "follows the seal of its epoch",
    ),
    "ordinary block that names the seal": (
        lambda: make_proof(SEAL, TAIL.with_header(flags=BlockFlag.PLAIN)),
        "follows the seal of its epoch",
    ),
    "tail block": (lambda: make_proof(TAIL), "block 2 is a tail"),
    "malformed certificate": (
        lambda: FinalHeader(FIRST.header_bytes, (), b"\x80"),
        "its certificate is malformed",
    ),
    "notarized only": (
        lambda: FinalHeader(
            FIRST.header_bytes, (), encode(HARNESS.make_certificate(NOTARIZE, 1, FIRST.hash))
        ),
        "its certificate contains NOTARIZE votes",
    ),
    "another view": (lambda: make_proof(FIRST, view=2), "view 2, not 0 and 1"),
    "swapped signatures": (
        lambda: make_proof_with_signatures(2, 1, 0),
        "3 signatures, is not signed by 3 of the 4",
    ),
    "one signature three times": (
        lambda: make_proof_with_signatures(0, 0, 0),
        "3 signatures, is not signed by 3 of the 4",
    ),
    "too few signatures": (
        lambda: make_proof_with_signatures(0, 1),
        "2 signatures, is not signed by 3 of the 4",
    ),
    "another block": (
        lambda: FinalHeader(
            FIRST.header_bytes, (), encode(HARNESS.make_certificate(FINALIZE, 1, bytes([1]) * 32))
        ),
        "its certificate is for another block",
    ),
}


@pytest.mark.parametrize("case", INVALID_PROOFS)
def test_invalid_finality_proof_is_rejected_with_a_specific_error(case: str) -> None:
    make, error = INVALID_PROOFS[case]
    result = check_final(make_trusted_epoch(), make(), verify)
    assert isinstance(result, str)
    assert error in result


def test_last_block_of_epoch_is_proven_final_by_its_descendants_and_starts_next_epoch() -> None:
    assert check_final(make_trusted_epoch(), make_proof(SEAL, TAIL), verify) == SEAL.header
    next_epoch = trust_next(make_trusted_epoch(), SEAL.header_bytes, KEYS[:3])
    assert isinstance(next_epoch, TrustedEpoch)
    assert (next_epoch.epoch, next_epoch.height, next_epoch.hash) == (1, 1, SEAL.hash)
    assert next_epoch.validators.n == 3
    assert (
        trust_next(make_trusted_epoch(), FIRST.header_bytes, KEYS)
        == "block 1 does not seal its epoch"
    )
    assert isinstance(trust_next(make_trusted_epoch(), SEAL.header_bytes, KEYS[::-1]), str)


@pytest.mark.parametrize(
    ("keys", "error"),
    [
        ([], "0 validators; an epoch must have 1 to 128"),
        ([bytes(32)] * (VALIDATORS_MAX + 1), "129 validators"),
        (KEYS[::-1], "not sorted by key"),
        ([KEYS[0], KEYS[0]], "two share a key id"),
        (sorted([bytes(32), *KEYS]), "not an acceptable Ed25519 key"),
    ],
)
def test_invalid_validator_key_list_is_rejected(keys: list[bytes], error: str) -> None:
    for result in (validators_of(keys, CHAIN_ID), trust_genesis(CHAIN_ID, keys)):
        assert isinstance(result, str)
        assert error in result


# Block justifications.


def ancestry_error(header: Header, body: Body, parent: BuiltBlock | None = FIRST) -> str:
    base = make_trusted_epoch()
    parent_ref = (base.hash, None) if parent is None else (BlockHash(parent.hash), parent.header)
    return check_ancestry(base, parent_ref, header, body, verify)


def test_block_ancestry_is_valid_with_parent_certificate_and_all_nullifications() -> None:
    assert ancestry_error(FIRST.header, FIRST.body, parent=None) == ""
    assert ancestry_error(SECOND.header, SECOND.body) == ""
    later = HARNESS.make_block(4, FIRST, actions=(b"b",))
    assert ancestry_error(later.header, later.body) == ""


def test_block_ancestry_with_wrong_header_field_or_justification_is_rejected() -> None:
    later = HARNESS.make_block(4, FIRST, actions=(b"b",))
    header, body = later.header, later.body

    def with_header(**fields: object) -> Header:
        return msgspec.structs.replace(header, **fields)

    def with_body(**fields: object) -> Body:
        return msgspec.structs.replace(body, **fields)

    other = encode(HARNESS.make_certificate(NULLIFY, 9))
    for result, error in (
        (ancestry_error(with_header(epoch=1), body), "belongs to epoch 1"),
        (ancestry_error(with_header(parent_hash=bytes(32)), body), "has a different parent hash"),
        (ancestry_error(with_header(parent_view=2), body), "has the wrong parent view 2"),
        (ancestry_error(with_header(view=1), body), "in view 1 has the wrong parent view 1"),
        (
            ancestry_error(with_header(proposer=(header.proposer + 1) % 4), body),
            "not proposed by the leader",
        ),
        (ancestry_error(header, with_body(skips=body.skips[:1])), "1 nullifications"),
        (ancestry_error(header, with_body(skips=(body.skips[0], other))), "the skipped view 3"),
        (ancestry_error(header, with_body(parent_cert=other)), "the parent of block 2"),
        (
            ancestry_error(
                FIRST.header, msgspec.structs.replace(FIRST.body, parent_cert=other), None
            ),
            "must not have a parent certificate",
        ),
    ):
        assert error in result, result
