"""Epoch change proofs, which show that one validator set certified the next (PROTOCOL 13.2).

Third-party verifiers and nodes in state sync follow the same chain of proofs from epoch to epoch.
Both also use the Merkle leaf proofs defined here (PROTOCOL 4).
"""

from collections.abc import Iterable, Sequence
from typing import Annotated, Any

import msgspec

from consensus.crypto.merkle import MerkleTree, root_from_proof, verify_proof
from consensus.crypto.signing import Verify
from consensus.encoding import Bytes32, DecodeError, Record, Uint, decode_as, encode
from consensus.light_client import (
    FinalHeader,
    TrustedEpoch,
    check_final,
    trust_next,
)
from consensus.protocol.messages import (
    Bitmap,
    BlockFlag,
    Certificate,
    Header,
    Signature,
    VoteKind,
    block_hash,
)
from node.game.receipts import BlockResult
from node.replica.state import ChainState, StateRoots, receipt_leaves, state_roots

PATH_MAX = 24

Path = Annotated[tuple[Bytes32, ...], msgspec.Meta(max_length=PATH_MAX)]


class Leaf(Record, frozen=True):
    """A Merkle leaf with its inclusion proof: the tree size, the leaf's index and its path."""

    count: Uint
    index: Uint
    content: bytes
    path: Path

    def is_in_tree(self, root: bytes) -> bool:
        """Return True if the Merkle path proves that this leaf is in the tree with this root."""
        return verify_proof(root, self.count, self.index, self.content, self.path)


class MemberLeaves(Record, frozen=True):
    """Proves that some member records are part of a block's state.

    `root` is the root of the members tree. `others` are the remaining inputs of the state root: the
    digest of the chain leaf and the roots of the accounts, sessions and beacon trees.
    """

    root: Bytes32
    others: tuple[Bytes32, Bytes32, Bytes32, Bytes32]
    leaves: tuple[Leaf, ...]

    def validate(self, header: Header) -> str:
        """Check that the member records are in the header's state. Return an error or ""."""
        chain, *others = self.others
        if StateRoots(chain, self.root, *others).root() != header.state_root:
            return f"the members root does not match the state root of block {header.height}"
        if not all(leaf.is_in_tree(self.root) for leaf in self.leaves):
            return f"a member record is not in the state of block {header.height}"
        return ""


class _HeaderFields(Record, frozen=True):
    """The fields that a verifier cannot derive for any header."""

    view: Uint
    height: Uint
    time_ms: Uint
    parent_view: Uint
    parent_hash: Bytes32
    body_hash: Bytes32


def _header_fields(source: Header | _HeaderFields) -> dict[str, Any]:
    return {name: getattr(source, name) for name in _HeaderFields.__struct_fields__}


class Tail(_HeaderFields, frozen=True):
    """The header of an empty block after an epoch's last block, without the derivable fields.

    Such a "tail block" exists only to make the epoch's last block final. The fields that are left
    out here follow from the header of that last block.
    """


class EpochChange(_HeaderFields, frozen=True):
    """Proves that an epoch's validators finalized its last block and chose their successors.

    The proof contains that block's header, without the fields that a verifier can derive: the chain
    id, epoch, leader and receipts root. The next validators' keys are the last leaf of the receipts
    tree, so the verifier computes that root from the keys and their Merkle path.

    The proof also contains the signatures that finalized the block. They may be for an empty
    descendant of the block, which `tail` then describes. Any altered byte yields a header that the
    validators did not sign.
    """

    state_root: Bytes32
    validator_keys: tuple[Bytes32, ...]
    receipt_count: Uint
    path: Path
    tail: Annotated[tuple[Tail, ...], msgspec.Meta(max_length=1)]
    signers: Bitmap
    signatures: tuple[Signature, ...]

    def seal(self, trusted: TrustedEpoch) -> FinalHeader:
        """Rebuild the header of the epoch's last block and its finality proof, unverified.

        Raises:
            DecodeError: The Merkle path does not have the right shape for the receipts tree.
        """
        root = root_from_proof(
            self.receipt_count, self.receipt_count - 1, encode(self.validator_keys), self.path
        )
        if root is None:
            raise DecodeError("invalid Merkle path from the validator keys to the receipts root")
        header = Header(
            version=1,
            chain_id=trusted.chain_id,
            epoch=trusted.epoch,
            **_header_fields(self),
            proposer=trusted.validators.leader(self.view),
            flags=BlockFlag.SEAL,
            state_root=self.state_root,
            receipts_root=root,
        )
        headers = [encode(header)]
        for tail in self.tail:
            header = msgspec.structs.replace(
                header,
                **_header_fields(tail),
                proposer=trusted.validators.leader(tail.view),
                flags=BlockFlag.TAIL,
                receipts_root=block_hash(headers[0]),
            )
            headers.append(encode(header))
        certificate = Certificate(
            VoteKind.FINALIZE,
            trusted.epoch,
            header.view,
            block_hash(headers[-1]),
            self.signers,
            self.signatures,
        )
        seal, *path = headers
        return FinalHeader(seal, tuple(path), encode(certificate))


def leaves_of(leaves: Sequence[bytes], indices: Iterable[int]) -> tuple[Leaf, ...]:
    """Return the leaves at `indices` with their Merkle inclusion proofs."""
    tree = MerkleTree(leaves)
    return tuple(Leaf(len(leaves), index, leaves[index], tree.proof(index)) for index in indices)


def leaf_of(leaves: Sequence[bytes], index: int) -> Leaf:
    """Return the leaf at `index` with its Merkle inclusion proof."""
    return leaves_of(leaves, (index,))[0]


def member_leaves(state: ChainState, indices: Sequence[int]) -> MemberLeaves:
    """Return the member records at `indices`, with proofs that they are part of `state`."""
    roots = state_roots(state.position, state.closed, state.game, state.membership, state.beacon)
    others = roots.chain, roots.accounts, roots.sessions, roots.beacon
    return MemberLeaves(roots.members, others, leaves_of(state.membership.leaves(), indices))


def build_epoch_change(result: BlockResult, seal: FinalHeader) -> EpochChange:
    """Build an epoch change proof from the result and finality proof of an epoch's last block."""
    header, leaves = decode_as(seal.header, Header), receipt_leaves(result)
    tails = [decode_as(data, Header) for data in seal.path]
    certificate = decode_as(seal.certificate, Certificate)
    return EpochChange(
        **_header_fields(header),
        state_root=header.state_root,
        validator_keys=result.voters,
        receipt_count=len(leaves),
        path=MerkleTree(leaves).proof(len(leaves) - 1),
        tail=tuple(Tail(**_header_fields(tail)) for tail in tails),
        signers=certificate.signers,
        signatures=certificate.signatures,
    )


def verify_epoch_change(
    trusted: TrustedEpoch, change: EpochChange, verify: Verify
) -> tuple[TrustedEpoch, FinalHeader] | str:
    """Verify a proof that the `trusted` epoch's validators ended it and chose their successors.

    Returns:
        The next epoch, which can now be trusted, and the finality proof of the ended epoch's last
        block. If the proof is invalid, an error message.
    """
    try:
        seal = change.seal(trusted)
    except DecodeError as error:
        return f"invalid seal of epoch {trusted.epoch}: {error}"
    header = check_final(trusted, seal, verify)
    if isinstance(header, str):
        return f"invalid seal of epoch {trusted.epoch}: {header}"
    next_epoch = trust_next(trusted, seal.header, change.validator_keys)
    if isinstance(next_epoch, str):
        return f"invalid validator set for epoch {trusted.epoch + 1}: {next_epoch}"
    return next_epoch, seal
