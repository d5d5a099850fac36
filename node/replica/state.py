"""The replicated state of a table after a block, and its Merkle commitments (PROTOCOL 12.1).

The state root commits to one chain leaf and four Merkle trees: members, accounts, sessions and
beacon. `execution.py` defines how a block transforms one state into the next.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Annotated

import msgspec
from msgspec.structs import replace

from consensus.beacon.block_items import BeaconContext
from consensus.beacon.state import BeaconState
from consensus.crypto.merkle import merkle_root
from consensus.crypto.signing import Verify, key_id
from consensus.encoding import (
    Bytes32,
    DecodeError,
    Digest,
    Record,
    Uint,
    decode_as,
    digest,
    encode,
    encode_array,
    encode_cached,
)
from consensus.protocol.effects import RollLogged
from consensus.protocol.messages import BlockFlag, BlockHash, BlockTimeMs
from node.game.operations import SetPaused
from node.game.params import GameParams
from node.game.receipts import BlockResult, Receipt, ReceiptCode
from node.game.session import Phase
from node.game.snapshot import GameLeaves
from node.game.state import GameState
from node.replica.genesis import Descriptor, start_hash
from node.replica.membership import EPOCH_MS_MIN, Membership, genesis_members

NO_SESSION = -1
"""Placeholder that `ChainState.next_due` returns instead of a session slot if the next deadline is
the end of the epoch, and not a session's timer.
"""
RECEIPTS_PER_LEAF = 64
"""Receipts per leaf of the receipts tree. This keeps proofs small and the number of hashes low."""


class BlockPosition(Record, frozen=True):
    """The height, view, time and flags of the block that produced a state.

    `leader_seed` determines the leader order in the block's epoch. It is the chain id in epoch 0,
    and afterwards the hash of the previous epoch's last block. In the state after an epoch's last
    block, the membership is already that of the next epoch.
    """

    height: Uint
    view: Uint
    time_ms: BlockTimeMs
    flags: Annotated[int, msgspec.Meta(ge=0, le=2)]
    leader_seed: Bytes32


class ChainState(msgspec.Struct, frozen=True, kw_only=True):
    """The complete replicated state of a table after one block."""

    position: BlockPosition
    game: GameState
    beacon: BeaconState
    membership: Membership
    closed: dict[int, tuple[int, ...]]
    """Maps each unsettled roll's number to the slots of the game sessions that await its dice."""
    root: Digest
    receipts_root: Digest
    result: BlockResult
    rolls: tuple[RollLogged, ...]

    @property
    def height(self) -> int:
        """The height of the block that produced this state."""
        return self.position.height

    @property
    def time_ms(self) -> int:
        """The timestamp of the block that produced this state."""
        return self.position.time_ms

    @property
    def is_sealed(self) -> bool:
        """True if the epoch has ended, so that only empty blocks may follow in it."""
        return self.position.flags != BlockFlag.PLAIN

    @property
    def is_carried(self) -> bool:
        """True for the start of a table that continues a game (PROTOCOL 15.6)."""
        return self.height > 0 == self.position.view == self.membership.epoch

    def next_due(self) -> tuple[int, int] | None:
        """Return the block time and session slot of the next timer or heartbeat, or None.

        The slot is `NO_SESSION` if the deadline is the end of the epoch. A timer whose action is
        not allowed yet, such as a roll that cannot be started, is left out until a block allows the
        action. Otherwise validators would keep submitting `Tick` operations for that timer, and
        blocks would keep refusing them.
        """
        if self.membership.has_ended:
            return None
        if self.is_carried:  # The first block restarts the timers, or ends a finished game.
            return self.time_ms, NO_SESSION
        is_change_due = is_validator_change_due(
            self.game, self.beacon, self.membership, self.time_ms
        )
        timer = self.game.due(can_close=self.beacon.can_close() and not is_change_due)
        due = min(filter(None, (timer, self.game.heartbeat())), default=None)
        if self.is_sealed or self.closed or not self.membership.needs_new_epoch:
            return due
        change_ms = self.membership.start_ms + EPOCH_MS_MIN
        return due if due is not None and due[0] <= change_ms else (change_ms, NO_SESSION)


def is_validator_change_due(
    game: GameState, beacon: BeaconState, membership: Membership, time_ms: int
) -> bool:
    """Return True if the validator set must change, so that the epoch has to end.

    If a roll is needed, or the epoch has had a roll, the change is not due until the epoch has
    lasted its minimum duration. This limits how often changes interrupt play.
    """
    in_play = game.needs_roll() or beacon.next_roll > 0
    return membership.is_change_due(time_ms, in_play=in_play)


class Snapshot(Record, frozen=True):
    """A complete replicated state, stored as the leaves of its Merkle trees."""

    position: BlockPosition
    closed: tuple[tuple[Uint, tuple[Uint, ...]], ...]
    game: GameLeaves
    membership: tuple[bytes, ...]
    beacon: tuple[bytes, ...]


class ChainContext(msgspec.Struct, frozen=True):
    """The chain id, table parameters and signature verifier shared by all states of a table."""

    chain_id: Digest
    params: GameParams
    verify: Verify
    charge_execution: Callable[[int, Sequence[int]], None] = lambda _members, _weights: None
    """Counts the work of each execution of a block. See `PeerBudget.charge_execution`."""

    def beacon_context(self, membership: Membership) -> BeaconContext:
        """Return the chain id, epoch and validators that the dice beacon uses under `membership`.

        The leader order of the returned validators is not meaningful, because the beacon does not
        use it.
        """
        validators = membership.validators(self.chain_id)
        return BeaconContext(self.chain_id, membership.epoch, validators, self.verify)


def genesis_state(context: ChainContext, membership: Membership) -> ChainState:
    """Return the state before the first block. No header commits to it."""
    membership = replace(membership, rules_version=context.params.rules_version)
    if context.params.hall:
        membership.open_hall()
    position = BlockPosition(0, 0, 0, BlockFlag.PLAIN, context.chain_id)
    stacks = [member.opening_stack for member in membership.members]
    game = GameState.genesis(context.params, len(stacks), stacks=stacks)
    beacon = BeaconState.genesis(context.beacon_context(membership))
    return assemble_state(position, {}, game, membership, beacon)


def carried_state(context: ChainContext, start: bytes) -> ChainState:
    """Return the state before the first block of a table that continues a game.

    Raises `DecodeError` if the snapshot `start` is invalid.
    """
    return open_epoch(decode_snapshot(start, context), context.chain_id)


def start_state(context: ChainContext, descriptor: Descriptor, start: bytes) -> ChainState:
    """Return the state before the first block of any table. `start` is empty for a new game.

    Raises `DecodeError` if `start` is invalid, or is not the snapshot that `descriptor` names.
    """
    if start_hash(start) != descriptor.start:
        raise DecodeError("the start is not the one that the founders have signed")
    if start:
        return carried_state(context, start)
    membership = Membership.genesis(genesis_members(descriptor), descriptor.validators)
    return genesis_state(context, membership)


def encode_snapshot(state: ChainState) -> bytes:
    """Encode the state of a final block as a snapshot for the journal."""
    return encode(
        Snapshot(
            state.position,
            tuple(state.closed.items()),
            state.game.leaves(),
            state.membership.leaves(),
            state.beacon.leaves(),
        )
    )


def decode_snapshot(data: bytes, context: ChainContext, *, is_trusted: bool = False) -> ChainState:
    """Rebuild a state from an encoded snapshot. Raises `DecodeError` if it is invalid.

    The decoder limits the number of items in its input. Each player's seat is one item, so a valid
    state can exceed that limit. `is_trusted` lifts the limit, for a snapshot that this node has
    encoded itself.
    """
    record = decode_as(data, Snapshot, is_trusted=is_trusted)
    membership = Membership.from_leaves(record.membership)
    membership.rules_version = context.params.rules_version
    game, closed = GameState.from_leaves(context.params, record.game), dict(record.closed)
    beacon = BeaconState.from_leaves(context.beacon_context(membership), record.beacon)
    if len(game.accounts) != len(membership.members):
        raise DecodeError(f"{len(game.accounts)} accounts for {len(membership.members)} members")
    if len({key_id(member.identity) for member in membership.members}) < len(game.accounts):
        raise DecodeError("two members have the same identity")
    waiting = [slot for slot, s in enumerate(game.sessions) if s and s.phase == Phase.CLOSED]
    rolling = sorted(slot for slots in closed.values() for slot in slots)
    # Until its first roll, a table can have sessions that an earlier table has closed.
    is_carried = not (membership.epoch or beacon.next_roll or closed)
    if [*closed] != [roll.roll for roll in beacon.pending] or not (
        is_carried or waiting == rolling
    ):
        raise DecodeError("the pending rolls do not match the sessions in which betting is closed")
    return assemble_state(record.position, closed, game, membership, beacon)


def assemble_state(
    position: BlockPosition,
    closed: dict[int, tuple[int, ...]],
    game: GameState,
    membership: Membership,
    beacon: BeaconState,
    *,
    result: BlockResult | None = None,
    rolls: tuple[RollLogged, ...] = (),
) -> ChainState:
    """Build a `ChainState` from its parts, and compute its state root and receipts root.

    `closed` maps each unsettled roll's number to the slots of the sessions that await its dice.
    `result` is the result of executing the block at `position`, and defaults to an empty result.
    `rolls` holds the rolls that this block settled, with their proofs.
    """
    result = result or BlockResult(position.height, position.time_ms, (), (), ())
    return ChainState(
        position=position,
        game=game,
        beacon=beacon,
        membership=membership,
        closed=closed,
        root=state_roots(position, closed, game, membership, beacon).root(),
        receipts_root=receipts_root(result),
        result=result,
        rolls=rolls,
    )


def open_epoch(state: ChainState, seal: Digest) -> ChainState:
    """Return the initial state of the epoch that follows `seal`, the previous one's last block."""
    position = BlockPosition(state.height, 0, state.time_ms, BlockFlag.PLAIN, seal)
    return replace(state, position=position)


def tail_state(sealed: ChainState, parent: BlockHash, view: int, time_ms: int) -> ChainState:
    """Return the state after an empty block that follows the last block of an epoch.

    The epoch's last block is called its seal. `sealed` is the state after `parent`, and the empty
    block keeps that state's contents and root. Its receipts root is the seal's hash, so that its
    header alone proves which seal it finalizes.
    """
    seal = parent if sealed.position.flags == BlockFlag.SEAL else sealed.receipts_root
    position = BlockPosition(
        sealed.height + 1, view, time_ms, BlockFlag.TAIL, sealed.position.leader_seed
    )
    result = BlockResult(position.height, time_ms, (), (), ())
    return replace(sealed, position=position, result=result, receipts_root=seal, rolls=())


class StateRoots(Record, frozen=True):
    """The five inputs of the state root: the chain leaf's digest and the roots of four trees."""

    chain: Bytes32
    members: Bytes32
    accounts: Bytes32
    sessions: Bytes32
    beacon: Bytes32

    def root(self) -> Digest:
        """Return the state root, which commits to the whole replicated state (PROTOCOL 12.1)."""
        return digest(
            "state", self.chain + self.members + self.accounts + self.sessions + self.beacon
        )


def state_roots(
    position: BlockPosition,
    closed: Mapping[int, tuple[int, ...]],
    game: GameState,
    membership: Membership,
    beacon: BeaconState,
) -> StateRoots:
    """Compute the five inputs of the state root from the components of a state."""
    return StateRoots(
        chain_digest(chain_leaf(position, closed, game)),
        membership.root(),
        game.accounts_root(),
        game.sessions_root(),
        beacon.root(),
    )


def chain_digest(leaf: bytes) -> Digest:
    """Return the hash of an encoded chain leaf (see `chain_leaf`), an input of the state root."""
    return digest("state/chain", leaf)


def chain_leaf(
    position: BlockPosition, closed: Mapping[int, tuple[int, ...]], game: GameState
) -> bytes:
    """Encode the chain leaf: the block's position, the sessions awaiting dice, and the bank."""
    return encode((position, tuple(closed.items()), game.leaf()))


def decode_chain_leaf(
    leaf: bytes,
) -> tuple[BlockPosition, tuple[tuple[int, tuple[int, ...]], ...], bytes]:
    """Decode a chain leaf into the block's position, the sessions awaiting dice, and the bank.

    Raises:
        DecodeError: The leaf is malformed.
    """
    return decode_as(leaf, tuple[BlockPosition, tuple[tuple[Uint, tuple[Uint, ...]], ...], bytes])


class ActionReceipts(Record, frozen=True):
    """A leaf of the receipts tree, with consecutive receipts of one action.

    The first receipt belongs to the operation at position `index` in the block and at position
    `start` in the action.
    """

    player: Uint
    seq: Uint
    index: Uint
    start: Uint
    receipts: tuple[Receipt, ...]


def receipts_root(result: BlockResult) -> Digest:
    """Return the Merkle root of a block's receipts tree."""
    return merkle_root(receipt_leaves(result))


def receipt_leaves(result: BlockResult) -> list[bytes]:
    """Return the leaves of a block's receipts tree.

    The leaves are the operation receipts in groups of up to 64 (`ActionReceipts`), then the result
    of each roll, then a summary of each roll, whose size does not grow with the number of players.
    The last block of an epoch has one more leaf, with the next validators' keys.
    """
    leaves, index = [], 0
    for player, seq, receipts in result.actions:
        action_id = (encode(player), encode(seq))
        encoded = [*map(encode_cached, receipts)]
        for start in range(0, len(receipts), RECEIPTS_PER_LEAF):
            group = encode_array(encoded[start : start + RECEIPTS_PER_LEAF])
            offsets = (encode(index + start), encode(start))
            leaves.append(encode_array((*action_id, *offsets, group)))
        index += len(receipts)
    leaves += map(encode, result.rolls)
    leaves += (encode((roll.serial, roll.number, roll.dice, roll.seed)) for roll in result.rolls)
    if result.voters:
        leaves.append(encode(result.voters))
    return leaves


def apply_to_game(
    game: GameState, membership: Membership, player: int, operation: Record, index: int
) -> Receipt:
    """Apply a game operation, with the rules that depend on who votes (PROTOCOL 12.4)."""
    if type(operation) is SetPaused:
        if not membership.may_approve(player):
            return Receipt(ReceiptCode.PAUSE_NEEDS_VOTE)
        if len(membership.validator_slots) == 1:
            game.clear_pausers()  # The limit only keeps a validator from overruling others.
    return game.apply(player, operation, index)
