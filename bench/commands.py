"""Time every command and every call of `node.api`, on a usual input and on a large one.

Run `python -m bench.commands`. It generates games, scenarios and a strategy from a seed, and starts
each command with an empty cache. A row has the CPU time for both inputs and their ratio, which is
the growth. Its last columns are for the large input: the CPU time divided by the elapsed time, and
the peak resident memory of the largest process. A call's memory is that of its whole program.

With `--against CHECKOUT`, each row also has the CPU time for the large input divided by that of
another source tree. It needs Linux. `doctor` and the app use the local network.
"""

import argparse
import math
import re
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from bench import print_interpreter
from bench.commands_cases import AT_THE_TABLE, CALL_GROWTH_MAX, CASES, LIBRARY_TASKS, Command, Size
from bench.commands_inputs import Inputs
from bench.commands_runs import Cost, RunFailedError, complete, start
from bench.processes import ROOT
from bench.targets import Target, exit_if_missed

type Measure = Callable[[Inputs, int], dict[str, Cost]]
"""Returns the costs of some rows for an input of the given size."""

ROW = "{:<62} {:>19} {:>9} {:>9} {:>6} {:>5} {:>5} {:>7}"
HEADER = "", "input", "usual ms", "large ms", "growth", "cores", "MB", "against"


def measure_command(case: Command, inputs: Inputs, size: int) -> dict[str, Cost]:
    """Run one command on fresh copies of its inputs. Raises `RunFailedError`."""
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        expand = partial(inputs.expand, size=size, scratch=scratch)
        if case.before:
            complete(inputs.checkout, expand(case.before), scratch, exit_codes=(0, 1))
        if case.beside:
            node = stack.enter_context(start(inputs.checkout, expand(case.beside), scratch))
            node.wait(AT_THE_TABLE)
        if case.until:
            node = stack.enter_context(start(inputs.checkout, expand(case.line), scratch))
            return {case.line: node.wait(case.until)}
        cost, _ = complete(inputs.checkout, expand(case.line), scratch, case.exit_codes)
        return {case.line: cost}


def measure_calls(task: str, inputs: Inputs, size: int) -> dict[str, Cost]:
    """Run a task that times calls of the library. Raises `RunFailedError`."""
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        directory = Path(name, "data")
        if LIBRARY_TASKS[task] == Size.GAMES:
            directory = Path(*inputs.expand("{games}", size, Path(name)))
        cost, calls = inputs.run_task(task, directory, size)
    return {call: Cost(cpu_s, math.nan, cost.memory_mb) for call, cpu_s in calls.items()}


def report(
    measure: Measure, size: Size, factor: int, own: Inputs, other: Inputs | None
) -> Iterator[tuple[str, float, float]]:
    """Print the rows of one measurement, and yield the name, growth and memory of each."""
    usual = measure(own, size.usual)
    large = usual if size == Size.NOTHING else measure(own, size.scaled(factor))
    others = {}
    with suppress(RunFailedError):  # The other tree may lack the command.
        others = measure(other, size.scaled(factor)) if other else {}
    sizes = size.unit and f"{size.usual}, {size.scaled(factor)} {size.unit}"
    for name, cost in large.items():
        growth = cost.cpu_s / usual[name].cpu_s
        against = cost.cpu_s / others[name].cpu_s if name in others else math.nan
        milliseconds = (1_000 * each.cpu_s for each in (usual[name], cost))
        figures = (*milliseconds, growth, cost.cpu_s / cost.wall_s, cost.memory_mb, against)
        print(ROW.format(name, sizes, *map(_figure, figures)), flush=True)
        yield name, growth, cost.memory_mb


def _figure(value: float) -> str:
    return "" if math.isnan(value) else f"{value:.{0 if value >= 100 else 2}f}"


def run_all(only: str, factor: int, own: Inputs, other: Inputs | None) -> Iterator[Target]:
    """Print the rows of the commands and tasks whose names match `only`, and yield targets."""
    print(ROW.format(*HEADER))
    for case in CASES:
        if re.search(only, case.line):
            measure = partial(measure_command, case)
            for name, growth, memory_mb in report(measure, case.size, factor, own, other):
                yield Target(f"the growth of `{name}`", growth, case.growth_max)
                yield Target(f"the MB of `{name}`", memory_mb, case.memory_mb_max)
    for task, size in LIBRARY_TASKS.items():
        if re.search(only, f"library {task}"):
            for name, growth, _ in report(partial(measure_calls, task), size, factor, own, other):
                yield Target(f"the growth of `{name}`", growth, CALL_GROWTH_MAX.get(name, math.inf))


def main() -> None:
    """Run the benchmark from the command line."""
    parser = argparse.ArgumentParser(prog="python -m bench.commands", description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--game", choices=("craps", "sicbo"), default="craps")
    parser.add_argument("--factor", type=int, default=10, help="how much larger an input gets")
    parser.add_argument("--only", default="", metavar="REGEX", help="such as 'log|library'")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep the games for the next run")
    parser.add_argument("--against", type=Path, metavar="CHECKOUT", help="another source tree")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="bench-") as temporary:
        kept = (arguments.keep or Path(temporary)).resolve()
        own, other = Inputs(ROOT, kept / "own", arguments.game, arguments.seed), None
        if arguments.against:
            checkout = arguments.against.resolve()
            other = Inputs(checkout, kept / f"other-{checkout.name}", own.game, own.seed)
        try:
            exit_if_missed(*run_all(arguments.only, arguments.factor, own, other))
        except RunFailedError as error:
            sys.exit(f"a command failed: {error}")


if __name__ == "__main__":
    print_interpreter()
    main()
