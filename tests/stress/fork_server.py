"""Fork server that starts nodes without the cost of interpreter startup, optionally under strace.

Starting Python and importing the node takes a second, which would dominate a test with hundreds of
restarts. The crash tests instead run this file as a script, which forks a node for each input line,
one at a time.

A line is a JSON list of the log file's path, the strace options and the node's arguments. The
response is a line with the node's process id, and later one with its exit code. The node inherits
standard input, so it exits when the test closes that pipe.
"""

# mypy: disable-error-code="attr-defined"
# This module runs only on Linux, and uses functions that Windows lacks.

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import trio

import node.cli.main
import node.cli.play  # noqa: F401  (preload the lazy imports of `bitcraps run`)
from node.__main__ import main

SIGKILL = 9
"""`signal.SIGKILL`, which is not defined on Windows."""


class ForkServer:
    """The test's end of a fork server.

    Attributes:
        pid: The process id of the running node, or 0.
    """

    def __init__(self, process: trio.Process) -> None:
        """Wrap a server process. Use `open_fork_server` instead of calling this directly."""
        self.pid = 0
        self._process = process

    async def start(self, log: Path, arguments: Sequence[str], strace: Sequence[str] = ()) -> None:
        """Start `bitcraps ARGUMENTS`. Call `wait` afterwards.

        If `strace` is not empty, the command runs under strace with those options.
        """
        assert self._process.stdin is not None, "opened as a pipe"
        request = str(log), strace, (*arguments, "--exit-on-eof")
        await self._process.stdin.send_all(f"{json.dumps(request)}\n".encode())
        self.pid = await self._receive_number()

    async def wait(self) -> int:
        """Wait for the node to exit, and return its exit code."""
        code, self.pid = await self._receive_number(), 0
        return code

    def send_signal(self, number: int) -> None:
        """Send a signal to the node, if it is running."""
        if self.pid:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    async def _receive_number(self) -> int:
        assert self._process.stdout is not None, "opened as a pipe"
        line = b""
        while not line.endswith(b"\n"):
            byte = await self._process.stdout.receive_some(1)
            assert byte, "the fork server has exited"
            line += byte
        return int(line)


@asynccontextmanager
async def open_fork_server() -> AsyncIterator[ForkServer]:
    """Start a fork server, and on exit kill it and its node."""
    process = await trio.lowlevel.open_process(
        [sys.executable, "-P", __file__], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    assert process.stdin is not None, "opened as a pipe"
    assert process.stdout is not None, "opened as a pipe"
    server = ForkServer(process)
    async with process.stdin, process.stdout:
        try:
            yield server
        finally:
            server.send_signal(SIGKILL)
            process.kill()
            with trio.CancelScope(shield=True):
                await process.wait()


def is_traced(pid: int) -> bool:
    """Return True if strace has attached to a process."""
    return "TracerPid:\t0" not in Path(f"/proc/{pid}/status").read_text(encoding="ascii")


def serve_forks() -> None:
    """Fork one node for each line of standard input, until end of file."""
    while line := sys.stdin.readline():
        log, options, arguments = json.loads(line)
        child = os.fork()
        if not child:
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            os.dup2(
                os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), sys.stderr.fileno()
            )
            sys.argv[1:] = arguments
            os.kill(os.getpid(), signal.SIGSTOP)  # Wait until strace has attached.
            sys.stdin = open(0, encoding="utf-8", closefd=False)  # noqa: SIM115  (unread, as at a start)
            main()
        os.waitpid(child, os.WUNTRACED)
        tracer = subprocess.Popen(["strace", *options, "-p", str(child)]) if options else None
        while tracer and not is_traced(child):
            time.sleep(0.001)
        os.kill(child, signal.SIGCONT)
        os.write(sys.stdout.fileno(), f"{child}\n".encode())
        _, status = os.waitpid(child, 0)
        if tracer:
            tracer.wait()
        os.write(sys.stdout.fileno(), f"{os.waitstatus_to_exitcode(status)}\n".encode())


if __name__ == "__main__":
    serve_forks()
