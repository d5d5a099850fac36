"""The dice fairness statistics, checked against reference values and with loaded dice."""

import math
import random
from fractions import Fraction

import pytest

from node.game.craps.dice import NAMES, WEIGHTS, outcome_of
from node.views.fairness import (
    ALARM_LOG10,
    FairnessMeter,
    chi_square,
    chi_square_tail,
    fairness_text,
)

ROLLS = 100_000


def new_meter() -> FairnessMeter:
    return FairnessMeter(NAMES, WEIGHTS)


@pytest.mark.parametrize("seed", range(5))
def test_chi_square_equals_the_textbook_formula_exactly(seed: int) -> None:
    rng = random.Random(seed)
    counts = [rng.randrange(50) for _ in WEIGHTS]
    total = sum(counts)
    expected = [Fraction(total * weight, 36) for weight in WEIGHTS]
    reference = sum((n - e) ** 2 / e for n, e in zip(counts, expected, strict=True))
    assert chi_square(counts, WEIGHTS) == reference


def test_fairness_meter_without_rolls_reports_no_evidence_of_bias_and_no_alarm() -> None:
    report = new_meter().report()
    assert (report.chi_square, report.p_value, report.evidence_log10) == (Fraction(0), 1.0, 0.0)
    assert not report.alarm


def test_chi_square_tail_matches_published_critical_values() -> None:
    # NIST/SEMATECH e-Handbook of Statistical Methods, 1.3.6.7.4: upper critical values.
    for degrees, at_5_percent, at_tenth_percent in ((1, "3.841", "10.828"), (2, "5.991", "13.816"),
                                 (7, "14.067", "24.322"), (20, "31.410", "45.315"),
                                 (35, "49.802", "66.619")):  # fmt: skip
        assert chi_square_tail(Fraction(at_5_percent), degrees) == pytest.approx(0.05, rel=1e-3)
        assert chi_square_tail(Fraction(at_tenth_percent), degrees) == pytest.approx(
            0.001, rel=1e-3
        )


def integrate_tail(
    statistic: float, degrees: int, steps: int = 200_000, end: float = 400.0
) -> float:
    """Return the chi-square tail probability by midpoint integration of the density."""
    width = (end - statistic) / steps
    scale = math.lgamma(degrees / 2) + degrees / 2 * math.log(2)
    return width * sum(
        math.exp((degrees / 2 - 1) * math.log(x) - x / 2 - scale)
        for x in (statistic + (step + 0.5) * width for step in range(steps))
    )


@pytest.mark.slow
@pytest.mark.parametrize(("statistic", "degrees"), [(12, 20), (30, 20), (55, 35), (3, 5)])
def test_chi_square_tail_matches_numerical_integration(statistic: float, degrees: int) -> None:
    assert chi_square_tail(Fraction(statistic), degrees) == pytest.approx(
        integrate_tail(statistic, degrees), rel=1e-4
    )


def test_expected_evidence_of_bias_is_unchanged_by_one_more_fair_roll() -> None:
    """The evidence is a martingale: its mean over the next roll equals its current value."""
    fairness = new_meter()
    fairness.add_all([0, 0, 5, 20, 7, 0])
    before = 10 ** fairness.report().evidence_log10
    after = 0.0
    for outcome, weight in enumerate(WEIGHTS):
        extended = new_meter()
        extended.add_all([0, 0, 5, 20, 7, 0, outcome])
        after += weight / 36 * 10 ** extended.report().evidence_log10
    assert after == pytest.approx(before, rel=1e-12)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_fair_dice_raise_no_alarm_in_100_000_rolls(seed: int) -> None:
    rng, fairness = random.Random(seed), new_meter()
    fairness.add_all(outcome_of(rng.randint(1, 6), rng.randint(1, 6)) for _ in range(ROLLS))
    report = fairness.report()
    assert report.rolls == ROLLS
    assert not report.alarm
    assert report.peak_log10 < ALARM_LOG10 / 2
    assert 0.001 < report.p_value < 0.999


@pytest.mark.parametrize(
    ("six_probability", "rolls_max"), [(1 / 3, 500), (1 / 4, 2_000), (1 / 5, 10_000)]
)
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_loaded_dice_raise_the_alarm_within_a_bounded_number_of_rolls(
    seed: int, six_probability: float, rolls_max: int
) -> None:
    rng, fairness = random.Random(seed), new_meter()
    sides, weights = range(1, 7), [(1 - six_probability) / 5] * 5 + [six_probability]
    for _ in range(rolls_max):
        fairness.add(outcome_of(*rng.choices(sides, weights, k=2)))
        if fairness.is_alarmed:
            break
    report = fairness.report()
    assert report.alarm
    assert "ALARM" in fairness_text(report)


def test_fairness_alarm_stays_raised_after_the_dice_become_fair_again() -> None:
    rng, fairness = random.Random(4), new_meter()
    fairness.add_all([20] * 60)
    assert fairness.is_alarmed
    fairness.add_all(outcome_of(rng.randint(1, 6), rng.randint(1, 6)) for _ in range(5_000))
    report = fairness.report()
    assert report.evidence_log10 < ALARM_LOG10
    assert report.alarm


def test_perfectly_even_counts_give_a_p_value_of_one() -> None:
    fairness = new_meter()
    for _ in range(50):
        fairness.add_all(i for i, weight in enumerate(WEIGHTS) for _ in range(weight))
    assert fairness.report().p_value == 1.0


def test_restored_fairness_meter_continues_exactly_and_rejects_state_of_another_game() -> None:
    first, uninterrupted = new_meter(), new_meter()
    rng = random.Random(5)
    rolls = [outcome_of(rng.randint(1, 6), rng.randint(1, 6)) for _ in range(200)]
    first.add_all(rolls[:90])
    second = new_meter()
    assert second.restore(first.state())
    second.add_all(rolls[90:])
    uninterrupted.add_all(rolls)
    assert second.report() == uninterrupted.report()
    assert not FairnessMeter(("a", "b"), (1, 1)).restore(uninterrupted.state())
