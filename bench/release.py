"""Check that commit throughput and latency are no worse than those of a reference commit.

Run `python -m bench.release CLIENTS` on an idle machine. It takes about five minutes.

`bench.commit` alternates between this code and the reference. The command exits with
1 if the throughput or the median latency is more than 5% worse than the reference's.
"""

import argparse
import sys
from collections.abc import Mapping
from typing import Any

from bench.commit import format_results, measure, parse_arguments

REFERENCE = "36391fce"
"""The commit of version 0.1.0."""
RUNS_BY_CLIENTS = {1: 21, 256: 15, 2048: 15}
"""Many short runs, because the speed of a shared machine changes within seconds."""
RUN_SECONDS = 2
PEER_CLIENTS = 256
"""The load at which PySyncObj is measured as well."""
TOLERANCE = 0.05


def ratios(result: Mapping[str, Any]) -> tuple[float, float]:
    """Return the throughput and the median latency as multiples of the reference's."""
    before = result["against"]
    return result["ops_per_s"] / before["ops_per_s"], result["p50_ms"] / before["p50_ms"]


def is_within_tolerance(result: Mapping[str, Any]) -> bool:
    """Return True if a `bench.commit` result is at most `TOLERANCE` worse than the reference's."""
    throughput, latency = ratios(result)
    return throughput >= 1 - TOLERANCE and latency <= 1 + TOLERANCE and not result["refused"]


def measure_load(clients: int, runs: int) -> dict[str, Any]:
    """Run `bench.commit` against the reference, and return its JSON result."""
    options = f"--against {REFERENCE} --clients {clients} --runs {runs} --seconds {RUN_SECONDS}"
    if clients == PEER_CLIENTS:
        options += " --peer pysyncobj"
    return measure(parse_arguments(options.split()))


def main() -> None:
    """Print the figures, and the two ratios on the last line."""
    parser = argparse.ArgumentParser(prog="python -m bench.release", description=__doc__)
    parser.add_argument("clients", type=int, choices=RUNS_BY_CLIENTS, help="operations in flight")
    clients = parser.parse_args().clients
    result = measure_load(clients, RUNS_BY_CLIENTS[clients])
    print(format_results(result), end="\n\n")
    print("{:,} in flight: {:.2f} and {:.2f}".format(clients, *ratios(result)))
    sys.exit(0 if is_within_tolerance(result) else 1)


if __name__ == "__main__":
    main()
