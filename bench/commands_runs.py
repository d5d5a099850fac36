"""Run a program of some source tree, and measure it together with all that it starts."""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import psutil

LIBRARY_SCRIPT = Path(__file__).with_name("commands_library.py")
PROGRAMS = {
    "bitcraps": ["-m", "node"],
    "netsim": ["-m", "netsim"],
    "library": [str(LIBRARY_SCRIPT)],
}
POLL_SECONDS = 0.02
TIMEOUT_SECONDS = 1_800


class Cost(NamedTuple):
    cpu_s: float
    wall_s: float
    memory_mb: float


class RunFailedError(Exception):
    """A program has not done its work. The message quotes its output."""


@dataclass
class Program:
    """A started program.

    Its workers may be children of a helper process, whose time the system then adds to nobody's.
    So the CPU time and the memory of its descendants are sampled.
    """

    process: psutil.Popen
    output: Path
    started_s: float
    cpu_s: dict[int, float]
    memory_bytes: int = 0

    def wait(self, until: str = "") -> Cost:
        """Wait until the program has ended, or has printed `until`, and return its cost so far."""
        while (wall_s := time.perf_counter() - self.started_s) < TIMEOUT_SECONDS:
            # A zombie still has its CPU time, so it is sampled once more before it is reaped.
            has_ended = self.process.status() == psutil.STATUS_ZOMBIE
            is_done = until in self.text() if until else has_ended
            self._sample()
            if is_done:
                return Cost(self._total_cpu_s(), wall_s, self.memory_bytes / 1e6)
            if has_ended:
                break
            time.sleep(POLL_SECONDS)
        raise self.failure()

    def text(self) -> str:
        """Return what the program has printed."""
        return self.output.read_text(encoding="utf-8", errors="replace")

    def failure(self) -> RunFailedError:
        """Return the error that quotes the program's last words."""
        lines = [line.strip("| ") for line in self.text().splitlines() if ": " in line]
        return RunFailedError(lines[-1] if lines else self.text()[-200:])

    def _sample(self) -> None:
        for process in (self.process, *self.process.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                self.cpu_s[process.pid] = sum(process.cpu_times()[:2])
                self.memory_bytes = max(self.memory_bytes, process.memory_info().rss)

    def _total_cpu_s(self) -> float:
        with_reaped_children = sum(self.process.cpu_times()[:4])
        return max(with_reaped_children, sum(self.cpu_s.values()))


@contextmanager
def start(checkout: Path, words: Sequence[str], directory: Path) -> Iterator[Program]:
    """Start one of `PROGRAMS` in `directory`, with an empty cache, and stop it on exit."""
    program, *arguments = words
    with tempfile.TemporaryDirectory(prefix="bench-") as private:
        output = Path(private, "output")
        environment = {
            **os.environ, "PYTHONPATH": str(checkout), "PYTHONDONTWRITEBYTECODE": "",
            "XDG_CACHE_HOME": private, "BITCRAPS_NO_PUBLIC_SERVERS": "1",
        }  # fmt: skip
        with output.open("wb") as file:
            process = psutil.Popen(
                [sys.executable, "-P", *PROGRAMS[program], *arguments], cwd=directory,
                env=environment, stdin=subprocess.DEVNULL, stdout=file, stderr=file,
            )  # fmt: skip
        try:
            yield Program(process, output, time.perf_counter(), {})
        finally:
            if process.poll() is None:
                process.terminate()
                process.wait()


def complete(
    checkout: Path, words: Sequence[str], directory: Path, exit_codes: Sequence[int] = (0,)
) -> tuple[Cost, str]:
    """Run a program to its end, and return its cost and its output. Raises `RunFailedError`."""
    with start(checkout, words, directory) as run:
        cost = run.wait()
        if run.process.wait() not in exit_codes or "Traceback (most recent" in run.text():
            raise run.failure()
        return cost, run.text()
