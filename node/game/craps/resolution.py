"""Decide how a roll affects a craps bet. Settlement, exposure and odds all use `decide`.

Every bet is decided according to the puck before the roll (R8).
"""

from collections.abc import Mapping
from enum import Enum
from types import MappingProxyType
from typing import NamedTuple

from node.game.craps import payouts
from node.game.craps.bets import (
    CRAPS_NUMBERS,
    FLAT_OF,
    HARD_NUMBERS,
    POINTS,
    SMALL_NUMBERS,
    TALL_NUMBERS,
    CrapsBet,
)
from node.game.craps.board import (
    POINT,
    ROLLS,
    WINS,
    all_rolled,
    different_doubles,
    different_points,
    times_made,
    times_rolled,
)
from node.game.craps.params import CrapsParams
from node.game.rules import BetKey, Board, Odds

_ALL_NUMBERS = (*SMALL_NUMBERS, *TALL_NUMBERS)
_POINT_BETS = frozenset(
    {CrapsBet.PASS, CrapsBet.DONT_PASS, CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS}
)
"""Bets whose number is the current point, and is not part of their key."""
_INACTIVE_WHEN_OFF = frozenset(
    {
        CrapsBet.PLACE,
        CrapsBet.PLACE_LOSE,
        CrapsBet.BUY,
        CrapsBet.LAY,
        CrapsBet.BIG,
        CrapsBet.HARD,
    }
)
"""Bets that a roll does not affect while they are off (R21). Odds are returned instead (R19)."""


class BetEffect(Enum):
    """The ways in which a roll can affect a bet."""

    NOTHING = "nothing"
    LOSE = "lose"
    WIN = "win"
    """The bet is paid, and its stake is returned."""
    WIN_AND_STAY = "win and stay"
    """The bet is paid, and its stake stays up (R21, R25)."""
    RETURN = "return"
    """The stake is returned: a push, or odds that were off when their flat bet was decided."""
    MOVE = "move"
    """The bet travels to a number, still undecided."""


class BetVerdict(NamedTuple):
    """How a roll affects a bet, with the payout of a win or the destination of a move."""

    effect: BetEffect
    odds: Odds = Odds(0, 1)
    number: int = 0


class CrapsRoll(NamedTuple):
    """One roll: the boards before and after it, and the two dice in ascending order."""

    before: Board
    after: Board
    low: int
    high: int

    @property
    def total(self) -> int:
        """The sum of the two dice."""
        return self.low + self.high

    @property
    def point(self) -> int:
        """The point before the roll, or 0 on a come-out roll."""
        return self.before[POINT]

    @property
    def is_hard(self) -> bool:
        """True if the roll is a hard 4, 6, 8 or 10."""
        return self.low == self.high and self.total in HARD_NUMBERS

    @property
    def is_seven_out(self) -> bool:
        """True if the roll is a seven-out, which ends the hand (R4)."""
        return self.total == 7 and self.point != 0


NOTHING = BetVerdict(BetEffect.NOTHING)
LOSE = BetVerdict(BetEffect.LOSE)
RETURN = BetVerdict(BetEffect.RETURN)


def _win(odds: Odds) -> BetVerdict:
    return BetVerdict(BetEffect.WIN, odds)


def is_callable(params: CrapsParams, kind: int) -> bool:
    """Return True if this kind of bet can be called on or off (R17, R19, R21, R22, R25)."""
    if kind == CrapsBet.BIG:
        return bool(params.big_as_place)
    return kind in FLAT_OF or kind in _CALLABLE_KINDS


_CALLABLE_KINDS = (CrapsBet.PLACE, CrapsBet.PLACE_LOSE, CrapsBet.BUY, CrapsBet.LAY, CrapsBet.HARD)


def is_working(params: CrapsParams, board: Board, kind: int, called: int) -> bool:
    """Return True if a bet works on the next roll. `called` is 0 (default), 1 (on) or 2 (off)."""
    if called:
        return called == 1
    if board[POINT]:
        return True
    match kind:
        case CrapsBet.PLACE | CrapsBet.BUY | CrapsBet.COME_ODDS | CrapsBet.PUT_ODDS:
            return False
        case CrapsBet.PLACE_LOSE | CrapsBet.LAY:
            return not params.lay_off_come_out
        case CrapsBet.HARD:
            return not params.hard_off_come_out
        case CrapsBet.BIG:
            return not params.big_as_place
        case _:
            return True


def decide(params: CrapsParams, key: BetKey, called: int, roll: CrapsRoll) -> BetVerdict:
    """Return how `roll` affects a bet. `called` is 0 (default), 1 (on) or 2 (off)."""
    kind, total = CrapsBet(key.kind), roll.total
    number = roll.point if kind in _POINT_BETS else key.number
    working = is_working(params, roll.before, kind, called)
    match kind:
        case CrapsBet.PASS | CrapsBet.COME if number == 0:
            return _come(params, kind, total)
        case CrapsBet.DONT_PASS | CrapsBet.DONT_COME if number == 0:
            return _dont_come(params, kind, total)
        case CrapsBet.PASS | CrapsBet.COME | CrapsBet.PUT:
            return _number_first(number, total, payouts.EVEN)
        case CrapsBet.DONT_PASS | CrapsBet.DONT_COME:
            return _seven_first(number, total, payouts.EVEN)
        case CrapsBet.PASS_ODDS | CrapsBet.COME_ODDS | CrapsBet.PUT_ODDS:
            verdict = _number_first(number, total, payouts.TRUE_ODDS[number])
            return verdict if working or verdict is NOTHING else RETURN
        case CrapsBet.DONT_PASS_ODDS | CrapsBet.DONT_COME_ODDS:
            verdict = _seven_first(number, total, payouts.LAY_ODDS[number])
            return verdict if working or verdict is NOTHING else RETURN
        case _ if not working and kind in _INACTIVE_WHEN_OFF:
            return NOTHING
        case CrapsBet.PLACE:
            return _stay_up_on_win(_number_first(number, total, payouts.PLACE[number]))
        case CrapsBet.BUY:
            return _stay_up_on_win(_number_first(number, total, payouts.TRUE_ODDS[number]))
        case CrapsBet.PLACE_LOSE:
            return _seven_first(number, total, payouts.PLACE_LOSE[number])
        case CrapsBet.LAY:
            return _seven_first(number, total, payouts.LAY_ODDS[number])
        case CrapsBet.BIG:
            verdict = _number_first(number, total, payouts.EVEN)
            return _stay_up_on_win(verdict) if params.big_as_place else verdict
        case CrapsBet.YES:
            return _number_first(number, total, payouts.YES[number])
        case CrapsBet.NO:
            return _seven_first(number, total, payouts.NO[number])
        case CrapsBet.HARD:
            if total == number and not roll.is_hard:
                return LOSE
            return _stay_up_on_win(_number_first(number, total, payouts.HARD[number]))
        case (
            CrapsBet.FIELD
            | CrapsBet.ANY_SEVEN
            | CrapsBet.ANY_CRAPS
            | CrapsBet.HORN
            | CrapsBet.HOP
            | CrapsBet.NEXT
        ):
            odds = _one_roll(params, kind, number, roll)
            return LOSE if odds is None else _win(odds)
        case (
            CrapsBet.SMALL
            | CrapsBet.TALL
            | CrapsBet.ALL
            | CrapsBet.REPEAT
            | CrapsBet.HOT_ROLLER
            | CrapsBet.DOUBLES
        ):
            return _until_seven(params, kind, number, roll)
        case CrapsBet.FIRE | CrapsBet.RIDE_LINE | CrapsBet.REPLAY:
            return _until_seven_out(kind, roll)
        case CrapsBet.MUGGSY:
            return _muggsy(roll)
        case CrapsBet.TWICE_HARD:
            return _twice_hard(number, roll)


def _number_first(number: int, total: int, odds: Odds) -> BetVerdict:
    if total == number:
        return _win(odds)
    return LOSE if total == 7 else NOTHING


def _seven_first(number: int, total: int, odds: Odds) -> BetVerdict:
    if total == 7:
        return _win(odds)
    return LOSE if total == number else NOTHING


def _stay_up_on_win(verdict: BetVerdict) -> BetVerdict:
    return (
        verdict._replace(effect=BetEffect.WIN_AND_STAY)
        if verdict.effect is BetEffect.WIN
        else verdict
    )


def _travel(kind: CrapsBet, total: int) -> BetVerdict:
    """Return the verdict for a line or come bet when its come-out roll sets a number."""
    # Pass and don't pass do not move, because the puck marks their number.
    return (
        NOTHING
        if kind in {CrapsBet.PASS, CrapsBet.DONT_PASS}
        else BetVerdict(BetEffect.MOVE, number=total)
    )


def _come(params: CrapsParams, kind: CrapsBet, total: int) -> BetVerdict:
    """Decide a pass or come bet on its come-out roll (R3, R13).

    In crapless craps, 2, 3, 11 and 12 are in `params.points`, so only a 7 decides the bet.
    """
    if total in params.points:
        return _travel(kind, total)
    return LOSE if total in CRAPS_NUMBERS else _win(payouts.EVEN)


def _dont_come(params: CrapsParams, kind: CrapsBet, total: int) -> BetVerdict:
    """Decide a don't pass or don't come bet on its come-out roll (R12, R15)."""
    if total in params.points:
        return _travel(kind, total)
    if total == params.bar:
        return RETURN
    return _win(payouts.EVEN) if total in CRAPS_NUMBERS else LOSE


def _one_roll(params: CrapsParams, kind: CrapsBet, number: int, roll: CrapsRoll) -> Odds | None:
    """Return the payout of a one-roll bet, or None if it loses (R9, R26)."""
    total = roll.total
    wins, odds = False, payouts.EVEN
    match kind:
        case CrapsBet.FIELD:
            if total in payouts.FIELD_EVEN:
                return payouts.EVEN
            return {2: Odds(params.field_2, 1), 12: Odds(params.field_12, 1)}.get(total)
        case CrapsBet.ANY_SEVEN:
            wins, odds = total == 7, payouts.ANY_SEVEN
        case CrapsBet.ANY_CRAPS:
            wins, odds = total in CRAPS_NUMBERS, payouts.ANY_CRAPS
        case CrapsBet.HORN:
            wins, odds = total == number, payouts.HORN[number]
        case CrapsBet.HOP:
            hard = roll.low == roll.high
            wins = number == roll.low * 10 + roll.high
            odds = payouts.HOP_HARD if hard else payouts.HOP_EASY
        case _:
            wins, odds = total == number, payouts.NEXT[number]
    return odds if wins else None


def _until_seven(params: CrapsParams, kind: CrapsBet, number: int, roll: CrapsRoll) -> BetVerdict:
    """Decide a side bet that ends on any seven, including a come-out seven (R28)."""
    if roll.total == 7:
        odds = None
        if kind == CrapsBet.HOT_ROLLER:
            odds = payouts.payout_for_count(payouts.HOT_ROLLER, roll.before[ROLLS])
        elif kind == CrapsBet.DOUBLES:
            odds = payouts.payout_for_count(payouts.DOUBLES, different_doubles(roll.before))
        return LOSE if odds is None else _win(odds)
    is_complete, odds = False, Odds(params.small_tall_pay, 1)
    match kind:
        case CrapsBet.SMALL:
            is_complete = all_rolled(roll.after, SMALL_NUMBERS)
        case CrapsBet.TALL:
            is_complete = all_rolled(roll.after, TALL_NUMBERS)
        case CrapsBet.ALL:
            is_complete, odds = all_rolled(roll.after, _ALL_NUMBERS), Odds(params.all_pay, 1)
        case CrapsBet.REPEAT:
            is_complete = times_rolled(roll.after, number) == payouts.REPEAT_TIMES[number]
            odds = payouts.REPEAT[number]
        case _:
            pass
    return _win(odds) if is_complete else NOTHING


def _until_seven_out(kind: CrapsBet, roll: CrapsRoll) -> BetVerdict:
    """Decide a side bet that lasts until the end of the shooter's hand (R28)."""
    if roll.is_seven_out:
        odds = None
        if kind == CrapsBet.FIRE:
            odds = payouts.payout_for_count(payouts.FIRE, different_points(roll.before))
        elif kind == CrapsBet.RIDE_LINE:
            odds = payouts.payout_for_count(payouts.RIDE_LINE, roll.before[WINS])
        return LOSE if odds is None else _win(odds)
    if kind == CrapsBet.FIRE and different_points(roll.after) == len(POINTS):
        return _win(payouts.FIRE[len(POINTS)])  # top prize, so pay immediately
    # The bet comes down when it wins, so it cannot be paid again on a later roll.
    made = times_made(roll.after, roll.point)
    return (
        _win(payouts.REPLAY)
        if kind == CrapsBet.REPLAY and made == payouts.REPLAY_TIMES
        else NOTHING
    )


def _muggsy(roll: CrapsRoll) -> BetVerdict:
    """Decide Muggsy's corner: it wins on a come-out seven, or a seven right after the point."""
    if roll.point:
        return _win(payouts.MUGGSY_POINT) if roll.total == 7 else LOSE
    if roll.total == 7:
        return _win(payouts.MUGGSY_COME_OUT)
    return NOTHING if roll.after[POINT] else LOSE


def _twice_hard(number: int, roll: CrapsRoll) -> BetVerdict:
    """Decide twice hard. `number` is the first hardway rolled, or 0 before the first roll."""
    if not roll.is_hard:
        return LOSE
    if not number:
        return BetVerdict(BetEffect.MOVE, number=roll.total)
    return _win(payouts.TWICE_HARD_SAME if roll.total == number else payouts.TWICE_HARD_OTHER)


def prizes(params: CrapsParams, key: BetKey, point: int) -> tuple[tuple[str, Odds], ...]:
    """Return every payout that a bet can still win, each with a label of its condition.

    The label is empty if there is only one payout. `point` supplies the number of pass and don't
    pass odds, whose keys have none.
    """
    kind, number = CrapsBet(key.kind), key.number or point
    match kind:
        case (
            CrapsBet.PASS
            | CrapsBet.COME
            | CrapsBet.PUT
            | CrapsBet.DONT_PASS
            | CrapsBet.DONT_COME
            | CrapsBet.BIG
        ):
            return (("", payouts.EVEN),)
        case CrapsBet.PASS_ODDS | CrapsBet.COME_ODDS | CrapsBet.PUT_ODDS | CrapsBet.BUY:
            return (("", payouts.TRUE_ODDS[number]),)
        case CrapsBet.DONT_PASS_ODDS | CrapsBet.DONT_COME_ODDS | CrapsBet.LAY:
            return (("", payouts.LAY_ODDS[number]),)
        case CrapsBet.FIELD:
            even = ",".join(map(str, payouts.FIELD_EVEN))
            two, twelve = Odds(params.field_2, 1), Odds(params.field_12, 1)
            return ((f"on {even}", payouts.EVEN), ("on 2", two), ("on 12", twelve))
        case CrapsBet.ANY_SEVEN:
            return (("", payouts.ANY_SEVEN),)
        case CrapsBet.ANY_CRAPS:
            return (("", payouts.ANY_CRAPS),)
        case CrapsBet.HOP:
            return (("", payouts.HOP_HARD if number % 11 == 0 else payouts.HOP_EASY),)
        case CrapsBet.SMALL | CrapsBet.TALL:
            return (("", Odds(params.small_tall_pay, 1)),)
        case CrapsBet.ALL:
            return (("", Odds(params.all_pay, 1)),)
        case CrapsBet.FIRE | CrapsBet.HOT_ROLLER | CrapsBet.RIDE_LINE | CrapsBet.DOUBLES:
            table = _LEVEL_TABLES[kind]
            return tuple((f"for {level}", odds) for level, odds in table.items())
        case CrapsBet.MUGGSY:
            after_point = ("on point-seven", payouts.MUGGSY_POINT)
            return (after_point,) if point else (("on seven", payouts.MUGGSY_COME_OUT), after_point)
        case CrapsBet.TWICE_HARD:
            return (("the same", payouts.TWICE_HARD_SAME), ("different", payouts.TWICE_HARD_OTHER))
        case CrapsBet.REPLAY:
            return (("", payouts.REPLAY),)
        case _:
            return (("", _BY_NUMBER[kind][number]),)


_BY_NUMBER: Mapping[int, Mapping[int, Odds]] = MappingProxyType(
    {
        CrapsBet.PLACE: payouts.PLACE,
        CrapsBet.PLACE_LOSE: payouts.PLACE_LOSE,
        CrapsBet.HARD: payouts.HARD,
        CrapsBet.HORN: payouts.HORN,
        CrapsBet.NEXT: payouts.NEXT,
        CrapsBet.YES: payouts.YES,
        CrapsBet.NO: payouts.NO,
        CrapsBet.REPEAT: payouts.REPEAT,
    }
)
_LEVEL_TABLES: Mapping[int, Mapping[int, Odds]] = MappingProxyType(
    {
        CrapsBet.FIRE: payouts.FIRE,
        CrapsBet.HOT_ROLLER: payouts.HOT_ROLLER,
        CrapsBet.RIDE_LINE: payouts.RIDE_LINE,
        CrapsBet.DOUBLES: payouts.DOUBLES,
    }
)
