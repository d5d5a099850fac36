"""Run short commands in forks of a process that has already imported them.

The tests run hundreds of `bitcraps` and `netsim` commands that spend most of their time on imports.
A fork is still a separate process, with its own arguments, environment, directory, standard streams
and exit code. Nodes that keep running start in a new interpreter, so their imports stay tested.
"""

import gc
import json
import os
import runpy
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Mapping, Sequence
from importlib import import_module
from pathlib import Path

ROOT = Path(__file__).parent.parent
TIMEOUT_SECONDS = 120
STARTUP_VARIABLES = ("PYTHON", "LC_", "LANG")
"""Prefixes of the environment variables that an interpreter reads only when it starts."""
INPUT_BYTES_MAX = 4_096
"""A fork writes its input to a pipe before it reads any, so the input must fit the pipe."""


class ForkServer:
    """Runs `python -m node` and `python -m netsim`. The server process starts on first use."""

    def __init__(self) -> None:
        self.is_enabled = False
        """Set for the test session only. Scripts that tests start may change their namespaces."""
        self._process: subprocess.Popen[str] | None = None
        self._lock = threading.Lock()

    def run(
        self,
        argv: Sequence[object],
        *,
        stdin_text: str = "",
        cwd: Path = ROOT,
        variables: Mapping[str, object] | None = None,
    ) -> subprocess.CompletedProcess[str]:
        """Run `python -m ARGV` to completion, with `variables` added to the environment.

        The command gets a new interpreter if a fork would behave differently, or if another thread
        is using the server.
        """
        words = [str(word) for word in argv]
        added = {name: str(value) for name, value in (variables or {}).items()}
        command, environment = [sys.executable, "-m", *words], {**os.environ, **added}
        if (
            not self.is_enabled
            or any(name.startswith(STARTUP_VARIABLES) for name in added)
            or len(stdin_text.encode()) > INPUT_BYTES_MAX
            or not self._lock.acquire(blocking=False)
        ):
            return subprocess.run(
                command, input=stdin_text, cwd=cwd, env=environment, capture_output=True,
                encoding="utf-8", timeout=TIMEOUT_SECONDS, check=False,
            )  # fmt: skip
        try:
            sys.audit("os.fork")  # `conftest.py` requires the `process` mark of such tests.
            with tempfile.TemporaryDirectory() as directory:
                outputs = [Path(directory, name) for name in ("stdout", "stderr")]
                code = self._request([words, stdin_text, str(cwd), environment, *map(str, outputs)])
                stdout, stderr = (path.read_text("utf-8") for path in outputs)
        finally:
            self._lock.release()
        if sys.platform == "linux" and code == -signal.SIGALRM:
            raise subprocess.TimeoutExpired(command, TIMEOUT_SECONDS, stdout, stderr)
        return subprocess.CompletedProcess(command, code, stdout, stderr)

    def _request(self, request: list[object]) -> int:
        """Send the arguments of `_run_command` to the server, and return the exit code."""
        if self._process is None:
            self._process = subprocess.Popen(
                [sys.executable, "-m", __name__],
                cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
            )  # fmt: skip
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(json.dumps(request), file=self._process.stdin, flush=True)
        return int(self._process.stdout.readline())

    def close(self) -> None:
        """Stop the server process, if there is one."""
        if self._process is not None:
            self._process.kill()
            self._process.communicate()
            self._process = None


fork_server = ForkServer()

if sys.platform == "linux":  # Windows cannot fork, and the libraries of macOS do not survive it.

    def _serve() -> None:
        """Fork for each request on standard input, and print the exit code of the fork."""
        gc.disable()
        import_module("netsim.api")
        dict(import_module("node.cli.main").commands.commands)  # Imports every command.
        gc.freeze()
        gc.enable()
        # `sys.stdin` must stay unused, because the forks inherit its state.
        with os.fdopen(os.dup(0), encoding="utf-8") as requests:
            while (line := requests.readline()) and (pid := os.fork()):
                os.write(1, b"%d\n" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
        if line:
            _run_command(*json.loads(line))

    def _run_command(
        argv: list[str], stdin_text: str, cwd: str, environment: dict[str, str], *outputs: str
    ) -> None:
        """Turn this fork into the command. It ends as an interpreter normally does."""
        signal.alarm(TIMEOUT_SECONDS)
        reader, writer = os.pipe()
        os.write(writer, stdin_text.encode())
        os.close(writer)
        files = [os.open(path, os.O_WRONLY | os.O_CREAT) for path in outputs]
        for target, descriptor in enumerate((reader, *files)):
            os.dup2(descriptor, target)
            os.close(descriptor)
        os.chdir(cwd)
        os.environ.clear()
        os.environ.update(environment)
        time.tzset()
        sys.path.insert(0, cwd)
        sys.argv = argv
        runpy.run_module(argv[0], run_name="__main__", alter_sys=True)

    if __name__ == "__main__":
        _serve()
