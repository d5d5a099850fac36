"""`bitcraps simulate` is deterministic, and its results match the exact odds."""

import json
from fractions import Fraction
from pathlib import Path

import pytest

from node.bots.simulation import simulate
from node.bots.strategies import strategies_of
from node.cli.main import run_command
from node.cli.simulate import percentile
from node.errors import OperatorError
from node.game.craps.params import CrapsParams
from node.game.odds import analyze_wagers
from node.game.params import GameParams
from node.game.registry import CRAPS, GAMES, SICBO, encode_choice, rules_of_table
from tests.node.cli.conftest import UsageErrorRunner
from tests.node.cli.simulation_plans import make_plan
from tests.node.processes import run_checked


@pytest.mark.slow
@pytest.mark.parametrize("game", [CRAPS, SICBO])
def test_simulation_result_is_reproducible_and_depends_on_the_seed(game: int) -> None:
    names = list(strategies_of(GAMES[game].name))
    first, repeated, other = (
        simulate(make_plan(game, names, hands=20, seed=seed)) for seed in (3, 3, 4)
    )
    assert first == repeated
    assert first != other
    assert first.hands == 20
    assert all(len(outcome.bankrolls) == 2 for outcome in first.outcomes)
    assert all(len(bankroll) == 11 for outcome in first.outcomes for bankroll in outcome.bankrolls)


@pytest.mark.slow
def test_dice_do_not_depend_on_the_simulated_strategies() -> None:
    alone = simulate(make_plan(CRAPS, ["pass"]))
    together = simulate(make_plan(CRAPS, ["pass", "random", "dont"]))
    assert alone.rolls == together.rolls
    assert alone.outcomes[0] == together.outcomes[0]


@pytest.mark.slow
def test_only_the_rule_breaking_bot_is_refused_for_reasons_other_than_lack_of_chips() -> None:
    names = [name for name in strategies_of("craps") if name != "random"]
    result = simulate(make_plan(CRAPS, names), warn=pytest.fail)
    assert [o.name for o in result.outcomes if o.refused] == ["illegal"]


@pytest.mark.slow
def test_average_loss_matches_the_exact_house_edge() -> None:
    wagers, rake_bp = ["small:10"], 1_000
    params = GameParams(rake_bp=rake_bp)
    simulation_plan = make_plan(
        SICBO, ["small"], params=params, hands=10_000, session_hands=10_000, buy_in=10**6
    )
    (outcome,) = simulate(simulation_plan).outcomes
    analysis = analyze_wagers(simulation_plan.rules, wagers, rake_bp)
    assert not isinstance(analysis, str), analysis
    (odds,) = analysis
    stake = sum(int(text.rpartition(":")[2]) for text in wagers)
    lost = outcome.bankrolls[0][0] - outcome.bankrolls[0][-1]
    expected = Fraction(odds.house_edge) * stake * simulation_plan.hands
    deviation = float(odds.standard_deviation) * stake * simulation_plan.hands**0.5
    assert abs(lost - expected) < 4 * deviation


@pytest.mark.slow
def test_session_counts_as_ruined_if_the_bankroll_cannot_cover_a_bet() -> None:
    (outcome,) = simulate(
        make_plan(CRAPS, ["pass"], buy_in=30, session_hands=50, hands=500)
    ).outcomes
    ruined = [bankroll for bankroll in outcome.bankrolls if bankroll[-1] < 10]
    assert 0 < outcome.ruined == len(ruined)
    assert all(chips >= 0 for bankroll in outcome.bankrolls for chips in bankroll)


@pytest.mark.parametrize(
    ("strategy", "rule", "warning"),
    [
        ("pass", "line=15-500", ""),
        ("pass", "line=1-2", ""),
        ("pass", "hands=5", "open-ended game"),
        ("pass", "minutes=1", "open-ended game"),
        ("pass", "closed=pass", "skipped 'pass 10'"),
        ("dont", "crapless=1", "skipped 'dont 10'"),
    ],
)
def test_simulation_ends_under_house_rules_and_says_what_it_left_out(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], strategy: str, rule: str, warning: str
) -> None:
    options = ["--strategy", strategy, "--rule", rule, "--hands", "20", "--json"]
    assert run_command(["simulate", "--data", str(tmp_path), *options]) == 0
    output, errors = capsys.readouterr()
    assert warning in errors
    assert len(errors.splitlines()) == bool(warning)
    has_bet = json.loads(output)["strategies"][strategy]["median"] != 500
    assert has_bet == ("skipped" not in warning)


def test_simulation_says_why_it_cannot_roll_at_a_table_without_bets() -> None:
    kinds = make_plan(CRAPS, []).rules.kind_names
    rules = rules_of_table(
        GameParams(rules=encode_choice(CRAPS, CrapsParams(closed=tuple(sorted(kinds)))))
    )
    with pytest.raises(OperatorError, match="accepts no bet before roll 1"):
        simulate(make_plan(CRAPS, ["pass"], rules=rules))


def test_progress_counts_the_hands_of_all_sessions() -> None:
    hands: list[int] = []
    simulate(make_plan(SICBO, ["small"], hands=5, session_hands=2), on_progress=hands.append)
    assert hands == [0, 1, 2, 3, 4, 5]


def test_percentile_uses_the_nearest_rank_method() -> None:
    values = list(range(1, 101))
    assert [percentile(values, p) for p in (5, 25, 50, 75, 95)] == [5, 25, 50, 75, 95]
    assert percentile([7], 5) == percentile([7], 95) == 7


@pytest.mark.process
def test_command_prints_percentiles_and_ruin_as_json_and_as_a_table(tmp_path: Path) -> None:
    args = ("simulate", "--strategy", "pass,dont", "--hands", "40", "--seed", "9")
    output, errors = run_checked(*args, "--json", BITCRAPS_HOME=tmp_path)
    assert errors == ""
    report = json.loads(output)
    assert (report["hands"], report["sessions"], report["seed"]) == (40, 2, 9)
    for figures in report["strategies"].values():
        assert figures["p5"] <= figures["p25"] <= figures["median"] <= figures["p75"]
        assert figures["p75"] <= figures["p95"]
        assert 0 <= figures["ruin"] <= 1
    assert json.loads(run_checked(*args, "--json", BITCRAPS_HOME=tmp_path)[0]) == report
    table, _ = run_checked(*args, BITCRAPS_HOME=tmp_path)
    assert str(report["strategies"]["pass"]["median"]) in table
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["--strategy", "lucky"], "craps has no strategy 'lucky'; choose from pass, place"),
        (["--strategy", "pass", "--game", "sicbo"], "sicbo has no strategy 'pass'"),
        (["--strategy", "pass,pass"], "name each strategy once"),
        (["--strategy", "pass", "--hands", "0"], "0 is not in the range"),
        (["--strategy", "pass", "--table", "nowhere"], "does not exist"),
        (
            ["--strategy", "pass", "--rule", "odds=200x"],
            "rule odds: '200x' exceeds the maximum of 100x",
        ),
        ([], "Missing option '--strategy'"),
    ],
)
def test_invalid_simulate_arguments_give_a_one_line_error(
    tmp_path: Path, usage_error_of: UsageErrorRunner, args: list[str], message: str
) -> None:
    assert message in usage_error_of("simulate", "--data", tmp_path, *args)
