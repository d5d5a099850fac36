"""Labels for the betting areas of the craps layout.

The labels of odds bets change with the point. Odds on a number are shown only to a player who has
the matching flat bet.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from math import lcm

from node.game.craps import bet_names
from node.game.craps.bets import ALL_KEYS, FLAT_OF, CrapsBet, bet_key, has_traveled
from node.game.craps.board import POINT
from node.game.craps.params import VIG_EXACT
from node.game.craps.payouts import PLACE
from node.game.craps.resolution import is_working, prizes
from node.game.craps.rules import CrapsRules
from node.game.craps.vig import VIG_KINDS, exact_vig_unit
from node.game.felt import BettingArea, BoxLabel, Combination, CombinationPart
from node.game.rules import BetKey, Bets, Board
from node.texts import Text

_LINE_ODDS = (CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS)
_COMBINATION_TITLES = {
    "horn": "Horn",
    "ce": "C & E",
    "hilo": "Hi-Lo",
    "world": "World",
    "hardways": "All hardways",
    "inside": "Inside",
    "outside": "Outside",
    "across": "Across",
}
"""The display title of each group of bets that the UI offers as one bet, by command keyword.

The keywords are from `bet_names.GROUPS` and `bet_names.SPREADS`.
"""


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
    """Return the label of each betting area while `point` is on (0 on a come-out roll).

    Each label is paired with the flat bet that a player must have for that area to be shown, such
    as the come bet under come odds. It is paired with None if the area is always shown.
    """
    labels = []
    for key, kind in ALL_KEYS.items():
        if not rules.params.allows(key) or has_traveled(key):
            continue
        is_line_odds = kind in _LINE_ODDS
        flat = bet_key(FLAT_OF[kind], key.number) if kind in FLAT_OF else None
        pays, step, win = "", 1, 0
        if point or not is_line_odds:  # Line odds have no known payout until there is a point.
            pays = bet_names.pays_text(rules.params, key, point)
            payouts = [odds for _, odds in prizes(rules.params, key, point)]
            step = lcm(*(odds.per for odds in payouts))
            if kind in VIG_KINDS and rules.params.vig_rounding == VIG_EXACT:
                step = exact_vig_unit(key, step)
            win = payouts[0].profit(step) if len(payouts) == 1 else 0
        name, flat_name = bet_names.bet_name(key), bet_names.bet_name(flat) if flat else ""
        label = BoxLabel(key, name, pays, bet_names.rule_text(key), step, win, flat_name)
        labels.append((label, None if is_line_odds else flat))
    return tuple(labels)


def bets_off(rules: CrapsRules, board: Board, bets: Bets) -> list[BetKey]:
    """Return the keys in `bets` that are not working on the next roll."""
    return [
        key
        for key, bet in bets.items()
        if not is_working(rules.params, board, key.kind, bet.working)
    ]


def combinations(board: Board, bets: Bets, areas: Iterable[BettingArea]) -> Iterator[Combination]:
    """Yield each combination bet (R27) whose component bets are all among `areas`.

    `areas` are the places on the layout where the seat with `bets` can bet. The combinations
    "inside", "outside" and "across" omit the point if the seat has a pass bet, as a casino dealer
    would.
    """
    area_of = {BetKey(area.kind, area.number): area for area in areas}
    covered = board[POINT] if bet_key(CrapsBet.PASS) in bets else 0
    for word in _COMBINATION_TITLES:
        if word in bet_names.SPREADS:
            numbers = [number for number in bet_names.SPREADS[word] if number != covered]
            unit = {bet_key(CrapsBet.PLACE, number): PLACE[number].per for number in numbers}
            rule = "place " + ", ".join(map(str, numbers))
        else:
            unit = dict.fromkeys(bet_names.GROUPS[word], 1)
            rule = bet_names.split_text(bet_names.GROUPS[word])
        if unit.keys() <= area_of.keys():
            yield _combination(word, rule, unit, area_of, bets)


def _combination(
    word: str,
    rule: str,
    unit: Mapping[BetKey, int],
    area_of: Mapping[BetKey, BettingArea],
    bets: Bets,
) -> Combination:
    min_units = max(-(-area_of[key].min_bet // chips) for key, chips in unit.items())
    max_units = min(
        (area_of[key].max_bet - (bets[key].stake if key in bets else 0)) // chips
        for key, chips in unit.items()
    )
    reasons = [area_of[key].closed_reason for key in unit]
    if max_units < min_units:
        reasons.append(Text("bet_combination_over_limit"))
    return Combination(
        name=word,
        title=_COMBINATION_TITLES[word],
        rule=rule,
        closed_reason=next((reason for reason in reasons if reason), ""),
        min_units=min_units,
        max_units=max_units,
        parts=tuple(
            CombinationPart(name=area_of[key].name, kind=key.kind, number=key.number, chips=chips)
            for key, chips in unit.items()
        ),
    )
