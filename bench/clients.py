"""Load generator for benchmarks, with closed-loop and open-loop clients."""

import itertools
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import trio

from bench.measures import quantile

TICK_SECONDS = 0.001
"""Minimum interval between two batches of open-loop submissions."""
Done = Callable[[bool], object]
"""Completion callback. Its argument is True if the operation was accepted and finalized."""


class Clients[Operation]:
    """The clients of one node. Only operations that complete in the measurement window count."""

    def __init__(
        self, submit: Callable[[Operation, Done], None], sources: Sequence[Iterator[Operation]]
    ) -> None:
        """Create one client per iterator in `sources`, without starting them."""
        self._submit = submit
        self._sources = sources
        self._window_ns = (0, 0)
        self._running = False
        self.latencies_us: list[float] = []
        self.refused = 0

    def start(self, window_ns: tuple[int, int]) -> None:
        """Start closed-loop load: each client submits again as soon as its operation completes.

        Args:
            window_ns: Start and end of the measurement window, by `time.perf_counter_ns`.
        """
        self._reset(window_ns)
        for source in self._sources:
            self._keep_sending(source)

    def run_blocking(
        self,
        step: Callable[[], object],
        cpu_so_far: Callable[[], float],
        warm_s: float,
        seconds: float,
    ) -> float:
        """Run closed-loop load for one window, without trio. Return the CPU seconds in the window.

        Args:
            step: Lets the system work for a moment. It is called until the window ends.
            cpu_so_far: Returns the CPU seconds that the system has used.
            warm_s: How long the load runs before the window.
            seconds: The length of the window.
        """
        start_ns = time.perf_counter_ns() + int(warm_s * 1e9)
        end_ns = start_ns + int(seconds * 1e9)
        self.start((start_ns, end_ns))
        while time.perf_counter_ns() < start_ns:
            step()
        cpu_before_s = cpu_so_far()
        while time.perf_counter_ns() < end_ns:
            step()
        self.stop()
        return cpu_so_far() - cpu_before_s

    async def run_open_loop(self, window_ns: tuple[int, int], per_s: float) -> None:
        """Submit `per_s` operations per second until stopped, without waiting for results.

        Latency is measured from each operation's scheduled time, which avoids coordinated omission.
        """
        self._reset(window_ns)
        start_ns, number = time.perf_counter_ns(), 0
        sources = itertools.cycle(self._sources)
        while self._running:
            now_ns = time.perf_counter_ns()
            while (due_ns := start_ns + int(number * 1e9 / per_s)) <= now_ns:
                self._submit(next(next(sources)), partial(self._record, due_ns))
                number += 1
            await trio.sleep(max(TICK_SECONDS, (due_ns - now_ns) / 1e9))

    def stop(self) -> None:
        """Stop submitting new operations."""
        self._running = False

    def _reset(self, window_ns: tuple[int, int]) -> None:
        self._window_ns, self._running = window_ns, True
        self.latencies_us, self.refused = [], 0

    def _keep_sending(self, source: Iterator[Operation]) -> None:
        sent_ns = time.perf_counter_ns()

        def done(accepted: bool) -> None:
            nonlocal sent_ns
            sent_ns = self._record(sent_ns, accepted)
            if self._running:
                self._submit(next(source), done)

        self._submit(next(source), done)

    def _record(self, due_ns: int, accepted: bool) -> int:
        """Record an operation that has just completed, and return the current time."""
        now_ns = time.perf_counter_ns()
        start_ns, end_ns = self._window_ns
        if start_ns <= now_ns < end_ns:
            if accepted:
                self.latencies_us.append((now_ns - due_ns) / 1000)
            else:
                self.refused += 1
        return now_ns

    def results(self) -> dict[str, object]:
        """Return the latencies and the refusal count of these clients, for `merge_results`."""
        return {"latencies_us": self.latencies_us, "refused": self.refused}


def distribute_clients(clients: int, nodes: int) -> list[int]:
    """Return the number of clients at each node, distributed as evenly as possible."""
    return [clients // nodes + (i < clients % nodes) for i in range(nodes)]


def total(results: Sequence[Mapping[str, Any]], name: str) -> float:
    """Return the sum of one field over the results of all nodes."""
    return sum(float(node[name]) for node in results)


def merge_results(results: Sequence[Mapping[str, Any]], seconds: float) -> dict[str, float]:
    """Combine the client results of all nodes into one throughput and latency summary."""
    latencies: list[float] = []
    refused = 0
    for node in results:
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
