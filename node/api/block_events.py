"""Work out the events of a block, which are the same whether it is new or read from the store.

A cursor counts these events, so a new kind must come after all others in its block.
"""

from collections.abc import Iterator
from itertools import count, zip_longest
from typing import NamedTuple

from consensus.protocol.messages import Body
from node.api.cursor import Cursor, Place, game_of
from node.api.events import (
    BetPlaced,
    BetTakenDown,
    DiceRolled,
    Payout,
    PlayerJoined,
    PlayerLeft,
    PlayerRemoved,
    PlayerSat,
    TableEvent,
)
from node.game.operations import Reduce, TakeDown, bets_of
from node.game.receipts import RollResult
from node.game.registry import outcome_name
from node.game.rules import Bet, BetKey, GameRules, ordinal
from node.game.seat import Seat
from node.game.session import GameSession
from node.proofs.bet_outcome import BetId
from node.proofs.receipt import ExecutedOperation, operations_of
from node.replica.state import ChainState
from node.storage.table_file import Table
from node.views.table import roll_view


class Step(NamedTuple):
    """A final block with the states around it. A move to a new table is a step without a body."""

    table: bytes
    body: Body | None
    before: ChainState
    state: ChainState


class _Spot(NamedTuple):
    """Where a bet lies."""

    session: int
    player: int
    key: BetKey


class _Stake(NamedTuple):
    chips: int
    id: str


_NO_STAKE = _Stake(0, "")


class BlockEvents:
    """The events of one step of the game that is played at `table`. Use an instance only once."""

    def __init__(self, table: Table, rules: GameRules, step: Step) -> None:
        self._game, self._rules, self._step = game_of(table), rules, step
        self._numbers = count(1)
        self._stakes: dict[_Spot, _Stake] = {}  # The layout, as far as events have explained it.

    def rolls(self) -> list[DiceRolled]:
        """Return the rolls, which are the first events."""
        return [self._dice_rolled(roll) for roll in self._step.state.result.rolls]

    def all(self) -> Iterator[TableEvent]:
        """Yield the events in order."""
        step, seats = self._step, list(_changed_seats(self._step))
        old = [(session, seat) for session, seat, _ in seats if seat]
        new = [(session, seat) for session, _, seat in seats if seat]
        were_seated, are_seated = self._seated(old), self._seated(new)
        self._stakes = self._stakes_of(old)
        yield from self.rolls()
        for roll in step.state.result.rolls:
            self._settle(roll)
        members, earlier = step.state.membership.members, step.before.membership.members
        for member in members[len(earlier) :]:
            yield PlayerJoined(player=member.nickname, **self._place())
        for session, player in sorted(are_seated - were_seated):
            yield PlayerSat(session=session, player=self._name(player), **self._place())
        for done in () if step.body is None else operations_of(step.body, step.state.result):
            if not done.receipt.code:
                yield from self._bet_changes(done)
        remaining = self._stakes_of(new)
        for spot, stake in sorted(self._stakes.items()):
            yield from self._take_down(spot, stake.chips - remaining.get(spot, _NO_STAKE).chips)
        for session, player in sorted(were_seated - are_seated):
            yield PlayerLeft(session=session, player=self._name(player), **self._place())
        for was, member in () if members is earlier else zip(earlier, members, strict=False):
            if member.removed and not was.removed:
                yield PlayerRemoved(player=member.nickname, **self._place())

    def _place(self) -> Place:
        table, state = self._step.table, self._step.state
        return Place(
            game=self._game.hex(), table=table.hex(), block=state.height, time_ms=state.time_ms,
            cursor=Cursor(table, state.height, next(self._numbers)).text,
        )  # fmt: skip

    def _name(self, player: int) -> str:
        return self._step.state.membership.members[player].nickname

    def _holder(self, session: int, player: int) -> int:
        """Return who has a player's seat after the step, which may have restored it to a phone."""
        step = self._step
        if len(step.state.game.accounts) == len(step.before.game.accounts):
            return player
        after = step.state.game.sessions[session]
        return player if after is None else after.holder_of(player)

    def _spot(self, session: int, player: int, kind: int, number: int) -> _Spot:
        return _Spot(session, self._holder(session, player), BetKey(kind, number))

    def _seated(self, seats: list[tuple[int, Seat]]) -> set[tuple[int, int]]:
        return {(n, self._holder(n, seat.player)) for n, seat in seats if not seat.riding}

    def _stakes_of(self, seats: list[tuple[int, Seat]]) -> dict[_Spot, _Stake]:
        return {
            self._spot(session, seat.player, *key): _Stake(bet.stake, _id_of(bet))
            for session, seat in seats
            for key, bet in seat.bets.items()
        }

    def _add(self, spot: _Spot, chips: int, bet_id: str) -> None:
        old = self._stakes.get(spot, _NO_STAKE)
        self._stakes[spot] = _Stake(old.chips + chips, old.id if old.chips else bet_id)

    def _dice_rolled(self, roll: RollResult) -> DiceRolled:
        session = self._step.before.game.sessions[roll.session]
        ids = [_id_in(session, row.player, BetKey(row.kind, row.number)) for row in roll.bets]
        payouts = tuple(
            Payout(player=self._name(paid.player), bet=paid.name, chips=paid.chips, id=bet_id or "")
            for paid, bet_id in zip_longest(roll_view(roll, self._rules).payouts, ids)
        )
        return DiceRolled(
            session=roll.session, number=roll.number, dice=roll.dice, payouts=payouts,
            outcome=outcome_name(self._rules, roll.dice), **self._place(),
        )  # fmt: skip

    def _settle(self, roll: RollResult) -> None:
        for row in roll.bets:
            self._stakes.pop(self._spot(roll.session, row.player, row.kind, row.number), None)
        for row in roll.bets:
            self._add(
                self._spot(roll.session, row.player, row.new_kind, row.new_number), row.left, ""
            )
        for back in roll.returned:
            self._stakes.pop(self._spot(back.session, back.player, back.kind, back.number), None)

    def _bet_changes(self, done: ExecutedOperation) -> Iterator[TableEvent]:
        operation, bets = done.operation, bets_of(done.operation)
        for part, bet in enumerate(bets):
            spot = self._spot(bet.session, done.player, bet.kind, bet.number)
            self._add(spot, bet.amount, done.id.text)
            yield BetPlaced(
                id=BetId(done.id.height, done.id.index, part if len(bets) > 1 else None).text,
                session=bet.session, player=self._name(done.player),
                bet=self._rules.bet_name(spot.key), chips=bet.amount, **self._place(),
            )  # fmt: skip
        if isinstance(operation, Reduce | TakeDown):
            spot = self._spot(operation.session, done.player, operation.kind, operation.number)
            whole = self._stakes.get(spot, _NO_STAKE).chips
            yield from self._take_down(spot, getattr(operation, "amount", whole))

    def _take_down(self, spot: _Spot, chips: int) -> Iterator[BetTakenDown]:
        if chips > 0:
            stake = self._stakes.get(spot, _NO_STAKE)
            self._stakes[spot] = _Stake(stake.chips - chips, stake.id)
            yield BetTakenDown(
                id=stake.id, session=spot.session, player=self._name(spot.player),
                bet=self._rules.bet_name(spot.key), chips=chips, **self._place(),
            )  # fmt: skip


def _changed_seats(step: Step) -> Iterator[tuple[int, Seat | None, Seat | None]]:
    """Yield the session and both versions of each seat that a step may have changed."""
    sessions = zip_longest(step.before.game.sessions, step.state.game.sessions)
    for number, (before, after) in enumerate(sessions):
        if before is not after:
            seats = zip_longest(before.seats if before else (), after.seats if after else ())
            yield from ((number, old, new) for old, new in seats if old is not new)


def _id_in(session: GameSession | None, player: int, key: BetKey) -> str:
    seat = session and player in session.seat_of and session.seats[session.seat_of[player]]
    return _id_of(seat.bets[key]) if isinstance(seat, Seat) and key in seat.bets else ""


def _id_of(bet: Bet) -> str:
    """Return the id of the operation that is a bet's `ordinal`, or "" if that is a roll's."""
    height, index = divmod(bet.id, ordinal(1, 0))
    return "" if bet.id == ordinal(height + 1) else BetId(height, index).text
