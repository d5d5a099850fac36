"""Black-box tests of `bitcraps demo`: its report, exit codes and cleanup."""

import io
import json
import re
import signal
import subprocess
import sys
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any, override

import psutil
import pytest

from node.cli.main import run_command
from node.network.invite import INVITE_PREFIX
from node.storage.config import DataDir
from node.system import PYTHON_COMMAND
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.cli.conftest import UsageErrorRunner
from tests.node.processes import (
    Process,
    is_node_running,
    run_checked,
    start,
    table_root,
    usage_error,
    wait_until,
)

pytestmark = pytest.mark.process

ROLLS = 3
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


@pytest.fixture(scope="module")
def kept(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The parent of the data directories of the nodes in `report`."""
    return tmp_path_factory.mktemp("kept")


@pytest.fixture(scope="module")
def report(kept: Path) -> dict[str, Any]:
    output, _ = run_checked("demo", "--rolls", ROLLS, "--json", "--keep", kept)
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
    for roll in report["rolls"]:
        command = roll["check_command"].replace(PYTHON_COMMAND, sys.executable, 1)
        result = subprocess.run(command, shell=True, capture_output=True, text=True, check=True)
        assert json.loads(result.stdout) == roll["dice"]


def test_latencies_are_reported(report: dict[str, Any]) -> None:
    assert 0 < report["p50_ms"] <= report["p99_ms"] < 1000 * report["seconds"]


def test_kept_directories_have_recordings_that_agree_and_are_not_used_again(
    report: dict[str, Any], kept: Path
) -> None:
    first, *_, last = (kept / name for name in report["heights"])
    assert (table_root(first) / "store.db").exists()
    run_checked("log", "diff", first, last)
    assert "is not an empty directory" in usage_error("demo", "--rolls", 1, "--keep", kept)


def test_demo_prints_every_roll_and_runs_no_code_from_the_current_directory(tmp_path: Path) -> None:
    for name in ("node.py", "hashlib.py"):
        (tmp_path / name).write_text("raise SystemExit('planted code ran')")
    demo = subprocess.run(
        [sys.executable, "-P", "-m", "node", "demo", "--nodes", "1", "--rolls", "20"],
        cwd=tmp_path, capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS,
    )  # fmt: skip
    assert demo.returncode == 0, demo.stderr
    assert "1 nodes agree at block" in demo.stdout
    # A single node rolls several times between two polls, and no roll may be skipped.
    assert [int(number) for number in ROLL.findall(demo.stdout)] == [*range(1, 21)]


def test_node_that_joins_the_running_demo_reaches_the_same_state() -> None:
    output, _ = run_checked("demo", "--nodes", 1, "--join", 1, "--rolls", 20, "--json")
    report = json.loads(output)
    assert report["agree"] is True
    assert report["heights"].keys() == {"anna", "ben"}
    assert report["chips"]["minted"] == 500_002_000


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
def test_invalid_demo_options_are_refused(
    usage_error_of: UsageErrorRunner, arguments: list[str], message: str
) -> None:
    assert message in usage_error_of("demo", *arguments)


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
        "demo", "--nodes", 2, "--rolls", 10_000, "--keep", keep_dir, stdin=subprocess.DEVNULL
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


def test_demo_fails_and_names_a_node_whose_table_cannot_be_compared(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    class Output(io.StringIO):
        """Damages Anna's directory when the demo prints the roll."""

        @override
        def write(self, text: str) -> int:
            DataDir(tmp_path / "anna").current_marker.unlink(missing_ok=True)
            return super().write(text)

    with redirect_stdout(Output()):
        assert run_command(["demo", "--nodes", "1", "--rolls", "1", "--keep", str(tmp_path)]) == 1
    assert "bitcraps: the nodes disagree: anna: " in capsys.readouterr().err
