"""The public interface of the simulator. Import these names from `netsim`.

`docs/how-to/extend-netsim.md` has examples.
"""

import operator
import os
from collections.abc import Callable, Iterable
from functools import partial
from importlib.util import find_spec
from pathlib import Path

from consensus.protocol.effects import Send
from consensus.protocol.messages import Body, FrameType, Header, VoteKind, VotePayload
from netsim.byzantine.consensus_attacks import (
    Adversary,
    HonestStrategy as Strategy,
    read_proposal,
    read_vote,
    send_to_all,
)
from netsim.checkers.custom import ActiveFault, Invariant, TableView
from netsim.cluster.players import Behavior, RandomPlayer
from netsim.runner import shrink as shrinker, simulate as runner
from netsim.runner.artifacts import prepare_directory, save_run, trace_limit_of, try_save
from netsim.runner.patcher import Patcher
from netsim.runner.plugins import attach_plugins
from netsim.runner.shrink import Shrunk
from netsim.runner.sweep_outcome import SweepOutcome, run_and_save
from netsim.scenario import parse, schema
from netsim.scenario.counters import EventCounter
from netsim.scenario.plugin_file import PluginError, read_plugin
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import Scenario, ScenarioError
from netsim.scenario.sources import read_scenario_text
from netsim.tiers.outcome import FaultRecord, Outcome, Run, Violation, with_saver
from node.errors import OperatorError, install_hint
from node.game.craps.bets import CrapsBet
from node.game.operations import Leave, PassDice, PlaceBet, Ready, Roll, Sit, TakeDown
from node.storage.toml import NUMBER_DIGITS_MAX

__all__ = [
    "ActiveFault", "Adversary", "Behavior", "Body", "CrapsBet", "EventCounter", "FaultRecord",
    "FrameType", "Header", "Invariant", "Leave", "OperatorError", "Outcome", "PassDice", "Patcher",
    "PlaceBet", "PluginError", "RandomPlayer", "Ready", "Roll", "Scenario", "ScenarioError", "Send",
    "Shrunk", "Sit", "Strategy", "SweepOutcome", "TableView", "TakeDown", "Violation", "VoteKind",
    "VotePayload", "load_scenario", "parse_scenario", "read_proposal", "read_vote", "report",
    "send_to_all", "shrink", "simulate", "sweep",
]  # fmt: skip


def load_scenario(
    name: str | os.PathLike[str], plugins: Iterable[str | os.PathLike[str]] = ()
) -> Scenario:
    """Load a built-in scenario or a TOML file.

    Args:
        name: The name of a built-in scenario, or else a path.
        plugins: The paths of Python files with strategies, invariants and player behaviors. They
            are read now, and executed again for each run of the scenario.

    Raises:
        ScenarioError: The scenario does not exist, cannot be read, or is invalid.
        PluginError: A plug-in cannot be loaded, or the scenario needs one that is not given.
    """
    name = os.fspath(name)
    return parse_scenario(read_scenario_text(name), plugins, source=name)


def parse_scenario(
    text: str, plugins: Iterable[str | os.PathLike[str]] = (), *, source: str = "scenario"
) -> Scenario:
    """Like `load_scenario`, but take the TOML itself. `source` names it in error messages."""
    if isinstance(plugins, str):
        raise TypeError(f"plugins must be a list of paths, such as [{plugins!r}]")
    files = [read_plugin(path) for path in plugins]
    return attach_plugins(parse.parse_scenario(text, source), files, text, source)


def simulate(scenario: Scenario, seed: int) -> Outcome:
    """Run a scenario to its end. A violation is part of the outcome, and raises no exception.

    In the core and node tiers, the same scenario, plug-ins and seed give the same run. A run
    patches the clocks of its process, so run only one at a time in each process.

    Raises:
        TypeError: `scenario` is not the result of `load_scenario` or `parse_scenario`.
        ValueError: The seed is not between 0 and 2**63 - 1.
        ScenarioError: The seed has more than 20,000 faults.
        OperatorError: This operating system cannot run the scenario's tier.
    """
    _check_run("simulate", scenario, seed)
    # The other tiers run faster without a trace, and can repeat a run to record it.
    trace_limit = trace_limit_of(scenario) if scenario.tier == "process" else 0
    outcome, run = runner.simulate(scenario, seed, trace_limit=trace_limit)
    return with_saver(outcome, partial(_save_with_trace, run))


def sweep(
    scenario: Scenario,
    seeds: Iterable[int] = range(100),
    *,
    jobs: int | None = None,
    seconds: float | None = None,
    scheduler: str | None = None,
    runs: str | os.PathLike[str] | None = "runs",
) -> SweepOutcome:
    """Run a scenario with many seeds in worker processes, as `netsim sweep` does.

    The workers get the scenario's plug-ins, but no other change that this process has made to the
    code. Warnings go to standard error, and so does a progress line if that is a terminal.

    Args:
        scenario: The result of `load_scenario` or `parse_scenario`.
        seeds: The seeds to run. A repeated one counts once.
        jobs: The number of local worker processes. The default is one for each core.
        seconds: If set, no new seed starts after this many seconds.
        scheduler: The address of a Dask scheduler, whose workers then run the seeds.
        runs: The directory under which to save the sweep, or None to save nothing.

    Raises:
        TypeError, ValueError: An argument is invalid.
        OperatorError, OSError: `runs` is not writable, or the workers cannot run any seed.
        KeyboardInterrupt: After Ctrl-C. The results so far have been saved.
    """
    # A range stays one, because it may have billions of seeds if `seconds` ends the sweep.
    distinct = seeds if isinstance(seeds, range) else [*dict.fromkeys(map(operator.index, seeds))]
    if not distinct:
        raise ValueError("a sweep needs at least one seed")
    for seed in (distinct[0], distinct[-1]) if isinstance(distinct, range) else distinct:
        _check_run("sweep", scenario, seed)
    resolve(scenario, distinct[0])  # Too many faults are refused before any worker starts.
    if jobs is not None and (jobs < 1 or scheduler):
        raise ValueError("jobs must be at least 1, and does not apply to a Dask cluster")
    if not scheduler:
        runner.check_platform(scenario)
    elif find_spec("distributed") is None:
        raise OperatorError(f"Dask is not installed: {install_hint('dask')}")
    jobs, root = jobs or os.process_cpu_count() or 1, _prepared(runs, "runs")
    return run_and_save(
        scenario, distinct, jobs=jobs, seconds=seconds, scheduler=scheduler, runs=root
    )


def shrink(
    scenario: Scenario,
    seed: int,
    *,
    runs_max: int = shrinker.RUNS_MAX,
    out: str | os.PathLike[str] | None = None,
    on_progress: Callable[[str], None] = lambda _text: None,
) -> Shrunk | None:
    """Search for a smaller run that violates the same rule, as `netsim shrink` does.

    Args:
        scenario: The scenario of a failing run, with its plug-ins.
        seed: The seed of that run.
        runs_max: Limit on the number of trial runs.
        out: If set, the directory in which to write the smaller scenario as a file.
        on_progress: Called with a one-line description of each smaller failing run.

    Returns:
        The smallest failing run that was found, or None if the given run violates no rule.

    Raises:
        TypeError, ValueError: See `simulate`.
        OperatorError: `out` is not writable, or this operating system cannot run the tier.
        KeyboardInterrupt: After Ctrl-C. The smallest run so far has been written to `out`.
    """
    _check_run("shrink", scenario, seed)
    directory = _prepared(out, "out")
    shrunk = shrinker.shrink(
        scenario, seed, runs_max=runs_max, on_progress=on_progress, out=directory
    )
    if shrunk is not None:
        run = Run(shrunk.scenario, shrunk.scenario, shrunk.seed)
        with_saver(shrunk.outcome, partial(_save_with_trace, run))
    return shrunk


def report(directory: str | os.PathLike[str]) -> Path:
    """Write the HTML report of a saved run or sweep into its directory, and return the file.

    Raises:
        OperatorError: The directory holds neither, or the report cannot be written.
    """
    from netsim.runner.report import write_pages

    return write_pages(Path(directory))


def _check_run(function: str, scenario: Scenario, seed: int) -> None:
    if not isinstance(scenario, Scenario):
        raise TypeError(f"{function} needs a loaded scenario; pass load_scenario({scenario!r:.80})")
    if not 0 <= seed <= schema.SEED_MAX:
        shown = f" {seed}" if abs(seed) < 10**NUMBER_DIGITS_MAX else ""
        raise ValueError(f"the seed{shown} is not between 0 and {schema.SEED_MAX}")


def _prepared(directory: str | os.PathLike[str] | None, argument: str) -> Path | None:
    if directory is None:
        return None
    prepare_directory(Path(directory), f"the argument {argument}")
    return Path(directory)


def _save_with_trace(run: Run, root: Path, outcome: Outcome) -> Path | None:
    """Save a run under `root`, after repeating it to record its trace if it has none.

    The run is saved without a trace if it does not repeat, as when a test has undone a patch since.
    """
    if not run.trace_limit:
        limit = trace_limit_of(run.scenario)
        again, traced = runner.simulate(run.scenario, run.seed, trace_limit=limit)
        run = traced if again.digest == outcome.digest else run
    return try_save(partial(save_run, root, outcome, run))
