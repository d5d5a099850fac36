"""The `netsim` command as scripts call it: exit codes, JSON, tokens, the same run everywhere."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from netsim.__main__ import main

QUICK = """
name = "quick"
duration = "6s"
[nodes]
count = 4
"""
VOID = QUICK + '[workload]\nkind = "idle"\n[expect]\nmarks = ["epochs"]\n'


def netsim(*words: str, hash_seed: str = "0", cwd: Path | None = None) -> tuple[int, str, str]:
    found = subprocess.run(
        [sys.executable, "-m", "netsim", *words],
        env={**os.environ, "PYTHONHASHSEED": hash_seed},
        capture_output=True,
        text=True,
        check=False,
        cwd=cwd,
    )
    return found.returncode, found.stdout, found.stderr


def test_a_run_is_one_json_object_and_its_token_repeats_it_in_another_process(
    tmp_path: Path,
) -> None:
    file = tmp_path / "quick.toml"
    file.write_text(QUICK)
    words = ("run", str(file), "--seed", "7", "--json", "--runs", str(tmp_path / "runs"))
    code, out, err = netsim(*words, hash_seed="1")
    assert (code, err) == (0, "")
    first = json.loads(out)
    assert first["verdict"] == "ok"
    assert first["violations"] == []
    assert first["seed"] == 7
    assert first["events"] > 500
    assert first["sim_seconds"] >= 6
    assert {"digest", "wall_seconds", "token", "run"} <= set(first)
    folder = Path(first["run"])
    assert {path.name for path in folder.iterdir()} == {
        "scenario.toml",
        "result.json",
        "events.jsonl",
        "results.sqlite",
    }
    file.unlink()  # the token holds all of it
    code, out, _ = netsim("replay", first["token"], "--json", hash_seed="2")
    again = json.loads(out)
    assert code == 0
    assert again["same"]
    assert again["digest"] == first["digest"]
    code, out, _ = netsim("replay", first["token"], "--until", "2s", "--node", "1")
    assert code == 2  # cut short, so it cannot tell
    assert " 1 boot" in out
    code, out, _ = netsim("replay", first["token"], "--until", "2", "--json")
    assert (code, json.loads(out)["sim_seconds"]) == (2, 2)  # as results tell the time
    for option in (("--until", "-2s"), ("--node", "4"), ("--node", "-1")):
        assert netsim("replay", first["token"], *option)[0] == 64, option


def test_a_verdict_is_told_though_it_cannot_be_kept(tmp_path: Path) -> None:
    file, runs = tmp_path / "void.toml", tmp_path / "runs"
    file.write_text(VOID)
    words = ("run", str(file), "--seed", "1", "--json", "--runs")
    code, out, err = netsim(*words, str(file / "below"))
    assert (code, out) == (64, "")
    assert f"Not a directory: {file / 'below'}; name another folder with --runs" in err
    first = json.loads(netsim(*words, str(runs))[1])
    shutil.rmtree(first["run"])
    Path(first["run"]).write_text("in the way")
    code, out, err = netsim(*words, str(runs))
    assert (code, json.loads(out)["digest"], json.loads(out)["run"]) == (2, first["digest"], "")
    assert err.startswith("Not all is kept: ")
    Path(first["run"]).unlink()
    (Path(first["run"]) / "results.sqlite-journal" / "in the way").mkdir(parents=True)
    code, out, err = netsim(*words, str(runs))
    assert (code, json.loads(out)["digest"], json.loads(out)["run"]) == (2, first["digest"], "")
    assert err.startswith("Not all is kept: ")


def test_a_run_that_proves_nothing_cannot_tell(tmp_path: Path) -> None:
    file = tmp_path / "void.toml"
    file.write_text(VOID)
    code, out, _ = netsim("run", str(file), "--seed", "1", "--json", "--no-save")
    assert code == 2
    assert json.loads(out)["verdict"] == "unknown"
    assert json.loads(out)["missing"] == ["mark epochs"]


def test_what_is_not_understood_ends_with_64(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bad = tmp_path / "bad.toml"
    bad.write_text(QUICK + "[link]\nloss = 3\n")
    code, _, err = netsim("run", str(bad))
    assert code == 64
    assert "line 7: Expected `float` <= 1.0, not 3 (link.loss)" in err
    for words in (
        ("run",),
        ("run", "nonesuch"),
        ("run", "party", "--seed", "x"),
        ("dance",),
        ("replay", "netsim1:x"),
        ("replay", "netsim1:party.000000000000:1:-:3.11:00"),
    ):
        monkeypatch.setattr(sys, "argv", ["netsim", *words])
        with pytest.raises(SystemExit) as end:
            main()
        assert end.value.code == 64, words
    quick = tmp_path / "quick.toml"
    quick.write_text(QUICK)
    code, _, err = netsim("run", str(quick), "--runs", str(bad))
    assert (code, err.count("\n")) == (64, 1)
    assert f"Not a directory: {bad}" in err


def test_a_fault_of_netsim_itself_is_no_verdict() -> None:
    script = """
from netsim.__main__ import cli, main
@cli.command("stumble")
def stumble():
    raise KeyError("seven")
main()
"""
    words = [sys.executable, "-c", script, "stumble"]
    found = subprocess.run(words, capture_output=True, text=True, check=False)
    assert found.returncode == 2
    assert "KeyError: 'seven'" in found.stderr
    assert found.stderr.endswith("This is a fault of netsim, and says nothing of the protocol.\n")


def test_the_list_names_what_is_shipped() -> None:
    code, out, _ = netsim("list", "--json")
    assert code == 0
    rows = json.loads(out)
    assert all(row["name"] and row["about"] for row in rows)
    names = {row["name"] for row in rows}
    assert {
        "party",
        "phones",
        "cities",
        "partition",
        "crashes",
        "equivocator",
        "coalition",
    } <= names
    assert {"flood", "churn", "idle", "thousand", "swarm"} <= names
