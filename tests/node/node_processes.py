"""Node processes that host and join tables, and what a player reads and types at them."""

import re
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trio

from node.control.control_socket import open_control
from node.errors import OperatorError
from node.storage.config import DataDir
from node.views.table import TableView
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import Process, new_data_dir, run, run_checked, start


class NodeProcesses:
    """The node processes of one test, by player name. The `nodes` fixture kills them afterwards."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.processes: dict[str, Process] = {}

    def data_dir(self, name: str) -> Path:
        path = self.root / name
        return path if path.exists() else new_data_dir(path)

    def start(self, name: str, *argv: str) -> Process:
        process = start(*argv, "--data", self.data_dir(name), "--exit-on-eof")
        self.processes[name] = process
        return process

    def open_table(self, names: list[str], *argv: str) -> None:
        """Start a table that the first player hosts and the others join, and wait for all."""
        first, *others = names
        host = self.start(first, "host", "--name", "friday", "--seats", str(len(names)), *argv)
        assert host.stdout is not None
        # A one-seat table prints no invite.
        invite = host.stdout.readline().strip() if others else ""
        for name in others:
            self.start(name, "join", invite)
        for name in names:
            self.wait_for(name, lambda view: view.me >= 0)

    def cli(self, name: str, *argv: str, code: int = 0) -> str:
        """Run a CLI command on a player's data directory and check that it exits with `code`.

        Returns its standard output, or its standard error if `code` is not 0.
        """
        output, errors = run_checked(*argv, "--data", self.data_dir(name), code=code)
        return (errors if code else output).strip()

    def type(self, name: str, line: str, code: int = 0) -> str:
        """Run one of the prompt's commands at a player's node, as `cli` does."""
        return self.cli(name, "play", "-c", line, code=code)

    def type_in_background(self, name: str, line: str) -> Process:
        return start("play", "-c", line, "--data", self.data_dir(name))

    def view(self, name: str) -> TableView | None:
        async def fetch_view() -> TableView | None:
            try:
                async with await open_control(self.data_dir(name)) as client:
                    return await client.view()
            except OperatorError:  # The node is not up yet, or is still in the lobby.
                return None

        return trio.run(fetch_view)

    def wait_for(self, name: str, condition: Any) -> TableView:
        """Poll a player's node until its table view satisfies `condition`, and return that view."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            view = self.view(name)
            if view is not None and condition(view):
                return view
            process = self.processes[name]
            if process.poll() is not None:
                pytest.fail(f"{name} exited: {process.communicate()[1]}")
            assert time.monotonic() < deadline, f"timed out waiting for {name}: {view}"
            time.sleep(0.2)  # each poll makes the node build a view

    def stop(self) -> None:
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            process.communicate(timeout=TIMEOUT_SECONDS)


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[NodeProcesses]:
    processes = NodeProcesses(tmp_path)
    yield processes
    for process in processes.processes.values():
        process.kill()
        process.communicate()


def read_until(stream: Any, pattern: str) -> re.Match[str]:
    """Read lines until one matches. Fail if the stream ends or `TIMEOUT_SECONDS` pass first."""
    lines: list[str] = []

    def read() -> None:
        for line in stream:
            lines.append(line)
            if re.search(pattern, line):
                return

    # After a timeout, the thread ends when the failing test kills the process.
    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    reader.join(TIMEOUT_SECONDS)
    found = re.search(pattern, lines[-1]) if lines else None
    assert found, f"{pattern!r} is not in {''.join(lines)}"
    return found


def type_line(terminal: Process, line: str) -> None:
    assert terminal.stdin is not None
    terminal.stdin.write(f"{line}\n")
    terminal.stdin.flush()


def roll_if_dealt(data_dir: DataDir) -> bool:
    """Roll, or return False if the validators are still dealing, which the first bet starts."""
    result = run("play", "-c", "roll", "--data", data_dir.root)
    assert not result.returncode or "the dice are not ready yet" in result.stderr, result.stderr
    return not result.returncode
