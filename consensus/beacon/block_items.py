"""The beacon's block items and their validation (PROTOCOL 11.3, 11.6).

A deal certificate proves that a dealing's secrets can be reconstructed. A settle item opens the
secrets of one roll. Both are self-contained: validity depends only on the item, the validator set
and the dealings on the chain, never on which messages a node received. Results are therefore cached
and reused for proposing, voting and replaying.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Annotated

import msgspec

from consensus.crypto.merkle import MerkleTree, verify_proof
from consensus.crypto.shamir import ELEMENT_BYTES, recover
from consensus.crypto.signing import Domain, Verify, parse_envelope, signed_bytes, verify_envelope
from consensus.encoding import (
    DIGEST_BYTES,
    Bytes32,
    DecodeError,
    Digest,
    Record,
    Uint,
    decode_as,
    digest,
    encode,
)
from consensus.protocol.messages import Bitmap, Signature
from consensus.protocol.validators import VALIDATORS_MAX, Validators, parse_bitmap
from consensus.vss.dealing import (
    BATCH,
    OUTER_PATH_LENGTH,
    DealHeader,
    Holder,
    LeafScheme,
    ack_payload,
    batch_size,
    is_field_element,
    read_grid,
    split_digests,
)

DEAL_BYTES_MAX = 256
"""Maximum size of a signed deal header."""
GRID_BYTES_MAX = VALIDATORS_MAX * BATCH * DIGEST_BYTES
VALIDATION_CACHE_SIZE = 512
"""Maximum number of entries in each of the beacon's caches of validation results.

That is enough for the certificates of two batches of secrets from each dealer, or for the secrets
of all rolls that the blocks of one or two views settle.
"""
CERTIFICATE_KIND, SETTLE_KIND = 1, 2


class DealCertificate(Record, frozen=True):
    """Proof, for inclusion in a block, that a dealer has distributed a batch of secrets.

    It has the batch's signed header (`deal`), and signatures with which a quorum of validators
    acknowledged their shares. It can also publish the shares of validators that did not
    acknowledge.
    """

    kind: Annotated[int, msgspec.Meta(ge=CERTIFICATE_KIND, le=CERTIFICATE_KIND)]
    deal: Annotated[bytes, msgspec.Meta(max_length=DEAL_BYTES_MAX)]
    ackers: Bitmap
    signatures: Annotated[tuple[Signature, ...], msgspec.Meta(max_length=VALIDATORS_MAX)]
    published: Bitmap
    grid: Annotated[bytes, msgspec.Meta(max_length=GRID_BYTES_MAX)]


class SecretPosition(Record, frozen=True):
    """Identifies one secret by its dealer, batch number and index within the batch."""

    dealer: Holder
    batch: Uint
    index: Annotated[int, msgspec.Meta(ge=0, lt=BATCH)]


class Opening(Record, frozen=True):
    """The proof of one secret's value: the t shares that reconstruct it, and a Merkle path.

    Each secret has a Merkle root over all its shares, and `path` leads from that root to the root
    of the dealer's batch. `fault` is empty for a correctly shared secret. If the dealt shares are
    not on one polynomial of degree t - 1, `fault` holds the secret's committed root followed by
    each share's path to that root.
    """

    holders: Bitmap
    shares: Annotated[bytes, msgspec.Meta(max_length=VALIDATORS_MAX * ELEMENT_BYTES)]
    path: Annotated[
        bytes,
        msgspec.Meta(
            min_length=OUTER_PATH_LENGTH * DIGEST_BYTES, max_length=OUTER_PATH_LENGTH * DIGEST_BYTES
        ),
    ]
    fault: Annotated[
        tuple[Annotated[bytes, msgspec.Meta(max_length=7 * DIGEST_BYTES)], ...],
        msgspec.Meta(max_length=VALIDATORS_MAX + 1),
    ] = ()


class Settle(Record, frozen=True):
    """The block item that settles a roll: it proves each secret behind the roll, in order."""

    kind: Annotated[int, msgspec.Meta(ge=SETTLE_KIND, le=SETTLE_KIND)]
    roll: Uint
    openings: Annotated[tuple[Opening, ...], msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX)]


class OpenedSecret(Record, frozen=True):
    """One reconstructed secret, identified by its dealer, its batch and its index in that batch.

    `secret` is empty if the dealing was invalid.
    """

    dealer: Holder
    batch: Uint
    index: Annotated[int, msgspec.Meta(ge=0, lt=BATCH)]
    secret: Annotated[bytes, msgspec.Meta(max_length=ELEMENT_BYTES)]


class RollProof(Record, frozen=True):
    """The data that is hashed to produce a roll's random seed."""

    chain_id: Bytes32
    epoch: Uint
    roll: Uint
    close_hash: Bytes32
    secrets: Annotated[
        tuple[OpenedSecret, ...], msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX)
    ]


def recompute_seed(proof: bytes) -> bytes:
    """Return the seed of a roll from its encoded `RollProof`.

    To check it independently, compute SHA-256 over the byte 4, the ASCII text "roll" and the proof.

    Raises:
        DecodeError: `proof` is not an encoded `RollProof`.
    """
    decode_as(proof, RollProof)
    return digest("roll", proof)


class PublishedShares(Record, frozen=True):
    """Secret shares that are published on the chain because their holders did not acknowledge them.

    `holders` lists those holders. `grid`, copied from the dealer's certificate, has their shares
    and the hashes of all other holders' shares. `roots` has the concatenated Merkle roots of all
    the secrets. The roots could be recomputed from `grid`, but are stored because a holder without
    shares needs one for every roll. All fields are empty if every holder acknowledged.
    """

    holders: tuple[Holder, ...]
    roots: bytes
    grid: bytes

    def cell(self, holder: int, index: int) -> bytes:
        """Return `holder`'s share of secret `index` if published, otherwise the share's hash."""
        offset = holder * len(self.roots) + index * DIGEST_BYTES
        return self.grid[offset : offset + DIGEST_BYTES]

    def path(self, scheme: LeafScheme, holder: int, index: int) -> tuple[Digest, ...]:
        """Return the Merkle path from `holder`'s share to the root of secret `index`."""
        row = [self.cell(j, index) for j in range(len(self.grid) // len(self.roots))]
        for j in self.holders:
            row[j] = scheme.leaf(index, j, row[j])
        return MerkleTree(row).proof(holder)


NOTHING_PUBLISHED = PublishedShares((), b"", b"")


class CertifiedDealing(msgspec.Struct, frozen=True):
    """One dealer's batch of secrets, as the replicated state stores it once it is certified."""

    batch: int
    root: bytes
    published: PublishedShares

    @property
    def size(self) -> int:
        """The number of secrets in the batch."""
        return batch_size(self.batch)


class VerifiedDealCertificate(msgspec.Struct, frozen=True):
    """The result of verifying a deal certificate: the dealer and its batch of secrets."""

    dealer: int
    dealing: CertifiedDealing


class KnownSecret(msgspec.Struct, frozen=True):
    """A secret that this node reconstructed and verified, with its shares and Merkle path."""

    secret: bytes
    shares: tuple[bytes, ...]
    path: bytes


# Not a Struct, because the constructor must not accept the derived fields.
@dataclass(frozen=True, slots=True)
class BeaconContext:
    """The beacon's parameters for one epoch, with caches of validation results."""

    chain_id: bytes
    epoch: int
    validators: Validators
    verify: Verify
    t: int = field(init=False)
    """Number of shares needed to reconstruct a secret.

    It equals the quorum size (3 of 4, 11 of 16), so predicting a roll takes a coalition that could
    also forge a certificate.
    """
    published_max: int = field(init=False)
    """Maximum number of validators whose secret shares a deal certificate may make public.

    Even with those shares, f Byzantine validators are one share short of the t shares that
    reconstruct a secret.
    """
    _certificates: dict[Digest, VerifiedDealCertificate | str] = field(init=False, repr=False)
    _secrets: dict[tuple[bytes, int], KnownSecret] = field(init=False, repr=False)

    def __post_init__(self) -> None:
        """Compute the threshold `t`, and the most shares of a secret that a dealer may publish."""
        object.__setattr__(self, "t", self.validators.q)
        object.__setattr__(self, "published_max", self.validators.q - self.validators.f - 1)
        object.__setattr__(self, "_certificates", {})
        object.__setattr__(self, "_secrets", {})

    def leaf_scheme(self, dealer: int, batch: int) -> LeafScheme:
        """Return the scheme for hashing the shares of one batch of secrets into Merkle leaves."""
        return LeafScheme.of(self.chain_id, self.epoch, dealer, batch)

    def check_deal(self, deal: bytes) -> DealHeader | str:
        """Parse and verify the signed header of a batch of secrets. Return it or an error."""
        header = read_deal(deal)
        if isinstance(header, str):
            return header
        if header.epoch != self.epoch:
            return f"dealing is for epoch {header.epoch}, expected epoch {self.epoch}"
        if header.dealer >= self.validators.n:
            return (
                f"dealing names dealer {header.dealer}, but there are {self.validators.n} "
                "validators"
            )
        key = self.validators.keys[header.dealer]
        if not verify_envelope(self.verify, key, Domain.DEAL, self.chain_id, parse_envelope(deal)):
            return "the dealer's signature is invalid"
        return header

    def check_ack(self, header: DealHeader, holder: int, signature: bytes) -> bool:
        """Return True if `signature` is `holder`'s receipt for its shares of this dealing."""
        kid, key = self.validators.kids[holder], self.validators.keys[holder]
        message = signed_bytes(kid, Domain.ACK, self.chain_id, ack_payload(header))
        return self.verify(key, message, signature)

    def check_certificate(self, item: bytes) -> VerifiedDealCertificate | str:
        """Verify an encoded deal certificate. Return its dealing or an error message.

        A deal certificate proves that enough shares of a dealing (one dealer's batch of secrets)
        are available to reconstruct the secrets.
        """
        item_hash = digest("item", item)
        result = self._certificates.get(item_hash)
        if result is None:
            result = _check_certificate(self, item)
            _cache_result(self._certificates, item_hash, result)
        return result

    def known_secret(self, root: bytes, index: int) -> KnownSecret | None:
        """Return the cached secret `index` of the batch with this Merkle root, if any."""
        return self._secrets.get((root, index))

    def cache_secret(self, root: bytes, index: int, cached: KnownSecret) -> None:
        """Cache a secret that has been reconstructed and verified."""
        _cache_result(self._secrets, (root, index), cached)


def read_deal(deal: bytes) -> DealHeader | str:
    """Parse the signed header of a batch of secrets, unverified, or return an error."""
    try:
        return decode_as(parse_envelope(deal).payload, DealHeader)
    except DecodeError as error:
        return f"a deal header is malformed: {error}"


def _cache_result[K, V](cache: dict[K, V], key: K, result: V) -> None:
    cache[key] = result
    if len(cache) > VALIDATION_CACHE_SIZE:
        del cache[next(iter(cache))]


def _check_certificate(context: BeaconContext, item: bytes) -> VerifiedDealCertificate | str:
    try:
        certificate = decode_as(item, DealCertificate)
    except DecodeError as error:
        return f"a deal certificate is malformed: {error}"
    validators = context.validators
    header = context.check_deal(certificate.deal)
    if isinstance(header, str):
        return header
    ackers = parse_bitmap(certificate.ackers, validators.n)
    published = parse_bitmap(certificate.published, validators.n)
    if ackers is None or published is None:
        return "a deal certificate's bitmaps do not match the validator set"
    if problem := check_counts(context, ackers, published):
        return problem
    if len(certificate.signatures) != len(ackers):
        return f"{len(certificate.signatures)} signatures for {len(ackers)} acknowledging holders"
    for holder, signature in zip(ackers, certificate.signatures, strict=True):
        if not context.check_ack(header, holder, signature):
            return f"the ack of holder {holder} is invalid"
    if not published:
        if certificate.grid:
            return "a grid is present, but no holder's shares are published"
        return VerifiedDealCertificate(
            header.dealer, CertifiedDealing(header.batch, header.root, NOTHING_PUBLISHED)
        )
    roots = read_grid(context.chain_id, header, validators.n, published, certificate.grid)
    if isinstance(roots, str):
        return roots
    published_shares = PublishedShares(published, roots, certificate.grid)
    return VerifiedDealCertificate(
        header.dealer, CertifiedDealing(header.batch, header.root, published_shares)
    )


def check_counts(
    context: BeaconContext, ackers: Sequence[int], published: Sequence[int]
) -> str | None:
    """Check that a deal certificate has enough acknowledgements, and publishes few shares.

    `ackers` are the validators that acknowledged their secret shares. `published` are those whose
    shares the certificate makes public. It takes t shares to reconstruct a secret.

    Liveness: up to f acknowledgements may be false, so the other acknowledgements and the published
    shares must together reach t. Secrecy: the published shares and those of f Byzantine validators
    must together stay below t.

    Returns:
        An error message, or None if the numbers are valid.
    """
    f, q = context.validators.f, context.validators.q
    if len(ackers) < q:
        return f"{len(ackers)} acks; {q} are needed"
    if not set(ackers).isdisjoint(published):
        return "shares are published for a holder that acknowledged them"
    if len(published) > context.published_max:
        return f"shares of {len(published)} holders are published; at most {context.published_max}"
    if len(ackers) - f + len(published) < context.t:
        return (
            f"{len(ackers)} acks and {len(published)} published; "
            f"{context.t + f} together are needed"
        )
    return None


def check_opening(
    context: BeaconContext, position: SecretPosition, deal_root: bytes, opening: Opening
) -> tuple[bytes, None] | tuple[None, str]:
    """Verify the shares that reveal one secret against the Merkle root of its batch.

    Returns:
        (secret, None) if the opening is valid, or (None, error message). The secret is b"" if the
        opening proves that the dealer's shares were inconsistent.
    """
    dealer, index = position.dealer, position.index
    holders = parse_bitmap(opening.holders, context.validators.n)
    if holders is None or len(holders) != context.t:
        return None, f"an opening must have exactly {context.t} holders"
    shares = split_digests(opening.shares)
    if len(opening.shares) != len(holders) * ELEMENT_BYTES:
        return None, f"{len(opening.shares)} bytes of shares for {len(holders)} holders"
    if not all(map(is_field_element, shares)):
        return None, "a share is not a field element"
    cached = context.known_secret(deal_root, index)
    if (
        cached is not None
        and cached.path == opening.path
        and not opening.fault
        and all(cached.shares[j] == share for j, share in zip(holders, shares, strict=True))
    ):
        return cached.secret, None
    n = context.validators.n
    scheme = context.leaf_scheme(dealer, position.batch)
    secret, all_shares, root = recover_root(scheme, index, n, holders, shares)
    path = split_digests(opening.path)
    if not opening.fault:
        if not verify_proof(deal_root, BATCH, index, root, path):
            return None, f"the shares of dealer {dealer} do not open its dealing"
        context.cache_secret(deal_root, index, KnownSecret(secret, all_shares, opening.path))
        return secret, None
    committed, *paths = opening.fault
    if len(paths) != len(holders):
        return None, f"{len(paths)} paths for {len(holders)} shares"
    if not verify_proof(deal_root, BATCH, index, committed, path):
        return None, f"dealer {dealer} did not commit to the root in the opening"
    if committed == root:
        return None, f"the opening accuses dealer {dealer}, but the dealing is valid"
    for j, share, inner in zip(holders, shares, paths, strict=True):
        if len(inner) % DIGEST_BYTES or not verify_proof(
            committed, n, j, scheme.leaf(index, j, share), split_digests(inner)
        ):
            return None, f"a share of holder {j} is not in the dealing of dealer {dealer}"
    return b"", None


def recover_root(
    scheme: LeafScheme, index: int, n: int, holders: tuple[int, ...], shares: Sequence[bytes]
) -> tuple[bytes, tuple[bytes, ...], Digest]:
    """Reconstruct secret `index` of a batch from the `shares` of a threshold of `holders`.

    Return the secret, the shares of all `n` holders, and the Merkle root over those shares.
    """
    secret, values = recover(holders, [int.from_bytes(share, "big") for share in shares], n)
    all_shares = tuple([value.to_bytes(ELEMENT_BYTES, "big") for value in values])
    return secret.to_bytes(ELEMENT_BYTES, "big"), all_shares, scheme.root(index, all_shares)


def encode_settle(roll: int, openings: Sequence[Opening]) -> bytes:
    """Return the encoded system item that settles `roll` by proving its secrets."""
    return encode(Settle(SETTLE_KIND, roll, tuple(openings)))
