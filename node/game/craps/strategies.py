"""Craps strategies. Every bet pays in whole chips, and odds stay within 3-4-5x."""

from node.game.craps.board import POINT
from node.game.strategy import Turn, martingale

FLAT = 10
ODDS = 20
MATCH_LAY = 30
"""A lay bet that pays in whole chips on every point."""
_LAY_ODDS = {4: 20, 10: 20, 5: 30, 9: 30, 6: 24, 8: 24}
"""The stake of the lay odds bet for each point.

The stakes make the payouts of 1:2, 2:3 and 5:6 whole chips (rule R18 in docs/craps.md).
"""


def bet_pass(turn: Turn) -> tuple[str, ...]:
    """Bet the pass line on the come-out, then take odds, or in a match buy the point."""
    if not (point := turn.board[POINT]):
        return turn.unless_up(f"pass {FLAT}")
    if turn.is_match:
        return turn.unless_up(f"buy {point} {ODDS}")
    return turn.unless_up(f"odds {ODDS}") if "pass" in turn.bets else ()


def bet_place(turn: Turn) -> tuple[str, ...]:
    """Place the 6 and 8 once a point is established, or in a match buy the point."""
    if not (point := turn.board[POINT]):
        return ()
    if turn.is_match:
        return turn.unless_up(f"buy {point} {ODDS}")
    return turn.unless_up("place 6 12", "place 8 12")


def bet_dont(turn: Turn) -> tuple[str, ...]:
    """Bet don't pass on the come-out, then lay odds against the point."""
    point = turn.board[POINT]
    if not point:
        return turn.unless_up(f"dont {FLAT}")
    if turn.is_match:
        return turn.unless_up(f"lay {point} {MATCH_LAY}")
    return turn.unless_up(f"lay {_LAY_ODDS[point]}") if "dont" in turn.bets else ()


def bet_field(turn: Turn) -> tuple[str, ...]:
    """Bet the field on every roll, and keep the hard 6 and hard 8 up."""
    return turn.unless_up("field 5", "hard 6 5", "hard 8 5")


def bet_come(turn: Turn) -> tuple[str, ...]:
    """Bet the pass line, then come on every roll while a point is on, all with odds."""
    if not turn.board[POINT]:
        return turn.unless_up(f"pass {FLAT}")
    come_points = [name.split()[1] for name in turn.bets if name.startswith("come ")]
    odds_bets = turn.unless_up(*(f"odds {number} {ODDS}" for number in come_points))
    return (*bet_pass(turn), *turn.unless_up(f"come {FLAT}"), *odds_bets)


def bet_cross(turn: Turn) -> tuple[str, ...]:
    """Bet the iron cross, which wins on every total except 7 while a point is on."""
    if not turn.board[POINT]:
        return ()
    return turn.unless_up("field 10", "place 5 10", "place 6 12", "place 8 12")


def bet_hedge(turn: Turn) -> tuple[str, ...]:
    """Bet the pass line on the come-out, hedged with an any-craps bet."""
    if turn.board[POINT]:
        return ()
    return turn.unless_up(f"pass {FLAT}", "anycraps 2")


def double_pass(turn: Turn) -> tuple[str, ...]:
    """Bet the pass line, and double the bet after each loss."""
    commands = martingale(turn, "pass", FLAT)  # It has to see every result.
    return () if turn.board[POINT] else commands
