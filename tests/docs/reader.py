"""Run the command lines of a document as its reader would."""

import os
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from tests.fork_server import run_module
from tests.node.processes import ROOT, Process, command, run_checked, wait_until

LOOPBACK = "127.0.0.1:0"


class Terminal:
    """A running command. The test types into `keyboard`, and reads the output from `screen`."""

    def __init__(self, process: subprocess.Popen[str], keyboard: int, screen: Path) -> None:
        self.process, self._keyboard, self._screen = process, keyboard, screen
        self._read_chars = 0

    def type(self, line: str) -> None:
        os.write(self._keyboard, f"{line}\n".encode())

    def read(self, pattern: str) -> str:
        """Wait until the command prints a match after the previous one, and return the match."""

        def search() -> re.Match[str] | None:
            has_exited = self.process.poll() is not None
            text = self._screen.read_text("utf-8", "replace")
            match = re.compile(pattern).search(text, self._read_chars)
            assert match or not has_exited, f"exited without printing {pattern!r}"
            return match

        wait_until(search)
        match = search()
        assert match
        self._read_chars = match.end()
        return match[0]


class Reader:
    """Runs command lines. Each named player has their own default data directory.

    Attributes:
        executed: The command lines so far.
    """

    def __init__(self, directory: Path, stack: ExitStack, source: Path = ROOT) -> None:
        self.directory, self._stack, self._source = directory, stack, source
        self.executed: list[str] = []

    def _prepare(self, player: str, line: str) -> tuple[list[str], dict[str, str]]:
        self.executed.append(line)
        program, *arguments = shlex.split(line)
        assert program.removeprefix(".venv/bin/") == "bitcraps"
        if arguments[:1] in (["host"], ["join"]):
            arguments += ["--listen", LOOPBACK]
        environment = {
            "BITCRAPS_HOME": str(self.directory / player),
            "PYTHONPATH": str(self._source),
            "SSH_CONNECTION": "test",  # Opens no browser.
        }
        return arguments, environment

    def run(self, player: str, line: str, code: int = 0) -> str:
        """Run a command that must exit with `code`, and return its standard output."""
        arguments, environment = self._prepare(player, line)
        return run_checked(*arguments, code=code, cwd=self.directory, **environment)[0]

    def run_netsim(self, line: str) -> str:
        """Run `netsim` commands that `&&` joins, as a shell would. Return the last one's output."""
        self.executed.append(line)
        output = ""
        for part in line.split(" && "):
            words = shlex.split(part)
            argv = [next(self.directory.glob(word)) if "*" in word else word for word in words]
            result = run_module(argv, cwd=self.directory, variables={"PYTHONPATH": self._source})
            assert result.returncode == 0, result.stdout + result.stderr
            output = result.stdout
        return output

    def start(self, player: str, line: str) -> Terminal:
        """Start a command that keeps running, in a pseudo-terminal if this system has them."""
        arguments, environment = self._prepare(player, line)
        return self._start(self._argv(arguments), environment, f"{player}$ {line}")

    def _argv(self, arguments: list[str]) -> list[str]:
        return command(*arguments)

    def start_script(self, line: str, invite: str = "") -> Terminal:
        """Start a Python script of the reader or of `docs`. `invite` replaces the word INVITE."""
        self.executed.append(line)
        program, script, *arguments = shlex.split(line.replace("INVITE", invite))
        assert program == ".venv/bin/python"
        path = (self._source if script.startswith("docs/") else self.directory) / script
        environment = {"PYTHONPATH": str(self._source)}
        return self._start([sys.executable, str(path), *arguments], environment, f"$ {line}")

    def _start(self, argv: list[str], environment: dict[str, str], title: str) -> Terminal:
        if sys.platform == "win32":
            stdin, keyboard = os.pipe()
        else:
            import tty

            keyboard, stdin = os.openpty()
            tty.setcbreak(stdin)  # Nobody would read the echo.
        self._stack.callback(os.close, keyboard)
        screen = self.directory / f"screen-{len(self.executed)}.txt"
        with screen.open("w") as output:
            process = Process(
                argv, stdin=stdin, stdout=output, stderr=output, cwd=self.directory,
                env=os.environ | environment, encoding="utf-8",
            )  # fmt: skip
        os.close(stdin)
        # pytest shows the output only if the test fails.
        self._stack.callback(lambda: print(title, ascii(screen.read_bytes())))
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return Terminal(process, keyboard, screen)
