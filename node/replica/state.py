"""The replicated state of a table after one block, its roots and leaves (PROTOCOL 12.1).

Four trees, members, accounts, sessions and beacon, and one leaf for the chain stand under the state
root. `execution.py` says how a block leads from one state to the next.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated

import msgspec
from msgspec.structs import replace

from consensus.beacon.block_items import BeaconContext
from consensus.beacon.state import BeaconState
from consensus.crypto.merkle import merkle_root
from consensus.crypto.signing import Verify
from consensus.encoding import (
    Bytes32,
    Digest,
    Record,
    Uint,
    decode_as,
    digest,
    encode,
    encode_array,
    encode_common,
    encode_uint,
)
from consensus.protocol.messages import BlockFlag
from node.game.params import GameParams
from node.game.receipts import BlockResult, Receipt
from node.game.snapshot import GameLeaves
from node.game.state import GameState
from node.replica.membership import EPOCH_MS_MIN, Membership

NO_SESSION = -1
"""What is due is no game's."""
RECEIPTS_PER_LEAF = 64
"""One leaf of the receipts tree: small enough for a proof, large enough to hash rarely."""
_PLAIN = BlockFlag.PLAIN  # asked for in every step, and a member of an Enum is found slowly


@dataclass(frozen=True, slots=True)
class RollRecord:
    """A settled roll with what recomputes its seed: an encoded proof of the beacon."""

    session: int
    number: int
    proof: bytes


class BlockPosition(Record, frozen=True):
    """Where on the chain a state stands.

    `leader_seed` orders the leaders of the epoch in which the block was made: the chain id, later
    the hash of the block that sealed the epoch before. After a SEAL the membership is of the next.
    """

    height: Uint
    view: Uint
    time_ms: Uint
    flags: Annotated[int, msgspec.Meta(ge=0, le=2)]
    leader_seed: Bytes32


class ChainState(msgspec.Struct, frozen=True, kw_only=True):
    """Everything replicated, after one block."""

    place: BlockPosition
    game: GameState
    beacon: BeaconState
    membership: Membership
    closed: dict[int, tuple[int, ...]]
    """Sessions that wait for each beacon roll."""
    root: Digest
    receipts_root: Digest
    result: BlockResult
    rolls: tuple[RollRecord, ...]

    @property
    def height(self) -> int:
        """The height of the block."""
        return self.place.height

    @property
    def time_ms(self) -> int:
        """The agreed time of the block."""
        return self.place.time_ms

    @property
    def is_sealed(self) -> bool:
        """Whether the epoch ends here: only tails may follow in it."""
        return self.place.flags != _PLAIN

    def next_due(self) -> tuple[int, int] | None:
        """Return agreed time and session of the next timer, `NO_SESSION` if the epoch ends then.

        A timer that could do nothing yet is none: whoever said that it is due would be refused, in a
        block, and could say so again. The block that changes this brings it back.
        """
        is_changing = voters_change(self.game, self.beacon, self.membership, self.time_ms)
        due = self.game.due(can_close=self.beacon.can_close() and not is_changing)
        if self.is_sealed or self.closed or not self.membership.differs:
            return due
        change_ms = self.membership.began_ms + EPOCH_MS_MIN
        return due if due is not None and due[0] <= change_ms else (change_ms, NO_SESSION)


def voters_change(
    game: GameState, beacon: BeaconState, membership: Membership, time_ms: int
) -> bool:
    """Say whether the voters have to change; who bets, or saw dice, plays in the epoch."""
    in_play = game.has_bets() or beacon.next_roll > 0
    return membership.is_changing(time_ms, in_play=in_play)


class Snapshot(Record, frozen=True):
    """A whole state as its leaves."""

    place: BlockPosition
    closed: tuple[tuple[Uint, tuple[Uint, ...]], ...]
    game: GameLeaves
    membership: tuple[bytes, ...]
    beacon: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class ChainContext:
    """What all states of a table have in common: its chain, terms and signature scheme."""

    chain_id: Digest
    params: GameParams
    verify: Verify

    def beacon_context(self, membership: Membership) -> BeaconContext:
        """Return the context of the membership's epoch; its leader order is nobody's concern."""
        validators = membership.validators(self.chain_id)
        return BeaconContext(self.chain_id, membership.epoch, validators, self.verify)


def genesis_state(terms: ChainContext, membership: Membership) -> ChainState:
    """Return the state before the first block; it has no header and proves nothing yet."""
    place = BlockPosition(0, 0, 0, BlockFlag.PLAIN, terms.chain_id)
    game = GameState.genesis(terms.params, len(membership.members))
    beacon = BeaconState.genesis(terms.beacon_context(membership))
    return _idle_state(place, {}, game, membership, beacon)


def encode_snapshot(state: ChainState) -> bytes:
    """Return the state of a final block, for the journal."""
    return encode(
        Snapshot(
            state.place,
            tuple(state.closed.items()),
            state.game.leaves(),
            state.membership.leaves(),
            state.beacon.leaves(),
        )
    )


def decode_snapshot(data: bytes, terms: ChainContext) -> ChainState:
    """Return the state of a snapshot; raises `DecodeError`."""
    record = decode_as(data, Snapshot)
    membership = Membership.from_leaves(record.membership)
    context = terms.beacon_context(membership)
    return _idle_state(
        record.place,
        dict(record.closed),
        GameState.from_leaves(terms.params, record.game),
        membership,
        BeaconState.from_leaves(context, record.beacon),
    )


def _idle_state(
    place: BlockPosition,
    closed: dict[int, tuple[int, ...]],
    game: GameState,
    membership: Membership,
    beacon: BeaconState,
) -> ChainState:
    """Return a state whose block's results are not at hand."""
    result = BlockResult(place.height, place.time_ms, (), (), ())
    return ChainState(
        place=place,
        game=game,
        beacon=beacon,
        membership=membership,
        closed=closed,
        root=state_roots(place, closed, game, membership, beacon).root(),
        receipts_root=receipts_root(result),
        result=result,
        rolls=(),
    )


def open_epoch(state: ChainState, seal: Digest) -> ChainState:
    """Return the state behind the block `seal` as the next epoch begins on it, at view 0."""
    place = BlockPosition(state.height, 0, state.time_ms, BlockFlag.PLAIN, seal)
    return replace(state, place=place)


def tail_of(sealed: ChainState, view: int, time_ms: int) -> ChainState:
    """Return the state of an empty block behind a seal: that of the seal, root included."""
    place = BlockPosition(
        sealed.height + 1, view, time_ms, BlockFlag.TAIL, sealed.place.leader_seed
    )
    result = BlockResult(place.height, time_ms, (), (), ())
    return replace(
        sealed, place=place, result=result, receipts_root=receipts_root(result), rolls=()
    )


class StateRoots(Record, frozen=True):
    """What the state root is the hash of: the digest of the chain leaf, then four trees."""

    chain: Bytes32
    members: Bytes32
    accounts: Bytes32
    sessions: Bytes32
    beacon: Bytes32

    def root(self) -> Digest:
        """Return the root over everything replicated (PROTOCOL 12.1)."""
        return digest(
            "state", self.chain + self.members + self.accounts + self.sessions + self.beacon
        )


def state_roots(
    place: BlockPosition,
    closed: Mapping[int, tuple[int, ...]],
    game: GameState,
    membership: Membership,
    beacon: BeaconState,
) -> StateRoots:
    """Return the roots of a state from its parts."""
    return StateRoots(
        chain_digest(chain_leaf(place, closed, game)),
        membership.root(),
        game.accounts_root(),
        game.sessions_root(),
        beacon.root(),
    )


def chain_digest(leaf: bytes) -> Digest:
    """Return the digest of the chain leaf, which stands beside the roots of the trees."""
    return digest("state/chain", leaf)


def chain_leaf(
    place: BlockPosition, closed: Mapping[int, tuple[int, ...]], game: GameState
) -> bytes:
    """Return the leaf of the chain: its place, which games wait for which roll, the treasury."""
    return encode((place, tuple(closed.items()), game.leaf()))


def chain_parts(
    leaf: bytes,
) -> tuple[BlockPosition, tuple[tuple[int, tuple[int, ...]], ...], bytes]:
    """Return place, waiting games and treasury of a chain leaf; raises `DecodeError`."""
    return decode_as(leaf, tuple[BlockPosition, tuple[tuple[Uint, tuple[Uint, ...]], ...], bytes])


class ActionReceipts(Record, frozen=True):
    """Receipts of one action, as a leaf holds them.

    The first is of the operation at `index` in the block, and at `start` in the action.
    """

    player: Uint
    seq: Uint
    index: Uint
    start: Uint
    receipts: tuple[Receipt, ...]


def receipts_root(result: BlockResult) -> Digest:
    """Return the Merkle root over `receipt_leaves`."""
    return merkle_root(receipt_leaves(result))


def receipt_leaves(result: BlockResult) -> list[bytes]:
    """Return receipts, 64 to a leaf (`ActionReceipts`), then what each roll settled, then a seal's next voters."""
    leaves, index = [], 0
    for player, seq, receipts in result.actions:
        named = (encode_uint(player), encode_uint(seq))
        encoded = [*map(encode_common, receipts)]
        for start in range(0, len(receipts), RECEIPTS_PER_LEAF):
            part = encode_array(encoded[start : start + RECEIPTS_PER_LEAF])
            places = (encode_uint(index + start), encode_uint(start))
            leaves.append(encode_array((*named, *places, part)))
        index += len(receipts)
    leaves += map(encode, result.rolls)
    if result.voters:
        leaves.append(encode(result.voters))
    return leaves
