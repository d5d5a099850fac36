"""Run a command's async main function until it returns, a signal arrives or stdin closes."""

import os
import signal
import sys
from collections.abc import Awaitable, Callable
from typing import TypeVar

import click
import trio

from node.errors import OperatorError
from node.runtime.clock import RunningClock
from node.system import STOP_SIGNAL_NAMES

T = TypeVar("T")

_READ_BYTES = 4096


def run_until_ended(main: Callable[[], Awaitable[T]], *, exit_on_eof: bool = False) -> T | None:
    """Run `main` under trio until it returns or the process is asked to stop.

    Timeouts inside `main` do not count time during which the process was suspended.

    Args:
        main: The command's async body.
        exit_on_eof: Also stop when standard input closes. A parent process that holds the other end
            of the pipe thereby takes its nodes down with it, even if it is killed.

    Returns:
        The result of `main`, or None if SIGTERM or the end of standard input stopped it.

    Raises:
        OperatorError: Raised by `main`, and unwrapped from any exception group.
        KeyboardInterrupt: On Ctrl-C, after `main` has cleaned up.
    """
    return trio.run(_run, main, exit_on_eof, clock=RunningClock())


async def _run(main: Callable[[], Awaitable[T]], exit_on_eof: bool) -> T | None:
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
                nursery.cancel_scope.cancel()

    async def watch_stdin() -> None:
        while await trio.to_thread.run_sync(_read_stdin, abandon_on_cancel=True):
            pass
        nursery.cancel_scope.cancel()

    try:
        async with trio.open_nursery() as nursery:
            await nursery.start(watch_signals)
            if exit_on_eof:
                nursery.start_soon(watch_stdin)
            result = await main()
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        raise unwrap_operator_error(group) from None
    if interrupted:
        raise KeyboardInterrupt
    return result


def _read_stdin() -> bytes:
    return os.read(sys.stdin.fileno(), _READ_BYTES)


def unwrap_operator_error(group: BaseExceptionGroup[BaseException]) -> BaseException:
    """Return the first operator or usage error in `group`, or `group` if it has other errors."""
    expected, unexpected = group.split((OperatorError, click.UsageError))
    if unexpected is not None or expected is None:
        return group
    error: BaseException = expected
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
