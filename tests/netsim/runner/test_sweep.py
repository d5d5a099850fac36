"""Seed sweeps: determinism reruns, worker failures, progress output and shrinking."""

import json
import os
import re
import sqlite3
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from io import BufferedReader
from itertools import chain, repeat
from pathlib import Path
from types import SimpleNamespace

import pytest

from netsim.runner import sweep as sweep_module
from netsim.runner.fingerprint import fingerprint_code
from netsim.runner.sweep import (
    Sweep,
    local_engine,
    lost_result,
    parse_seeds,
    run_seed,
    run_sweep,
    save_sweep,
    worker_failure_result,
)
from netsim.scenario.parse import parse_scenario
from node.errors import OperatorError
from tests.netsim.command import run_netsim
from tests.netsim.scenarios import LIVENESS_FAILURE_SCENARIO, SHORT_SCENARIO

pytestmark = pytest.mark.extended


def sweep_seeds(seeds: range, text: str = SHORT_SCENARIO) -> Sweep:
    sweep = Sweep(parse_scenario(text), len(seeds))
    with local_engine(2) as engine:
        run_sweep(sweep, seeds, engine)
    return sweep


@pytest.mark.process
def test_sweep_runs_every_seed_and_reruns_one_in_twenty_to_compare_digests(tmp_path: Path) -> None:
    sweep = sweep_seeds(range(38, 46))
    assert sorted(sweep.results) == list(range(38, 46))
    assert list(sweep.rerun_digests) == [40]
    assert sweep.mismatches == []
    assert sweep.to_dict()["violated"] == 0
    run_dir = save_sweep(tmp_path, sweep, range(38, 46))
    with closing(sqlite3.connect(run_dir / "results.sqlite")) as db:
        rows = db.execute(
            "SELECT seed, verdict, rerun_digest = digest FROM seed WHERE rerun_digest != ''"
        )
        assert rows.fetchall() == [(40, "ok", 1)]
    sweep.rerun_digests[40] = "0" * 32
    assert (sweep.mismatches, sweep.verdict) == ([40], "violated")


@pytest.mark.process
def test_multi_seed_run_must_reach_only_the_coverage_that_its_scenario_expects() -> None:
    sweep = sweep_seeds(range(1, 2))
    assert not sweep.counters.get("bets_settled")
    assert sweep.verdict == "ok"
    assert (
        sweep_seeds(range(1, 2), SHORT_SCENARIO.replace("bets = 0", "bets = 1")).verdict
        == "unknown"
    )


@pytest.mark.process
def test_seed_whose_worker_dies_is_reported_and_other_seeds_still_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    worker_code = (
        "import os, netsim.runner.sweep as c\n"
        "run = c.run_seed\n"
        "c.run_seed = lambda t, s, p: os._exit(9) if s == 3 else run(t, s, p)\n"
        "c.run_worker()"
    )
    monkeypatch.setattr(sweep_module, "_WORKER_CODE", worker_code)
    sweep = sweep_seeds(range(1, 6))
    assert sorted(sweep.results) == [1, 2, 3, 4, 5]
    summary = sweep.to_dict()
    assert (summary["verdict"], summary["ok"], summary["failures"]) == ("unknown", 4, [])
    [lost] = summary["missing"]
    assert (lost["seed"], lost["text"]) == (3, "a result, because its worker died (exit 9)")


@pytest.mark.process
@pytest.mark.posix("needs SIGKILL")
def test_seed_gets_one_more_attempt_only_if_its_worker_was_killed(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    worker_code = (
        "import os, netsim.runner.sweep as c\n"
        "def fail(text, seed, plugins, run=c.run_seed):\n"
        f"    with open({str(tmp_path)!r} + f'/{{seed}}', 'ab', 0) as attempts:\n"
        "        attempts.write(b'x')\n"
        "        if attempts.tell() == 1 or seed == 2:\n"
        "            os._exit(7) if seed == 3 else os.kill(os.getpid(), 9)\n"
        "    return run(text, seed, plugins)\n"
        "c.run_seed = fail\n"
        "c.run_worker()"
    )
    monkeypatch.setattr(sweep_module, "_WORKER_CODE", worker_code)
    sweep = sweep_seeds(range(1, 4))
    assert [sweep.results[seed]["verdict"] for seed in (1, 2, 3)] == ["ok", "unknown", "unknown"]
    assert [(tmp_path / seed).read_text() for seed in "123"] == ["xx", "xx", "x"]


@pytest.mark.process
def test_worker_refuses_a_sweep_that_was_started_with_other_code() -> None:
    request = json.dumps((SHORT_SCENARIO, {}, fingerprint_code(()) | {"node": "0"})).encode()
    with (
        local_engine(1) as engine,
        pytest.raises(OperatorError, match=r"started the sweep: node is \w+ instead of 0\. Use"),
    ):
        engine.submit(request, 1, False, 60).result()


@pytest.mark.process
def test_worker_that_cannot_start_stops_the_sweep(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sweep_module, "_WORKER_CODE", "raise SystemExit(3)")
    with pytest.raises(OperatorError, match=r"cannot run seed 1: .* cannot start \(exit 3\)"):
        sweep_seeds(range(1, 2))


def test_sweep_whose_time_ends_before_its_first_seed_is_not_ok() -> None:
    sweep = Sweep(parse_scenario(SHORT_SCENARIO), 1)
    with local_engine(1) as engine:
        run_sweep(sweep, [1], engine, seconds=0)
    assert (sweep.results, sweep.verdict) == ({}, "unknown")


@pytest.mark.process
def test_sweep_that_is_interrupted_before_its_last_rerun_is_not_ok() -> None:
    def interrupt(results: Sequence[object]) -> None:
        if results:
            raise KeyboardInterrupt

    sweep = Sweep(parse_scenario(SHORT_SCENARIO), 1)
    with pytest.raises(KeyboardInterrupt), local_engine(1) as engine:
        run_sweep(sweep, [20], engine, on_progress=interrupt)
    assert (sweep.results[20]["verdict"], sweep.verdict) == ("ok", "unknown")


@pytest.mark.process
@pytest.mark.parametrize(
    ("code", "verdict", "rules"),
    [("sum(range(10**15))", "violated", ["hung"]), ("time.sleep(600)", "unknown", [])],
)
def test_seed_without_an_end_has_hung_only_if_it_uses_the_cpu(
    code: str, verdict: str, rules: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    worker_code = (
        "import time, netsim.runner.sweep as c\n"
        "run = c.run_seed\n"
        f"c.run_seed = lambda t, s, p: {code} if s == 2 else run(t, s, p)\n"
        "c.run_worker()"
    )
    monkeypatch.setattr(sweep_module, "_WORKER_CODE", worker_code)
    sweep, usual_s = Sweep(parse_scenario(SHORT_SCENARIO), 3), sweep_module.SEED_TIMEOUT_SECONDS

    def shorten_timeout_of_seed_2(_results: object) -> None:
        timeout_s = 3 if len(sweep.results) == 1 else usual_s
        monkeypatch.setattr(sweep_module, "SEED_TIMEOUT_SECONDS", timeout_s)

    with local_engine(1) as engine:
        run_sweep(sweep, [1, 2, 3], engine, on_progress=shorten_timeout_of_seed_2)
    assert [sweep.results[seed]["verdict"] for seed in (1, 2, 3)] == ["ok", verdict, "ok"]
    assert (sweep.verdict, [*sweep.to_dict()["rules"]]) == (verdict, rules)


@pytest.mark.process
def test_seed_that_gets_little_cpu_may_take_longer_than_the_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    worker_code = (
        "import time, netsim.runner.sweep as c\n"
        "def starve(text, seed, plugins):\n"
        "    for _ in range(10):\n"
        "        time.sleep(0.5)\n"
        "        until = time.process_time() + 0.03\n"
        "        while time.process_time() < until: pass\n"
        "    return {'seed': seed}\n"
        "c.run_seed = starve\n"
        "c.run_worker()"
    )
    monkeypatch.setattr(sweep_module, "_WORKER_CODE", worker_code)
    request = json.dumps((SHORT_SCENARIO, {}, fingerprint_code(()))).encode()
    with local_engine(1) as engine:
        assert engine.submit(request, 1, False, 3).result() == {"seed": 1}


@pytest.mark.process
def test_hung_worker_ends_itself_without_its_parent() -> None:
    code = (
        "import netsim.runner.sweep as c\n"
        "def spin(*_):\n"
        "    while True: pass\n"
        "c.run_seed, c.SEED_TIMEOUT_SECONDS = spin, 0.1\n"
        "c.run_worker()"
    )
    lines = json.dumps([SHORT_SCENARIO, {}, {}]).encode() + b"\n1\n"
    worker = subprocess.run(
        [sys.executable, "-c", code], input=lines, capture_output=True, check=False
    )
    assert (worker.returncode, worker.stderr) == (1, b"")


@pytest.mark.simulation
def test_worker_death_during_rerun_is_not_reported_as_digest_mismatch() -> None:
    sweep = Sweep(parse_scenario(SHORT_SCENARIO), 1)
    sweep.add_result(20, run_seed(SHORT_SCENARIO, 20, {}), is_rerun=False)
    assert sweep.verdict == "ok"
    sweep.add_result(20, lost_result(20, "its worker died"), is_rerun=True)
    assert (sweep.mismatches, sweep.verdict) == ([], "unknown")


def test_worker_death_during_rerun_hides_no_violation() -> None:
    sweep = Sweep(parse_scenario(SHORT_SCENARIO), 1)
    sweep.add_result(20, worker_failure_result(20, "L", "") | {"digest": "00"}, is_rerun=False)
    sweep.add_result(20, lost_result(20, "its worker died"), is_rerun=True)
    assert sweep.verdict == "violated"


@pytest.mark.process
def test_suspending_and_resuming_sweep_does_not_mark_seeds_as_hung(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sweep = Sweep(parse_scenario(SHORT_SCENARIO), 2)
    # The sweep is suspended for longer than the timeout between its first readings of the clock.
    step_s = sweep_module.SEED_TIMEOUT_SECONDS + 1
    offsets_s = chain(range(0, 9 * step_s, step_s), repeat(9 * step_s))
    clock = SimpleNamespace(perf_counter=lambda: time.perf_counter() + next(offsets_s))
    monkeypatch.setattr(sweep_module, "time", clock)
    with local_engine(1) as engine:
        run_sweep(sweep, [1, 2], engine)
    assert [result["verdict"] for result in sweep.results.values()] == ["ok", "ok"]


@contextmanager
def sweep_on_terminal(
    run_dir: Path, scenario: str, *args: str
) -> Iterator[tuple[BufferedReader, subprocess.Popen[bytes]]]:
    """Start a sweep with stderr on a pseudo-terminal; yield the terminal and the process."""
    file = run_dir / "scenario.toml"
    file.write_text(scenario)
    command = [sys.executable, "-m", "netsim", "sweep", str(file), "--runs", str(run_dir), *args]
    reader_fd, writer_fd = os.openpty()  # type: ignore[attr-defined, unused-ignore]
    with (
        os.fdopen(reader_fd, "rb") as terminal,
        subprocess.Popen(command, stderr=writer_fd, stdout=subprocess.PIPE) as run,
    ):
        os.close(writer_fd)
        yield terminal, run


@pytest.mark.process
@pytest.mark.posix("needs a pseudo-terminal")
def test_sweep_shows_progress_speed_and_violations_on_terminal(tmp_path: Path) -> None:
    output = b""
    with sweep_on_terminal(
        tmp_path, LIVENESS_FAILURE_SCENARIO, "--seeds", "1..3", "--jobs", "1"
    ) as (terminal, run):
        with suppress(OSError):  # reading a closed pseudo-terminal raises OSError
            while chunk := terminal.read1():
                output += chunk
        run.communicate()
    text = output.decode()
    assert run.returncode == 1
    assert re.search(
        r"\r\d of 3 seeds, \d violated, [\d.]+ seeds/s, [\d.]+ simulated s/s, [\d.]+ s left", text
    )
    assert "seed 2: L " in text


@pytest.mark.process
@pytest.mark.posix("needs a pseudo-terminal and signals")
def test_terminated_sweep_prints_and_saves_partial_results(tmp_path: Path) -> None:
    output = b""
    with sweep_on_terminal(tmp_path, SHORT_SCENARIO, "--seeds", "1..9999", "--json") as (
        terminal,
        run,
    ):
        while not re.search(rb"\r[1-9]\d* of 9,999 seeds", output):
            output += terminal.read1()
        run.terminate()
        out, _ = run.communicate()
    summary = json.loads(out)
    assert (run.returncode, summary["verdict"]) == (2, "unknown")
    assert 0 < summary["seeds"] < 9_999
    assert (Path(summary["run"]) / "results.sqlite").exists()


@pytest.mark.process
def test_sweep_worker_exits_silently_when_its_parent_is_gone() -> None:
    with subprocess.Popen(
        [sys.executable, "-c", sweep_module._WORKER_CODE],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    ) as worker:  # fmt: skip
        assert worker.stdout is not None
        worker.stdout.close()
        worker.stdout = None  # On Windows, `communicate` would read from the closed pipe.
        _, stderr = worker.communicate(json.dumps([SHORT_SCENARIO, {}, {}]).encode() + b"\n1\n")
    assert (worker.returncode, stderr) == (1, b"")


@pytest.mark.process
def test_sweep_command_prints_summary_and_results_directory(tmp_path: Path) -> None:
    file = tmp_path / "short.toml"
    file.write_text(SHORT_SCENARIO)
    args = ("sweep", str(file), "--seeds", "0..2", "--jobs", "2", "--json")
    code, out, err = run_netsim(*args, "--runs", str(tmp_path))
    assert (code, err) == (0, "")
    summary = json.loads(out)
    assert (summary["seeds"], summary["ok"], summary["run_twice"]) == (3, 3, 1)
    assert (Path(summary["run"]) / "results.sqlite").exists()
    assert run_netsim("sweep", str(file), "--seeds", "3..1")[0] == 64
    assert run_netsim("sweep", str(file), "--engine", "dask")[0] == 64
    assert run_netsim("sweep", str(file), "--scheduler", "tcp://127.0.0.1:1")[0] == 64


def test_parse_seeds_accepts_number_or_range_and_rejects_other_text() -> None:
    assert parse_seeds("0..3") == range(4)
    assert parse_seeds("7") == range(7, 8)
    for text in ("", "..", "3..1", "a..b", "1..", "-1"):
        with pytest.raises(ValueError, match=r"seed|ends"):
            parse_seeds(text)
