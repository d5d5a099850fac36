"""Sic bo strategies."""

from node.game.strategy import Turn, martingale


def bet_small(turn: Turn) -> tuple[str, ...]:
    """Bet on small before every roll."""
    return turn.unless_up("small 10")


def bet_numbers(turn: Turn) -> tuple[str, ...]:
    """Bet on the single numbers 2, 4 and 6, and on the pair 2 and 4."""
    return turn.unless_up("single 2 5", "single 4 5", "single 6 5", "pair 2 4 2")


def bet_totals(turn: Turn) -> tuple[str, ...]:
    """Bet on the middle totals, 9 to 12."""
    return turn.unless_up("total 9 5", "total 10 5", "total 11 5", "total 12 5")


def bet_triples(turn: Turn) -> tuple[str, ...]:
    """Bet on big, hedged with a bet on any triple."""
    return turn.unless_up("big 30", "any 1")


def double_big(turn: Turn) -> tuple[str, ...]:
    """Bet on big, and double the bet after each loss."""
    return martingale(turn, "big", 10)
