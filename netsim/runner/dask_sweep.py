"""The engine that runs the seeds of a sweep on a Dask cluster (needs the `dask` extra).

A Dask thread only supervises a seed, which runs in a child process as in a local sweep. If a Dask
worker is lost, its scheduler gives the unfinished tasks to other workers and delivers each result
once.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from netsim.runner.sweep import Engine, run_isolated
from node.errors import OperatorError

CONNECT_TIMEOUT_SECONDS = 30
NO_WORKERS_SECONDS_MAX = 120
"""A sweep stops if the cluster has no worker for this long. A restart of a worker takes less."""
_TASK_CODE = "__import__('netsim.runner.dask_sweep').runner.dask_sweep.run_task(*arguments)"
"""The Python expression that a Dask worker evaluates to run one seed.

It is sent as text, because a Dask worker exits if it receives a function that it cannot import.
"""


@contextmanager
def dask_engine(address: str, warn: Callable[[str], None]) -> Iterator[Engine]:
    """Connect to the Dask scheduler at `address`. Leaving the block cancels all unfinished seeds.

    Whenever the cluster is left without workers, the engine's `count_slots` calls `warn`. After
    `NO_WORKERS_SECONDS_MAX`, it raises `OperatorError`.

    Raises:
        OSError: The scheduler is unreachable.
    """
    from distributed import Client

    empty_since: float | None = None

    def count_slots() -> int:
        nonlocal empty_since
        threads: int = sum(client.nthreads().values())
        if threads:
            empty_since = None
        elif empty_since is None:
            empty_since = time.monotonic()
            warn(f"Waiting for a worker. Start one with: dask worker {address}")
        elif time.monotonic() - empty_since > NO_WORKERS_SECONDS_MAX:
            raise OperatorError(f"{address} has had no worker for {NO_WORKERS_SECONDS_MAX} s")
        return threads

    with Client(address, timeout=CONNECT_TIMEOUT_SECONDS) as client:
        # `pure=False` stops Dask from answering a task with the result of an equal one.
        submit = client.get_executor(pure=False).submit
        yield Engine(lambda *task: submit(eval, _TASK_CODE, {"arguments": task}), count_slots)


def run_task(request: bytes, seed: int, is_rerun: bool, timeout_s: int) -> dict[str, Any]:
    """Call `run_isolated` in a thread of a Dask worker."""
    from distributed import get_worker

    # Dask cannot interrupt a thread. It marks the task when its client has left or died.
    worker = get_worker()
    task = worker.state.tasks[worker.get_current_task()]
    return run_isolated(lambda: task.state == "cancelled", request, seed, is_rerun, timeout_s)
