"""Seed sweeps: run many seeds of one scenario on all cores, and aggregate the results.

`run_sweep` gives each seed to a thread of an `Engine`, on this machine or on a Dask cluster. The
thread runs the seed in a worker process that has the same code as the sweep. Each worker runs one
seed at a time, so a crash or hang can be attributed to its seed. One seed in twenty is repeated by
a worker with a different PYTHONHASHSEED. If the two digests differ, the sweep fails just as for a
violation.
"""

import itertools
import json
import os
import platform
import re
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, CancelledError, Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any, ClassVar

import msgspec
from msgspec.structs import replace

from netsim.checkers.dice_fairness import FAIR_WEIGHTS, validate_dice
from netsim.checkers.house_edge import (
    ALL_TABLES,
    BETS,
    Sums,
    combine_sums,
    estimate_edge,
    validate_edges,
)
from netsim.runner.artifacts import (
    COUNTER_COLUMNS,
    failed_run_name,
    save_run,
    start_results,
    trace_limit_of,
    write_database,
)
from netsim.runner.fingerprint import fingerprint_code
from netsim.runner.plugins import parse_with_sources, plugin_sources
from netsim.runner.simulate import missing_uses, simulate, unchecked_rules
from netsim.runner.workers import POLL_SECONDS, Responses, Worker, skip_breakpoints, write_response
from netsim.scenario.counters import never_reached
from netsim.scenario.plugin_file import PluginError
from netsim.scenario.reachable import reachable_counters
from netsim.scenario.schema import SEED_MAX, Scenario, ScenarioError
from netsim.scenario.toml_format import format_scenario
from node import __version__
from node.errors import OperatorError
from node.storage.toml import NUMBER_DIGITS_MAX
from node.views.fairness import chi_square

RERUN_EVERY = 20
"""Seeds that are multiples of this number are run twice, in different processes."""
SEED_TIMEOUT_SECONDS = 300
"""A seed that uses more CPU time than this has hung, which is a violation.

Real time would make the verdict depend on the machine's load. A worker that uses no CPU at all for
this long may have been stopped from outside, so its seed is inconclusive.
"""
LISTED_MAX = 20
"""Limit on the length of the lists in a sweep's summary. The SQLite database has every seed.

The summary lists at most this many failing seeds for each violated rule. The same limit applies to
its `missing` and `skipped` lists, which name the coverage that runs lacked, and the faults and
attacks that did not happen.
"""
_VARYING = re.compile(r"^\d+| (?:at table|on node) \d.*")
_KILLED = (-9, -15)
"""Exit codes after SIGKILL and SIGTERM, which come from outside, as when a machine shuts down."""
_WORKER_CODE = "from netsim.runner.sweep import run_worker; run_worker()"
_SEED_COLUMNS = (
    "seed INTEGER PRIMARY KEY, verdict TEXT, rule TEXT, text TEXT, digest TEXT, token TEXT,"
    " events INTEGER, sim_seconds REAL, wall_seconds REAL, rerun_digest TEXT"
)


def run_seed(text: str, seed: int, plugins: Mapping[str, str]) -> dict[str, Any]:
    """Run one seed of a scenario given as TOML, and return the outcome as a dict.

    `plugins` holds the source code of each plug-in, by file name.
    """
    try:
        outcome, _ = simulate(parse_with_sources(text, plugins), seed)
    except PluginError as error:  # For example, this worker lacks a module that one imports.
        return worker_failure_result(seed, "plugin", f"plugin: in a worker, {error}")
    except ScenarioError as error:  # This seed has too many faults.
        return lost_result(seed, str(error))
    return replace(outcome, faults=()).to_dict()  # A long sweep has no room for them.


def run_worker() -> None:
    """Main loop of a sweep worker, which answers each line of standard input with a line of JSON.

    The first input line holds the scenario, its plug-ins, and a fingerprint of the code that
    started the sweep. The worker answers with a list of the ways in which its own code differs.
    Each further input line is a seed, which the worker runs and answers with the result.
    """
    skip_breakpoints()
    text, plugins, expected = json.loads(sys.stdin.readline())
    differences = [
        f"{name} is {own} instead of {expected.get(name)}"
        for name, own in fingerprint_code(plugins.values()).items()
        if own != expected.get(name)
    ]
    write_response(json.dumps(differences).encode())
    for line in sys.stdin:
        with _exiting_after(2 * SEED_TIMEOUT_SECONDS):  # In case the parent was killed.
            write_response(json.dumps(run_seed(text, int(line), plugins)).encode())


@contextmanager
def _exiting_after(cpu_seconds: float) -> Iterator[None]:
    """End this process if the `with` body uses more than `cpu_seconds` of CPU time."""
    deadline, is_done = time.process_time() + cpu_seconds, threading.Event()

    def watch() -> None:
        while not is_done.wait(cpu_seconds / 10):
            if time.process_time() > deadline:
                os._exit(1)

    threading.Thread(target=watch, daemon=True).start()
    try:
        yield
    finally:
        is_done.set()


@dataclass(slots=True)
class Sweep:
    """Accumulated results of a sweep. `planned` is the number of seeds that it should run."""

    scenario: Scenario
    planned: int
    started: float = field(default_factory=time.perf_counter)
    results: dict[int, dict[str, Any]] = field(default_factory=dict)
    rerun_digests: dict[int, str] = field(default_factory=dict)
    """Digest of the second run of each seed that was run twice."""
    is_interrupted: bool = False
    """True if `run_sweep` has started and has not received all results, including reruns."""
    running: dict[Future[dict[str, Any]], tuple[int, bool]] = field(default_factory=dict)
    """The seed of each run that has no result yet, and whether it is a rerun."""

    def add_result(self, seed: int, result: dict[str, Any], *, is_rerun: bool) -> None:
        """Store the result of a seed's first run, or the digest of its rerun.

        A rerun that crashed or hung has no digest. Its result then replaces that of the first run,
        unless that has found a violation.
        """
        if is_rerun and result["digest"]:
            self.rerun_digests[seed] = result["digest"]
        elif not (is_rerun and self.results[seed]["violations"]):
            self.results[seed] = result

    @property
    def lost(self) -> int:
        """The number of seeds that have no result because their worker died or stood still."""
        return sum(not result["digest"] for result in self.results_with_verdict("unknown"))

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
        counters = Counter[str]()
        for result in self.results.values():
            counters.update(result["counters"])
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
        "unknown" if the sweep is incomplete, has lost a seed, lacks the coverage that the scenario
        expects, or if at most half of its seeds are "ok", as when the others lacked a required
        fault or attack.
        """
        if self.results_with_verdict("violated") or self.mismatches or self.dice_alarm:
            return "violated"
        is_complete = len(self.results) == self.planned and not (self.is_interrupted or self.lost)
        are_most_ok = 2 * len(self.results_with_verdict("ok")) > len(self.results)
        return "ok" if is_complete and are_most_ok and not self.unmet else "unknown"

    @property
    def unmet(self) -> list[str]:
        """The coverage that the sweep lacks.

        This lists the expected counters that stayed zero in all seeds, the classes of plug-ins that
        no seed used, and the house rules that the reference model cannot check.
        """
        counters, expect = self.counters, self.scenario.expect
        names = {*expect.counters, *(["bets_settled"] if expect.bets else [])}
        if self.scenario.table.guests:
            names.add("guests")
        unreached = [name for name in sorted(names) if not counters.get(name)]
        return [*unreached, *missing_uses(self.scenario, counters), *unchecked_rules(self.scenario)]

    def _group_failures(self) -> dict[str, Any]:
        """Count failed runs by the first rule they violated, and list each rule's shortest runs."""
        rules: dict[str, dict[str, Any]] = {}
        failures = []
        for result in self.results_with_verdict("violated"):
            first = result["violations"][0]
            explanation = result.get("explanations", {}).get(first["rule"], "")
            rule = rules.setdefault(first["rule"], {"count": 0, "explanation": explanation})
            rule["count"] += 1
            if rule["count"] <= LISTED_MAX:
                failures.append({"seed": result["seed"], "token": result["token"], **first})
        return {"rules": rules, "failures": failures}

    def _group_seeds(self, key: str) -> list[dict[str, Any]]:
        """Group the seeds by the messages that their results list under `key`, largest group first.

        Each group has the number of its seeds, and one example.
        """
        groups: dict[str, dict[str, Any]] = {}
        for seed, result in sorted(self.results.items()):
            # Texts that differ only in their counts, tables or nodes are one group.
            texts = {_VARYING.sub("", text): text for text in result.get(key, ())}
            for pattern, text in texts.items():
                example = {"seed": seed, "token": result["token"], "text": text}
                groups.setdefault(pattern, {"count": 0, **example})["count"] += 1
        return sorted(groups.values(), key=lambda group: -group["count"])[:LISTED_MAX]

    def to_dict(self) -> dict[str, Any]:
        """Return a JSON-serializable summary of the sweep."""
        seconds = time.perf_counter() - self.started
        simulated = sum(result["sim_seconds"] for result in self.results.values())
        counters = self.counters
        unreached = sorted(n for n in reachable_counters(self.scenario) if not counters.get(n))
        return {
            "name": self.scenario.name,
            "release": __version__,
            "tier": self.scenario.tier,
            "note": self.scenario.tier_note,
            "verdict": self.verdict,
            "plugins": [plugin.name for plugin in self.scenario.plugins],
            "planned": self.planned,
            "seeds": len(self.results),
            "ok": len(self.results_with_verdict("ok")),
            "violated": len(self.results_with_verdict("violated")),
            "unknown": len(self.results_with_verdict("unknown")),
            "lost": self.lost,
            "run_twice": len(self.rerun_digests),
            "mismatches": self.mismatches,
            **self._group_failures(),
            "missing": self._group_seeds("missing"),
            "skipped": self._group_seeds("skipped"),
            "unfinished": [seed for seed, _ in self.running.values()],
            "unmet": self.unmet,
            "events": sum(result["events"] for result in self.results.values()),
            "sim_seconds": round(simulated, 1),
            "wall_seconds": round(seconds, 1),
            "seeds_per_s": round(len(self.results) / max(seconds, 1e-6), 2),
            "sim_seconds_per_s": round(simulated / max(seconds, 1e-6), 1),
            "counters": counters,
            "unreached": [*never_reached(counters), *unreached],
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
        "chi_square": round(float(chi_square(counts["rolls"], FAIR_WEIGHTS)), 1),
        "bets": msgspec.to_builtins(bets),
    }


def worker_failure_result(seed: int, rule: str, text: str) -> dict[str, Any]:
    """Return a substitute result for a seed that hung, or that a worker could not load."""
    return {
        "seed": seed, "verdict": "violated", "digest": "", "token": "", "events": 0,
        "violations": [{"rule": rule, "text": text, "table": 0, "at_ms": 0}],
        "sim_seconds": 0.0, "wall_seconds": 0, "counters": {}, "missing": [],
    }  # fmt: skip


def lost_result(seed: int, reason: str) -> dict[str, Any]:
    """Return the inconclusive result of a seed whose worker has given no answer, for `reason`."""
    fields = {"verdict": "unknown", "violations": [], "missing": [f"a result, because {reason}"]}
    return worker_failure_result(seed, "", "") | fields


class _HungError(Exception):
    """A worker has used up the CPU time for one request."""


class _SeedWorker(Worker):
    """A sweep's worker process. It either runs new seeds, or repeats seeds to check determinism."""

    _numbers = itertools.count(step=2)
    _idle: ClassVar[list[_SeedWorker]] = []
    _idle_lock = threading.Lock()

    def __init__(self, request: bytes, *, is_rerun: bool) -> None:
        self.request, self.is_rerun = request, is_rerun
        self._responses: Responses = SimpleQueue()
        self.is_verified = False
        # Only reruns get odd numbers, so the two runs of a seed never share a hash seed.
        super().__init__(_WORKER_CODE, next(self._numbers) + is_rerun, request, self._responses)

    @classmethod
    def acquire(cls, request: bytes, *, is_rerun: bool) -> _SeedWorker:
        """Return an idle worker with the same `request` and `is_rerun`, or start a new one.

        `request` holds the run settings. Idle workers with other settings are stopped.
        """
        cls.stop_idle(keep=request)
        with cls._idle_lock:
            for worker in cls._idle:
                if (worker.request, worker.is_rerun) == (request, is_rerun):
                    cls._idle.remove(worker)
                    return worker
        return cls(request, is_rerun=is_rerun)

    @classmethod
    def stop_idle(cls, keep: bytes = b"") -> None:
        """Stop this process's idle workers, except those started with the run settings `keep`."""
        with cls._idle_lock:
            for worker in [each for each in cls._idle if each.request != keep]:
                cls._idle.remove(worker)
                worker.stop()

    def run(self, seed: int, timeout_s: int, is_cancelled: Callable[[], bool]) -> dict[str, Any]:
        """Run one seed in this worker, return the result, and put the worker in the idle pool.

        After an exception, the caller must call `stop`.

        Raises:
            EOFError: The process has ended.
            _HungError: It has used `timeout_s` of CPU time without an answer.
            TimeoutError: It has used no CPU time for `timeout_s`.
            CancelledError, OperatorError: See `run_isolated`.
        """
        differences = [] if self.is_verified else self._receive(SEED_TIMEOUT_SECONDS, is_cancelled)
        if differences:
            raise OperatorError(
                f"the code on {platform.node()} differs from the code that started the sweep: "
                f"{', '.join(differences)}. Use the same files and versions on every worker"
            )
        self.is_verified = True
        self.send(b"%d" % seed)
        result: dict[str, Any] = self._receive(timeout_s, is_cancelled)
        with self._idle_lock:
            self._idle.append(self)
        return result

    def _receive(self, timeout_s: int, is_cancelled: Callable[[], bool]) -> Any:  # noqa: ANN401  (JSON)
        first = latest = self.cpu_seconds() or 0.0
        idle_waits = 0  # Counted instead of timed, because the sweep may be suspended.
        while idle_waits * POLL_SECONDS < timeout_s:
            if is_cancelled():
                raise CancelledError
            with suppress(Empty):
                if (line := self._responses.get(timeout=POLL_SECONDS)[1]) is None:
                    raise EOFError
                return json.loads(line)
            previous, latest = latest, self.cpu_seconds() or latest
            idle_waits = idle_waits + 1 if latest == previous else 0
            if latest - first > timeout_s:
                raise _HungError
        raise TimeoutError


def run_isolated(
    is_cancelled: Callable[[], bool], request: bytes, seed: int, is_rerun: bool, timeout_s: int
) -> dict[str, Any]:
    """Run a seed in a worker process, and return its result. Any thread may call this.

    A seed violates the rule `hung` if it uses more than `timeout_s` of CPU time. It is inconclusive
    if its worker exits or stands still. Only if the worker was killed from outside does the seed
    get a second attempt.

    Raises:
        CancelledError: `is_cancelled`, which is called every second, returned True.
        OperatorError: The worker cannot start, or its code differs from that of the sweep.
    """
    worker = _SeedWorker.acquire(request, is_rerun=is_rerun)
    may_retry = True
    while True:
        try:
            return worker.run(seed, timeout_s, is_cancelled)
        except (EOFError, _HungError, TimeoutError, CancelledError, OperatorError) as error:
            code = worker.stop()
            if isinstance(error, _HungError):
                text = f"the seed did not finish within {timeout_s} s of CPU time"
                return worker_failure_result(seed, "hung", text)
            if isinstance(error, TimeoutError):
                return lost_result(seed, f"its worker used no CPU time for {timeout_s} s")
            if not isinstance(error, EOFError):
                raise
        if code not in _KILLED and not worker.is_verified:
            raise OperatorError(f"a worker process on {platform.node()} cannot start (exit {code})")
        if code not in _KILLED or not may_retry:
            return lost_result(seed, f"its worker died (exit {code})")
        worker, may_retry = _SeedWorker(request, is_rerun=is_rerun), False


class Engine(msgspec.Struct, frozen=True):
    """The threads that run the seeds of a sweep."""

    submit: Callable[[bytes, int, bool, int], Future[dict[str, Any]]]
    """Starts `run_isolated(..., request, seed, is_rerun, timeout_s)` in a thread.

    It takes those four arguments, and returns a future for the seed's result.
    """
    count_slots: Callable[[], int]
    """Returns how many seeds can run at a time now."""


@contextmanager
def local_engine(jobs: int) -> Iterator[Engine]:
    """Run up to `jobs` seeds at a time on this machine. Leaving the block stops all workers."""
    cancelled, threads = threading.Event(), ThreadPoolExecutor(jobs)
    try:
        yield Engine(partial(threads.submit, partial(run_isolated, cancelled.is_set)), lambda: jobs)
    finally:
        cancelled.set()
        threads.shutdown()
        _SeedWorker.stop_idle()


def run_sweep(
    sweep: Sweep,
    seeds: Iterable[int],
    engine: Engine,
    seconds: float | None = None,
    on_progress: Callable[[list[dict[str, Any]]], None] = lambda _results: None,
) -> None:
    """Run the seeds, and add each result to `sweep` as it arrives.

    Args:
        sweep: Supplies the scenario and receives the results.
        seeds: The seeds to run.
        engine: Where to run them.
        seconds: No new seed starts after this many seconds. Seeds that never start do not count.
        on_progress: Called at least once per second with the results that are new in `sweep`.

    Raises:
        OperatorError: A worker has different code, or the engine could not run a seed.
    """
    plugins = plugin_sources(sweep.scenario)
    fields = format_scenario(sweep.scenario), plugins, fingerprint_code(plugins.values())
    request = json.dumps(fields).encode()
    waiting = iter(seeds)
    next_seed = next(waiting, None)
    running = sweep.running

    def submit(seed: int, *, is_rerun: bool) -> None:
        running[engine.submit(request, seed, is_rerun, SEED_TIMEOUT_SECONDS)] = seed, is_rerun

    sweep.is_interrupted = True
    while running or next_seed is not None:
        slots = engine.count_slots()
        if seconds is not None and time.perf_counter() - sweep.started > seconds:
            next_seed = None
        while next_seed is not None and len(running) < slots:
            submit(next_seed, is_rerun=False)
            next_seed = next(waiting, None)
        new_results = []
        # With no future at all, `wait` would return at once.
        for future in wait(running or [Future()], POLL_SECONDS, FIRST_COMPLETED).done:
            seed, is_rerun = running.pop(future)
            if future.cancelled():
                raise OperatorError(f"the scheduler has cancelled seed {seed}, or is gone")
            if error := future.exception():
                raise OperatorError(f"a worker cannot run seed {seed}: {error}")
            sweep.add_result(seed, result := future.result(), is_rerun=is_rerun)
            if sweep.results[seed] is result:
                new_results.append(result)
            if not is_rerun and result["digest"] and seed % RERUN_EVERY == 0:
                submit(seed, is_rerun=True)
        on_progress(new_results)
    sweep.is_interrupted = False
    if seconds is not None:
        sweep.planned = len(sweep.results)


def parse_seeds(text: str) -> range:
    """Parse a single seed such as `7`, or an inclusive range such as `0..9999`.

    Raises:
        ValueError: The text is malformed, or the range is empty or too large.
    """
    first, dots, last = text.partition("..")
    if not first.isdecimal() or (dots and not last.isdecimal()):
        raise ValueError(f"{text!r} is neither a seed nor a range such as 0..9999")
    too_large = f"the seeds of a sweep must be below {SEED_MAX}"
    if max(len(first), len(last)) > NUMBER_DIGITS_MAX:
        raise ValueError(too_large)
    begin, end = int(first), int(last) if dots else int(first)
    if end < begin:
        raise ValueError(f"{text!r} ends before it begins")
    if end >= SEED_MAX:
        raise ValueError(too_large)
    return range(begin, end + 1)


def save_sweep(root: Path, sweep: Sweep, seeds: Sequence[int]) -> Path:
    """Save a sweep's scenario and results in a directory under `root`, and return its path."""
    directory = root / f"sweep-{sweep.scenario.name}-{seeds[0]}-{seeds[-1]}"
    start_results(directory, sweep.scenario, sweep.to_dict())
    rows, columns = [], [column.split()[0] for column in _SEED_COLUMNS.split(",")]
    for seed, result in sorted(sweep.results.items()):
        reason = (*result["violations"], {"rule": "", "text": "; ".join(result["missing"])})[0]
        fields = {**result, **reason, "rerun_digest": sweep.rerun_digests.get(seed, "")}
        rows.append([fields[name] for name in columns])
    counters = sweep.counters.items()
    write_database(directory, ("seed", _SEED_COLUMNS, rows), ("counter", COUNTER_COLUMNS, counters))
    return directory


def save_failed_runs(directory: Path, sweep: Sweep) -> None:
    """Run the shortest seed of each violated rule again, and save it with its trace in `directory`.

    `netsim report` cannot do this later, because it must not execute the plug-ins of a sweep that
    may be someone else's. Nothing is saved if the seed's worker died or hung, or if the seed does
    not fail in the same way again.

    Raises:
        OperatorError: This operating system cannot run the scenario's tier.
        OSError, sqlite3.Error: A run cannot be saved.
    """
    shortest = {
        result["violations"][0]["rule"]: result
        for result in reversed(sweep.results_with_verdict("violated"))
        if result["token"]
    }
    for rule, result in shortest.items():
        limit = trace_limit_of(sweep.scenario)
        outcome, run = simulate(sweep.scenario, result["seed"], trace_limit=limit)
        if outcome.digest == result["digest"] and any(v.rule == rule for v in outcome.violations):
            run.directory = directory / failed_run_name(outcome.token)
            save_run(directory, outcome, run)
