"""Let a command save its results after Ctrl-C, SIGTERM or the closing of its terminal."""

import atexit
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from time import monotonic

from node.system import on_sighup

REPEAT_SECONDS = 3
"""How long a run may shut down before another Ctrl-C counts. People often press it twice."""


class ResultInterrupt(KeyboardInterrupt):
    """The tester has stopped a sweep or a search. Its `result` so far has been saved."""

    def __init__(self, text: str, result: object) -> None:
        """Take `text` as the message."""
        super().__init__(text)
        self.result = result


def ignore_repeats() -> None:
    """Ignore Ctrl-C for `REPEAT_SECONDS`, or until `restoring_handler` ends."""
    deadline = monotonic() + REPEAT_SECONDS

    def handle(*_args: object) -> None:
        if monotonic() > deadline:
            raise KeyboardInterrupt

    with suppress(ValueError):  # Only the main thread gets signals.
        signal.signal(signal.SIGINT, handle)


@contextmanager
def restoring_handler() -> Iterator[None]:
    """Restore the handler of Ctrl-C after the `with` body."""
    handler = signal.getsignal(signal.SIGINT)
    try:
        yield
    finally:
        with suppress(ValueError):
            signal.signal(signal.SIGINT, handler)


class Interrupts:
    """The signal handlers of one command. Use it in the main thread.

    Attributes:
        caught: The exception that ended a `catching` block, or None.
        exit_code: The code with which an interrupted command exits.
    """

    def __init__(self) -> None:
        """Install nothing yet."""
        self.caught: KeyboardInterrupt | None = None
        self.exit_code = 128 + signal.SIGINT

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Turn the other signals into SIGINT, which trio delivers only where that is safe."""

        def terminate(*_args: object) -> None:
            self.exit_code = 128 + signal.SIGTERM
            signal.raise_signal(signal.SIGINT)

        on_interrupt = signal.signal(signal.SIGINT, signal.default_int_handler)
        on_terminate = signal.signal(signal.SIGTERM, terminate)
        try:
            with on_sighup(terminate):
                yield
        finally:
            signal.signal(signal.SIGTERM, on_terminate)
            signal.signal(signal.SIGINT, on_interrupt)

    @contextmanager
    def catching(self) -> Iterator[None]:
        """Let a signal end the `with` body. Ignore signals after it, while results are saved."""
        try:
            try:
                signal.signal(signal.SIGINT, signal.default_int_handler)
                yield
            finally:
                signal.signal(signal.SIGINT, signal.SIG_IGN)
        except KeyboardInterrupt as error:
            self.caught = error
            atexit.register(signal.signal, signal.SIGINT, signal.SIG_IGN)

    def exit_if_caught(self) -> None:
        """Exit with `exit_code` if the command was interrupted."""
        if self.caught is not None:
            sys.exit(self.exit_code)
