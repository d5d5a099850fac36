"""The felt for whoever draws it: every bet that a seat could make now, or why it can't.

A page shows what is open and with which stakes without knowing a rule: it is all asked here, of the
same checks that a block will apply.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple

from node.game.params import CHIPS_MAX
from node.game.rules import BetKey, Bets, Board, GameRules, Refusal


@dataclass(frozen=True, slots=True, kw_only=True)
class Box:
    """One bet of the felt. `name` is what a player types to make it, without the amount.

    `closed` says why nothing may be put on it now, and is empty if something may: then `least` more
    chips, and from there on any multiple of `step`. No more than `most` may lie there in all, which is
    0 if the bet is closed whatever lies there. `pays` is to 1, as the board is now. Bets of one `group`
    belong together.
    """

    name: str
    group: str
    kind: int
    number: int
    pays: str
    rule: str
    closed: str
    least: int
    most: int
    step: int


class BoxLabel(NamedTuple):
    """What is printed on a box; `step` is the least stake that always pays in whole chips."""

    key: BetKey
    name: str
    pays: str
    rule: str
    step: int


@lru_cache(maxsize=8)
def prints_of(rules: GameRules) -> tuple[BoxLabel, ...]:
    """Return the bets of a game that prints the same on its felt whatever happens."""
    return tuple(
        BoxLabel(key, offer.name, offer.pays, offer.rule, rules.exposure(offer.board, key, 0).unit)
        for offer in rules.offers()
        for key, _ in offer.bets
    )


def boxes(rules: GameRules, board: Board, bets: Bets, prints: Iterable[BoxLabel]) -> Iterator[Box]:
    """Yield what a seat with these bets finds in each of the printed boxes."""
    for key, name, pays, rule, step in prints:
        lies = bets[key].stake if key in bets else 0
        least, refusal = step, rules.check_bet(board, bets, key, step)
        if (limit := _limit_of(refusal)) > lies + step:
            least = -(-limit // step) * step - lies
            refusal = rules.check_bet(board, bets, key, least)
        yield Box(
            name=name,
            group=rules.kind_names[key.kind],
            kind=key.kind,
            number=key.number,
            pays=pays,
            rule=rule,
            closed="" if refusal is None else rules.describe(refusal),
            least=least,
            most=_limit_of(rules.check_bet(board, bets, key, CHIPS_MAX // step * step)),
            step=step,
        )


def _limit_of(refusal: Refusal | None) -> int:
    """Return the least or the most that may lie there, if it was refused for that, else 0."""
    return refusal.values[3] if refusal is not None and len(refusal.values) == 4 else 0
