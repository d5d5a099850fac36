"""Build proofs for third parties by re-executing a node's own chain.

`node/proofs/verifier.py` defines the proof format and verifies it.
"""

from collections.abc import Iterator, Mapping, Sequence

import msgspec

from consensus.beacon.block_items import SETTLE_KIND, Settle
from consensus.encoding import decode_as, encode
from consensus.light_client import FinalHeader
from consensus.protocol.messages import BlockFlag, body_leaves
from node.errors import OperatorError
from node.game.operations import PlaceBet, bets_of
from node.game.receipts import RollResult
from node.game.rules import BetKey
from node.proofs.bet_outcome import BetId, BetTracker, ProvedRoll, ProvedSession
from node.proofs.receipt import (
    ExecutedOperation,
    OperationPart,
    find_operation,
    named_slots,
    operations_of,
)
from node.proofs.replay import MissingError, ReplayedBlock, StoredChain, finality_of, replay
from node.proofs.verifier import BUNDLE_BYTES_MAX, MAGIC, Bundle, RollPart, SessionPart
from node.replica.epoch_change import EpochChange, build_epoch_change, leaf_of, member_leaves
from node.replica.execution import item_kind
from node.replica.membership import genesis_members
from node.replica.state import (
    RECEIPTS_PER_LEAF,
    ChainContext,
    chain_leaf,
    receipt_leaves,
    state_roots,
)
from node.storage.table_file import Table


class PlacedBet(msgspec.Struct, frozen=True, kw_only=True):
    """A bet that the table accepted, with the id that `Prover.prove_bet` takes."""

    id: BetId
    player: str
    key: BetKey
    amount: int


class Prover:
    """Re-executes a stored chain to build one encoded proof bundle or one list.

    As it goes, it keeps the proof of each epoch change, and each block that closed the betting for
    a roll that is not settled yet. Every method raises `RefutedError` if the chain is invalid, and
    `MissingError` if it is incomplete.
    """

    def __init__(self, table: Table, context: ChainContext, chain: StoredChain) -> None:
        self._table, self._context, self._chain = table, context, chain
        self._genesis_members = genesis_members(table.descriptor)
        self._closing_blocks: dict[int, ReplayedBlock] = {}  # By the beacon's roll number.
        self._epochs: list[EpochChange] = []
        self._blocks = self._replay()

    def list_operations(self) -> Iterator[tuple[ExecutedOperation, Mapping[int, str]]]:
        """Yield every accepted operation in order, with the members' names after its block."""
        for block in self._blocks:
            names = block.state.membership.names()
            for done in operations_of(block.body, block.state.result):
                if not done.receipt.code:
                    yield done, names

    def list_bets(self) -> Iterator[PlacedBet]:
        """Yield every bet that the table accepted, in chain order."""
        for done, names in self.list_operations():
            bets = bets_of(done.operation)
            for part, bet in enumerate(bets):
                yield PlacedBet(
                    id=BetId(done.id.height, done.id.index, part if len(bets) > 1 else None),
                    player=names[done.player],
                    key=BetKey(bet.kind, bet.number),
                    amount=bet.amount,
                )

    def prove_bet(self, bet_id: BetId) -> bytes:
        """Prove how a bet ended. Raises `OperatorError` if it does not exist or has not ended."""
        block, done = self._replay_until(bet_id)
        part, placed = self._operation_part(block, done), accepted_bet(done, bet_id)
        tracker, slot = BetTracker(done.player, placed, bet_id), placed.session
        rolls = []
        last_blocks = [block]  # The blocks whose layouts would show that the bet was taken down.
        while not tracker.is_decided and tracker.find(ProvedSession.of(block.state, slot)):
            if block.header.height == self._chain.newest:
                raise OperatorError(
                    f"bet {bet_id.text} is still on the layout in the newest block, "
                    f"{self._chain.newest}; try again after a roll decides it"
                )
            block = next(self._blocks)
            last_blocks = [last_blocks[-1], block]
            is_gone = tracker.find(ProvedSession.of(block.state, slot)) is None
            for result in block.state.result.rolls:
                if result.session == slot and (tracker.row_of(result) or is_gone):
                    closed = ProvedSession.of(self._closing_block(block, slot).state, slot)
                    tracker.apply_roll(
                        ProvedRoll(height=block.header.height, result=result, proved=closed)
                    )
                    rolls.append(self._roll_part(block, result))
                    last_blocks = [block]
        down = (
            [] if tracker.is_decided else [self._session_part(last, slot) for last in last_blocks]
        )
        return self._encode(block, (part,), bet_id.part or 0, rolls, down)

    def prove_roll(self, number: int, serial: int | None) -> bytes:
        """Prove roll `number` of a session. Raises `OperatorError` if it does not exist.

        `serial` is the session's serial number. None selects the most recent roll with that number
        in any session.
        """
        newest = None
        for block in self._blocks:
            for result in block.state.result.rolls:
                if result.number == number and serial in (None, result.serial):
                    newest = block, self._roll_part(block, result)
        if newest is None:
            raise OperatorError(
                f"there is no settled roll {number} in the blocks up to {self._chain.newest}"
            )
        block, part = newest
        return self._encode(block, rolls=[part])

    def prove_operation(self, wanted: BetId) -> bytes:
        """Prove the result of an operation.

        Raises:
            OperatorError: It does not exist, or is an accepted bet, which needs `prove_bet`.
        """
        block, done = self._replay_until(wanted)
        if bets_of(done.operation) and not done.receipt.code:
            raise OperatorError(
                f"operation {wanted.index} of block {wanted.height} placed a bet: prove it "
                "with --bet"
            )
        return self._encode(block, (self._operation_part(block, done),))

    def _replay(self) -> Iterator[ReplayedBlock]:
        validators = self._table.descriptor.validators
        for block in replay(self._context, self._genesis_members, validators, self._chain):
            state, height = block.state, block.header.height
            yield block
            self._closing_blocks = {
                roll: self._closing_blocks.get(roll, block) for roll in state.closed
            }
            if block.header.flags == BlockFlag.SEAL:
                self._epochs.append(build_epoch_change(state.result, self._finality_proof(height)))

    def _replay_until(self, wanted: BetId) -> tuple[ReplayedBlock, ExecutedOperation]:
        for block in self._blocks:
            if block.header.height == wanted.height:
                return block, find_operation(block.body, block.state.result, wanted.index)
        raise OperatorError(
            f"there is no block {wanted.height}; the newest is {self._chain.newest}"
        )

    def _encode(
        self,
        last: ReplayedBlock,
        bet: tuple[OperationPart, ...] = (),
        part: int = 0,
        rolls: Sequence[RollPart] = (),
        down: Sequence[SessionPart] = (),
    ) -> bytes:
        """Encode a `Bundle` whose newest block is `last`."""
        table, epochs = self._table, last.trusted.epoch
        changes = tuple(map(encode, self._epochs[:epochs]))
        bundle = Bundle(
            table.descriptor, table.accepts, changes, bet, part, tuple(rolls), tuple(down)
        )
        data = MAGIC + encode(bundle)
        if len(data) > BUNDLE_BYTES_MAX:
            raise OperatorError(
                f"with {len(last.state.game.accounts):,} players and {epochs} changes of "
                f"validators, this proof would have {len(data)} bytes, "
                f"but the limit is {BUNDLE_BYTES_MAX}; verify the data directory instead"
            )
        return data

    def _operation_part(self, block: ReplayedBlock, done: ExecutedOperation) -> OperationPart:
        """Return the proof of an operation of this block and of its receipt."""
        result = block.state.result
        receipt_leaf = done.position // RECEIPTS_PER_LEAF
        for _, _, receipts in result.actions[: done.action]:
            receipt_leaf += -(-len(receipts) // RECEIPTS_PER_LEAF)
        late_slots = range(len(self._genesis_members), len(block.state.membership.members))
        late = sorted({done.player, *named_slots(done.operation)}.intersection(late_slots))
        return OperationPart(
            block=self._finality_proof(block.header.height),
            player=done.player,
            position=done.position,
            action=leaf_of(body_leaves(block.body), 1 + len(block.body.system) + done.action),
            receipt=leaf_of(receipt_leaves(result), receipt_leaf),
            identity=(member_leaves(block.state, late),) if late else (),
        )

    def _roll_part(self, block: ReplayedBlock, result: RollResult) -> RollPart:
        """Return the proof of a roll that this block settled."""
        closed = self._closing_block(block, result.session)
        state, beacon_roll = closed.state, _beacon_roll_of(block, result.session)
        settle_indices = [
            index
            for index, item in enumerate(block.body.system)
            if item_kind(item) == SETTLE_KIND and decode_as(item, Settle).roll == beacon_roll
        ]
        leaves, beacon_leaves = receipt_leaves(block.state.result), state.beacon.leaves()
        return RollPart(
            closed=self._session_part(closed, result.session),
            chain=chain_leaf(state.position, state.closed, state.game),
            dealings=leaf_of(beacon_leaves, len(beacon_leaves) - 1),
            settle=self._finality_proof(block.header.height),
            item=leaf_of(body_leaves(block.body), 1 + settle_indices[0]),
            result=leaf_of(leaves, leaves.index(encode(result))),
        )

    def _closing_block(self, block: ReplayedBlock, slot: int) -> ReplayedBlock:
        """Return the earlier block that closed betting for a roll.

        The roll is the one that `block` settled in the game session at `slot`.
        """
        return self._closing_blocks[_beacon_roll_of(block, slot)]

    def _session_part(self, block: ReplayedBlock, slot: int) -> SessionPart:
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


def accepted_bet(done: ExecutedOperation, bet_id: BetId) -> PlaceBet:
    """Return the bet that `bet_id` selects in an operation. Raises `OperatorError` if none."""
    label, bets = f"operation {bet_id.index} of block {bet_id.height}", bets_of(done.operation)
    if not bets:
        raise OperatorError(f"{label} is {type(done.operation).__name__}, not a bet")
    if done.receipt.code:
        raise OperatorError(f"the table refused {label}: prove that with --operation")
    if bet_id.part is None and len(bets) > 1:
        last_id = f"{bet_id.text}.{len(bets) - 1}"
        raise OperatorError(
            f"{label} placed several bets: choose one of {bet_id.text}.0 to {last_id}"
        )
    if (part_index := bet_id.part or 0) >= len(bets):
        raise OperatorError(f"{label} has no bet {bet_id.text}: see `bitcraps prove --list`")
    return bets[part_index]


def _beacon_roll_of(block: ReplayedBlock, slot: int) -> int:
    """Return the number by which the dice beacon knows the roll that `block` settled.

    `slot` selects the game session. The session numbers its rolls separately.
    """
    return next(roll for roll, sessions in block.before.closed.items() if slot in sessions)
