"""Measure the CPU time of simulated seeds, optionally against another commit.

Each commit runs its own built-in scenarios, in one process per workload, like a worker of a sweep.
The two processes start each seed together, so other load on the machine affects both alike. The
imports are not counted. If two commits give a seed the same digest, they have done the same run.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from bench import print_interpreter
from bench.commit import check_out
from bench.processes import ROOT
from netsim.runner.sweep import parse_seeds

SIXTEEN_NODES = """
name = "sixteen"
tier = "node"
duration = "1500ms"
nodes.count = 16
liveness.rolls = 0
expect = {bets = 0, rolls = 0}
"""
"""Sixteen nodes of the node tier start and bet. A roll would take several times as long."""
WORKLOADS = {"party-swarm": "party-swarm", "swarm": "swarm", "sixteen": SIXTEEN_NODES}
"""The name of a built-in scenario, or the text of another, by the workload's name."""
_WORKER = """
import json, sys, time, netsim, netsim.tiers.node.run
source = sys.argv[1]
scenario = (netsim.parse_scenario if "=" in source else netsim.load_scenario)(source)
for line in sys.stdin:
    start = time.process_time()
    outcome = netsim.simulate(scenario, int(line))
    seconds = time.process_time() - start
    print(json.dumps([seconds, outcome.sim_seconds, outcome.verdict, outcome.digest]), flush=True)
"""


class Seed(NamedTuple):
    """The cost and the result of one run."""

    cpu_seconds: float
    sim_seconds: float
    verdict: str
    digest: str


@contextmanager
def _worker(checkout: Path, source: str) -> Iterator[Callable[[int], Seed]]:
    """Yield a function that runs a seed with the code in `checkout`."""
    with subprocess.Popen(
        [sys.executable, "-P", "-c", _WORKER, source],
        env={**os.environ, "PYTHONPATH": str(checkout)},
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
    ) as process:  # fmt: skip

        def run(seed: int) -> Seed:
            assert process.stdin is not None, "opened as a pipe"
            assert process.stdout is not None, "opened as a pipe"
            print(seed, file=process.stdin, flush=True)
            if not (line := process.stdout.readline()):
                raise SystemExit(f"the simulator in {checkout} has failed at seed {seed}")
            return Seed(*json.loads(line))

        yield run


def measure(source: str, seeds: range, checkouts: Mapping[str, Path]) -> dict[str, list[Seed]]:
    """Run the seeds of a scenario in each checkout, and return the runs by the checkout's name."""
    runs: dict[str, list[Seed]] = {name: [] for name in checkouts}
    with ThreadPoolExecutor() as threads, ExitStack() as stack:
        workers = [stack.enter_context(_worker(path, source)) for path in checkouts.values()]
        for seed in seeds:
            futures = [threads.submit(run, seed) for run in workers]
            for results, future in zip(runs.values(), futures, strict=True):
                results.append(future.result())
    return runs


def format_runs(workload: str, runs: Mapping[str, list[Seed]]) -> Iterator[str]:
    """Yield a line for each checkout. The later ones have the first one's ratio to them."""
    ours = next(iter(runs.values()))
    for name, seeds in runs.items():
        cpu, simulated = sum(s.cpu_seconds for s in seeds), sum(s.sim_seconds for s in seeds)
        line = (
            f"{workload:12} {name:10} {cpu / len(seeds):6.2f} CPU s a seed, "
            f"{simulated / cpu:6.2f} times real time, {sum(s.verdict == 'ok' for s in seeds)} ok"
        )
        if seeds is not ours:
            same = sum(a.digest == b.digest for a, b in zip(ours, seeds, strict=True))
            ratio = sum(s.cpu_seconds for s in ours) / cpu
            line += f"; we need {ratio:.2f} of its time, {same} of {len(seeds)} digests are equal"
        yield line


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=[*WORKLOADS])
    parser.add_argument("--seeds", type=parse_seeds, default="0..9", help="a range like 0..9")
    parser.add_argument("--against", metavar="COMMIT", help="also run this commit")
    arguments = parser.parse_args()
    print_interpreter()
    with tempfile.TemporaryDirectory() as directory:
        checkouts = {"ours": ROOT}
        if arguments.against:
            checkouts[arguments.against] = check_out(arguments.against, Path(directory, "code"))
        for workload in arguments.workloads:
            runs = measure(WORKLOADS[workload], arguments.seeds, checkouts)
            print(*format_runs(workload, runs), sep="\n", flush=True)


if __name__ == "__main__":
    main()
