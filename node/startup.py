"""Ctrl-C while a program is still loading. This module is imported first, so it must stay small."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager

EXIT_INTERRUPTED = 130
"""Exit code that shells report for a program stopped by Ctrl-C: 128 + SIGINT."""


@contextmanager
def exiting_on_interrupt() -> Iterator[None]:
    """Let Ctrl-C end the process at once during a block, which must need no cleanup.

    Use it around imports. They can swallow a `KeyboardInterrupt`, or turn it into another error.
    A process that ignores SIGINT, as a shell's background job does, keeps ignoring it.
    """
    previous = signal.getsignal(signal.SIGINT)
    if previous is signal.default_int_handler:
        signal.signal(signal.SIGINT, lambda *_: os._exit(EXIT_INTERRUPTED))
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous)
