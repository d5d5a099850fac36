"""What stands on the felt of craps: the pays of odds follow the puck, and some wait for a flat bet."""

from collections.abc import Iterator
from functools import lru_cache
from math import lcm

from node.game.craps import bet_names as words
from node.game.craps.bet_catalog import BOXED
from node.game.craps.bets import ALL_KEYS, FLAT_OF, CrapsBet, bet_key
from node.game.craps.board import POINT
from node.game.craps.resolution import prizes
from node.game.craps.rules import CrapsRules
from node.game.felt import BoxLabel
from node.game.rules import BetKey, Bets, Board

_ON_THE_LINE = (CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS)


def prints(rules: CrapsRules, board: Board, bets: Bets) -> Iterator[BoxLabel]:
    """Yield the bets that the table takes, in key order; odds on a number only behind a flat bet."""
    return (each for each, flat in _prints(rules, board[POINT]) if flat is None or flat in bets)


@lru_cache(maxsize=32)
def _prints(rules: CrapsRules, point: int) -> tuple[tuple[BoxLabel, BetKey | None], ...]:
    """Return all that may be printed while the puck lies there, each with the bet that it waits for."""
    found = []
    for key, kind in ALL_KEYS.items():
        if not rules.params.takes(key) or (key.number and kind in BOXED):
            continue
        on_the_line = kind in _ON_THE_LINE
        behind = None if on_the_line or kind not in FLAT_OF else bet_key(FLAT_OF[kind], key.number)
        pays, step = "", 1
        if point or not on_the_line:  # on the line nobody knows before there is a point
            pays = words.pays_text(rules.params, key, point)
            step = lcm(*(odds.per for _, odds in prizes(rules.params, key, point)))
        found.append((BoxLabel(key, words.bet_name(key), pays, words.rule_text(key), step), behind))
    return tuple(found)
