"""Sweeps on a Dask cluster of real processes with default options."""

import json
import os
import signal
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

import psutil
import pytest

from netsim import load_scenario
from netsim.__main__ import main
from netsim.runner import dask_sweep
from netsim.runner.sweep import Sweep, run_sweep
from node.errors import OperatorError
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_address
from tests.netsim.scenarios import SHORT_SCENARIO

pytestmark = [
    pytest.mark.extended,
    pytest.mark.process,
    pytest.mark.posix("Dask imports numpy, which aborts under Wine 8"),
]

PLUGIN = """
import os, time, traceback, netsim

class Mine(netsim.RandomPlayer): pass

# A plug-in is executed again for each seed.
for frame, _ in traceback.walk_stack(None):
    if frame.f_code.co_name == "run_seed":
        seed = frame.f_locals["seed"]
        if os.path.exists(f"{directory}/crash-{seed}"):
            os._exit(7)
        if os.path.exists(f"{directory}/hold-{seed}"):
            open(f"{directory}/{os.getpid()}.pid", "w").close()
        while os.path.exists(f"{directory}/hold-{seed}"):
            time.sleep(0.05)
"""


def dask_cores() -> int:
    from dask.system import CPU_COUNT  # Not at collection; see `pytestmark`.

    return int(CPU_COUNT)


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def is_running(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def kill_tree(pid: int) -> None:
    with suppress(psutil.NoSuchProcess):
        parent = psutil.Process(pid)
        for process in (parent, *parent.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                process.kill()


class Cluster:
    """A Dask scheduler, and a scenario whose seeds stop or crash when the test says so."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.directory, self._stack = directory, stack
        (directory / "short.toml").write_text(SHORT_SCENARIO + '[workload]\nplayers = ["mine"]\n')
        (directory / "own.py").write_text(f"directory = {str(directory)!r}\n{PLUGIN}")
        port = str(free_address().port)
        self.address = f"tcp://127.0.0.1:{port}"
        loopback = ("--host", "127.0.0.1", "--port", port, "--dashboard-address", "127.0.0.1:0")
        self.scheduler = self._start("dask", "scheduler", *loopback)

    def _start(self, *args: str, **options: Any) -> subprocess.Popen[str]:
        command = [sys.executable, "-m", *args]
        process = subprocess.Popen(command, cwd=self.directory, text=True, **options)
        self._stack.enter_context(process)
        self._stack.callback(kill_tree, process.pid)
        return process

    def start_worker(self, **variables: str) -> subprocess.Popen[str]:
        return self._start("dask", "worker", self.address, env={**os.environ, **variables})

    def start_sweep(self, *options: str, is_local: bool = False) -> subprocess.Popen[str]:
        engine = () if is_local else ("--engine", "dask", "--scheduler", self.address)
        args: tuple[str, ...] = (
            "sweep",
            "short.toml",
            "--plugin",
            "own.py",
            "--json",
            *engine,
            *options,
        )
        args += ("--runs", str(self.directory))
        return self._start("netsim", *args, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def held(self) -> list[int]:
        """Return the IDs of the processes that have reached a seed that the test holds."""
        return [int(path.stem) for path in self.directory.glob("*.pid")]

    def hold(self, seeds: range) -> None:
        for seed in seeds:
            (self.directory / f"hold-{seed}").touch()

    def release(self) -> None:
        for path in self.directory.glob("hold-*"):
            path.unlink()


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with ExitStack() as stack:
        yield Cluster(tmp_path, stack)


def finish(sweep: subprocess.Popen[str]) -> tuple[dict[str, Any], list[tuple[Any, ...]]]:
    """Wait for a sweep, and return its summary and the rows of its seeds, without real times."""
    out, err = sweep.communicate(timeout=TIMEOUT_SECONDS)
    assert out, err
    summary = json.loads(out)
    with closing(sqlite3.connect(Path(summary["run"], "results.sqlite"))) as db:
        query = "SELECT seed, verdict, rule, digest, token, rerun_digest FROM seed ORDER BY seed"
        rows = db.execute(query).fetchall()
    for key in ("wall_seconds", "seeds_per_s", "sim_seconds_per_s"):
        del summary[key]
    return summary, rows


def test_dask_sweep_equals_local_sweep_although_a_worker_is_killed_and_ends_at_ctrl_c(
    cluster: Cluster,
) -> None:
    threads = 2 * dask_cores()
    seeds = range(39, 42 + threads)
    cluster.hold(seeds)
    (cluster.directory / f"crash-{seeds[-1]}").touch()
    options = ("--seeds", f"{seeds[0]}..{seeds[-1]}")
    sweep = cluster.start_sweep(*options)
    assert sweep.stderr is not None
    assert f"Start one with: dask worker {cluster.address}" in sweep.stderr.readline()
    first, _ = cluster.start_worker(), cluster.start_worker()
    # Each core of each worker has its own process.
    wait_until(lambda: len(cluster.held()) == threads)
    kill_tree(first.pid)
    cluster.release()
    summary, rows = finish(sweep)
    assert [row[:3] for row in rows] == [
        *((seed, "ok", "") for seed in seeds[:-1]),
        (seeds[-1], "unknown", ""),
    ]
    assert (sweep.returncode, summary["mismatches"], rows[1][3]) == (2, [], rows[1][5])
    assert (summary, rows) == finish(cluster.start_sweep(*options, is_local=True))

    for path in cluster.directory.glob("*.pid"):
        path.unlink()
    cluster.hold(range(1, 2))
    sweep = cluster.start_sweep("--seeds", "1")
    wait_until(cluster.held)
    sweep.send_signal(signal.SIGINT)
    assert finish(sweep)[0]["verdict"] == "unknown"
    wait_until(lambda: not any(map(is_running, cluster.held())))


def test_sweep_gives_up_on_a_cluster_without_workers_or_without_the_simulator(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    scenario = load_scenario("party")
    with dask_sweep.dask_engine(cluster.address, print) as engine:
        with monkeypatch.context() as patch:
            patch.setattr(dask_sweep, "NO_WORKERS_SECONDS_MAX", 0)
            with pytest.raises(OperatorError, match="has had no worker for 0 s"):
                run_sweep(Sweep(scenario, 1), [1], engine)
        (cluster.directory / "other").mkdir()
        (cluster.directory / "other/netsim.py").touch()
        cluster.start_worker(PYTHONPATH=str(cluster.directory / "other"))
        with pytest.raises(OperatorError, match=r"seed 1: No module named 'netsim\.runner'"):
            run_sweep(Sweep(scenario, 1), [1], engine)


def test_unusable_scheduler_or_option_is_reported_as_usage_error(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(dask_sweep, "CONNECT_TIMEOUT_SECONDS", 1)
    for options, message in (
        (f"tcp://{free_address()}", "Timed out trying to connect to tcp://127.0.0.1"),
        ("nowhere", "the dask engine needs --scheduler tcp://HOST:PORT"),
        ("tcp://127.0.0.1:1 --jobs 2", "--jobs needs --engine local"),
    ):
        args = ["netsim", "sweep", "party", "--engine", "dask", "--scheduler", *options.split()]
        monkeypatch.setattr(sys, "argv", args)
        with pytest.raises(SystemExit) as exit_info:
            main()
        assert exit_info.value.code == 64
        assert message in capsys.readouterr().err
