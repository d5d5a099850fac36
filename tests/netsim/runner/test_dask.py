"""Running a sweep on a Dask cluster."""

import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from netsim.__main__ import main
from netsim.runner import dask_sweep as dask_engine
from netsim.runner.sweep import LocalEngine, Sweep
from netsim.scenario.schema import parse_scenario
from tests.netsim.test_cli import QUICK_SCENARIO, run_netsim

pytestmark = [
    pytest.mark.extended,
    pytest.mark.posix("Dask imports numpy, which aborts under Wine 8"),
]

WORKER_ARGS = ["worker", "--nthreads", "1", "--no-nanny", "--no-dashboard", "--memory-limit", "0"]


@contextmanager
def dask_process(*args: str) -> Iterator[subprocess.Popen[bytes]]:
    code = f"from distributed.cli.dask_{args[0]} import main; main()"
    with subprocess.Popen(
        [sys.executable, "-c", code, *args[1:]],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port: int = listener.getsockname()[1]
        return port


def wait_until_workers_busy(address: str, workers: int, timeout_s: int = 60) -> None:
    """Poll the scheduler until `workers` workers are each running a seed."""
    from distributed import Client  # Not at collection; see `pytestmark`.

    deadline = time.monotonic() + timeout_s
    with Client(address, timeout=timeout_s) as client:
        while sum(map(bool, client.processing().values())) < workers:
            assert time.monotonic() < deadline, client.processing()
            time.sleep(0.05)


@pytest.mark.process
@pytest.mark.long
def test_dask_sweep_completes_when_one_of_two_workers_is_killed(tmp_path: Path) -> None:
    file = tmp_path / "quick.toml"
    file.write_text(QUICK_SCENARIO + '[workload]\nplayers = ["mine"]\n')
    plugin = tmp_path / "own.py"
    plugin.write_text("import netsim\nclass Mine(netsim.RandomPlayer): pass\n")
    port = free_port()
    address = f"tcp://127.0.0.1:{port}"
    scheduler = ("scheduler", "--host", "127.0.0.1", "--port", str(port), "--no-dashboard")
    with (
        dask_process(*scheduler),
        dask_process(*WORKER_ARGS, address) as first,
        dask_process(*WORKER_ARGS, address),
    ):
        args = ["sweep", str(file), "--seeds", "38..43", "--engine", "dask", "--json"]
        args += ["--plugin", str(plugin)]
        with subprocess.Popen(
            [sys.executable, "-m", "netsim", *args, "--scheduler", address, "--runs", tmp_path],
            stdout=subprocess.PIPE,
            env={**os.environ, "PYTHONHASHSEED": "7"},
        ) as sweep:
            wait_until_workers_busy(address, 2)
            first.kill()
            out, _ = sweep.communicate(timeout=120)
    summary = json.loads(out)
    assert sweep.returncode == 0, summary
    assert (summary["seeds"], summary["violated"], summary["run_twice"]) == (6, 0, 1)
    assert summary["mismatches"] == []
    local_sweep = Sweep(parse_scenario(QUICK_SCENARIO), 1)
    LocalEngine(local_sweep.scenario, 1).run(
        [41], lambda s, r, is_rerun: local_sweep.add_result(s, r, is_rerun=is_rerun)
    )
    code, replay_out, _ = run_netsim("replay", local_sweep.results[41]["token"], "--json")
    assert code == 0
    assert json.loads(replay_out)["digest"] == local_sweep.results[41]["digest"]


@pytest.mark.slow
def test_unreachable_or_invalid_scheduler_address_is_reported_as_usage_error(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(dask_engine, "CONNECT_TIMEOUT_SECONDS", 1)
    for address, message in (
        (f"tcp://127.0.0.1:{free_port()}", "Timed out trying to connect to tcp://127.0.0.1"),
        ("nowhere", "the dask engine needs --scheduler tcp://HOST:PORT"),
    ):
        args = ["netsim", "sweep", "party", "--engine", "dask", "--scheduler", address]
        monkeypatch.setattr(sys, "argv", args)
        with pytest.raises(SystemExit) as exit_info:
            main()
        assert exit_info.value.code == 64
        assert message in capsys.readouterr().err
