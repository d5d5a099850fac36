"""Benchmark the CPU time that a `bitcraps` command needs before it does any work.

Run `python -m bench.startup`. It prints the median for each command line, in seconds.

`COMMAND --help` imports the command's module and exits, so it measures that command's imports.

With `--standalone FILE`, it instead starts the app with that file and with the installed command in
turn, and prints the median times until the link appears. It fails if the file is too slow.

With `--against CHECKOUT`, it compares the CPU time until the link with that of another source tree.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import sysconfig
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import psutil

from bench import print_interpreter
from bench.processes import ROOT
from bench.targets import Target, exit_if_missed
from node.system import OWN_COMMAND

COMMAND_LINES = ("--help", "host --help", "join --help", "status --help", "run --help")
STANDALONE_RATIO_MAX = 3
"""The standalone file, which first unpacks itself, may take this many times as long."""
REPORT_CPU_TIME = """
import atexit, sys, time
atexit.register(lambda: print(time.process_time(), file=sys.stderr))
from node.__main__ import main
main()
"""
"""Runs the command and reports its CPU time. Windows does not report that to a parent process."""


def measure_cpu_seconds(command_line: str) -> float:
    """Run `bitcraps` once, with cached bytecode allowed, and return the CPU time of its process."""
    process = subprocess.run(
        [sys.executable, "-P", "-c", REPORT_CPU_TIME, *command_line.split()],
        env={**os.environ, "PYTHONDONTWRITEBYTECODE": ""}, capture_output=True, check=True,
    )  # fmt: skip
    return float(process.stderr)


class Seconds(NamedTuple):
    wall: float
    cpu: float


def measure_until_link(*command: str | Path, **environment: str) -> Seconds:
    """Start the app of a new player, and return the time until it prints its link."""
    with tempfile.TemporaryDirectory() as directory:
        start = time.perf_counter()
        with subprocess.Popen(
            [*command, "app", "--no-browser", "--data", Path(directory, "data")],
            # On Windows, a terminated launcher leaves its unpacked files in `TMP`.
            env={**os.environ, "PYTHONDONTWRITEBYTECODE": "", "TMP": directory, **environment},
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
        ) as app:  # fmt: skip
            if not any(b"http://" in line for line in app.stdout or ()):
                sys.exit(f"{command[0]} printed no link")
            launcher = psutil.Process(app.pid)
            seconds = Seconds(time.perf_counter() - start, sum(launcher.cpu_times()[:2]))
            # The app may be the child of a launcher, and may briefly run `ldconfig` as its own.
            for process in (launcher, *launcher.children(recursive=True)):
                with suppress(psutil.NoSuchProcess):
                    process.terminate()
            app.communicate()
    return seconds


def compare_standalone(file: Path, runs: range) -> None:
    programs = (Path(sysconfig.get_path("scripts"), "bitcraps"), file.resolve())
    for program in programs:  # Fills the caches of bytecode and of the disk.
        measure_until_link(program)
    samples = [[measure_until_link(program).wall for program in programs] for _ in runs]
    installed, standalone = map(statistics.median, zip(*samples, strict=True))
    figures = {"installed": installed, "standalone": standalone, "ratio": standalone / installed}
    print(json.dumps({name: round(value, 2) for name, value in figures.items()}))
    exit_if_missed(Target("ratio", figures["ratio"], STANDALONE_RATIO_MAX))


def compare_checkouts(other: Path, runs: range) -> None:
    def measure(checkout: Path) -> float:
        return measure_until_link(*OWN_COMMAND, PYTHONPATH=str(checkout.resolve())).cpu

    with ThreadPoolExecutor() as pool:  # Both start at once, so that other load affects them alike.
        list(pool.map(measure, (ROOT, other)))  # Fills the caches of bytecode and of the disk.
        samples = [list(pool.map(measure, (ROOT, other))) for _ in runs]
    own_s, other_s = map(statistics.median, zip(*samples, strict=True))
    figures = {"cpu_s": own_s, "other_cpu_s": other_s, "ratio": own_s / other_s}
    print(json.dumps({name: round(value, 2) for name, value in figures.items()}))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=5, help="runs of each command line")
    parser.add_argument("--standalone", type=Path, metavar="FILE", help="what `make dist` built")
    parser.add_argument("--against", type=Path, metavar="CHECKOUT", help="another source tree")
    arguments = parser.parse_args()
    runs = range(arguments.runs)
    if arguments.against:
        compare_checkouts(arguments.against, runs)
        return
    if arguments.standalone:
        compare_standalone(arguments.standalone, runs)
        return
    medians = {
        line: round(statistics.median(measure_cpu_seconds(line) for _ in runs), 3)
        for line in COMMAND_LINES
    }
    print(json.dumps(medians))


if __name__ == "__main__":
    print_interpreter()
    main()
