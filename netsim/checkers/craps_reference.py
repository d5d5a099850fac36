"""An independent model of the craps rules, against which the simulator checks payouts.

See `netsim.checkers.game_reference`. The model omits the bonus bets, such as the fire bet, and the
three bets named Next, Yes and No. It covers all other bets.
"""

from collections.abc import Collection, Mapping, Sequence
from itertools import product
from typing import ClassVar, override

from netsim.checkers.game_reference import LOSES, PUSHES, STAYS, GameReference, Resolution
from node.game.craps.params import CrapsParams
from node.game.options import StakeLimits

PASS, DONT_PASS, COME, DONT_COME = 1, 2, 3, 4
PASS_ODDS, DONT_PASS_ODDS, COME_ODDS, DONT_COME_ODDS = 5, 6, 7, 8
PLACE, PLACE_LOSE, BUY, LAY, PUT, PUT_ODDS, BIG = 9, 10, 11, 12, 13, 14, 15
FIELD, HARD, ANY_SEVEN, ANY_CRAPS, HORN, HOP = 16, 17, 18, 19, 20, 21
BONUS_RULES = ("small_tall_pay", "all_pay", "new_shooter_only", "feature", "prize_max")
"""The names of the house rules that affect only bets that this reference model omits."""

_POINTS, _CRAPLESS_POINTS = (4, 5, 6, 8, 9, 10), (2, 3, 4, 5, 6, 8, 9, 10, 11, 12)
_ON_THE_POINT = (PASS, DONT_PASS, PASS_ODDS, DONT_PASS_ODDS)
_DONT_BETS = (DONT_PASS, DONT_COME, DONT_PASS_ODDS, DONT_COME_ODDS)
_WIN_ON_SEVEN = (*_DONT_BETS, PLACE_LOSE, LAY)
_FIXED_ODDS = {
    PLACE: {2: (11, 2), 3: (11, 4), 4: (9, 5), 5: (7, 5), 6: (7, 6)},
    PLACE_LOSE: {4: (5, 11), 5: (5, 8), 6: (4, 5)},
    HARD: {4: (7, 1), 6: (9, 1)},
}
"""Payouts as (chips won, chips staked), by kind of bet and by the number that it is on.

Only numbers below 7 are listed. 8 pays like 6, 9 like 5, and so on.
"""
_TRUE_ODDS = {2: (6, 1), 3: (3, 1), 4: (2, 1), 5: (3, 2), 6: (6, 5)}


class CrapsReference(GameReference):
    """The checkers' reference model of craps, under one table's house rules."""

    dice_tag = b"craps/dice"
    rolls = tuple(product(range(1, 7), repeat=2))
    numbers: ClassVar[Mapping[int, Sequence[int]]] = {
        **dict.fromkeys((*_ON_THE_POINT, COME, DONT_COME, FIELD, ANY_SEVEN, ANY_CRAPS), (0,)),
        **dict.fromkeys((COME_ODDS, PLACE, BUY, LAY, PUT, PUT_ODDS), _CRAPLESS_POINTS),
        **dict.fromkeys((DONT_COME_ODDS, PLACE_LOSE), _POINTS),
        BIG: (6, 8),
        HARD: (4, 6, 8, 10),
        HORN: (2, 3, 11, 12),
        HOP: [10 * low + high for low, high in rolls if low <= high],
    }
    flat_kinds: ClassVar[Mapping[int, int]] = {
        PASS_ODDS: PASS, DONT_PASS_ODDS: DONT_PASS, COME_ODDS: COME, DONT_COME_ODDS: DONT_COME,
        PUT_ODDS: PUT,
    }  # fmt: skip

    def __init__(self, rules: CrapsParams) -> None:
        self._rules, self.vig_on_win = rules, bool(rules.vig_on_win)
        self._points = _CRAPLESS_POINTS if rules.crapless else _POINTS
        self._off_on_come_out = {
            PLACE: 1, BUY: 1, COME_ODDS: 1, PUT_ODDS: 1, HARD: rules.hard_off_come_out,
            PLACE_LOSE: rules.lay_off_come_out, LAY: rules.lay_off_come_out,
            BIG: rules.big_as_place,
        }  # fmt: skip

    @override
    def resolve_bet(
        self, kind: int, number: int, working: int, point: int, dice: Sequence[int]
    ) -> Resolution:
        """Return the effect of a roll on a bet. Raises `AssertionError` if it is not covered."""
        if kind > HOP:
            raise AssertionError(f"the reference model does not cover bet kind {kind}")
        total, target = sum(dice), point if kind in _ON_THE_POINT else number
        if kind <= DONT_COME and not target:
            return self._resolve_come_out(kind, total)
        if kind == FIELD or kind > HARD:
            return self._resolve_one_roll(kind, number, dice)
        if total not in {7, target}:
            return STAYS
        if working == 2 or (not working and not point and self._off_on_come_out.get(kind)):
            return PUSHES if kind in self.flat_kinds else STAYS
        if (total == 7) != (kind in _WIN_ON_SEVEN) or (kind == HARD and dice[0] != dice[1]):
            return LOSES
        stays = kind in {PLACE, BUY, HARD} or (kind == BIG and bool(self._rules.big_as_place))
        return Resolution("wins", *self._odds(kind, target), stays=stays)

    def _odds(self, kind: int, number: int) -> tuple[int, int]:
        """Return a bet's payout as (chips won, chips staked).

        This covers place, buy, lay, hardway and odds bets. For other kinds, it returns (1, 1).
        """
        number = min(number, 14 - number)
        if kind in _FIXED_ODDS:
            return _FIXED_ODDS[kind][number]
        if kind not in self.flat_kinds and kind not in {BUY, LAY}:
            return 1, 1
        win, per = _TRUE_ODDS[number]
        return (per, win) if kind in _WIN_ON_SEVEN else (win, per)

    def _resolve_come_out(self, kind: int, total: int) -> Resolution:
        """Resolve a line bet or come bet that has no point yet."""
        if total in self._points:
            return Resolution("moves" if kind in {COME, DONT_COME} else "stays", to=total)
        if kind in _DONT_BETS and total == self._rules.bar:
            return PUSHES
        return LOSES if (total in {7, 11}) == (kind in _DONT_BETS) else Resolution("wins", 1)

    def _resolve_one_roll(self, kind: int, number: int, dice: Sequence[int]) -> Resolution:
        rules, total = self._rules, sum(dice)
        won, pays = {
            FIELD: (not 5 <= total <= 8, {2: rules.field_2, 12: rules.field_12}.get(total, 1)),
            ANY_SEVEN: (total == 7, 4),
            ANY_CRAPS: (total in {2, 3, 12}, 7),
            HORN: (total == number, 30 if total in {2, 12} else 15),
            HOP: (10 * min(dice) + max(dice) == number, 30 if dice[0] == dice[1] else 15),
        }[kind]
        return Resolution("wins", pays) if won else LOSES

    @override
    def vig(self, kind: int, number: int, stake: int) -> int:
        """Return 5% of a buy bet's stake or of a lay bet's win, rounded by the house rules."""
        if kind not in {BUY, LAY}:
            return 0
        twentieths = self._vig_base(kind, number, stake) + (0, 0, 10, 19)[self._rules.vig_rounding]
        return max(twentieths // 20, self._rules.vig_minimum)

    def _vig_base(self, kind: int, number: int, stake: int) -> int:
        win, per = self._odds(kind, number)
        return stake if kind == BUY else stake * win // per

    @override
    def next_point(self, point: int, total: int) -> tuple[int, bool]:
        """Return the point after a roll, and True if the roll was a seven-out."""
        if point:
            return (0, total == 7) if total in {point, 7} else (point, False)
        return (total if total in self._points else 0), False

    @override
    def limits(self, kind: int) -> StakeLimits:
        """Return the smallest and largest stake for a kind of bet.

        The limits for an odds bet are very wide, because its real limit depends on the stake of the
        line, come or put bet that it backs.
        """
        rules = self._rules
        if kind in self.flat_kinds:
            return StakeLimits(1, 1_000 * rules.line.maximum)
        if kind <= DONT_COME or kind == PUT:
            return rules.line
        return rules.number if kind < FIELD else rules.field if kind == FIELD else rules.center

    @override
    def is_legal(self, kind: int, number: int, stake: int, point: int, flat: int) -> bool:
        """Return True if the bet is offered now, is within its limits, and pays whole chips.

        For an odds bet, `flat` is the stake of the bet that it backs, which sets its maximum.
        """
        if kind > HOP:
            return True  # `resolve_bet` ends the run.
        rules, limits = self._rules, self.limits(kind)
        if not (
            self._is_offered(kind, number, point) and limits.minimum <= stake <= limits.maximum
        ):
            return False
        target = number or point
        win, per = self._odds(kind, target)
        if kind in self.flat_kinds:
            tenths = flat * rules.odds[(4, 3, 0, 1, 2)[min(target, 14 - target) - 2]]
            # The limit of laid odds applies to their win.
            maximum = tenths * per // (10 * win) if kind in _DONT_BETS else tenths // 10
            if stake > maximum + (per - 1) * rules.odds_round_up:
                return False
        needs_exact_vig = kind in {BUY, LAY} and not rules.vig_rounding
        return not (stake % per or (needs_exact_vig and self._vig_base(kind, number, stake) % 20))

    def _is_offered(self, kind: int, number: int, point: int) -> bool:
        rules = self._rules
        if kind in rules.closed or (rules.crapless and kind in _DONT_BETS):
            return False
        if kind in {PASS, DONT_PASS} and point:
            return False
        if kind in {COME, DONT_COME, PUT, PASS_ODDS, DONT_PASS_ODDS} and not point:
            return False
        offered = {
            PLACE: self._points, PLACE_LOSE: _POINTS * rules.place_lose, BUY: rules.buy_numbers,
            LAY: rules.lay_numbers, PUT: rules.put_numbers,
        }  # fmt: skip
        return number in offered.get(kind, self.numbers.get(kind, ()))

    @override
    def may_shoot(self, point: int, bets: Collection[tuple[int, int]]) -> bool:
        """Return True if the point is on, or the player has a line bet (R2)."""
        return bool(point) or (PASS, 0) in bets or (DONT_PASS, 0) in bets

    @override
    def is_contract(self, kind: int, number: int, point: int) -> bool:
        """Return True for a put bet, and for a pass or come bet that has a point."""
        return kind == PUT or (kind == PASS and bool(point)) or (kind == COME and bool(number))


class MatchReference(CrapsReference):
    """The reference model of one hand of a match (R33), whose limits are in its house rules."""

    @override
    def resolve_bet(
        self, kind: int, number: int, working: int, point: int, dice: Sequence[int]
    ) -> Resolution:
        """Return the effect of a roll on a bet, which is always on and comes down if it wins."""
        return super().resolve_bet(kind, number, 1, point, dice)._replace(stays=False)

    @override
    def vig(self, kind: int, number: int, stake: int) -> int:
        """Return 0, because a match has no vig."""
        return 0

    @override
    def _vig_base(self, kind: int, number: int, stake: int) -> int:
        return 0

    @override
    def _is_offered(self, kind: int, number: int, point: int) -> bool:
        if kind in {BUY, LAY}:
            return number == point
        has_line = kind == PASS or (kind == DONT_PASS and not self._rules.crapless)
        return not number and (kind == FIELD or (has_line and not point))


STANDARD_CRAPS = CrapsReference(CrapsParams())
"""The model of a table without house rules."""
