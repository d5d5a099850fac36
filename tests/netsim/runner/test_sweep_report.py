"""The report of a sweep: its groups, its commands, and the files that `netsim report` accepts."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from netsim.checkers.rules import RULES
from netsim.runner.report import ReportError, report_on
from netsim.runner.sweep import LISTED_MAX, Sweep, save_sweep, worker_failure_result
from netsim.scenario.counters import COUNTERS
from netsim.scenario.schema import parse_scenario

TOKEN = "netsim1:a.0:1:-:3.11:00"
SCENARIO = """
name = "crashes"
duration = "4s"
nodes.count = 4
workload.think = "200ms"
fault = [{kind = "crash", at = "2s", every = "500ms", for = "200ms"}]
"""
BUG = """
from dataclasses import replace
from node.replica.replica import Replica

def patch(patcher):
    init = Replica.__init__
    def init_without_last_final(self, setup, recovered, *rest):
        init(self, setup, replace(recovered, finals=recovered.finals[:-1]), *rest)
    patcher.patch(Replica, "__init__", init_without_last_final)
"""


def shell(command: str, directory: Path) -> subprocess.CompletedProcess[str]:
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    return subprocess.run(
        command, shell=True, cwd=directory, env={**os.environ, "PATH": path},
        capture_output=True, text=True, check=False,
    )  # fmt: skip


@pytest.mark.extended
@pytest.mark.process
def test_pasted_commands_repeat_a_planted_bug_after_its_plugin_is_gone(tmp_path: Path) -> None:
    (tmp_path / "crashes.toml").write_text(SCENARIO)
    (tmp_path / "own").mkdir()
    (tmp_path / "own/bug.py").write_text(BUG)
    sweep = shell(
        'netsim sweep crashes.toml --seeds 1..2 --jobs 1 --plugin own/bug.py --runs "my runs"',
        tmp_path,
    )
    (tmp_path / "own/bug.py").unlink()
    assert f"G5, violated by 2 seeds. {RULES['G5']}" in sweep.stdout, sweep.stderr
    report = shell('netsim report "my runs/sweep-crashes-1-2"', tmp_path)
    # Only the elapsed time differs, because saving takes some.
    assert report.stdout.splitlines()[3:] == sweep.stdout.splitlines()[3:-2]
    (text, command), _ = re.findall(r"seed \d at \d+ ms: (.*)\n +(.*)", report.stdout)
    replay = shell(command, tmp_path)
    assert (replay.returncode, replay.stderr, text in replay.stdout) == (1, "", True)

    # A seed whose worker died has no token.
    path = tmp_path / "my runs/sweep-crashes-1-2/result.json"
    path.write_text(re.sub(r'"netsim1:[^"]*"', '""', path.read_text("utf-8")))
    command = re.findall(r"netsim run .*", report_on(path))[0]
    assert text in shell(command, tmp_path).stdout


def result(seed: int, rule: str = "", **fields: Any) -> dict[str, Any]:
    return {**worker_failure_result(seed, rule, f"{rule} failed"), "token": TOKEN, **fields}


def sweep_of(*results: dict[str, Any]) -> Sweep:
    sweep = Sweep(parse_scenario('name = "a"\nexpect.counters = ["crashes", "rolls"]'), 1_000)
    for each in results:
        sweep.add_result(each["seed"], each, is_rerun=False)
    return sweep


def test_report_groups_the_seeds_and_lists_what_none_reached(tmp_path: Path) -> None:
    unknown: dict[str, Any] = {"verdict": "unknown", "violations": [], "counters": {"rolls": 1}}
    passed = unknown | {"verdict": "ok", "counters": {"own": 0}}
    sweep = sweep_of(
        *(result(seed, "L", sim_seconds=100.0 - seed) for seed in range(50)),
        result(50, "mine", explanations={"mine": "My own rule."}, sim_seconds=200.0),
        result(51, missing=["1 rolls of 3"], **unknown),
        result(52, missing=["2 rolls of 3", "counter crashes"], **unknown),
        result(53, skipped=["a crash on node 1"], **passed),
        result(54, skipped=["a crash on node 2"], **passed),
    )
    directory = save_sweep(tmp_path, sweep, range(1_000))
    text = report_on(directory)
    assert "stopped after 55 of 1,000 seeds" in text
    assert f"L, violated by 50 seeds. {RULES['L']}\n  seed 49 at 0 ms: L failed\n" in text
    assert "and 47 more" in text
    assert "mine, violated by 1 seed. My own rule.\n  seed 50" in text
    assert f"2 seeds, such as seed 51: 1 rolls of 3\n    netsim replay {TOKEN}" in text
    assert "1 seed, such as seed 52: counter crashes" in text
    assert "by the scenario, but never reached: bets_settled, crashes\n" in text
    assert "did not happen:\n  2 seeds, such as seed 53: a crash on node 1" in text
    assert "plug-in events never reached: own\n" in text
    unreached = re.findall(
        r"\w+", text.partition("built-in events never reached: ")[2].partition("\n\n")[0]
    )
    assert ("forks" in unreached, "rolls" in unreached) == (True, False)

    summary = json.loads((directory / "result.json").read_bytes())
    assert len(summary["failures"]) == LISTED_MAX + 1
    (piped := tmp_path / "out.json").write_text(json.dumps(summary | {"run": ""}), "utf-16")
    assert report_on(piped) == report_on(directory / "result.json") == text


def test_first_line_says_how_many_seeds_of_a_passed_sweep_lacked_their_fault(
    tmp_path: Path,
) -> None:
    ran: dict[str, Any] = {"violations": [], "counters": dict.fromkeys(COUNTERS, 1)}
    lacking = (result(n, verdict="unknown", missing=["fault 1"], **ran) for n in range(1, 1_000))
    sweep = sweep_of(result(0, verdict="ok", **ran), *lacking)
    assert report_on(save_sweep(tmp_path, sweep, [0])).startswith(
        "a: ok, but 999 of 1,000 seeds lacked a fault, an attack or an event that they needed\n"
    )


def test_sweep_that_was_stopped_before_its_first_result_has_a_report(tmp_path: Path) -> None:
    assert "stopped after 0 of 1,000 seeds" in report_on(save_sweep(tmp_path, sweep_of(), [0]))


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (None, "cannot read"),
        (b'{"seeds": ', "is not JSON, or is incomplete"),
        (b"SQLite format 3\0\xff", "is not JSON, or is incomplete"),
        (b"[]", "is not the result of a sweep"),
        (b'{"seeds": 1}', "from another version"),
    ],
)
def test_other_files_are_refused(content: bytes | None, reason: str, tmp_path: Path) -> None:
    if content is not None:
        (tmp_path / "file").write_bytes(content)
    for path, expected in ((tmp_path / "file", reason), (tmp_path, "pass a directory that")):
        with pytest.raises(ReportError, match=expected):
            report_on(path)


def test_forged_sweep_controls_neither_terminal_nor_shell(tmp_path: Path) -> None:
    assert "\x1b" not in report_on(save_sweep(tmp_path, sweep_of(result(1, "\x1bc")), [1]))
    with pytest.raises(ReportError, match="is damaged"):
        report_on(save_sweep(tmp_path, sweep_of(result(1, token=f"{TOKEN}&calc")), [1]))
