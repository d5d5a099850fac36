"""Compare the observed house edge of a sweep with the exact odds, to detect profitable cheating.

Counting only decided bets would be biased: a run can end before a multi-roll bet is decided, and
the time to a decision depends on the outcome. This module therefore sums the change in each bet's
expected value at every roll. With fair dice, that sum has mean zero regardless of when a run stops.
The expected values come from `node.game.odds`.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from math import sqrt

import msgspec

from netsim.checkers.craps_reference import FIELD, PASS, STANDARD_CRAPS
from netsim.checkers.dice_fairness import OUTCOMES, ROLLS_MIN
from node.game.craps.board import POINT
from node.game.craps.rules import CrapsRules, load_rules
from node.game.odds import entry_statistics
from node.game.rules import Bet, BetKey, CatalogEntry

UNIT = 990
"""Gains are counted in units of 1/990 chip, so that the expected values of `BETS` are integers.

The expected gain per chip is -7/495 for the pass line and -1/18 for the field. 990 is the least
common multiple of those denominators.
"""
SIGMAS_MAX = 5
"""How many standard deviations a bet's total gain may be from its expected value.

With fair dice, about one in two million totals is further away.
"""
BETS = {"pass line": PASS, "field": FIELD}
"""The bets whose house edge is measured: one multi-roll bet and one single-roll bet."""
ALL_TABLES, HONEST = "all", "honest"
"""The keys in `Sums` for all tables, and for the tables without Byzantine nodes."""
_STAKE = 10

Sums = dict[str, dict[str, list[int]]]
"""Statistics for estimating the house edge, by Byzantine strategy and then by bet name.

Each bet has four totals: the rolls with a stake on it, the chips wagered, the gain in `UNIT`s, and
36 times the gain's variance. Besides the bet names, the key "rolls" holds the frequency of each
dice outcome.
"""


@cache
def _expected_values(kind: int) -> Mapping[int, int]:
    """Return the expected gain per chip of a bet in `UNIT`s, by point (0 for the come-out)."""
    rules = load_rules(b"")
    assert isinstance(rules, CrapsRules), "the default rules are craps"
    boards = {0: rules.opening_board()}
    for outcome in range(len(rules.outcome_weights)):
        board, _ = rules.advance(rules.opening_board(), outcome)
        boards.setdefault(board[POINT], board)
    values = {}
    for point, board in boards.items():
        entry = CatalogEntry("", "", "", board, ((BetKey(kind, 0), Bet(_STAKE, 0)),))
        units = -entry_statistics(rules, entry).edge * UNIT
        assert units.denominator == 1, f"the expected value {units} is not an integer"
        values[point] = units.numerator
    return values


@cache
def gains(kind: int, point: int) -> Sequence[int]:
    """Return how each of the 36 dice outcomes changes a bet's expected value.

    The changes are per chip staked, in `UNIT`s.
    """
    values = _expected_values(kind)
    changes = []
    for dice in STANDARD_CRAPS.rolls:
        resolution = STANDARD_CRAPS.resolve_bet(kind, 0, 0, point, dice)
        after = {"wins": UNIT * resolution.win // resolution.per, "loses": -UNIT}.get(
            resolution.outcome
        )
        if after is None:
            after = values[STANDARD_CRAPS.next_point(point, sum(dice))[0]]
        changes.append(after - values[point])
    return tuple(changes)


@cache
def _variance(kind: int, point: int) -> int:
    return sum(gain * gain for gain in gains(kind, point))


def roll_increments(name: str, point: int, dice: Sequence[int], chips: int) -> list[int]:
    """Return what one roll adds to each of a bet's four totals in `Sums`.

    The totals are the rolls, the chips wagered, the gain and the variance. `name` is a key of
    `BETS`, `point` is the point before the roll (0 for the come-out), and `chips` is the stake.
    """
    kind, outcome = BETS[name], 6 * dice[0] + dice[1] - 7
    is_new_stake = kind == FIELD or not point
    gain = chips * gains(kind, point)[outcome]
    return [1, chips if is_new_stake else 0, gain, chips * chips * _variance(kind, point)]


def combine_sums(parts: Iterable[Mapping[str, Mapping[str, Sequence[int]]]]) -> Sums:
    """Add up the roll counts and bet statistics of several tables or runs, per strategy."""
    sums: Sums = {}
    for part in parts:
        for strategy, counts in part.items():
            totals = sums.setdefault(strategy, {})
            for name, increments in counts.items():
                before = totals.get(name, [0] * len(increments))
                totals[name] = [a + b for a, b in zip(before, increments, strict=True)]
    return sums


class EdgeEstimate(msgspec.Struct, frozen=True):
    """A bet's expected and observed gain per chip, and their difference in standard deviations."""

    rolls: int
    chips: int
    expected: float
    observed: float
    sigmas: float

    @property
    def is_implausible(self) -> bool:
        """True if there are enough rolls, and the difference is implausible with fair dice."""
        return self.rolls >= ROLLS_MIN and abs(self.sigmas) > SIGMAS_MAX


def estimate_edge(name: str, sums: Sequence[int]) -> EdgeEstimate:
    """Compute the expected and observed gain of the bet `name` from its accumulated statistics."""
    rolls, chips, gain, variance = sums
    expected = _expected_values(BETS[name])[0] / UNIT
    observed = expected + gain / UNIT / chips if chips else expected
    deviation = sqrt(variance / OUTCOMES)
    return EdgeEstimate(rolls, chips, expected, observed, gain / deviation if deviation else 0.0)


def validate_edges(sums: Mapping[str, Mapping[str, Sequence[int]]]) -> str:
    """Describe the first bet that won or lost more than fair dice can explain, or return "".

    `sums` holds the bets' statistics, in the format of `Sums`. The text is a violation message.
    """
    for strategy, counts in sums.items():
        for name in BETS:
            if name in counts and (estimate := estimate_edge(name, counts[name])).is_implausible:
                return (
                    f"unfair: {name} of {strategy}: {estimate.chips:,} chips returned "
                    f"{estimate.observed:+.2%} per chip in {estimate.rolls:,} rolls, "
                    f"{estimate.sigmas:+.1f} sigma from the expected "
                    f"{estimate.expected:+.2%}"
                )
    return ""


def table_sums(
    strategies: Sequence[str], outcome_counts: Sequence[int], bets: Mapping[str, Sequence[int]]
) -> Sums:
    """Return one table's roll and bet statistics as `Sums`.

    The same statistics appear under the key `ALL_TABLES` and under each of `strategies`, the
    Byzantine strategies used at the table. If there are none, the second key is `HONEST`.
    """
    counts = {"rolls": list(outcome_counts), **{name: list(sums) for name, sums in bets.items()}}
    return combine_sums({name: counts} for name in (ALL_TABLES, *(strategies or (HONEST,))))
