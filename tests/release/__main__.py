"""The command line of `make release-check` and `make sweep`."""

import argparse
import math
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from node.errors import DirectoryInUseError, OperatorError
from node.storage.files import lock_data_dir
from node.system import count_cores
from tests.release.plan import STEPS
from tests.release.report import RESULTS_PAGE, format_total, judge, read_rows, write_rows
from tests.release.runner import (
    EXIT_UNFINISHED,
    ResultStore,
    Step,
    git,
    run_jobs,
    uncommitted_files,
)

ROOT = Path(__file__).parents[2]


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.release", description="See docs/testing.md."
    )
    parser.add_argument("--only", help="run only these steps, separated by commas")
    parser.add_argument("--seconds", type=float, default=math.inf,
                        help="start no job after this many seconds")  # fmt: skip
    parser.add_argument("--directory", type=Path, default=ROOT / "runs" / "release",
                        help="where to keep results and logs")  # fmt: skip
    parser.add_argument("--no-report", action="store_true",
                        help="allow uncommitted changes, and write no results page")  # fmt: skip
    return parser.parse_args(arguments)


def select_steps(steps: Sequence[Step], only: str | None) -> list[Step]:
    """Return the steps that are named in `only`, in its order, or else all steps."""
    by_name = {step.name: step for step in steps}
    names = dict.fromkeys(only.split(",") if only else by_name)
    for name in names:
        if name not in by_name:
            raise OperatorError(f"there is no step {name!r}; choose from {', '.join(by_name)}")
    return [by_name[name] for name in names]


def check_release(root: Path, steps: Sequence[Step], options: argparse.Namespace) -> int:
    """Run the pending jobs of the selected steps, and report the results.

    A step is left out if its row in the results page says that it has passed on the same code.

    Returns:
        0 if all selected steps have passed, 1 if one has failed, and otherwise `EXIT_UNFINISHED`.

    Raises:
        OperatorError: The check cannot start, or the code changed while it ran.
    """
    selected = select_steps(steps, options.only)
    if not options.no_report and (changed := uncommitted_files(root)):
        raise OperatorError(f"commit or remove these changes first: {', '.join(changed[:5])}")
    commit = git(root, "rev-parse", "--short=10", "HEAD").strip()
    store = ResultStore(root, options.directory, steps)
    recorded = read_rows(root)
    passed = {
        name: row
        for name, row in recorded.items()
        if row.status == "passed" and row.code_hash == store.hashes.get(name)
    }
    pending = [step for step in selected if step.name not in passed]
    for step in pending:
        for program in step.programs:
            if store.pending_jobs(step) and not shutil.which(program):
                raise OperatorError(f"step {step.name} needs {program}; put it on the PATH")
    try:
        lock = lock_data_dir(options.directory)
    except DirectoryInUseError:
        raise OperatorError(
            f"another check is using {options.directory}; wait until it ends"
        ) from None
    print(f"Results and logs are in {store.directory}", flush=True)
    with lock:
        run_jobs(store, pending, count_cores(), options.seconds)
    current = {step.name: passed.get(step.name) or judge(store, step, commit) for step in steps}
    for step in selected:
        print(f"{step.name:13} {current[step.name].status:11} {current[step.name].text}")
    print(format_total([current[step.name] for step in selected]))
    if not options.no_report:
        # The row of an earlier commit stays until its step has finished on this one.
        rows = [
            recorded.get(name, row) if row.status == "unfinished" else row
            for name, row in current.items()
        ]
        write_rows(root, steps, rows)
        print(f"Wrote the results to {RESULTS_PAGE}")
    statuses = {current[step.name].status for step in selected}
    if "failed" in statuses:
        return 1
    return EXIT_UNFINISHED if "unfinished" in statuses else 0


if __name__ == "__main__":
    try:
        sys.exit(check_release(ROOT, STEPS, parse_arguments(sys.argv[1:])))
    except OperatorError as error:
        print(f"Error: {error}", file=sys.stderr)
        sys.exit(2)
