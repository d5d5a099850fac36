"""Describe the betting layout for a user interface: which bets are open, and their limits.

The web UI contains no game rules. This module derives everything it shows from the same checks that
block execution applies.
"""

from collections.abc import Container, Iterable, Iterator
from functools import lru_cache
from typing import NamedTuple

import msgspec

from node.game.params import CHIPS_MAX
from node.game.rules import BetKey, Bets, Board, GameRules, Refusal
from node.texts import Wording


class BettingArea(msgspec.Struct, frozen=True, kw_only=True):
    """One betting area of the layout, as it applies to one seat right now.

    `name` is the command that makes the bet, without the amount. Related bets share a `group`.
    `pays` is the current payout, to 1. `closed_reason` explains why the bet cannot be made now, and
    is empty if it can. For odds, `flat` is the name of the bet that they go behind.

    The player may add `min_bet` chips, or more in multiples of `step`, which keeps payouts in whole
    chips. The total on the bet cannot exceed `max_bet`, which is 0 if the bet is closed for any
    amount.

    `win` is the profit on `step` chips before any vig, or 0 if it depends on the roll. `prize` is
    the most that `step` chips can win in any state of the game. It counts against the bank's
    limits.
    """

    name: str
    group: str
    kind: int
    number: int
    pays: str
    rule: str
    closed_reason: Wording
    min_bet: int
    max_bet: int
    step: int
    win: int
    prize: int
    flat: str


class CombinationPart(msgspec.Struct, frozen=True, kw_only=True):
    """One of the bets that make up a `Combination`.

    A player bets a combination in whole units. Each unit adds `chips` to the stake of this bet.
    """

    name: str
    kind: int
    number: int
    chips: int


class Combination(msgspec.Struct, frozen=True, kw_only=True):
    """A set of bets that are made together, such as the horn, with one seat's current limits.

    `name` is the command, and `title` is what a dealer calls it. The combination is bet in units,
    and one unit adds each part's `chips` to that part's bet. The player may add from `min_units` to
    `max_units` units, unless `closed_reason` is set.
    """

    name: str
    title: str
    rule: str
    closed_reason: Wording
    min_units: int
    max_units: int
    parts: tuple[CombinationPart, ...]


class BetControl(msgspec.Struct, frozen=True, kw_only=True):
    """The actions that a player can take on one of their bets.

    `can_call` is true if the player may turn the bet on or off. `is_working` is false if the bet is
    off for the next roll, by the player's choice or by default, so that it cannot win or lose.
    """

    name: str
    kind: int
    number: int
    can_take_down: bool
    can_call: bool
    is_working: bool


class BoxLabel(NamedTuple):
    """The description of one betting area, such as its name and payout, without its limits.

    These are the fields of a `BettingArea` that do not depend on the seat's stakes.
    """

    key: BetKey
    name: str
    pays: str
    rule: str
    step: int
    win: int
    flat: str = ""


@lru_cache(maxsize=8)
def static_box_labels(rules: GameRules) -> tuple[BoxLabel, ...]:
    """Return the betting area labels of a game whose layout does not depend on the board."""
    labels = []
    for entry in rules.bet_catalog():
        for key, _ in entry.bets:
            exposure = rules.exposure(entry.board, key, 0)
            wins = {chips for chips in exposure.per_unit if chips > 0}
            win = max(wins) if len(wins) == 1 else 0
            labels.append(BoxLabel(key, entry.name, entry.pays, entry.rule, exposure.unit, win))
    return tuple(labels)


def boxes(
    rules: GameRules, board: Board, bets: Bets, labels: Iterable[BoxLabel]
) -> Iterator[BettingArea]:
    """Yield a `BettingArea` with the current limits for each label, for a seat that has `bets`."""
    for key, name, pays, rule, step, win, flat in labels:
        current_stake = bets[key].stake if key in bets else 0
        min_bet, refusal = step, rules.check_bet(board, bets, key, step)
        # A stake at the table minimum can still be below the minimum for its vig.
        while (limit := _limit_of(refusal)) > current_stake + min_bet:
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
            win=win,
            prize=rules.prize(key, step),
            flat=flat,
        )


def bet_controls(
    rules: GameRules, board: Board, bets: Bets, off: Container[BetKey]
) -> Iterator[BetControl]:
    """Yield a `BetControl` with the available actions for each of a seat's `bets`.

    `off` holds the keys of the bets that are turned off for the next roll.
    """
    for key, bet in bets.items():
        yield BetControl(
            name=rules.bet_name(key),
            kind=key.kind,
            number=key.number,
            can_take_down=rules.check_reduce(board, bets, key, bet.stake) is None,
            can_call=rules.check_working(board, bets, key, 0) is None,
            is_working=key not in off,
        )


def nearest_amount(rules: GameRules, board: Board, bets: Bets, key: BetKey, amount: int) -> int:
    """Return `amount`, moved into the limits of bet `key`, or 0 if the bet is refused even then."""
    if limit := _limit_of(rules.check_bet(board, bets, key, amount)):
        amount = limit - (bets[key].stake if key in bets else 0)
    return 0 if rules.check_bet(board, bets, key, amount) else amount


def _limit_of(refusal: Refusal | None) -> int:
    """Return the minimum or maximum stake that a refusal reports, or 0 if it has none."""
    return refusal.values[3] if refusal is not None and len(refusal.values) == 4 else 0
