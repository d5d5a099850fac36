"""Run `bitcraps host`, `join`, `run` and `play -c` as tasks of a test, each on its player's host.

A command is complete from its arguments to its exit code, except that it has no process: it reads
no standard input, and it is cancelled instead of getting a signal.
"""

import io
import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import redirect_stderr, suppress
from contextvars import ContextVar
from pathlib import Path
from typing import Any

import pytest
import trio

from node.cli.main import _report, run_command
from node.control.control_socket import open_control
from node.errors import OperatorError, unwrap_operator_error
from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir, read_config, write_config
from node.storage.keystore import create_keys
from node.views.table import TableView
from node.watched import Watched
from tests.harness.ports import free_address, free_ports, on_host_of

TIMEOUT_SECONDS = 180
POLL_SECONDS = 0.25
_CURRENT: ContextVar[Command] = ContextVar("command")


class Command:
    """A command that has been started.

    Attributes:
        output: Its standard output so far.
        errors: Its standard error so far, without the log.
        code: Its exit code, or None while it runs.
    """

    def __init__(self, arguments: Sequence[str]) -> None:
        self.arguments = arguments
        self.output = self.errors = ""
        self.code = Watched[int | None](None)
        self._unread, self._scope = Watched(""), trio.CancelScope()

    def echo(self, message: str = "", *, nl: bool = True, err: bool = False) -> None:
        text = message + "\n" * nl
        if err:
            self.errors += text
        else:
            self.output += text
        self._unread.set(self._unread.value + text)

    async def run(self) -> None:
        """Let the command line prepare its asynchronous part, and then run that."""
        _CURRENT.set(self)
        mains: list[Callable[[], Awaitable[object]]] = []
        # A log on a real file would be written by a thread, which a simulation must not start.
        with pytest.MonkeyPatch.context() as patch, redirect_stderr(io.StringIO()):
            for module in "lobby", "play":
                patch.setattr(
                    f"node.cli.{module}.run_until_ended", lambda main, **_: mains.append(main)
                )
            code: int | None = run_command(self.arguments)
        try:
            with self._scope:
                for main in mains:
                    await main()
        except Exception as error:
            reason = unwrap_operator_error(error)
            if not isinstance(reason, OperatorError):
                raise
            code = _report(reason, self.arguments)
        self.code.set(code)

    async def read(self, pattern: str) -> str:
        """Wait until the command prints a further match of `pattern`, and return its last group."""
        with trio.move_on_after(TIMEOUT_SECONDS):
            await self._unread.wait_for(lambda text: re.search(pattern, text))
        found = re.search(pattern, self._unread.value)
        assert found, f"{pattern!r} is not in {self._unread.value}"
        self._unread.set(self._unread.value[found.end() :])
        return found[found.lastindex or 0]

    async def finish(self) -> None:
        """Wait until the command has ended, with any exit code."""
        with trio.fail_after(TIMEOUT_SECONDS):
            await self.code.wait_for(lambda code: code is not None)

    async def wait(self, code: int = 0) -> str:
        """Wait for this exit code. Return the standard output if it is 0, or else the errors."""
        await self.finish()
        assert self.code.value == code, (self.arguments, self.output, self.errors)
        return (self.errors if code else self.output).strip()

    async def stop(self) -> None:
        """End the command, which its peers cannot tell from a crash."""
        self._scope.cancel()
        await self.finish()


class Computers:
    """The computers of one test, by the names of their players.

    Attributes:
        nodes: The command that has last started each computer's node.
    """

    def __init__(self, root: Path, nursery: trio.Nursery) -> None:
        self.root, self._nursery = root, nursery
        self.nodes: dict[str, Command] = {}

    def data_dir(self, name: str) -> DataDir:
        """Return a computer's data directory, which is created on first use."""
        data_dir = DataDir(self.root / name)
        if not data_dir.root.exists():
            write_config(data_dir, name, str(free_address()))
            update_app_settings(data_dir, guest_port=free_ports(1)[0])
            create_keys(data_dir.identity)
        return data_dir

    def port(self, name: str) -> int:
        """Return the port of a computer's links, for `on_host_of`."""
        return read_config(self.data_dir(name)).listen.port

    def command(self, name: str, *arguments: str) -> Command:
        """Start a command on a computer."""
        command = Command([*arguments, "--data", str(self.data_dir(name).root)])
        with on_host_of(self.port(name)):
            self._nursery.start_soon(command.run)
        return command

    def start(self, name: str, *arguments: str) -> Command:
        """Start a computer's node, as a script does."""
        self.nodes[name] = self.command(name, *arguments, "--exit-on-eof")
        return self.nodes[name]

    async def stop(self, *names: str) -> None:
        for name in names:
            await self.nodes[name].stop()

    async def open_table(
        self, names: Sequence[str], *options: str, bot: Sequence[str] = ()
    ) -> None:
        """Start a table that the first player hosts, and wait until all are linked there."""
        first, *others = names
        host = self.start(
            first, "host", "--name", "friday", "--seats", str(len(names)), *options, *bot
        )
        invite = await read_invite(host) if others else ""
        for name in others:
            self.start(name, "join", invite, *bot)
        for name in names:
            await self.view(name, lambda view: view.me >= 0 and is_live(view))

    def begin_typing(self, name: str, line: str) -> Command:
        """Start one of the prompt's commands at a computer's node."""
        return self.command(name, "play", "-c", line)

    async def type(self, name: str, line: str, code: int = 0) -> str:
        """Run one of the prompt's commands, and return the result of `Command.wait`."""
        return await self.begin_typing(name, line).wait(code)

    async def call(self, name: str, request: Any) -> Any:
        async with await open_control(self.data_dir(name).root) as node:
            return await node.call(request)

    async def view(self, name: str, condition: Callable[[TableView], object] = bool) -> TableView:
        """Wait until a computer's node is at a table whose view satisfies `condition`."""
        node, last = self.nodes[name], None

        def is_wanted(view: TableView) -> bool:
            nonlocal last
            return bool(condition(last := view))

        with trio.move_on_after(TIMEOUT_SECONDS):
            while node.code.value is None:
                with suppress(OperatorError):  # The node is not at a table yet.
                    async with await open_control(self.data_dir(name).root) as client:
                        return await client.wait_for_view(is_wanted)
                await trio.sleep(POLL_SECONDS)
        pytest.fail(f"{name} has printed {node.errors!r}, and its last view is {last}")


async def read_invite(node: Command) -> str:
    return await node.read(r"bitcraps\d+:\S+")


def is_live(view: TableView) -> bool:
    """Return True if all computers are linked, and the node no longer offers to continue."""
    return not (view.offline or view.quorum_shortfall or view.next_game.is_possible)


@pytest.fixture
async def computers(
    tmp_path: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> Computers:
    monkeypatch.setattr("click.echo", lambda *text, **how: _CURRENT.get().echo(*text, **how))
    return Computers(tmp_path, nursery)
