"""Caches, workers and the table that plays only on demand change no result of a simulation."""

import json
import os
import random
from pathlib import Path

import pytest

from node.bots import shooters, simulation
from node.bots.simulation import simulate
from node.cli.main import run_command
from node.errors import OperatorError
from node.game.craps.board import ROLLS, relevant_board
from node.game.params import GameParams
from node.game.registry import CRAPS, valid_rules
from node.game.rules import Bet
from node.game.state import GameState
from node.settings.table_rules import parse_params
from tests.game_packages import WHEEL, installed, write_package
from tests.node.cli.simulation_plans import make_plan
from tests.node.processes import run_checked

EVERYTHING = """
LINES = '''pass 10,dont 10,come 10,max odds,press 6,same bet,down,place 6 12,buy 4 20,off,on,fire 1
small 1,across 32,hard 6,take 6 off the 6,field 300,repeat 6 1,muggsy 1,big 10'''
def strategy(table):
    lines = table.random.sample(LINES.replace("\\n", ",").split(","), 2)
    return [*lines, f"field {5 + table.stack % 7 + len(table.results) + sum(table.dice)}"]
"""
SHOOTER = "def strategy(table):\n    return ['pass 15'] if table.is_shooter else []\n"
RESULTS_OF_0_6_0 = {
    "pass,come,field,martingale --buy-in 90": [
        382,
        (185.0, 0.5, 0),
        (506.0, 0.5, 0),
        (0.0, 1.0, 0),
        (120.0, 1.0, 0),
    ],
    "random,illegal,shooter.py --seed 2": [
        406,
        (293.5, 0.0, 0),
        (500.0, 0.0, 1026),
        (500.0, 0.0, 0),
    ],
    "everything.py --buy-in 5000 --rule rake_bp=500": [382, (2630.5, 0.0, 195)],
    "everything.py,shooter.py --buy-in 300 --session-hands 7": [
        301,
        (31.666666666666668, 0.3333333333333333, 108),
        (312.5, 0.0, 22),
    ],
    "martingale,numbers,random --game sicbo --buy-in 100": [
        40,
        (100.0, 0.5, 0),
        (82.5, 0.5, 0),
        (154.5, 0.0, 0),
    ],
}
"""By the options of `simulate`: the rolls, then each strategy's mean, ruin and refusals."""


@pytest.fixture(autouse=True)
def _strategy_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("BITCRAPS_HOME", str(tmp_path / "home"))
    Path("everything.py").write_text(EVERYTHING, encoding="utf-8")
    Path("shooter.py").write_text(SHOOTER, encoding="utf-8")


@pytest.mark.slow
@pytest.mark.parametrize("options", RESULTS_OF_0_6_0)
def test_results_are_those_of_a_release_that_played_every_block(options, capsys):
    assert run_command(["simulate", "--json", "--hands", "40", "--strategy", *options.split()]) == 0
    report = json.loads(capsys.readouterr().out)
    figures = [(row["mean"], row["ruin"], row["refused"]) for row in report["strategies"].values()]
    assert [report["rolls"], *figures] == RESULTS_OF_0_6_0[options]


def test_relevant_board_gives_the_same_answers_as_the_whole_board():
    rules, generator = valid_rules(GameParams()), random.Random(1)
    keys = [key for key in rules.bet_keys if key in rules._limits]
    side_keys = [key for key in keys if any(relevant_board((4, *[9] * 20), {key: 0})[ROLLS + 1 :])]
    board = rules.opening_board()
    for _ in range(300):
        held = [*generator.sample(keys, 4), *generator.sample(side_keys, generator.randint(0, 1))]
        bets = {key: Bet(600, 0) for key in held if rules.is_valid(board, {key: Bet(600, 0)})}
        outcome = generator.randrange(len(rules.outcome_names))
        answers = [
            (
                rules.settle(each, bets, outcome),
                [rules.check_bet(each, bets, key, 1) for key in keys],
                [rules.check_reduce(each, bets, key, 600) for key in bets],
            )
            for each in (board, relevant_board(board, bets))
        ]
        assert answers[0] == answers[1]
        board, _ = rules.advance(board, outcome)


@pytest.mark.parametrize("name", ["pass", "line.py"])
def test_engine_is_asked_about_few_rolls(name, monkeypatch):
    Path("line.py").write_text("def strategy(t):\n    return ['pass 10']\n", encoding="utf-8")
    calls = []
    for method in ("apply", "_settle"):
        original = getattr(GameState, method)
        monkeypatch.setattr(GameState, method, lambda *a, f=original: calls.append(f) or f(*a))
    rolls = simulate(make_plan(CRAPS, [name], hands=500)).rolls
    assert 0 < len(calls) < rolls / 10


def test_shooter_of_an_earlier_roll_can_be_asked_for_later(monkeypatch, capsys):
    monkeypatch.setattr(shooters, "BACKLOG_MAX", 10)
    outputs = []
    for show in ("print(table)", "table.rolls == 39 and print(*seen, sep='\\n')"):
        Path("shooter.py").write_text(
            "seen = []\ndef strategy(table):\n    table.random.random()\n    seen.append(table)\n"
            f"    {show}\n    return ['pass 15'] if table.rolls % 9 == 0 else []\n",
            encoding="utf-8",
        )
        simulate(make_plan(CRAPS, ["shooter.py", "pass"], hands=10))
        lines = capsys.readouterr().out.splitlines()[:40]
        outputs.append(["is_shooter=True" in line for line in lines])
    assert outputs[0] == outputs[1]
    assert set(outputs[0]) == {True, False}


@pytest.mark.process
def test_spawned_workers_give_the_same_result_and_warn_once(monkeypatch):
    params, rules = parse_params("craps", ["crapless=1"])
    plan = make_plan(CRAPS, ["dont", "martingale"], params=params, rules=rules, hands=1_205)
    monkeypatch.setitem(simulation.HANDS_PER_WORKER, "spawn", 1)
    runs = []
    for cores in (1, 2):
        monkeypatch.setattr(os, "process_cpu_count", lambda cores=cores: cores)
        warnings, progress = [], []
        runs.append((simulate(plan, warnings.append, progress.append, "spawn"), warnings))
    assert runs[0] == runs[1]
    assert len(warnings) == 1
    assert progress == [0, 500, 1_000, 1_205]


@pytest.mark.process
def test_command_gives_the_same_result_on_any_number_of_cores(tmp_path):
    args = ("simulate", "--strategy", "pass,field", "--hands", "1200", "--json")
    one, three = (run_checked(*args, BITCRAPS_HOME=tmp_path, PYTHON_CPU_COUNT=n) for n in "13")
    assert one == three


def test_strategy_file_runs_in_this_process_however_long_the_simulation_is(monkeypatch, capsys):
    monkeypatch.setattr(os, "process_cpu_count", lambda: 2)
    monkeypatch.setitem(simulation.HANDS_PER_WORKER, simulation.START_METHOD, 1)
    Path("pid.py").write_text("import os\nprint(os.getpid())\nstrategy = lambda t: []\n", "utf-8")
    simulate(make_plan(CRAPS, ["pid.py"], hands=1_000, session_hands=500))
    assert capsys.readouterr().out.split() == [str(os.getpid())] * 2


def test_error_in_an_installed_game_names_the_game(tmp_path, monkeypatch):
    with installed(write_package(tmp_path, "wheel", WHEEL)):
        params, rules = parse_params("wheel", [])
        plan = make_plan(CRAPS, ["flat", "illegal"], params=params, rules=rules)
        assert simulate(plan).rolls == plan.hands
        monkeypatch.setattr(type(rules), "advance", lambda *_: 1 / 0)
        with pytest.raises(OperatorError, match="the rules of wheel raised ZeroDivisionError"):
            simulate(plan)
