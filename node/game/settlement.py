"""The rules that all games share for settling a bet (PROTOCOL 12)."""

from node.game.params import BASIS
from node.game.rules import Bet, BetKey, Settlement


def apply_settlement(bets: dict[BetKey, Bet], row: Settlement, now: int) -> None:
    """Update `bets` with `row`, the result of one roll for one bet.

    The bet is removed. Any stake that stays on the layout becomes a bet at `row.key`, with the id
    `now`. If the seat already has a bet at that key, the two are merged and keep that bet's id.
    """
    bet = bets.pop(row.before)
    if not row.left:
        return
    key, stake, vig, bet_id = row.key, row.left, row.left_vig, now
    working = bet.working if key == row.before else 0
    existing = bets.get(key)
    if existing is not None:
        stake, vig = stake + existing.stake, vig + existing.vig
        bet_id, working = existing.id, existing.working
    bets[key] = Bet(stake, bet_id, working, vig)


def rake_of(row: Settlement, rake_bp: int) -> int:
    """Return the rake, which is the part of a win that the bank keeps.

    It is `rake_bp` basis points of the profit, rounded down. If a bet stays up and pays its vig out
    of the win, only the profit that is left after the vig counts.
    """
    return min(row.profit, row.returned) * rake_bp // BASIS
