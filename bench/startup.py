"""Benchmark the CPU time that a `bitcraps` command needs before it does any work.

Run `python -m bench.startup`. It prints the median for each command line, in seconds.

`COMMAND --help` imports the command's module and exits, so it measures that command's imports.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys

COMMAND_LINES = ("--help", "host --help", "join --help", "status --help", "run --help")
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=5, help="runs of each command line")
    runs = range(parser.parse_args().runs)
    medians = {
        line: round(statistics.median(measure_cpu_seconds(line) for _ in runs), 3)
        for line in COMMAND_LINES
    }
    print(json.dumps(medians))


if __name__ == "__main__":
    main()
