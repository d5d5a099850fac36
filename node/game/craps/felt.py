"""Labels for the craps layout, where the odds bets depend on the point and the flat bets."""

from collections.abc import Iterator
from functools import lru_cache
from math import lcm

from node.game.craps import bet_names
from node.game.craps.bet_catalog import TRAVELING_KINDS
from node.game.craps.bets import ALL_KEYS, FLAT_OF, CrapsBet, bet_key
from node.game.craps.board import POINT
from node.game.craps.resolution import prizes
from node.game.craps.rules import CrapsRules
from node.game.felt import BoxLabel
from node.game.rules import BetKey, Bets, Board

_LINE_ODDS = (CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS)


def box_labels(rules: CrapsRules, board: Board, bets: Bets) -> Iterator[BoxLabel]:
    """Yield a label for each bet that the table offers, in key order.

    Odds on a number are included only if the seat has the matching flat bet.
    """
    return (
        label
        for label, flat in _labels_for_point(rules, board[POINT])
        if flat is None or flat in bets
    )


@lru_cache(maxsize=32)
def _labels_for_point(rules: CrapsRules, point: int) -> tuple[tuple[BoxLabel, BetKey | None], ...]:
    """Return every label for a given point, each with the flat bet it requires, or None."""
    labels = []
    for key, kind in ALL_KEYS.items():
        if not rules.params.allows(key) or (key.number and kind in TRAVELING_KINDS):
            continue
        is_line_odds = kind in _LINE_ODDS
        required_flat = (
            None if is_line_odds or kind not in FLAT_OF else bet_key(FLAT_OF[kind], key.number)
        )
        pays, step = "", 1
        if point or not is_line_odds:  # Line odds have no known payout until there is a point.
            pays = bet_names.pays_text(rules.params, key, point)
            step = lcm(*(odds.per for _, odds in prizes(rules.params, key, point)))
        labels.append(
            (
                BoxLabel(key, bet_names.bet_name(key), pays, bet_names.rule_text(key), step),
                required_flat,
            )
        )
    return tuple(labels)
