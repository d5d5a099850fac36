"""The house edge checker: observed bet results must match the theoretical odds."""

import random
from fractions import Fraction

import pytest

from netsim.checkers.craps_reference import FIELD, PASS, STANDARD_CRAPS
from netsim.checkers.dice_fairness import ROLLS_MIN
from netsim.checkers.house_edge import (
    BETS,
    UNIT,
    Sums,
    combine_sums,
    estimate_edge,
    gains,
    roll_increments,
    validate_edges,
)
from netsim.runner.simulate import simulate
from netsim.runner.sweep import Sweep
from netsim.scenario.parse import parse_scenario
from tests.netsim.scenarios import QUICK_SCENARIO

POINTS = (0, 4, 5, 6, 8, 9, 10)


@pytest.mark.parametrize("kind", BETS.values())
@pytest.mark.parametrize("point", POINTS)
def test_expected_gain_of_each_roll_is_zero_with_fair_dice(kind: int, point: int) -> None:
    assert sum(gains(kind, point)) == 0
    assert any(gains(kind, point))


def test_expected_edges_and_gains_match_theoretical_odds() -> None:
    no_rolls = [0, 0, 0, 0]
    assert estimate_edge("pass line", no_rolls).expected == pytest.approx(-7 / 495)
    assert estimate_edge("field", no_rolls).expected == pytest.approx(-1 / 18)
    seven, craps, ten = 6 * 2 + 3, 0, 6 * 4 + 4  # 3-4, 1-1, 5-5
    assert gains(PASS, 0)[seven] == UNIT + 14
    assert gains(PASS, 0)[craps] == -UNIT + 14
    assert Fraction(gains(PASS, 0)[ten] - 14, UNIT) == Fraction(-1, 3)
    assert gains(PASS, 10)[ten] == UNIT + 330
    assert gains(PASS, 10)[seven] == -UNIT + 330
    assert gains(FIELD, 6)[craps] == 2 * UNIT + 55


def test_statistics_added_per_roll_contain_roll_count_stake_gain_and_variance() -> None:
    assert roll_increments("pass line", 0, (1, 1), 10) == [
        1, 10, 10 * (-UNIT + 14), 100 * sum(gain**2 for gain in gains(PASS, 0)),
    ]  # fmt: skip
    # the stake was counted at the come-out roll
    assert roll_increments("pass line", 6, (1, 1), 10)[:3] == [1, 0, 0]
    assert roll_increments("field", 6, (1, 1), 5)[:2] == [1, 5]
    estimate = estimate_edge("pass line", [2, 20, 20 * UNIT, 36 * (10 * UNIT) ** 2])
    assert estimate.observed == pytest.approx(1 - 7 / 495)
    assert estimate.sigmas == pytest.approx(2)


def play_bets(
    rng: random.Random, rolls: int, *, seven_bias: float = 0, quits: bool = False
) -> Sums:
    """Bet ten chips on the pass line and the field for `rolls` rolls; return the sums.

    While a point is set, a seven is rolled again with probability `seven_bias`. If `quits` is True,
    the player stops as soon as the pass line shows a gain.
    """
    point, gained, sums = 0, 0, {"pass line": [0] * 4, "field": [0] * 4}
    for _ in range(rolls):
        dice = (rng.randrange(1, 7), rng.randrange(1, 7))
        while point and sum(dice) == 7 and rng.random() < seven_bias:
            dice = (rng.randrange(1, 7), rng.randrange(1, 7))
        for name, totals in sums.items():
            increments = roll_increments(name, point, dice, 10)
            totals[:] = [a + b for a, b in zip(totals, increments, strict=True)]
        gained += sums["pass line"][2]
        point, _ = STANDARD_CRAPS.next_point(point, sum(dice))
        if quits and gained > 0:
            break
    return {"share-withholder": sums}


@pytest.mark.slow
def test_fair_dice_raise_no_alarm_even_if_players_quit_while_ahead() -> None:
    rng = random.Random(1)
    runs = [play_bets(rng, 400) for _ in range(60)]
    sigmas = [
        estimate_edge(name, run["share-withholder"][name]).sigmas for run in runs for name in BETS
    ]
    assert abs(sum(sigmas) / len(sigmas)) < 0.4
    assert 0.7 < sum(sigma * sigma for sigma in sigmas) / len(sigmas) < 1.4
    assert not any(map(validate_edges, runs))
    # Individual players quit with a gain, but their combined gain is insignificant.
    combined = combine_sums(play_bets(rng, 60, quits=True) for _ in range(800))
    assert abs(estimate_edge("pass line", combined["share-withholder"]["pass line"]).sigmas) < 3
    assert not validate_edges(combined)


def test_dice_that_avoid_seven_out_are_detected_by_pass_line_results() -> None:
    sums = play_bets(random.Random(2), 1_500, seven_bias=1)
    assert "pass line of share-withholder" in validate_edges(sums)
    assert not validate_edges(play_bets(random.Random(2), 1_500))
    small_sample = [ROLLS_MIN - 1, 500, 500 * UNIT, 36 * (50 * UNIT) ** 2]
    assert estimate_edge("pass line", small_sample).sigmas == pytest.approx(10)
    # too few rolls for the test
    assert not validate_edges({"share-withholder": {"pass line": small_sample}})
    assert validate_edges({"share-withholder": {"pass line": [ROLLS_MIN, *small_sample[1:]]}})
    assert validate_edges(
        {"share-withholder": {"field": [ROLLS_MIN, 500, -small_sample[2], small_sample[3]]}}
    )


@pytest.mark.slow
@pytest.mark.simulation
def test_sweep_sums_bet_results_by_strategy_and_reports_biased_dice_as_violation() -> None:
    scenario = parse_scenario(f'{QUICK_SCENARIO}[[byzantine]]\nstrategy = "share-withholder"\n')
    outcome, _ = simulate(scenario, 1)
    assert set(outcome.dice) == {"all", "share-withholder"}
    assert outcome.dice["all"]["pass line"][0] > 0
    sweep = Sweep(scenario, 2)
    sweep.add_result(0, outcome.to_dict(), is_rerun=False)
    sweep.add_result(1, outcome.to_dict(), is_rerun=False)
    summary = sweep.to_dict()["dice"]["share-withholder"]
    assert summary["rolls"] == 2 * sum(outcome.dice["all"]["rolls"])
    assert summary["bets"]["pass line"]["chips"] == 2 * outcome.dice["all"]["pass line"][1]
    assert (sweep.verdict, sweep.to_dict()["dice_alarm"]) == ("ok", "")
    biased = play_bets(random.Random(2), 1_500, seven_bias=1)["share-withholder"]
    sweep.results[1]["dice"] = {"share-withholder": {"rolls": [50] * 36, **biased}}
    assert sweep.verdict == "violated"
    assert "pass line of share-withholder" in sweep.to_dict()["dice_alarm"]


@pytest.mark.slow
@pytest.mark.simulation
def test_results_of_run_without_byzantine_nodes_are_grouped_under_the_label_honest() -> None:
    outcome, _ = simulate(parse_scenario(QUICK_SCENARIO), 1)
    assert set(outcome.dice) == {"all", "honest"}
