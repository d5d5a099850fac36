"""Run the tables of one core-tier scenario, sequentially or in worker processes.

Tables are independent: each has its own event queue, network, and random generators derived from
the seed and the table's index. A process runs one table to its end before it starts the next, and
retains only the result. Memory use therefore does not grow with the number of tables, and the
result does not depend on how tables are assigned to processes.
"""

import gc
import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import msgspec

from netsim.model.determinism import determinism_guard
from netsim.runner.plugins import activate_plugins, parse_with_sources
from netsim.runner.workers import Responses, Worker, write_response
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import Scenario
from netsim.tiers.core import CoreTierRun
from netsim.tiers.outcome import TableResult

PROGRESS_INTERVAL_MS = 1_000
"""Interval of virtual time at which a table reports its progress."""
GC_THRESHOLD = 50_000
"""Garbage collector threshold for the youngest generation during a run (Python's default is 700).

This many objects take a few MB. A running table creates few reference cycles, so frequent
collections are wasted. The table itself is one large cycle, which is freed after it ends.
"""
_WORKER_CODE = "from netsim.runner.parallel import run_worker; run_worker()"

OnProgress = Callable[[int, int], None]
"""Called with a table's index and its elapsed virtual time in milliseconds."""


class WorkerRequest(msgspec.Struct, frozen=True):
    """Settings for running tables: the scenario as TOML, and the arguments of `simulate`."""

    scenario: str
    seed: int
    trace_limit: int
    traced_table: int | None
    until_ms: int | None
    plugins: dict[str, str] = {}
    """The source code of each plug-in, by file name."""


class WorkerResponse(msgspec.Struct, frozen=True):
    """A worker's progress on its current table. `result` is set once the table has ended."""

    now_ms: int
    result: TableResult | None = None


def run_table(
    resolved: Scenario, table: int, request: WorkerRequest, on_progress: OnProgress
) -> TableResult:
    """Run one table to its end, or until the time limit in the request."""
    trace_limit = request.trace_limit if request.traced_table in {None, table} else 0
    until_ms = request.until_ms
    with activate_plugins(resolved) as registry, determinism_guard(), _reduce_gc_frequency():
        run = CoreTierRun(resolved, request.seed, table, registry=registry, trace_limit=trace_limit)
        now_ms = 0
        while not run.is_done and now_ms != until_ms:
            now_ms += PROGRESS_INTERVAL_MS
            if until_ms is not None:
                now_ms = min(now_ms, until_ms)
            run.advance(now_ms)
            on_progress(table, now_ms)
        return run.result()


@contextmanager
def _reduce_gc_frequency() -> Iterator[None]:
    young, *older = gc.get_threshold()
    gc.set_threshold(GC_THRESHOLD, *older)
    try:
        yield
    finally:
        gc.set_threshold(young, *older)


def run_worker() -> None:
    """Main loop of a table worker, which prints one `WorkerResponse` per line.

    The first line of standard input is a `WorkerRequest`. Each further line is a table index.
    """
    request = msgspec.json.decode(sys.stdin.buffer.readline(), type=WorkerRequest)
    resolved = resolve(parse_with_sources(request.scenario, request.plugins), request.seed)

    def respond(now_ms: int, result: TableResult | None = None) -> None:
        write_response(msgspec.json.encode(WorkerResponse(now_ms, result)))

    for line in sys.stdin.buffer:
        result = run_table(resolved, int(line), request, lambda _table, now_ms: respond(now_ms))
        respond(result.now_ms, result)


class _TableWorker(Worker):
    """A worker process and the index of the table that it is running, if any."""

    table: int | None = None


class ParallelRunner:
    """Distributes the tables of a scenario over worker processes on this machine."""

    def __init__(self, tables: int, request: WorkerRequest, jobs: int) -> None:
        """Prepare to run `tables` tables in up to `jobs` processes."""
        self.missing: list[str] = []
        """Descriptions of the tables that have no result because workers died."""
        self._request = msgspec.json.encode(request)
        self._waiting = deque(range(tables))
        self._jobs = min(jobs, tables)

    def run(self, on_progress: OnProgress) -> list[TableResult]:
        """Run all tables, and return their results in index order.

        If a worker dies, its table is listed in `missing`, and the other workers run the remaining
        tables.
        """
        results: dict[int, TableResult] = {}
        workers: list[_TableWorker] = []
        responses: Responses[_TableWorker] = Responses()
        try:
            for number in range(self._jobs):
                workers.append(_TableWorker(_WORKER_CODE, number, self._request, responses))
                self._assign_table(workers[-1])
            while any(worker.table is not None for worker in workers):
                for worker, line in responses.receive():
                    self._handle_line(worker, line, results, on_progress)
        finally:
            for worker in workers:
                worker.stop()
        if self._waiting:
            first, last = self._waiting[0], self._waiting[-1]
            self.missing.append(f"results of tables {first} to {last}: no worker was left")
        return [result for _, result in sorted(results.items())]

    def _assign_table(self, worker: _TableWorker) -> None:
        """Send the worker the next table to run, or mark it as idle if none is left."""
        worker.table = self._waiting.popleft() if self._waiting else None
        if worker.table is not None:
            worker.send(b"%d" % worker.table)

    def _handle_line(
        self,
        worker: _TableWorker,
        line: bytes | None,
        results: dict[int, TableResult],
        on_progress: OnProgress,
    ) -> None:
        """Process one response of a worker, or its exit if `line` is None."""
        if worker.table is None:
            return
        if line is None:
            code = worker.stop()
            self.missing.append(f"result of table {worker.table}: its worker died (exit {code})")
            worker.table = None
            return
        response = msgspec.json.decode(line, type=WorkerResponse)
        on_progress(worker.table, response.now_ms)
        if response.result is not None:
            results[worker.table] = response.result
            self._assign_table(worker)
