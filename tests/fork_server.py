"""Start commands in forks of a process that has already imported them.

The tests start hundreds of `bitcraps` and `netsim` commands, and each would spend half a second
on imports. A fork is still a separate process, with its own arguments, environment, directory,
standard streams and exit code. The demo, the namespace tests and all tests on Windows and macOS
start new interpreters, so the imports stay tested.
"""

import ctypes
import gc
import json
import os
import runpy
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from importlib import import_module
from pathlib import Path
from typing import Any

from tests.harness.hangs import TIMEOUT_SECONDS

ROOT = Path(__file__).parent.parent
PRELOADED = ("node", "netsim")
SUPPORTED_OPTIONS = frozenset({"stdin", "stdout", "stderr", "cwd", "env", "encoding", "text"})
"""The options of `subprocess.Popen` that a fork supports."""
STARTUP_VARIABLES = ("PYTHON", "LC_", "LANG")
"""Prefixes of the environment variables that an interpreter reads only when it starts."""
REQUEST_BYTES_MAX = 2**20
PR_SET_CHILD_SUBREAPER = 36
"""The `prctl` option with which a process adopts its orphaned descendants."""


def _startup_variables(environment: Mapping[str, str]) -> dict[str, str]:
    names = (name for name in environment if name.startswith(STARTUP_VARIABLES))
    return {name: environment[name] for name in names if environment[name]}


class ForkServer:
    """The test's end of the server, whose process starts on first use."""

    def __init__(self) -> None:
        self._owner: int | None = None
        """The test process. Its forks and the scripts that it starts could not adopt a command."""
        self._environment: dict[str, str] = {}
        self._server: tuple[subprocess.Popen[bytes], socket.socket] | None = None
        self._lock = threading.Lock()

    def enable(self) -> None:
        """Use forks from now on, if this system supports them."""
        if sys.platform == "linux":
            self._owner, self._environment = os.getpid(), dict(os.environ)

    def can_start(self, command: Sequence[str], environment: Mapping[str, str]) -> bool:
        """Return True if a fork behaves like a new interpreter that runs this command."""
        return (
            self._owner == os.getpid()
            and any(list(command[:3]) == [sys.executable, "-m", name] for name in PRELOADED)
            and _startup_variables(environment) == _startup_variables(self._environment)
        )

    def start(
        self, argv: Sequence[str], cwd: str, environment: Mapping[str, str], streams: Sequence[int]
    ) -> int:
        """Start `python -m ARGV` as a child of this process, and return its process id."""
        if sys.platform != "linux":
            raise AssertionError("the fork server runs only on Linux")
        sys.audit("os.fork")  # `conftest.py` requires the `process` mark of such tests.
        with self._lock:
            if self._server is None:
                ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
                with theirs:
                    self._server = subprocess.Popen(
                        [sys.executable, "-m", __name__, str(theirs.fileno())],
                        cwd=ROOT, env=self._environment, pass_fds=[theirs.fileno()],
                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                    ), ours  # fmt: skip
            _, channel = self._server
            # The server orphans the fork. This process adopts it, and can then wait for it.
            prctl = ctypes.CDLL(None).prctl
            prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
            try:
                request = json.dumps([argv, cwd, dict(environment)]).encode()
                socket.send_fds(channel, [request], streams)
                return int(channel.recv(32))
            finally:
                prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)

    def close(self) -> None:
        """Stop the server process, if there is one."""
        if self._server is not None:
            process, channel = self._server
            channel.close()
            process.communicate()
            self._server = None


fork_server = ForkServer()


class QuickPopen(subprocess.Popen[str]):
    """A `Popen` that takes its process from the fork server if that makes no difference."""

    def __init__(self, command: Sequence[str], **options: Any) -> None:
        self._environment = options.get("env") or os.environ
        self._cwd = str(options.get("cwd") or Path.cwd())
        self._can_fork = (
            options.keys() <= SUPPORTED_OPTIONS
            and all(
                options.get(name) in (None, subprocess.PIPE, subprocess.DEVNULL)
                for name in ("stdin", "stdout", "stderr")
            )
            and fork_server.can_start(command, self._environment)
        )
        super().__init__(command, **options)

    def _execute_child(self, command: Sequence[str], *arguments: Any) -> None:
        """Replace the one step of `Popen` that creates the process. It has no public hook."""
        parent: Any = super()
        if not self._can_fork:
            parent._execute_child(command, *arguments)
            return
        pipe_ends = stdin, _, _, stdout, _, stderr = arguments[9:15]
        # -1 means that the child inherits the stream.
        streams = [ours if end == -1 else end for ours, end in enumerate((stdin, stdout, stderr))]
        self.pid = fork_server.start(command[2:], self._cwd, self._environment, streams)
        self._child_created = True
        parent._close_pipe_fds(*pipe_ends)


def run_module(
    argv: Sequence[object],
    *,
    stdin_text: str = "",
    cwd: Path = ROOT,
    variables: Mapping[str, object] | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run `python -m ARGV` to completion, with `variables` added to the environment."""
    command = [sys.executable, "-m", *map(str, argv)]
    environment = {**os.environ, **{name: str(value) for name, value in (variables or {}).items()}}
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with QuickPopen(command, cwd=cwd, env=environment, encoding="utf-8", **pipes) as process:
        try:
            stdout, stderr = process.communicate(stdin_text, TIMEOUT_SECONDS)
        finally:
            process.kill()
    return subprocess.CompletedProcess(command, process.returncode, stdout, stderr)


if sys.platform == "linux":  # Windows cannot fork, and the libraries of macOS do not survive it.

    def _serve(channel: socket.socket) -> None:
        """Fork for each request, and reply with the process id once the fork has no parent."""
        gc.disable()
        import_module("netsim.cli")
        dict(import_module("node.cli.main").commands.commands)  # Imports every command.
        gc.freeze()
        gc.enable()
        while True:
            request, streams, _, _ = socket.recv_fds(channel, REQUEST_BYTES_MAX, 3)
            if not request:
                channel.close()
                return
            reader, writer = os.pipe()
            if not (intermediate := os.fork()):
                if pid := os.fork():
                    os.write(writer, b"%d" % pid)
                    os._exit(0)
                for target, stream in enumerate(streams):
                    os.dup2(stream, target)
                channel.close()
            else:
                os.waitpid(intermediate, 0)
                channel.send(os.read(reader, 32))
            for descriptor in (reader, writer, *streams):
                os.close(descriptor)
            if not intermediate:
                _run_command(*json.loads(request))
                return

    def _run_command(argv: list[str], cwd: str, environment: dict[str, str]) -> None:
        """Turn this fork into the command. It ends as an interpreter normally does."""
        os.chdir(cwd)
        os.environ.clear()
        os.environ.update(environment)
        time.tzset()
        sys.path.insert(0, cwd)
        sys.argv = argv
        runpy.run_module(argv[0], run_name="__main__", alter_sys=True)

    if __name__ == "__main__":
        _serve(socket.socket(fileno=int(sys.argv[1])))
