"""Start benchmark worker processes, step them through phases, and stop them.

A worker reads JSON lines from standard input: first its configuration, then one line per phase. It
replies to each phase with one JSON line, and exits when its input is closed.
"""

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parent.parent


class Processes:
    """The worker processes of one system under test."""

    def __init__(self, children: Sequence[subprocess.Popen[str]]) -> None:
        """Control `children`, which must have pipes for standard input and output."""
        self._children = children

    def phase(self, name: str, **values: object) -> list[Any]:
        """Start phase `name` in all workers and return their replies in worker order."""
        line = json.dumps({"phase": name, **values})
        for child in self._children:
            assert child.stdin is not None
            child.stdin.write(f"{line}\n")
            child.stdin.flush()
        return [self._read_reply(child) for child in self._children]

    def _read_reply(self, child: subprocess.Popen[str]) -> Any:
        assert child.stdout is not None
        line = child.stdout.readline()
        if not line:
            raise SystemExit(f"process {child.pid} ended with code {child.wait()}")
        return json.loads(line)


@contextmanager
def run_workers(
    module: str, configurations: Sequence[dict[str, object]], checkout: Path = ROOT
) -> Iterator[Processes]:
    """Start one worker per configuration, wait until all are ready, and stop them on exit.

    Args:
        module: The module to run with `python -m`.
        configurations: The JSON configuration of each worker.
        checkout: The source tree to run.
    """
    children = [
        subprocess.Popen(
            [sys.executable, "-P", "-m", module],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env={**os.environ, "PYTHONPATH": str(checkout)},
        )
        for _ in configurations
    ]
    try:
        for child, configuration in zip(children, configurations, strict=True):
            assert child.stdin is not None
            child.stdin.write(f"{json.dumps(configuration)}\n")
            child.stdin.flush()
        processes = Processes(children)
        processes.phase("ready")
        yield processes
    finally:
        for child in children:
            assert child.stdin is not None
            child.stdin.close()
        for child in children:
            try:
                child.wait(timeout=10)
            except subprocess.TimeoutExpired:
                child.kill()
                child.wait()
            assert child.stdout is not None
            child.stdout.close()


def free_ports(count: int) -> list[int]:
    """Return `count` loopback TCP ports that are currently unused."""
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [int(listening.getsockname()[1]) for listening in sockets]
    for listening in sockets:
        listening.close()
    return ports


def read_line() -> Any:
    """Read the next JSON line from the parent process, or return None at end of input."""
    line = sys.stdin.readline()
    return json.loads(line) if line else None


def send_reply(value: object) -> None:
    """Send the result of the current phase to the parent process."""
    print(json.dumps(value), flush=True)
