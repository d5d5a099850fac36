"""Helpers that run `bitcraps` commands as subprocesses without a terminal."""

import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, override

import pytest
import trio

from node.control.control_socket import open_control
from node.control.requests import CloseTable
from node.errors import OperatorError
from node.recording.log_setup import parse_line
from node.storage.config import DataDir, write_config
from node.storage.keystore import create_keys
from node.system import IS_WINDOWS
from node.views.table import TableView
from tests.fork_server import QuickPopen, run_module
from tests.harness.hangs import TIMEOUT_SECONDS


class Process(QuickPopen):
    """Subprocess that is killed if its `with` block raises, so a failed test cannot hang."""

    @override
    def __exit__(self, exc_type: type[BaseException] | None, *rest: Any) -> None:
        if exc_type is not None:
            self.kill()
        super().__exit__(exc_type, *rest)

    @override
    def terminate(self) -> None:
        """Ask the process to stop.

        Windows has no SIGTERM and would kill it, so a node is stopped through its control socket.
        """
        assert isinstance(self.args, list)
        if IS_WINDOWS and "--data" in self.args and self.poll() is None:
            data_dir = Path(self.args[self.args.index("--data") + 1])
            if is_node_running(data_dir):
                trio.run(stop_node, data_dir)
                return
        super().terminate()


ROOT = Path(__file__).parent.parent.parent
UNTIMED_RULES = {"betting_min_ms": "0", "betting_max_ms": "3600000", "absent_ms": "3600000"}
"""The shooter may roll at once, and no timer rolls the dice or takes a seat away."""
UNTIMED_OPTIONS = tuple(f"--rule={name}={value}" for name, value in UNTIMED_RULES.items())
"""The same rules as options of `host`."""


def command(*args: object) -> list[str]:
    """Return the argument vector that runs `bitcraps` with these arguments."""
    return [sys.executable, "-m", "node", *map(str, args)]


def start(*args: object, **options: Any) -> Process:
    """Start a command with piped streams. The open stdin keeps an `--exit-on-eof` node alive."""
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    return Process(command(*args), encoding="utf-8", **{"cwd": ROOT, **pipes, **options})


def spawn_on_terminal(argv: list[str], term: str = "xterm") -> tuple[subprocess.Popen[bytes], int]:
    """Start a process on a new terminal of type `term`, and return it and the terminal's other end.

    `pty.fork` is unsafe, because pytest has threads.
    """
    if sys.platform == "win32":
        pytest.skip("POSIX only: pseudo-terminals")
    ours, theirs = os.openpty()
    login = "import os, sys; os.login_tty(0); os.execv(sys.argv[1], sys.argv[1:])"
    process = subprocess.Popen(
        [sys.executable, "-P", "-c", login, *argv],
        stdin=theirs, cwd=ROOT, env=os.environ | {"TERM": term},
    )  # fmt: skip
    os.close(theirs)
    return process, ours


def run(
    *args: object, stdin_text: str = "", cwd: Path = ROOT, **env: object
) -> subprocess.CompletedProcess[str]:
    """Run a command to completion, with `stdin_text` as input and `env` added to os.environ."""
    return run_module(["node", *args], stdin_text=stdin_text, cwd=cwd, variables=env)


def messages(errors: str) -> str:
    """Return what a terminal would have shown in place of a standard error that may be a log."""
    shown = ""
    for line in errors.splitlines(keepends=True):
        match parse_line(line.rstrip("\n")):
            case {"event": "notice" | "warning", "text": text}:
                shown += f"{text}\n"
            case {"event": "exit", "reason": reason} as fields:
                shown += f"{fields.get('error') or f'bitcraps: {reason}'}\n"
            case {"level": _, "logger": _}:
                pass
            case _:
                shown += line
    return shown


def run_checked(*args: object, code: int = 0, **options: Any) -> tuple[str, str]:
    """Run a command, assert that it exits with `code`, and return (stdout, `messages`)."""
    result = run(*args, **options)
    assert result.returncode == code, result.stderr
    return result.stdout, messages(result.stderr)


def usage_error(*args: object, **env: object) -> str:
    """Run a command that must exit with a usage error, and return its one-line message."""
    output, errors = run_checked(*args, code=2, **env)
    assert output == ""
    (line,) = errors.splitlines()
    return line.removeprefix("bitcraps: ")


def wait_until(condition: Callable[[], object]) -> None:
    """Poll until `condition` returns a true value. Fail after `TIMEOUT_SECONDS`."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"the condition was not met within {TIMEOUT_SECONDS} s"
        time.sleep(0.05)


def is_node_running(data_dir: Path) -> bool:
    """Return True if a node runs a table in the data directory. In a lobby, it does not yet."""

    async def connect() -> None:
        async with await open_control(data_dir) as client:
            await client.rules()

    try:
        trio.run(connect)
    except OperatorError:
        return False
    return True


async def stop_node(data_dir: Path) -> None:
    async with await open_control(data_dir) as client:
        await client.call(CloseTable())


async def fetch_view(data_dir: Path) -> TableView:
    """Return the table view of the node in `data_dir`, retrying until the node responds."""
    while True:
        try:
            async with await open_control(data_dir) as client:
                return await client.view()
        except OperatorError:
            await trio.sleep(0.1)


def new_data_dir(path: Path, passphrase: str = "") -> Path:
    """Create a data directory as `init` does, on loopback, with its name as the nickname."""
    write_config(DataDir(path), path.name, "127.0.0.1:0")
    create_keys(DataDir(path).identity, passphrase)
    return path


def table_root(data_dir: Path) -> Path:
    """Return the directory of a data directory's current table."""
    return DataDir(data_dir).require_current().root


def read_files(directory: Path) -> dict[Path, bytes]:
    """Return the contents of every file under `directory`, by path."""
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def binary_output(*args: object) -> bytes:
    """Run a command that must succeed, and return the bytes of its standard output."""
    return subprocess.run(
        command(*args), cwd=ROOT, check=True, capture_output=True, timeout=TIMEOUT_SECONDS
    ).stdout
