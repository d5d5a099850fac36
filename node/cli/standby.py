"""A second process that takes the table over when the first one dies or hangs.

It is split off before the node starts, so it has the program and the keys in memory already; what is durable it
finds in the folder. The first one tells it every half second that it moves. Never do two vote with one key:
whoever has stood still is ended before its place is taken, and the folder's lock keeps everybody else off.
"""

import logging
import os
import select
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import click
import trio

from node.errors import OperatorError
from node.storage.config import DataDir
from node.storage.files import lock_data_dir

log = logging.getLogger(__name__)

BEAT_SECONDS = 0.5
SILENT_BEATS_MAX = 6
"""Counted one by one, so that a computer that slept ends nobody."""
LOCK_SECONDS = 2
"""A process that has died keeps its lock for a moment at most."""
CRASH_SECONDS = 60
"""A node that fails of itself sooner would do so again."""
_BEAT, _OVER = b".", b"!"


class Heartbeat:
    """Tells the process that stands by that the node moves, or is over."""

    def __init__(self, pipe: int, failed: str) -> None:
        """Write into `pipe`; `failed` says how the process before this one did, if there was one."""
        self._failed = failed
        self._pipe = pipe
        os.set_blocking(pipe, False)

    async def beat(self) -> None:
        """Tell it for ever."""
        if self._failed:
            log.warning("taken over reason=%s", f"the process before {self._failed}")
        while True:
            self._say(_BEAT)
            await trio.sleep(BEAT_SECONDS)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Let nobody take over a node that was asked to end, or cannot run at all."""
        begun = time.monotonic()
        try:
            yield
        except Exception as error:
            if isinstance(error, OperatorError) or time.monotonic() - begun < CRASH_SECONDS:
                self._say(_OVER)
            raise
        except BaseException:
            self._say(_OVER)
            raise
        self._say(_OVER)

    def _say(self, word: bytes) -> None:
        with suppress(BrokenPipeError, BlockingIOError):  # it has ended, or stands still
            os.write(self._pipe, word)


def stand_by(folder: DataDir) -> Heartbeat:
    """Split off a process that waits; return here, and there when it is to run the node instead.

    To be called before there is any thread or event loop.
    """
    reason = ""
    while True:
        listening, speaking = os.pipe()
        first = os.getpid()
        if os.fork():
            os.close(listening)
            return Heartbeat(speaking, reason)
        os.close(speaking)
        reason = _watch(listening, first)
        os.close(listening)
        if not reason or not _is_free(folder):
            os._exit(0)
        click.echo(
            f"bitcraps: the node of {folder.root} {reason}; process {os.getpid()} goes on in its place",
            err=True,
        )


def _watch(pipe: int, first: int) -> str:
    """Wait until the first process has ended; say how it failed, empty if it did not."""
    silent = 0
    word = b""
    while silent < SILENT_BEATS_MAX:
        if select.select([pipe], [], [], BEAT_SECONDS)[0]:
            said = os.read(pipe, 4096)
            if not said:
                return "" if word == _OVER else "died"
            silent, word = 0, said[-1:]
        elif word == _BEAT:  # it may take its time to begin, and to end
            silent += 1
    with suppress(ProcessLookupError):
        os.kill(first, signal.SIGKILL)
    while os.read(pipe, 4096):  # until it is gone
        pass
    return "hung"


def _is_free(folder: DataDir) -> bool:
    """Wait for the lock that the first process had; somebody may have been faster."""
    until = time.monotonic() + LOCK_SECONDS
    while time.monotonic() < until:
        with suppress(OperatorError):
            lock_data_dir(folder.root).close()
            return True
        time.sleep(0.01)
    click.echo(f"bitcraps: another process has taken {folder.root} over", err=True)
    return False
