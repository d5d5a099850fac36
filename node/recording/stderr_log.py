"""The log on standard error, for a node that runs without a terminal."""

import io
import logging
import os
import sys
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, suppress

from typing_extensions import override

from node.recording.log_setup import CollapsingHandler, handling
from node.system import LogStream, is_terminal

BACKLOG_LINES_MAX = 4_096
"""The most lines that wait for a slow reader. Beyond that, the oldest are dropped."""
FLUSH_SECONDS = 5
"""How long a process that ends waits for the reader to take the last lines."""


class _Writer(logging.Handler):
    """Writes lines in a thread, so that a pipe that nobody reads cannot stall the node."""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self.descriptor = descriptor
        self._lines = deque[bytes](maxlen=BACKLOG_LINES_MAX)
        self._thread: threading.Thread | None = None  # It runs only while lines wait.
        self._thread_lock = threading.Lock()

    @override
    def emit(self, record: logging.LogRecord) -> None:
        line = f"{self.format(record)}\n".encode()
        with self._thread_lock:
            self._lines.append(line)
            if self._thread is None or not self._thread.is_alive():  # A fork has no threads.
                self._thread = threading.Thread(target=self._write_lines, daemon=True)
                self._thread.start()

    def _write_lines(self) -> None:
        while True:
            with self._thread_lock:
                if not self._lines:
                    self._thread = None
                    return
                line = self._lines.popleft()
            with suppress(OSError):
                while line:
                    line = line[os.write(self.descriptor, line) :]

    def drain(self) -> None:
        if (thread := self._thread) is not None:
            thread.join(FLUSH_SECONDS)


class _StderrHandler(CollapsingHandler, _Writer):
    """Collapses repeated messages as the log file does."""


class _NoticeStream(LogStream):
    """Replaces `sys.stderr`, and turns what is printed into `notice` events.

    They go only to standard error, and never to a log file.
    """

    encoding = "utf-8"

    def __init__(self, handler: _StderrHandler) -> None:
        self.handler = handler
        self._logger = logging.Logger("node")  # noqa: LOG001  (it must have no parent)
        self._logger.addHandler(handler)
        self._text = ""

    @override
    def write(self, text: str, /) -> int:
        self._text += text
        if text.endswith("\n"):
            self.flush()
        return len(text)

    @override
    def flush(self) -> None:
        text, self._text = self._text.strip(), ""
        if text:
            self._logger.info("notice text=%s", text)


@contextmanager
def logging_to_stderr(level: int = logging.INFO, *, as_json: bool) -> Iterator[None]:
    """Make standard error a log during a `with` block, unless it is a terminal or already a log."""
    descriptor = None
    with suppress(io.UnsupportedOperation):
        descriptor = None if is_terminal(sys.stderr) else sys.stderr.fileno()
    if descriptor is None:
        yield
        return
    handler = _StderrHandler(descriptor)
    try:
        with (
            handling(handler, level, as_json=as_json),
            _NoticeStream(handler) as stream,
            redirect_stderr(stream),
        ):
            yield
    finally:
        handler.drain()


def drain_stderr_log() -> None:
    """Wait up to `FLUSH_SECONDS` until all lines are written. Call this before a fork."""
    if isinstance(sys.stderr, _NoticeStream):
        sys.stderr.handler.drain()
