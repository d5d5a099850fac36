"""Standard input and output for the terminal UI."""

import math
import os
import shutil
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import TypeAlias

import click
import trio

from node.control.commands import LINE_CHARS_MAX
from node.control.control import NodeAccess
from node.errors import NoTableError, OperatorError
from node.output import READ_AHEAD_BYTES, wait_for_reader
from node.qr import NARROW_BORDER, qr_text
from node.system import is_stderr_a_log, is_terminal
from node.terminal.completion import Complete
from node.terminal.execute import Answer
from node.terminal.play import Terminal
from node.terminal.status_text import QuitTexts
from node.text_input import NOT_UTF8, is_text
from node.views.columns import isolate_names
from node.views.wording import plural

ReadLine: TypeAlias = Callable[[], Awaitable[str]]
"""Async function that returns the next input line, or "" at the end of input."""

_READ_CHARS = LINE_CHARS_MAX + 2
"""Characters read at a time: enough to detect a line that is too long."""
COLUMNS_MIN = 30
"""Width assumed for a terminal that reports a smaller width, or none."""
UNWRAPPED_COLUMNS = 1 << 20


class Keyboard:
    """Reads lines from standard input, as a `ReadLine`.

    The lobby and each following table share one instance, so that no typed line is lost when the
    player moves from one to the next.

    Attributes:
        failures: The number of its commands that were refused or not confirmed at a table.
    """

    def __init__(self) -> None:
        """Create an instance that reads nothing yet. The context manager `keyboard` starts one."""
        self.failures = 0
        self._sender, self._lines = trio.open_memory_channel[str](0)
        self._complete: Complete = lambda _: ()

    async def __call__(self, complete: Complete = lambda _: ()) -> str:
        """Return the next line, or "" at the end of input.

        While the user types, the Tab key calls `complete` to get completions of the line.
        """
        self._complete = complete
        while True:
            if not is_terminal(sys.stdin):
                await wait_for_reader(except_bytes=READ_AHEAD_BYTES)
            if is_text(line := await self._lines.receive()):
                return line
            tell(f"Cannot read a line of standard input: {NOT_UTF8}.")
            self.failures += 1

    async def read_input(self) -> None:
        """Read standard input forever: with a prompt if the terminal can show one."""
        is_dumb = os.environ.get("TERM") in {"dumb", "unknown"}
        if is_terminal(sys.stdin) and is_terminal(sys.stdout) and not is_dumb:
            await self._read_at_prompt()
        line = ""
        while True:  # A line that is too long is refused before its end, which may never come.
            line = await _read_line(skips_rest=_is_cut(line))
            await self._sender.send(line)

    async def _read_at_prompt(self) -> None:
        from node.terminal.prompt import run_prompt  # Imported here for a faster start.

        sender, typed = trio.open_memory_channel[str](math.inf)

        async def forward() -> None:
            async for line in typed:
                await self._sender.send(line[:_READ_CHARS])

        async with trio.open_nursery() as nursery:
            nursery.start_soon(forward)
            await run_prompt(sender.send_nowait, lambda text: self._complete(text))  # noqa: PLW0108
            nursery.cancel_scope.cancel()


@asynccontextmanager
async def keyboard() -> AsyncIterator[Keyboard]:
    """Yield the source of input lines. In a terminal, a prompt is open until the block ends.

    If the lines come from a pipe or a file, the block ends only when all answers are written.

    Raises:
        OperatorError: The block has ended, and a command from a pipe or a file had failed.
    """
    read = Keyboard()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(read.read_input)
        try:
            yield read
        finally:
            if not is_terminal(sys.stdin):
                await wait_for_reader()
        nursery.cancel_scope.cancel()
    if read.failures and not is_terminal(sys.stdin):
        raise OperatorError(f"{plural(read.failures, 'command')} failed")


async def run_terminal(node: NodeAccess, read: Keyboard, quit_texts: QuitTexts) -> None:
    """Run the terminal UI at the node's table and its successors, until `quit` or the end of input.

    Args:
        node: The node to play at, in this process or in another.
        read: The source of input lines.
        quit_texts: The messages that explain what `quit` does.

    Raises:
        NoTableError: The node has closed its table without a successor, or has stopped.
    """
    show, is_playing = partial(click.echo, nl=False), True
    while is_playing:
        terminal = Terminal(node, await node.rules(), show, columns=_columns, quit_texts=quit_texts)
        try:
            await terminal.run(
                partial(read, terminal.complete), sequential=not is_terminal(sys.stdin)
            )
            is_playing = False
        except* NoTableError:
            is_playing = not terminal.has_quit
        finally:
            read.failures += terminal.failures


def tell(text: str) -> None:
    """Print a notice for the player to standard error, unless it is ""."""
    if text:
        click.echo(isolate_names(text), err=True)


def tell_secret(text: str) -> None:
    """Like `tell`, but use standard output if standard error is a log."""
    if is_stderr_a_log():
        click.echo(text)
    else:
        tell(text)


def print_invite(invite: str, *, qr: bool) -> None:
    """Print the invite to standard output and, if `qr` is set, show it as a QR code."""
    click.echo(invite)
    if qr:
        tell_secret(qr_text(invite).removesuffix("\n"))


def print_answer(answer: Answer) -> None:
    """Print the answer to a command to standard output, and its note to standard error."""
    click.echo(answer.verbatim + isolate_names(answer.lines), nl=False)
    if answer.text:
        click.echo(isolate_names(answer.text))
    tell(answer.note)


def print_guest_link(link: str) -> None:
    """Print the URL at which guests join from a phone and, except beside a log, its QR code."""
    code = "" if is_stderr_a_log() else qr_text(link, border=NARROW_BORDER)
    place = "anywhere" if "#node=" in link or link.startswith("https:") else "on your Wi-Fi"
    tell_secret("\n".join((f"Guests {place} can join from a phone: {link}", *code.splitlines())))


def _columns() -> int:
    """Return the width at which to wrap output. Output to a file or pipe is not wrapped."""
    if not is_terminal(sys.stdout):
        return UNWRAPPED_COLUMNS
    return max(COLUMNS_MIN, shutil.get_terminal_size().columns)


async def _read_line(*, skips_rest: bool) -> str:
    """Return the start of the next line of standard input, or "" at end of input.

    With `skips_rest`, first read to the end of the current line.
    """

    def read() -> str:
        while skips_rest and _is_cut(sys.stdin.readline(_READ_CHARS)):
            pass
        return sys.stdin.readline(_READ_CHARS)

    return await trio.to_thread.run_sync(read, abandon_on_cancel=True)


def _is_cut(line: str) -> bool:
    return len(line) == _READ_CHARS and not line.endswith("\n")
