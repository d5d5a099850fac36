"""Decide how a roll affects a craps bet. Settlement, exposure and odds all use `decide`.

Every bet is decided according to the puck before the roll (R8).
"""

from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple

from node.game.craps import payouts
from node.game.craps.bets import (
    CRAPS_NUMBERS,
    FLAT_OF,
    HARD_NUMBERS,
    LAID_ODDS,
    ODDS_OF,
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
from node.game.craps.params import VersionedParams
from node.game.rules import BetKey, Board, Odds

_NUMBERS_TO_ROLL = {
    CrapsBet.SMALL: SMALL_NUMBERS,
    CrapsBet.TALL: TALL_NUMBERS,
    CrapsBet.ALL: (*SMALL_NUMBERS, *TALL_NUMBERS),
}
_POINT_BETS = frozenset(
    {CrapsBet.PASS, CrapsBet.DONT_PASS, CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS}
)
"""The bets that are on the current point. Their keys have the number 0."""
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
"""The bets that neither win nor lose while they are turned off (R21).

Odds bets are not among them: odds that are off are refunded when a roll decides the flat bet to
which they were added (R19).
"""


class BetEffect(Enum):
    """The ways in which a roll can affect a bet."""

    NOTHING = "nothing"
    LOSE = "lose"
    WIN = "win"
    """The bet is paid, and its stake is returned."""
    WIN_AND_STAY = "win and stay"
    """The bet is paid, and its stake stays up (R21, R25)."""
    RETURN = "return"
    """The stake is refunded without a win or a loss.

    This happens on a tie, and to odds that were turned off when their flat bet was decided.
    """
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


def is_callable(params: VersionedParams, kind: int) -> bool:
    """Return True if a player may turn this kind of bet on or off (R17, R19, R21, R22, R25)."""
    if kind == CrapsBet.BIG:
        return bool(params.big_as_place)
    return kind in FLAT_OF or kind in _INACTIVE_WHEN_OFF


def is_working(params: VersionedParams, board: Board, kind: int, called: int) -> bool:
    """Return True if a bet is on ("working"), so that the next roll can decide it.

    `called` is the player's setting for the bet: 0 for the default, 1 for on, or 2 for off.
    """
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


def decide(params: VersionedParams, key: BetKey, called: int, roll: CrapsRoll) -> BetVerdict:
    """Return how `roll` affects the bet `key`.

    `called` is the player's setting for the bet: 0 for the default, 1 for on, or 2 for off.
    """
    kind, total = CrapsBet(key.kind), roll.total
    number = roll.point if kind in _POINT_BETS else key.number
    working = is_working(params, roll.before, kind, called)
    _, odds = prizes(params, key, roll.point)[0]  # A bet with several payouts chooses its own.
    number_first = _verdict(odds, wins=total == number, loses=total == 7)
    seven_first = _verdict(odds, wins=total == 7, loses=total == number)
    match kind:
        case CrapsBet.PASS | CrapsBet.COME if number == 0:
            return _come(params, kind, total)
        case CrapsBet.DONT_PASS | CrapsBet.DONT_COME if number == 0:
            return _dont_come(params, kind, total)
        case _ if not working and kind in _INACTIVE_WHEN_OFF:
            return NOTHING
        case _ if kind in FLAT_OF:
            verdict = seven_first if kind in LAID_ODDS else number_first
            return verdict if working or verdict is NOTHING else RETURN
        case CrapsBet.PASS | CrapsBet.COME | CrapsBet.PUT | CrapsBet.YES:
            return number_first
        case CrapsBet.DONT_PASS | CrapsBet.DONT_COME:
            return seven_first
        case CrapsBet.PLACE_LOSE | CrapsBet.LAY | CrapsBet.NO:
            return seven_first
        case CrapsBet.BIG if not params.big_as_place:
            return number_first
        case CrapsBet.HARD if total == number and not roll.is_hard:
            return LOSE
        case CrapsBet.PLACE | CrapsBet.BUY | CrapsBet.BIG | CrapsBet.HARD:
            return BetVerdict(BetEffect.WIN_AND_STAY, odds) if total == number else number_first
        # One-roll bets (R9, R26).
        case CrapsBet.FIELD:
            return _field(params, total)
        case CrapsBet.ANY_SEVEN:
            return _win(odds) if total == 7 else LOSE
        case CrapsBet.ANY_CRAPS:
            return _win(odds) if total in CRAPS_NUMBERS else LOSE
        case CrapsBet.HORN | CrapsBet.NEXT:
            return _win(odds) if total == number else LOSE
        case CrapsBet.HOP:
            return _win(odds) if number == roll.low * 10 + roll.high else LOSE
        case _:
            return _side_bet(kind, number, odds, roll)


def _verdict(odds: Odds, *, wins: bool, loses: bool) -> BetVerdict:
    """Return the verdict of a bet that stays up until it wins or loses."""
    if wins:
        return _win(odds)
    return LOSE if loses else NOTHING


def _travel(kind: CrapsBet, total: int) -> BetVerdict:
    """Return the verdict for a bet whose first roll makes `total` its point.

    A come or don't come bet moves to that number. A pass or don't pass bet stays where it is.
    """
    # Pass and don't pass do not move, because the puck marks their number.
    return NOTHING if kind in _POINT_BETS else BetVerdict(BetEffect.MOVE, number=total)


def _come(params: VersionedParams, kind: CrapsBet, total: int) -> BetVerdict:
    """Decide a pass or come bet on its come-out roll (R3, R13).

    In crapless craps, 2, 3, 11 and 12 are in `params.points`, so only a 7 decides the bet.
    """
    if total in params.points:
        return _travel(kind, total)
    return LOSE if total in CRAPS_NUMBERS else _win(payouts.EVEN)


def _dont_come(params: VersionedParams, kind: CrapsBet, total: int) -> BetVerdict:
    """Decide a don't pass or don't come bet on its come-out roll (R12, R15)."""
    if total in params.points:
        return _travel(kind, total)
    if total == params.bar:
        return RETURN
    return _win(payouts.EVEN) if total in CRAPS_NUMBERS else LOSE


def _field(params: VersionedParams, total: int) -> BetVerdict:
    if total in {2, 12}:
        return _win(Odds(params.field_2 if total == 2 else params.field_12, 1))
    return _win(payouts.EVEN) if total in payouts.FIELD_EVEN else LOSE


def _side_bet(kind: CrapsBet, number: int, odds: Odds, roll: CrapsRoll) -> BetVerdict:
    """Return what `roll` does to a side bet (R28).

    Any seven ends some kinds, such as Small. Others, such as Fire, survive a seven on the come-out
    roll, and end at the seven-out unless they have won before.
    """
    before, after, is_seven = roll.before, roll.after, roll.total == 7
    match kind:
        case CrapsBet.SMALL | CrapsBet.TALL | CrapsBet.ALL:
            return _verdict(odds, wins=all_rolled(after, _NUMBERS_TO_ROLL[kind]), loses=is_seven)
        case CrapsBet.REPEAT:
            wins = times_rolled(after, number) == payouts.REPEAT_TIMES[number]
            return _verdict(odds, wins=wins, loses=is_seven)
        case CrapsBet.HOT_ROLLER:
            return _by_count(kind, before[ROLLS]) if is_seven else NOTHING
        case CrapsBet.DOUBLES:
            return _by_count(kind, different_doubles(before)) if is_seven else NOTHING
        case CrapsBet.RIDE_LINE:
            return _by_count(kind, before[WINS]) if roll.is_seven_out else NOTHING
        case CrapsBet.FIRE if different_points(after) == len(POINTS):
            return _by_count(kind, len(POINTS))  # top prize, so pay immediately
        case CrapsBet.FIRE:
            return _by_count(kind, different_points(before)) if roll.is_seven_out else NOTHING
        case CrapsBet.REPLAY:
            # The bet comes down when it wins, so it cannot be paid again on a later roll.
            wins = times_made(after, roll.point) == payouts.REPLAY_TIMES
            return _verdict(odds, wins=wins, loses=roll.is_seven_out)
        case CrapsBet.MUGGSY:
            return _muggsy(roll)
        case _:
            assert kind == CrapsBet.TWICE_HARD, f"no rule decides {kind.name}"
            return _twice_hard(number, roll)


def _by_count(kind: CrapsBet, count: int) -> BetVerdict:
    """Decide a side bet that pays according to a final count, such as the number of points made.

    The bet pays the odds of the highest level in its payout table that `count` reaches. It loses if
    `count` is below every level.
    """
    reached = [odds for level, odds in _LEVEL_TABLES[kind].items() if level <= count]
    return _win(reached[-1]) if reached else LOSE


def _muggsy(roll: CrapsRoll) -> BetVerdict:
    """Decide the side bet Muggsy's Corner.

    It wins if a 7 is rolled on the come-out roll, or on the first roll after the point is set.
    """
    if roll.point:
        return _win(payouts.MUGGSY_POINT) if roll.total == 7 else LOSE
    if roll.total == 7:
        return _win(payouts.MUGGSY_COME_OUT)
    return NOTHING if roll.after[POINT] else LOSE


def _twice_hard(number: int, roll: CrapsRoll) -> BetVerdict:
    """Decide a Twice Hard bet, which wins if two rolls in a row are hardways.

    `number` is the total of the first of those rolls, or 0 before that roll.
    """
    if not roll.is_hard:
        return LOSE
    if not number:
        return BetVerdict(BetEffect.MOVE, number=roll.total)
    return _win(payouts.TWICE_HARD_SAME if roll.total == number else payouts.TWICE_HARD_OTHER)


def prizes(params: VersionedParams, key: BetKey, point: int) -> tuple[tuple[str, Odds], ...]:
    """Return every payout that a bet can still win, each with a label of its condition.

    The label is empty if there is only one payout. `point` supplies the number of pass and don't
    pass odds, whose keys have none.
    """
    kind, number = CrapsBet(key.kind), key.number or point
    match kind:
        case _ if kind in ODDS_OF or kind == CrapsBet.BIG:  # The flat bets, and big 6 and 8.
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


_BY_NUMBER: Mapping[int, Mapping[int, Odds]] = {
    CrapsBet.PLACE: payouts.PLACE,
    CrapsBet.PLACE_LOSE: payouts.PLACE_LOSE,
    CrapsBet.HARD: payouts.HARD,
    CrapsBet.HORN: payouts.HORN,
    CrapsBet.NEXT: payouts.NEXT,
    CrapsBet.YES: payouts.YES,
    CrapsBet.NO: payouts.NO,
    CrapsBet.REPEAT: payouts.REPEAT,
}
_LEVEL_TABLES: Mapping[int, Mapping[int, Odds]] = {
    CrapsBet.FIRE: payouts.FIRE,
    CrapsBet.HOT_ROLLER: payouts.HOT_ROLLER,
    CrapsBet.RIDE_LINE: payouts.RIDE_LINE,
    CrapsBet.DOUBLES: payouts.DOUBLES,
}
