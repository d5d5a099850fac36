"""Commands as people run them: each a process of its own, without a terminal."""

import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import trio

from node.errors import OperatorError
from node.runtime.control_socket import open_control
from node.storage.config import DataDir, write_config
from node.storage.keystore import create_keys
from node.views.table import TableView


class Process(subprocess.Popen[str]):
    """A process that ends with the test that has failed beside it, which else would wait for it."""

    def __exit__(  # type: ignore[explicit-override]  # typing.override is 3.12
        self, kind: type[BaseException] | None, *rest: Any
    ) -> None:
        if kind is not None:
            self.kill()
        super().__exit__(kind, *rest)


ROOT = Path(__file__).parent.parent.parent
SECONDS_MAX = 120


def command(*words: object) -> list[str]:
    return [sys.executable, "-m", "node", *map(str, words)]


def start(*words: object, **options: Any) -> Process:
    """Start a command whose input stays open, as long as a node on a leash is to run."""
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    return Process(command(*words), text=True, **{"cwd": ROOT, **pipes, **options})


def run(
    *words: object, typed: str = "", cwd: Path = ROOT, **settings: object
) -> subprocess.CompletedProcess[str]:
    """Run a command to its end, with `typed` on its input and `settings` in its environment."""
    told: dict[str, Any] = {"input": typed} if typed else {"stdin": subprocess.DEVNULL}
    return subprocess.run(
        command(*words), cwd=cwd, env={**os.environ, **{n: str(v) for n, v in settings.items()}},
        capture_output=True, text=True, timeout=SECONDS_MAX, check=False, **told,
    )  # fmt: skip


def once(*words: object, code: int = 0, **options: Any) -> tuple[str, str]:
    """Run a command that ends with this code; return its output and errors."""
    done = run(*words, **options)
    assert done.returncode == code, done.stderr
    return done.stdout, done.stderr


def refusal(*words: object, **settings: object) -> str:
    """Run a command that must be refused as unusable; return its one sentence."""
    output, errors = once(*words, code=2, **settings)
    assert output == ""
    (line,) = errors.splitlines()
    return line.removeprefix("bitcraps: ")


def wait_until(true: Callable[[], object]) -> None:
    """Poll until something outside this process is so."""
    end = time.monotonic() + SECONDS_MAX
    while not true():
        assert time.monotonic() < end, "waited too long"
        time.sleep(0.05)


def answers(folder: Path) -> bool:
    """Say whether a node runs on the folder."""
    with socket.socket(socket.AF_UNIX) as client:
        try:
            client.connect(str(folder / "control.sock"))
        except OSError:
            return False
    return True


async def view_of(folder: Path) -> TableView:
    """Return the table as the node on a folder sees it, as soon as it answers."""
    while True:
        try:
            async with await open_control(folder) as client:
                return await client.view()
        except OperatorError:
            await trio.sleep(0.1)


def new_folder(path: Path, passphrase: str = "") -> Path:
    """Make what `init` would, on loopback, for somebody called like the folder."""
    write_config(DataDir(path), path.name, "127.0.0.1:0")
    create_keys(DataDir(path).identity, passphrase)
    return path


def contents(folder: Path) -> dict[Path, bytes]:
    """Return all files of a folder and of those in it."""
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}
