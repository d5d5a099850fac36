"""Worker processes for sweeps and multi-table runs, with a line-based protocol.

A worker is a separate Python interpreter that reads requests from standard input and writes
responses to standard output. Each has a different hash seed, which exposes code that depends on
hash order. Workers do not receive Ctrl-C; the parent stops them. If the parent dies, a worker exits
at its next read or write.
"""

import os
import subprocess
import sys
from contextlib import suppress

READ_BYTES = 1 << 18
"""Maximum size of one read from a worker. Most responses are shorter."""


class Worker:
    """A Python subprocess that exchanges lines with this process over pipes."""

    def __init__(self, code: str, number: int, first_line: bytes) -> None:
        """Start a worker that runs the Python source `code`, and send it `first_line`.

        The worker's PYTHONHASHSEED is `number + 1`.
        """
        self.number = number
        self._partial_line = b""
        self._process = subprocess.Popen(  # noqa: S603  (our own interpreter and code)
            [sys.executable, "-P", "-c", code],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, "PYTHONHASHSEED": str(number + 1)},
            process_group=0,
        )
        self.send(first_line)

    @property
    def pid(self) -> int:
        """The worker's process ID."""
        return self._process.pid

    def fileno(self) -> int:
        """Return the file descriptor of the worker's output, for use with a selector."""
        assert self._process.stdout is not None, "opened as a pipe"
        return self._process.stdout.fileno()

    def send(self, line: bytes) -> None:
        """Send one line to the worker. If it has exited, this does nothing; `read` reports that."""
        assert self._process.stdin is not None, "opened as a pipe"
        with suppress(BrokenPipeError):
            self._process.stdin.write(line + b"\n")
            self._process.stdin.flush()

    def read(self) -> list[bytes] | None:
        """Wait for output, and return any lines that are now complete; None at end of file."""
        chunk = os.read(self.fileno(), READ_BYTES)
        if not chunk:
            return None
        *lines, self._partial_line = (self._partial_line + chunk).split(b"\n")
        return lines

    def stop(self) -> int:
        """Kill the worker if it is still running, close its pipes, and return its exit code."""
        self._process.kill()
        code = self._process.wait()
        for pipe in (self._process.stdin, self._process.stdout):
            if pipe is not None:
                with suppress(BrokenPipeError):
                    pipe.close()
        return code
