"""Evidence for the result of a table, and offline settlement of pending rolls (PROTOCOL 16.4).

The evidence proves the state after one final block: the signed descriptor, the epoch changes, the
block's finality proof and a snapshot. A receiver trusts none of it and recomputes the summary.

If the state has pending rolls, the evidence also lists the known shares of those rolls. Nodes merge
these lists. When they suffice, the roll is settled with the code that a block would have used, so a
closed roll is never voided or rolled again. Shares of any other roll are dropped.

This module does no I/O, apart from logging a bug. A `ProvedState` shares no mutable data with a
running replica, so a worker thread may process it.
"""

import logging
from collections.abc import Callable, Sequence
from typing import Annotated

import msgspec
from msgspec.structs import replace

from consensus.beacon.block_items import BeaconContext
from consensus.beacon.reconstruction import KnownShares, RollReconstruction
from consensus.beacon.state import PENDING_ROLLS_MAX, BeaconState, PendingRoll, SettledRoll
from consensus.crypto.signing import Domain, Verify, parse_envelope, verify_envelope
from consensus.encoding import DecodeError, Record, decode_as, encode
from consensus.light_client import FinalHeader, check_final
from consensus.protocol.effects import Recovered, SealLogged
from consensus.protocol.messages import BlockFlag, Header, block_hash
from consensus.vss.dealing import DealHeader, HeldShares, verify_plaintext
from consensus.vss.reveal import RevealPayload
from node.game.receipts import RollResult
from node.game.registry import missing_package_in
from node.game.session import Phase
from node.proofs.certified_state import certified_state, signed_start
from node.proofs.replay import MissingError, RefutedError, prove_epochs, read_table_params
from node.replica.carry import settle_rolls
from node.replica.genesis import Descriptor
from node.replica.state import (
    BlockPosition,
    ChainContext,
    ChainState,
    encode_snapshot,
)
from node.results.summary import Result, result_at
from node.storage.table_file import Table

log = logging.getLogger(__name__)

WORK_MAX = 1 << 16
"""The limit on the work of verifying a game result that a peer has sent.

A unit of work is one secret share of the dice, or one bet valued under one dice outcome. Without a
limit, the founder of a fake table could sign a state that takes many minutes to evaluate. The limit
allows 16 players with 100 bets each on a roll that is not settled yet.
"""
WORK_PER_MEMBER = 512
"""The limit for each member, if that is more in all. It allows a dozen bets for each."""
_BUG = "a bug in BitCraps; the log has the details"


class ResultEvidence(Record, frozen=True):
    """The proof of a table's result at one final block. `Result.evidence` is its encoding.

    Attributes:
        descriptor: The table descriptor.
        accepts: The founders' signatures of the descriptor.
        epochs: The encoded epoch change proofs of all epochs before the block's own.
        block: The finality proof of the block, or nothing if the table has no final block.
        snapshot: The state after the block, or `Table.start` if there is no block.
        shares: The known secret shares of the dice for rolls that are not yet settled in that
            state.
    """

    descriptor: Descriptor
    accepts: tuple[bytes, ...]
    epochs: tuple[bytes, ...]
    block: Annotated[tuple[FinalHeader, ...], msgspec.Meta(max_length=1)]
    snapshot: bytes
    shares: Annotated[tuple[KnownShares, ...], msgspec.Meta(max_length=PENDING_ROLLS_MAX)]


class ProvedState(msgspec.Struct, frozen=True):
    """A table's state after a final block, with the signed data that proves it.

    Attributes:
        evidence: The proof of `state`. The secret shares of the dice in it are verified only when
            they are used.
        state: The state after the block, which may have rolls that are closed but not settled.
        seals: The hash of the last block of each epoch that has ended, in order.
    """

    evidence: ResultEvidence
    state: ChainState
    seals: tuple[bytes, ...]

    def pending_rolls(self) -> list[PendingRoll]:
        """Return the rolls whose betting has closed but which are not settled, oldest first.

        Each includes the hash of the block that closed its betting.
        """
        return [
            roll
            if roll.close_hash
            else roll.with_close_hash(block_hash(self.evidence.block[0].header))
            for roll in self.state.beacon.pending
        ]

    def with_shares(self, shares: Sequence[KnownShares]) -> ProvedState:
        """Return a copy in which `shares` replace the evidence's secret shares of pending rolls."""
        return replace(self, evidence=replace(self.evidence, shares=tuple(shares)))


def build_evidence(
    table: Table,
    state: ChainState,
    block: FinalHeader | None,
    seals: Sequence[SealLogged],
    shares: Sequence[KnownShares] = (),
) -> bytes:
    """Return an encoded proof of this node's finalized state, so peers can verify its result.

    Args:
        table: The table.
        state: The replica's final state.
        block: The finality proof of the state's block; None before the first block.
        seals: The journal's records of the last block of each completed epoch.
        shares: The secret shares that the replica knows for rolls that are not yet settled.
    """
    seals = sorted(seals, key=lambda seal: seal.epoch)
    epoch, snapshot = 0, table.start
    if block is not None:
        header = decode_as(block.header, Header)
        epoch = header.epoch
        if header.flags == BlockFlag.SEAL:
            # The replica has moved the position into the next epoch. Restore the one in the root.
            seed = seals[epoch - 1].hash if epoch else table.chain_id
            position = BlockPosition(header.height, header.view, header.time_ms, header.flags, seed)
            state = replace(state, position=position)
        snapshot = encode_snapshot(state)
    changes = tuple(seal.step for seal in seals[:epoch])
    blocks = () if block is None else (block,)
    return encode(
        ResultEvidence(table.descriptor, table.accepts, changes, blocks, snapshot, tuple(shares))
    )


def verify_result(result: Result, verify: Verify) -> ProvedState | str:
    """Verify a game's result. Return the table state that it proves, or an error message.

    The result must be for this program's rules version. It consists of a summary and of evidence,
    and the summary must equal the one recomputed from the evidence. The work is limited by the size
    of the evidence and by `WORK_MAX` or `WORK_PER_MEMBER`. No input raises an exception.
    """
    try:
        proved = read_evidence(result.evidence, verify)
        right = replace(result_of(proved), evidence=result.evidence, follows=result.follows)
        if result not in (right, replace(right, restored=())):  # Release 0.6.0 listed none.
            return "the summary does not follow from the evidence"
    except (DecodeError, MissingError, RefutedError) as error:
        return f"invalid evidence: {error}"
    except Exception:  # A check is missing, but no peer may crash the node.
        log.exception("verifying a result failed")
        return _BUG
    return proved


def lacks_package(evidence: bytes) -> bool:
    """Return True if evidence is from a game whose package is not installed in that edition."""
    try:
        return bool(missing_package_in(decode_as(evidence, ResultEvidence).descriptor.params))
    except DecodeError:
        return False


def read_evidence(data: bytes, verify: Verify, *, is_trusted: bool = False) -> ProvedState:
    """Decode and verify the evidence for a table's result, and return the state that it proves.

    The dice shares in the evidence are not verified here.

    Pass `is_trusted=True` for evidence that this node built or has verified before. The signatures
    of votes are then not verified again.

    Raises:
        DecodeError: The evidence is malformed.
        RefutedError: A proof in it is invalid.
        MissingError: This version cannot read the table's rules.
    """
    evidence = decode_as(data, ResultEvidence)
    descriptor = evidence.descriptor
    table = Table(descriptor, evidence.accepts, ((),) * len(descriptor.members))
    verify_votes: Verify = (lambda *_: True) if is_trusted else verify
    epochs = prove_epochs(table, evidence.epochs, verify_votes)
    context = ChainContext(table.chain_id, read_table_params(descriptor)[0], verify)
    if not evidence.block:
        if evidence.epochs:
            raise RefutedError("it has an epoch change, but no block")
        state = signed_start(evidence.snapshot, context, table)
        _limit_work(state)
        return ProvedState(evidence, state, ())
    [block] = evidence.block
    header = check_final(epochs[-1], block, verify_votes)
    if isinstance(header, str):
        raise RefutedError(header)
    state = certified_state(evidence.snapshot, context, header, epochs[-1])
    _limit_work(state)
    seals: list[bytes] = [epoch.hash for epoch in epochs[1:]]
    if header.flags == BlockFlag.SEAL:
        seals.append(block_hash(block.header))
    return ProvedState(evidence, state, tuple(seals))


def _limit_work(state: ChainState) -> None:
    limit = max(WORK_MAX, WORK_PER_MEMBER * len(state.membership.members))
    if (work := _work_of(state)) > limit:
        raise RefutedError(f"the state needs {work} units of work, but the limit is {limit}")


def _work_of(state: ChainState) -> int:
    """Estimate the cost of computing the dice of a state's pending rolls and valuing its bets.

    The unit is one secret share, or one bet under one outcome of the dice.
    """
    secrets = sum(len(roll.positions) for roll in state.beacon.pending)
    work = secrets * len(state.membership.validator_slots)
    for session in filter(None, state.game.sessions):
        bets = sum(len(seat.bets) for seat in session.seats if seat is not None)
        cases = len(session.rules.outcome_weights) if session.phase == Phase.CLOSED else 1
        work += cases * (1 + bets)
    return work


def merge_result(
    proved: ProvedState,
    stored: Result | None,
    identity: bytes,
    load_own_shares: Callable[[], Recovered],
) -> Result | str:
    """Merge a newly verified state of a table with this node's stored result of that table.

    Of the two, the state at the higher block is kept. It may have pending rolls, whose betting has
    closed but whose dice are unknown. These are settled if the secret shares in `proved`, in
    `stored` and in this node's journal together determine the dice.

    Args:
        proved: A state that `verify_result` returned, or this node's own.
        stored: The verified result of the same table that this node has stored, if any.
        identity: This node's identity key.
        load_own_shares: Returns the epoch-ending certificates and secret shares in this node's
            journal. It is called only if a roll is pending and this node is a validator.

    Returns:
        The best result, which equals `stored` if nothing is new. An error message if the two
        results are on different branches, which takes a quorum of cheating validators.
    """
    if stored is not None and stored.evidence:
        verify = proved.state.beacon.context.verify
        known = read_evidence(stored.evidence, verify, is_trusted=True)
        if conflict := find_conflict(proved, known):
            return conflict
        higher = proved if proved.state.height > known.state.height else known
        proved = higher.with_shares((*known.evidence.shares, *proved.evidence.shares))
    try:
        return result_of(proved, _own_shares(proved, identity, load_own_shares))
    except Exception:  # As in `verify_result`. Some states are reached only with more shares.
        log.exception("merging a result failed")
        return _BUG


def find_conflict(proved: ProvedState, known: ProvedState) -> str:
    """Return an error message if two proved states of one table show a fork, otherwise ""."""
    lower, higher = sorted((proved, known), key=lambda entry: entry.state.height)
    if higher.seals[: len(lower.seals)] != lower.seals or (
        lower.state.height == higher.state.height and lower.state.root != higher.state.root
    ):
        return f"block {proved.state.height} conflicts with block {known.state.height}"
    return ""


def _own_shares(
    proved: ProvedState, identity: bytes, load: Callable[[], Recovered]
) -> dict[bytes, HeldShares]:
    """Return this node's secret shares for the unsettled rolls in `proved`.

    The shares come from the journal that `load` returns. They are keyed by the Merkle root of their
    dealing, which is one dealer's batch of shared secrets.
    """
    state = proved.state
    members = state.membership.members
    holders = [members[slot].identity for slot in state.membership.validator_slots]
    if not state.beacon.pending or identity not in holders:
        return {}
    journal, context = load(), state.beacon.context
    # The validators of an earlier epoch could sign another branch that closes any roll they like.
    own_seals = {seal.epoch: seal.hash for seal in journal.seals}
    if any(own_seals.get(epoch) != seal for epoch, seal in enumerate(proved.seals)):
        return {}
    roots = {
        (context.epoch, position.dealer, position.batch): state.beacon.dealing_at(position).root
        for roll in state.beacon.pending
        for position in roll.positions
    }
    own: dict[bytes, HeldShares] = {}
    for record in journal.shares:
        if (root := roots.get((record.epoch, record.dealer, record.batch))) is not None:
            header = DealHeader(record.epoch, record.dealer, record.batch, root)
            held = verify_plaintext(
                context.chain_id, header, holders.index(identity), len(holders), record.shares
            )
            # A Byzantine dealer may have sent shares of another dealing than the certified one.
            if isinstance(held, HeldShares):
                own[root] = held
    return own


def result_of(proved: ProvedState, own: dict[bytes, HeldShares] | None = None) -> Result:
    """Return a table's `Result`, after settling the pending rolls whose dice can be computed.

    A roll is pending if, in the block that `proved` describes, betting has closed but the bets are
    not settled. Computing its dice takes enough secret shares. These come from the evidence in
    `proved` and from `own`, which maps the Merkle root of each batch of dice secrets to this node's
    shares of it. The evidence in the result keeps only the valid shares of pending rolls.
    """
    beacon = proved.state.beacon
    known = proved.evidence.shares
    shares = [_merge_shares(beacon, roll, known, own or {}) for roll in proved.pending_rolls()]
    proved = proved.with_shares(shares)
    state, _ = settle_offline(proved)
    return result_at(proved.evidence.descriptor, state, encode(proved.evidence))


def settle_offline(proved: ProvedState) -> tuple[ChainState, tuple[RollResult, ...]]:
    """Settle a stopped table's pending rolls from the dice secrets in `proved.evidence`.

    Each roll whose secrets are all known is settled as the next block would have done it, oldest
    roll first.

    Returns:
        The resulting state, whose position and roots are still those of the proved block, and the
        results of the rolls.
    """
    state = proved.state
    items = [known.settle for known in proved.evidence.shares if known.settle]
    if not items:
        return state, ()
    settled, _ = settle_rolls(state, block_hash(proved.evidence.block[0].header), items)
    return settled, settled.result.rolls


def _merge_shares(
    beacon: BeaconState,
    roll: PendingRoll,
    shares: Sequence[KnownShares],
    own: dict[bytes, HeldShares],
) -> KnownShares:
    """Combine what several nodes know of the secret shares that determine one roll's dice.

    If an entry of `shares` has a complete proof of the dice (a settle item), return just that.
    Otherwise return the valid shares from all entries, together with this node's `own` shares.
    """
    sources = [known for known in shares if known.close_hash == roll.close_hash]
    if settle := next((k.settle for k in sources if _settles(beacon, roll, k.settle)), b""):
        return KnownShares(roll.close_hash, settle, (), ())
    dealings = [beacon.dealing_at(position) for position in roll.positions]
    held = [own.get(dealing.root) for dealing in dealings]
    reconstruction = RollReconstruction(beacon.context, roll, dealings, held)
    # Proven shares come first, so that a false reveal cannot displace one.
    reconstruction.add_proven_shares([share for known in sources for share in known.proven])
    for data in (data for known in sources for data in known.reveals):
        _add_reveal(beacon.context, reconstruction, data)
    return reconstruction.known_shares()


def _settles(beacon: BeaconState, roll: PendingRoll, item: bytes) -> bool:
    beacon = beacon.fork()
    beacon.bind(roll.close_hash)
    settled = beacon.settle(item)
    return isinstance(settled, SettledRoll) and settled.roll == roll.roll


def _add_reveal(context: BeaconContext, reconstruction: RollReconstruction, data: bytes) -> None:
    """Add a validator's revealed shares, sent without Merkle paths, to a roll's reconstruction.

    `data` is ignored unless that validator signed it for this roll.
    """
    try:
        signed = parse_envelope(data)
        reveal = decode_as(signed.payload, RevealPayload)
    except DecodeError:
        return
    holder = context.validators.index_of_kid.get(signed.kid)
    if holder is None or reconstruction.check(reveal) is not None:
        return
    key = context.validators.keys[holder]
    if verify_envelope(context.verify, key, Domain.REVEAL, context.chain_id, signed):
        reconstruction.add_reveal(holder, reveal, signed)
