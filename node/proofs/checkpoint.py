"""Checkpoints: the proof of the state from which a game continues at a new table (PROTOCOL 15.6).

A checkpoint needs only a notarized block, because an absent computer may have seen that block as
final. This module does no I/O, apart from logging a bug.
"""

import logging
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Annotated

import msgspec
from msgspec.structs import asdict, replace

from consensus.beacon.state import PENDING_ROLLS_MAX
from consensus.crypto.signing import Verify
from consensus.encoding import DecodeError, Record, decode_as, digest, encode
from consensus.light_client import HeaderBytes, TrustedEpoch, check_certificate
from consensus.protocol.messages import BlockFlag, CertificateBytes, Header, VoteKind, block_hash
from node.game.params import decode_params
from node.proofs.certified_state import certified_state, signed_start
from node.proofs.replay import MissingError, RefutedError, prove_epochs, read_table_params
from node.replica.carry import carry, settle_rolls
from node.replica.epoch_change import EpochChange
from node.replica.genesis import MEMBERS_MAX, ORIGINS_MAX, Descriptor, Origin, start_hash
from node.replica.replica import Replica
from node.replica.state import (
    BlockPosition,
    ChainContext,
    ChainState,
    encode_snapshot,
)
from node.storage.table_file import Table

log = logging.getLogger(__name__)


class CheckpointProof(Record, frozen=True):
    """A checkpoint as it is stored and sent.

    Attributes:
        descriptor: The descriptor of the table that has stopped.
        accepts: Its founders' signatures.
        epochs: The encoded epoch change proof of each of its completed epochs.
        header: A notarized block of the last epoch, or empty for the start of that epoch.
        certificate: The notarization or finalization of that block.
        snapshot: The state after that block. At the start of the table, it is `Table.start`.
        settlements: The block items that settle pending rolls of that state.
    """

    descriptor: Descriptor
    accepts: tuple[bytes, ...]
    epochs: tuple[bytes, ...]
    header: HeaderBytes
    certificate: CertificateBytes
    snapshot: bytes
    settlements: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=PENDING_ROLLS_MAX)] = ()


class SignedCheckpoint(msgspec.Struct, frozen=True, kw_only=True):
    """A `CheckpointProof` whose signatures are verified.

    Attributes:
        proof: The proof, with only its valid settlements.
        chain_id: The id of the table that has stopped.
        seals: The hash of the last block of each completed epoch.
        view: The block's view, or 0 at the start of an epoch.
        block: The block's hash.
        position: The position of the state after the block.
        is_sole: The last epoch has only one validator.
    """

    proof: CheckpointProof
    chain_id: bytes
    seals: tuple[bytes, ...]
    view: int
    block: bytes
    position: BlockPosition
    is_sole: bool

    @staticmethod
    def of(
        proof: CheckpointProof, epochs: Sequence[TrustedEpoch], position: BlockPosition
    ) -> SignedCheckpoint:
        """Describe a proof, given its verified epochs."""
        return SignedCheckpoint(
            proof=proof,
            chain_id=epochs[0].chain_id,
            seals=tuple(epoch.hash for epoch in epochs[1:]),
            view=decode_as(proof.header, Header).view if proof.header else 0,
            block=block_hash(proof.header) if proof.header else epochs[-1].hash,
            position=position,
            is_sole=epochs[-1].validators.n == 1,
        )

    def is_after(self, header: bytes) -> bool:
        """Return True if a block has a lower view. With a finalization, it is then an ancestor."""
        block = decode_as(header, Header)
        return (block.epoch, block.view) < (len(self.seals), self.view)

    def continued(self, draft: Descriptor, names: Sequence[str], start: bytes) -> Descriptor:
        """Return `draft` with the fields that tie it to this block.

        `names` is the value of `Origin.validators`, and `start` is that of `Descriptor.start`.
        """
        earlier = self.proof.descriptor
        origin = Origin(self.chain_id, self.position.height, self.block, tuple(names))
        return replace(
            draft, version=earlier.version, group=earlier.group, keeps_stacks=earlier.keeps_stacks,
            people=earlier.people, continues=earlier.continues or self.chain_id,
            origins=(*earlier.origins, origin)[-ORIGINS_MAX:], start=start,
        )  # fmt: skip


class Checkpoint(SignedCheckpoint, frozen=True, kw_only=True):
    """A verified `CheckpointProof`.

    Attributes:
        state: The state after the block.
        settled: `state` after the settlements, as `settle_rolls` returns it.
    """

    state: ChainState
    settled: ChainState

    @property
    def id(self) -> bytes:
        """A hash that is equal for checkpoints of one block with the same rolls still pending."""
        return digest("checkpoint", encode((self.block, tuple(self.settled.closed))))

    def with_settlements(self, items: Iterable[bytes]) -> Checkpoint:
        """Return the checkpoint with those of `items` added that settle a pending roll."""
        settled, used = settle_rolls(self.state, self.block, (*self.proof.settlements, *items))
        proof = replace(self.proof, settlements=tuple(used.values()))
        return replace(self, proof=proof, settled=settled)

    def merge(self, other: Checkpoint) -> Checkpoint:
        """Return the checkpoint with the higher epoch and view, with the settlements of both.

        A notarized block extends every final block of a lower view. `other` loses if it contradicts
        one of these seals, because the validators of an earlier epoch can sign any other history.
        Raises `RefutedError` if the rolls of a forged state cannot be settled.
        """
        extends = other.chain_id == self.chain_id and other.seals[: len(self.seals)] == self.seals
        with _refuting():
            if extends and (len(other.seals), other.view) > (len(self.seals), self.view):
                return other.with_settlements(self.proof.settlements)
            return self.with_settlements(other.proof.settlements)

    def successor(self, draft: Descriptor) -> tuple[Descriptor, ChainState]:
        """Return `draft` as the descriptor of a table that continues from here, and its start.

        Raises:
            RefutedError: The founders or the rules of `draft` do not allow that.
        """
        membership = self.state.membership
        with _refuting():
            params = decode_params(draft.params)
            kept = replace(self.state.game.params, barred=params.barred, hall=params.hall)
            start = carry(self.settled, draft) if params == kept else "the rules have changed"
            if isinstance(start, str):
                raise RefutedError(start)
            snapshot = encode_snapshot(start)
        names = sorted(membership.members[slot].nickname for slot in membership.validator_slots)
        return self.continued(draft, names[:MEMBERS_MAX], start_hash(snapshot)), start

    def complete(self, table: Table) -> Table:
        """Return `table` with its start and this proof of it.

        Raises:
            RefutedError: The table does not continue from this checkpoint.
        """
        descriptor, start = self.successor(table.descriptor)
        if descriptor != table.descriptor:
            raise RefutedError(f"it does not start with the game of block {self.state.height}")
        snapshot = encode_snapshot(start)
        return Table(descriptor, table.accepts, table.addresses, snapshot, encode(self.proof))


def own_checkpoint(table: Table, replica: Replica) -> Checkpoint | None:
    """Return the checkpoint of the newest notarized block that `replica` has executed.

    Returns None if the replica has no certificate of that block, as while it is catching up.
    """
    tip, state = replica.coordinator.tip, replica.notarized
    changes = tuple(replica.epoch_changes)
    epochs = prove_epochs(table, changes, lambda *_: True)
    header = certificate = b""
    if tip.view:
        block, certificate = (
            replica.coordinator.bytes_of(tip.hash),
            replica.coordinator.tip_certificate,
        )
        if block is None or not certificate:
            return None
        header = block[0]
    elif changes:  # The replica has moved the position into the next epoch.
        seal, seed = decode_as(changes[-1], EpochChange), epochs[-2].validators.leader_seed
        position = BlockPosition(seal.height, seal.view, seal.time_ms, BlockFlag.SEAL, seed)
        state = replace(state, position=position)
    snapshot = encode_snapshot(state) if header or changes else table.start
    proof = CheckpointProof(table.descriptor, table.accepts, changes, header, certificate, snapshot)
    checkpoint = _checkpoint(proof, epochs, state)
    return checkpoint.with_settlements(known.settle for known in replica.known_shares())


def verify_checkpoint(data: bytes, verify: Verify) -> Checkpoint:
    """Decode and verify a `CheckpointProof`. Any invalid input raises `RefutedError`.

    It is a `FalseStateError` if the proofs are valid, but the state is not (PROTOCOL 10.1).
    """
    with _refuting():
        proof = decode_as(data, CheckpointProof)
        descriptor = proof.descriptor
        table = Table(descriptor, proof.accepts, ((),) * len(descriptor.members))
        epochs, header = certified_header(proof, verify)
        context = ChainContext(table.chain_id, read_table_params(descriptor)[0], verify)
        if header is None:
            state = signed_start(proof.snapshot, context, table)
        elif proof.header:
            state = certified_state(proof.snapshot, context, header, epochs[-1])
        else:
            next_keys = epochs[-1].validators.keys
            state = certified_state(proof.snapshot, context, header, epochs[-2], next_keys)
        return _checkpoint(proof, epochs, state)


def certified_header(
    proof: CheckpointProof, verify: Verify
) -> tuple[list[TrustedEpoch], Header | None]:
    """Verify a checkpoint's signatures. Return its epochs, and the header over its snapshot.

    The header is None at the start of the table. Raises the errors of `prove_epochs`.
    """
    table = Table(proof.descriptor, proof.accepts, ((),) * len(proof.descriptor.members))
    epochs = prove_epochs(table, proof.epochs, verify)
    if proof.header:
        return epochs, _notarized_header(proof, epochs[-1], verify)
    if not proof.epochs:
        return epochs, None
    seal = decode_as(proof.epochs[-1], EpochChange).seal(epochs[-2])
    return epochs, decode_as(seal.header, Header)


def _notarized_header(proof: CheckpointProof, epoch: TrustedEpoch, verify: Verify) -> Header:
    header, kinds = decode_as(proof.header, Header), (VoteKind.NOTARIZE, VoteKind.FINALIZE)
    if not header.view:
        raise RefutedError("its block has view 0, which stands for the start of an epoch")
    if problem := check_certificate(
        epoch.vote_verifier(verify), proof.certificate, kinds, header.view, block_hash(proof.header)
    ):
        raise RefutedError(f"block {header.height} is not notarized: {problem}")
    return header


def _checkpoint(
    proof: CheckpointProof, epochs: list[TrustedEpoch], state: ChainState
) -> Checkpoint:
    signed = asdict(SignedCheckpoint.of(proof, epochs, state.position))
    return Checkpoint(**signed, state=state, settled=state).with_settlements(())


@contextmanager
def _refuting() -> Iterator[None]:
    """Turn every error into a `RefutedError`. A sole validator can certify any state."""
    try:
        yield
    except RefutedError:
        raise
    except (DecodeError, MissingError) as error:
        raise RefutedError(str(error)) from None
    except Exception:  # A check is missing, but no peer may crash the node.
        log.exception("verifying a checkpoint failed")
        raise RefutedError("a bug in BitCraps; the log has the details") from None
