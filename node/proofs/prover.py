"""Build proofs for third parties by re-executing a node's own chain.

`node/proofs/verifier.py` defines the proof format and verifies it.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import takewhile

import msgspec

from consensus.beacon.block_items import SETTLE_KIND, Settle
from consensus.encoding import decode_as, encode
from consensus.light_client import FinalHeader
from consensus.protocol.messages import body_leaves
from node.errors import OperatorError
from node.game.operations import PlaceBet, bets_of
from node.game.receipts import RollResult
from node.game.rules import BetKey
from node.proofs.bet_outcome import BetId, BetTracker, ProvedRoll, ProvedSession
from node.proofs.lineage import GameStep, Lineage, ProvedMove
from node.proofs.reader import GameReader, SkippedError, advice_text
from node.proofs.receipt import (
    ExecutedOperation,
    OperationPart,
    find_operation,
    listed_members,
    named_slots,
    operations_of,
)
from node.proofs.replay import MissingError, ReplayedBlock, finality_of
from node.proofs.verifier import BUNDLE_BYTES_MAX, MAGIC, NO_BLOCK, Bundle, RollPart, SessionPart
from node.replica.epoch_change import EpochChange, leaf_of, member_leaves
from node.replica.execution import item_kind
from node.replica.state import (
    RECEIPTS_PER_LEAF,
    ChainState,
    chain_leaf,
    receipt_leaves,
    state_roots,
)


class TooLargeError(OperatorError):
    """A proof would have more bytes than a verifier accepts."""


class PlacedBet(msgspec.Struct, frozen=True, kw_only=True):
    """A bet that the table accepted, with the id that `Prover.prove_bet` takes."""

    id: BetId
    player: str
    key: BetKey
    amount: int


class Prover:
    """Builds one encoded proof bundle or one list from a stored game.

    Every method raises `RefutedError` if the blocks that it executes are invalid, and
    `MissingError` if they are incomplete. That is a `SkippedError` if the node never had them.
    """

    def __init__(self, lineage: Lineage, reader: GameReader | None = None) -> None:
        """Prove from `lineage`. Pass a `reader` of it to use a cache or a time limit."""
        self._lineage, self._table, self._newest = lineage, lineage.table, lineage.newest
        self._reader = reader or GameReader(lineage)
        self.gaps: list[range] = []
        """The heights that were skipped between the steps that this prover has read."""

    def list_operations(self) -> Iterator[tuple[ExecutedOperation, Mapping[int, str]]]:
        """Yield every accepted operation in order, with the members' names after its block."""
        for block in (step for step in self._steps() if isinstance(step, ReplayedBlock)):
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
        first, done = self._find_operation(bet_id)
        part, placed = self._operation_part(first, done), accepted_bet(done, bet_id)
        tracker, slot = BetTracker(done.player, placed, bet_id), placed.session
        rolls, steps = [], self._steps(bet_id.height)
        step: GameStep = first
        last_steps = [step]  # The steps whose layouts would show that the bet was taken down.
        while not tracker.is_decided and tracker.find(ProvedSession.of(step.state, slot)):
            if step.state.height == self._newest:
                raise OperatorError(
                    f"bet {bet_id.text} is still on the layout in the newest block, "
                    f"{self._newest}; try again after a roll decides it"
                )
            previous, step = step, next(steps, step)
            last_steps = [last_steps[-1], step]
            is_gone = tracker.find(ProvedSession.of(step.state, slot)) is None
            if step is previous or (is_gone and step.before.height > previous.state.height):
                raise self._skipped(f"the end of bet {bet_id.text}", previous.state.height + 1)
            for result in (each for each in step.state.result.rolls if each.session == slot):
                if tracker.row_of(result, ProvedSession.of(step.before, slot)) or is_gone:
                    closed = ProvedSession.of(self._closed_state(step, slot), slot)
                    tracker.apply_roll(
                        ProvedRoll(height=step.state.height, result=result, proved=closed)
                    )
                    rolls.append(self._roll_part(step, result))
                    last_steps = [step]
        down = [] if tracker.is_decided else [self._session_part(last, slot) for last in last_steps]
        return self._encode((first, step), (part,), bet_id.part or 0, rolls, down)

    def prove_roll(self, number: int, serial: int | None, height: int | None = None) -> bytes:
        """Prove roll `number` of a session. Raises `OperatorError` if it does not exist.

        `serial` is the session's serial number. None selects the most recent roll with that number
        in any session. Pass the `height` at which the store lists the roll, or else the whole game
        is searched.
        """
        steps = self._steps() if height is None else [self._step_at(height, f"roll {number}")]
        newest = None
        for step in steps:
            for result in step.state.result.rolls:
                if result.number == number and serial in (None, result.serial):
                    newest = step, result
        if newest is not None:
            step, result = newest
            return self._encode((step, step), rolls=[self._roll_part(step, result)])
        if (keepers := self._reader.keepers_of_roll(number, serial)) is not None:
            raise SkippedError(f"roll {number}", keepers)
        raise OperatorError(
            f"there is no settled roll {number} in the blocks up to {self._newest}"
            + "".join(f"; {text}" for text in self.gap_texts())
        )

    def prove_operation(self, wanted: BetId) -> bytes:
        """Prove the result of an operation.

        Raises:
            OperatorError: It does not exist, or is an accepted bet, which needs `prove_bet`.
        """
        block, done = self._find_operation(wanted)
        if bets_of(done.operation) and not done.receipt.code:
            raise OperatorError(
                f"operation {wanted.index} of block {wanted.height} placed a bet: prove it "
                "with --bet"
            )
        return self._encode((block, block), (self._operation_part(block, done),))

    def gap_texts(self) -> Iterator[str]:
        """Yield a message for each of `gaps`, with the players who may have those blocks."""
        for gap in self.gaps:
            advice = advice_text(self._reader.keepers_of_height(gap[-1]))
            yield f"this computer skipped blocks {gap[0]} to {gap[-1]}, so {advice}"

    def _steps(self, height: int = 0) -> Iterator[GameStep]:
        """Yield the steps above `height` that the node has."""
        for step in self._reader.steps(height + 1):
            if step.state.height > height:
                self.gaps += filter(None, [range(height + 1, step.state.height)])
                height = step.state.height
                yield step
        self.gaps += filter(None, [range(height + 1, self._newest + 1)])

    def _step_at(self, height: int, subject: str) -> GameStep:
        """Return the step at `height`, which the proof of `subject` needs."""
        if not 0 < height <= self._newest:
            raise OperatorError(f"there is no block {height}; the newest is {self._newest}")
        if (step := self._reader.step_at(height)) is None:
            raise self._skipped(subject, height)
        return step

    def _skipped(self, subject: str, height: int) -> SkippedError:
        return SkippedError(subject, self._reader.keepers_of_height(height))

    def _find_operation(self, wanted: BetId) -> tuple[ReplayedBlock, ExecutedOperation]:
        block = self._step_at(wanted.height, f"an operation of block {wanted.height}")
        if isinstance(block, ProvedMove):
            raise OperatorError(f"block {wanted.height} is a move, which has no operations")
        return block, find_operation(block.body, block.state.result, wanted.index)

    def _encode(
        self,
        span: tuple[GameStep, GameStep],
        bet: tuple[OperationPart, ...] = (),
        part: int = 0,
        rolls: Sequence[RollPart | tuple[int, int]] = (),
        down: Sequence[SessionPart] = (),
    ) -> bytes:
        """Encode a `Bundle` whose oldest and newest steps are `span`."""
        table, (first, last) = self._table, span
        changes = tuple(
            takewhile(
                lambda change: decode_as(change, EpochChange).height < last.state.height,
                (change for _, change in sorted(self._lineage.chain.changes.items())),
            )
        )
        moves = [move for move in self._lineage.moves if move.state.height >= first.state.height]
        bundle = Bundle(
            table.descriptor, table.accepts, changes, bet, part,
            rolls=tuple(roll for roll in rolls if isinstance(roll, RollPart)), down=tuple(down),
            moves=tuple(encode(move.checkpoint.proof) for move in moves),
            moved_rolls=tuple(roll for roll in rolls if isinstance(roll, tuple)),
        )  # fmt: skip
        epochs = len(changes) + len(moves)
        data = MAGIC + encode(bundle)
        if len(data) > BUNDLE_BYTES_MAX:
            raise TooLargeError(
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
        listed = listed_members(self._table.descriptor)
        late_slots = range(len(listed), len(block.state.membership.members))
        late = sorted({done.player, *named_slots(done.operation)}.intersection(late_slots))
        return OperationPart(
            block=self._finality_proof(block),
            player=done.player,
            position=done.position,
            action=leaf_of(body_leaves(block.body), 1 + len(block.body.system) + done.action),
            receipt=leaf_of(receipt_leaves(result), receipt_leaf),
            identity=(member_leaves(block.state, late),) if late else (),
        )

    def _roll_part(self, block: GameStep, result: RollResult) -> RollPart | tuple[int, int]:
        """Return the proof of a block's roll, or the entry of a move's in `Bundle.moved_rolls`."""
        if isinstance(block, ProvedMove):
            return block.state.height, result.session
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
            settle=self._finality_proof(block),
            item=leaf_of(body_leaves(block.body), 1 + settle_indices[0]),
            result=leaf_of(leaves, leaves.index(encode(result))),
        )

    def _closing_block(self, block: ReplayedBlock, slot: int) -> ReplayedBlock:
        """Return the earlier block that closed betting for a roll.

        The roll is the one that `block` settled in the game session at `slot`.
        """
        roll = _beacon_roll_of(block, slot)
        height = next(each.height for each in block.before.beacon.pending if each.roll == roll)
        if (closing := self._reader.state_at(height)) is None:
            raise self._skipped(f"the bets on the roll in block {block.header.height}", height)
        return closing

    def _closed_state(self, step: GameStep, slot: int) -> ChainState:
        """Return the state with the bets of the roll that `step` settled in a session."""
        return (
            step.before if isinstance(step, ProvedMove) else self._closing_block(step, slot).state
        )

    def _session_part(self, block: GameStep, slot: int) -> SessionPart:
        """Return the proof of the state of session `slot` after this block."""
        state = block.state
        sessions = state.game.leaves().sessions
        return SessionPart(
            block=NO_BLOCK if isinstance(block, ProvedMove) else self._finality_proof(block),
            roots=state_roots(
                state.position, state.closed, state.game, state.membership, state.beacon
            ),
            session=leaf_of([leaf for leaf, _ in sessions], slot),
            seats=sessions[slot][1],
        )

    def _finality_proof(self, block: ReplayedBlock) -> FinalHeader:
        height = block.header.height
        proof = finality_of(self._lineage.chain_of(block), height)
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
