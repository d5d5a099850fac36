"""Measure whether an unattended server slows down or grows from match to match.

Run `python -m bench.server`. New phones from one address play each match of one hand, and then
leave. The benchmark skips the countdowns, the time to bet and the proxy. It compares the last
quarter of the matches with the second, because caches fill up during the first.
"""

import argparse
import json
import statistics
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import psutil
import trio

from bench import print_interpreter
from bench.targets import Target, exit_if_missed
from tests.harness.crowd_phones import Guest
from tests.harness.unattended import (
    NO_COUNTDOWN,
    SHORT_MATCH,
    UnattendedServer,
    unattended_server,
    visit,
)

GROWTH_MAX = {"seat_seconds": 1.3, "memory_mib": 1.05, "open_files": 1.1, "disk_mib": 1.3}
"""How many times as much the last quarter may take as the second."""
MATCH_SECONDS_MAX = 120
WAITS = NO_COUNTDOWN | {"situation.ALONE_MS": 0}
"""A sole computer stays at a table for 7 s, which is longer than these matches, and would hide the
time that it needs to start the next.
"""


class Sample(NamedTuple):
    """The state of the server after one match. `seat_seconds` is the wait for its start."""

    seat_seconds: float
    memory_mib: float
    open_files: int
    disk_mib: float


def disk_mib(root: Path) -> float:
    """Return the size of the games' files in a data directory. The log files have a limit."""
    size = 0
    for path in (*root.glob("tables/**/*"), *root.glob("results/*")):
        with suppress(FileNotFoundError):  # It was a temporary file.
            size += path.stat().st_size
    return size / (1 << 20)


async def play(server: UnattendedServer, root: Path, matches: int, phones: int) -> list[Sample]:
    """Play the matches, and return a sample for each."""
    process, samples = psutil.Process(server.process.pid), []
    for match in range(matches):
        numbers = range(match * phones, (match + 1) * phones)
        with trio.fail_after(MATCH_SECONDS_MAX):
            seconds = await visit([Guest(n, server.code, "127.0.0.1") for n in numbers])
        memory_mib = process.memory_info().rss / (1 << 20)
        samples.append(Sample(seconds, memory_mib, len(process.open_files()), disk_mib(root)))
    return samples


def main() -> None:
    """Run the benchmark, and print the medians of each quarter as JSON."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--matches", type=int, default=200)
    parser.add_argument("--phones", type=int, default=4, help="new phones in each match")
    arguments = parser.parse_args()
    print_interpreter()
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory) / "server"
        with unattended_server(root, *SHORT_MATCH, waits_ms=WAITS) as server:
            samples = trio.run(play, server, root, arguments.matches, arguments.phones)
    size = len(samples) // 4
    quarters = [samples[index * size : (index + 1) * size] for index in range(4)]
    medians = {
        name: [round(statistics.median(getattr(s, name) for s in each), 3) for each in quarters]
        for name in Sample._fields
    }
    print(json.dumps(medians))
    exit_if_missed(
        *(
            Target(f"the growth of {name}", medians[name][3] / medians[name][1], maximum)
            for name, maximum in GROWTH_MAX.items()
        )
    )


if __name__ == "__main__":
    main()
