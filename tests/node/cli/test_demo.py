"""The demo from outside: real processes, their exit codes, and what is left behind."""

import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from node.game.craps.dice import NAMES, WEIGHTS, outcome_of
from node.views.fairness import FairnessMeter
from tests.node.processes import (
    ROOT,
    SECONDS_MAX,
    Process,
    answers,
    once,
    refusal,
    start,
    wait_until,
)

ROLL = re.compile(r"^ +(\d+)  \d \d  = ", re.MULTILINE)


def finish(process: Process) -> tuple[int, str, str]:
    """Wait for a process; return its exit code, output and errors."""
    try:
        output, errors = process.communicate(timeout=SECONDS_MAX)
    finally:
        process.kill()
    return process.returncode, output, errors


def process_of(folder: Path) -> tuple[int, list[str]] | None:
    """Return process id and command line of the node that runs on a folder."""
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                words = (entry / "cmdline").read_bytes().decode().split("\0")[:-1]
            except OSError:
                continue
            if str(folder) in words and "--leash" in words:
                return int(entry.name), words
    return None


def running_on(folder: Path) -> tuple[int, list[str]]:
    found = process_of(folder)
    assert found is not None, "no node runs there"
    return found


def first_word(process: Process) -> str:
    """Wait for the first line; return what it begins with."""
    assert process.stdout is not None
    return process.stdout.readline().split()[0]


@pytest.fixture(scope="module")
def report() -> dict[str, Any]:
    output, _ = once("demo", "--rolls", 20, "--json")
    (line,) = output.splitlines()
    found: dict[str, Any] = json.loads(line)
    return found


def test_four_nodes_hold_one_state_after_twenty_rolls(report: dict[str, Any]) -> None:
    assert report["agree"] is True
    assert len(report["rolls"]) >= 20
    assert len(report["state_roots"]) == len(report["heights"]) == 4
    assert len(set(report["state_roots"].values())) == 1
    assert min(report["heights"].values()) == report["height"]


def test_chips_are_conserved(report: dict[str, Any]) -> None:
    chips = report["chips"]
    assert sum(chips.values()) - chips["minted"] == chips["minted"] == 1_040_000


def test_every_roll_can_be_recomputed_with_sha_256_alone(report: dict[str, Any]) -> None:
    for roll in report["rolls"]:
        assert all(1 <= die <= 6 for die in roll["dice"])
        assert len(roll["dice"]) == 2
    for roll in report["rolls"][::7]:
        command = roll["recipe"].replace("python3", sys.executable, 1)
        done = subprocess.run(command, shell=True, capture_output=True, text=True, check=True)
        assert json.loads(done.stdout) == roll["dice"]


def test_the_dice_of_the_demo_give_no_reason_to_doubt_them(report: dict[str, Any]) -> None:
    meter = FairnessMeter(NAMES, WEIGHTS)
    for roll in report["rolls"]:
        first, second = roll["dice"]
        meter.add(outcome_of(first, second))
    found = meter.report()
    assert found.rolls >= 20
    assert not found.alarm
    assert found.peak_log10 < 3


def test_latencies_are_reported(report: dict[str, Any]) -> None:
    assert 0 < report["p50_ms"] <= report["p99_ms"] < 1000 * report["seconds"]


@pytest.mark.parametrize(("nodes", "rolls"), [(1, 20), (3, 5)])
def test_few_nodes_play_by_unanimity(nodes: int, rolls: int) -> None:
    output, _ = once("demo", "--nodes", nodes, "--rolls", rolls)
    assert f"{nodes} nodes agree at block" in output
    # A node alone rolls many times between two looks at it, and none of them is left out.
    assert [int(number) for number in ROLL.findall(output)] == [*range(1, rolls + 1)]


def test_nodes_join_the_running_table_and_hold_the_same_books() -> None:
    output, _ = once("demo", "--nodes", 1, "--join", 1, "--rolls", 20, "--json")
    report = json.loads(output)
    assert report["agree"] is True
    assert report["heights"].keys() == {"anna", "ben"}
    assert report["chips"]["minted"] == 1_020_000


def test_folders_are_kept_only_when_asked_for_and_only_new_ones(tmp_path: Path) -> None:
    kept = tmp_path / "kept"
    once("demo", "--nodes", 1, "--rolls", 1, "--keep", kept)
    assert (kept / "anna" / "store.db").exists()
    assert "is not an empty folder" in refusal("demo", "--nodes", 1, "--rolls", 1, "--keep", kept)


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--nodes", "17"], "17 is not in the range 1<=x<=16"),
        (["--nodes", "0"], "0 is not in the range"),
        (["--nodes", "9", "--join", "8"], "make 17 nodes; 16 at most"),
        (["--keep", "/dev/null/x"], "cannot make '/dev/null/x': Not a directory"),
        (["--rolls", "0"], "0 is not in the range 1<=x<=10000"),
        (["--rolls", "many"], "'many' is not a valid integer"),
    ],
)
def test_numbers_out_of_their_limits_are_refused(arguments: list[str], words: str) -> None:
    assert words in refusal("demo", *arguments)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_no_node_outlives_the_demo_however_it_ends(tmp_path: Path, number: signal.Signals) -> None:
    kept = tmp_path / "kept"
    demo = start("demo", "--nodes", 2, "--rolls", 1000, "--keep", kept, stdin=subprocess.DEVNULL)
    folders = [kept / name for name in ("anna", "ben")]
    wait_until(lambda: all(map(answers, folders)))
    for folder in folders:  # anybody on this computer can read the words of a process
        assert not any("bitcraps2:" in word for word in running_on(folder)[1])
    demo.send_signal(number)
    code, _, _ = finish(demo)
    assert code == {signal.SIGINT: 130, signal.SIGTERM: 1, signal.SIGKILL: -9}[number]
    wait_until(lambda: not any(map(process_of, folders)))


def test_a_node_that_stays_away_is_named_and_the_demo_fails(tmp_path: Path) -> None:
    kept = tmp_path / "kept"
    demo = start("demo", "--rolls", 8, "--keep", kept, stdin=subprocess.DEVNULL)
    assert first_word(demo) == "1"  # the rest of the rolls take longer than to find and kill a node
    number, _ = running_on(kept / "ben")
    os.kill(number, signal.SIGKILL)
    code, _, errors = finish(demo)
    assert code == 1
    assert "ben" in errors.splitlines()[-1]


def test_a_demo_that_is_stopped_for_a_while_goes_on() -> None:
    code = (
        "import sys, node.cli.demo_table\n"
        "from node.cli.main import run_command\n"
        "node.cli.demo_table.STALL_SECONDS = 6\n"
        "sys.exit(run_command(['demo', '--nodes', '1', '--rolls', '100']))"
    )
    demo = Process(
        [sys.executable, "-c", code],
        cwd=ROOT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        text=True, start_new_session=True,
    )  # fmt: skip
    assert first_word(demo) == "1"
    os.killpg(demo.pid, signal.SIGSTOP)  # as Ctrl-Z does, with its nodes
    time.sleep(7)
    os.killpg(demo.pid, signal.SIGCONT)
    status, output, errors = finish(demo)
    assert status == 0, errors
    assert "agree at block" in output
