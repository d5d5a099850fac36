"""The `netsim` command line: exit codes, JSON output and replay tokens."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from netsim.__main__ import main
from netsim.cli import cli
from tests.netsim.command import run_netsim
from tests.netsim.scenarios import QUICK_SCENARIO

pytestmark = pytest.mark.process

INCONCLUSIVE_SCENARIO = (
    QUICK_SCENARIO + '[workload]\nkind = "idle"\n[expect]\ncounters = ["epochs"]\n'
)


def test_netsim_has_only_the_seven_commands_that_work_on_scenarios() -> None:
    assert set(cli.commands) == {"list", "show", "run", "replay", "sweep", "report", "shrink"}


def test_run_prints_json_with_token_that_replays_it_in_another_process(
    tmp_path: Path,
) -> None:
    file = tmp_path / "quick.toml"
    file.write_text(QUICK_SCENARIO)
    args = ("run", str(file), "--seed", "7", "--json", "--runs", str(tmp_path / "runs"))
    code, out, err = run_netsim(*args, hash_seed="1")
    assert (code, err) == (0, "")
    first = json.loads(out)
    assert first["verdict"] == "ok"
    assert first["violations"] == []
    assert (first["seed"], first["tier"]) == (7, "core")
    assert first["events"] > 500
    assert first["sim_seconds"] >= 6
    assert {"digest", "wall_seconds", "token", "run"} <= set(first)
    run_dir = Path(first["run"])
    assert {path.name for path in run_dir.iterdir()} == {
        "scenario.toml",
        "traffic.json",
        "result.json",
        "events.jsonl",
        "results.sqlite",
    }
    file.unlink()  # the token contains the whole scenario
    code, out, _ = run_netsim("replay", first["token"], "--json", hash_seed="2")
    replayed = json.loads(out)
    assert code == 0
    assert replayed["same"]
    assert replayed["digest"] == first["digest"]
    code, out, _ = run_netsim("replay", str(run_dir))
    assert (code, "the digest matches" in out) == (0, True)
    assert "core tier: only the replicas run; signatures and transports are modeled" in out
    code, out, _ = run_netsim("replay", first["token"], "--until", "2s", "--node", "1")
    assert code == 2  # stopped early, so the verdict is inconclusive
    assert " 1 boot" in out
    code, out, _ = run_netsim("replay", first["token"], "--until", "2", "--json")
    # a bare number means seconds, as in the results
    assert (code, json.loads(out)["sim_seconds"]) == (2, 2)
    for option in (("--until", "-2s"), ("--node", "4"), ("--node", "-1")):
        assert run_netsim("replay", first["token"], *option)[0] == 64, option


def test_verdict_is_printed_even_if_results_cannot_be_saved(tmp_path: Path) -> None:
    file, runs = tmp_path / "void.toml", tmp_path / "runs"
    file.write_text(INCONCLUSIVE_SCENARIO)
    args = ("run", str(file), "--seed", "1", "--json", "--runs")
    code, out, err = run_netsim(*args, str(file / "below"))
    assert (code, out) == (64, "")
    assert f"Not a directory: {file / 'below'}; choose another directory with --runs" in err
    first = json.loads(run_netsim(*args, str(runs))[1])
    shutil.rmtree(first["run"])
    Path(first["run"]).write_text("in the way")
    code, out, err = run_netsim(*args, str(runs))
    assert (code, json.loads(out)["digest"], json.loads(out)["run"]) == (2, first["digest"], "")
    assert err.startswith("Could not save all results: ")
    Path(first["run"]).unlink()
    (Path(first["run"]) / "results.sqlite-journal" / "in the way").mkdir(parents=True)
    code, out, err = run_netsim(*args, str(runs))
    assert (code, json.loads(out)["digest"], json.loads(out)["run"]) == (2, first["digest"], "")
    assert err.startswith("Could not save all results: ")


def test_run_in_which_an_expected_event_is_never_counted_is_inconclusive(tmp_path: Path) -> None:
    file = tmp_path / "void.toml"
    file.write_text(INCONCLUSIVE_SCENARIO)
    code, out, _ = run_netsim("run", str(file), "--seed", "1", "--json", "--no-save")
    assert code == 2
    assert json.loads(out)["verdict"] == "unknown"
    assert json.loads(out)["missing"] == ["counter epochs"]


def test_invalid_arguments_and_scenarios_exit_with_code_64(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bad = tmp_path / "bad.toml"
    bad.write_text(QUICK_SCENARIO + "[link]\nloss = 3\n")
    code, _, err = run_netsim("run", str(bad))
    assert code == 64
    assert "line 7: Expected `float` <= 1.0, not 3 (link.loss)" in err
    for args in (
        ("run",),
        ("run", "nonesuch"),
        ("run", "party", "--seed", "x"),
        ("dance",),
        ("replay", "netsim1:x"),
        ("replay", "netsim1:party.000000000000:1:-:3.11:00"),
    ):
        monkeypatch.setattr(sys, "argv", ["netsim", *args])
        with pytest.raises(SystemExit) as exit_info:
            main()
        assert exit_info.value.code == 64, args
    quick = tmp_path / "quick.toml"
    quick.write_text(QUICK_SCENARIO)
    code, _, err = run_netsim("run", str(quick), "--runs", str(bad))
    assert (code, err.count("\n")) == (64, 1)
    assert f"Not a directory: {bad}" in err


def test_internal_netsim_error_exits_with_code_2_and_is_not_a_violation() -> None:
    script = """
from netsim.__main__ import main
from netsim.cli import cli
@cli.command("fail")
def fail():
    raise KeyError("seven")
main()
"""
    args = [sys.executable, "-c", script, "fail"]
    process = subprocess.run(args, capture_output=True, text=True, check=False)
    assert process.returncode == 2
    assert "KeyError: 'seven'" in process.stderr
    assert process.stderr.endswith(
        "This is an internal error in netsim, not a protocol violation.\n"
    )


def test_list_command_shows_built_in_scenarios_with_descriptions() -> None:
    code, out, _ = run_netsim("list", "--json")
    assert code == 0
    rows = json.loads(out)
    assert all(row["name"] and row["description"] for row in rows)
    names = {row["name"] for row in rows}
    assert {
        "party",
        "bluetooth-room",
        "cities",
        "partition",
        "crashes",
        "equivocator",
        "coalition",
    } <= names
    assert {"flood", "churn", "idle", "thousand", "swarm"} <= names
