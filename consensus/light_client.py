"""Light client: verify finality and validator changes from proofs alone (PROTOCOL 9, 13).

The chain id commits to the validators of epoch 0. Each later epoch is proven by the previous one: a
quorum finalizes the seal (the last block of the epoch), and the state of the seal lists the next
validators. A header is final if a quorum of its own epoch finalized it or one of its descendants.
Verification does not rely on a clock, on a majority of responding peers, or on part of an older
validator set.
"""

from collections.abc import Sequence
from typing import Annotated

import msgspec

from consensus.crypto.signing import PublicKey, Verify, is_acceptable_key, key_id
from consensus.encoding import DecodeError, Digest, Record, decode_as
from consensus.protocol.messages import (
    NO_DIGEST,
    BlockFlag,
    BlockHash,
    Body,
    Certificate,
    CertificateBytes,
    Header,
    VoteKind,
    block_hash,
    justified_views,
)
from consensus.protocol.validators import VALIDATORS_MAX, Validators
from consensus.simplex.chain import genesis
from consensus.simplex.votes import Tally, VoteVerifier

HEADER_BYTES_MAX = 1024
PATH_MAX = 4_096
"""Maximum number of descendant headers in the proof that a block is final.

The headers link the block to a descendant that has a finalization certificate. At a busy table, a
proof needs at most one.
"""

HeaderBytes = Annotated[bytes, msgspec.Meta(max_length=HEADER_BYTES_MAX)]


class FinalHeader(Record, frozen=True):
    """A block header with a proof that it is final.

    `path` lists the headers of the block's descendants in order, and `certificate` finalizes the
    last of them. `path` is empty if the certificate finalizes the block itself.

    The last block of an epoch may be finalized through a chain of empty blocks. `path` then lists
    only the empty block that `certificate` finalizes, because that block's header names the epoch's
    last block directly.
    """

    header: HeaderBytes
    path: Annotated[tuple[HeaderBytes, ...], msgspec.Meta(max_length=PATH_MAX)]
    certificate: CertificateBytes


class TrustedEpoch(msgspec.Struct, frozen=True):
    """An epoch with a verified validator set, and the finalized block at which it starts."""

    chain_id: bytes
    epoch: int
    validators: Validators
    height: int
    hash: BlockHash

    def vote_verifier(self, verify: Verify) -> VoteVerifier:
        """Return a verifier for the votes of this epoch."""
        return VoteVerifier(self.validators, self.chain_id, self.epoch, verify)


def validators_of(keys: Sequence[bytes], leader_seed: bytes) -> Validators | str:
    """Return the validator set with these public keys, or an error message."""
    if not 1 <= len(keys) <= VALIDATORS_MAX:
        return f"{len(keys)} validators; an epoch must have 1 to {VALIDATORS_MAX}"
    if list(keys) != sorted(keys) or len({key_id(key) for key in keys}) != len(keys):
        return "the validators are not sorted by key, or two share a key id"
    if not all(map(is_acceptable_key, keys)):
        return "a validator's key is not an acceptable Ed25519 key"
    return Validators(tuple(map(PublicKey, keys)), Digest(leader_seed))


def trust_genesis(chain_id: bytes, keys: Sequence[bytes], height: int = 0) -> TrustedEpoch | str:
    """Return epoch 0 of a chain, or an error message if the keys are invalid.

    The caller must take `keys`, and the `height` before the first block, from the genesis
    descriptor whose hash is `chain_id`.
    """
    validators = validators_of(keys, chain_id)
    if isinstance(validators, str):
        return validators
    return TrustedEpoch(chain_id, 0, validators, height, genesis(chain_id).hash)


def trust_next(trusted: TrustedEpoch, seal: bytes, keys: Sequence[bytes]) -> TrustedEpoch | str:
    """Return the epoch after the one whose last block is `seal`, or an error message.

    The caller must have verified that the header `seal` is final, and must take `keys` from the
    state that this header commits to.
    """
    header = decode_as(seal, Header)
    if header.flags != BlockFlag.SEAL:
        return f"block {header.height} does not seal its epoch"
    seal_hash = block_hash(seal)
    validators = validators_of(keys, seal_hash)
    if isinstance(validators, str):
        return validators
    return TrustedEpoch(trusted.chain_id, trusted.epoch + 1, validators, header.height, seal_hash)


def check_final(
    trusted: TrustedEpoch, proof: FinalHeader, verify: Verify, adopted: bytes = b""
) -> Header | str:
    """Return the header in `proof` if its epoch finalized it, otherwise an error message.

    `adopted` is the hash of a block that the caller accepts as final if it is only notarized.
    """
    target: Header | None = None
    last: Header | None = None
    last_hash = trusted.hash
    for data in (proof.header, *proof.path):
        try:
            header = decode_as(data, Header)
        except DecodeError as error:
            return f"malformed header: {error}"
        if problem := _check_epoch(trusted, header):
            return problem
        if last is not None and (problem := _check_link(last, last_hash, header)):
            return problem
        target, last, last_hash = target or header, header, block_hash(data)
    assert target is not None, "a proof has a header"
    assert last is not None, "a proof has a header"
    if target.flags == BlockFlag.TAIL:
        return f"block {target.height} is a tail block, which is not part of the chain"
    verifier = trusted.vote_verifier(verify)
    kinds = (VoteKind.NOTARIZE, VoteKind.FINALIZE) if last_hash == adopted else (VoteKind.FINALIZE,)
    if problem := check_certificate(verifier, proof.certificate, kinds, last.view, last_hash):
        return f"block {target.height} is not final: {problem}"
    return target


def _check_epoch(trusted: TrustedEpoch, header: Header) -> str:
    """Return an error message if `header` cannot belong to the epoch, otherwise ""."""
    if header.chain_id != trusted.chain_id:
        return f"block {header.height} belongs to another table"
    if header.epoch != trusted.epoch:
        return f"block {header.height} belongs to epoch {header.epoch}, not {trusted.epoch}"
    if header.height <= trusted.height:
        return f"block {header.height} is not above the seal at {trusted.height}"
    if header.height == trusted.height + 1 and header.parent_hash != trusted.hash:
        return f"block {header.height} does not extend the block at which its epoch starts"
    return ""


def _check_link(parent: Header, parent_hash: bytes, header: Header) -> str:
    """Return an error message if `header` may not follow `parent` in a proof, otherwise ""."""
    if parent.flags != BlockFlag.PLAIN:
        is_tail = header.flags == BlockFlag.TAIL and header.receipts_root == parent_hash
        return "" if is_tail else f"block {header.height} follows the seal of its epoch"
    if header.parent_hash != parent_hash:
        return f"block {header.height} has a different parent hash"
    if header.height != parent.height + 1 or header.view <= parent.view:
        return f"block {header.height} in view {header.view} cannot follow block {parent.height}"
    return ""


def check_certificate(
    verifier: VoteVerifier, data: bytes, kinds: Sequence[VoteKind], view: int, block_digest: bytes
) -> str:
    """Verify that `data` is a certificate of one of `kinds` for this view and block.

    Every signature is verified, including those beyond the quorum.

    Returns:
        An error message, or "" if the certificate is valid.
    """
    try:
        certificate = decode_as(data, Certificate)
    except DecodeError as error:
        return f"its certificate is malformed: {error}"
    kind = VoteKind(certificate.kind)
    if kind not in kinds:
        return f"its certificate contains {kind.name} votes"
    if (certificate.epoch, certificate.view) != (verifier.epoch, view):
        return (
            f"its certificate is for epoch {certificate.epoch} and view "
            f"{certificate.view}, not {verifier.epoch} and {view}"
        )
    if certificate.digest != block_digest:
        return "its certificate is for another block"
    payload = verifier.payload(kind, view, block_digest)
    if Tally(verifier, view).accept(certificate, payload) is None:
        q, n = verifier.validators.q, verifier.validators.n
        return (
            f"its certificate, with {len(certificate.signatures)} signatures, is not "
            f"signed by {q} of the {n} validators"
        )
    return ""


def check_ancestry(
    trusted: TrustedEpoch, parent: tuple[BlockHash, Header | None], header: Header, body: Body,
    verify: Verify,
) -> str:  # fmt: skip
    """Verify that a block has the right leader, and may extend its parent (PROTOCOL 7, R2).

    The body must hold a certificate for the parent, and nullifications of the views skipped since.
    `parent` is the hash and header of the parent block. The header is None if the parent is the
    block at which the epoch starts.

    Returns:
        An error message, or "" if the block passes.
    """
    parent_hash, parent_header = parent
    if problem := _check_epoch(trusted, header):
        return problem
    if header.parent_hash != parent_hash:
        return f"block {header.height} has a different parent hash"
    view = 0 if parent_header is None else parent_header.view
    if header.parent_view != view or header.view <= view:
        return (
            f"block {header.height} in view {header.view} has the wrong parent view "
            f"{header.parent_view}"
        )
    if header.proposer != trusted.validators.leader(header.view):
        return f"block {header.height} was not proposed by the leader of view {header.view}"
    skipped_views = justified_views(view, header.view)
    if len(body.skips) != len(skipped_views):
        return f"block {header.height} has {len(body.skips)} nullifications for its skipped views"
    verifier = trusted.vote_verifier(verify)
    if parent_header is None:
        if body.parent_cert:
            return (
                f"block {header.height} is the first of its epoch and must not have a parent "
                "certificate"
            )
    elif problem := check_certificate(
        verifier, body.parent_cert, (VoteKind.NOTARIZE, VoteKind.FINALIZE), view, parent_hash
    ):
        return f"the parent of block {header.height}: {problem}"
    for skipped, skip in zip(skipped_views, body.skips, strict=True):
        if problem := check_certificate(verifier, skip, (VoteKind.NULLIFY,), skipped, NO_DIGEST):
            return f"the skipped view {skipped} below block {header.height}: {problem}"
    return ""
