"""Clients of a benchmark: each sends its next operation when the last is answered, or all at a rate."""

import itertools
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Generic, TypeVar

import trio

from bench.measures import quantile

Operation = TypeVar("Operation")
TICK_SECONDS = 0.001
"""How often at most operations that are due by now are sent."""
Done = Callable[[bool], object]
"""Called with whether the operation was accepted and is final."""


class Clients(Generic[Operation]):
    """Some clients of one node. They count only what was answered inside the window."""

    def __init__(
        self, submit: Callable[[Operation, Done], None], sources: Sequence[Iterator[Operation]]
    ) -> None:
        """Make one client of each source of operations; none starts yet."""
        self._submit = submit
        self._sources = sources
        self._window_ns = (0, 0)
        self._running = False
        self.latencies_us: list[float] = []
        self.refused = 0

    def start(self, window_ns: tuple[int, int]) -> None:
        """Start all; count what is answered between two readings of `time.perf_counter_ns`."""
        self._begin(window_ns)
        for source in self._sources:
            self._keep_sending(source)

    async def stream(self, window_ns: tuple[int, int], per_s: float) -> None:
        """Send so many operations a second, answered or not, until stopped.

        Each is timed from when it was due, so a table that falls behind cannot hide it.
        """
        self._begin(window_ns)
        begin_ns, number = time.perf_counter_ns(), 0
        sources = itertools.cycle(self._sources)
        while self._running:
            now_ns = time.perf_counter_ns()
            while (due_ns := begin_ns + int(number * 1e9 / per_s)) <= now_ns:
                self._submit(next(next(sources)), partial(self._count, due_ns))
                number += 1
            await trio.sleep(max(TICK_SECONDS, (due_ns - now_ns) / 1e9))

    def stop(self) -> None:
        """Let no client send another operation."""
        self._running = False

    def _begin(self, window_ns: tuple[int, int]) -> None:
        self._window_ns, self._running = window_ns, True
        self.latencies_us, self.refused = [], 0

    def _keep_sending(self, source: Iterator[Operation]) -> None:
        sent_ns = time.perf_counter_ns()

        def done(accepted: bool) -> None:
            nonlocal sent_ns
            sent_ns = self._count(sent_ns, accepted)
            if self._running:
                self._submit(next(source), done)

        self._submit(next(source), done)

    def _count(self, due_ns: int, accepted: bool) -> int:
        """Count an answer that has just come; return when that was."""
        now_ns = time.perf_counter_ns()
        begin_ns, end_ns = self._window_ns
        if begin_ns <= now_ns < end_ns:
            if accepted:
                self.latencies_us.append((now_ns - due_ns) / 1000)
            else:
                self.refused += 1
        return now_ns

    def figures(self) -> dict[str, object]:
        """Return what this node's clients saw, to be joined with the others'."""
        return {"latencies_us": self.latencies_us, "refused": self.refused}


def joined(figures: Sequence[Mapping[str, Any]], seconds: float) -> dict[str, float]:
    """Return the rate and latencies of all nodes' clients together."""
    latencies: list[float] = []
    refused = 0
    for node in figures:
        latencies += node["latencies_us"]
        refused += node["refused"]
    latencies.sort()
    return {
        "operations": len(latencies),
        "ops_per_s": len(latencies) / seconds,
        "p50_ms": quantile(latencies, 500) / 1000,
        "p99_ms": quantile(latencies, 990) / 1000,
        "refused": refused,
    }
