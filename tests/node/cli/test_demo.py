"""Black-box tests of `bitcraps demo`: its report, exit codes and cleanup."""

import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import psutil
import pytest

from node.game.craps.dice import NAMES, WEIGHTS, outcome_of
from node.network.invite import INVITE_PREFIX
from node.system import PYTHON_COMMAND
from node.views.fairness import FairnessMeter
from tests.cases import long_cases
from tests.node.processes import (
    ROOT,
    TIMEOUT_SECONDS,
    Process,
    is_node_running,
    run_checked,
    start,
    table_root,
    usage_error,
    wait_until,
)

pytestmark = pytest.mark.process

ROLLS = 8
ROLL = re.compile(r"^ +(\d+)  \d \d  = ", re.MULTILINE)
# A signal that a process cannot handle, and the exit code that results.
if sys.platform == "win32":
    KILL = signal.SIGTERM, 1
else:
    KILL = signal.SIGKILL, -9


def finish(process: Process) -> tuple[int, str, str]:
    """Wait for a process; return its exit code, output and errors."""
    try:
        output, errors = process.communicate(timeout=TIMEOUT_SECONDS)
    finally:
        process.kill()
    return process.returncode, output, errors


def find_node_process(data_dir: Path) -> tuple[int, list[str]] | None:
    """Return the pid and argv of the node that runs in a data directory, or None."""
    for process in psutil.process_iter(["cmdline"]):
        argv = process.info["cmdline"] or []
        if str(data_dir) in argv and "--exit-on-eof" in argv:
            return process.pid, argv
    return None


def require_node_process(data_dir: Path) -> tuple[int, list[str]]:
    node = find_node_process(data_dir)
    assert node is not None, f"no node is running in {data_dir}"
    return node


def first_word(process: Process) -> str:
    """Wait for the first line of output and return its first word."""
    assert process.stdout is not None
    return process.stdout.readline().split()[0]


@pytest.fixture(scope="module")
def report() -> dict[str, Any]:
    output, _ = run_checked("demo", "--rolls", ROLLS, "--json")
    (line,) = output.splitlines()
    parsed: dict[str, Any] = json.loads(line)
    return parsed


@pytest.mark.smoke
def test_four_nodes_have_the_same_state_root_after_the_last_roll(report: dict[str, Any]) -> None:
    assert report["agree"] is True
    assert len(report["rolls"]) >= ROLLS
    assert len(report["state_roots"]) == len(report["heights"]) == 4
    assert len(set(report["state_roots"].values())) == 1
    assert min(report["heights"].values()) == report["height"]


def test_chips_are_conserved(report: dict[str, Any]) -> None:
    chips = report["chips"]
    assert sum(chips.values()) - chips["minted"] == chips["minted"] == 500_004_000


def test_every_roll_can_be_recomputed_with_sha_256_alone(report: dict[str, Any]) -> None:
    for roll in report["rolls"]:
        assert all(1 <= die <= 6 for die in roll["dice"])
        assert len(roll["dice"]) == 2
    for roll in report["rolls"][::7]:
        command = roll["check_command"].replace(PYTHON_COMMAND, sys.executable, 1)
        result = subprocess.run(command, shell=True, capture_output=True, text=True, check=True)
        assert json.loads(result.stdout) == roll["dice"]


def test_demo_rolls_raise_no_fairness_alarm(report: dict[str, Any]) -> None:
    meter = FairnessMeter(NAMES, WEIGHTS)
    for roll in report["rolls"]:
        first, second = roll["dice"]
        meter.add(outcome_of(first, second))
    fairness = meter.report()
    assert fairness.rolls >= ROLLS
    assert not fairness.alarm
    assert fairness.peak_log10 < 3


def test_latencies_are_reported(report: dict[str, Any]) -> None:
    assert 0 < report["p50_ms"] <= report["p99_ms"] < 1000 * report["seconds"]


@pytest.mark.parametrize(("nodes", "rolls"), [(1, 20), *long_cases((3, 5))])
def test_demo_with_one_or_three_nodes_agrees_and_prints_every_roll(nodes: int, rolls: int) -> None:
    output, _ = run_checked("demo", "--nodes", nodes, "--rolls", rolls)
    assert f"{nodes} nodes agree at block" in output
    # A single node rolls several times between two polls, and no roll may be skipped.
    assert [int(number) for number in ROLL.findall(output)] == [*range(1, rolls + 1)]


def test_node_that_joins_the_running_demo_reaches_the_same_state() -> None:
    output, _ = run_checked("demo", "--nodes", 1, "--join", 1, "--rolls", 20, "--json")
    report = json.loads(output)
    assert report["agree"] is True
    assert report["heights"].keys() == {"anna", "ben"}
    assert report["chips"]["minted"] == 500_002_000


def test_keep_option_preserves_data_dirs_and_refuses_a_non_empty_directory(tmp_path: Path) -> None:
    keep_dir = tmp_path / "kept"
    run_checked("demo", "--nodes", 1, "--rolls", 1, "--keep", keep_dir)
    assert (table_root(keep_dir / "anna") / "store.db").exists()
    assert "is not an empty directory" in usage_error(
        "demo", "--nodes", 1, "--rolls", 1, "--keep", keep_dir
    )


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--nodes", "17"], "17 is not in the range 1<=x<=16"),
        (["--nodes", "0"], "0 is not in the range"),
        (["--nodes", "9", "--join", "8"], "make 17 nodes; the limit is 16"),
        (["--keep", "README.md/x"], f"cannot create {str(Path('README.md/x'))!r}: "),
        (["--rolls", "0"], "0 is not in the range 1<=x<=10000"),
        (["--rolls", "many"], "'many' is not a valid integer"),
    ],
)
def test_invalid_demo_options_are_refused(arguments: list[str], message: str) -> None:
    assert message in usage_error("demo", *arguments)


@pytest.mark.parametrize(
    ("signal_number", "exit_code"),
    [
        pytest.param(signal.SIGINT, 130, marks=pytest.mark.posix("signals")),
        pytest.param(signal.SIGTERM, 1, marks=pytest.mark.posix("signals")),
        KILL,
    ],
)
def test_no_node_outlives_the_demo_when_it_is_killed_by_a_signal(
    tmp_path: Path, signal_number: signal.Signals, exit_code: int
) -> None:
    keep_dir = tmp_path / "kept"
    demo = start(
        "demo", "--nodes", 2, "--rolls", 1000, "--keep", keep_dir, stdin=subprocess.DEVNULL
    )
    data_dirs = [keep_dir / name for name in ("anna", "ben")]
    wait_until(lambda: all(map(is_node_running, data_dirs)))
    # any local user can read a process's argv, so it must not contain the invite
    for data_dir in data_dirs:
        assert not any(INVITE_PREFIX in argument for argument in require_node_process(data_dir)[1])
    demo.send_signal(signal_number)
    code, _, _ = finish(demo)
    assert code == exit_code
    wait_until(lambda: not any(map(find_node_process, data_dirs)))


@pytest.mark.long
def test_demo_fails_and_names_a_node_that_was_killed(tmp_path: Path) -> None:
    keep_dir = tmp_path / "kept"
    demo = start("demo", "--rolls", 8, "--keep", keep_dir, stdin=subprocess.DEVNULL)
    wait_until(lambda: is_node_running(keep_dir / "ben"))
    pid, _ = require_node_process(keep_dir / "ben")
    assert first_word(demo) == "1"  # the remaining rolls leave enough time to kill a node
    psutil.Process(pid).kill()
    code, _, errors = finish(demo)
    assert code == 1
    assert "ben" in errors.splitlines()[-1]


@pytest.mark.long
def test_demo_suspended_longer_than_the_stall_timeout_still_finishes() -> None:
    if sys.platform == "win32":
        pytest.skip("POSIX only: signals")
    code = (
        "import sys, node.app.demo_table\n"
        "from node.cli.main import run_command\n"
        "node.app.demo_table.STALL_TIMEOUT_SECONDS = 6\n"
        "sys.exit(run_command(['demo', '--nodes', '1', '--rolls', '100']))"
    )
    demo = Process(
        [sys.executable, "-c", code],
        cwd=ROOT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        text=True, start_new_session=True,
    )  # fmt: skip
    assert first_word(demo) == "1"
    os.killpg(demo.pid, signal.SIGSTOP)  # like Ctrl-Z, this suspends the nodes too
    time.sleep(7)
    os.killpg(demo.pid, signal.SIGCONT)
    status, output, errors = finish(demo)
    assert status == 0, errors
    assert "agree at block" in output


def test_demo_runs_no_code_from_the_current_directory(tmp_path: Path) -> None:
    for name in ("node.py", "hashlib.py"):
        (tmp_path / name).write_text("raise SystemExit('planted code ran')")
    demo = subprocess.run(
        [sys.executable, "-P", "-m", "node", "demo", "--nodes", "1", "--rolls", "1"],
        cwd=tmp_path, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert demo.returncode == 0, demo.stderr
