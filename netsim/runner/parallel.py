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
from contextlib import ExitStack, contextmanager
from queue import Empty, SimpleQueue

import msgspec

from netsim.model.determinism import determinism_guard
from netsim.model.interrupts import ignore_repeats
from netsim.runner.plugins import activate_plugins, parse_with_sources
from netsim.runner.workers import POLL_SECONDS, Responses, Worker, skip_breakpoints, write_response
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import Scenario
from netsim.tiers.core.run import CoreTierRun
from netsim.tiers.outcome import TableResult, TablesInterrupt

GC_THRESHOLDS = 50_000, 3, 3
"""The garbage collector's thresholds during a run.

This many young objects take a few MB. A running table creates few reference cycles, so frequent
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
    with activate_plugins(resolved) as registry, determinism_guard(), reduce_gc_frequency():
        run = CoreTierRun(resolved, request.seed, table, registry=registry, trace_limit=trace_limit)
        with run.interruptible():
            for now_ms in run.checkpoints(request.until_ms):
                run.advance(now_ms)
                on_progress(table, now_ms)
        return run.result()


@contextmanager
def reduce_gc_frequency() -> Iterator[None]:
    """Apply `GC_THRESHOLDS` within this context."""
    thresholds = gc.get_threshold()
    gc.set_threshold(*GC_THRESHOLDS)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


def run_worker() -> None:
    """Main loop of a table worker, which prints one `WorkerResponse` per line.

    The first line of standard input is a `WorkerRequest`. Each further line is a table index.
    """
    skip_breakpoints()
    request = msgspec.json.decode(sys.stdin.buffer.readline(), type=WorkerRequest)
    resolved = resolve(parse_with_sources(request.scenario, request.plugins), request.seed)

    def respond(now_ms: int, result: TableResult | None = None) -> None:
        write_response(msgspec.json.encode(WorkerResponse(now_ms, result)))

    for line in sys.stdin.buffer:
        result = run_table(resolved, int(line), request, lambda _table, now_ms: respond(now_ms))
        respond(result.now_ms, result)


def run_in_workers(
    tables: int, request: WorkerRequest, jobs: int, on_progress: OnProgress
) -> tuple[list[TableResult], list[str]]:
    """Run `tables` tables in up to `jobs` processes on this machine.

    Returns:
        The results in index order, and descriptions of the tables that have none because their
        worker died. The other workers then run the remaining tables.

    Raises:
        TablesInterrupt: After Ctrl-C. It has the results of the tables that had ended.
    """
    waiting, results, missing = deque(range(tables)), list[TableResult](), list[str]()
    running: dict[Worker, int] = {}
    reached_ms = [0] * tables
    responses: Responses = SimpleQueue()

    def assign_table(worker: Worker) -> None:
        if waiting:
            running[worker] = waiting.popleft()
            worker.send(b"%d" % running[worker])

    stack = ExitStack()
    try:
        for number in range(min(jobs, tables)):
            worker = Worker(_WORKER_CODE, number, msgspec.json.encode(request), responses)
            stack.callback(worker.stop)
            assign_table(worker)
        while running:
            try:
                worker, line = responses.get(timeout=POLL_SECONDS)
            except Empty:
                continue
            if line is not None:
                response = msgspec.json.decode(line, type=WorkerResponse)
                reached_ms[running[worker]] = response.now_ms
                on_progress(running[worker], response.now_ms)
                if response.result is not None:
                    results.append(response.result)
                    del running[worker]
                    assign_table(worker)
            elif (table := running.pop(worker, None)) is not None:
                missing.append(f"result of table {table}: its worker died (exit {worker.stop()})")
    except KeyboardInterrupt:
        ignore_repeats()
        places = (f"table {table} after {reached_ms[table]} ms" for table in running.values())
        text = f"interrupted {', '.join(places)}; with --jobs 1, a plug-in's line is shown too"
        raise TablesInterrupt(text, *sorted(results, key=lambda result: result.table)) from None
    finally:
        stack.close()
    if waiting:
        missing.append(f"results of tables {waiting[0]} to {waiting[-1]}: no worker was left")
    return sorted(results, key=lambda result: result.table), missing
