"""What each total of the next roll would win or lose for one seat."""

from typing import NamedTuple

from node.game.craps.dice import SUMS
from node.game.craps.rules import CrapsRules
from node.game.rules import Bets, Board, GameRules


class NetRange(NamedTuple):
    """The least and the most chips that a total wins, after the vig. A loss is negative.

    They differ if a bet depends on the dice that make the total, as a hardway does.
    """

    worst: int
    best: int


def outlook(rules: GameRules, board: Board, bets: Bets) -> dict[int, NetRange]:
    """Return the result of one seat's `bets` for each total from 2 to 12, before any rake.

    It is empty for a game other than craps.
    """
    if not isinstance(rules, CrapsRules):
        return {}
    nets: dict[int, list[int]] = {}
    for outcome, total in enumerate(SUMS):
        settlements = rules.settle(board, bets, outcome)
        nets.setdefault(total, []).append(sum(s.profit - s.lost - s.vig for s in settlements))
    return {total: NetRange(min(chips), max(chips)) for total, chips in nets.items()}
