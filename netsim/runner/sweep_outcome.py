"""Run a whole sweep for `netsim.sweep`: show its progress, save it, and sum it up."""

from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from netsim.model.interrupts import ResultInterrupt, ignore_repeats, restoring_handler
from netsim.runner.artifacts import try_save
from netsim.runner.dask_sweep import dask_engine
from netsim.runner.sweep import Sweep, local_engine, run_sweep, save_failed_runs, save_sweep
from netsim.runner.sweep_report import Summary, format_briefly
from netsim.scenario.schema import Scenario, Verdict
from netsim.tiers.outcome import Violation
from node.cli.progress import ProgressLine
from node.errors import OperatorError


class SweepOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a sweep.

    Attributes:
        verdict: "ok", "violated" or "unknown", for the sweep as a whole.
        verdicts: The verdict of each seed that was run.
        violations: The first violation of each violated seed, shortest run first.
        counters: The coverage counters, summed over all seeds.
        directory: Where the sweep was saved, or None.
        summary: The text that `netsim sweep` prints.
        details: The data that `netsim sweep --json` prints.
    """

    verdict: Verdict
    verdicts: Mapping[int, Verdict]
    violations: Mapping[int, Violation]
    counters: Mapping[str, int]
    directory: Path | None
    summary: str
    details: Mapping[str, Any]

    def assert_ok(self) -> None:
        """Raise `AssertionError` with the summary, unless the verdict is ok."""
        __tracebackhide__ = True  # pytest then shows the caller's line.
        if self.verdict != "ok":
            raise AssertionError(self.summary)


@restoring_handler()
def run_and_save(
    scenario: Scenario,
    seeds: Sequence[int],
    *,
    jobs: int,
    seconds: float | None,
    scheduler: str | None,
    runs: Path | None,
) -> SweepOutcome:
    """Implement `netsim.sweep`, which has checked the arguments.

    Raises:
        ResultInterrupt: After Ctrl-C. It has the saved outcome of the seeds that had ended.
        OperatorError, OSError: The engine has failed before any seed had a result.
    """
    sweep, is_stopped = Sweep(scenario, len(seeds)), False
    with _SweepProgress(sweep) as progress:
        threads = dask_engine(scheduler, progress.warn) if scheduler else local_engine(jobs)
        try:
            with threads as engine:
                run_sweep(sweep, seeds, engine, seconds, progress.update)
        except KeyboardInterrupt:
            is_stopped = True
        except (OperatorError, OSError) as error:
            if not sweep.results:
                raise
            progress.warn(f"Error: {error}")
        ignore_repeats()
    directory = try_save(partial(save_sweep, runs, sweep, seeds)) if runs else None
    outcome = _sum_up(sweep, directory)
    if directory:
        try:
            try_save(partial(save_failed_runs, directory, sweep))
        except KeyboardInterrupt:
            is_stopped = True
    if is_stopped:
        raise ResultInterrupt(f"interrupted\n{outcome.summary}", outcome)
    return outcome


def _sum_up(sweep: Sweep, directory: Path | None) -> SweepOutcome:
    details = {**sweep.to_dict(), "run": str(directory or "")}
    return SweepOutcome(
        verdict=details["verdict"],
        verdicts={seed: result["verdict"] for seed, result in sorted(sweep.results.items())},
        violations={
            result["seed"]: Violation(**result["violations"][0])
            for result in sweep.results_with_verdict("violated")
        },
        counters=details["counters"],
        directory=directory,
        summary=format_briefly(msgspec.convert(details, Summary), directory),
        details=details,
    )


class _SweepProgress(ProgressLine):
    """Terminal progress line of a sweep. Violations are printed above it as they occur."""

    def __init__(self, results: Sweep) -> None:
        super().__init__()
        self._results = results
        # Running totals, because summing a long sweep for every redraw would slow it down.
        self._violated = 0
        self._sim_seconds = 0.0

    def update(self, new_results: list[dict[str, Any]]) -> None:
        """Print each new seed's first violation, and redraw the line."""
        for result in new_results:
            self._sim_seconds += result["sim_seconds"]
            if self.is_shown and result["violations"]:
                self._violated += 1
                self.warn(f"seed {result['seed']}: {result['violations'][0]['text']}")
        done, planned = len(self._results.results), self._results.planned
        seconds, left = self.seconds, self.time_left(done, planned)
        self.draw(
            f"{done:,} of {planned:,} seeds, {self._violated} violated, {done / seconds:.2f} "
            f"seeds/s, {self._sim_seconds / seconds:.1f} simulated s/s, {left}"
        )
