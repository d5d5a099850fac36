"""Run one scenario with one seed, and compute its verdict and replay token.

In the core and node tiers, a seed gives the same run in every process and on every machine. Any use
of real clocks, system randomness or threads during such a run raises an exception.
"""

import platform
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from hashlib import blake2b
from pathlib import Path

from netsim.checkers.craps_reference import BONUS_RULES
from netsim.checkers.house_edge import combine_sums
from netsim.model.interrupts import ignore_repeats, restoring_handler
from netsim.runner.parallel import WorkerRequest, reduce_gc_frequency, run_in_workers, run_table
from netsim.runner.plugins import activate_plugins, class_summaries, plugin_sources
from netsim.scenario.counters import unused_classes
from netsim.scenario.replay_token import encode_scenario
from netsim.scenario.resolve import FaultRequest, resolve_requests
from netsim.scenario.schema import Scenario
from netsim.scenario.toml_format import format_scenario
from netsim.tiers.outcome import FaultRecord, Outcome, Run, TableResult, TablesInterrupt
from node import __version__
from node.errors import OperatorError
from node.system import IS_WINDOWS


class RunInterrupt(KeyboardInterrupt):
    """The tester has stopped a run. `outcome` and `run` are what `simulate` had so far."""

    def __init__(self, outcome: Outcome, run: Run) -> None:
        """Name the seed and the place in the message."""
        super().__init__(f"{outcome.name} seed {outcome.seed}: {outcome.interruption}")
        self.outcome, self.run = outcome, run


def check_platform(scenario: Scenario) -> None:
    """Raise `OperatorError` if this operating system cannot run the scenario's tier."""
    if scenario.tier == "process" and IS_WINDOWS:
        raise OperatorError(
            'the process tier needs POSIX signals; run it on Linux or macOS, or use tier = "node"'
        )


@restoring_handler()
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
        directory: Where full nodes store their data and logs. The default is a temporary one.
        jobs: Limit on worker processes for a core-tier scenario with several tables.

    Returns:
        The outcome, and the run with its resolved scenario and retained trace events.

    Raises:
        OperatorError: This operating system cannot run the scenario's tier.
        RunInterrupt: The tester has pressed Ctrl-C, or has quit the debugger.
    """
    check_platform(scenario)
    resolved, requests = resolve_requests(scenario, seed)
    run = Run(scenario, resolved, seed, directory, requests, trace_limit, until_ms, progress)
    results, lost = list[TableResult](), list[str]()
    try:
        for result in _run_tables(run, traced_table, jobs, lost):
            results.append(result)  # One by one, so that an interruption keeps the earlier ones.
    except KeyboardInterrupt as error:
        ignore_repeats()
        results += error.results if isinstance(error, TablesInterrupt) else ()
        outcome = merge_results(run, results, lost, str(error) or "interrupted")
        raise RunInterrupt(outcome, run) from error
    return merge_results(run, results, lost), run


def _run_tables(
    run: Run, traced_table: int | None, jobs: int, lost: list[str]
) -> Iterator[TableResult]:
    """Yield the tables' results in index order, and describe in `lost` those that have none."""
    match run.scenario.tier:
        case "core":
            text, plugins = format_scenario(run.scenario), plugin_sources(run.scenario)
            request = WorkerRequest(
                text, run.seed, run.trace_limit, traced_table, run.until_ms, plugins
            )
            yield from _run_core_tier(run, request, jobs, lost)
        case "node":
            from netsim.tiers.node.run import run_node_table

            for table in range(run.resolved.table_count):
                with activate_plugins(run.resolved) as registry, reduce_gc_frequency():
                    result = run_node_table(run, table, registry)
                yield result
        case "process":
            from netsim.tiers.process.run import run_process_tier

            yield run_process_tier(run)


def _run_core_tier(
    run: Run, request: WorkerRequest, jobs: int, lost: list[str]
) -> Iterable[TableResult]:
    """Run all tables of a replica-only scenario, in this process or in worker processes."""
    scenario = run.resolved
    elapsed_ms = [0] * scenario.table_count
    sum_ms = 0

    def on_progress(table: int, now_ms: int) -> None:
        nonlocal sum_ms
        if scenario.table_count > 1:  # A slow ending must not skew the mean.
            now_ms = min(now_ms, scenario.duration.ms)
        sum_ms += now_ms - elapsed_ms[table]
        elapsed_ms[table] = now_ms
        run.progress(sum_ms // len(elapsed_ms))

    if jobs > 1 and scenario.table_count > 1:
        results, missing = run_in_workers(scenario.table_count, request, jobs, on_progress)
        lost += missing
        return results
    tables = range(scenario.table_count)
    return (run_table(scenario, each, request, on_progress) for each in tables)


def merge_results(
    run: Run, tables: Iterable[TableResult], lost: Sequence[str] = (), interruption: str = ""
) -> Outcome:
    """Combine the results of a run's tables, and store their trace events in `run`.

    `tables` must be sorted by table index, because the run's digest depends on their order. `lost`
    describes the tables that produced no result, and `interruption` where the run was stopped.
    """
    results, counters = list(tables), Counter[str]()
    for result in results:
        counters.update(result.counters)
        run.traces[result.table], run.traffic[result.table] = result.traces, result.traffic
    violations = [result.violation for result in results if result.violation is not None]
    faults = [record for result in results for record in result.faults]
    attacks = (f"strategy {record.kind}" for record in faults if record.index is None)
    counters.update([name for name in attacks if name in counters])  # Only those of plug-ins.
    is_done = all(result.done for result in results) and not interruption
    is_process = run.scenario.tier == "process"
    hashed = "".join(result.digest for result in results)
    digest = hashed if is_process else blake2b(bytes.fromhex(hashed), digest_size=16).hexdigest()

    # A violation ends a run early, so the coverage that it lacks says nothing about the scenario.
    missing = [] if violations or interruption else _find_missing_coverage(run.resolved, counters)
    is_complete = is_done and not violations
    due = [each for each in run.requests if is_complete and each.table in run.traces]
    # A seed in which nothing that it drew has happened has tested nothing.
    has_tested = faults or run.resolved.workload.whims
    optional = [each for each in due if each.is_optional and has_tested]
    missing += _find_unmet((each for each in due if not (each.is_optional and has_tested)), faults)
    if is_complete:
        # The requests already cover a strategy that the scenario names, and a seed may not draw it.
        named = {f"strategy {name}" for each in run.scenario.byzantine for name in each.strategies}
        missing += missing_uses(run.scenario, {n: c for n, c in counters.items() if n not in named})
    skips = counters["operations_skipped"]
    if skips and is_complete and not run.scenario.swarm.omits_entries:
        missing.append(f"{skips} of the scripted operations (a node was down, paused or faulty)")
    missing += (text for result in results for text in result.missing)
    missing += [*lost, *unchecked_rules(run.scenario)]
    if not is_done:
        missing.append("the end of the run")
    summaries = class_summaries(run.scenario) if violations else {}
    return Outcome(
        name=run.resolved.name,
        tier=run.scenario.tier,
        seed=run.seed,
        verdict="violated" if violations else "unknown" if missing else "ok",
        digest=digest,
        token=make_token(run.scenario, run.seed, digest),
        violations=tuple(sorted(violations, key=lambda each: (each.at_ms, each.table))),
        explanations={v.rule: summaries[v.rule] for v in violations if v.rule in summaries},
        events=sum(result.events for result in results),
        sim_seconds=max((result.now_ms for result in results), default=0) / 1000,
        wall_seconds=time.perf_counter() - run.started,
        counters=dict(sorted(counters.items())),
        missing=tuple(missing),
        skipped=tuple(_find_unmet(optional, faults)),
        faults=tuple(sorted(faults, key=lambda record: record.start_ms)),
        note=run.scenario.tier_note,
        dice=combine_sums(result.dice for result in results),
        interruption=interruption,
    )


def unchecked_rules(scenario: Scenario) -> list[str]:
    """Describe each house rule that a scenario sets, but that the reference model cannot check."""
    names = (rule.partition("=")[0] for rule in scenario.table.rules)
    return [f"a check of the bonus bet rule {name}" for name in names if name in BONUS_RULES]


def missing_uses(scenario: Scenario, counters: Mapping[str, int]) -> list[str]:
    """Describe each class of a plug-in that was not used, unless the scenario allows that."""
    advice = "use it, or set plugins_used = false under [expect]"
    names = unused_classes(counters) if scenario.expect.plugins_used else ()
    return [f"a use of the plug-in's {name} ({advice})" for name in names]


def _find_missing_coverage(scenario: Scenario, counters: Mapping[str, int]) -> list[str]:
    """Return the scenario's coverage expectations that the counters do not meet."""
    missing = [f"counter {name}" for name in scenario.expect.counters if not counters.get(name)]
    if scenario.workload.kind == "play":
        guests = len(scenario.table.guests) if scenario.expect.bets or not scenario.byzantine else 0
        if scenario.workload.whims:  # A guest may be removed or locked out.
            guests = 0
        for name, minimum in (
            ("bets_settled", scenario.expect.bets),
            ("rolls", scenario.expect.rolls),
            ("guests", guests * scenario.table_count),
        ):
            if counters.get(name, 0) < minimum:
                missing.append(f"{counters.get(name, 0)} {name} of {minimum}")
    return missing


def _find_unmet(requests: Iterable[FaultRequest], records: Sequence[FaultRecord]) -> Iterator[str]:
    """Describe each fault or attack that the scenario asked for, but that did not happen.

    Each request is for one table, and `records` lists what really happened. A request that lists
    nodes is met only if it happened to every one of them.
    """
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
    except OSError, subprocess.SubprocessError:
        return "-"
    return process.stdout.strip()


def make_token(scenario: Scenario, seed: int, digest: str) -> str:
    """Return a run's replay token: scenario, seed, build, Python version, digest and plug-ins."""
    python = ".".join(platform.python_version_tuple()[:2])
    build = f"{__version__}-{current_commit()}".rstrip("-")
    token = f"netsim1:{encode_scenario(scenario)}:{seed}:{build}:{python}:{digest}"
    return token + "".join(f":{plugin.name}.{plugin.digest}" for plugin in scenario.plugins)
