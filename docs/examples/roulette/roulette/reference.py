"""The model against which netsim checks every payout. It shares no table with the rules."""

from collections.abc import Mapping, Sequence
from typing import ClassVar, override

from netsim.checkers.game_reference import LOSES, GameReference, Resolution
from node.game.options import StakeLimits
from roulette import Options

RED, BLACK, DOZEN, STRAIGHT = 1, 2, 3, 4


class RouletteReference(GameReference):
    """Roulette with a table's house options."""

    weights = (1,) * 37
    numbers: ClassVar[Mapping[int, Sequence[int]]] = {
        RED: [0], BLACK: [0], DOZEN: [1, 2, 3], STRAIGHT: range(37),
    }  # fmt: skip

    def __init__(self, options: Options) -> None:
        """Keep the table's limits."""
        self._limits = options.limits

    @override
    def resolve_bet(
        self, kind: int, number: int, working: int, point: int, dice: Sequence[int]
    ) -> Resolution:
        (pocket,) = dice
        if kind == STRAIGHT:
            return Resolution("wins", 35) if pocket == number else LOSES
        if kind == DOZEN:
            return Resolution("wins", 2) if (pocket + 11) // 12 == number else LOSES
        # Odd pockets are red from 1 to 10 and from 19 to 28, and black in the other two ranges.
        is_red = (pocket % 2 == 1) == (pocket <= 10 or 19 <= pocket <= 28)
        return Resolution("wins", 1) if pocket and is_red == (kind == RED) else LOSES

    @override
    def limits(self, kind: int) -> StakeLimits:
        return self._limits

    @override
    def is_legal(self, kind: int, number: int, stake: int, point: int, flat: int) -> bool:
        is_offered = number in self.numbers.get(kind, ())
        return is_offered and self._limits.minimum <= stake <= self._limits.maximum
