"""Running the tables of one simulation in parallel worker processes."""

import json
import os
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from netsim.runner import parallel
from netsim.runner.simulate import merge_results, simulate
from netsim.scenario.parse import parse_scenario
from netsim.tiers.outcome import Outcome, Run, TableResult, Violation
from tests.netsim.command import run_netsim

THREE_TABLES = """
name = "tables"
description = "\u2680 is not in code page 1252"
duration = "2s"
[nodes]
count = 12
table_size = 4
[liveness]
rolls = 0
[expect]
bets = 0
rolls = 0
[[fault]]
kind = "crash"
at = "500ms..1500ms"
"""
ONE_STALLED_TABLE = THREE_TABLES.replace("table_size = 4", "table_size = 4\nfaulty = 2").replace(
    "[liveness]", "[liveness]\nwithin = '3s'"
) + ("[[byzantine]]\nstrategy = 'silent'\nnodes = [0, 1]\ntables = [1]\n")
"""At one of the three tables, two hosts are silent, so the others have no quorum."""
WORKER_TEMPLATE = "import os, netsim.runner.parallel as s\nrun = s.run_table\n{}\ns.run_worker()\n"


def simulate_parallel(text: str, jobs: int, *, until_ms: int | None = None) -> tuple[Outcome, Run]:
    return simulate(parse_scenario(text), 1, trace_limit=500, until_ms=until_ms, jobs=jobs)


def comparable_results(outcome: Outcome, run: Run) -> tuple[object, ...]:
    """Return a run's results and traces without the wall-clock measurements."""
    summary = {**outcome.to_dict(), "wall_seconds": 0, "events_per_s": 0}
    return summary, run.traces


@pytest.mark.process
def test_results_do_not_depend_on_number_of_worker_processes() -> None:
    runs = [comparable_results(*simulate_parallel(THREE_TABLES, jobs)) for jobs in (1, 2)]
    summary, traces = runs[0]
    assert isinstance(summary, dict)
    assert summary["verdict"] == "ok"
    assert summary["counters"]["crashes"] == 3
    assert isinstance(traces, dict)
    assert list(traces) == [0, 1, 2]
    assert runs[0] == runs[1]


@pytest.mark.process
def test_run_stopped_early_has_same_digest_with_one_or_two_workers() -> None:
    serial, concurrent = (simulate_parallel(THREE_TABLES, jobs, until_ms=700)[0] for jobs in (1, 2))
    assert (serial.digest, serial.verdict) == (concurrent.digest, "unknown")
    assert concurrent.missing == ("the end of the run",)
    assert concurrent.sim_seconds == 0.7


@pytest.mark.process
def test_violation_is_reported_with_its_table_number() -> None:
    outcome, _ = simulate_parallel(ONE_STALLED_TABLE, 2)
    assert outcome.verdict == "violated"
    assert [(violation.rule, violation.table) for violation in outcome.violations] == [("L", 1)]


def test_violations_are_sorted_by_virtual_time() -> None:
    scenario = parse_scenario(THREE_TABLES)
    run = Run(scenario, scenario, 1)
    results = [
        TableResult(
            table=table, digest="00", events=1, now_ms=at_ms, counters={}, done=True, dice={},
            violation=Violation("L", "late", table, at_ms), traces=[],
        )
        for table, at_ms in enumerate((900, 300, 300))
    ]  # fmt: skip
    assert [violation.table for violation in merge_results(run, results).violations] == [1, 2, 0]


@pytest.mark.process
@pytest.mark.parametrize("jobs", [1, 2])
def test_tracing_can_be_limited_to_one_table(jobs: int) -> None:
    _, run = simulate(
        parse_scenario(THREE_TABLES), 1, trace_limit=500, traced_table=1, until_ms=500, jobs=jobs
    )
    assert [bool(trace) for trace in run.traces.values()] == [False, True, False]


@pytest.mark.process
def test_table_whose_worker_dies_is_reported_missing_and_other_tables_still_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    kill_code = "s.run_table = lambda r, t, *a: os._exit(9) if t == 1 else run(r, t, *a)"
    monkeypatch.setattr(parallel, "_WORKER_CODE", WORKER_TEMPLATE.format(kill_code))
    outcome, run = simulate_parallel(THREE_TABLES, 2)
    assert outcome.verdict == "unknown"
    assert outcome.missing == ("result of table 1: its worker died (exit 9)",)
    assert list(run.traces) == [0, 2]
    monkeypatch.setattr(parallel, "_WORKER_CODE", "import os; os._exit(3)")
    outcome, _ = simulate_parallel(THREE_TABLES, 2)
    assert outcome.verdict == "unknown"
    assert set(outcome.missing) == {
        "result of table 0: its worker died (exit 3)",
        "result of table 1: its worker died (exit 3)",
        "results of tables 2 to 2: no worker was left",
    }


@pytest.mark.process
@pytest.mark.posix("signal 0 tests whether a process exists")
def test_interrupted_run_leaves_no_worker_processes(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    record_pid_code = f"open('{tmp_path}/' + str(os.getpid()), 'x').close()"
    monkeypatch.setattr(parallel, "_WORKER_CODE", WORKER_TEMPLATE.format(record_pid_code))
    progress_times: list[int] = []

    def interrupt(now_ms: int) -> None:
        progress_times.append(now_ms)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        simulate(parse_scenario(THREE_TABLES), 1, progress=interrupt, jobs=2)
    assert len(progress_times) == 1
    pids = [int(path.name) for path in tmp_path.iterdir()]
    assert pids
    for pid in pids:
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)


@pytest.mark.process
def test_worker_exits_silently_when_parent_closes_its_pipe() -> None:
    request = msgspec.json.encode(parallel.WorkerRequest(THREE_TABLES, 1, 0, None, None))
    with subprocess.Popen(
        [sys.executable, "-c", WORKER_TEMPLATE.format("")],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    ) as worker:  # fmt: skip
        assert worker.stdout is not None
        worker.stdout.close()
        worker.stdout = None  # On Windows, `communicate` would read from the closed pipe.
        _, stderr = worker.communicate(request + b"\n0\n1\n2\n")
    assert (worker.returncode, stderr) == (1, b"")


@pytest.mark.process
def test_replay_token_of_multi_table_run_works_and_shows_trace_of_selected_node(
    tmp_path: Path,
) -> None:
    file = tmp_path / "tables.toml"
    file.write_text(THREE_TABLES, "utf-8")
    args = ("run", str(file), "--seed", "1", "--json", "--runs", str(tmp_path), "--jobs", "2")
    code, out, err = run_netsim(*args)
    assert (code, err) == (0, "")
    first = json.loads(out)
    lines = (Path(first["run"]) / "events.jsonl").read_text().splitlines()
    assert {json.loads(line)["table"] for line in lines} == {0, 1, 2}
    replay_args = ("replay", first["token"], "--node", "1", "--table", "2", "--jobs", "1")
    code, out, _ = run_netsim(*replay_args, hash_seed="5")
    assert code == 0
    assert " 1 boot" in out
    code, _, err = run_netsim("replay", first["token"], "--node", "1", "--table", "3")
    assert code == 64
    assert "there is no table 3; the last is 2" in err
