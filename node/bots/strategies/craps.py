"""Craps strategies. Every bet pays in whole chips, and odds stay within 3-4-5x."""

from node.bots.strategies.moves import Doubler, Move, Strategy, is_up, unless_up
from node.game.craps.board import POINT
from node.game.rules import GameRules
from node.views.finale import finale_of
from node.views.table import TableView

FLAT = 10
ODDS = 20
MATCH_LAY = 30
"""A lay bet that pays in whole chips on every point."""
MARTINGALE_BET_MAX = 320
"""Largest martingale bet. The progression restarts after six losses in a row."""
_LAY_ODDS = {4: 20, 10: 20, 5: 30, 9: 30, 6: 24, 8: 24}
"""The stake of the lay odds bet for each point.

The stakes make the payouts of 1:2, 2:3 and 5:6 whole chips (rule R18 in docs/craps.md).
"""


def point_of(view: TableView) -> int:
    """Return the point, or 0 on a come-out roll."""
    return view.board[POINT] if view.board else 0


def play_to_win(strategy: Strategy, rules: GameRules, view: TableView) -> tuple[Move, ...]:
    """Follow `strategy`, except in a finale that the bot can win.

    There it makes the bet to win. Once a total puts it first, it bets no more, because the habits
    of `strategy` could lose it that place.
    """
    if view.match and (finale := finale_of(view.current_rules(rules), view)):
        if bet := finale.bet_to_win(view, view.me):
            return (f"{bet.name} {bet.amount}",)
        if finale.is_first(view.me, view.match.ending_totals):
            return ()
    return strategy(view)


def bet_pass(view: TableView) -> tuple[Move, ...]:
    """Bet the pass line on the come-out, then take odds, or in a match buy the point."""
    if not (point := point_of(view)):
        return unless_up(view, f"pass {FLAT}")
    if view.match:
        return unless_up(view, f"buy {point} {ODDS}")
    return unless_up(view, f"odds {ODDS}") if is_up(view, "pass") else ()


def bet_place(view: TableView) -> tuple[Move, ...]:
    """Place the 6 and 8 once a point is established, or in a match buy the point."""
    if not (point := point_of(view)):
        return ()
    if view.match:
        return unless_up(view, f"buy {point} {ODDS}")
    return unless_up(view, "place 6 12", "place 8 12")


def bet_dont(view: TableView) -> tuple[Move, ...]:
    """Bet don't pass on the come-out, then lay odds against the point."""
    point = point_of(view)
    if not point:
        return unless_up(view, f"dont {FLAT}")
    if view.match:
        return unless_up(view, f"lay {point} {MATCH_LAY}")
    return unless_up(view, f"lay {_LAY_ODDS[point]}") if is_up(view, "dont") else ()


def bet_field(view: TableView) -> tuple[Move, ...]:
    """Bet the field on every roll, and keep the hard 6 and hard 8 up."""
    return unless_up(view, "field 5", "hard 6 5", "hard 8 5")


def bet_come(view: TableView) -> tuple[Move, ...]:
    """Bet the pass line, then come on every roll while a point is on, all with odds."""
    if not point_of(view):
        return unless_up(view, f"pass {FLAT}")
    come_points = [bet.name.split()[1] for bet in view.own.bets if bet.name.startswith("come ")]
    odds_bets = unless_up(view, *(f"odds {number} {ODDS}" for number in come_points))
    return (*bet_pass(view), *unless_up(view, f"come {FLAT}"), *odds_bets)


def bet_cross(view: TableView) -> tuple[Move, ...]:
    """Bet the iron cross, which wins on every total except 7 while a point is on."""
    if not point_of(view):
        return ()
    return unless_up(view, "field 10", "place 5 10", "place 6 12", "place 8 12")


def bet_hedge(view: TableView) -> tuple[Move, ...]:
    """Bet the pass line on the come-out, hedged with an any-craps bet."""
    if point_of(view):
        return ()
    return unless_up(view, f"pass {FLAT}", "anycraps 2")


def double_pass() -> Strategy:
    """Return a strategy that bets the pass line and doubles the bet after each loss."""
    doubler = Doubler("pass", FLAT, MARTINGALE_BET_MAX)

    def bet(view: TableView) -> tuple[Move, ...]:
        moves = doubler(view)  # It has to see every roll.
        return () if point_of(view) else moves

    return bet
