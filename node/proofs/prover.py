"""Build proofs for third parties by re-executing a node's own chain.

`node/proofs/verifier.py` defines the proof format and verifies it.
"""

from collections.abc import Iterator, Mapping, Sequence

import msgspec

from consensus.beacon.block_items import SETTLE_KIND, Settle
from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as, encode
from consensus.light_client import FinalHeader
from consensus.protocol.messages import BlockFlag, body_leaves
from node.errors import OperatorError
from node.game.operations import PlaceBet, bets_of
from node.game.receipts import Receipt, RollResult
from node.game.rules import BetKey
from node.proofs.bet_outcome import BetId, BetTracker, ProvedRoll, ProvedSession
from node.proofs.receipt import OperationPart, named_slots
from node.proofs.replay import MissingError, ReplayedBlock, StoredChain, finality_of, replay
from node.proofs.verifier import BUNDLE_BYTES_MAX, MAGIC, Bundle, RollPart, SessionPart
from node.replica.epoch_change import EpochChange, build_epoch_change, leaf_of, member_leaves
from node.replica.execution import item_kind
from node.replica.membership import genesis_members
from node.replica.mempool import ActionBody, AnyOperation
from node.replica.state import (
    RECEIPTS_PER_LEAF,
    ChainContext,
    chain_leaf,
    receipt_leaves,
    state_roots,
)
from node.storage.table_file import Table


def prove_bet(table: Table, context: ChainContext, chain: StoredChain, bet_id: BetId) -> bytes:
    """Return an encoded proof bundle that shows how a bet ended.

    Raises:
        OperatorError: The bet does not exist or is still on the layout.
        RefutedError: The stored chain is invalid.
        MissingError: The stored chain is incomplete.
    """
    prover = _Prover(table, context, chain)
    builder: _BetProofBuilder | None = None
    for block in prover.replay_blocks():
        if builder is not None:
            builder.process_block(block)
        elif block.header.height == bet_id.height:
            builder = _BetProofBuilder(prover, *prover.bet_part(block, bet_id), bet_id)
        if builder is not None and builder.has_ended(block):
            bet = builder.part, bet_id.part or 0
            return prover.encode_bundle(len(prover.epochs), bet, builder.rolls, builder.down)
    if builder is None:
        raise OperatorError(f"there is no block {bet_id.height}; the newest is {chain.newest}")
    raise OperatorError(
        f"bet {bet_id.text} is still on the layout in the newest block, {chain.newest}; try "
        "again after a roll decides it"
    )


class _BetProofBuilder:
    """Follows one bet through the chain and collects the parts of its proof."""

    def __init__(
        self, prover: "_Prover", part: OperationPart, placed: PlaceBet, bet_id: BetId
    ) -> None:
        self.part = part
        self.rolls: list[RollPart] = []
        self.down: tuple[SessionPart, ...] = ()
        self._prover, self._slot = prover, placed.session
        self._tracker = BetTracker(part.player, placed, bet_id)
        self._previous_block: ReplayedBlock | None = None

    def process_block(self, block: ReplayedBlock) -> None:
        """Add the roll that `block` settled in the bet's session to the proof, if it is needed.

        It is needed if it affected the bet, or if the bet is no longer on the layout after `block`.
        """
        for result in block.state.result.rolls:
            if result.session == self._slot and (
                self._tracker.row_of(result) or not self._tracker.find(self._proved_session(block))
            ):
                proved = self._proved_session(self._prover.closing_block(block, self._slot))
                self._tracker.apply_roll(
                    ProvedRoll(height=block.header.height, result=result, proved=proved)
                )
                self.rolls.append(self._prover.roll_part(block, result))
                self._previous_block = None

    def has_ended(self, block: ReplayedBlock) -> bool:
        """Return True if the bet is decided, or is no longer on the layout after this block.

        If the bet left the layout undecided, this also stores in `down` the proofs of the session's
        state before and after the block, which show that the bet was taken down.
        """
        if not self._tracker.is_decided and not self._tracker.find(self._proved_session(block)):
            blocks = (block,) if self._previous_block is None else (self._previous_block, block)
            self.down = tuple(
                self._prover.session_part(replayed, self._slot) for replayed in blocks
            )
        self._previous_block = block
        return self._tracker.is_decided or bool(self.down)

    def _proved_session(self, block: ReplayedBlock) -> ProvedSession:
        session = block.state.game.sessions[self._slot]
        return ProvedSession(height=block.header.height, slot=self._slot, session=session)


def prove_roll(
    table: Table, context: ChainContext, chain: StoredChain, number: int, serial: int | None
) -> bytes:
    """Return an encoded proof bundle for roll `number` of a session.

    `serial` is the session's serial number. None selects the most recent roll with that number in
    any session.

    Raises:
        OperatorError: The roll does not exist.
        RefutedError: The stored chain is invalid.
        MissingError: The stored chain is incomplete.
    """
    prover = _Prover(table, context, chain)
    newest_match: tuple[int, RollPart] | None = None
    for block in prover.replay_blocks():
        for result in block.state.result.rolls:
            if result.number == number and serial in (None, result.serial):
                newest_match = (block.trusted.epoch, prover.roll_part(block, result))
    if newest_match is None:
        raise OperatorError(f"there is no settled roll {number} in the blocks up to {chain.newest}")
    epochs, part = newest_match
    return prover.encode_bundle(epochs, None, [part], ())


def prove_operation(
    table: Table, context: ChainContext, chain: StoredChain, height: int, index: int
) -> bytes:
    """Return an encoded proof of the result of operation `index` in block `height`.

    Raises:
        OperatorError: The operation does not exist. Also raised for a bet that the table accepted,
            which needs a bet proof instead.
        RefutedError: The stored chain is invalid.
        MissingError: The stored chain is incomplete.
    """
    prover = _Prover(table, context, chain)
    part, operation, receipt = prover.operation_part(prover.replay_until(height), index)
    if bets_of(operation) and not receipt.code:
        raise OperatorError(
            f"operation {index} of block {height} placed a bet: prove it with --bet"
        )
    return prover.encode_bundle(len(prover.epochs), (part, 0), (), ())


class PlacedBet(msgspec.Struct, frozen=True, kw_only=True):
    """A bet that the table accepted, with the id that `prove_bet` takes."""

    id: BetId
    player: str
    key: BetKey
    amount: int


def list_bets(table: Table, context: ChainContext, chain: StoredChain) -> Iterator[PlacedBet]:
    """Yield every bet that the table accepted, in chain order.

    Raises:
        RefutedError: The stored chain is invalid.
        MissingError: The stored chain is incomplete.
    """
    for accepted in list_operations(table, context, chain):
        bets = bets_of(accepted.operation)
        for part, bet in enumerate(bets):
            yield PlacedBet(
                id=BetId(accepted.id.height, accepted.id.index, part if len(bets) > 1 else None),
                player=accepted.names[accepted.player],
                key=BetKey(bet.kind, bet.number),
                amount=bet.amount,
            )


class AcceptedOperation(msgspec.Struct, frozen=True):
    """An operation that the table accepted.

    `names` maps each member's slot to their name, as of the end of the operation's block.
    """

    id: BetId
    player: int
    operation: AnyOperation
    names: Mapping[int, str]


def list_operations(
    table: Table, context: ChainContext, chain: StoredChain
) -> Iterator[AcceptedOperation]:
    """Yield every operation that the table accepted, in chain order. Raises as `list_bets` does."""
    validators = table.descriptor.validators
    for block in replay(context, genesis_members(table.descriptor), validators, chain):
        index, names = 0, block.state.membership.names()
        for envelope, (player, _, receipts) in zip(
            block.body.actions, block.state.result.actions, strict=True
        ):
            operations = decode_as(parse_envelope(envelope).payload, ActionBody).operations
            for operation, receipt in zip(operations, receipts, strict=True):
                if not receipt.code:
                    operation_id = BetId(block.header.height, index, None)
                    yield AcceptedOperation(operation_id, player, operation, names)
                index += 1


class _Prover:
    """Re-executes a stored chain, and builds the parts of a proof bundle from its blocks.

    As it goes, it keeps the proof of each epoch change, and each block that closed the betting for
    a roll that is not settled yet.
    """

    def __init__(self, table: Table, context: ChainContext, chain: StoredChain) -> None:
        self._table, self._context, self._chain = table, context, chain
        self._genesis_members = genesis_members(table.descriptor)
        self._closing_blocks: dict[int, ReplayedBlock] = {}
        self.epochs: list[EpochChange] = []

    def replay_blocks(self) -> Iterator[ReplayedBlock]:
        validators = self._table.descriptor.validators
        for block in replay(self._context, self._genesis_members, validators, self._chain):
            state, height = block.state, block.header.height
            if state.result.closed:
                self._closing_blocks[height] = block
            yield block
            pending_heights = [roll.height for roll in state.beacon.pending]
            self._closing_blocks = {
                close_height: closing_block
                for close_height, closing_block in self._closing_blocks.items()
                if close_height in pending_heights
            }
            if block.header.flags == BlockFlag.SEAL:
                self.epochs.append(build_epoch_change(state.result, self._finality_proof(height)))

    def replay_until(self, height: int) -> ReplayedBlock:
        for block in self.replay_blocks():
            if block.header.height == height:
                return block
        raise OperatorError(f"there is no block {height}; the newest is {self._chain.newest}")

    def encode_bundle(
        self,
        epochs: int,
        bet: tuple[OperationPart, int] | None,
        rolls: Sequence[RollPart],
        down: tuple[SessionPart, ...],
    ) -> bytes:
        table = self._table
        bundle = Bundle(
            table.descriptor,
            table.accepts,
            tuple(map(encode, self.epochs[:epochs])),
            () if bet is None else (bet[0],),
            0 if bet is None else bet[1],
            tuple(rolls),
            down,
        )
        data = MAGIC + encode(bundle)
        if len(data) > BUNDLE_BYTES_MAX:
            raise OperatorError(
                f"after {epochs} changes of validators, this proof would have {len(data)} bytes, "
                f"but the limit is {BUNDLE_BYTES_MAX}; verify the data directory instead"
            )
        return data

    def bet_part(self, block: ReplayedBlock, bet_id: BetId) -> tuple[OperationPart, PlaceBet]:
        """Return the proof of a bet's operation in this block, and the bet itself.

        Raises:
            OperatorError: The block has no accepted bet with this id.
        """
        part, operation, receipt = self.operation_part(block, bet_id.index)
        label, bets = f"operation {bet_id.index} of block {bet_id.height}", bets_of(operation)
        if not bets:
            raise OperatorError(f"{label} is {type(operation).__name__}, not a bet")
        if receipt.code:
            raise OperatorError(f"the table refused {label}: prove that with --operation")
        if bet_id.part is None and len(bets) > 1:
            last_id = f"{bet_id.text}.{len(bets) - 1}"
            raise OperatorError(
                f"{label} placed several bets: choose one of {bet_id.text}.0 to {last_id}"
            )
        if (part_index := bet_id.part or 0) >= len(bets):
            raise OperatorError(f"{label} has no bet {bet_id.text}: see `bitcraps prove --list`")
        return part, bets[part_index]

    def operation_part(
        self, block: ReplayedBlock, index: int
    ) -> tuple[OperationPart, AnyOperation, Receipt]:
        """Return the proof of the block's operation `index`, the operation and its receipt."""
        height, position, first_leaf = block.header.height, index, 0
        for action_index, (player, _, receipts) in enumerate(block.state.result.actions):  # noqa: B007  (used below)
            if position < len(receipts):
                break
            position -= len(receipts)
            first_leaf += -(-len(receipts) // RECEIPTS_PER_LEAF)
        else:
            raise OperatorError(f"block {height} has no operation {index}")
        envelope = parse_envelope(block.body.actions[action_index])
        operation = decode_as(envelope.payload, ActionBody).operations[position]
        late_slots = range(len(self._genesis_members), len(block.state.membership.members))
        late = sorted(slot for slot in {player, *named_slots(operation)} if slot in late_slots)
        part = OperationPart(
            block=self._finality_proof(height),
            player=player,
            position=position,
            action=leaf_of(body_leaves(block.body), 1 + len(block.body.system) + action_index),
            receipt=leaf_of(
                receipt_leaves(block.state.result), first_leaf + position // RECEIPTS_PER_LEAF
            ),
            identity=(member_leaves(block.state, late),) if late else (),
        )
        return part, operation, receipts[position]

    def roll_part(self, block: ReplayedBlock, result: RollResult) -> RollPart:
        """Return the proof of a roll that this block settled."""
        closed = self.closing_block(block, result.session)
        state, beacon_roll = closed.state, _beacon_roll_of(block, result.session)
        settle_indices = [
            index
            for index, item in enumerate(block.body.system)
            if item_kind(item) == SETTLE_KIND and decode_as(item, Settle).roll == beacon_roll
        ]
        leaves, beacon_leaves = receipt_leaves(block.state.result), state.beacon.leaves()
        return RollPart(
            closed=self.session_part(closed, result.session),
            chain=chain_leaf(state.position, state.closed, state.game),
            dealings=leaf_of(beacon_leaves, len(beacon_leaves) - 1),
            settle=self._finality_proof(block.header.height),
            item=leaf_of(body_leaves(block.body), 1 + settle_indices[0]),
            result=leaf_of(leaves, leaves.index(encode(result))),
        )

    def closing_block(self, block: ReplayedBlock, slot: int) -> ReplayedBlock:
        """Return the earlier block that closed betting for a roll.

        The roll is the one that `block` settled in the game session at `slot`.
        """
        beacon_roll = _beacon_roll_of(block, slot)
        return self._closing_blocks[
            next(
                pending.height
                for pending in block.before.beacon.pending
                if pending.roll == beacon_roll
            )
        ]

    def session_part(self, block: ReplayedBlock, slot: int) -> SessionPart:
        """Return the proof of the state of session `slot` after this block."""
        state = block.state
        sessions = state.game.leaves().sessions
        return SessionPart(
            block=self._finality_proof(block.header.height),
            roots=state_roots(
                state.position, state.closed, state.game, state.membership, state.beacon
            ),
            session=leaf_of([leaf for leaf, _ in sessions], slot),
            seats=sessions[slot][1],
        )

    def _finality_proof(self, height: int) -> FinalHeader:
        proof = finality_of(self._chain, height)
        if proof is None:
            raise MissingError(f"no stored certificate shows that block {height} is final")
        return proof


def _beacon_roll_of(block: ReplayedBlock, slot: int) -> int:
    """Return the number by which the dice beacon knows the roll that `block` settled.

    `slot` selects the game session. The session numbers its rolls separately.
    """
    return next(roll for roll, sessions in block.before.closed.items() if slot in sessions)
