"""Worker processes for sweeps and multi-table runs, with a line-based protocol.

A worker is a separate Python interpreter that reads requests from standard input and writes
responses to standard output. Each has a different hash seed, which exposes code that depends on
hash order. Workers do not receive Ctrl-C; the parent stops them. If the parent dies, a worker exits
at its next read or write.
"""

import bdb
import os
import subprocess
import sys
import threading
from contextlib import suppress
from functools import cache
from pathlib import Path
from queue import SimpleQueue
from typing import TypeAlias

import psutil

from node.system import IS_WINDOWS, OWN_PROCESS_GROUP

POLL_SECONDS = 1.0
"""Longest wait for a response. On Windows, Ctrl-C takes effect only when the wait ends."""


def write_response(line: bytes) -> None:
    """Send one line from a worker to its parent. If the parent has exited, exit silently."""
    assert sys.__stdout__ is not None, "opened as a pipe"
    try:
        sys.__stdout__.buffer.write(line + b"\n")
        sys.__stdout__.buffer.flush()
    except OSError:
        os._exit(1)  # This skips the final flush, which would fail too.


def skip_breakpoints() -> None:
    """Keep debuggers from stopping this worker, whose standard input carries its requests."""

    @cache
    def explain_once() -> None:
        sys.stderr.write("A worker skips breakpoints; to stop there, use `netsim run --jobs 1`.\n")

    bdb.Bdb.set_trace = lambda *_args, **_options: explain_once()  # type: ignore[method-assign]


Responses: TypeAlias = "SimpleQueue[tuple[Worker, bytes | None]]"
"""The output lines of workers, in order of arrival. None marks the end of a worker's output."""


class Worker:
    """A Python subprocess that exchanges lines with this process over pipes."""

    def __init__(self, code: str, number: int, first_line: bytes, responses: Responses) -> None:
        """Start a worker that runs the Python source `code`, and send it `first_line`.

        The worker's PYTHONHASHSEED is `number + 1`. Its output goes to `responses`.
        """
        # The worker must import this copy of the code, even if another one is installed.
        paths = filter(None, (str(Path(__file__).parents[2]), os.environ.get("PYTHONPATH")))
        variables = {"PYTHONHASHSEED": str(number + 1), "PYTHONPATH": os.pathsep.join(paths)}
        self._process = subprocess.Popen(  # noqa: S603  (our own interpreter and code)
            [sys.executable, "-P", "-c", code],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, **variables},
            **OWN_PROCESS_GROUP,
        )
        # Each worker needs a thread, because `select` does not accept pipes on Windows.
        self._reader = threading.Thread(target=self._read_lines, args=(responses,), daemon=True)
        self._reader.start()
        self.send(first_line)

    def _read_lines(self, responses: Responses) -> None:
        assert self._process.stdout is not None, "opened as a pipe"
        with self._process.stdout as output:
            for line in output:
                if line.endswith(b"\n"):  # A worker that dies can leave a partial line.
                    responses.put((self, line))
        responses.put((self, None))

    def send(self, line: bytes) -> None:
        """Send one line to the worker. If it has exited, this does nothing."""
        assert self._process.stdin is not None, "opened as a pipe"
        with suppress(OSError):  # A closed pipe is EPIPE on POSIX and EINVAL on Windows.
            self._process.stdin.write(line + b"\n")
            self._process.stdin.flush()

    def cpu_seconds(self) -> float | None:
        """Return the CPU time that the worker has used, or None if it has exited."""
        try:
            process = psutil.Process(self._process.pid)
            # On Windows, a virtual environment's python.exe starts the interpreter as its child.
            processes = (process, *process.children()) if IS_WINDOWS else (process,)
            return sum(sum(each.cpu_times()[:2]) for each in processes)
        except psutil.Error:
            return None

    def stop(self) -> int:
        """Kill the worker if it is still running, close its pipes, and return its exit code."""
        self._process.kill()
        code = self._process.wait()
        assert self._process.stdin is not None, "opened as a pipe"
        with suppress(OSError):
            self._process.stdin.close()
        self._reader.join()
        return code
