"""The release check: resumption, the identity of the code, scheduling, criteria and the plan."""

import json
import os
import re
import shutil
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import click
import psutil
import pytest

from netsim.__main__ import cli as netsim_commands
from netsim.runner.sweep import parse_seeds
from netsim.scenario.sources import list_builtin_scenarios
from node.errors import OperatorError
from node.system import count_cores
from tests.node.processes import ROOT, wait_until
from tests.planted.__main__ import check_bugs
from tests.planted.bugs import BUGS
from tests.release import plan
from tests.release.__main__ import check_release, parse_arguments
from tests.release.report import BEGIN_MARKER, END_MARKER, RESULTS_PAGE, read_rows
from tests.release.runner import (
    ALL_CODE,
    CriterionError,
    Job,
    Result,
    ResultStore,
    Step,
    fill_in_seeds,
    git,
    new_seed,
    run_jobs,
)
from tests.stress.__main__ import stress

pytestmark = [pytest.mark.process, pytest.mark.posix("the release check needs Git and a shell")]


def commit(root: Path) -> str:
    git(root, "add", ".")
    identity = ("-c", "user.name=Test", "-c", "user.email=test@example.org")
    git(root, *identity, "commit", "--no-gpg-sign", "--no-verify", "-m", "test")
    return git(root, "rev-parse", "--short=10", "HEAD").strip()


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """A repository with a results page and one source file."""
    root = tmp_path / "repository"
    (root / RESULTS_PAGE).parent.mkdir(parents=True)
    (root / RESULTS_PAGE).write_text(f"before\n{BEGIN_MARKER}old results\n{END_MARKER}after\n")
    (root / "code.py").write_text("1")
    git(root, "init")
    commit(root)
    return root


def shell(name: str, script: str = "", **options: bool) -> Job:
    """Return a job that adds its name to the list of `started` jobs, and then runs the script."""
    return Job(name, ("sh", "-c", f"echo {name} | tee -a ../started; {script}"), {}, **options)


def started(root: Path) -> list[str]:
    return (root.parent / "started").read_text().split()


def step_of(*jobs: Job, name: str = "suite") -> Step:
    return Step(name, "Title", jobs, plan.last_lines)


def check(root: Path, steps: Sequence[Step], *arguments: str) -> int:
    options = parse_arguments(["--directory", str(root.parent / "results"), *arguments])
    return check_release(root, steps, options)


def test_results_survive_a_commit_of_markdown_but_not_a_commit_of_code(root: Path) -> None:
    steps = [step_of(shell("a", "echo 7 things"))]
    tested = git(root, "rev-parse", "--short=10", "HEAD").strip()
    assert check(root, steps) == 0
    commit(root)  # This commits the table.
    assert check(root, steps) == 0
    assert started(root) == ["a"]
    page = (root / RESULTS_PAGE).read_text()
    assert re.match(r"before\n.*\n\n1 of 1 steps have passed. The finished steps took 0 h", page)
    assert re.search(rf"\| suite \| Title \| {tested} <!--.*--> \| \d{{4}}-\d\d-\d\d \|", page)
    assert page.endswith(f"| 0 | passed | 7 things |\n\n{END_MARKER}after\n")
    (root / "code.py").write_text("2")
    commit(root)
    assert check(root, steps) == 0
    assert started(root) == ["a", "a"]


def test_each_row_keeps_its_commit_until_its_step_has_finished_on_other_code(root: Path) -> None:
    steps = [
        step_of(shell("a"), name="first"),
        step_of(shell("b", "grep 1 code.py"), name="second"),
    ]

    def rows() -> list[tuple[str, str]]:
        return [(row.commit, row.status) for row in read_rows(root).values()]

    old = git(root, "rev-parse", "--short=10", "HEAD").strip()
    assert check(root, steps) == 0
    (root / "code.py").write_text("2")
    new = commit(root)
    assert check(root, steps, "--only", "first") == 0
    assert rows() == [(new, "passed"), (old, "passed")]
    assert check(root, steps, "--seconds", "0") == 3  # The old row does not pass the new code.
    assert check(root, steps) == 1
    assert rows() == [(new, "passed"), (new, "failed")]


def test_another_clone_repeats_only_the_steps_that_have_not_passed(root: Path) -> None:
    steps = [step_of(shell("a"), name="first"), step_of(shell("b", "exit 1"), name="second")]
    assert check(root, steps) == 1
    commit(root)
    shutil.rmtree(root.parent / "results")
    git(root.parent, "clone", root.name, "clone")
    assert check(root.parent / "clone", steps) == 1
    assert started(root) == ["a", "b", "b"]


def test_other_code_gets_other_seeds_and_a_clone_gets_the_same(root: Path) -> None:
    steps = [step_of(shell("a", f"echo {new_seed()}..{new_seed(99)} > ../seeds; exit 1"))]

    def seeds_in(repository: Path) -> set[int]:
        assert check(repository, steps) == 1
        shutil.rmtree(root.parent / "results")
        return set(parse_seeds((root.parent / "seeds").read_text().strip()))

    first = seeds_in(root)
    assert len(first) == 100
    commit(root)  # This commits the table.
    git(root.parent, "clone", root.name, "clone")
    assert seeds_in(root.parent / "clone") == first
    (root / "code.py").write_text("2")
    commit(root)
    assert not seeds_in(root) & first


def test_time_of_a_step_counts_every_run_of_a_job_and_only_the_cores_that_it_used(
    root: Path,
) -> None:
    pieces, light = shell("a", saves_progress=True), shell("b", is_exclusive=False)
    step = step_of(pieces, light)
    store = ResultStore(root, root.parent / "results", [step])
    store.log_path(step, pieces).parent.mkdir(parents=True)
    store.log_path(step, light).write_text("done")
    store.write(step, light, 0, 60 * count_cores())
    store.add_seconds(step, pieces, 3_600)
    assert check(root, [step]) == 0
    assert "took 1 h 1 min." in (root / RESULTS_PAGE).read_text()


def test_netsim_step_starts_again_for_other_product_code_or_commands_but_not_for_other_tests(
    root: Path,
) -> None:
    def count_runs_after_change(path: str, script: str = "") -> int:
        (root / path).parent.mkdir(exist_ok=True)
        (root / path).write_text("changed")
        commit(root)
        assert (
            check(root, [plan.netsim_step("seeds", "Title", [shell("a", script)], plan.last_lines)])
            == 0
        )
        return len(started(root))

    assert count_runs_after_change("tests/test_first.py") == 1
    assert count_runs_after_change("tests/test_second.py") == 1
    assert count_runs_after_change("node/code.py") == 2
    assert count_runs_after_change("tests/plan.py", "echo more seeds") == 3


@pytest.mark.parametrize("name", ["code.py", "untracked.py"])
def test_uncommitted_code_is_refused_unless_no_report_is_written(root: Path, name: str) -> None:
    (root / name).write_text("2")
    with pytest.raises(OperatorError, match=name):
        check(root, [step_of(shell("a"))])
    assert check(root, [step_of(shell("a"))], "--no-report") == 0
    assert "old results" in (root / RESULTS_PAGE).read_text()


def test_job_does_not_count_if_the_code_changed_while_it_ran(root: Path) -> None:
    step = step_of(shell("a", "echo 2 > code.py"))
    with pytest.raises(OperatorError, match=r"code changed during the check \(code.py\)"):
        check(root, [step])
    git(root, "checkout", "code.py")
    assert ResultStore(root, root.parent / "results", [step]).read(step) == {}


def test_failed_job_is_never_retried_and_skips_only_exclusive_jobs_of_its_step(root: Path) -> None:
    jobs = shell("a", "exit 3"), shell("b"), shell("c", is_exclusive=False)
    steps = [step_of(*jobs), step_of(shell("d"), name="other")]
    assert [check(root, steps), check(root, steps)] == [1, 1]
    assert started(root) == ["a", "c", "d"]
    assert "| failed | failed jobs: a |" in (root / RESULTS_PAGE).read_text()


def test_step_fails_if_its_commands_succeed_but_miss_the_criterion(root: Path) -> None:
    job = shell("a", "echo round 1: bets 5, kill 999")
    assert check(root, [Step("kills", "Title", [job], plan.summarize_kills)]) == 1
    assert "| failed | 999 kills, but 1,000 are required |" in (root / RESULTS_PAGE).read_text()


def test_command_that_saves_its_progress_runs_until_it_has_finished(root: Path) -> None:
    script = "test -e {directory}/progress || { touch {directory}/progress; exit 3; }"
    assert check(root, [step_of(shell("a", script, saves_progress=True), shell("b"))]) == 0
    assert started(root) == ["a", "a", "b"]


def test_options_limit_the_jobs_and_the_report_shows_the_rest_as_unfinished(root: Path) -> None:
    steps = [step_of(shell("a"), name="first"), step_of(shell("b"), name="second")]
    assert check(root, steps, "--only", "second") == 0
    assert check(root, steps, "--seconds", "0") == 3
    assert started(root) == ["b"]
    assert (
        "| first | Title |  |  |  | unfinished | 0 of 1 jobs done |"
        in (root / RESULTS_PAGE).read_text()
    )
    with pytest.raises(OperatorError, match="no step 'third'; choose from first, second"):
        check(root, steps, "--only", "third")


def test_missing_program_is_reported_before_any_job_runs(root: Path) -> None:
    last = Step("last", "Title", [shell("b")], plan.last_lines, ["no-such-program"])
    with pytest.raises(OperatorError, match="step last needs no-such-program"):
        check(root, [step_of(shell("a")), last])
    assert not (root.parent / "started").exists()


def test_jobs_share_the_cores_and_an_exclusive_job_waits_for_them(root: Path) -> None:
    # The first two jobs meet at a named pipe, so they end only if they run at the same time.
    step = step_of(
        shell("a", "echo > ../pipe", is_exclusive=False),
        shell("b", "cat ../pipe", is_exclusive=False),
        shell("c", "ls {directory}/a.json {directory}/b.json"),
    )
    os.mkfifo(root.parent / "pipe")  # type: ignore[attr-defined, unused-ignore]
    store = ResultStore(root, root.parent / "results", [step])
    run_jobs(store, [step], 2, 60)
    assert [result.code for result in store.read(step).values()] == [0, 0, 0]


def test_interruption_ends_all_processes_of_a_job_and_keeps_earlier_results(root: Path) -> None:
    # Job c interrupts the check once job b has a child process.
    waiter = shell("b", "sleep 600 & echo $! > ../pid; wait", is_exclusive=False)
    script = "until test -s ../pid; do :; done; kill -INT $PPID; exec sleep 600"
    step = step_of(shell("a"), waiter, shell("c", script, is_exclusive=False))
    store = ResultStore(root, root.parent / "results", [step])
    run_jobs(store, [step], 2, 60)
    assert list(store.read(step)) == ["a"]
    wait_until(lambda: has_ended(int((root.parent / "pid").read_text())))


def has_ended(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


# Criteria.


def result_of(output: str, seconds: float = 1) -> Result:
    return Result(0, seconds, "2026-01-01", "a machine", f"$ command\n{output}\n")


def sweep_result(
    name: str, seeds: int, rolls: Sequence[int] = (0,) * 36, unknown: int = 0
) -> Result:
    counts = {"seeds": seeds, "ok": seeds - unknown, "unknown": unknown}
    return result_of(json.dumps({"name": name, **counts, "dice_sums": {"all": {"rolls": rolls}}}))


def speed_results(delays: float, **costs: float) -> list[Result]:
    bets = json.dumps({**plan.BET_COSTS_MAX, **costs}, indent=2)
    return [result_of(bets), result_of(json.dumps({"tables": [{"tap_to_dice": {"max": delays}}]}))]


def crowd_result(kb: float, **losses: int) -> Result:
    counts = dict.fromkeys(plan.CROWD_LOSSES, 0) | losses
    return result_of(json.dumps({"phase": "play", "kb_per_phone_and_roll": kb, **counts}))


SLIGHTLY_BIASED = (150, *[100] * 35)
"""Counts of the 36 outcomes whose bias is significant only in several sweeps together."""


@pytest.mark.parametrize(
    ("summarize", "results", "reason"),
    [
        (partial(plan.summarize_seeds, 3_000), [sweep_result("swarm", 10_000, unknown=7_001)],
         "2,999 conclusive seeds, but 3,000"),
        (partial(plan.summarize_seeds, 1), [sweep_result("swarm", 2_000, SLIGHTLY_BIASED)] * 5,
         "swarm: unfair"),
        (plan.summarize_make_test, [result_of("9 passed", 300)], "took 5:00, not under 5 minutes"),
        (plan.summarize_planted_bugs, [result_of("2 of 2 planted bugs found")], "2 planted bugs"),
        (plan.summarize_speed, speed_results(5.1), "5.1 delays"),
        (plan.summarize_speed, speed_results(5, commits_per_op=13.1), "13.1 commits_per_op"),
        (plan.summarize_crowds, [crowd_result(50), crowd_result(50.1)], "50.1 kB"),
        (plan.summarize_crowds, [crowd_result(50), crowd_result(9, taps_lost=1)], "1 taps_lost"),
        (plan.summarize_fuzzing, [result_of("fuzzed 9 targets for 479 of 480 s")], "479 sec"),
        (plan.summarize_kills, [result_of("done")], "did not print its counts"),
    ],
)  # fmt: skip
def test_results_just_short_of_a_criterion_do_not_pass(
    summarize: Callable[[Sequence[Result]], str], results: Sequence[Result], reason: str
) -> None:
    with pytest.raises(CriterionError, match=reason):
        summarize(results)


# The plan.


def test_plan_runs_every_builtin_scenario_and_enough_distinct_seeds() -> None:
    seeds: dict[str, list[int]] = {}
    for job in (job for step in plan.STEPS for job in step.jobs):
        match job.command:
            case [_, _, "netsim", "run" | "sweep", scenario, _, text, *_]:
                seeds.setdefault(scenario, []).extend(parse_seeds(fill_in_seeds(text, "ffff")))
            case _:
                pass
    assert {min(numbers) for numbers in seeds.values()} == {0xFFFF}
    assert seeds.keys() == set(list_builtin_scenarios())
    assert all(len(set(numbers)) == len(numbers) for numbers in seeds.values())
    assert len(seeds["party-swarm"]) >= plan.PARTY_SEEDS_MIN
    assert len(seeds["omission"]) >= plan.OMISSION_SEEDS_MIN
    assert sum(len(seeds[name]) for name in plan.MIXED_SWEEPS) >= plan.MIXED_SEEDS_MIN
    assert sum(len(seeds[name]) for name in plan.OTHER_SWEEPS) >= plan.OTHER_SEEDS_MIN


def test_plan_has_valid_arguments_and_runs_every_stress_test_and_planted_bug() -> None:
    programs: dict[tuple[str, ...], click.Command] = {
        plan.NETSIM: netsim_commands,
        plan.STRESS: stress,
        plan.PLANTED: check_bugs,
    }
    commands, bugs = set[click.Command](), set[str]()
    for job in (job for step in plan.STEPS for job in step.jobs):
        if (command := programs.get(tuple(job.command[:3]))) is None:
            continue
        arguments = [fill_in_seeds(part, "f" * 12) for part in job.command[3:]]
        if isinstance(command, click.Group):
            command = command.commands[arguments.pop(0)]
        context = command.make_context(command.name, arguments)
        commands.add(command)
        bugs.update(context.params["names"] if command is check_bugs else ())
    assert commands >= {*stress.commands.values()}
    assert bugs == {bug.name for bug in BUGS}


def test_plan_runs_every_benchmark_that_has_a_target() -> None:
    with_targets = {
        f"bench.{path.stem}"
        for path in (ROOT / "bench").glob("*.py")
        if path.stem != "targets" and "exit_if_missed(" in path.read_text("utf-8")
    }
    arguments = {word for step in plan.STEPS for job in step.jobs for word in job.command}
    assert "bench.runtime" in with_targets
    assert with_targets <= arguments


def test_step_that_runs_a_package_of_tests_starts_again_when_that_package_changes() -> None:
    for step in plan.STEPS:
        modules = {job.command[2] for job in step.jobs if tuple(job.command[:2]) == plan.MODULE}
        packages = {name.replace(".", "/") for name in modules if name.startswith("tests.")}
        assert step.inputs == ALL_CODE or packages <= {*step.inputs}, step.name


def test_standalone_step_uses_the_python_of_the_release_workflow() -> None:
    workflow = (ROOT / ".github/workflows/release.yml").read_text("utf-8")
    (version,) = re.findall(r'python-version: "(.+?)"', workflow)
    (step,) = (step for step in plan.STEPS if step.name == "standalone")
    for job in step.jobs:
        assert set(re.findall(r"python([\d.]+)", " ".join(job.command))) == {version}, job.name


def test_results_page_has_a_place_for_the_results() -> None:
    page = (ROOT / RESULTS_PAGE).read_text("utf-8")
    assert page.index(BEGIN_MARKER) < page.index(END_MARKER)


def test_report_counts_the_tests_that_were_skipped_under_wine() -> None:
    suite = "7 passed, 2 skipped in 9s\nWindows CPython under Wine: 7 passed, 0 failed, 2 skipped\n"
    results = [Result(0, 1, "", "", output) for output in (suite, "4 passed in 9s\n")]
    summary = plan.summarize_windows(results)
    assert summary == "under Wine: 7 passed, 2 skipped; mixed table: 4 passed, 0 skipped"
