"""Measure the CPU time, wake-ups and memory of a node at a new table, and after many rolls.

Run `python -m bench.footprint --rolls 10000`.

Four node processes play with bots, as fast as they can, until the bots stop. The nodes then stay
connected and idle. This is done twice: with one roll, and with `--rolls` rolls. Each figure is the
median of the four nodes. Memory is the resident set size.

With `--against CHECKOUT`, it instead compares the CPU time of a roll with that in another source
tree. Both play at the same time, so that other load on the machine affects them alike.
"""

import argparse
import json
import operator
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

import psutil
import trio

from bench import print_interpreter
from bench.processes import ROOT
from node.app.demo_table import (
    NAMES,
    STALL_TIMEOUT_SECONDS,
    DemoPlan,
    NodeProcess,
    open_table,
    prepare,
)
from node.control.control_socket import open_control
from node.game.params import KB_PER_MINUTE_MAX

NODES = 4
RULES = ("betting_min_ms=0", "betting_max_ms=600000", f"kb_per_minute={KB_PER_MINUTE_MAX}")
"""The bots roll without waiting, and the table does not roll by itself while it is idle."""
POLL_SECONDS = 1
MIB = 2**20


async def wait_for_rolls(node: NodeProcess, rolls: int) -> None:
    """Wait until a node has settled `rolls` rolls. Raises `trio.TooSlowError` if play stalls."""
    settled = 0
    with trio.fail_after(STALL_TIMEOUT_SECONDS) as stall:
        async with await open_control(node.data_dir.root) as client:
            while (latest := (await client.view()).rolls) < rolls:
                if latest > settled:
                    settled, stall.relative_deadline = latest, STALL_TIMEOUT_SECONDS
                await trio.sleep(POLL_SECONDS)


def cpu_seconds(processes: Sequence[psutil.Process]) -> float:
    """Return the median CPU time that the processes have used so far."""
    return median(sum(process.cpu_times()[:2]) for process in processes)


def wakeups(processes: Sequence[psutil.Process]) -> list[int]:
    """Return how often each process has gone to sleep. Linux counts only its main thread."""
    return [process.num_ctx_switches().voluntary for process in processes]


def size_mib(directory: Path) -> float:
    """Return the total size of the files below `directory`."""
    return sum(path.stat().st_size for path in directory.rglob("*") if path.is_file()) / MIB


async def measure(root: Path, rolls: int, idle_seconds: float) -> dict[str, float]:
    """Play `rolls` rolls at a new table in `root`, and return a node's use of resources."""
    plan = DemoPlan(root=root, names=NAMES[:NODES], you=None, rolls=rolls, rules=RULES)
    nodes = prepare(plan)
    async with open_table(plan, nodes):
        processes = [psutil.Process(node.process.pid) for node in nodes if node.process]
        for node in nodes:
            await wait_for_rolls(node, rolls)
        await trio.sleep(POLL_SECONDS)  # The last payout's messages are still in flight.
        played_s, woken = cpu_seconds(processes), wakeups(processes)
        await trio.sleep(idle_seconds)
        idle_wakeups = median(map(operator.sub, wakeups(processes), woken, strict=False))
        return {
            "rolls": rolls,
            "cpu_s": round(played_s, 1),
            "idle_cpu_percent": round(100 * (cpu_seconds(processes) - played_s) / idle_seconds, 2),
            "idle_wakeups_per_s": round(idle_wakeups / idle_seconds, 1),
            "memory_mib": round(median(each.memory_info().rss for each in processes) / MIB, 1),
            "disk_mib": round(median(size_mib(node.data_dir.root) for node in nodes), 1),
        }


def measure_roll_ms(checkout: Path, rolls: int) -> float:
    """Run this benchmark in `checkout`, and return a node's CPU time per roll after the first."""
    output = subprocess.check_output(
        [sys.executable, "-P", "-m", "bench.footprint", f"--rolls={rolls}", "--idle=0.1"],
        env={**os.environ, "PYTHONPATH": str(checkout.resolve()), "PYTHONDONTWRITEBYTECODE": ""},
    )
    tables = json.loads(output)
    return 1_000 * float(tables["played"]["cpu_s"] - tables["new"]["cpu_s"]) / (rolls - 1)


def compare_checkouts(other: Path, rolls: int) -> None:
    with ThreadPoolExecutor() as pool:
        own_ms, other_ms = pool.map(measure_roll_ms, (ROOT, other), (rolls, rolls))
    figures = {"roll_cpu_ms": own_ms, "other_roll_cpu_ms": other_ms, "ratio": own_ms / other_ms}
    print(json.dumps({name: round(value, 2) for name, value in figures.items()}))


def main() -> None:
    """Run the benchmark and print one JSON object."""
    parser = argparse.ArgumentParser(prog="python -m bench.footprint", description=__doc__)
    parser.add_argument("--rolls", type=int, default=10_000, help="rolls at the second table")
    parser.add_argument("--idle", type=float, default=30, help="seconds of each idle period")
    parser.add_argument("--against", type=Path, metavar="CHECKOUT", help="another source tree")
    arguments = parser.parse_args()
    if arguments.against:
        compare_checkouts(arguments.against, arguments.rolls)
        return
    result = {}
    for name, rolls in (("new", 1), ("played", arguments.rolls)):
        with tempfile.TemporaryDirectory(prefix="bitcraps-") as directory:
            result[name] = trio.run(measure, Path(directory), rolls, arguments.idle)
    print(json.dumps(result))


if __name__ == "__main__":
    print_interpreter()
    main()
