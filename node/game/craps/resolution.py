"""What a roll does to a bet: the one place that decides, for settlement, exposure and analysis.

Every bet is judged against the puck as it stood before the roll (R8).
"""

from collections.abc import Mapping
from enum import Enum
from types import MappingProxyType
from typing import NamedTuple

from node.game.craps import payouts as pays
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
    all_seen,
    different_doubles,
    different_points,
    times_made,
    times_seen,
)
from node.game.craps.params import CrapsParams
from node.game.rules import BetKey, Board, Odds

_ALL_NUMBERS = (*SMALL_NUMBERS, *TALL_NUMBERS)
_ON_THE_PUCK = frozenset(
    {CrapsBet.PASS, CrapsBet.DONT_PASS, CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS}
)
"""Their number is the point, not one of their own."""
_REST_WHEN_OFF = frozenset(
    {
        CrapsBet.PLACE,
        CrapsBet.PLACE_LOSE,
        CrapsBet.BUY,
        CrapsBet.LAY,
        CrapsBet.BIG,
        CrapsBet.HARD,
    }
)
"""Nothing happens to them while they are off (R21); odds go back instead (R19)."""


class BetFate(Enum):
    """What can happen to a bet."""

    NOTHING = "nothing"
    LOSE = "lose"
    WIN = "win"
    """Paid, and the stake comes back."""
    WIN_AND_STAY = "win and stay"
    """Paid, and the stake stays up (R21, R25)."""
    RETURN = "return"
    """A push, or odds whose flat bet was decided while they were off."""
    MOVE = "move"
    """To another number, undecided."""


class BetVerdict(NamedTuple):
    """An effect, with what a win pays, and where a bet moves to."""

    effect: BetFate
    odds: Odds = Odds(0, 1)
    number: int = 0


class Throw(NamedTuple):
    """One roll as a bet sees it: the boards around it, the dice, lower one first."""

    before: Board
    after: Board
    low: int
    high: int

    @property
    def total(self) -> int:
        """The sum of the dice."""
        return self.low + self.high

    @property
    def point(self) -> int:
        """The puck before the roll."""
        return self.before[POINT]

    @property
    def is_hard(self) -> bool:
        """Whether a hardway fell."""
        return self.low == self.high and self.total in HARD_NUMBERS

    @property
    def is_seven_out(self) -> bool:
        """Whether the roll ends the hand (R4)."""
        return self.total == 7 and self.point != 0


NOTHING = BetVerdict(BetFate.NOTHING)
LOSE = BetVerdict(BetFate.LOSE)
RETURN = BetVerdict(BetFate.RETURN)


def _win(odds: Odds) -> BetVerdict:
    return BetVerdict(BetFate.WIN, odds)


def is_callable(params: CrapsParams, kind: int) -> bool:
    """Say whether a player may call the bet on or off (R17, R19, R21, R22, R25)."""
    if kind == CrapsBet.BIG:
        return bool(params.big_as_place)
    return kind in FLAT_OF or kind in _NUMBER_KINDS


_NUMBER_KINDS = (CrapsBet.PLACE, CrapsBet.PLACE_LOSE, CrapsBet.BUY, CrapsBet.LAY, CrapsBet.HARD)


def is_working(params: CrapsParams, board: Board, kind: int, called: int) -> bool:
    """Say whether a bet is on for the next roll; `called` is 0 as the rules say, 1 on, 2 off."""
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


def decide(params: CrapsParams, key: BetKey, called: int, throw: Throw) -> BetVerdict:
    """Return what a throw does to a bet."""
    kind, total = CrapsBet(key.kind), throw.total
    number = throw.point if kind in _ON_THE_PUCK else key.number
    on = is_working(params, throw.before, kind, called)
    match kind:
        case CrapsBet.PASS | CrapsBet.COME if number == 0:
            return _come(params, kind, total)
        case CrapsBet.DONT_PASS | CrapsBet.DONT_COME if number == 0:
            return _dont_come(params, kind, total)
        case CrapsBet.PASS | CrapsBet.COME | CrapsBet.PUT:
            return _number_first(number, total, pays.EVEN)
        case CrapsBet.DONT_PASS | CrapsBet.DONT_COME:
            return _seven_first(number, total, pays.EVEN)
        case CrapsBet.PASS_ODDS | CrapsBet.COME_ODDS | CrapsBet.PUT_ODDS:
            verdict = _number_first(number, total, pays.TRUE_ODDS[number])
            return verdict if on or verdict is NOTHING else RETURN
        case CrapsBet.DONT_PASS_ODDS | CrapsBet.DONT_COME_ODDS:
            verdict = _seven_first(number, total, pays.LAY_ODDS[number])
            return verdict if on or verdict is NOTHING else RETURN
        case _ if not on and kind in _REST_WHEN_OFF:
            return NOTHING
        case CrapsBet.PLACE:
            return _staying(_number_first(number, total, pays.PLACE[number]))
        case CrapsBet.BUY:
            return _staying(_number_first(number, total, pays.TRUE_ODDS[number]))
        case CrapsBet.PLACE_LOSE:
            return _seven_first(number, total, pays.PLACE_LOSE[number])
        case CrapsBet.LAY:
            return _seven_first(number, total, pays.LAY_ODDS[number])
        case CrapsBet.BIG:
            verdict = _number_first(number, total, pays.EVEN)
            return _staying(verdict) if params.big_as_place else verdict
        case CrapsBet.YES:
            return _number_first(number, total, pays.YES[number])
        case CrapsBet.NO:
            return _seven_first(number, total, pays.NO[number])
        case CrapsBet.HARD:
            if total == number and not throw.is_hard:
                return LOSE
            return _staying(_number_first(number, total, pays.HARD[number]))
        case (
            CrapsBet.FIELD
            | CrapsBet.ANY_SEVEN
            | CrapsBet.ANY_CRAPS
            | CrapsBet.HORN
            | CrapsBet.HOP
            | CrapsBet.NEXT
        ):
            odds = _one_roll(params, kind, number, throw)
            return LOSE if odds is None else _win(odds)
        case (
            CrapsBet.SMALL
            | CrapsBet.TALL
            | CrapsBet.ALL
            | CrapsBet.REPEAT
            | CrapsBet.HOT_ROLLER
            | CrapsBet.DOUBLES
        ):
            return _until_seven(params, kind, number, throw)
        case CrapsBet.FIRE | CrapsBet.RIDE_LINE | CrapsBet.REPLAY:
            return _until_seven_out(kind, throw)
        case CrapsBet.MUGGSY:
            return _muggsy(throw)
        case CrapsBet.TWICE_HARD:
            return _twice_hard(number, throw)


def _number_first(number: int, total: int, odds: Odds) -> BetVerdict:
    if total == number:
        return _win(odds)
    return LOSE if total == 7 else NOTHING


def _seven_first(number: int, total: int, odds: Odds) -> BetVerdict:
    if total == 7:
        return _win(odds)
    return LOSE if total == number else NOTHING


def _staying(verdict: BetVerdict) -> BetVerdict:
    return (
        verdict._replace(effect=BetFate.WIN_AND_STAY) if verdict.effect is BetFate.WIN else verdict
    )


def _moved(kind: CrapsBet, total: int) -> BetVerdict:
    """Return what a number does to a line bet without one: the puck or the chips mark it."""
    # Pass and don't pass stay where they are, for the puck has their number.
    return (
        NOTHING
        if kind in {CrapsBet.PASS, CrapsBet.DONT_PASS}
        else BetVerdict(BetFate.MOVE, number=total)
    )


def _come(params: CrapsParams, kind: CrapsBet, total: int) -> BetVerdict:
    """Pass on a come-out, come in its box (R3, R13); crapless has neither 11 nor craps."""
    if total in params.points:
        return _moved(kind, total)
    return LOSE if total in CRAPS_NUMBERS else _win(pays.EVEN)


def _dont_come(params: CrapsParams, kind: CrapsBet, total: int) -> BetVerdict:
    """Don't pass on a come-out, don't come in its box (R12, R15)."""
    if total in params.points:
        return _moved(kind, total)
    if total == params.bar:
        return RETURN
    return _win(pays.EVEN) if total in CRAPS_NUMBERS else LOSE


def _one_roll(params: CrapsParams, kind: CrapsBet, number: int, throw: Throw) -> Odds | None:
    """Return what a one-roll bet wins, or None (R9, R26)."""
    total = throw.total
    wins, odds = False, pays.EVEN
    match kind:
        case CrapsBet.FIELD:
            if total in pays.FIELD_EVEN:
                return pays.EVEN
            return {2: Odds(params.field_2, 1), 12: Odds(params.field_12, 1)}.get(total)
        case CrapsBet.ANY_SEVEN:
            wins, odds = total == 7, pays.ANY_SEVEN
        case CrapsBet.ANY_CRAPS:
            wins, odds = total in CRAPS_NUMBERS, pays.ANY_CRAPS
        case CrapsBet.HORN:
            wins, odds = total == number, pays.HORN[number]
        case CrapsBet.HOP:
            hard = throw.low == throw.high
            wins = number == throw.low * 10 + throw.high
            odds = pays.HOP_HARD if hard else pays.HOP_EASY
        case _:
            wins, odds = total == number, pays.NEXT[number]
    return odds if wins else None


def _until_seven(params: CrapsParams, kind: CrapsBet, number: int, throw: Throw) -> BetVerdict:
    """Bets on what falls before any seven, come-out or not (R28)."""
    if throw.total == 7:
        odds = None
        if kind == CrapsBet.HOT_ROLLER:
            odds = pays.reached(pays.HOT_ROLLER, throw.before[ROLLS])
        elif kind == CrapsBet.DOUBLES:
            odds = pays.reached(pays.DOUBLES, different_doubles(throw.before))
        return LOSE if odds is None else _win(odds)
    done, odds = False, Odds(params.small_tall_pay, 1)
    match kind:
        case CrapsBet.SMALL:
            done = all_seen(throw.after, SMALL_NUMBERS)
        case CrapsBet.TALL:
            done = all_seen(throw.after, TALL_NUMBERS)
        case CrapsBet.ALL:
            done, odds = all_seen(throw.after, _ALL_NUMBERS), Odds(params.all_pay, 1)
        case CrapsBet.REPEAT:
            done = times_seen(throw.after, number) == pays.REPEAT_TIMES[number]
            odds = pays.REPEAT[number]
        case _:
            pass
    return _win(odds) if done else NOTHING


def _until_seven_out(kind: CrapsBet, throw: Throw) -> BetVerdict:
    """Bets on what a shooter's hand brings (R28)."""
    if throw.is_seven_out:
        odds = None
        if kind == CrapsBet.FIRE:
            odds = pays.reached(pays.FIRE, different_points(throw.before))
        elif kind == CrapsBet.RIDE_LINE:
            odds = pays.reached(pays.RIDE_LINE, throw.before[WINS])
        return LOSE if odds is None else _win(odds)
    if kind == CrapsBet.FIRE and different_points(throw.after) == len(POINTS):
        return _win(pays.FIRE[len(POINTS)])  # no better row is left to wait for
    # Only the roll that makes the point for the last time finds the bet still up.
    made = times_made(throw.after, throw.point)
    return _win(pays.REPLAY) if kind == CrapsBet.REPLAY and made == pays.REPLAY_TIMES else NOTHING


def _muggsy(throw: Throw) -> BetVerdict:
    """Seven on the come-out, or a point and then seven at once."""
    if throw.point:
        return _win(pays.MUGGSY_POINT) if throw.total == 7 else LOSE
    if throw.total == 7:
        return _win(pays.MUGGSY_COME_OUT)
    return NOTHING if throw.after[POINT] else LOSE


def _twice_hard(number: int, throw: Throw) -> BetVerdict:
    """Two hardways running; `number` is the first one, 0 before it."""
    if not throw.is_hard:
        return LOSE
    if not number:
        return BetVerdict(BetFate.MOVE, number=throw.total)
    return _win(pays.TWICE_HARD_SAME if throw.total == number else pays.TWICE_HARD_OTHER)


def prizes(params: CrapsParams, key: BetKey, point: int) -> tuple[tuple[str, Odds], ...]:
    """Return all that a bet can win from now on, each with what has to happen (may be empty text).

    Odds behind a line bet are on the point, which their key does not name.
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
            return (("", pays.EVEN),)
        case CrapsBet.PASS_ODDS | CrapsBet.COME_ODDS | CrapsBet.PUT_ODDS | CrapsBet.BUY:
            return (("", pays.TRUE_ODDS[number]),)
        case CrapsBet.DONT_PASS_ODDS | CrapsBet.DONT_COME_ODDS | CrapsBet.LAY:
            return (("", pays.LAY_ODDS[number]),)
        case CrapsBet.FIELD:
            even = ",".join(map(str, pays.FIELD_EVEN))
            two, twelve = Odds(params.field_2, 1), Odds(params.field_12, 1)
            return ((f"on {even}", pays.EVEN), ("on 2", two), ("on 12", twelve))
        case CrapsBet.ANY_SEVEN:
            return (("", pays.ANY_SEVEN),)
        case CrapsBet.ANY_CRAPS:
            return (("", pays.ANY_CRAPS),)
        case CrapsBet.HOP:
            return (("", pays.HOP_HARD if number % 11 == 0 else pays.HOP_EASY),)
        case CrapsBet.SMALL | CrapsBet.TALL:
            return (("", Odds(params.small_tall_pay, 1)),)
        case CrapsBet.ALL:
            return (("", Odds(params.all_pay, 1)),)
        case CrapsBet.FIRE | CrapsBet.HOT_ROLLER | CrapsBet.RIDE_LINE | CrapsBet.DOUBLES:
            table = _TABLES[kind]
            return tuple((f"for {least}", odds) for least, odds in table.items())
        case CrapsBet.MUGGSY:
            later = ("on point-seven", pays.MUGGSY_POINT)
            return (later,) if point else (("on seven", pays.MUGGSY_COME_OUT), later)
        case CrapsBet.TWICE_HARD:
            return (("the same", pays.TWICE_HARD_SAME), ("different", pays.TWICE_HARD_OTHER))
        case CrapsBet.REPLAY:
            return (("", pays.REPLAY),)
        case _:
            return (("", _BY_NUMBER[kind][number]),)


_BY_NUMBER: Mapping[int, Mapping[int, Odds]] = MappingProxyType(
    {
        CrapsBet.PLACE: pays.PLACE,
        CrapsBet.PLACE_LOSE: pays.PLACE_LOSE,
        CrapsBet.HARD: pays.HARD,
        CrapsBet.HORN: pays.HORN,
        CrapsBet.NEXT: pays.NEXT,
        CrapsBet.YES: pays.YES,
        CrapsBet.NO: pays.NO,
        CrapsBet.REPEAT: pays.REPEAT,
    }
)
_TABLES: Mapping[int, Mapping[int, Odds]] = MappingProxyType(
    {
        CrapsBet.FIRE: pays.FIRE,
        CrapsBet.HOT_ROLLER: pays.HOT_ROLLER,
        CrapsBet.RIDE_LINE: pays.RIDE_LINE,
        CrapsBet.DOUBLES: pays.DOUBLES,
    }
)
