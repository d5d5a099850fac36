"""Sic bo strategies."""

from node.bots.strategies.moves import Doubler, Move, Strategy, unless_up
from node.views.table import TableView

MARTINGALE_BET_MAX = 320
"""Largest martingale bet. The progression restarts after six losses in a row."""


def bet_small(view: TableView) -> tuple[Move, ...]:
    """Bet on small before every roll."""
    return unless_up(view, "small 10")


def bet_numbers(view: TableView) -> tuple[Move, ...]:
    """Bet on the single numbers 2, 4 and 6, and on the pair 2 and 4."""
    return unless_up(view, "single 2 5", "single 4 5", "single 6 5", "pair 2 4 2")


def bet_totals(view: TableView) -> tuple[Move, ...]:
    """Bet on the middle totals, 9 to 12."""
    return unless_up(view, "total 9 5", "total 10 5", "total 11 5", "total 12 5")


def bet_triples(view: TableView) -> tuple[Move, ...]:
    """Bet on big, hedged with a bet on any triple."""
    return unless_up(view, "big 30", "any 1")


def double_big() -> Strategy:
    """Return a strategy that bets on big and doubles the bet after each loss."""
    return Doubler("big", 10, MARTINGALE_BET_MAX)
