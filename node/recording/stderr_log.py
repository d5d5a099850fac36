"""The log on standard error, for a node that runs without a terminal."""

import logging
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr
from typing import override

from node.output import QueuedStream, queued_output
from node.recording.log_setup import CollapsingHandler, handling
from node.system import LogStream, is_terminal


class _Writer(logging.Handler):
    """Writes UTF-8 lines to a queued stream, which then reports a loss in the same format."""

    def __init__(self, stream: QueuedStream) -> None:
        super().__init__()
        self._stream = stream
        stream.describe_loss = self._describe_loss

    @override
    def emit(self, record: logging.LogRecord) -> None:
        self._stream.write_bytes(f"{self.format(record)}\n".encode())

    def _describe_loss(self, lines: int) -> str:
        message = "output dropped lines=%d"
        return self.format(
            logging.LogRecord(__name__, logging.WARNING, __file__, 0, message, (lines,), None)
        )


class _StderrHandler(CollapsingHandler, _Writer):
    """Collapses repeated messages as the log file does."""


class _NoticeStream(LogStream):
    """Replaces `sys.stderr`, and turns what is printed into `notice` events.

    They go only to standard error, and never to a log file.
    """

    encoding = "utf-8"

    def __init__(self, handler: _StderrHandler) -> None:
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
    if is_terminal(sys.stderr):
        yield
        return
    with queued_output():
        if not isinstance(sys.stderr, QueuedStream):
            yield
            return
        handler = _StderrHandler(sys.stderr)
        with (
            handling(handler, level, as_json=as_json),
            _NoticeStream(handler) as stream,
            redirect_stderr(stream),
        ):
            yield
