"""Shared parts of checking a table whose rules this program lacks (PROTOCOL 9.5).

Signatures, the chain, Merkle paths and the dice do not depend on a game's payouts. A check of only
those ends with `PartlyCheckedError`, so that no caller can mistake it for a verification.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import msgspec

from consensus.beacon.block_items import BeaconContext
from consensus.beacon.state import BeaconState
from consensus.crypto.merkle import merkle_root
from consensus.crypto.signing import Verify
from consensus.encoding import DecodeError, decode_as, encode
from consensus.light_client import TrustedEpoch
from consensus.protocol.effects import RollLogged
from node.game.manifest import stand_in_for
from node.game.params import GameParams
from node.game.registry import GAMES, decode_choice, manifest_in
from node.game.rules import GameRules
from node.game.session import next_roll_of
from node.game.versions import NEWEST_RULES
from node.proofs.checkpoint import CheckpointProof, SignedCheckpoint, certified_header
from node.proofs.lineage import SignedMove
from node.proofs.replay import MissingError, RefutedError, read_table_params
from node.replica.descriptor_layouts import LayoutError, decode_any_rules
from node.replica.genesis import Descriptor, start_hash
from node.replica.state import Snapshot, StateRoots, chain_digest
from node.storage.table_file import Table

_GAME_FIELD = GameParams.__struct_fields__.index("rules")


class CheckedMove(SignedMove, frozen=True):
    """A move that was checked without rules, and the rolls that it has settled, by session slot."""

    rolls: Mapping[int, RollLogged]


class Evidence(msgspec.Struct, frozen=True, kw_only=True):
    """What was checked of a proof or a stored game, without its rules.

    `dice` is the result of `dice_rules`. The other fields are as in `VerifiedBundle`.
    """

    table: Table
    epochs: int
    moves: tuple[CheckedMove, ...]
    sole_rolls: Mapping[bytes, int]
    dice: GameRules | None


class PartlyCheckedError(MissingError):
    """Every check that needs no rules has passed. That proves nothing about the payouts."""

    def __init__(self, missing: str, evidence: Evidence) -> None:
        super().__init__(f"{missing}, so the payouts were not recomputed")
        self.evidence = evidence


def missing_rules(descriptor: Descriptor) -> str:
    """Return why this program cannot execute a table, or "" if it can.

    Raises `RefutedError` if the table's parameters are invalid.
    """
    try:
        read_table_params(descriptor)
    except MissingError as error:
        return str(error)
    return ""


def dice_rules(descriptor: Descriptor) -> GameRules | None:
    """Return the default rules of a table's game, or None if this program lacks that game.

    They may pay differently from the table's own rules, but have the same dice (PROTOCOL 11.6).
    A game from a package needs only its manifest.
    """
    try:
        game = decode_as(descriptor.params, list[object])[_GAME_FIELD]
    except DecodeError, IndexError:
        return None
    if not isinstance(game, bytes) or isinstance(choice := decode_choice(game), str):
        return None
    if manifest := manifest_in(game):
        return stand_in_for(manifest)
    rules = GAMES[choice.game].load(b"")
    return None if isinstance(rules, str) else rules


@contextmanager
def reading_layout(version: int) -> Iterator[None]:
    """Keep a newer version's data from being called damaged because its layout has changed."""
    try:
        yield
    except DecodeError:
        if version <= NEWEST_RULES:
            raise
        raise MissingError(f"the data cannot be checked: {LayoutError(version)}") from None


def check_move(descriptor: Descriptor, data: bytes, verify: Verify) -> CheckedMove:
    """Like `verify_move`, but trust the founders that their start follows from the checkpoint.

    Raises:
        RefutedError: The move is invalid.
        DecodeError: It is malformed.
    """
    try:
        return _checked_move(descriptor, data, verify)
    except RefutedError as error:
        raise RefutedError(f"the move in block {descriptor.start_height}: {error}") from None


def _checked_move(descriptor: Descriptor, data: bytes, verify: Verify) -> CheckedMove:
    proof = decode_any_rules(data, CheckpointProof)
    epochs, header = certified_header(proof, verify)
    snapshot = decode_as(proof.snapshot, Snapshot)
    if header is None and start_hash(proof.snapshot) != proof.descriptor.start:
        raise RefutedError("the start is not the one that the founders have signed")
    if header is not None and _root_of(snapshot) != header.state_root:
        raise RefutedError(f"the snapshot is not the state after block {header.height}")
    checkpoint = SignedCheckpoint.of(proof, epochs, snapshot.position)
    names = descriptor.origins[-1].validators if descriptor.origins else ()
    if descriptor != checkpoint.continued(descriptor, names, descriptor.start):
        raise RefutedError("the table does not start with the game of its checkpoint")
    rolls = _settled_rolls(checkpoint, snapshot, epochs[-1], verify)
    return CheckedMove(checkpoint, descriptor, rolls)


def _root_of(snapshot: Snapshot) -> bytes:
    """Return the state root of a snapshot from its leaves, without interpreting them."""
    game = snapshot.game
    return StateRoots(
        chain_digest(encode((snapshot.position, snapshot.closed, game.treasury))),
        merkle_root(snapshot.membership),
        merkle_root(game.accounts),
        merkle_root([leaf for leaf, _ in game.sessions]),
        merkle_root(snapshot.beacon),
    ).root()


def _settled_rolls(
    checkpoint: SignedCheckpoint, snapshot: Snapshot, epoch: TrustedEpoch, verify: Verify
) -> dict[int, RollLogged]:
    context = BeaconContext(epoch.chain_id, epoch.epoch, epoch.validators, verify)
    beacon = BeaconState.from_leaves(context, snapshot.beacon)
    beacon.bind(checkpoint.block)
    sessions, closed, rolls = dict(enumerate(snapshot.game.sessions)), dict(snapshot.closed), {}
    for item in checkpoint.proof.settlements:
        if isinstance(settled := beacon.settle(item), str):
            raise RefutedError(f"the dice: {settled}")
        for slot in closed.get(settled.roll, ()):
            serial, number = next_roll_of(sessions[slot][0] if slot in sessions else b"")
            height = checkpoint.position.height + 1
            rolls[slot] = RollLogged(
                session=serial, number=number, height=height, proof=settled.proof
            )
    return rolls
