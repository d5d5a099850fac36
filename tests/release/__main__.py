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
from tests.release.report import GUIDE, format_report, judge, write_report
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
    parser = argparse.ArgumentParser(prog="python -m tests.release", description=f"See {GUIDE}.")
    parser.add_argument("--only", help="run only these steps, separated by commas")
    parser.add_argument("--seconds", type=float, default=math.inf,
                        help="start no job after this many seconds")  # fmt: skip
    parser.add_argument("--directory", type=Path, default=ROOT / "runs" / "release",
                        help="where to keep results and logs")  # fmt: skip
    parser.add_argument("--no-report", action="store_true",
                        help=f"allow uncommitted changes, and do not write {GUIDE}")  # fmt: skip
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
    for step in selected:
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
        run_jobs(store, selected, count_cores(), options.seconds)
    statuses = set()
    for step in selected:
        status, text = judge(store, step)
        statuses.add(status)
        print(f"{step.name:13} {status:11} {text}")
    if not options.no_report and any(map(store.read, steps)):
        write_report(root, format_report(store, steps, commit))
        print(f"Wrote the results to {GUIDE}")
    if "failed" in statuses:
        return 1
    return EXIT_UNFINISHED if "unfinished" in statuses else 0


if __name__ == "__main__":
    try:
        sys.exit(check_release(ROOT, STEPS, parse_arguments(sys.argv[1:])))
    except OperatorError as error:
        print(f"Error: {error}", file=sys.stderr)
        sys.exit(2)
