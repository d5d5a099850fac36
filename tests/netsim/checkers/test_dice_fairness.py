"""The chi-square test of dice fairness over a sweep, and the bound on frames in flight."""

import random

import pytest

import netsim.tiers.core.observer
from netsim.checkers.dice_fairness import (
    CHI_SQUARE_MAX,
    FAIR_WEIGHTS,
    OUTCOMES,
    ROLLS_MIN,
    validate_dice,
)
from netsim.runner.simulate import simulate
from netsim.runner.sweep import Sweep
from netsim.scenario.parse import parse_scenario
from node.views.fairness import chi_square
from tests.netsim.scenarios import QUICK_SCENARIO


def roll_dice(rng: random.Random, rolls: int, six_bias: float = 0) -> list[int]:
    """Roll two dice and count the 36 outcomes.

    Each die is forced to a six with probability `six_bias`.
    """
    counts = [0] * OUTCOMES
    for _ in range(rolls):
        sides = [6 if rng.random() < six_bias else rng.randrange(1, 7) for _ in range(2)]
        counts[6 * sides[0] + sides[1] - 7] += 1
    return counts


@pytest.mark.slow
def test_chi_square_of_fair_dice_averages_35_and_stays_well_below_alarm() -> None:
    rng = random.Random(1)
    statistics = [chi_square(roll_dice(rng, 720), FAIR_WEIGHTS) for _ in range(300)]
    assert 33 < sum(statistics) / len(statistics) < 37
    assert max(statistics) < CHI_SQUARE_MAX - 15


def test_dice_biased_by_five_percent_raise_alarm_given_enough_rolls() -> None:
    rng = random.Random(2)
    assert "chi-square" in validate_dice(roll_dice(rng, 20_000, six_bias=0.05))
    assert not validate_dice(roll_dice(rng, 20_000))
    one_sided = [ROLLS_MIN - 1] + [0] * 35
    assert not validate_dice(one_sided)  # too few rolls for the test
    assert validate_dice([ROLLS_MIN] + [0] * 35)


@pytest.mark.slow
@pytest.mark.simulation
def test_sweep_sums_roll_counts_and_reports_biased_dice_as_violation() -> None:
    scenario = parse_scenario(QUICK_SCENARIO)
    outcome, _ = simulate(scenario, 1)
    assert sum(outcome.dice["all"]["rolls"]) == outcome.counters["rolls"] > 0
    sweep = Sweep(scenario, 2)
    sweep.add_result(0, outcome.to_dict(), is_rerun=False)
    sweep.add_result(1, outcome.to_dict(), is_rerun=False)
    assert sweep.dice["all"]["rolls"] == [2 * count for count in outcome.dice["all"]["rolls"]]
    assert (sweep.verdict, sweep.to_dict()["dice_alarm"]) == ("ok", "")
    biased = roll_dice(random.Random(3), 2_000, six_bias=0.2)
    sweep.results[1]["dice"] = {"all": {"rolls": biased}, "share-withholder": {"rolls": biased}}
    assert sweep.verdict == "violated"
    assert "2,0" in sweep.to_dict()["dice_alarm"]
    fair = roll_dice(random.Random(3), 40_000)  # enough fair rolls to hide the bias in the total
    sweep.results[1]["dice"] = {"all": {"rolls": fair}, "share-withholder": {"rolls": biased}}
    assert "at tables with share-withholder" in sweep.to_dict()["dice_alarm"]


@pytest.mark.simulation
def test_too_many_frames_in_flight_is_reported_as_violation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(netsim.tiers.core.observer, "IN_FLIGHT_FRAMES_MAX", 5)
    monkeypatch.setattr(netsim.tiers.core.observer, "BOUNDS_CHECK_MS", 7)
    outcome, _ = simulate(parse_scenario(QUICK_SCENARIO), 1)
    assert outcome.violations[0].rule == "bounded"
