"""The search for failing seeds stops on time, and tells a fault from a short sweep."""

import math
import re
import shlex
from pathlib import Path

import msgspec
import pytest

from netsim.runner.sweep import Sweep, lost_result, worker_failure_result
from netsim.runner.sweep_report import Summary
from netsim.scenario.parse import parse_scenario
from tests.fork_server import run_module
from tests.hunt import __main__ as hunt
from tests.netsim.scenarios import LIVENESS_FAILURE_SCENARIO, SHORT_SCENARIO
from tests.node.processes import ROOT

TESTS = "def test_first(): assert {0}\ndef test_second(): assert {0}\n"
SEED_OPTION = "def pytest_addoption(parser): parser.addoption('--seed')\n"


@pytest.mark.process
@pytest.mark.parametrize(
    ("passes", "deadline", "counts"),
    [(True, 0, "1 passed"), (False, 0, "1 failed"), (False, math.inf, "1 failed")],
)
def test_tests_stop_at_the_deadline_or_at_a_failure(
    passes: bool,
    deadline: float,
    counts: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")  # Some take seconds to import.
    (tmp_path / "conftest.py").write_text(SEED_OPTION, "utf-8")
    (tmp_path / "test_two.py").write_text(TESTS.format(passes), "utf-8")
    assert hunt.hunt_tests(deadline, [str(tmp_path)]) == passes
    assert f"{counts} in " in capsys.readouterr().out


@pytest.mark.process
def test_failing_scenario_prints_a_command_that_repeats_the_failure(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (scenario := tmp_path / "stuck.toml").write_text(LIVENESS_FAILURE_SCENARIO, "utf-8")
    assert not hunt.sweep_scenario(str(scenario), range(1, 2), math.inf, tmp_path)
    command = re.findall(r"netsim replay .*", capsys.readouterr().out)[0]
    assert run_module(shlex.split(command, posix=False)).returncode == 1


@pytest.mark.process
def test_sweep_that_cannot_start_fails_and_no_other_starts_after_the_deadline(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert not hunt.hunt_scenarios(["nonesuch", "nor-this"], tmp_path, 0)
    assert capsys.readouterr().out.count("FAILED") == 1


@pytest.mark.parametrize(
    ("verdict", "seeds", "planned", "has_failed"),
    [
        ("ok", 20, 20, False),
        ("violated", 1, 1, True),
        ("unknown", 19, 19, False),
        ("unknown", 20, 20, True),
        ("ok", 1, 2, True),
    ],
)
def test_sweep_may_be_inconclusive_only_if_it_is_short_and_complete(
    verdict: str, seeds: int, planned: int, has_failed: bool
) -> None:
    sweep = Sweep(parse_scenario(SHORT_SCENARIO), planned)
    for seed in range(seeds):
        result = {**worker_failure_result(seed, "L", ""), "verdict": verdict, "digest": "00"}
        sweep.add_result(seed, result, is_rerun=False)
    assert hunt.has_failed(msgspec.convert(sweep.to_dict(), Summary)) == has_failed


def test_short_sweep_fails_if_a_worker_died() -> None:
    sweep = Sweep(parse_scenario(SHORT_SCENARIO), 1)
    sweep.add_result(1, lost_result(1, "its worker died"), is_rerun=False)
    assert hunt.has_failed(msgspec.convert(sweep.to_dict(), Summary))


def test_other_scenarios_leave_out_real_processes_and_many_tables() -> None:
    names = {*hunt.other_scenarios()}
    assert {"wipes", "game-night"} <= names
    assert names.isdisjoint({"soak", "thousand", "party-swarm"})
