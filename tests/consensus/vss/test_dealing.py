"""Tests of deterministic dealings and of share verification by holders (PROTOCOL 11.2)."""

import hashlib
import hmac
from itertools import product
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings, strategies as st

from consensus.beacon.block_items import PublishedShares
from consensus.crypto.merkle import MerkleTree
from consensus.crypto.shamir import PRIME, recover
from consensus.encoding import decode_as, encode
from consensus.protocol.messages import DealMessage
from consensus.vss.dealing import (
    BATCH,
    FIRST_BATCH,
    AckPayload,
    DealHeader,
    Dealing,
    HeldShares,
    LeafScheme,
    ack_payload,
    deal_tree,
    decrypt_box,
    derive_entropy,
    header_hash,
    is_dealt,
    is_field_element,
    path_length,
    read_grid,
    split_digests,
    verify_plaintext,
)
from tests.consensus.beacon.harness import CHAIN, box_public_key, corrupt_share, make_box_secrets

ENTROPY = bytes(range(32))
N, T = 4, 3
PRIVATE_KEYS = make_box_secrets(N)
PUBLIC_KEYS = [box_public_key(secret) for secret in PRIVATE_KEYS]


def make_dealing(n: int = N, t: int = T, **overrides: Any) -> Dealing:
    fields: dict[str, Any] = {
        "chain_id": CHAIN,
        "epoch": 0,
        "dealer": 1,
        "batch": 5,
        "entropy": ENTROPY,
    }
    return Dealing(**(fields | overrides), t=t, n=n)


DEALING = make_dealing()
DEAL_HASH = header_hash(encode(DEALING.header))


def encrypt_shares(holder: int) -> DealMessage:
    message = DEALING.encrypt_for(holder, PUBLIC_KEYS[holder], b"signed header")
    assert message is not None
    return message


def test_secret_sharing_matches_its_known_merkle_root_and_share() -> None:
    # A change here would alter the dealings that nodes have stored, so it needs a new protocol
    # version.
    assert (
        DEALING.header.root.hex()
        == "9ff6f09a7f58efc679c1e02caf20531057855b8444bae0331ef41c6a116c8904"
    )
    assert (
        DEALING.shares[3][63].hex()
        == "3726b792af6d6d24acb9492e31538b240d01a0dc4575b9c198fdb7e123b046f6"
    )


ENTROPY_INPUTS: dict[str, Any] = {
    "secret": PRIVATE_KEYS[1],
    "chain_id": CHAIN,
    "epoch": 0,
    "dealer": 1,
    "batch": 5,
    "t": T,
    "box_keys": PUBLIC_KEYS,
}


def test_secret_sharing_entropy_is_hkdf_of_the_dealers_key_and_all_parameters() -> None:
    context = CHAIN + bytes(8) + b"\1" + (5).to_bytes(8, "big")
    info = b"bitcraps/1/deal/entropy\0" + context + bytes((T,)) + b"".join(PUBLIC_KEYS)
    extracted = hmac.digest(bytes(32), PRIVATE_KEYS[1], hashlib.sha256)  # HKDF-Extract of RFC 5869
    assert derive_entropy(**ENTROPY_INPUTS) == hmac.digest(extracted, info + b"\1", hashlib.sha256)


@pytest.mark.parametrize(
    "change",
    [
        {"secret": PRIVATE_KEYS[2]},
        {"chain_id": b"d" * 32},
        {"epoch": 1},
        {"dealer": 0},
        {"batch": 6},
        {"t": 4},
        {"box_keys": PUBLIC_KEYS[:3]},
        {"box_keys": [*PUBLIC_KEYS[:3], PUBLIC_KEYS[0]]},
    ],
    ids=str,
)
def test_secret_sharing_entropy_changes_with_every_parameter(
    change: dict[str, Any],
) -> None:
    assert derive_entropy(**ENTROPY_INPUTS) != derive_entropy(**ENTROPY_INPUTS | change)


def test_same_entropy_gives_the_same_secret_sharing_and_the_same_ciphertexts() -> None:
    second = make_dealing()
    assert second.header == DEALING.header
    for holder in range(N):
        assert second.encrypt_for(holder, PUBLIC_KEYS[holder], b"signed header") == encrypt_shares(
            holder
        )


@pytest.mark.parametrize(
    "change",
    [
        {"chain_id": b"d" * 32},
        {"epoch": 1},
        {"dealer": 0},
        {"batch": 6},
        {"entropy": bytes(32)},
    ],
    ids=lambda change: next(iter(change)),
)
def test_changing_context_or_entropy_of_a_secret_sharing_changes_every_share(
    change: dict[str, Any],
) -> None:
    other = make_dealing(**change)
    assert other.header.root != DEALING.header.root
    assert not any(
        ours == theirs
        for row, others in zip(DEALING.shares, other.shares, strict=True)
        for ours, theirs in zip(row, others, strict=True)
    )


@pytest.mark.parametrize(("n", "t"), [(1, 1), (2, 2), (3, 3), (4, 3), (7, 5)])
def test_each_secret_is_distinct_and_needs_exactly_t_shares(n: int, t: int) -> None:
    dealing = make_dealing(n, t)
    secrets = []
    for shares in zip(*dealing.shares, strict=True):
        values = [int.from_bytes(share, "big") for share in shares]
        secret, complete = recover(tuple(range(n - t, n)), values[n - t :], n)
        assert complete == values
        secrets.append(secret)
        if t > 1:
            # The polynomial has full degree, so t - 1 shares do not determine the others.
            assert recover(tuple(range(t - 1)), values[: t - 1], n)[1] != values
    assert len(set(secrets)) == BATCH


@pytest.mark.parametrize("n", [1, 2, 3, 4, 5, 6, 7, 16, 31])
def test_every_validator_can_verify_its_own_secret_shares(n: int) -> None:
    dealing = make_dealing(n, max(1, n - (n - 1) // 3))
    for holder in range(n):
        plaintext = dealing.shares_for(holder).plaintext()
        verified = verify_plaintext(CHAIN, dealing.header, holder, n, plaintext)
        assert isinstance(verified, HeldShares), verified
        assert verified.shares == tuple(dealing.shares[holder])
        assert verified.plaintext() == plaintext


def test_only_the_intended_validator_can_decrypt_its_secret_shares() -> None:
    for recipient, holder in product(range(N), range(N)):
        plaintext = decrypt_box(encrypt_shares(recipient), DEAL_HASH, holder, PRIVATE_KEYS[holder])
        assert (plaintext == DEALING.shares_for(recipient).plaintext()) == (recipient == holder)
        assert (plaintext is None) == (recipient != holder)


def test_shares_do_not_decrypt_with_the_hash_of_another_secret_sharing() -> None:
    other = header_hash(encode(make_dealing(batch=6).header))
    assert decrypt_box(encrypt_shares(0), other, 0, PRIVATE_KEYS[0]) is None


@pytest.mark.slow
@settings(deadline=None)
@given(st.integers(0, len(encrypt_shares(0).box) - 1), st.integers(1, 255))
def test_ciphertext_with_any_changed_byte_does_not_decrypt(offset: int, change: int) -> None:
    message = encrypt_shares(0)
    box = bytearray(message.box)
    box[offset] ^= change
    corrupted = DealMessage(message.deal, message.ephemeral, bytes(box))
    assert decrypt_box(corrupted, DEAL_HASH, 0, PRIVATE_KEYS[0]) is None


def test_low_order_x25519_key_is_rejected_for_encryption_and_decryption() -> None:
    assert DEALING.encrypt_for(0, bytes(32), b"signed header") is None
    message = encrypt_shares(0)
    assert (
        decrypt_box(
            DealMessage(message.deal, bytes(32), message.box), DEAL_HASH, 0, PRIVATE_KEYS[0]
        )
        is None
    )


@pytest.mark.slow
@settings(deadline=None)
@given(st.integers(0, len(DEALING.shares_for(2).plaintext()) - 1), st.integers(1, 255))
def test_share_plaintext_with_any_changed_byte_is_rejected(offset: int, change: int) -> None:
    plaintext = bytearray(DEALING.shares_for(2).plaintext())
    plaintext[offset] ^= change
    assert isinstance(verify_plaintext(CHAIN, DEALING.header, 2, N, bytes(plaintext)), str)


def test_secret_shares_meant_for_another_validator_are_rejected() -> None:
    assert isinstance(
        verify_plaintext(CHAIN, DEALING.header, 1, N, DEALING.shares_for(2).plaintext()), str
    )


def test_shares_of_another_secret_sharing_for_the_same_batch_are_rejected() -> None:
    other = make_dealing(entropy=bytes(32))
    error = verify_plaintext(CHAIN, DEALING.header, 0, N, other.shares_for(0).plaintext())
    assert error == "dealt secret roots do not match the header"


def test_secret_shares_are_rejected_for_another_chain_epoch_dealer_or_batch() -> None:
    header = DEALING.header
    plaintext = DEALING.shares_for(0).plaintext()
    assert isinstance(verify_plaintext(CHAIN, header, 0, N, plaintext), HeldShares)
    assert isinstance(verify_plaintext(b"d" * 32, header, 0, N, plaintext), str)
    for field in ("epoch", "dealer", "batch"):
        other = msgspec.structs.replace(header, **{field: 9})
        assert isinstance(verify_plaintext(CHAIN, other, 0, N, plaintext), str)


def test_committed_share_that_is_not_a_field_element_is_rejected() -> None:
    dealing = make_dealing()
    corrupt_share(dealing, 7, 2, PRIME.to_bytes(32, "big"))
    plaintext = dealing.shares_for(2).plaintext()
    assert (
        verify_plaintext(CHAIN, dealing.header, 2, N, plaintext)
        == "dealt share 7 is not a field element"
    )
    grid = read_grid(CHAIN, dealing.header, N, (2,), dealing.grid((2,)))
    assert grid == "a published share of holder 2 is not a field element"


def test_first_batch_has_eight_secrets_and_nothing_can_be_proven_beyond_them() -> None:
    first = make_dealing(batch=0)
    held = verify_plaintext(CHAIN, first.header, 2, N, first.shares_for(2).plaintext())
    assert isinstance(held, HeldShares)
    assert len(held.shares) == FIRST_BATCH == 8
    leaf, path = first.leaves[2][0], held.path(0)
    assert is_dealt(first.header.root, N, 0, 2, leaf, path)
    for root in (path[0], bytes(32)):
        beyond = (root, *held.inner_path(0), *deal_tree(held.roots).proof(FIRST_BATCH))
        assert not is_dealt(first.header.root, N, FIRST_BATCH, 2, leaf, beyond)


@pytest.mark.parametrize(("batch", "size"), [(0, 7), (0, 9), (0, BATCH), (1, FIRST_BATCH)])
def test_batch_with_the_wrong_number_of_secrets_is_rejected(batch: int, size: int) -> None:
    dealing = make_dealing(batch=batch)
    dealing.commit([row[:size] for row in DEALING.shares])
    error = verify_plaintext(CHAIN, dealing.header, 2, N, dealing.shares_for(2).plaintext())
    assert str(error).endswith(f"batch {batch} must have {BATCH if batch else FIRST_BATCH} secrets")
    grid = dealing.grid((2,))
    error = f"{len(grid)} bytes of published shares for {N} holders"
    assert read_grid(CHAIN, dealing.header, N, (2,), grid) == error


def test_first_batch_whose_padding_is_not_zero_is_rejected() -> None:
    first = make_dealing(batch=0)
    held = first.shares_for(2)
    header = DealHeader(0, 1, 0, deal_tree((*held.roots, held.roots[0])).root())
    error = verify_plaintext(CHAIN, header, 2, N, held.plaintext())
    assert error == "dealt secret roots do not match the header"
    grid = first.grid((2,))
    assert isinstance(read_grid(CHAIN, first.header, N, (2,), grid), bytes)
    assert read_grid(CHAIN, header, N, (2,), grid) == "published shares do not match the dealing"


def test_field_elements_are_32_bytes_below_the_prime() -> None:
    assert is_field_element(bytes(32))
    assert is_field_element((PRIME - 1).to_bytes(32, "big"))
    assert not is_field_element(PRIME.to_bytes(32, "big"))
    assert not is_field_element(b"\xff" * 32)
    assert not is_field_element(bytes(31))
    assert not is_field_element(bytes(33))


@pytest.mark.parametrize("n", range(1, 70))
def test_path_length_matches_the_length_of_the_merkle_proof(n: int) -> None:
    tree = MerkleTree([bytes((i,)) for i in range(n)])
    assert [path_length(n, i) for i in range(n)] == [len(tree.proof(i)) for i in range(n)]


# Published shares.


@pytest.mark.parametrize("published", [(0,), (3,), (1, 2), (0, 1, 2, 3)])
def test_published_share_data_proves_those_shares_and_exposes_no_others(
    published: tuple[int, ...],
) -> None:
    grid = DEALING.grid(published)
    roots = read_grid(CHAIN, DEALING.header, N, published, grid)
    assert isinstance(roots, bytes)
    assert MerkleTree(split_digests(roots)).root() == DEALING.header.root
    published_shares, scheme = (
        PublishedShares(published, roots, grid),
        LeafScheme.of(CHAIN, 0, 1, 5),
    )
    for j, row in enumerate(DEALING.shares):
        for k, share in enumerate(row):
            assert (share in grid) == (j in published)
            if j in published:
                assert published_shares.cell(j, k) == share
                assert published_shares.path(scheme, j, k) == DEALING.shares_for(j).inner_path(k)


@pytest.mark.slow
@settings(deadline=None)
@given(st.integers(0, N * BATCH * 32 - 1), st.integers(1, 255))
def test_published_share_data_with_any_changed_byte_is_rejected(offset: int, change: int) -> None:
    grid = bytearray(DEALING.grid((1,)))
    grid[offset] ^= change
    assert isinstance(read_grid(CHAIN, DEALING.header, N, (1,), bytes(grid)), str)


def test_published_share_data_with_wrong_holders_or_wrong_size_is_rejected() -> None:
    grid = DEALING.grid((1,))
    assert isinstance(read_grid(CHAIN, DEALING.header, N, (2,), grid), str)
    assert isinstance(read_grid(CHAIN, DEALING.header, N, (1, 2), grid), str)
    assert isinstance(read_grid(CHAIN, DEALING.header, N, (1,), grid[:-32]), str)
    assert isinstance(read_grid(CHAIN, DEALING.header, N, (1,), grid + bytes(32)), str)


def test_share_acknowledgment_identifies_the_header_of_its_secret_sharing() -> None:
    payload = decode_as(ack_payload(DEALING.header), AckPayload)
    assert payload == AckPayload(0, 1, 5, DEAL_HASH)
    assert ack_payload(make_dealing(entropy=bytes(32)).header) != ack_payload(DEALING.header)


def test_holder_that_copies_a_key_gets_a_box_with_another_keystream() -> None:
    """With the same keystream, publishing the copier's shares would reveal the victim's."""
    keystreams = set()
    for holder in (0, 1):
        message = DEALING.encrypt_for(holder, PUBLIC_KEYS[0], b"signed header")
        assert message is not None
        plaintext = DEALING.shares_for(holder).plaintext()
        keystreams.add(bytes(a ^ b for a, b in zip(message.box, plaintext, strict=False)))
    assert len(keystreams) == 2
