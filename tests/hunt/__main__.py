"""Try new seeds of the seeded tests and of the scenarios, on all cores.

A seed that has started runs to its end, so the search ends a little later than asked.
Each failure prints the command that repeats it. The exit code is then 1.
"""

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import click
import msgspec

from netsim.runner.sweep_report import Summary, format_sweep
from netsim.scenario.sources import list_builtin_scenarios, load_scenario
from node.system import use_utf8_streams

PARTY_SCENARIOS = ("party-swarm",)
"""Complete nodes and phones, whose people press any button. It has found the most faults."""
MIXED_SCENARIOS = ("omission", "swarm", "swarm-short")
"""The core scenarios whose seeds differ most from each other."""
SEEDS = 10**9
"""Each search starts at a random seed below this number."""
SWEEP_SECONDS_MIN = 5.0
"""A shorter sweep would spend most of its time starting processes."""
CONCLUSIVE_SEEDS_MIN = 20
"""With fewer seeds, a sweep can lack an event that its scenario expects by chance."""
MODULE = (sys.executable, "-P", "-m")


def _run_pytest(*options: str) -> subprocess.CompletedProcess[str]:
    # Two processes that clean up pytest's shared directory at once can fail each other.
    with TemporaryDirectory(prefix="hunt-", ignore_cleanup_errors=True) as directory:
        command = *MODULE, "pytest", "-q", f"--basetemp={directory}", *options
        return subprocess.run(command, stdout=subprocess.PIPE, encoding="utf-8", check=False)


def hunt_tests(deadline: float, options: Sequence[str] = ("-m", "seeded")) -> bool:
    """Run the tests that `options` select with new seeds until `deadline`. True if all pass."""

    def run_seeds(_core: int) -> bool:
        while True:
            seed = Random().randrange(SEEDS)
            plugin = "-p", "tests.hunt.plugin", f"--deadline={deadline}"
            run = _run_pytest(*plugin, f"--seed={seed}", *options)
            if run.returncode:
                click.echo(f"tests with seed {seed}: FAILED\n{run.stdout}")
                return False
            click.echo(f"tests with seed {seed}: {run.stdout.splitlines()[-1]}")
            if time.monotonic() > deadline:
                return True

    with ThreadPoolExecutor(cores := os.process_cpu_count() or 1) as threads:
        return all([*threads.map(run_seeds, range(cores))])


def sweep_scenario(name: str, seeds: range, seconds: float, runs: Path) -> bool:
    """Run `netsim sweep`. Return True if it passes, and otherwise keep its files in `runs`."""
    options = f"--seeds={seeds[0]}..{seeds[-1]}", f"--seconds={seconds}", f"--runs={runs}"
    command = *MODULE, "netsim", "sweep", name, "--json", *options
    run = subprocess.run(command, capture_output=True, encoding="utf-8", check=False)
    click.echo(run.stderr, nl=False, err=True)
    result = json.loads(run.stdout or "{}")
    if not result.get("run"):
        click.echo(f"netsim sweep {name} {' '.join(options)}: FAILED without saved results")
        return False
    summary, directory = msgspec.convert(result, Summary), Path(result["run"])
    title = f"netsim sweep {name} --seeds {seeds[0]}..{seeds[0] + summary.seeds - 1}"
    if has_failed(summary):
        click.echo(f"{title}: FAILED\n{format_sweep(summary, directory)}")
        return False
    click.echo(f"{title}: {summary.ok} ok, {summary.unknown} inconclusive")
    shutil.rmtree(directory)
    return True


def has_failed(sweep: Summary) -> bool:
    """Return True unless the sweep is ok, or is inconclusive only because it had few seeds."""
    is_short = 0 < sweep.seeds == sweep.planned < CONCLUSIVE_SEEDS_MIN and not sweep.lost
    return sweep.verdict == "violated" or (sweep.verdict == "unknown" and not is_short)


def hunt_scenarios(names: Sequence[str], runs: Path, deadline: float) -> bool:
    """Divide the time among the scenarios, or among a random sample. True if all pass."""
    waiting, passes = Random().sample(names, len(names)), list[bool]()
    while waiting and (not passes or time.monotonic() < deadline):
        seconds = max((deadline - time.monotonic()) / len(waiting), SWEEP_SECONDS_MIN)
        first = Random().randrange(SEEDS)
        passes.append(sweep_scenario(waiting.pop(), range(first, first + SEEDS), seconds, runs))
    return all(passes)


def other_scenarios() -> list[str]:
    """Return the remaining built-in scenarios that have one table and run in virtual time."""
    names = sorted({*list_builtin_scenarios()} - {*PARTY_SCENARIOS, *MIXED_SCENARIOS})
    scenarios = map(load_scenario, names)
    return [each.name for each in scenarios if each.tier != "process" and each.table_count == 1]


@click.command(help=__doc__)
@click.option("--seconds", type=click.IntRange(1), default=300, show_default=True)
@click.option("--runs", type=click.Path(path_type=Path), default="runs/hunt", show_default=True,
              help="Directory for the sweeps that fail.")  # fmt: skip
def main(seconds: int, runs: Path) -> None:
    # The percentage of the time for each part. The last one gets whatever the others leave.
    parts: list[tuple[int, Callable[[float], bool]]] = [
        (12, hunt_tests),
        (8, partial(hunt_scenarios, MIXED_SCENARIOS, runs)),
        (20, partial(hunt_scenarios, other_scenarios(), runs)),
        (60, partial(hunt_scenarios, PARTY_SCENARIOS, runs)),
    ]
    deadline, passes = time.monotonic(), []
    for percent, hunt in parts:
        deadline += seconds * percent / 100
        passes.append(hunt(deadline))
    if not all(passes):
        sys.exit("A seed has failed. Search the output above for FAILED.")


if __name__ == "__main__":
    use_utf8_streams()
    main()
