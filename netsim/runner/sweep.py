"""Seed sweeps: run many seeds of one scenario on all cores, and aggregate the results.

Each worker process runs one seed at a time, so a crash or hang can be attributed to its seed. Each
worker has a different PYTHONHASHSEED, and one seed in twenty is repeated by a second worker. If the
two digests differ, the sweep fails just as for a violation.
"""

import json
import sqlite3
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from netsim.checkers.dice_fairness import chi_square, validate_dice
from netsim.checkers.house_edge import (
    ALL_TABLES,
    BETS,
    Sums,
    combine_sums,
    estimate_edge,
    validate_edges,
)
from netsim.runner.artifacts import DATABASE_FILE, RESULT_FILE, SCENARIO_FILE, clear_results
from netsim.runner.plugins import parse_with_sources, plugin_sources
from netsim.runner.simulate import simulate
from netsim.runner.workers import POLL_SECONDS, Responses, Worker, write_response
from netsim.scenario.plugin_file import PluginError
from netsim.scenario.schema import Scenario, format_scenario

RERUN_EVERY = 20
"""Seeds that are multiples of this number are run twice, in different processes."""
SEED_TIMEOUT_SECONDS = 300
"""A seed that runs longer than this counts as hung, which is a violation."""
_WORKER_CODE = "from netsim.runner.sweep import run_worker; run_worker()"
_SCHEMA = (
    "CREATE TABLE seed (seed INTEGER PRIMARY KEY, verdict TEXT, rule TEXT, text TEXT, digest TEXT,"
    " token TEXT, events INTEGER, sim_seconds REAL, wall_seconds REAL, rerun_digest TEXT)",
    "CREATE TABLE counter (name TEXT PRIMARY KEY, count INTEGER)",
)


OnResult = Callable[[int, dict[str, Any], bool], None]
"""Receives a seed, its result, and whether the run was a rerun."""


def run_seed(text: str, seed: int, plugins: Mapping[str, str]) -> dict[str, Any]:
    """Run one seed of a scenario given as TOML, and return the outcome as a dict.

    `plugins` holds the source code of each plug-in, by file name. Both the local engine and the
    Dask engine call this in their workers.
    """
    try:
        outcome, _ = simulate(parse_with_sources(text, plugins), seed)
    except PluginError as error:  # For example, this worker lacks a module that one imports.
        return worker_failure_result(seed, "plugin", f"plugin: in a worker, {error}")
    return outcome.to_dict()


def run_worker() -> None:
    """Main loop of a sweep worker, which prints one JSON result per seed.

    The first line of standard input is a JSON list of the scenario and its plug-ins. Each further
    line is a seed.
    """
    text, plugins = json.loads(sys.stdin.readline())
    for line in sys.stdin:
        write_response(json.dumps(run_seed(text, int(line), plugins)).encode())


@dataclass(slots=True)
class Sweep:
    """Accumulated results of a sweep. `planned` is the number of seeds that it should run."""

    scenario: Scenario
    planned: int
    started: float = field(default_factory=time.perf_counter)
    results: dict[int, dict[str, Any]] = field(default_factory=dict)
    rerun_digests: dict[int, str] = field(default_factory=dict)
    """Digest of the second run of each seed that was run twice."""

    def add_result(self, seed: int, result: dict[str, Any], *, is_rerun: bool) -> None:
        """Store a seed's result. If a rerun crashed or hung, it replaces the first result."""
        if is_rerun and result["digest"]:
            self.rerun_digests[seed] = result["digest"]
        else:
            self.results[seed] = result

    @property
    def mismatches(self) -> list[int]:
        """The seeds whose two runs produced different digests."""
        return [
            seed
            for seed, digest in self.rerun_digests.items()
            if self.results[seed]["digest"] != digest
        ]

    def results_with_verdict(self, verdict: str) -> list[dict[str, Any]]:
        """Return the results that have the given verdict, shortest run first."""
        matching = [result for result in self.results.values() if result["verdict"] == verdict]
        return sorted(matching, key=lambda result: (result["sim_seconds"], result["seed"]))

    @property
    def counters(self) -> dict[str, int]:
        """The coverage counters, summed over all seeds."""
        counters: dict[str, int] = {}
        for result in self.results.values():
            for name, count in result["counters"].items():
                counters[name] = counters.get(name, 0) + count
        return dict(sorted(counters.items()))

    @property
    def dice(self) -> Sums:
        """Roll counts and bet results per Byzantine strategy, summed over all seeds."""
        return combine_sums(result.get("dice", {}) for result in self.results.values())

    @property
    def dice_alarm(self) -> str:
        """Description of a statistically significant bias in rolls or bet results, or ""."""
        return find_dice_bias(self.dice)

    @property
    def verdict(self) -> str:
        """The verdict of the whole sweep: "ok", "violated" or "unknown".

        It is "violated" if a seed violated a rule, a rerun differed, or the dice were biased. It is
        "unknown" if the sweep is incomplete or lacks the coverage that the scenario expects.
        """
        if self.results_with_verdict("violated") or self.mismatches or self.dice_alarm:
            return "violated"
        counters, expect = self.counters, self.scenario.expect
        missing = [name for name in expect.counters if not counters.get(name)]
        has_no_bets = expect.bets > 0 and not counters.get("bets_settled")
        is_complete = len(self.results) == self.planned
        return "unknown" if missing or has_no_bets or not is_complete else "ok"

    def to_dict(self) -> dict[str, Any]:
        """Return a JSON-serializable summary of the sweep."""
        seconds = time.perf_counter() - self.started
        simulated = sum(result["sim_seconds"] for result in self.results.values())
        failures = [
            {
                "seed": result["seed"],
                "token": result["token"],
                "rule": result["violations"][0]["rule"],
                "text": result["violations"][0]["text"],
                "at_ms": result["violations"][0]["at_ms"],
            }
            for result in self.results_with_verdict("violated")
        ]
        return {
            "name": self.scenario.name,
            "verdict": self.verdict,
            "seeds": len(self.results),
            "ok": len(self.results_with_verdict("ok")),
            "violated": len(failures),
            "unknown": len(self.results_with_verdict("unknown")),
            "run_twice": len(self.rerun_digests),
            "mismatches": self.mismatches,
            "failures": failures,
            "events": sum(result["events"] for result in self.results.values()),
            "sim_seconds": round(simulated, 1),
            "wall_seconds": round(seconds, 1),
            "seeds_per_s": round(len(self.results) / max(seconds, 1e-6), 2),
            "sim_seconds_per_s": round(simulated / max(seconds, 1e-6), 1),
            "counters": self.counters,
            "dice": {name: _dice_to_dict(counts) for name, counts in sorted(self.dice.items())},
            "dice_alarm": self.dice_alarm,
            "dice_sums": self.dice,
        }


def find_dice_bias(dice: Sums) -> str:
    """Describe a statistically significant bias in rolls or bet results, or return ""."""
    for strategy, counts in dice.items():
        if text := validate_dice(counts["rolls"]):
            return text if strategy == ALL_TABLES else f"{text}, at tables with {strategy}"
    return validate_edges(dice)


def _dice_to_dict(counts: Mapping[str, Sequence[int]]) -> dict[str, Any]:
    bets = {name: estimate_edge(name, counts[name]) for name in BETS if name in counts}
    return {
        "rolls": sum(counts["rolls"]),
        "chi_square": round(chi_square(counts["rolls"]), 1),
        "bets": {
            name: {
                "rolls": estimate.rolls,
                "chips": estimate.chips,
                "expected": round(estimate.expected, 6),
                "observed": round(estimate.observed, 6),
                "sigmas": round(estimate.sigmas, 2),
            }
            for name, estimate in bets.items()
        },
    }


def needs_rerun(seed: int) -> bool:
    """Return True if the seed is run a second time to check determinism."""
    return seed % RERUN_EVERY == 0


def worker_failure_result(seed: int, rule: str, text: str) -> dict[str, Any]:
    """Return a substitute result for a seed whose worker crashed, hung or could not run it."""
    return {
        "seed": seed, "verdict": "violated", "digest": "", "token": "", "events": 0,
        "violations": [{"rule": rule, "text": text, "table": 0, "at_ms": 0}],
        "sim_seconds": 0.0, "wall_seconds": 0, "counters": {}, "missing": [],
    }  # fmt: skip


class _SeedWorker(Worker):
    """A worker process and the seed that it is currently running."""

    def __init__(self, number: int, request: bytes, responses: Responses[Self]) -> None:
        super().__init__(_WORKER_CODE, number, request, responses)
        self.seed: int | None = None
        self.is_rerun = False
        self.elapsed_seconds = 0.0

    def assign(self, seed: int, *, is_rerun: bool) -> None:
        """Send the worker a seed to run, and start timing it."""
        self.seed, self.is_rerun, self.elapsed_seconds = seed, is_rerun, 0.0
        self.send(b"%d" % seed)


class LocalEngine:
    """Runs the seeds of a sweep in worker processes on this machine."""

    def __init__(self, scenario: Scenario, jobs: int) -> None:
        """Prepare to run up to `jobs` seeds at a time."""
        self._request = json.dumps([format_scenario(scenario), plugin_sources(scenario)]).encode()
        self._jobs = jobs
        self._workers_started = 0
        self._workers: list[_SeedWorker] = []
        self._responses: Responses[_SeedWorker] = Responses()
        # Pending reruns: the seed, and the number of the worker that ran it first.
        self._reruns: deque[tuple[int, int]] = deque()

    def run(
        self,
        seeds: Iterable[int],
        on_result: OnResult,
        deadline: float | None = None,
        on_tick: Callable[[], None] = lambda: None,
    ) -> None:
        """Run the seeds, and report each result as it arrives.

        Args:
            seeds: The seeds to run.
            on_result: Called with the seed, its result, and True if the run was a rerun.
            deadline: No new seed starts after this `time.perf_counter` value.
            on_tick: Called at least once per second.
        """
        waiting = deque(seeds)
        try:
            # Even with one job, a second worker is needed for reruns.
            for _ in range(max(self._jobs, 2)):
                self._start_worker()
            while True:
                if deadline is not None and time.perf_counter() > deadline:
                    waiting.clear()
                self._assign_seeds(waiting)
                if not any(worker.seed is not None for worker in self._workers):
                    return
                self._collect(on_result)
                on_tick()
        finally:
            for worker in self._workers:
                worker.stop()

    def _start_worker(self) -> None:
        worker = _SeedWorker(self._workers_started, self._request, self._responses)
        self._workers_started += 1
        self._workers.append(worker)

    def _assign_seeds(self, waiting: deque[int]) -> None:
        for worker in self._workers:
            busy = sum(other.seed is not None for other in self._workers)
            if worker.seed is not None or busy >= self._jobs:
                continue
            rerun = next((other for other in self._reruns if other[1] != worker.number), None)
            if rerun is not None:
                self._reruns.remove(rerun)
                worker.assign(rerun[0], is_rerun=True)
            elif waiting:
                worker.assign(waiting.popleft(), is_rerun=False)

    def _collect(self, on_result: OnResult) -> None:
        started = time.perf_counter()
        lines = self._responses.receive()
        # If the wait took longer than its limit, the sweep was suspended. That must not make its
        # workers appear hung.
        waited_seconds = min(time.perf_counter() - started, POLL_SECONDS)
        for worker, line in lines:
            seed = worker.seed
            if worker not in self._workers:  # It has been replaced.
                continue
            if line is None:
                self._replace_worker(worker, "a worker process died", on_result)
            elif seed is not None:
                worker.seed = None
                on_result(seed, json.loads(line), worker.is_rerun)
                if not worker.is_rerun and needs_rerun(seed):
                    self._reruns.append((seed, worker.number))
        for worker in [other for other in self._workers if other.seed is not None]:
            worker.elapsed_seconds += waited_seconds
            if worker.elapsed_seconds > SEED_TIMEOUT_SECONDS:
                self._replace_worker(
                    worker, f"the seed did not finish within {SEED_TIMEOUT_SECONDS} s", on_result
                )

    def _replace_worker(self, worker: _SeedWorker, reason: str, on_result: OnResult) -> None:
        self._workers.remove(worker)
        code = worker.stop()
        if worker.seed is not None:
            rule = "died" if "died" in reason else "hung"
            text = f"{reason} (exit {code})"
            on_result(worker.seed, worker_failure_result(worker.seed, rule, text), worker.is_rerun)
        self._start_worker()


def parse_seeds(text: str) -> range:
    """Parse a single seed such as `7`, or an inclusive range such as `0..9999`.

    Raises:
        ValueError: The text is malformed, or the range is empty.
    """
    first, dots, last = text.partition("..")
    if not first.isdecimal() or (dots and not last.isdecimal()):
        raise ValueError(f"{text!r} is neither a seed nor a range such as 0..9999")
    begin, end = int(first), int(last) if dots else int(first)
    if end < begin:
        raise ValueError(f"{text!r} ends before it begins")
    return range(begin, end + 1)


def save_sweep(root: Path, sweep: Sweep, seeds: Sequence[int]) -> Path:
    """Save a sweep's scenario and results in a directory under `root`, and return its path."""
    directory = root / f"sweep-{sweep.scenario.name}-{seeds[0]}-{seeds[-1]}"
    clear_results(directory)
    (directory / SCENARIO_FILE).write_bytes(format_scenario(sweep.scenario).encode())
    (directory / RESULT_FILE).write_bytes(json.dumps(sweep.to_dict(), indent=1).encode())
    with closing(sqlite3.connect(directory / DATABASE_FILE)) as db, db:
        for statement in _SCHEMA:
            db.execute(statement)
        for seed, result in sorted(sweep.results.items()):
            violation = (
                result["violations"][0] if result["violations"] else {"rule": "", "text": ""}
            )
            db.execute(
                "INSERT INTO seed VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
                (
                    seed, result["verdict"], violation["rule"], violation["text"], result["digest"],
                    result["token"], result["events"], result["sim_seconds"],
                    result["wall_seconds"], sweep.rerun_digests.get(seed, ""),
                ),
            )  # fmt: skip
        db.executemany("INSERT INTO counter VALUES (?, ?)", sweep.counters.items())
    return directory
