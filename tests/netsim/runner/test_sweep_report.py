"""The report of a sweep: its groups, its commands, and its page."""

import json
import math
import os
import re
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest
from click.testing import CliRunner

from netsim import report
from netsim.checkers.house_edge import table_sums
from netsim.checkers.rules import RULES
from netsim.cli import EXIT_USAGE, cli
from netsim.runner import artifacts
from netsim.runner.report import ReportError, sweep_text
from netsim.runner.sweep import LISTED_MAX, Sweep, save_sweep, worker_failure_result
from netsim.runner.sweep_report import Summary, format_briefly
from netsim.scenario.counters import COUNTERS
from netsim.scenario.parse import parse_scenario
from netsim.scenario.reachable import reachable_counters
from netsim.scenario.sources import list_builtin_scenarios, load_scenario
from node.errors import OperatorError

TOKEN = "netsim1:a.0:1:-:3.11:00"
SCENARIO = """
name = "crashes"
duration = "4s"
nodes.count = 4
workload.think = "200ms"
fault = [{kind = "crash", at = "2s", every = "500ms", for = "200ms"}]
"""
BUG = """
from msgspec.structs import replace
from dataclasses import dataclass
from node.replica.replica import Replica

def patch(patcher):
    init = Replica.__init__
    def init_without_last_final(self, setup, recovered, *rest):
        init(self, setup, replace(recovered, finals=recovered.finals[:-1]), *rest)
    patcher.patch(Replica, "__init__", init_without_last_final)
"""


def report_on(directory: Path) -> str:
    report(directory)
    return sweep_text(directory)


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
    full = shell('netsim report "my runs/sweep-crashes-1-2"', tmp_path)
    assert full.stdout.startswith(sweep.stdout.partition("Coverage:")[0])
    (text, command), _ = re.findall(r"seed \d at \d+ ms: (.*)\n +(.*)", full.stdout)
    assert "netsim1" not in command
    replay = shell(command, tmp_path)
    assert (replay.returncode, replay.stderr) == (1, "")
    assert text in replay.stdout.splitlines()[1]
    without_plugin = shell(command.partition(" --plugin")[0], tmp_path)
    assert "needs the plug-in bug.py" in without_plugin.stderr

    page = tmp_path / full.stdout.splitlines()[-1]
    (link,) = re.findall(r'href="([^"]+)"', page.read_text("utf-8"))
    assert text in (page.parent / link).read_text("utf-8")

    # A seed whose worker died has no token.
    path = tmp_path / "my runs/sweep-crashes-1-2/result.json"
    path.write_text(re.sub(r'"netsim1:[^"]*"', '""', path.read_text("utf-8")))
    command = re.findall(r"netsim run .*", report_on(path.parent))[0]
    assert text in shell(command, tmp_path).stdout


def result(seed: int, rule: str = "", **fields: Any) -> dict[str, Any]:
    return {
        **worker_failure_result(seed, rule, f"{rule} failed"),
        "token": TOKEN,
        "digest": "00",
        **fields,
    }


def sweep_of(*results: dict[str, Any]) -> Sweep:
    sweep = Sweep(parse_scenario(f'expect.counters = ["crashes", "rolls"]{SCENARIO}'), 1_000)
    for each in results:
        sweep.add_result(each["seed"], each, is_rerun=False)
    return sweep


def test_report_groups_the_seeds_and_lists_what_none_reached(tmp_path: Path) -> None:
    unknown: dict[str, Any] = {"verdict": "unknown", "violations": [], "counters": {"rolls": 1}}
    passed: dict[str, Any] = unknown | {"verdict": "ok", "counters": {"own": 0}}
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
    assert re.search(
        r"2 seeds, such as seed 51: 1 rolls of 3\n +netsim replay .* --seed 51\n", text
    )
    assert "1 seed, such as seed 52: counter crashes" in text
    assert "did not happen:\n  2 seeds, such as seed 53: a crash on node 1" in text
    assert text.splitlines()[2].startswith("  core tier: ")
    assert text.splitlines()[4].startswith("L, violated")
    unreached = set(re.findall(r"\w+", text.partition("never reached: ")[2]))
    assert unreached & {"own", "crashes", "rolls", "forks", "guests", "pauses"} == {
        "own",
        "crashes",
    }
    assert len(json.loads((directory / "result.json").read_bytes())["failures"]) == LISTED_MAX + 1

    page = (directory / "report.html").read_text("utf-8")
    rows = re.findall(r">(\d+)<td>(\w+)<td>(.*)", page)
    assert (len(rows), rows[0], rows[-1]) == (
        55,
        ("0", "violated", "L failed"),
        ("54", "passed", ""),
    )
    assert rows[52] == ("52", "inconclusive", "2 rolls of 3; counter crashes")
    save_sweep(tmp_path, sweep_of(), range(1_000))
    assert not (directory / "report.html").exists()


PASSED: dict[str, Any] = {"verdict": "ok", "violations": [], "counters": dict.fromkeys(COUNTERS, 1)}


@pytest.mark.parametrize(
    ("lacking", "verdict"),
    [(0, "ok"), (499, "ok, but 499 of 1,000 seeds were inconclusive"), (500, "unknown")],
)
def test_sweep_is_ok_only_if_most_seeds_are(lacking: int, verdict: str, tmp_path: Path) -> None:
    unknown = PASSED | {"verdict": "unknown", "missing": ["fault 1"]}
    sweep = sweep_of(*(result(n, **(unknown if n < lacking else PASSED)) for n in range(1_000)))
    assert report_on(save_sweep(tmp_path, sweep, [0])).startswith(f"crashes: {verdict}\n")


@pytest.mark.parametrize("rules", [0, 1, 2, 30])
def test_summary_fits_on_one_screen(rules: int) -> None:
    texts = [f"fault {letter} ({'long ' * 60})" for letter in "abcdefghijklmnopqrstuvwxyz"]
    unknown = PASSED | {"verdict": "unknown", "missing": texts, "digest": "00"}
    sweep = sweep_of(
        *(result(seed, f"rule-{seed // 5} {'word ' * 80}") for seed in range(5 * rules)),
        *(result(seed, **PASSED, skipped=texts) for seed in range(200, 300)),
        result(300, **unknown),
    )
    text = format_briefly(msgspec.convert(sweep.to_dict(), Summary), Path("runs", "sweep-0-999"))
    assert sum(math.ceil(len(line) / 80) or 1 for line in text.splitlines()) < 24
    assert ("rule-0" in text, "more finding" in text) == (rules > 0, rules > 1)
    assert "netsim replay" in text
    assert "netsim report runs" in text


@pytest.mark.parametrize(("uses", "verdict"), [(0, "unknown"), (1, "ok")])
def test_sweep_needs_one_seed_that_uses_a_drawn_strategy(uses: int, verdict: str) -> None:
    sweep = sweep_of(*(result(seed, **PASSED) for seed in range(1_000)))
    sweep.results[7]["counters"] = {"strategy mine": uses}
    assert sweep.verdict == verdict


@pytest.mark.parametrize(("each", "is_shown"), [(4, False), (5, True)])
def test_dice_test_is_shown_only_with_enough_rolls(
    each: int, is_shown: bool, tmp_path: Path
) -> None:
    dice = table_sums((), [each] * 36, {"field": [3, 30, 0, 1]})
    text = report_on(save_sweep(tmp_path, sweep_of(result(1, dice=dice, **PASSED)), [1]))
    assert ("chi-square" in text, "field" in text) == (is_shown, False)


def test_builtin_scenarios_can_reach_the_counters_that_they_expect() -> None:
    for name in list_builtin_scenarios():
        scenario = load_scenario(name)
        assert set(scenario.expect.counters) <= reachable_counters(scenario) <= set(COUNTERS), name


@pytest.mark.parametrize("command", ["replay", "shrink"])
def test_seed_that_a_saved_sweep_lacks_is_refused(command: str, tmp_path: Path) -> None:
    directory = save_sweep(tmp_path, sweep_of(result(1, "died", token="")), [1])
    for arguments, reason in (
        ([directory], "choose one of its seeds with --seed"),
        ([directory, "--seed=1"], "no finished run of seed 1"),
        ([directory, "--seed=2"], "no finished run of seed 2"),
        ([tmp_path], "does not contain a saved run or sweep"),
        ([tmp_path, "--seed=1"], "does not contain a saved sweep"),
    ):
        refusal = CliRunner().invoke(cli, [command, *map(str, arguments)])
        assert (refusal.exit_code, reason in refusal.stderr) == (EXIT_USAGE, True)
    assert list(tmp_path.iterdir()) == [directory]


def test_sweep_that_was_stopped_before_its_first_result_has_a_report(tmp_path: Path) -> None:
    assert "stopped after 0 of 1,000 seeds" in report_on(save_sweep(tmp_path, sweep_of(), [0]))


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (None, "a saved run or sweep"),
        (b'{"seeds": ', "a saved run or sweep"),
        (b"SQLite format 3\0\xff", "a saved run or sweep"),
        (b"[]", "a saved run or sweep"),
        (b'{"seeds": 1}', "a saved sweep"),
    ],
)
def test_other_files_are_refused(content: bytes | None, reason: str, tmp_path: Path) -> None:
    if content is not None:
        (tmp_path / "result.json").write_bytes(content)
    with pytest.raises(ReportError, match=f"does not contain {reason}"):
        report_on(tmp_path)


def test_forged_sweep_controls_neither_terminal_nor_browser_nor_shell(tmp_path: Path) -> None:
    directory = save_sweep(tmp_path, sweep_of(result(1, "\x1bc<img>", counters={"<img>": 1})), [1])
    assert "\x1b" not in report_on(directory)
    assert "<img>" not in (directory / "report.html").read_text("utf-8")
    with pytest.raises(ReportError, match="does not contain a saved sweep"):
        report_on(save_sweep(tmp_path, sweep_of(result(1, token=f"{TOKEN}&calc")), [1]))


def test_forged_database_cannot_stall_the_report(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(artifacts, "QUERY_STEPS_MAX", 10_000)
    directory = save_sweep(tmp_path, sweep_of(), [1])
    with closing(sqlite3.connect(directory / "results.sqlite")) as db:
        db.executescript(
            "DROP TABLE seed; CREATE VIEW seed AS WITH RECURSIVE endless(seed, verdict, text) AS"
            " (SELECT 1, 'ok', '' UNION ALL SELECT * FROM endless) SELECT * FROM endless"
        )
    with pytest.raises(OperatorError, match="interrupted"):
        report_on(directory)
