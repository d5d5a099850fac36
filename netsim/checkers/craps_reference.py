"""A reference model of craps payouts, written from the rules independently of the game's code.

A change to a payout in the game must also be made here. The model covers only the bets that
simulated players place. Bet kinds are identified by their wire format numbers.
"""

from fractions import Fraction
from typing import NamedTuple

PASS, DONT_PASS, COME, DONT_COME = 1, 2, 3, 4
PASS_ODDS, DONT_PASS_ODDS, COME_ODDS, DONT_COME_ODDS = 5, 6, 7, 8
PLACE, PLACE_LOSE, BUY, LAY, PUT, PUT_ODDS, BIG = 9, 10, 11, 12, 13, 14, 15
FIELD, HARD, ANY_SEVEN, ANY_CRAPS, HORN, HOP = 16, 17, 18, 19, 20, 21

_TRUE_ODDS = {4: (2, 1), 5: (3, 2), 6: (6, 5), 8: (6, 5), 9: (3, 2), 10: (2, 1)}
_PLACE_ODDS = {4: (9, 5), 5: (7, 5), 6: (7, 6), 8: (7, 6), 9: (7, 5), 10: (9, 5)}
_PLACE_LOSE_ODDS = {4: (5, 11), 5: (5, 8), 6: (4, 5), 8: (4, 5), 9: (5, 8), 10: (5, 11)}
_HARDWAY_ODDS = {4: (7, 1), 6: (9, 1), 8: (9, 1), 10: (7, 1)}
_OFF_ON_COME_OUT = (PLACE, BUY, COME_ODDS, PUT_ODDS)
_CAN_BE_CALLED_OFF = (PASS_ODDS, DONT_PASS_ODDS, COME_ODDS, DONT_COME_ODDS, PUT_ODDS, PLACE,
                      PLACE_LOSE, BUY, LAY, HARD)  # fmt: skip
_FLAT_BET_OF = {PASS_ODDS: PASS, DONT_PASS_ODDS: DONT_PASS, COME_ODDS: COME,
                DONT_COME_ODDS: DONT_COME, PUT_ODDS: PUT}  # fmt: skip


class Resolution(NamedTuple):
    """The effect of one roll on one bet.

    Attributes:
        outcome: "wins", "loses", "pushes", "moves" or "stays".
        win: A winning bet pays `win` chips for every `per` chips of its stake.
        per: See `win`.
        stays: True if the bet remains on the layout after it wins.
        to: The number to which a come or don't come bet moves.
    """

    outcome: str
    win: int = 0
    per: int = 1
    stays: bool = False
    to: int = 0


STAYS, LOSES, PUSHES = Resolution("stays"), Resolution("loses"), Resolution("pushes")


def resolve_bet(
    kind: int, number: int, working: int, point: int, dice: tuple[int, int]
) -> Resolution:
    """Return the effect of a roll on a bet.

    Args:
        kind: The kind of bet.
        number: The number that the bet is on, or 0.
        working: 1 if the player called the bet on, 2 if off, or 0 for the default.
        point: The point before the roll, or 0 on a come-out roll.
        dice: The two dice.
    """
    total, hard = sum(dice), dice[0] == dice[1]
    is_working = working == 1 or (not working and (bool(point) or kind not in _OFF_ON_COME_OUT))
    target = point if kind in {PASS, DONT_PASS, PASS_ODDS, DONT_PASS_ODDS} else number
    won = total == target
    if kind in {PASS, COME, DONT_PASS, DONT_COME} and not target:
        return _resolve_come_out(kind, total)
    if kind in {FIELD, ANY_SEVEN, ANY_CRAPS, HORN, HOP}:
        return _resolve_one_roll(kind, number, total, dice)
    if kind in _CAN_BE_CALLED_OFF and kind not in _FLAT_BET_OF and not is_working:
        return STAYS
    match kind:
        case k if k in {PASS, COME, PUT, BIG}:
            return _win_or_lose(won, total == 7, (1, 1))
        case k if k in {DONT_PASS, DONT_COME}:
            return _win_or_lose(total == 7, won, (1, 1))
        case k if k in {PASS_ODDS, COME_ODDS, PUT_ODDS}:
            decided = _win_or_lose(won, total == 7, _TRUE_ODDS[target])
            return decided if is_working or decided is STAYS else PUSHES
        case k if k in {DONT_PASS_ODDS, DONT_COME_ODDS}:
            win, per = _TRUE_ODDS[target]
            decided = _win_or_lose(total == 7, won, (per, win))
            return decided if is_working or decided is STAYS else PUSHES
        case k if k == PLACE:
            return _win_or_lose(won, total == 7, _PLACE_ODDS[number], stays=True)
        case k if k == BUY:
            return _win_or_lose(won, total == 7, _TRUE_ODDS[number], stays=True)
        case k if k == HARD:
            return _win_or_lose(won and hard, total == 7 or won, _HARDWAY_ODDS[number], stays=True)
        case k if k == PLACE_LOSE:
            return _win_or_lose(total == 7, won, _PLACE_LOSE_ODDS[number])
        case k if k == LAY:
            win, per = _TRUE_ODDS[number]
            return _win_or_lose(total == 7, won, (per, win))
        case _:
            raise AssertionError(f"the reference model does not cover bet kind {kind}")


def _win_or_lose(
    won: bool, lost: bool, odds: tuple[int, int], *, stays: bool = False
) -> Resolution:
    if won:
        return Resolution("wins", *odds, stays=stays)
    return LOSES if lost else STAYS


def _resolve_come_out(kind: int, total: int) -> Resolution:
    """Resolve a line bet or come bet that has no point yet."""
    is_pass_side = kind in {PASS, COME}
    if total in {7, 11}:
        return Resolution("wins", 1, 1) if is_pass_side else LOSES
    if total in {2, 3, 12}:
        if is_pass_side:
            return LOSES
        return PUSHES if total == 12 else Resolution("wins", 1, 1)
    return Resolution("moves", to=total) if kind in {COME, DONT_COME} else STAYS


def _resolve_one_roll(kind: int, number: int, total: int, dice: tuple[int, int]) -> Resolution:
    pays = 0
    match kind:
        case k if k == FIELD:
            pays = {2: 2, 12: 2, 3: 1, 4: 1, 9: 1, 10: 1, 11: 1}.get(total, 0)
        case k if k == ANY_SEVEN:
            pays = 4 if total == 7 else 0
        case k if k == ANY_CRAPS:
            pays = 7 if total in {2, 3, 12} else 0
        case k if k == HORN and total == number:
            pays = 30 if total in {2, 12} else 15
        case k if k == HOP and (min(dice), max(dice)) == divmod(number, 10):
            pays = 30 if dice[0] == dice[1] else 15
        case _:
            pass
    return Resolution("wins", pays, 1) if pays else LOSES


def commission(kind: int, number: int, stake: int) -> int:
    """Return a bet's vig: 5% of a buy bet's stake or of a lay bet's win, but at least 1."""
    if kind not in {BUY, LAY}:
        return 0
    win, per = _TRUE_ODDS.get(number, (1, 1))
    base = stake if kind == BUY else stake * per // win
    return max(base * 5 // 100, 1)


def next_point(point: int, total: int) -> tuple[int, bool]:
    """Return the point after a roll, and True if the roll was a seven-out."""
    if point:
        return (0, total == 7) if total in {point, 7} else (point, False)
    return (total if total in _TRUE_ODDS else 0), False


def is_legal(kind: int, number: int, stake: int, point: int, flat: int) -> bool:
    """Return True if a bet with a total of `stake` is allowed.

    For an odds bet, `flat` is the stake of the bet that it backs.
    """
    match kind:
        case k if k in _FLAT_BET_OF:
            target = number or point
            if not flat or target not in _TRUE_ODDS:
                return False
            win, per = _TRUE_ODDS[target]
            is_laid = k in {DONT_PASS_ODDS, DONT_COME_ODDS}
            odds_max = flat * {4: 3, 10: 3, 5: 4, 9: 4, 6: 5, 8: 5}[target]
            if is_laid:
                return stake % win == 0 and stake * per // win <= odds_max
            return stake % per == 0 and stake <= odds_max
        case k if k in {PASS, DONT_PASS}:
            # the model allows adding to a pass line bet after the come-out
            return not point or k == PASS
        case k if k in {COME, DONT_COME}:
            return bool(point) and not number
        case k if k == PLACE:
            return stake % _PLACE_ODDS[number][1] == 0
        case k if k == BUY:
            return stake % _TRUE_ODDS[number][1] == 0
        case k if k == LAY:
            return stake % _TRUE_ODDS[number][0] == 0
        case _:
            return True


def is_contract(kind: int, number: int, point: int) -> bool:
    """Return True if the bet is a contract bet, which stays even if its player leaves."""
    return kind == PUT or (kind == PASS and bool(point)) or (kind == COME and bool(number))


def fair_value(kind: int, number: int, point: int, stake: int, vig: int = 0) -> Fraction:
    """Return the chips that a player can expect from a bet, by keeping it or taking it down.

    Only a don't bet with a point is worth more than its refund. Odds are worth exactly as much.
    """
    target = point if kind in {PASS, DONT_PASS} else number
    if kind not in {PASS, DONT_PASS, COME, DONT_COME, PUT} or not target:
        return Fraction(stake + vig)
    ways = 6 - abs(target - 7)
    return Fraction(2 * stake * (6 if kind in {DONT_PASS, DONT_COME} else ways), ways + 6)


def odds_behind(kind: int) -> int | None:
    """Return the kind of odds bet that can back a flat bet, or None."""
    return next((odds for odds, flat in _FLAT_BET_OF.items() if flat == kind), None)


def flat_of(kind: int) -> int | None:
    """Return the kind of flat bet that an odds bet backs, or None for other bets."""
    return _FLAT_BET_OF.get(kind)
