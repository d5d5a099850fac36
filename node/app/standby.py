"""Hot standby: a second process that takes over when the node crashes or hangs.

The standby is forked before the node starts, so it already has the code and the keys in memory. It
loads the durable state from the data directory. The primary sends it a heartbeat every half second.

Two processes never vote with the same key: the standby kills a hung primary before it takes over,
and the lock on the data directory excludes all other processes.
"""

import logging
import os
import select
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import trio

from node.errors import OperatorError
from node.output import FLUSH_SECONDS, drain_output
from node.storage.config import DataDir
from node.storage.files import lock_data_dir
from node.system import fork_with_pipe
from node.terminal.console import tell

log = logging.getLogger(__name__)

HEARTBEAT_SECONDS = 0.5
MISSED_HEARTBEATS_MAX = 6
"""Missed heartbeats after which the primary counts as hung.

They are counted instead of timed, so that suspending the computer does not trigger a takeover.
"""
LOCK_TIMEOUT_SECONDS = 2
"""How long the standby waits for the dead primary's directory lock to be released."""
UPTIME_SECONDS_MIN = 60
"""A node that crashes this soon after its start is not replaced, as it would crash again."""
FORK_FLUSH_SECONDS = 0.2
"""How long a fork waits for the thread that writes output to end. It delays a takeover."""
_HEARTBEAT, _SHUTDOWN = b".", b"!"


class Heartbeat:
    """The primary's end of the pipe to the standby: sends heartbeats and the shutdown notice."""

    def __init__(self, pipe: int, failure: str) -> None:
        """Wrap the write end of the pipe.

        Args:
            pipe: The non-blocking file descriptor to write to.
            failure: How the previous primary failed ("died" or "hung"), or "" if there was none.
        """
        self._failure = failure
        self._pipe = pipe

    async def beat(self) -> None:
        """Send heartbeats to the standby until cancelled."""
        self._send(_HEARTBEAT)  # The log line below means that the next standby is watching.
        if self._failure:
            log.warning("standby took over reason=%s", f"the previous process {self._failure}")
        while True:
            await trio.sleep(HEARTBEAT_SECONDS)
            self._send(_HEARTBEAT)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Wrap the node's run, and tell the standby process on exit that it must not take over.

        The standby is left to take over only if the node crashes after `UPTIME_SECONDS_MIN` or
        more. A requested stop and an `OperatorError` do not count as crashes.
        """
        started = time.monotonic()
        try:
            yield
        except Exception as error:
            if isinstance(error, OperatorError) or time.monotonic() - started < UPTIME_SECONDS_MIN:
                self._send(_SHUTDOWN)
            raise
        except BaseException:
            self._send(_SHUTDOWN)
            raise
        self._send(_SHUTDOWN)

    def _send(self, message: bytes) -> None:
        with suppress(BrokenPipeError, BlockingIOError):  # The standby has exited or is suspended.
            os.write(self._pipe, message)


def fork_standby(data_dir: DataDir) -> Heartbeat:
    """Fork a standby process, and return the `Heartbeat` that keeps it from taking over.

    The caller must run `Heartbeat.beat`. The call returns immediately in the parent. In the child
    it returns only if the parent fails, after the child has forked a standby of its own. Call this
    before starting any thread or event loop.

    Raises:
        OperatorError: The process cannot be forked, as on Windows.
    """
    reason = ""
    while True:
        primary_pid = os.getpid()
        drain_output(FORK_FLUSH_SECONDS)
        try:
            is_standby, pipe = fork_with_pipe()
        except OSError as error:
            raise OperatorError(
                f"cannot start a standby ({error.strerror}): run without --standby"
            ) from None
        if not is_standby:
            return Heartbeat(pipe, reason)
        reason = _watch_primary(pipe, primary_pid)
        os.close(pipe)
        if not reason or not _wait_for_lock(data_dir):
            drain_output(FLUSH_SECONDS)
            os._exit(0)
        tell(
            f"bitcraps: the node in {data_dir.root} {reason}; process {os.getpid()} is taking over"
        )


def _watch_primary(pipe: int, primary_pid: int) -> str:
    """Wait for the primary to exit, killing it if it hangs.

    Returns:
        "died" or "hung", or "" if the primary shut down on purpose.
    """
    missed = 0
    last_message = b""
    while missed < MISSED_HEARTBEATS_MAX:
        if select.select([pipe], [], [], HEARTBEAT_SECONDS)[0]:
            received = os.read(pipe, 4096)
            if not received:
                return "" if last_message == _SHUTDOWN else "died"
            missed, last_message = 0, received[-1:]
        elif last_message == _HEARTBEAT:  # Startup and shutdown may take any amount of time.
            missed += 1
    with suppress(ProcessLookupError):
        os.kill(primary_pid, signal.Signals["SIGKILL"])
    while os.read(pipe, 4096):  # The pipe closes when the primary has exited.
        pass
    return "hung"


def _wait_for_lock(data_dir: DataDir) -> bool:
    """Wait for the directory lock to be free; return False if another process keeps it."""
    deadline = time.monotonic() + LOCK_TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        with suppress(OperatorError):
            lock_data_dir(data_dir.root).close()
            return True
        time.sleep(0.01)
    tell(f"bitcraps: another process has taken over {data_dir.root}")
    return False
