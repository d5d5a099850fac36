"""Statistical tests of whether a table's settled rolls are consistent with fair dice.

Two tests compare the outcome frequencies with the game's weights. Pearson's chi-square statistic,
computed exactly, is valid only at a point in time chosen in advance; checked after every roll, it
would eventually raise a false alarm.

The second test can be checked at any time. Its evidence is the capital of a hypothetical gambler
who bets against the weights at fair odds and cannot go into debt. With fair dice this capital is a
martingale with mean 1, so by Ville's inequality the probability that it ever reaches 10^6 is at
most 10^-6.

The gambler is a mixture of several learners. Each bets on outcome i in proportion to count(i) +
s·p(i), where s is its prior strength in rolls. A small s detects a large bias quickly; a large s
detects a slight one. Only frequencies are tested, not the order of the rolls. Each roll's own proof
shows that nobody chose it.
"""

import math
from collections.abc import Iterable, Sequence
from fractions import Fraction

import msgspec

from node.game.rules import GameRules
from node.views.wording import plural

ALARM_LOG10 = 6
"""The base-10 logarithm of the evidence of biased dice at which the alarm is raised.

Fair dice reach evidence of 10^6 to 1 at no more than one table in a million.
"""
PRIOR_STRENGTHS = (1, 10, 100)
"""The prior strength of each bias estimator in the sequential test for unfair dice.

An estimator starts as if it had seen this many fair rolls of every dice combination (36 for two
dice). A weak prior detects a large bias quickly, and a strong one detects a slight bias.
"""
EXPECTED_MIN = 5
"""Chi-square is unreliable while the rarest outcome's expected count is below this (Cochran)."""


class MeterState(msgspec.Struct):
    """State of a `FairnessMeter` that is saved across restarts of a node."""

    counts: list[int]
    log_capitals: list[float]
    log_peak: float


class OutcomeCount(msgspec.Struct, frozen=True, kw_only=True):
    """Observed and expected number of rolls with one dice outcome."""

    name: str
    count: int
    expected: float


class Fairness(msgspec.Struct, frozen=True, kw_only=True):
    """Results of the fairness tests on a table's rolls.

    Attributes:
        p_value: The probability of a chi-square at least this large with fair dice, if the time of
            the test was chosen in advance.
        meaningful_from: The number of rolls from which `p_value` is reliable.
        evidence_log10: The base-10 logarithm of the current evidence against the dice.
        peak_log10: The highest value that `evidence_log10` has had.
        alarm: Whether `peak_log10` has reached `alarm_log10`.
    """

    rolls: int
    chi_square: Fraction
    degrees: int
    p_value: float
    meaningful_from: int
    evidence_log10: float
    peak_log10: float
    alarm_log10: int
    alarm: bool
    outcomes: tuple[OutcomeCount, ...]


class FairnessMeter:
    """Incremental fairness test: updates outcome counts and the evidence with each roll."""

    def __init__(self, names: Sequence[str], weights: Sequence[int]) -> None:
        """Start with no rolls. `weights[i]` is the number of dice combinations giving outcome i."""
        assert len(names) == len(weights) > 1, f"{len(names)} outcomes, {len(weights)} weights"
        assert min(weights) > 0, "every outcome is possible"
        self._names = tuple(names)
        self._weights = tuple(weights)
        self._total_weight = sum(weights)
        self._priors = [strength * self._total_weight for strength in PRIOR_STRENGTHS]
        self._state = MeterState([0] * len(weights), [0.0] * len(PRIOR_STRENGTHS), 0.0)
        self._rolls = 0

    @classmethod
    def of(cls, rules: GameRules) -> FairnessMeter:
        """Return a new meter for the dice outcomes of a game."""
        return cls(rules.outcome_names, rules.outcome_weights)

    def add(self, outcome: int) -> None:
        """Add one settled roll, given as the index of its outcome."""
        state, weight = self._state, self._weights[outcome]
        observed = state.counts[outcome] * self._total_weight
        for index, prior in enumerate(self._priors):
            # The capital grows by the fraction bet on this outcome divided by its probability. Both
            # stay integers until the logarithm.
            stake, probability = observed + prior * weight, (self._rolls + prior) * weight
            state.log_capitals[index] += math.log(stake) - math.log(probability)
        state.counts[outcome] += 1
        self._rolls += 1
        state.log_peak = max(state.log_peak, self._log_evidence())

    def add_all(self, outcomes: Iterable[int]) -> None:
        """Add the outcomes of several settled rolls, in order."""
        for outcome in outcomes:
            self.add(outcome)

    @property
    def is_alarmed(self) -> bool:
        """Whether the evidence that the dice are biased has ever reached the alarm threshold."""
        return self._state.log_peak >= ALARM_LOG10 * math.log(10)

    def _log_evidence(self) -> float:
        """Return the natural logarithm of the evidence that the dice are biased.

        The evidence is the mean capital of several hypothetical gamblers who bet at fair odds that
        the dice are biased. With fair dice its expected value stays 1, so a large value indicates
        bias.
        """
        logs = self._state.log_capitals
        largest = max(logs)
        return largest + math.log(sum(math.exp(log - largest) for log in logs) / len(logs))

    def state(self) -> MeterState:
        """Return the meter's state, which can be saved and passed to `restore`."""
        return self._state

    def restore(self, state: MeterState) -> bool:
        """Continue from a saved state; return False and change nothing if it is invalid."""
        if len(state.counts) != len(self._weights) or len(state.log_capitals) != len(self._priors):
            return False
        if min(state.counts) < 0 or not all(map(math.isfinite, state.log_capitals)):
            return False
        self._state, self._rolls = state, sum(state.counts)
        return True

    def report(self) -> Fairness:
        """Return the results of both fairness tests for the rolls added so far."""
        counts, rolls = self._state.counts, self._rolls
        statistic = chi_square(counts, self._weights)
        return Fairness(
            rolls=rolls,
            chi_square=statistic,
            degrees=len(counts) - 1,
            p_value=chi_square_tail(statistic, len(counts) - 1),
            meaningful_from=-(-EXPECTED_MIN * self._total_weight // min(self._weights)),
            evidence_log10=self._log_evidence() / math.log(10),
            peak_log10=self._state.log_peak / math.log(10),
            alarm_log10=ALARM_LOG10,
            alarm=self.is_alarmed,
            outcomes=tuple(
                OutcomeCount(name=name, count=count, expected=rolls * weight / self._total_weight)
                for name, count, weight in zip(self._names, counts, self._weights, strict=True)
            ),
        )


def chi_square(counts: Sequence[int], weights: Sequence[int]) -> Fraction:
    """Return Pearson's chi-square statistic as an exact fraction, or 0 if all counts are 0."""
    total = sum(counts)
    if not total:
        return Fraction(0)
    # This is the sum of (observed - expected)^2 / expected, expanded.
    squares = sum(Fraction(n * n, weight) for n, weight in zip(counts, weights, strict=True))
    return squares * Fraction(sum(weights), total) - total


def chi_square_tail(statistic: Fraction, degrees: int) -> float:
    """Return the upper tail probability of a chi-square distribution; `degrees` is at least 1.

    Uses the closed form for integer degrees of freedom (Abramowitz and Stegun 26.4.4 and 26.4.5).
    """
    half = float(statistic) / 2
    if half == 0:
        return 1.0
    steps, is_odd = divmod(degrees, 2)
    total = math.erfc(math.sqrt(half)) if is_odd else 0.0
    for step in range(steps):
        power = step + is_odd / 2
        total += math.exp(power * math.log(half) - half - math.lgamma(power + 1))
    return min(total, 1.0)


def fairness_to_dict(fairness: Fairness) -> dict[str, object]:
    """Return a fairness report as a JSON-serializable dict, with the exact fraction as a string."""
    return msgspec.structs.asdict(fairness) | {
        "chi_square": float(fairness.chi_square),
        "chi_square_exact": str(fairness.chi_square),
        "outcomes": {
            outcome.name: {"count": outcome.count, "expected": outcome.expected}
            for outcome in fairness.outcomes
        },
    }


def fairness_text(fairness: Fairness) -> str:
    """Format a fairness report as two lines: the chi-square test and the alarm status."""
    statistic = (
        f"chi-square {float(fairness.chi_square):.2f} with {fairness.degrees} degrees of freedom"
    )
    if fairness.rolls < fairness.meaningful_from:
        meaning = f"not reliable before {fairness.meaningful_from} rolls"
    else:
        meaning = f"fair dice score this high {fairness.p_value:.1%} of the time"
    return f"{fairness.rolls} rolls; {statistic}: {meaning}\n{verdict_text(fairness)}"


def verdict_text(fairness: Fairness) -> str:
    """Return one line that states whether the dice look biased, and how strong the evidence is."""
    if fairness.alarm:
        return (
            "ALARM: the dice look biased. The evidence has reached "
            f"10^{fairness.peak_log10:.1f} to 1, which fair dice do at one table in a "
            "million"
        )
    return (
        f"nothing unusual in {plural(fairness.rolls, 'roll')} (evidence of bias "
        f"{10**fairness.evidence_log10:.2g}, peak {10**fairness.peak_log10:.2g}, alarm at "
        f"10^{fairness.alarm_log10})"
    )
