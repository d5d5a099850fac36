"""Verification of valid and forged epoch change proofs (PROTOCOL 13.2)."""

from collections.abc import Callable

import msgspec
import pytest

from consensus.crypto.signing import verify
from consensus.encoding import encode
from consensus.light_client import FinalHeader, TrustedEpoch, trust_genesis
from consensus.protocol.messages import BlockFlag
from node.game.receipts import DONE, BlockResult
from node.replica.epoch_change import EpochChange, Tail, build_epoch_change, verify_epoch_change
from node.replica.state import receipts_root
from tests.consensus.simplex.harness import CHAIN_ID, FINALIZE, CoordinatorHarness

HARNESS = CoordinatorHarness()
KEYS = tuple(key.public_key for key in HARNESS.keys)
LEADER = HARNESS.validators.leader


def trusted_genesis() -> TrustedEpoch:
    epoch = trust_genesis(CHAIN_ID, KEYS)
    assert isinstance(epoch, TrustedEpoch), epoch
    return epoch


def make_epoch_change(
    validator_keys: tuple[bytes, ...] = KEYS[:3], tails: int = 2
) -> tuple[EpochChange, FinalHeader]:
    """Return an epoch change proof for these validators, and the seal that it proves.

    The finalization is for the last tail block, or for the seal itself if `tails` is 0.
    """
    result = BlockResult(1, 1, ((0, 1, (DONE,)), (2, 5, (DONE,))), (), (), voters=validator_keys)
    seal_block = HARNESS.make_block(1).with_header(
        flags=BlockFlag.SEAL,
        receipts_root=receipts_root(result),
        proposer=LEADER(1),
        state_root=bytes([7]) * 32,
    )
    blocks = [seal_block]
    for index in range(tails):
        parent, view = blocks[-1].header, 3 + 2 * index
        tail = HARNESS.make_block(view, blocks[-1]).with_header(
            flags=BlockFlag.TAIL,
            height=parent.height + 1,
            parent_view=parent.view,
            parent_hash=blocks[-1].hash,
            proposer=LEADER(view),
            state_root=seal_block.header.state_root,
            receipts_root=seal_block.hash,
        )
        blocks.append(tail)
    certificate = HARNESS.make_certificate(FINALIZE, blocks[-1].header.view, blocks[-1].hash)
    path = tuple(tail.header_bytes for tail in blocks[1:][-1:])
    seal = FinalHeader(seal_block.header_bytes, path, encode(certificate))
    return build_epoch_change(result, seal), seal


@pytest.mark.parametrize("tails", [0, 1, 2])
def test_epoch_change_proof_yields_the_validators_named_in_the_last_block_of_the_epoch(
    tails: int,
) -> None:
    proof, seal = make_epoch_change(tails=tails)
    verified = verify_epoch_change(trusted_genesis(), proof, verify)
    assert not isinstance(verified, str), verified
    next_epoch, proven_seal = verified
    assert proven_seal == seal
    assert (next_epoch.epoch, next_epoch.height) == (1, 1)
    assert next_epoch.validators.keys == KEYS[:3]


PROOF = make_epoch_change()[0]
ALTERED_FIELDS: dict[str, Callable[[], object]] = {
    "view": lambda: PROOF.view + 1,
    "height": lambda: PROOF.height + 1,
    "time_ms": lambda: PROOF.time_ms + 1,
    "parent_view": lambda: PROOF.parent_view + 1,
    "parent_hash": lambda: bytes(32),
    "body_hash": lambda: bytes(32),
    "state_root": lambda: bytes(32),
    "validator_keys": lambda: KEYS,
    "receipt_count": lambda: PROOF.receipt_count + 1,
    "path": lambda: (bytes(32), *PROOF.path[1:]),
    "tail": lambda: (),
    "signers": lambda: bytes([PROOF.signers[0] ^ 0b1111]),
    "signatures": lambda: PROOF.signatures[::-1],
}


def test_epoch_change_proof_with_any_field_altered_is_rejected() -> None:
    assert set(ALTERED_FIELDS) == set(EpochChange.__struct_fields__)
    for field, make_value in ALTERED_FIELDS.items():
        verified = verify_epoch_change(
            trusted_genesis(), msgspec.structs.replace(PROOF, **{field: make_value()}), verify
        )
        assert isinstance(verified, str), field
        assert verified.startswith("invalid seal of epoch 0: "), (field, verified)


@pytest.mark.parametrize("field", Tail.__struct_fields__)
def test_epoch_change_proof_with_an_altered_block_after_the_epoch_end_is_rejected(
    field: str,
) -> None:
    (tail,) = PROOF.tail
    value = getattr(tail, field)
    altered = bytes(32) if isinstance(value, bytes) else value + 1
    tail = msgspec.structs.replace(tail, **{field: altered})
    verified = verify_epoch_change(
        trusted_genesis(), msgspec.structs.replace(PROOF, tail=(tail,)), verify
    )
    assert isinstance(verified, str)
    assert "is not signed by" in verified or "in view" in verified


@pytest.mark.parametrize(("receipts", "path"), [(0, ()), (3, ()), (1, (bytes(32),))])
def test_epoch_change_proof_with_an_invalid_merkle_path_is_rejected(
    receipts: int, path: tuple[bytes, ...]
) -> None:
    proof = msgspec.structs.replace(PROOF, receipt_count=receipts, path=path)
    assert verify_epoch_change(trusted_genesis(), proof, verify) == (
        "invalid seal of epoch 0: invalid Merkle path from the validator keys to the receipts root"
    )


@pytest.mark.parametrize("validator_keys", [KEYS[::-1], (KEYS[0], KEYS[0]), (bytes(32),)])
def test_correctly_signed_epoch_change_to_an_invalid_validator_set_is_rejected(
    validator_keys: tuple[bytes, ...],
) -> None:
    verified = verify_epoch_change(trusted_genesis(), make_epoch_change(validator_keys)[0], verify)
    assert isinstance(verified, str)
    assert verified.startswith("invalid validator set for epoch 1: ")
