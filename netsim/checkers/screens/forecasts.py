"""What the next roll would do to bets, according to a game's reference model."""

from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

from netsim.checkers.game_reference import GameReference, Resolution

TOTALS = range(2, 13)
_PAIRS = [(low, high) for high in range(1, 7) for low in range(1, high + 1)]
_WAYS = {total: [n for n, dice in enumerate(_PAIRS) if sum(dice) == total] for total in TOTALS}
"""For each total, the indexes of the `_PAIRS` that make it."""
BETS_CACHED = 4_096


class OpenBet(NamedTuple):
    """A bet on the layout, with all that decides its result except the dice."""

    kind: int
    number: int
    stake: int
    vig: int
    working: int
    point: int
    rake_bp: int
    game: GameReference

    def resolve(self, dice: Sequence[int]) -> Resolution:
        """Return the effect of a roll."""
        return self.game.resolve_bet(self.kind, self.number, self.working, self.point, dice)

    def gain(self, dice: Sequence[int]) -> int:
        """Return the chips that a roll wins after vig and rake. A loss is negative."""
        resolution = self.resolve(dice)
        if resolution.outcome != "wins":
            return -self.stake - self.vig if resolution.outcome == "loses" else 0
        profit = self.stake * resolution.win // resolution.per
        won = profit - self.game.vig(self.kind, self.number, self.stake)
        returned = won if resolution.stays else won + self.stake + self.vig
        return won - min(profit, returned) * self.rake_bp // 10_000


@lru_cache(BETS_CACHED)
def _gains(bet: OpenBet) -> list[int]:
    return [bet.gain(dice) for dice in _PAIRS]


@lru_cache(BETS_CACHED)
def outlook(bets: tuple[OpenBet, ...]) -> list[list[int]]:
    """Return the least and the most that one seat's craps bets win on each of the `TOTALS`."""
    nets = [*map(sum, zip([0] * len(_PAIRS), *map(_gains, bets), strict=True))]
    by_total = ([nets[way] for way in ways] for ways in _WAYS.values())
    return [[min(each), max(each)] for each in by_total]


def finale_gains(bet: OpenBet) -> dict[int, int]:
    """Return what a match's bet gains in a finale, for each total that decides it."""
    return {n: least for n, (least, _) in zip(TOTALS, outlook((bet,)), strict=True) if least}


@lru_cache(64)
def legal_stakes(empty: OpenBet) -> dict[int, dict[int, int]]:
    """Return the `finale_gains` of each stake that the rules allow on a bet, lowest stake first."""
    game, kind = empty.game, empty.kind
    stakes = range(1, game.limits(kind).maximum + 1)
    legal = (n for n in stakes if game.is_legal(kind, empty.number, n, empty.point, 0))
    return {stake: finale_gains(empty._replace(stake=stake)) for stake in legal}
