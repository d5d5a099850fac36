"""Dealings: batches of secrets shared among the validators (PROTOCOL 11.1, 11.2).

The validator that creates a dealing is its dealer, and those that receive shares are its holders. A
dealing is derived from 32 bytes of entropy, which in turn are derived from the dealer's secret key
for the epoch. A dealer that lost its data therefore recreates the same dealing. The deal header
commits to all shares with one Merkle root: each secret has a tree over its shares, and an outer
tree joins the roots of those trees. Each holder receives its shares and their Merkle paths in an
encrypted box.
"""

from collections.abc import Sequence
from functools import cached_property, lru_cache
from hashlib import sha256, shake_256
from itertools import chain
from typing import Annotated

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from consensus.crypto.merkle import (
    MerkleBatch,
    MerkleTree,
    Row,
    merkle_root,
    roots_from_proofs,
    sibling_sides,
    verify_proof,
)
from consensus.crypto.shamir import ELEMENT_BYTES, PRIME, evaluate
from consensus.crypto.signing import PROTOCOL_NAME
from consensus.encoding import (
    DIGEST_BYTES,
    Bytes32,
    DecodeError,
    Digest,
    Record,
    Uint,
    decode_as,
    digest,
    domain_prefix,
    encode,
)
from consensus.protocol.messages import DealMessage
from consensus.protocol.validators import VALIDATORS_MAX

BATCH = 64
"""Number of secrets in each of a dealer's dealings except the first.

It is small enough that a stolen key exposes few rolls, and large enough that the signatures of a
dealing cost little per roll.
"""
FIRST_BATCH = 8
"""Number of secrets in a dealer's first batch of an epoch.

It is small because the players have to wait for this batch before the first roll.
"""
ENTROPY_BYTES = 32
OUTER_PATH_LENGTH = BATCH.bit_length() - 1
"""Length of the Merkle path from the root of one secret to the root of the dealing."""
_COEFFICIENT_BYTES = 64
"""Number of pseudorandom bytes from which one coefficient of a polynomial is derived.

It is twice the size of a field element, so the bias of the modular reduction is below 2**-256.
"""
_PRIME = PRIME.to_bytes(ELEMENT_BYTES, "big")
_LEAF = domain_prefix("deal/leaf")
_NONCE_BYTES = 12

Holder = Annotated[int, msgspec.Meta(ge=0, lt=VALIDATORS_MAX)]


def batch_size(batch: int) -> int:
    """Return the number of secrets in a dealer's batch with this number."""
    return BATCH if batch else FIRST_BATCH


def deal_tree(roots: Sequence[bytes]) -> MerkleTree:
    """Return the Merkle tree over the roots of a dealing's secrets.

    The list is padded with zero hashes to `BATCH` leaves, so that all paths are equally long.
    """
    return MerkleTree((*roots, *[bytes(DIGEST_BYTES)] * (BATCH - len(roots))))


class DealHeader(Record, frozen=True):
    """The header that a dealer signs to commit to a batch of secrets.

    `root` is the Merkle root over all their shares. There is one header for each (epoch, dealer,
    batch).
    """

    epoch: Uint
    dealer: Holder
    batch: Uint
    root: Bytes32


class AckPayload(Record, frozen=True):
    """The acknowledgement that a holder signs after it has stored its shares of a dealing."""

    epoch: Uint
    dealer: Holder
    batch: Uint
    header: Bytes32


class _BoxPlaintext(Record, frozen=True):
    """The content that a dealer encrypts for one holder: Merkle roots, shares and their paths."""

    roots: Annotated[bytes, msgspec.Meta(max_length=BATCH * DIGEST_BYTES)]
    shares: Annotated[bytes, msgspec.Meta(max_length=BATCH * ELEMENT_BYTES)]
    paths: Annotated[bytes, msgspec.Meta(max_length=BATCH * 7 * DIGEST_BYTES)]


def header_hash(header: bytes) -> Digest:
    """Return the hash that identifies a batch of secrets, computed over its encoded header."""
    return digest("deal", header)


@lru_cache(VALIDATORS_MAX)  # called for every acknowledgement
def ack_payload(header: DealHeader) -> bytes:
    """Return the encoded `AckPayload` that holders sign to confirm their shares."""
    return encode(
        AckPayload(header.epoch, header.dealer, header.batch, header_hash(encode(header)))
    )


def is_field_element(share: bytes) -> bool:
    """Return True if `share` is the canonical encoding of a field element."""
    return len(share) == ELEMENT_BYTES and share < _PRIME


class LeafScheme(msgspec.Struct, frozen=True):
    """Hashes the shares of one dealing into Merkle leaves.

    A leaf commits to the chain, epoch, dealer, batch, secret index and holder. A dealer therefore
    cannot copy another dealer's commitment or move a share to another position.
    """

    prefix: bytes

    @classmethod
    def of(cls, chain_id: bytes, epoch: int, dealer: int, batch: int) -> LeafScheme:
        """Return the scheme for hashing the shares of one batch of secrets into Merkle leaves."""
        numbers = epoch.to_bytes(8, "big") + bytes((dealer,)) + batch.to_bytes(8, "big")
        return cls(chain_id + numbers)

    def leaf(self, index: int, holder: int, share: bytes) -> Digest:
        """Return the Merkle leaf for `holder`'s share of secret `index`."""
        return digest("deal/leaf", self.prefix + bytes((index, holder)) + share)

    def root(self, index: int, shares: Sequence[bytes]) -> Digest:
        """Return the Merkle root over all holders' shares of secret `index`."""
        return merkle_root([self.leaf(index, j, share) for j, share in enumerate(shares)])

    def leaves(self, holder: int, shares: Row) -> list[bytes]:
        """Return the Merkle leaves for one holder's shares of all secrets in the batch."""
        head = _LEAF + self.prefix
        return [
            sha256(b"%b%c%c%b" % (head, index, holder, share)).digest()
            for index, share in enumerate(shares)
        ]


class HeldShares(msgspec.Struct, frozen=True, dict=True):
    """One validator's shares of a batch of secrets, with their Merkle roots and proofs."""

    header: DealHeader
    holder: int
    roots: tuple[Digest, ...]
    shares: tuple[bytes, ...]
    siblings: tuple[Row, ...]
    """Sibling hashes from each share to the root of its secret, one row per tree level."""

    @cached_property
    def _tree(self) -> MerkleTree:
        return deal_tree(self.roots)

    def reveal_share(self, index: int) -> bytes:
        """Return the share of secret `index`. The caller is about to make it public."""
        return self.shares[index]

    def inner_path(self, index: int) -> tuple[Digest, ...]:
        """Return the Merkle path from the held share of secret `index` to that secret's root."""
        return tuple(Digest(row[index]) for row in self.siblings)

    def outer_path(self, index: int) -> tuple[Digest, ...]:
        """Return the Merkle path from the subtree root of secret `index` to the batch's root."""
        return self._tree.proof(index)

    def path(self, index: int) -> tuple[Digest, ...]:
        """Return the Merkle proof that this holder's share of secret `index` is in the batch.

        It consists of the root of that secret's tree of shares, the path from the share to that
        root, and the path from that root to the batch's root.
        """
        return (self.roots[index], *self.inner_path(index), *self.outer_path(index))

    def plaintext(self) -> bytes:
        """Encode the shares and proofs for encryption. `verify_plaintext` reverses this."""
        paths = b"".join(chain.from_iterable(zip(*self.siblings, strict=True)))
        return encode(_BoxPlaintext(b"".join(self.roots), b"".join(self.shares), paths))


def verify_plaintext(
    chain_id: bytes, header: DealHeader, holder: int, n: int, plaintext: bytes
) -> HeldShares | str:
    """Parse a holder's decrypted shares, and verify them against the root in `header`.

    Returns:
        The holder's shares, or an error message.
    """
    held = parse_plaintext(header, holder, n, plaintext)
    if isinstance(held, str):
        return held
    if deal_tree(held.roots).root() != header.root:
        return "dealt secret roots do not match the header"
    for k, share in enumerate(held.shares):
        if not is_field_element(share):
            return f"dealt share {k} is not a field element"
    leaves = LeafScheme.of(chain_id, header.epoch, header.dealer, header.batch).leaves(
        holder, held.shares
    )
    for k, root in enumerate(roots_from_proofs(n, holder, leaves, held.siblings)):
        if root != held.roots[k]:
            return f"dealt share {k} is not in the dealing"
    return held


def parse_plaintext(header: DealHeader, holder: int, n: int, plaintext: bytes) -> HeldShares | str:
    """Parse a holder's decrypted shares without verifying them, or return an error message."""
    try:
        box = decode_as(plaintext, _BoxPlaintext)
    except DecodeError as error:
        return f"dealt shares are malformed: {error}"
    size, depth = batch_size(header.batch), path_length(n, holder)
    if (len(box.roots), len(box.shares)) != (size * DIGEST_BYTES, size * ELEMENT_BYTES):
        return f"dealt shares are malformed: batch {header.batch} must have {size} secrets"
    if len(box.paths) != size * depth * DIGEST_BYTES:
        return f"{len(box.paths)} bytes of paths for {size} shares of depth {depth}"
    digests = split_digests(box.paths)
    siblings = tuple(digests[level::depth] for level in range(depth))
    return HeldShares(header, holder, split_digests(box.roots), split_digests(box.shares), siblings)


def redact_plaintext(plaintext: bytes) -> bytes:
    """Return a holder's decrypted message with the shares zeroed, so it holds no secrets."""
    box = decode_as(plaintext, _BoxPlaintext)
    return encode(_BoxPlaintext(box.roots, bytes(len(box.shares)), box.paths))


def split_digests(data: bytes) -> tuple[Digest, ...]:
    """Split `data` into 32-byte chunks."""
    return tuple(Digest(data[i : i + DIGEST_BYTES]) for i in range(0, len(data), DIGEST_BYTES))


def path_length(n: int, index: int) -> int:
    """Return the length of the Merkle path of leaf `index` in a tree of `n` leaves."""
    return len(sibling_sides(n, index))


def is_dealt(  # noqa: PLR0917  # a position in a dealing and its proof
    deal_root: bytes, n: int, index: int, holder: int, leaf: bytes, path: Sequence[bytes]
) -> bool:
    """Return True if `path` proves that the dealer committed to the share whose hash is `leaf`.

    The share must be `holder`'s share of secret `index`, in the batch with the Merkle root
    `deal_root`. `path` has the form that `HeldShares.path` returns.
    """
    inner = path_length(n, holder)
    if len(path) != 1 + inner + OUTER_PATH_LENGTH:
        return False
    root, outer = path[0], path[1 + inner :]
    return verify_proof(root, n, holder, leaf, path[1 : 1 + inner]) and verify_proof(
        deal_root, BATCH, index, root, outer
    )


def derive_entropy(  # noqa: PLR0917  # identifies a dealing and its holders
    secret: bytes,
    chain_id: bytes,
    epoch: int,
    dealer: int,
    batch: int,
    t: int,
    box_keys: Sequence[bytes],
) -> bytes:
    """Derive the entropy of a batch of secrets from the dealer's key (HKDF, RFC 5869).

    Every parameter of the dealing is an input, so two dealings that differ in any parameter have
    independent polynomials.

    Args:
        secret: The dealer's X25519 secret key for the epoch.
        chain_id: The id of the table.
        epoch: The epoch number.
        dealer: The dealer's validator index.
        batch: The dealer's batch number.
        t: The number of shares needed to reconstruct a secret.
        box_keys: The holders' X25519 public keys, by validator index.
    """
    dealing_id = LeafScheme.of(chain_id, epoch, dealer, batch).prefix
    info = PROTOCOL_NAME + b"/deal/entropy\0" + dealing_id + bytes((t,)) + b"".join(box_keys)
    return HKDF(SHA256(), ENTROPY_BYTES, None, info).derive(secret)


class Dealing:
    """A batch of secrets as its dealer knows it, with every holder's shares.

    All of it is derived deterministically from the dealer's entropy.
    """

    def __init__(self, chain_id: bytes, epoch: int, dealer: int, batch: int, *, t: int, n: int,
                 entropy: bytes) -> None:  # fmt: skip
        """Derive the secrets and their shares deterministically from 32 bytes of `entropy`."""
        assert len(entropy) == ENTROPY_BYTES, f"{len(entropy)} bytes of entropy"
        self.batch = batch
        self._identity = epoch, dealer, batch
        self._scheme = LeafScheme.of(chain_id, *self._identity)
        seed = entropy + self._scheme.prefix
        stream = _expand(b"coefficients", seed, batch_size(batch) * t * _COEFFICIENT_BYTES)
        coefficients = [
            int.from_bytes(stream[i : i + _COEFFICIENT_BYTES], "big") % PRIME
            for i in range(0, len(stream), _COEFFICIENT_BYTES)
        ]
        secrets = [coefficients[i : i + t] for i in range(0, len(coefficients), t)]
        self._ephemeral = X25519PrivateKey.from_private_bytes(_expand(b"ephemeral", seed, 32))
        self.commit(
            [
                [evaluate(secret, j + 1).to_bytes(ELEMENT_BYTES, "big") for secret in secrets]
                for j in range(n)
            ]
        )

    def commit(self, shares: Sequence[Row]) -> None:
        """Build the Merkle trees over `shares`, and the header that commits to them.

        `shares[holder][index]` is that holder's share of secret `index`.
        """
        self.shares = shares
        self.leaves = [self._scheme.leaves(j, row) for j, row in enumerate(shares)]
        self._trees = MerkleBatch(self.leaves)
        self._roots = tuple(self._trees.roots())
        self.header = DealHeader(*self._identity, deal_tree(self._roots).root())

    def shares_for(self, holder: int) -> HeldShares:
        """Return the shares and proofs of `holder`."""
        siblings = tuple(self._trees.proofs(holder))
        return HeldShares(self.header, holder, self._roots, tuple(self.shares[holder]), siblings)

    def encrypt_for(self, holder: int, box_key: bytes, envelope: bytes) -> DealMessage | None:
        """Return the encrypted message for `holder`, or None if its key has small order.

        Args:
            holder: The recipient's validator index.
            box_key: The recipient's X25519 public key for this epoch.
            envelope: The signed deal header.
        """
        ephemeral = self._ephemeral.public_key().public_bytes_raw()
        key = _box_key(self._ephemeral, box_key, ephemeral, box_key)
        if key is None:
            return None
        deal_hash = header_hash(encode(self.header))
        box = ChaCha20Poly1305(key).encrypt(
            _box_nonce(holder), self.shares_for(holder).plaintext(), deal_hash
        )
        return DealMessage(envelope, ephemeral, box)

    def grid(self, published: Sequence[int]) -> bytes:
        """Return a row of bytes for each holder of this dealer's secret shares, concatenated.

        The row of a holder in `published` has its shares. Any other row has only the hashes of the
        shares. `read_grid` describes the format.
        """
        return b"".join(
            b"".join(self.shares[j] if j in published else leaves)
            for j, leaves in enumerate(self.leaves)
        )


def _box_nonce(holder: int) -> bytes:
    """Return the nonce for encrypting the shares of `holder`.

    The nonce differs between holders, so that no key is used twice with the same nonce. Two holders
    can have the same encryption key if a cheater registers another holder's public key.
    """
    return holder.to_bytes(_NONCE_BYTES)


def decrypt_box(
    message: DealMessage, deal_hash: Digest, holder: int, secret: bytes
) -> bytes | None:
    """Decrypt a holder's shares with the X25519 key `secret`. Return None if decryption fails."""
    private = X25519PrivateKey.from_private_bytes(secret)
    key = _box_key(
        private, message.ephemeral, message.ephemeral, private.public_key().public_bytes_raw()
    )
    if key is None:
        return None
    try:
        return ChaCha20Poly1305(key).decrypt(_box_nonce(holder), message.box, deal_hash)
    except InvalidTag:
        return None


def read_grid(
    chain_id: bytes, header: DealHeader, n: int, published: Sequence[int], grid: bytes
) -> bytes | str:
    """Verify published shares and the other shares' hashes against the root in `header`.

    A grid has one cell of 32 bytes for each secret and holder, holder by holder. A cell holds the
    share itself if the holder is in `published`, and otherwise the share's leaf. Rebuilding all
    trees from a grid takes fewer bytes than sending Merkle paths.

    Returns:
        The concatenated roots of all secrets, or an error message.
    """
    size = batch_size(header.batch) * DIGEST_BYTES
    if len(grid) != n * size:
        return f"{len(grid)} bytes of published shares for {n} holders"
    columns: list[Row] = [
        split_digests(grid[offset : offset + size]) for offset in range(0, len(grid), size)
    ]
    scheme = LeafScheme.of(chain_id, header.epoch, header.dealer, header.batch)
    for j in published:
        if not all(is_field_element(share) for share in columns[j]):
            return f"a published share of holder {j} is not a field element"
    for j in published:
        columns[j] = scheme.leaves(j, columns[j])
    roots = MerkleBatch(columns).roots()
    if deal_tree(roots).root() != header.root:
        return "published shares do not match the dealing"
    return b"".join(roots)


def _expand(purpose: bytes, seed: bytes, size: int) -> bytes:
    """Expand `seed` into `size` pseudorandom bytes with SHAKE256 (FIPS 202)."""
    return shake_256(PROTOCOL_NAME + b"/deal/" + purpose + b"\0" + seed).digest(size)


def _box_key(
    secret: X25519PrivateKey, peer: bytes, ephemeral: bytes, recipient: bytes
) -> bytes | None:
    try:
        shared_secret = secret.exchange(X25519PublicKey.from_public_bytes(peer))
    except ValueError:
        return None  # the peer's key has small order
    info = PROTOCOL_NAME + b"/deal/box\0" + ephemeral + recipient
    return HKDF(SHA256(), 32, None, info).derive(shared_secret)
