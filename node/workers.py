"""A pool of worker processes that never outlive their command."""

import gc
import os
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import BrokenExecutor, ProcessPoolExecutor
from contextlib import contextmanager
from multiprocessing import get_context, parent_process

from node.errors import OperatorError

WORKERS_MAX = 61
"""Python's limit on Windows."""


@contextmanager
def worker_pool(workers: int, start_method: str = "spawn") -> Iterator[ProcessPoolExecutor | None]:
    """Provide a pool during a `with` block, or None if the system allows none.

    An exception in the block, such as Ctrl-C, ends the workers at once.

    Raises:
        OperatorError: A worker has died.
    """
    try:
        pool = ProcessPoolExecutor(
            min(workers, WORKERS_MAX), get_context(start_method), _follow_parent, gc.get_threshold()
        )
    except OSError, NotImplementedError:  # A sandbox may have no semaphores.
        yield None
        return
    with _safe_import_path(), pool:
        try:
            yield pool
        except BrokenExecutor:
            raise OperatorError("a worker process was killed, perhaps for lack of memory") from None
        except BaseException:
            pool.terminate_workers()
            raise


def _follow_parent(*gc_thresholds: int) -> None:
    """Collect garbage as the parent process does, leave Ctrl-C to it, and exit if it is killed."""

    def exit_after_parent() -> None:
        parent = parent_process()
        assert parent is not None, "only a worker runs this"
        parent.join()
        os._exit(1)

    gc.set_threshold(*gc_thresholds)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=exit_after_parent, daemon=True).start()


@contextmanager
def _safe_import_path() -> Iterator[None]:
    """Keep the current directory off the import path of worker processes started in this context.

    Otherwise a file there could be imported in place of a standard library module.
    """
    previous = os.environ.get("PYTHONSAFEPATH", "")  # Python treats an empty value as unset.
    os.environ["PYTHONSAFEPATH"] = "1"
    try:
        yield
    finally:
        os.environ["PYTHONSAFEPATH"] = previous
