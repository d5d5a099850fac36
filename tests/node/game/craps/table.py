"""Helpers for the craps tests: bet keys by name, boards by point, single-seat settlement."""

from fractions import Fraction

from node.game.craps.bet_names import bet_name
from node.game.craps.bets import ALL_KEYS
from node.game.craps.board import OPENING
from node.game.craps.dice import outcome_of
from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.rules import Bet, BetKey, Bets, Board, Settlement

RULES = CrapsRules(CrapsParams())
KEYS = {bet_name(key): key for key in ALL_KEYS}


def board_at(puck: int) -> Board:
    """Return a board with this point and all counters at zero, for a hand that has started."""
    return (puck, 1, *OPENING[2:])


def bet_result(
    rules: CrapsRules, board: Board, key: BetKey, working: int, low: int, high: int
) -> str:
    """Return the result of a roll for a single bet, in the notation of the `casino` module."""
    stake = 6600  # A multiple of every payout unit.
    bet = Bet(stake, 1, working, rules.vig(key, stake))
    rows = rules.settle(board, {key: bet}, outcome_of(low, high))
    if not rows:
        return "."
    (row,) = rows
    assert row.before == key
    assert bet.stake + bet.vig + row.profit == distributed_chips(row)
    if row.lost:
        assert row.lost == stake
        return "L"
    if row.profit:
        odds = Fraction(row.profit, stake)
        assert row.returned == stake + bet.vig + row.profit - row.vig - row.left - row.left_vig
        return f"{odds.numerator}:{odds.denominator}" + ("+" if row.left else "")
    if row.left:
        assert row.left == stake
        assert row.key == BetKey(key.kind, low + high)
        return ">"
    assert row.returned == stake + bet.vig
    return "R"


def distributed_chips(row: Settlement) -> int:
    """Return the chips that a settlement distributes; they must equal stake + vig + profit."""
    return row.returned + row.lost + row.vig + row.left + row.left_vig


def roll(
    rules: CrapsRules, board: Board, bets: Bets, low: int, high: int
) -> tuple[Board, dict[BetKey, Bet], tuple[Settlement, ...], bool]:
    """Settle one roll for one seat.

    Returns:
        The new board, the remaining bets, the settlements, and True if the hand ended.
    """
    outcome = outcome_of(low, high)
    rows = rules.settle(board, bets, outcome)
    remaining = dict(bets)
    for row in rows:
        bet = remaining.pop(row.before)
        assert bet.stake + bet.vig + row.profit == distributed_chips(row)
        if row.left:
            assert row.key not in remaining
            remaining[row.key] = Bet(row.left, bet.id, bet.working, row.left_vig)
    board, ended = rules.advance(board, outcome)
    return board, remaining, rows, ended
