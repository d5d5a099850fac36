"""What each total of the next roll would win or lose for one seat."""

from node.game.craps.dice import SUMS
from node.game.craps.rules import CrapsRules
from node.game.presentation import NetRange
from node.game.rules import Bets, Board, GameRules
from node.game.settlement import rake_of


def outlook(rules: GameRules, board: Board, bets: Bets, rake_bp: int = 0) -> dict[int, NetRange]:
    """Return the result of one seat's `bets` for each total from 2 to 12, in that order.

    It is empty for a game other than craps, and for bets that cannot exist on `board`.
    """
    if not (isinstance(rules, CrapsRules) and rules.is_valid(board, bets)):
        return {}
    nets: dict[int, list[int]] = {}
    for outcome, total in enumerate(SUMS):
        rows = rules.settle(board, bets, outcome)
        net = sum(row.profit - row.lost - row.vig - rake_of(row, rake_bp) for row in rows)
        nets.setdefault(total, []).append(net)
    return {total: NetRange(min(chips), max(chips)) for total, chips in nets.items()}
