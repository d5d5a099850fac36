"""The command line of `make mutants`."""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from tests.mutation.plugin import EXIT_FAILED, EXIT_UNFINISHED, Results
from tests.mutation.targets import AREAS, FILTERS, REASONS, ROOT, instrument_module

PYTEST = (
    sys.executable, "-m", "pytest", "-q", "--tb=short", "-m", "not browser and not namespace",
    "-p", "tests.mutation.plugin", "-p", "no:xdist", "-p", "no:cacheprovider",
    # `fork` warns about trio's idle threads. The child starts its own.
    "-W", "ignore:This process:DeprecationWarning",
)  # fmt: skip
"""The command of a worker."""


def _parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.mutation",
        description="Disable one check at a time, and expect a test to fail.",
        epilog=f"The exit code is {EXIT_FAILED} if a mutant survives or a test fails on the intact "
        f"code, and {EXIT_UNFINISHED} if the time ran out.",
    )
    parser.add_argument("--seconds", type=int, default=3_600, help="time budget")
    parser.add_argument("--jobs", type=int, default=os.process_cpu_count(), help="worker processes")
    parser.add_argument(
        "--results", type=Path, default=ROOT / "runs" / "mutants.jsonl",
        help="file from which the next run resumes; delete it after you change the product code",
    )  # fmt: skip
    parser.add_argument(
        "only", nargs="*", help=f"modules or directories to mutate, or areas: {', '.join(AREAS)}"
    )
    options = parser.parse_args(arguments)
    if sys.platform == "win32":
        parser.error("mutation testing needs a POSIX system, because it forks")
    for name in options.only:
        if name not in AREAS and not any(path.startswith(name) for path in FILTERS):
            parser.error(f"{name} is not an area or a module in tests/mutation/targets.py")
    return options


def _run_workers(tests: Sequence[str], jobs: int, options: dict[str, object]) -> set[int]:
    """Divide the test files among pytest processes, and return their exit codes."""
    with tempfile.TemporaryDirectory(prefix="mutants-") as directory:
        file = Path(directory) / "options.json"
        file.write_text(json.dumps(options), "utf-8")
        environment = {**os.environ, "MUTANTS": str(file)}
        workers = [
            # Workers that clean up pytest's shared directory at once can fail each other.
            subprocess.Popen(
                [*PYTEST, f"--basetemp={directory}/{index}", *tests[index::jobs]],
                cwd=ROOT,
                env=environment,
            )
            for index in range(min(jobs, len(tests)))
        ]
        return {worker.wait() for worker in workers}


def main(arguments: Sequence[str] | None = None) -> int:
    """Run mutation testing. Return 0 if every selected mutant is killed or has a reason."""
    options = _parse(arguments)
    checks = {path: instrument_module(path)[1] for path in FILTERS}
    selected: list[str] = []
    tests: dict[str, None] = {}
    for name, area in AREAS.items():
        for path in area.modules:
            if name in options.only or path.startswith(tuple(options.only) or ""):
                selected += checks[path]
                tests.update(dict.fromkeys(area.tests))
    all_checks = [check for names in checks.values() for check in names]
    mutants = [check for check in selected if check not in REASONS]
    results = Results(options.results.resolve(), all_checks)
    worker_options: dict[str, object] = {
        "results": str(options.results.resolve()),
        "checks": all_checks,
        "mutants": mutants,
        "deadline": time.monotonic() + options.seconds,
    }
    codes = _run_workers(list(tests), options.jobs, worker_options)
    results.refresh()
    alive = [check for check in mutants if check not in results.killers]
    is_unfinished = bool(alive) and EXIT_UNFINISHED in codes
    is_failed = bool(codes - {0, EXIT_UNFINISHED})
    tried = {check for _, check in results.survived}
    for check in () if is_unfinished else alive:
        print(f"{check}\n    no test {'kills this mutant' if check in tried else 'triggers it'}")
    print(
        f"{len(selected)} checks: {len(mutants) - len(alive)} killed, "
        f"{len(selected) - len(mutants)} exempt with a reason, "
        f"{len(alive)} {'not finished' if is_unfinished else 'survived'}"
        + ("; a test fails on the intact code" if is_failed else "")
    )
    if is_unfinished and not is_failed:
        return EXIT_UNFINISHED
    return EXIT_FAILED if alive or is_failed else 0


if __name__ == "__main__":
    sys.exit(main())
