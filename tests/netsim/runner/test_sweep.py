"""Sweeps: all seeds, twice where it is promised; who dies or hangs is named; what fails is kept."""

import json
import os
import re
import signal
import sqlite3
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from io import BufferedReader
from pathlib import Path
from types import SimpleNamespace

import pytest

from netsim.runner import sweep as campaign
from netsim.runner.shrink import shrink
from netsim.runner.simulate import simulate
from netsim.runner.sweep import LocalEngine, Sweep, broken_result, parse_seeds, run_seed, save_sweep
from netsim.scenario.schema import parse_scenario
from tests.netsim.runner.test_report import STUCK
from tests.netsim.test_cli import QUICK, netsim

SHORT = QUICK.replace('"6s"', '"2s"') + "[expect]\nbets = 0\nrolls = 0\n[liveness]\nrolls = 0\n"


def swept(seeds: range, text: str = SHORT) -> Sweep:
    found = Sweep(parse_scenario(text), len(seeds))
    engine = LocalEngine(found.scenario, 2)
    engine.run(seeds, lambda seed, result, again: found.take(seed, result, again=again))
    return found


def test_a_sweep_runs_each_seed_and_one_in_twenty_in_two_processes(tmp_path: Path) -> None:
    found = swept(range(38, 46))
    assert sorted(found.results) == list(range(38, 46))
    assert list(found.again) == [40]
    assert found.mismatches == []
    assert found.plain()["violated"] == 0
    folder = save_sweep(tmp_path, found, range(38, 46))
    with closing(sqlite3.connect(folder / "results.sqlite")) as db:
        rows = db.execute("SELECT seed, verdict, again = digest FROM seed WHERE again != ''")
        assert rows.fetchall() == [(40, "ok", 1)]


def test_a_sweep_is_proven_by_what_its_scenario_expects_and_by_no_more() -> None:
    found = swept(range(1, 2))
    assert not found.marks.get("bets_settled")
    assert found.verdict == "ok"
    assert swept(range(1, 2), SHORT.replace("bets = 0", "bets = 1")).verdict == "unknown"


def test_two_runs_that_differ_are_a_finding() -> None:
    found = swept(range(40, 41))
    assert found.verdict != "violated"
    found.again[40] = "0" * 32
    assert found.mismatches == [40]
    assert found.verdict == "violated"


def test_the_seed_whose_worker_dies_is_named_and_the_others_go_on(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    dies = (
        "import os, netsim.runner.sweep as c\n"
        "run = c.run_seed\n"
        f"c.run_seed = lambda t, s: os.kill(os.getpid(), {signal.SIGKILL}) if s == 3 else run(t, s)\n"
        "c.work()"
    )
    monkeypatch.setattr(campaign, "_WORKER", dies)
    found = swept(range(1, 6))
    assert sorted(found.results) == [1, 2, 3, 4, 5]
    [failure] = found.plain()["failures"]
    assert (failure["seed"], failure["rule"]) == (3, "died")


def test_a_seed_that_hangs_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    hangs = (
        "import time, netsim.runner.sweep as c\n"
        "run = c.run_seed\n"
        "c.run_seed = lambda t, s: time.sleep(60) if s == 2 else run(t, s)\n"
        "c.work()"
    )
    monkeypatch.setattr(campaign, "_WORKER", hangs)
    monkeypatch.setattr(campaign, "SEED_SECONDS_MAX", 8)
    found = swept(range(1, 4))
    [failure] = found.plain()["failures"]
    assert (failure["seed"], failure["rule"]) == (2, "hung")


def test_a_second_run_that_dies_is_no_run_that_differs() -> None:
    found = Sweep(parse_scenario(SHORT), 1)
    found.take(20, run_seed(SHORT, 20), again=False)
    assert found.verdict == "ok"
    found.take(20, broken_result(20, "died", "a worker process died"), again=True)
    assert found.mismatches == []
    assert [one["rule"] for one in found.plain()["failures"]] == ["died"]


def test_a_sweep_that_is_stopped_for_a_while_takes_no_seed_for_hung(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    found = Sweep(parse_scenario(SHORT), 2)
    engine = LocalEngine(found.scenario, 1)
    select, stopped_s = engine._selector.select, 0.0

    def interrupted(timeout: float) -> object:
        nonlocal stopped_s
        if stopped_s:
            return select(timeout)
        select(None)  # the worker goes on and answers
        stopped_s = campaign.SEED_SECONDS_MAX + 1
        return []  # what a wait returns that Ctrl-Z and `fg` ended

    monkeypatch.setattr(engine._selector, "select", interrupted)
    clock = SimpleNamespace(perf_counter=lambda: time.perf_counter() + stopped_s)
    monkeypatch.setattr(campaign, "time", clock)
    engine.run([1, 2], lambda seed, result, again: found.take(seed, result, again=again))
    assert [one["verdict"] for one in found.results.values()] == ["ok", "ok"]


@contextmanager
def sweeping(
    folder: Path, scenario: str, *words: str
) -> Iterator[tuple[BufferedReader, "subprocess.Popen[bytes]"]]:
    """Sweep a scenario at a terminal; yield what it shows there, and the process."""
    file = folder / "scenario.toml"
    file.write_text(scenario)
    command = [sys.executable, "-m", "netsim", "sweep", str(file), "--runs", str(folder), *words]
    near, far = os.openpty()
    with (
        os.fdopen(near, "rb") as terminal,
        subprocess.Popen(command, stderr=far, stdout=subprocess.PIPE) as run,
    ):
        os.close(far)
        yield terminal, run


def test_a_terminal_shows_how_far_how_fast_and_what_broke_meanwhile(tmp_path: Path) -> None:
    shown = b""
    with sweeping(tmp_path, STUCK, "--seeds", "1..3", "--jobs", "1") as (terminal, run):
        with suppress(OSError):  # the end of a terminal
            while piece := terminal.read1():
                shown += piece
        run.communicate()
    text = shown.decode()
    assert run.returncode == 1
    assert re.search(
        r"\r\d of 3 seeds, \d violated, [\d.]+ seeds/s, [\d.]+ simulated s/s, \d+ s left", text
    )
    assert "seed 2: L " in text


def test_a_sweep_that_is_interrupted_tells_and_keeps_what_it_found(tmp_path: Path) -> None:
    shown = b""
    with sweeping(tmp_path, QUICK, "--seeds", "1..9999", "--json") as (terminal, run):
        while not re.search(rb"\r[1-9]\d* of 9,999 seeds", shown):
            shown += terminal.read1()
        run.send_signal(signal.SIGINT)
        out, _ = run.communicate()
    told = json.loads(out)
    assert (run.returncode, told["verdict"]) == (2, "unknown")
    assert 0 < told["seeds"] < 9_999
    assert (Path(told["run"]) / "results.sqlite").exists()


def test_the_command_tells_its_verdict_and_where_it_kept_everything(tmp_path: Path) -> None:
    file = tmp_path / "short.toml"
    file.write_text(QUICK)
    words = ("sweep", str(file), "--seeds", "0..2", "--jobs", "2", "--json")
    code, out, err = netsim(*words, "--runs", str(tmp_path))
    assert (code, err) == (0, "")
    told = json.loads(out)
    assert (told["seeds"], told["ok"], told["run_twice"]) == (3, 3, 1)
    assert (Path(told["run"]) / "results.sqlite").exists()
    assert netsim("sweep", str(file), "--seeds", "3..1")[0] == 64
    assert netsim("sweep", str(file), "--engine", "dask")[0] == 64


def test_seeds_are_a_number_or_a_range() -> None:
    assert parse_seeds("0..3") == range(4)
    assert parse_seeds("7") == range(7, 8)
    for text in ("", "..", "3..1", "a..b", "1..", "-1"):
        with pytest.raises(ValueError, match=r"seed|ends"):
            parse_seeds(text)


def test_a_failing_run_shrinks_to_what_matters() -> None:
    text = (
        'name = "stuck"\nduration = "4s"\n[nodes]\ncount = 5\nfaulty = 4\n[link]\nloss = 0.01\n'
        '[liveness]\nwithin = "9s"\n[[byzantine]]\nstrategy = "silent"\nnodes = [0, 1]\n'
        '[[fault]]\nkind = "crash"\nat = "1s..3s"\nevery = "1s"\n'
        '[[fault]]\nkind = "partition"\nat = "2s"\n'
    )
    scenario = parse_scenario(text)
    outcome, _ = simulate(scenario, 1)
    assert outcome.violations[0].rule == "L"
    found = shrink(scenario, 1, runs_max=60)
    assert found is not None
    assert found.scenario.fault == ()
    assert found.outcome.violations[0].rule == "L"
    assert len(found.scenario.byzantine) == 2 or found.scenario.nodes.count < 5
