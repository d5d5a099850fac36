"""The base class of reference models: independent implementations of a game's betting rules.

The simulator's accounting checker uses a reference model to recompute stakes and payouts. A model
reads the values of a table's house rules, but calls none of the game's functions. A change to a
payout in the game must also be made in its model.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from fractions import Fraction
from typing import ClassVar, NamedTuple, override

from node.game.options import StakeLimits


class Resolution(NamedTuple):
    """The effect of one roll on one bet.

    Attributes:
        outcome: "wins", "loses", "pushes", "moves" or "stays".
        win: A winning bet pays `win` chips for every `per` chips of its stake.
        per: See `win`.
        stays: True if the bet remains on the layout after it wins.
        to: The number that becomes the point of a line bet or a come bet.
    """

    outcome: str
    win: int = 0
    per: int = 1
    stays: bool = False
    to: int = 0


STAYS, LOSES, PUSHES = Resolution("stays"), Resolution("loses"), Resolution("pushes")


class GameReference(ABC):
    """The reference model of a game. The defaults suit a game whose every roll decides all bets.

    A bet is identified by the wire number of its kind, and by the number that it is on, or 0.
    `point` is the point before the roll, or 0 if there is none.

    Attributes:
        dice_tag: The domain separation tag for hashing a roll's seed into more random bytes
            (PROTOCOL 11.6).
        rolls: Every ordered roll of the dice. All are equally likely.
        weights: If the game draws an outcome instead, the weight of each. `rolls` then follows,
            and has each outcome's index in place of the dice.
        numbers: The kinds that the model covers, each with the numbers that any table may offer.
            Simulated players bet on one of the first two kinds in order to roll.
        flat_kinds: For each kind of odds bet, the kind of bet that it backs, such as the pass line.
        vig_on_win: True if the vig is paid from a win, and not when the bet is placed.
    """

    dice_tag: ClassVar[bytes]
    rolls: ClassVar[Sequence[tuple[int, ...]]]
    numbers: ClassVar[Mapping[int, Sequence[int]]]
    weights: ClassVar[Sequence[int]] = ()
    flat_kinds: ClassVar[Mapping[int, int]] = {}
    vig_on_win = False

    @override
    def __init_subclass__(cls) -> None:
        if cls.weights:
            cls.rolls = [(index,) for index in range(len(cls.weights))]

    @abstractmethod
    def resolve_bet(
        self, kind: int, number: int, working: int, point: int, dice: Sequence[int]
    ) -> Resolution:
        """Return the effect of a roll on a bet.

        `working` is the player's setting for the bet: 0 for the default, 1 for on, or 2 for off.
        """

    @abstractmethod
    def limits(self, kind: int) -> StakeLimits:
        """Return the table's smallest and largest stake for a kind of bet."""

    @abstractmethod
    def is_legal(self, kind: int, number: int, stake: int, point: int, flat: int) -> bool:
        """Return True if the rules allow this bet with a total of `stake` chips on it.

        For an odds bet, `flat` is the stake of the bet that it backs, such as a pass line bet.
        """

    def vig(self, kind: int, number: int, stake: int) -> int:
        """Return the commission on a bet, in chips."""
        return 0

    def next_point(self, point: int, total: int) -> tuple[int, bool]:
        """Return the point after a roll, and True if the roll ends the shooter's hand."""
        return 0, True

    def may_shoot(self, point: int, bets: Collection[tuple[int, int]]) -> bool:
        """Return True if a player who has these bets, each a kind and a number, may roll."""
        return bool(bets)

    def is_contract(self, kind: int, number: int, point: int) -> bool:
        """Return True if the bet is a contract bet, which stays even if its player leaves."""
        return False

    def fair_value(
        self, kind: int, number: int, point: int, stake: int, rake_bp: int = 0
    ) -> Fraction:
        """Return the expected value of a bet in chips, including its stake.

        A bet that may be taken down is worth at least its stake. Only a don't bet with a point, or
        a bet that the house overpays, is worth more. For simplicity, a line or come bet without a
        point counts as lost when it gets a point. That does not change the result, because such a
        bet can be taken down, and so is worth exactly its stake.
        """
        if self.vig(kind, number, stake):
            return Fraction(stake)
        results = [self.resolve_bet(kind, number, 1, point, dice) for dice in self.rolls]
        returned = decided = 0
        for result, weight in zip(results, self.weights or [1] * len(results), strict=True):
            decided += weight * (result != STAYS)
            if result.outcome == "wins":
                profit = stake * result.win // result.per
                returned += weight * (stake + profit - profit * rake_bp // 10_000)
        expected = Fraction(returned, decided)
        return expected if self.is_contract(kind, number, point) else max(expected, Fraction(stake))
