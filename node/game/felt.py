"""Describe the betting layout for a user interface: which bets are open, and their limits.

The web UI contains no game rules. This module derives everything it shows from the same checks that
block execution applies.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple

from node.game.params import CHIPS_MAX
from node.game.rules import BetKey, Bets, Board, GameRules, Refusal


@dataclass(frozen=True, slots=True, kw_only=True)
class BettingArea:
    """One betting area of the layout, as it applies to one seat right now.

    `name` is the command that makes the bet, without the amount. Related bets share a `group`.
    `pays` is the current payout, to 1. `closed_reason` explains why the bet cannot be made now, and
    is empty if it can. The player may add `min_bet` chips, or more in multiples of `step`. The
    total on the bet cannot exceed `max_bet`, which is 0 if the bet is closed for any amount.
    """

    name: str
    group: str
    kind: int
    number: int
    pays: str
    rule: str
    closed_reason: str
    min_bet: int
    max_bet: int
    step: int


class BoxLabel(NamedTuple):
    """The label of a betting area. `step` is the smallest stake that pays in whole chips."""

    key: BetKey
    name: str
    pays: str
    rule: str
    step: int


@lru_cache(maxsize=8)
def static_box_labels(rules: GameRules) -> tuple[BoxLabel, ...]:
    """Return the betting area labels of a game whose layout does not depend on the board."""
    return tuple(
        BoxLabel(key, entry.name, entry.pays, entry.rule, rules.exposure(entry.board, key, 0).unit)
        for entry in rules.bet_catalog()
        for key, _ in entry.bets
    )


def boxes(
    rules: GameRules, board: Board, bets: Bets, labels: Iterable[BoxLabel]
) -> Iterator[BettingArea]:
    """Yield a `BettingArea` with the current limits for each label, for a seat that has `bets`."""
    for key, name, pays, rule, step in labels:
        current_stake = bets[key].stake if key in bets else 0
        min_bet, refusal = step, rules.check_bet(board, bets, key, step)
        if (limit := _limit_of(refusal)) > current_stake + step:
            min_bet = -(-limit // step) * step - current_stake
            refusal = rules.check_bet(board, bets, key, min_bet)
        yield BettingArea(
            name=name,
            group=rules.kind_names[key.kind],
            kind=key.kind,
            number=key.number,
            pays=pays,
            rule=rule,
            closed_reason="" if refusal is None else rules.describe(refusal),
            min_bet=min_bet,
            max_bet=_limit_of(rules.check_bet(board, bets, key, CHIPS_MAX // step * step)),
            step=step,
        )


def _limit_of(refusal: Refusal | None) -> int:
    """Return the minimum or maximum stake that a refusal reports, or 0 if it has none."""
    return refusal.values[3] if refusal is not None and len(refusal.values) == 4 else 0
