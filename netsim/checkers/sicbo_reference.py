"""The reference model of sic bo. See `netsim.checkers.game_reference`."""

from collections.abc import Mapping, Sequence
from itertools import combinations, product
from typing import ClassVar, override

from netsim.checkers.game_reference import LOSES, GameReference, Resolution
from node.game.options import StakeLimits
from node.game.sicbo.params import SicboParams

SMALL, BIG, ODD, EVEN, TOTAL, SINGLE, DOUBLE, PAIR, TRIPLE, ANY_TRIPLE = range(1, 11)
_FACES = range(1, 7)


class SicboReference(GameReference):
    """Sic bo with a table's house rules."""

    dice_tag = b"sicbo/dice"
    rolls = tuple(product(_FACES, repeat=3))
    numbers: ClassVar[Mapping[int, Sequence[int]]] = {
        **dict.fromkeys((SMALL, BIG, ODD, EVEN, ANY_TRIPLE), (0,)),
        **dict.fromkeys((SINGLE, DOUBLE, TRIPLE), _FACES),
        TOTAL: range(4, 18),
        PAIR: [10 * low + high for low, high in combinations(_FACES, 2)],
    }

    def __init__(self, rules: SicboParams) -> None:
        self._rules = rules

    @override
    def resolve_bet(
        self, kind: int, number: int, working: int, point: int, dice: Sequence[int]
    ) -> Resolution:
        """Return the effect of a roll on a bet. Small, big, odd and even lose on any triple."""
        rules, total, shown = self._rules, sum(dice), dice.count(number)
        is_triple = min(dice) == max(dice)
        if kind <= EVEN:
            won = (total < 11, total > 10, total % 2 == 1, total % 2 == 0)[kind - SMALL]
            return Resolution("wins", 1) if won and not is_triple else LOSES
        if kind == TOTAL:
            won, pays = total == number, (*rules.totals, *reversed(rules.totals))[number - 4]
        else:
            won, pays = {
                SINGLE: (shown > 0, rules.number_pays[shown - 1]),
                DOUBLE: (shown > 1, rules.double_pay),
                PAIR: (set(divmod(number, 10)) <= set(dice), rules.pair_pay),
                TRIPLE: (shown == 3, rules.triple_pay),
                ANY_TRIPLE: (is_triple, rules.any_triple_pay),
            }[kind]
        return Resolution("wins", pays) if won else LOSES

    @override
    def limits(self, kind: int) -> StakeLimits:
        """Return the table's smallest and largest stake for a kind of bet.

        There is one pair of limits for even-money bets, one for triples, and one for all others.
        """
        rules = self._rules
        return rules.even_money if kind <= EVEN else rules.number if kind < TRIPLE else rules.triple

    @override
    def is_legal(self, kind: int, number: int, stake: int, point: int, flat: int) -> bool:
        """Return True if the table offers the bet, and the stake is within its limits."""
        if kind in {ODD, EVEN} and not self._rules.odd_even:
            return False
        limits = self.limits(kind)
        return number in self.numbers.get(kind, ()) and limits.minimum <= stake <= limits.maximum
