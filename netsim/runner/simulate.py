"""Run one scenario with one seed, and compute its verdict and replay token.

In the core and node tiers, a seed gives the same run in every process and on every machine. Any use
of real clocks, system randomness or threads during such a run raises an exception.
"""

import platform
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from hashlib import blake2b
from pathlib import Path
from typing import assert_never

from netsim.checkers.craps_reference import BONUS_RULES
from netsim.checkers.house_edge import Sums, combine_sums
from netsim.runner.parallel import (
    ParallelRunner,
    WorkerRequest,
    run_table,
)
from netsim.runner.plugins import activate_plugins, class_summaries, plugin_sources
from netsim.scenario.replay_token import encode_scenario
from netsim.scenario.resolve import Request, resolve_requests
from netsim.scenario.schema import Scenario, format_scenario
from netsim.tiers.outcome import FaultRecord, Outcome, Run, RunResult, TableResult, Violation
from node.errors import OperatorError
from node.system import IS_WINDOWS


def check_platform(scenario: Scenario) -> None:
    """Raise `OperatorError` if this operating system cannot run the scenario's tier."""
    if scenario.tier == "process" and IS_WINDOWS:
        raise OperatorError(
            'the process tier needs POSIX signals; run it on Linux or macOS, or use tier = "node"'
        )


def simulate(
    scenario: Scenario,
    seed: int,
    *,
    trace_limit: int = 0,
    traced_table: int | None = None,
    until_ms: int | None = None,
    progress: Callable[[int], None] = lambda _ms: None,
    directory: Path | None = None,
    jobs: int = 1,
) -> tuple[Outcome, Run]:
    """Make a scenario's random choices for `seed`, and run the resulting simulation.

    Args:
        scenario: The scenario to run.
        seed: Determines all random choices.
        trace_limit: Limit on retained messages per table. All other events are retained, unless
            the limit is 0.
        traced_table: If set, the core tier retains trace events only for this table.
        until_ms: If set, stop at this virtual time. The verdict then cannot be `ok`.
        progress: Called with the elapsed virtual milliseconds, averaged over all tables.
        directory: Where full nodes store their data. The default is a temporary directory.
        jobs: Limit on worker processes for a core-tier scenario with several tables.

    Returns:
        The outcome, and the run with its resolved scenario and retained trace events.

    Raises:
        OperatorError: This operating system cannot run the scenario's tier.
    """
    check_platform(scenario)
    started = time.perf_counter()
    resolved, requests = resolve_requests(scenario, seed)
    run = Run(scenario, resolved, seed, directory)
    match scenario.tier:
        case "core":
            request = WorkerRequest(
                format_scenario(scenario),
                seed,
                trace_limit,
                traced_table,
                until_ms,
                plugin_sources(scenario),
            )
            result = _run_core_tier(run, request, jobs, progress)
        case "node":
            from netsim.tiers.node import run_node_tier

            with activate_plugins(resolved) as registry:
                result = run_node_tier(
                    run, registry, trace_limit=trace_limit, until_ms=until_ms, progress=progress
                )
        case "process":
            from netsim.tiers.process import run_process_tier

            result = run_process_tier(
                run, trace_limit=trace_limit, until_ms=until_ms, progress=progress
            )
        case _:
            assert_never(scenario.tier)
    return _build_outcome(run, requests, result, time.perf_counter() - started), run


def _run_core_tier(
    run: Run, request: WorkerRequest, jobs: int, progress: Callable[[int], None]
) -> RunResult:
    """Run all tables of a replica-only scenario, in this process or in worker processes."""
    scenario = run.resolved
    elapsed_ms = [0] * scenario.table_count
    sum_ms = 0
    # With several tables, cap each one's progress so that a slow ending does not skew the mean.
    cap_ms = scenario.duration.ms if scenario.table_count > 1 else None

    def on_progress(table: int, now_ms: int) -> None:
        nonlocal sum_ms
        if cap_ms is not None:
            now_ms = min(now_ms, cap_ms)
        sum_ms += now_ms - elapsed_ms[table]
        elapsed_ms[table] = now_ms
        progress(sum_ms // len(elapsed_ms))

    if jobs > 1 and scenario.table_count > 1:
        runner = ParallelRunner(scenario.table_count, request, jobs)
        return merge_results(run, runner.run(on_progress), runner.missing)
    tables = range(scenario.table_count)
    return merge_results(run, (run_table(scenario, each, request, on_progress) for each in tables))


def merge_results(
    run: Run, tables: Iterable[TableResult], missing: Sequence[str] = ()
) -> RunResult:
    """Combine the results of a run's tables, and store their trace events in `run`.

    `tables` must be in index order, which the digest depends on. `missing` describes the tables
    that produced no result.
    """
    digest = blake2b(digest_size=16)
    counters: dict[str, int] = {}
    violations: list[Violation] = []
    dice: list[Sums] = []
    faults: list[FaultRecord] = []
    events = last_ms = 0
    done = True
    for result in tables:
        digest.update(bytes.fromhex(result.digest))
        for name, count in result.counters.items():
            counters[name] = counters.get(name, 0) + count
        if result.violation is not None:
            violations.append(result.violation)
        dice.append(result.dice)
        faults += result.faults
        events += result.events
        last_ms = max(last_ms, result.now_ms)
        done = done and result.done
        run.traces[result.table] = result.traces
        run.traffic[result.table] = result.traffic
    return RunResult(
        violations=tuple(sorted(violations, key=lambda result: (result.at_ms, result.table))),
        digest=digest.hexdigest(),
        events=events,
        sim_seconds=last_ms / 1000,
        counters=counters,
        faults=tuple(faults),
        missing=tuple(missing),
        done=done,
        dice=combine_sums(dice),
    )


def unchecked_rules(scenario: Scenario) -> list[str]:
    """Describe each house rule that a scenario sets, but that the reference model cannot check."""
    names = (rule.partition("=")[0] for rule in scenario.table.rules)
    return [f"a check of the bonus bet rule {name}" for name in names if name in BONUS_RULES]


def _find_missing_coverage(scenario: Scenario, counters: Mapping[str, int]) -> list[str]:
    """Return the scenario's coverage expectations that the counters do not meet."""
    missing = [f"counter {name}" for name in scenario.expect.counters if not counters.get(name)]
    if scenario.workload.kind == "play":
        for name, minimum in (
            ("bets_settled", scenario.expect.bets),
            ("rolls", scenario.expect.rolls),
            ("guests", len(scenario.table.guests) * scenario.table_count),
        ):
            if counters.get(name, 0) < minimum:
                missing.append(f"{counters.get(name, 0)} {name} of {minimum}")
    return missing


def _find_unmet(requests: Iterable[Request], records: Sequence[FaultRecord]) -> Iterator[str]:
    """Describe each entry that never happened at some table, or not to a node that it must."""
    happened: dict[tuple[int, int | None], list[int]] = {}
    for record in records:
        happened.setdefault((record.table, record.index), []).extend(record.nodes)
    tables: dict[str, list[int]] = {}
    for request in requests:
        found = [happened[key] for i in request.indexes if (key := (request.table, i)) in happened]
        spared = [node for node in request.nodes if not any(node in nodes for nodes in found)]
        if spared or not found:
            where = f" on node {spared[0]}" if found else ""
            tables.setdefault(request.name + where, []).append(request.table)
    for name, (first, *others) in tables.items():
        more = f" and {len(others)} more" if others else ""
        yield f"{name} at table {first}{more}" if first or others else name


def _build_outcome(
    run: Run, requests: Sequence[Request], result: RunResult, wall_seconds: float
) -> Outcome:
    # A violation ends a run early, so the coverage that it lacks says nothing about the scenario.
    missing = [] if result.violations else _find_missing_coverage(run.resolved, result.counters)
    is_complete = result.done and not result.violations
    due = [each for each in requests if is_complete and each.table in run.traces]
    missing += _find_unmet((each for each in due if not each.is_optional), result.faults)
    skips = result.counters.get("operations_skipped")
    if skips and is_complete and not run.scenario.swarm.omits_entries:
        missing.append(f"{skips} of the scripted operations (a node was down, paused or faulty)")
    missing += [*result.missing, *unchecked_rules(run.scenario)]
    if not result.done:
        missing.append("the end of the run")
    summaries = class_summaries(run.scenario) if result.violations else {}
    return Outcome(
        name=run.resolved.name,
        seed=run.seed,
        verdict="violated" if result.violations else "unknown" if missing else "ok",
        digest=result.digest,
        token=make_token(run.scenario, run.seed, result.digest),
        violations=result.violations,
        explanations={v.rule: summaries[v.rule] for v in result.violations if v.rule in summaries},
        events=result.events,
        sim_seconds=result.sim_seconds,
        wall_seconds=wall_seconds,
        counters=result.counters,
        missing=tuple(missing),
        skipped=tuple(_find_unmet((each for each in due if each.is_optional), result.faults)),
        faults=tuple(sorted(result.faults, key=lambda record: record.start_ms)),
        note=result.note,
        dice=result.dice,
    )


# Tokens.


@lru_cache(maxsize=1)
def current_commit() -> str:
    """Return the short Git commit hash of the running code, or "-" outside a checkout."""
    root = Path(__file__).parents[2]
    try:
        process = subprocess.run(  # noqa: S603  (fixed arguments)
            ["git", "-C", str(root), "rev-parse", "--short=10", "HEAD"],  # noqa: S607
            capture_output=True,
            text=True,
            timeout=5,
            check=True,
        )
    except (OSError, subprocess.SubprocessError):
        return "-"
    return process.stdout.strip()


def make_token(scenario: Scenario, seed: int, digest: str) -> str:
    """Return a run's replay token: scenario, seed, commit, Python version, digest and plug-ins."""
    python = ".".join(platform.python_version_tuple()[:2])
    token = f"netsim1:{encode_scenario(scenario)}:{seed}:{current_commit()}:{python}:{digest}"
    return token + "".join(f":{plugin.name}.{plugin.digest}" for plugin in scenario.plugins)


__all__ = ["Outcome", "Run", "current_commit", "simulate"]
