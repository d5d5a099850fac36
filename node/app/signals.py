"""Run a command's async main function until it returns, a signal arrives or stdin closes."""

import os
import signal
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager

import click
import trio

from node.clock import RunningClock
from node.errors import unwrap_operator_error
from node.output import queued_output
from node.system import STOP_SIGNAL_NAMES, on_sighup

_READ_BYTES = 4096


@contextmanager
def command_output() -> Iterator[None]:
    """Apply `queued_output` to a `with` block, and in a command also to the report of its end."""
    with ExitStack() as block:
        context = click.get_current_context(silent=True)
        stack = block if context is None else context.ensure_object(ExitStack)
        stack.enter_context(queued_output())
        yield


def run_until_ended[T](main: Callable[[], Awaitable[T]], *, exit_on_eof: bool = False) -> T | None:
    """Run `main` under trio until it returns or the process is asked to stop.

    Timeouts inside `main` do not count time during which the process was suspended. Printing
    never blocks it; see `node.output`.

    Args:
        main: The command's async body.
        exit_on_eof: Also stop when standard input closes. A parent process that holds the other end
            of the pipe thereby takes its nodes down with it, even if it is killed.

    Returns:
        The result of `main`, or None if SIGTERM, SIGHUP or the end of standard input stopped it.

    Raises:
        OperatorError: Raised by `main`, and unwrapped from any exception group.
        KeyboardInterrupt: On Ctrl-C, after `main` has cleaned up.
    """
    with command_output():
        return trio.run(_run, main, exit_on_eof, clock=RunningClock())


async def _run[T](main: Callable[[], Awaitable[T]], exit_on_eof: bool) -> T | None:
    interrupted = False
    result: T | None = None

    async def watch_signals(task_status: trio.TaskStatus[None]) -> None:
        nonlocal interrupted
        with trio.open_signal_receiver(
            *(signal.Signals[name] for name in STOP_SIGNAL_NAMES)
        ) as signals:
            task_status.started()
            async for number in signals:
                interrupted = number == signal.SIGINT
                nursery.cancel_scope.cancel(signal.Signals(number).name)  # For the recording.

    async def watch_stdin() -> None:
        while await trio.to_thread.run_sync(_read_stdin, abandon_on_cancel=True):
            pass
        nursery.cancel_scope.cancel()

    try:
        async with trio.open_nursery() as nursery:
            await nursery.start(watch_signals)
            if exit_on_eof:
                nursery.start_soon(watch_stdin)
            token = trio.lowlevel.current_trio_token()
            with on_sighup(lambda: token.run_sync_soon(nursery.cancel_scope.cancel, "SIGHUP")):
                result = await main()
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        # The caller must see what `main` raised, such as a usage error, not this nursery's group.
        error = group.exceptions[0] if len(group.exceptions) == 1 else group
        raise unwrap_operator_error(error) from None
    if interrupted:
        raise KeyboardInterrupt
    return result


def _read_stdin() -> bytes:
    return os.read(sys.stdin.fileno(), _READ_BYTES)
