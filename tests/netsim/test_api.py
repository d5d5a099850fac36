"""What a tester does from Python: sweep, shrink, report, and the saved run of a failed test."""

import json
import pickle
import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from netsim import OperatorError, parse_scenario, report, shrink, simulate, sweep
from netsim.cli import cli
from netsim.tiers.core.run import CoreTierRun
from tests.netsim.scenarios import SHORT_SCENARIO, fault

NO_PAUSE = """
from netsim import Invariant

class NoPause(Invariant):
    def on_tick(self, table):
        assert "pause" not in [fault.kind for fault in table.active_faults]
"""
WATCHER = """
from netsim import Invariant

class Watcher(Invariant):
    def on_tick(self, table):
        for each in table.active_faults:
            print("active", table.now_ms // 1000, each.kind, each.nodes, each.start_ms)
"""
PAUSED = SHORT_SCENARIO + fault("pause", at="700ms") + fault("clog", at="100ms")


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("own.py").write_text(NO_PAUSE)


def saved_by(outcome, **options):
    with pytest.raises(AssertionError) as error:
        outcome.assert_ok(**options)
    return Path(re.search(r"\n  saved in (.*)\n  replay ", str(error.value))[1])


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("tier", ["core", "node"])
def test_failed_assert_ok_saves_a_run_that_the_commands_open(tier, tmp_path):
    outcome = simulate(parse_scenario(f'tier = "{tier}"{PAUSED}', ["own.py"]), 1)
    assert not Path("runs").exists()
    saved = saved_by(outcome)
    assert saved.parent == tmp_path / "runs"
    assert '"kind":"violation"' in (saved / "events.jsonl").read_text()
    assert "no-pause" in report(str(saved)).read_text("utf-8")
    replay = CliRunner().invoke(cli, ["replay", str(saved), "--plugin", str(saved / "own.py")])
    assert (replay.exit_code, "the digest matches" in replay.output) == (1, True)
    assert pickle.loads(pickle.dumps(outcome)) == outcome


@pytest.mark.slow
@pytest.mark.simulation
def test_run_that_does_not_repeat_is_saved_with_its_own_verdict(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(CoreTierRun, "_nonfaulty_replicas", lambda _self: 1 / 0)
        Path("own.py").write_text(NO_PAUSE.replace("assert", "assert table.nodes or"))
        outcome = simulate(parse_scenario(SHORT_SCENARIO, ["own.py"]), 1)
    saved = saved_by(outcome, runs="elsewhere")
    assert json.loads((saved / "result.json").read_bytes())["verdict"] == "violated"
    assert "ZeroDivisionError" in report(saved).read_text("utf-8")


@pytest.mark.slow
@pytest.mark.simulation
def test_assert_ok_reports_the_violation_although_it_cannot_save(capsys):
    with pytest.raises(AssertionError, match=r"no-pause: .*\n  replay"):
        simulate(parse_scenario(PAUSED, ["own.py"]), 1).assert_ok(runs="own.py")
    assert "Could not save" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("tier", ["core", "node"])
def test_invariant_sees_each_fault_while_it_lasts(tier, capsys):
    Path("own.py").write_text(WATCHER)
    faults = fault("clog", "nodes = [1, 2]", "500ms", "2s") + fault("crash", at="1600ms")
    text = f'tier = "{tier}"{SHORT_SCENARIO.replace("2s", "4s")}{faults}'
    outcome = simulate(parse_scenario(text, ["own.py"]), 1)
    outcome.assert_ok()
    clog, crash = outcome.faults
    assert re.findall(r"active (.*)", capsys.readouterr().err) == [
        "1 clog (1, 2) 500",
        f"2 clog (1, 2) {clog.start_ms}",
        f"2 crash (1,) {crash.start_ms}",
    ]


@pytest.mark.process
def test_failing_sweep_is_saved_shrunk_and_reported():
    scenario = parse_scenario(PAUSED, ["own.py"])
    result = sweep(scenario, iter([3, 1, 3]), jobs=1)
    assert (result.verdict, result.verdicts) == ("violated", {1: "violated", 3: "violated"})
    with pytest.raises(AssertionError, match=r"(?s)no-pause, violated by 2 seeds.*saved in runs"):
        result.assert_ok()
    assert "Report of seed" in report(result.directory).read_text("utf-8")

    shrunk = shrink(scenario, next(iter(result.violations)), runs_max=15, out="small")
    assert shrunk.outcome.violations[0].rule == "no-pause"
    assert re.findall(r'kind = "(\w+)"', shrunk.file.read_text()) == ["pause"]
    assert (saved_by(shrunk.outcome) / "events.jsonl").stat().st_size


@pytest.mark.process
def test_passing_scenario_needs_no_files_and_has_nothing_to_shrink(tmp_path):
    scenario = parse_scenario(SHORT_SCENARIO)
    result = sweep(scenario, range(1, 2), runs=None)
    result.assert_ok()
    assert (result.directory, result.violations, shrink(scenario, 1)) == (None, {}, None)
    assert [path.name for path in tmp_path.iterdir()] == ["own.py"]


@pytest.mark.parametrize(
    ("options", "kind", "text"),
    [
        ({"scenario": "party"}, TypeError, "pass load_scenario"),
        ({"seeds": []}, ValueError, "at least one seed"),
        ({"seeds": "0..9"}, TypeError, "as an integer"),
        ({"seeds": [1, -1, 2]}, ValueError, "-1 is not between"),
        ({"seeds": range(2**64)}, ValueError, "is not between"),
        ({"jobs": 0}, ValueError, "at least 1"),
        ({"runs": "own.py"}, OperatorError, "with the argument runs"),
    ],
)
def test_sweep_refuses_bad_arguments_before_it_starts(options, kind, text):
    with pytest.raises(kind, match=text):
        sweep(**{"scenario": parse_scenario(SHORT_SCENARIO)} | options)
