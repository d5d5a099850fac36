"""The commands of `python -m tests.stress`. Each exits with code 1 if its test fails."""

import json
import multiprocessing
import os
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from itertools import islice
from pathlib import Path

import click
import msgspec
import trio

from netsim.checkers.invariants import InvariantViolationError
from node.network import upnp
from node.replica.genesis import MEMBERS_MAX
from node.storage.internet import NO_PUBLIC_SERVERS_VARIABLE
from node.system import IS_LINUX, use_utf8_streams
from tests.consensus import twins
from tests.harness.simulated_os import run_simulated
from tests.stress.catch_up import BLOCKS, CatchUpRun
from tests.stress.continue_crashes import run_continue_sweeps
from tests.stress.crash_points import run_play_sweeps
from tests.stress.crash_recovery import FLIPS, plan_faults, run_round
from tests.stress.flood import FLOOD_MIB_MAX, FloodRun
from tests.stress.full_lobby import play_three_tables
from tests.stress.groups import GroupRun
from tests.stress.lids import SERIES
from tests.stress.stopping import STRATEGIES, StoppingRun
from tests.stress.stopping_gains import describe_gains, validate_gains

PROGRESS_FILE = Path("runs/torture.json")
"""Stores the number of the next crash-recovery round, so that a later run continues there."""

_stride_option = click.option(
    "--stride", type=click.IntRange(1), default=1, metavar="N",
    help="Inject a fault only at every Nth point.",
)  # fmt: skip
_sample_option = click.option(
    "--seed", type=int, default=0, show_default=True, help="Selects the first of these points."
)


def _sample_points(stride: int, seed: int) -> range:
    """Return the numbers of the points at which to inject a fault. The first point is number 1."""
    return range(1 + seed % stride, sys.maxsize, stride)


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
def stress() -> None:
    """Run long crash, flood, catch-up and Byzantine tests."""


@stress.command("crash-recovery")
@click.option("--seconds", type=float, default=600, show_default=True,
              help="Start no new round after this many seconds.")  # fmt: skip
@click.option("--kills", type=click.IntRange(1),
              help="Instead, run rounds until this run has made this many kills.")  # fmt: skip
@click.option("--seed", type=int, help="Repeat only the round with this number.")
def crash_recovery(seconds: float, kills: int | None, seed: int | None) -> None:
    """Kill nodes and inject disk, clock and network faults.

    Each round is a table of four nodes. Rounds are numbered, and the next invocation continues with
    the next round. The first failing round ends the test, and its data directories are kept.
    """
    _require_linux()
    if seed is not None:
        _run_round(seed)
        return
    number = 1
    if PROGRESS_FILE.exists():
        number = json.loads(PROGRESS_FILE.read_text(encoding="utf-8"))["next"]
    totals: Counter[str] = Counter()
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline if kills is None else totals["kill"] < kills:
        totals += _run_round(number)
        number += 1
        PROGRESS_FILE.parent.mkdir(exist_ok=True)
        PROGRESS_FILE.write_text(json.dumps({"next": number}), encoding="utf-8")
    click.echo(f"all rounds of this run: {_format_counts(totals)}")


def _run_round(number: int) -> Counter[str]:
    """Run one crash-recovery round, and print and return its counts. Exit if it fails."""

    root = Path(tempfile.mkdtemp(prefix=f"crash-recovery-{number}-"))
    try:
        counts = run_round(number, root, plan_faults(number), FLIPS)
    except InvariantViolationError as error:
        click.echo(f"round {number}: {error}\ndata directories: {root}")
        sys.exit(1)
    shutil.rmtree(root)
    click.echo(f"round {number}: {_format_counts(counts)}")
    if missing := [name for name in ("bets", "flips-detected", "crash-states") if not counts[name]]:
        sys.exit(f"round {number} has checked no {' and no '.join(missing)}")
    return counts


@stress.command("crash-points")
@click.option("--only", type=click.Choice(("play", "continue")),
              help="Run only this part of the test.")  # fmt: skip
@_stride_option
@_sample_option
def crash_points(only: str | None, stride: int, seed: int) -> None:
    """Inject a fault at every disk write and sync of a node.

    The node is killed at each write, gets a full disk at each write, and gets an I/O error at each
    sync. It must recover every time without losing or contradicting anything that it stored. The
    test has two parts. In `play`, the node starts and plays. In `continue`, it moves from a stalled
    table to a new one.
    """
    _require_linux()

    def print_sweep(title: str, counts: Mapping[str, int]) -> None:
        click.echo(f"{title} at {_format_counts(counts)}")

    root, started = Path(tempfile.mkdtemp(prefix="crash-points-")), time.monotonic()
    faults: dict[str, int] = {}
    try:
        for part, run_sweeps in (("play", run_play_sweeps), ("continue", run_continue_sweeps)):
            if only in {None, part}:
                faults[part] = trio.run(run_sweeps, root, _sample_points(stride, seed), print_sweep)
    except* InvariantViolationError as errors:
        click.echo("\n".join((*map(str, errors.exceptions), f"data directories: {root}")))
        sys.exit(1)
    shutil.rmtree(root)
    seconds = time.monotonic() - started
    click.echo(
        f"{sum(faults.values())} faults injected ({_format_counts(faults)}) in {seconds:,.0f} s"
    )


@stress.command()
@click.option("--seconds", type=float, default=120, show_default=True,
              help="Duration of the baseline, and also of the flood.")  # fmt: skip
@click.option("--datagrams", type=int, default=0,
              help="Instead, send each node this many unauthenticated datagrams.")  # fmt: skip
@click.option("--followers", type=click.IntRange(0, 64), default=0,
              help="Instead, let this many non-validators request blocks.")  # fmt: skip
def flood(seconds: float, datagrams: int, followers: int) -> None:
    """Flood three nodes with a Byzantine member's messages.

    The nodes must finalize blocks at no less than half of their rate without the flood.
    """
    _require_linux()
    directory = tempfile.TemporaryDirectory(prefix="netsim-")
    run = FloodRun(Path(click.get_current_context().with_resource(directory)))
    if followers:
        baseline, flooded, after = trio.run(run.measure_follower_flood, seconds, followers)
        click.echo(f"{baseline:.2f} blocks/s before, {flooded:.2f} during and {after:.2f} after")
        sys.exit(int(not 0 < baseline <= 2 * flooded or after < 0.8 * baseline))
    if datagrams:
        baseline, flooded, growth_mib = trio.run(run.measure_datagram_flood, seconds, datagrams)
        click.echo(
            f"{baseline:.2f} blocks/s without a flood, {flooded:.2f} while each node received "
            f"{datagrams:,} datagrams; memory grew by {growth_mib:.1f} MiB"
        )
        sys.exit(int(not 0 < baseline <= 2 * flooded or growth_mib > FLOOD_MIB_MAX))
    baseline, flooded = trio.run(run.measure_message_flood, seconds)
    click.echo(f"{baseline:.2f} blocks/s with a silent member, {flooded:.2f} during its flood")
    sys.exit(int(not 0 < baseline <= 2 * flooded))


@stress.command("catch-up")
@click.option("--blocks", type=int, default=BLOCKS, show_default=True,
              help="Blocks that the offline validator misses.")  # fmt: skip
@click.option("--seed", type=int, default=1, show_default=True, help="Seed of the simulation.")
def catch_up(blocks: int, seed: int) -> None:
    """Sync two lagging nodes from one honest peer.

    One is a long-offline validator and the other a new member. The test runs once with state sync
    and once with block sync only, and prints one JSON line for each.
    """
    for state_sync in (True, False):
        with _exit_on_failure(f"state sync {'on' if state_sync else 'off'}", AssertionError):
            result = CatchUpRun(seed, state_sync=state_sync).run(blocks)
        click.echo(json.dumps({"state_sync": state_sync, **msgspec.to_builtins(result)}))


@stress.command("stopping")
@click.option("--seeds", type=click.IntRange(2), default=40, show_default=True,
              help="Number of tables for each strategy.")  # fmt: skip
def stopping(seeds: int) -> None:
    """Check that stopping a game is not profitable.

    A validator freezes the table, withholds its share after it has seen the dice, or continues
    from an earlier block. Each line shows what a strategy gains over honest play.
    """

    for strategy in STRATEGIES:
        gains: list[float] = []
        for seed in range(seeds):
            with _exit_on_failure(f"{strategy}, seed {seed}"):
                gains += StoppingRun(seed).run(strategy)
        alarm_text = validate_gains(strategy, gains)
        click.echo(alarm_text or f"{strategy}: {describe_gains(gains)}")
        if alarm_text:
            sys.exit(1)


@stress.command("groups")
@click.option("--seeds", type=click.IntRange(1), default=200, show_default=True,
              help="Number of runs.")  # fmt: skip
@click.option("--first", type=int, default=0, show_default=True, help="Seed of the first run.")
@click.option("--founders", type=click.IntRange(3, MEMBERS_MAX), default=MEMBERS_MAX,
              show_default=True, help="The most founders. 3 and 4 cause latecomers.")  # fmt: skip
def groups(seeds: int, first: int, founders: int) -> None:
    """Found tables, continue games and admit players beside a Byzantine member.

    Four honest computers run the state machine for the next table, the roster and the queue of join
    requests under link losses, partitions, crashes and restored backups. The first failing seed
    ends the test.
    """

    totals: Counter[str] = Counter()
    for number in range(first, first + seeds):
        with _exit_on_failure(f"seed {number}"):
            totals += GroupRun(number, founders).run() + Counter(runs=1)
    click.echo(f"no violation: {_format_counts(totals)}")


@stress.command("full-lobby")
@click.option("--seed", type=int, default=0, show_default=True, help="Seed of the simulation.")
def full_lobby(seed: int) -> None:
    """Take 24 programs through Play again and Continue.

    They start from a full lobby. All must get to each table with their stacks, by one click each.
    """
    os.environ[upnp.DISABLE_VARIABLE] = os.environ[NO_PUBLIC_SERVERS_VARIABLE] = "1"
    with tempfile.TemporaryDirectory(prefix="lobby-") as root, _exit_on_failure(f"seed {seed}"):
        run_simulated(partial(play_three_tables, Path(root), click.echo), str(seed))


@stress.command("lids")
@click.option("--only", type=click.Choice([*SERIES]), multiple=True, metavar="SERIES",
              help="Run only this series, such as roll-lid-3 (repeatable).")  # fmt: skip
@_stride_option
@_sample_option
def lids(only: tuple[str, ...], stride: int, seed: int) -> None:
    """Interrupt every message of a roll, a move and a return.

    The sender's lid closes, or it loses power. A failure prints a scenario for `netsim run`.
    """
    numbers = _sample_points(stride, seed)
    with multiprocessing.get_context("spawn").Pool() as pool:
        runs = {
            name: pool.apply_async(SERIES[name].count_fates, [numbers]) for name in only or SERIES
        }
        for name, run in runs.items():
            with _exit_on_failure(name):
                fates = run.get()
            click.echo(f"{name}: {fates.total()} runs: {_format_counts(fates)}")
            if not fates and stride == 1:
                sys.exit(f"{name} has interrupted no message")


@stress.command("twins")
@click.option("--validators", type=click.IntRange(4, 7), default=4, show_default=True,
              help="Number of validators.")  # fmt: skip
@click.option("--views", type=int, default=twins.VIEWS, show_default=True,
              help="Number of views in which the network is partitioned.")  # fmt: skip
@click.option("--sample", type=int, help="Run this many random scenarios instead of all.")
@click.option("--seed", type=int, default=0, show_default=True, help="Seed of the random sample.")
@click.option("--part", type=click.IntRange(1), nargs=2, default=(1, 1), metavar="I N",
              help="Divide the scenarios into N parts, and run only part I.")  # fmt: skip
def run_twins(
    validators: int, views: int, sample: int | None, seed: int, part: tuple[int, int]
) -> None:
    """Run one validator as two nodes, under all partitions."""
    number, parts = part
    if number > parts:
        raise click.BadParameter(f"there is no part {number} of {parts}", param_hint="--part")
    scenarios = (
        twins.scenarios(validators, views)
        if sample is None
        else twins.sample(validators, sample, seed, views)
    )
    started, count = time.perf_counter(), 0
    for scenario in islice(scenarios, number - 1, None, parts):
        with _exit_on_failure(str(scenario), AssertionError):
            twins.run_scenario(scenario)
        count += 1
        if count % 1_000 == 0:
            click.echo(f"{count} scenarios passed")
    click.echo(f"{count} scenarios passed in {time.perf_counter() - started:.0f} s")


@contextmanager
def _exit_on_failure(
    case: str, failure: type[Exception] = InvariantViolationError
) -> Iterator[None]:
    """Print the error and exit with code 1 if the `with` body raises a `failure` exception.

    `case` names the test case, and is printed before the error. Any other exception propagates,
    with `case` added as a note.
    """
    try:
        yield
    except failure as error:
        click.echo(f"{case}: {error}")
        sys.exit(1)
    except Exception as error:
        error.add_note(case)
        raise


def _require_linux() -> None:
    if not IS_LINUX:
        raise click.UsageError(
            "this stress test needs Linux; catch-up, full-lobby, groups, lids, stopping and twins "
            "do not"
        )


def _format_counts(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{name} {count:,}" for name, count in sorted(counts.items()))


if __name__ == "__main__":
    use_utf8_streams()
    stress()
