"""The `netsim` command line. The exit code reports the verdict.

Exit codes: 0 if all checks passed, 1 for a violation, 2 if the result is inconclusive, 64 for a
usage error, 130 after Ctrl-C, 143 after SIGTERM or SIGHUP, and 141 if the output pipe was closed.
"""

import json
import os
import re
import sys
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from time import time_ns
from typing import Any, cast, override

import click
from msgspec.structs import replace

from netsim import api
from netsim.api import load_scenario
from netsim.model.distributions import parse_duration
from netsim.model.interrupts import Interrupts, ResultInterrupt
from netsim.runner.artifacts import (
    TABLE_TRACE_MAX,
    prepare_directory,
    query_sweep,
    save_run,
    trace_limit_of,
    try_save,
)
from netsim.runner.plugins import attach_plugins
from netsim.runner.record import record_table
from netsim.runner.releases import maker_of_token, needs_text
from netsim.runner.simulate import RunInterrupt, simulate
from netsim.runner.sweep import parse_seeds
from netsim.scenario.counters import never_reached, unused_classes
from netsim.scenario.plugin_file import read_plugin
from netsim.scenario.replay_token import TOKEN_PATTERN, Token, TokenError, parse_token
from netsim.scenario.schema import SEED_MAX, Scenario
from netsim.scenario.sources import list_builtin_scenarios, read_builtin_scenario
from netsim.scenario.toml_errors import shorten
from netsim.tiers.outcome import Outcome, Run
from node.cli.broken_pipe import BrokenPipeGroup
from node.cli.progress import ProgressLine
from node.errors import OperatorError
from node.startup import EXIT_INTERRUPTED
from node.storage.files import list_directory
from node.storage.toml import NUMBER_DIGITS_MAX
from node.system import use_utf8_streams
from node.views.wording import plural

EXIT_CODES = {"ok": 0, "violated": 1, "unknown": 2}
EXIT_USAGE = 64
SEED_BITS = 48
PRINTED_FAILURES_MAX = 20
"""Limit on printed failures per run. The saved results contain all of them."""


class _Number(click.IntRange):
    """An integer option that names its limit even if the value is too long for `int`."""

    @override
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if len(str(value)) > NUMBER_DIGITS_MAX:
            limit = self.max or f"{NUMBER_DIGITS_MAX} digits"
            self.fail(f"{value!s:.20}... exceeds the limit of {limit}.", param, ctx)
        return super().convert(value, param, ctx)


_JOBS = _Number(1, 1024)
_JOBS_HELP = "Worker processes for a scenario with several tables (default: one per core)."
_plugin_option = click.option(
    "--plugin", "plugins", multiple=True, metavar="FILE", type=click.Path(path_type=Path),
    help="Python file with your own strategies, invariants or player behaviors (repeatable).",
)  # fmt: skip
_saved_seed_option = click.option(
    "--seed", type=_Number(0, SEED_MAX),
    help="Use this seed of a saved sweep, whose directory then takes the place of TOKEN.",
)  # fmt: skip


class _UsageError(click.ClickException):
    exit_code = EXIT_USAGE


@contextmanager
def _usage_errors(*types: type[Exception]) -> Iterator[None]:
    """Turn any exception of `types` that the `with` body raises into a usage error."""
    try:
        yield
    except types as error:
        raise _UsageError(str(error)) from None


class _Commands(BrokenPipeGroup):
    """The click command group, which reports an `OperatorError` or an interruption in one line."""

    @override
    def invoke(self, ctx: click.Context) -> object:
        interrupts = ctx.ensure_object(Interrupts)
        with _usage_errors(OperatorError), interrupts.installed():
            with interrupts.catching():
                return super().invoke(ctx)
            click.echo(str(interrupts.caught) or "interrupted", err=True)
            return interrupts.exit_code


def _interrupts() -> Interrupts:
    return click.get_current_context().ensure_object(Interrupts)


def _simulate(scenario: Scenario, seed: int, **options: Any) -> tuple[Outcome, Run]:  # noqa: ANN401
    """Call `simulate` with a progress line. After an interruption, return the results so far."""
    with _progress_line(scenario) as progress, _interrupts().catching():
        return simulate(scenario, seed, progress=progress, **options)
    if isinstance(caught := _interrupts().caught, RunInterrupt):
        return caught.outcome, caught.run
    raise KeyboardInterrupt(f"{scenario.name} seed {seed}: interrupted")


def _result_so_far[T](work: Callable[[], T]) -> T:
    """Return the result of a sweep or a search, or what it had when it was interrupted."""
    with _interrupts().catching():
        return work()
    if isinstance(caught := _interrupts().caught, ResultInterrupt):
        return cast("T", caught.result)
    raise KeyboardInterrupt(str(caught))


def _load_token(text: str, seed: int | None, plugins: Sequence[Path]) -> tuple[Token, str]:
    """Parse a token. `text` may also be the directory of a run, or with `seed` of a sweep.

    The second result names the release that made the run, or is "" for this one.
    """
    from netsim.runner.report import maker_of_saved, token_of_run

    source = Path(text)
    is_saved = os.path.isdir(text)  # noqa: PTH112  (never raises, even for a long token)
    if seed is not None:
        match query_sweep(source, "SELECT token FROM seed WHERE seed = ? LIMIT 1", seed):
            case [(str(found),)] if found:
                text = found
            case _:
                raise _UsageError(f"{text} has no finished run of seed {seed}; use `netsim run`")
    elif is_saved:
        text = token_of_run(source)
    maker = maker_of_saved(source) if is_saved else maker_of_token(text)
    files = [read_plugin(path) for path in plugins]
    try:
        token = parse_token(text)
    except TokenError as error:
        if maker and TOKEN_PATTERN.fullmatch("".join(text.split())):
            raise TokenError(f"{error}; {needs_text(maker)}") from None
        raise
    token.check_plugins(files)
    return replace(token, scenario=attach_plugins(token.scenario, files)), maker


def _exit_if_diverged(token: Token, maker: str, outcome: Outcome) -> None:
    """Exit unless a complete replay has repeated the run of `token`."""
    # An added invariant that fails ends the run early. Its verdict matters more than the digest.
    has_added_plugins = len(token.scenario.plugins) > len(token.plugins)
    if outcome.digest == token.digest or (has_added_plugins and outcome.violations):
        return
    origin = f"the token was created by build {token.build} with Python {token.python}"
    click.echo(
        f"the replay diverged: expected digest {token.digest}, got {outcome.digest}; "
        + (needs_text(maker) if maker else origin),
        err=True,
    )
    sys.exit(EXIT_CODES["unknown"])


def _require_same_run(token: Token, maker: str, jobs: int = 1) -> None:
    """Exit if another release made a run, and this one does not repeat it."""
    if maker:
        outcome, _ = _simulate(token.scenario, token.seed, jobs=jobs)
        _interrupts().exit_if_caught()
        _exit_if_diverged(token, maker, outcome)


@click.group(cls=_Commands, context_settings={"help_option_names": ["-h", "--help"]})
def cli() -> None:
    """Simulate BitCraps tables under injected faults, and check safety and liveness."""


@cli.command("list")
@click.option("--json", "as_json", is_flag=True, help="Print the list as JSON.")
def list_scenarios(as_json: bool) -> None:
    """List the built-in scenarios."""
    scenarios = [(name, load_scenario(name)) for name in list_builtin_scenarios()]
    if as_json:
        rows = [
            {
                "name": name,
                "description": scenario.description,
                "tier": scenario.tier,
                "nodes": scenario.nodes.count,
            }
            for name, scenario in scenarios
        ]
        click.echo(json.dumps(rows))
        return
    for name, scenario in scenarios:
        click.echo(f"{name:24} {scenario.description}")


@cli.command()
@click.argument("name")
def show(name: str) -> None:
    """Print the built-in scenario NAME, as a starting point for your own.

    To edit and run it, save it first: netsim show party > mine.toml
    """
    click.echo(read_builtin_scenario(name), nl=False)


@cli.command()
@click.argument("scenario")
@click.option("--seed", type=_Number(0, SEED_MAX),
              help="Seed (default: the scenario's seed, or a random one).")  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@click.option("--runs", type=click.Path(path_type=Path), default=Path("runs"), show_default=True,
              help="Directory in which to save the results and the trace.")  # fmt: skip
@click.option("--no-save", is_flag=True, help="Do not save the results or the trace.")
@click.option("--jobs", type=_JOBS, default=os.process_cpu_count, help=_JOBS_HELP)
@_plugin_option
def run(  # noqa: PLR0917  (one parameter per option)
    scenario: str,
    seed: int | None,
    as_json: bool,
    runs: Path,
    no_save: bool,
    jobs: int,
    plugins: Sequence[Path],
) -> None:
    """Run SCENARIO, a built-in name or a TOML file, with one seed."""
    parsed = load_scenario(scenario, plugins)
    if not no_save:
        prepare_directory(runs, "--runs")
    if seed is None:
        seed = parsed.seed
    if seed is None:
        seed = time_ns() % 2**SEED_BITS
    # Process-tier runs are not reproducible, so each one gets a unique directory.
    needs_own_directory = parsed.tier == "process" and not no_save
    directory = (
        runs / f"{parsed.name}-{seed}-{time_ns() // 1_000_000}" if needs_own_directory else None
    )
    trace_limit = 0 if no_save else trace_limit_of(parsed)
    outcome, finished = _simulate(
        parsed, seed, trace_limit=trace_limit, directory=directory, jobs=jobs
    )
    saved_to = None if no_save else try_save(partial(save_run, runs, outcome, finished))
    _print_outcome(outcome, as_json=as_json, extra={"run": str(saved_to or "")})
    _interrupts().exit_if_caught()
    sys.exit(EXIT_CODES[outcome.verdict])


def _parse_time_ms(text: str) -> int:
    """Parse a virtual time such as "800ms" into milliseconds. A bare number means seconds."""
    time_us = parse_duration(f"{text}s" if re.fullmatch(r"\d+(\.\d+)?", text) else text)
    if time_us < 0:
        raise ValueError(f"{text!r} is before the start")
    return time_us // 1_000


@cli.command()
@click.argument("token")
@_saved_seed_option
@click.option("--until", help="Stop at this time, such as 12s or 800ms; a bare number is seconds.")
@click.option("--node", type=_Number(0), help="Print the trace events of this node.")
@click.option("--table", type=_Number(0), default=0,
              help="Table for --node and --record (default: 0).")  # fmt: skip
@click.option("--record", type=click.Path(path_type=Path), metavar="DIR",
              help="Save each node's recording and any log, for `bitcraps log DIR`.")  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@click.option("--jobs", type=_JOBS, default=os.process_cpu_count, help=_JOBS_HELP)
@_plugin_option
def replay(  # noqa: PLR0917  (one parameter per option)
    token: str,
    seed: int | None,
    until: str | None,
    node: int | None,
    table: int,
    record: Path | None,
    as_json: bool,
    jobs: int,
    plugins: Sequence[Path],
) -> None:
    """Repeat the run that TOKEN describes, and verify that its digest matches.

    In place of TOKEN, you can give the directory that `netsim run` has saved.
    """
    parsed, maker = _load_token(token, seed, plugins)
    try:
        until_ms = None if until is None else _parse_time_ms(until)
    except ValueError as error:
        raise _UsageError(shorten(str(error))) from None
    if not 0 <= table < parsed.scenario.table_count:
        raise _UsageError(
            f"there is no table {table}; the last is {parsed.scenario.table_count - 1}"
        )
    hosts = parsed.scenario.table_size + parsed.scenario.nodes.newcomers
    if node is not None and node >= hosts:
        raise _UsageError(f"there is no node {node}; the last is {hosts - 1}")
    if until_ms is not None:  # A part of a run has no digest.
        _require_same_run(parsed, maker, jobs)
    if record is not None:
        if parsed.scenario.tier == "process":
            raise _UsageError(
                "--record does not apply to tier process; `netsim run` saves its nodes' recordings"
            )
        prepare_directory(record, "--record")
        # The nodes would resume from the stores in it, and delete its old recordings.
        if list_directory(record):
            raise _UsageError(f"{record} is not empty; --record needs a new or empty directory")
        if parsed.scenario.tier == "core":
            record_table(parsed.scenario, parsed.seed, table, record, until_ms)
    trace_limit = TABLE_TRACE_MAX if node is not None else 0
    outcome, finished = _simulate(
        parsed.scenario,
        parsed.seed,
        trace_limit=trace_limit,
        traced_table=table,
        until_ms=until_ms,
        directory=record if parsed.scenario.tier == "node" else None,
        jobs=jobs,
    )
    is_reproduced = until_ms is not None or outcome.digest == parsed.digest
    if node is not None and not as_json:
        _print_node(finished, table, node)
    _print_outcome(outcome, as_json=as_json, extra={"same": is_reproduced})
    _interrupts().exit_if_caught()
    if until_ms is None:
        _exit_if_diverged(parsed, maker, outcome)
    if until_ms is None and is_reproduced and not as_json:
        click.echo("  the digest matches the original run")
    sys.exit(EXIT_CODES[outcome.verdict])


@cli.command()
@click.argument("scenario")
@click.option("--seeds", default="0..99", show_default=True, help="A seed or a range like 0..9999.")
@click.option("--jobs", type=_JOBS, help="Local worker processes (default: one per core).")
@click.option("--seconds", type=float, help="Start no new seed after this many seconds.")
@click.option("--engine", type=click.Choice(["local", "dask"]), default="local", show_default=True,
              help="Run the seeds on this machine or on a Dask cluster.")  # fmt: skip
@click.option("--scheduler", help="Address of the Dask scheduler, as tcp://HOST:PORT.")
@click.option("--runs", type=click.Path(path_type=Path), default=Path("runs"), show_default=True,
              help="Directory in which to save the results.")  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@_plugin_option
def sweep(  # noqa: PLR0917  (one parameter per option)
    scenario: str,
    seeds: str,
    jobs: int | None,
    seconds: float | None,
    engine: str,
    scheduler: str | None,
    runs: Path,
    as_json: bool,
    plugins: Sequence[Path],
) -> None:
    """Run SCENARIO with many seeds.

    One seed in twenty is repeated in a second process to check that runs are deterministic.
    """
    parsed = load_scenario(scenario, plugins)
    with _usage_errors(ValueError):
        seed_range = parse_seeds(seeds)
    if engine == "dask" and not re.fullmatch(r"(\w+://)?\S+:\d+", scheduler or ""):
        raise _UsageError("the dask engine needs --scheduler tcp://HOST:PORT")
    if engine == "dask" and jobs is not None:
        raise _UsageError("--jobs needs --engine local; on a cluster, use dask worker --nthreads")
    if engine == "local" and scheduler is not None:
        raise _UsageError("--scheduler needs --engine dask")
    prepare_directory(runs, "--runs")
    # After an interruption, the verdict cannot be `ok` unless all seeds had ended.
    outcome = _result_so_far(
        lambda: api.sweep(
            parsed, seed_range, jobs=jobs, seconds=seconds, scheduler=scheduler, runs=runs
        )
    )
    click.echo(json.dumps(outcome.details) if as_json else outcome.summary)
    sys.exit(EXIT_CODES[outcome.verdict])


@cli.command()
@click.argument("path", type=click.Path(path_type=Path))
def report(path: Path) -> None:
    """Write the HTML report of a saved run or sweep.

    PATH is a directory that `netsim run` or `netsim sweep` saved.
    """
    from netsim.runner.report import sweep_text

    page, text = api.report(path), sweep_text(path)
    click.echo(f"{text}\n\n{page}" if text else page)


@cli.command("shrink")
@click.argument("token")
@_saved_seed_option
@click.option("--runs-max", type=_Number(1, 100_000), default=400, show_default=True,
              help="Limit on the number of trial runs.")  # fmt: skip
@click.option("--out", type=click.Path(path_type=Path), default=Path(), show_default=".",
              help="Directory for the reduced scenario file.")  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@_plugin_option
def shrink_run(  # noqa: PLR0917  (one parameter per option)
    token: str, seed: int | None, runs_max: int, out: Path, as_json: bool, plugins: Sequence[Path]
) -> None:
    """Reduce the failing run of TOKEN to a smaller one that violates the same rule.

    In place of TOKEN, you can give the directory that `netsim run` has saved.
    """
    parsed, maker = _load_token(token, seed, plugins)
    prepare_directory(out, "--out")
    _require_same_run(parsed, maker)

    def print_progress(text: str) -> None:
        if not as_json:
            click.echo(f"  {text}", err=True)

    shrunk = _result_so_far(
        lambda: api.shrink(
            parsed.scenario, parsed.seed, runs_max=runs_max, out=out, on_progress=print_progress
        )
    )
    if (caught := _interrupts().caught) is not None:
        click.echo(f"{str(caught) or 'interrupted'}; saving the smallest run so far", err=True)
    if shrunk is None:
        click.echo("nothing to shrink: the token's run violates no rule with this code", err=True)
        sys.exit(EXIT_CODES["unknown"])
    extra = {"file": str(shrunk.file), "runs": shrunk.runs, "faults": len(shrunk.scenario.fault)}
    if not as_json:
        click.echo(
            f"{plural(len(shrunk.scenario.fault), 'fault')} left "
            f"after {plural(shrunk.runs, 'run')}; wrote {shrunk.file}"
        )
    _print_outcome(shrunk.outcome, as_json=as_json, extra=extra)
    _interrupts().exit_if_caught()
    sys.exit(EXIT_CODES["violated"])


def _print_counters(counters: Mapping[str, int]) -> None:
    if reached := [f"{name} {count:,}" for name, count in sorted(counters.items()) if count]:
        click.echo(f"  {', '.join(reached)}")
    if names := never_reached(counters):
        click.echo(f"  never reached: {', '.join(names)}")


@contextmanager
def _progress_line(scenario: Scenario) -> Iterator[Callable[[int], None]]:
    """Yield a function that shows a run's virtual time on a terminal line.

    The line is erased when the `with` body ends.
    """
    line = ProgressLine()

    def progress(now_ms: int) -> None:
        seconds, left = now_ms / 1000, "finishing"
        if now_ms < scenario.duration.ms:  # The run's end after that cannot be predicted.
            left = line.time_left(now_ms, scenario.duration.ms)
        line.draw(f"{seconds:.0f} s simulated, {seconds / line.seconds:.2f} s/s, {left}")

    with line:
        yield progress


def _print_node(finished: Run, table: int, node: int) -> None:
    if table in finished.traffic and (from_ms := finished.traffic[table].complete_from_ms):
        click.echo(
            f"The messages before {from_ms} ms are a sample. "
            "To see all messages before an earlier time, pass that time to --until.",
            err=True,
        )
    for event in finished.traces.get(table, []):
        if node in {event.host, event.peer}:
            destination = (
                f" -> {event.peer} at {event.at_ms} ({event.size} bytes)" if event.peer >= 0 else ""
            )
            click.echo(f"{event.ms:>9} ms  {event.host:>3} {event.kind}{destination} {event.text}")


def _print_outcome(outcome: Outcome, *, as_json: bool, extra: dict[str, Any]) -> None:
    if as_json:
        click.echo(json.dumps({**outcome.to_dict(), **extra}))
        return
    speed = outcome.events / max(outcome.wall_seconds, 1e-6)
    verb = "of real time" if outcome.tier == "process" else "simulated"
    unused = unused_classes(outcome.counters) if outcome.verdict == "ok" else ()
    caveat = f", but it did not use {', '.join(unused)}" if unused else ""
    click.echo(f"{outcome.name} seed {outcome.seed}: {outcome.verdict}{caveat}")
    for violation in outcome.violations[:PRINTED_FAILURES_MAX]:
        click.echo(f"  {violation.describe()}")
    if len(outcome.violations) > PRINTED_FAILURES_MAX:
        click.echo(f"  and {len(outcome.violations) - PRINTED_FAILURES_MAX} more tables")
    if outcome.interruption:
        click.echo(f"  {outcome.interruption}")
    for missing in outcome.missing:
        click.echo(f"  inconclusive, missing: {missing}")
    if outcome.skipped:
        click.echo(f"  drawn, but did not happen: {', '.join(outcome.skipped)}")
    click.echo(
        f"  {outcome.sim_seconds:.1f} s {verb} in {outcome.wall_seconds:.2f} s, "
        f"{outcome.events:,} events, {speed:,.0f} events/s"
    )
    click.echo(f"  {outcome.note}")
    _print_counters(outcome.counters)
    if extra.get("run"):
        click.echo(f"  saved in {extra['run']}")
    if not outcome.interruption:  # No replay would stop at the same point.
        click.echo(f"  replay {outcome.token}")


def run_command() -> int:
    """Run the command line and return one of the exit codes in the module docstring."""
    use_utf8_streams()
    try:
        code = cli.main(standalone_mode=False)
    except click.ClickException as error:
        error.show()
        code = EXIT_USAGE
    except OSError as error:
        # Some OSErrors carry a file name and a system message; others carry only their own text.
        message = (
            f"{error.strerror}: {error.filename}" if error.filename else error.strerror or error
        )
        click.echo(f"Error: {message}", err=True)
        code = EXIT_USAGE
    except click.Abort:
        code = EXIT_INTERRUPTED
    except Exception:  # noqa: BLE001  (Python's exit code 1 would mean a violation)
        traceback.print_exc()
        click.echo("This is an internal error in netsim, not a protocol violation.", err=True)
        code = EXIT_CODES["unknown"]
    return code if isinstance(code, int) else 0
