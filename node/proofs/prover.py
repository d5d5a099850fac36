"""Makes proofs for strangers from somebody's own chain, by executing it again (`node/proofs/verifier.py`)."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from consensus.beacon.block_items import SETTLE_KIND, Settle
from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as, encode
from consensus.light_client import FinalHeader, Trusted
from consensus.protocol.messages import BlockFlag, body_leaves
from node.errors import OperatorError
from node.game.operations import PlaceBet, bets_of
from node.game.receipts import Receipt, RollResult
from node.game.rules import BetKey
from node.proofs.bet_outcome import BetName, BetTrail, ProvedGame, ProvedRoll
from node.proofs.receipt import OperationPart
from node.proofs.replay import MissingError, ReplayedBlock, StoredChain, finality_of, replay
from node.proofs.verifier import MAGIC, Bundle, GamePart, RollPart
from node.replica.epoch_change import EpochChange, leaf_of, member_leaves, step_of
from node.replica.execution import kind_of
from node.replica.membership import Member, founders_of
from node.replica.mempool import ActionBody, AnyOperation
from node.replica.state import (
    RECEIPTS_PER_LEAF,
    ChainContext,
    chain_leaf,
    receipt_leaves,
    state_roots,
)
from node.storage.table_file import Table


def prove_bet(table: Table, terms: ChainContext, chain: StoredChain, name: BetName) -> bytes:
    """Return the proof of how a bet ended.

    Raises:
        OperatorError: There is no such bet, or it still lies on the layout.
        RefutedError: The chain does not hold.
        MissingError: The chain lacks something.
    """
    prover = _Prover(table, terms, chain)
    found: _Followed | None = None
    for step in prover.steps():
        if found is not None:
            found.go_through(step)
        elif step.header.height == name.height:
            found = _Followed(prover, *prover.bet(step, name), name)
        if found is not None and found.has_ended(step):
            bet = found.part, name.part or 0
            return prover.bundle(len(prover.epochs), bet, found.rolls, found.down)
    if found is None:
        raise OperatorError(f"there is no block {name.height}; the newest is {chain.newest}")
    raise OperatorError(
        f"the bet {name.text} still lies on the layout in the newest block, {chain.newest}: prove it "
        "when it is decided"
    )


class _Followed:
    """A bet being followed through the chain, with what shows the way that it took."""

    def __init__(
        self, prover: "_Prover", part: OperationPart, placed: PlaceBet, name: BetName
    ) -> None:
        self.part = part
        self.rolls: list[RollPart] = []
        self.down: tuple[GamePart, ...] = ()
        self._prover, self._slot = prover, placed.session
        self._trail = BetTrail(part.player, placed, name)
        self._before: ReplayedBlock | None = None

    def go_through(self, step: ReplayedBlock) -> None:
        """Follow the roll that a block settled if it did something to the bet, or was its last."""
        for result in step.state.result.rolls:
            if result.session == self._slot and (
                self._trail.row_of(result) or not self._trail.find(self._game(step))
            ):
                game = self._game(self._prover.closed(step, self._slot))
                self._trail.follow(ProvedRoll(height=step.header.height, result=result, game=game))
                self.rolls.append(self._prover.roll(step, result))
                self._before = None

    def has_ended(self, step: ReplayedBlock) -> bool:
        """Say whether the bet was decided, or is no more on the layout behind this block."""
        if not self._trail.is_decided and not self._trail.find(self._game(step)):
            steps = (step,) if self._before is None else (self._before, step)
            self.down = tuple(self._prover.game(one, self._slot) for one in steps)
        self._before = step
        return self._trail.is_decided or bool(self.down)

    def _game(self, step: ReplayedBlock) -> ProvedGame:
        session = step.state.game.sessions[self._slot]
        return ProvedGame(height=step.header.height, slot=self._slot, session=session)


def prove_roll(
    table: Table, terms: ChainContext, chain: StoredChain, number: int, serial: int | None
) -> bytes:
    """Return the proof of roll `number` of a game, by default of the newest that has one.

    Raises:
        OperatorError: There is no such roll.
        RefutedError: The chain does not hold.
        MissingError: The chain lacks something.
    """
    prover = _Prover(table, terms, chain)
    found: tuple[int, RollPart] | None = None
    for step in prover.steps():
        for result in step.state.result.rolls:
            if result.number == number and serial in (None, result.serial):
                found = (step.trusted.epoch, prover.roll(step, result))
    if found is None:
        raise OperatorError(f"there is no settled roll {number} in the blocks up to {chain.newest}")
    epochs, part = found
    return prover.bundle(epochs, None, [part], ())


@dataclass(frozen=True, slots=True, kw_only=True)
class PlacedBet:
    """A bet that the table took, by the name under which it can be proved."""

    name: BetName
    player: str
    key: BetKey
    amount: int


def list_bets(table: Table, terms: ChainContext, chain: StoredChain) -> Iterator[PlacedBet]:
    """Yield every bet that the table took, in order.

    Raises:
        RefutedError: The chain does not hold.
        MissingError: The chain lacks something.
    """
    voters = table.descriptor.validators
    for step in replay(terms, founders_of(table.descriptor), voters, chain):
        index = 0
        for envelope, (player, _, receipts) in zip(
            step.body.actions, step.state.result.actions, strict=True
        ):
            operations = decode_as(parse_envelope(envelope).payload, ActionBody).operations
            for operation, receipt in zip(operations, receipts, strict=True):
                bets = () if receipt.code else bets_of(operation)
                for part, bet in enumerate(bets):
                    yield PlacedBet(
                        name=BetName(step.header.height, index, part if len(bets) > 1 else None),
                        player=step.state.membership.members[player].nickname,
                        key=BetKey(bet.kind, bet.number),
                        amount=bet.amount,
                    )
                index += 1


def find_receipt(
    table: Table, terms: ChainContext, chain: StoredChain, height: int, index: int
) -> tuple[Trusted, OperationPart, Member]:
    """Return what proves the receipt of operation `index` of block `height`, and whose it is.

    With it comes the epoch of the block, whose voters the chain proves.

    Raises:
        OperatorError: There is no such operation.
        RefutedError: The chain does not hold.
        MissingError: The chain lacks something.
    """
    prover = _Prover(table, terms, chain)
    for step in prover.steps():
        if step.header.height == height:
            part, _, _ = prover.operation(step, index)
            return step.trusted, part, step.state.membership.members[part.player]
    raise OperatorError(f"there is no block {height}; the newest is {chain.newest}")


class _Prover:
    """One chain going by: the ends of epochs so far, and the blocks whose rolls are open."""

    def __init__(self, table: Table, terms: ChainContext, chain: StoredChain) -> None:
        self._table, self._terms, self._chain = table, terms, chain
        self._founders = founders_of(table.descriptor)
        self._closes: dict[int, ReplayedBlock] = {}
        self.epochs: list[EpochChange] = []

    def steps(self) -> Iterator[ReplayedBlock]:
        voters = self._table.descriptor.validators
        for step in replay(self._terms, self._founders, voters, self._chain):
            state, height = step.state, step.header.height
            if state.result.closed:
                self._closes[height] = step
            yield step
            waiting = [roll.height for roll in state.beacon.pending]
            self._closes = {at: one for at, one in self._closes.items() if at in waiting}
            if step.header.flags == BlockFlag.SEAL:
                self.epochs.append(step_of(state.result, self._final(height)))

    def bundle(
        self,
        epochs: int,
        bet: tuple[OperationPart, int] | None,
        rolls: Sequence[RollPart],
        down: tuple[GamePart, ...],
    ) -> bytes:
        table = self._table
        bundle = Bundle(
            table.descriptor,
            table.accepts,
            tuple(self.epochs[:epochs]),
            () if bet is None else (bet[0],),
            0 if bet is None else bet[1],
            tuple(rolls),
            down,
        )
        return MAGIC + encode(bundle)

    def bet(self, step: ReplayedBlock, name: BetName) -> tuple[OperationPart, PlaceBet]:
        """Return a bet of this block with what proves its operation; `OperatorError`."""
        part, operation, receipt = self.operation(step, name.index)
        where, bets = f"operation {name.index} of block {name.height}", bets_of(operation)
        if not bets:
            raise OperatorError(f"{where} is {type(operation).__name__}, not a bet")
        if receipt.code:
            raise OperatorError(f"the table refused {where}")
        if name.part is None and len(bets) > 1:
            last = f"{name.text}.{len(bets) - 1}"
            raise OperatorError(f"{where} placed several bets: name one, {name.text}.0 to {last}")
        if (at := name.part or 0) >= len(bets):
            raise OperatorError(f"{where} placed no bet {name.text}: see the list")
        return part, bets[at]

    def operation(
        self, step: ReplayedBlock, index: int
    ) -> tuple[OperationPart, AnyOperation, Receipt]:
        """Return an operation of this block, its receipt, and the part that proves both."""
        height, at = step.header.height, index
        actions, number, first = step.state.result.actions, 0, 0
        while number < len(actions) and at >= (count := len(actions[number][2])):
            at, number, first = at - count, number + 1, first + -(-count // RECEIPTS_PER_LEAF)
        if number == len(actions):
            raise OperatorError(f"block {height} has no operation {index}")
        player, _, receipts = actions[number]
        envelope = parse_envelope(step.body.actions[number])
        operation = decode_as(envelope.payload, ActionBody).operations[at]
        late = player >= len(self._founders)
        part = OperationPart(
            block=self._final(height),
            player=player,
            position=at,
            action=leaf_of(body_leaves(step.body), 1 + len(step.body.system) + number),
            receipt=leaf_of(receipt_leaves(step.state.result), first + at // RECEIPTS_PER_LEAF),
            identity=(member_leaves(step.state, (player,)),) if late else (),
        )
        return part, operation, receipts[at]

    def roll(self, step: ReplayedBlock, result: RollResult) -> RollPart:
        """Return the part of a roll that this block settled."""
        closed = self.closed(step, result.session)
        state, beacon_roll = closed.state, _roll_of(step, result.session)
        settles = [
            at
            for at, item in enumerate(step.body.system)
            if kind_of(item) == SETTLE_KIND and decode_as(item, Settle).roll == beacon_roll
        ]
        leaves, dice = receipt_leaves(step.state.result), state.beacon.leaves()
        return RollPart(
            closed=self.game(closed, result.session),
            chain=chain_leaf(state.place, state.closed, state.game),
            dealings=leaf_of(dice, len(dice) - 1),
            settle=self._final(step.header.height),
            item=leaf_of(body_leaves(step.body), 1 + settles[0]),
            result=leaf_of(leaves, leaves.index(encode(result))),
        )

    def closed(self, step: ReplayedBlock, slot: int) -> ReplayedBlock:
        """Return the block that closed the betting for the roll that this one settled there."""
        beacon_roll = _roll_of(step, slot)
        return self._closes[
            next(one.height for one in step.before.beacon.pending if one.roll == beacon_roll)
        ]

    def game(self, step: ReplayedBlock, slot: int) -> GamePart:
        """Return the part of a game behind this block."""
        state = step.state
        games = state.game.leaves().sessions
        return GamePart(
            block=self._final(step.header.height),
            roots=state_roots(
                state.place, state.closed, state.game, state.membership, state.beacon
            ),
            session=leaf_of([leaf for leaf, _ in games], slot),
            seats=games[slot][1],
        )

    def _final(self, height: int) -> FinalHeader:
        proof = finality_of(self._chain, height)
        if proof is None:
            raise MissingError(f"no certificate here shows that block {height} is final")
        return proof


def _roll_of(step: ReplayedBlock, slot: int) -> int:
    """Return the beacon's number of the roll that a block settled for a game."""
    return next(roll for roll, games in step.before.closed.items() if slot in games)
