"""Standard output and standard error that never block the thread that prints.

A terminal takes no output after Ctrl-S, or on Windows while text is selected. Neither does a pipe
that nobody reads. While a node runs, all text therefore waits in a bounded queue, and a thread
writes it. Code that prints a command's result calls `wait_for_reader`, so that none is dropped.
"""

import io
import os
import sys
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout, suppress
from typing import NamedTuple, TextIO, override

import trio

from node.system import is_terminal

BACKLOG_MESSAGES_MAX = 4_096
"""The most writes that wait for a slow reader. Beyond that, the oldest are dropped."""
READ_AHEAD_BYTES = 1 << 20
"""How far a script's reader may fall behind before the script's next command waits for it."""
FLUSH_SECONDS = 5
"""How long a process that ends waits for its readers to take the last messages."""
RETRY_SECONDS = 0.02
"""The pause before another write to a full file that some program has made non-blocking."""


class _Message(NamedTuple):
    stream: QueuedStream
    data: bytes


class _Backlog:
    """The messages that wait for one terminal, pipe or file, and the thread that writes them."""

    def __init__(self) -> None:
        self.process_id = os.getpid()
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None  # It runs only while messages wait.
        self._kept = deque[_Message]()
        """The messages that are written next, and that are never dropped."""
        self._waiting = deque[_Message]()
        self._bytes_kept = self._bytes_written = 0
        """Totals since the start."""
        self._dropped_lines = dict[QueuedStream, int]()
        """The lines that are missing between `_kept` and `_waiting`."""
        self._is_within_line = False
        """True if the last message that was kept ends without a newline, as a prompt does."""

    def put(self, message: _Message) -> None:
        with self._changed:
            if len(self._waiting) == BACKLOG_MESSAGES_MAX:
                stream, data = self._waiting.popleft()
                if lines := data.count(b"\n"):
                    self._dropped_lines[stream] = self._dropped_lines.get(stream, 0) + lines
            self._waiting.append(message)
            if self._thread is None:
                self._thread = threading.Thread(target=self._write_messages, daemon=True)
                self._thread.start()

    async def wait_until_written(self, except_bytes: int) -> None:
        """Keep the messages that wait now, and wait until all but `except_bytes` are written."""
        with self._changed:
            self._keep_oldest(len(self._waiting))
            goal = self._bytes_kept - except_bytes

        def wait() -> None:
            with self._changed:
                self._changed.wait_for(lambda: self._bytes_written >= goal)

        await trio.to_thread.run_sync(wait, abandon_on_cancel=True)

    def drain(self, deadline: float) -> None:
        with self._changed:  # Otherwise `put` may not have started the thread yet.
            thread = self._thread
        if thread is not None:
            thread.join(deadline - time.monotonic())

    def _keep_oldest(self, count: int) -> None:
        """Keep the oldest `count` waiting messages, after a notice of any that were dropped."""
        for stream, lines in self._dropped_lines.items():
            notice = "\n" * self._is_within_line + stream.describe_loss(lines) + "\n"
            self._keep(_Message(stream, notice.encode()))
        self._dropped_lines.clear()
        for _ in range(count):
            self._keep(self._waiting.popleft())

    def _keep(self, message: _Message) -> None:
        self._kept.append(message)
        self._bytes_kept += len(message.data)
        self._is_within_line = not message.data.endswith(b"\n")

    def _write_messages(self) -> None:
        while message := self._next_message():
            message.stream.write_now(message.data)
            with self._changed:
                self._kept.popleft()
                self._bytes_written += len(message.data)
                self._changed.notify_all()

    def _next_message(self) -> _Message | None:
        with self._changed:
            if not self._kept and self._waiting:
                self._keep_oldest(1)
            if self._kept:
                return self._kept[0]
            self._thread = None
            return None


_backlogs = defaultdict[Hashable, _Backlog](_Backlog)
"""The backlog of each destination. Two streams to one destination share it, to stay in order."""


def _destination_of(stream: TextIO) -> Hashable:
    status = os.fstat(stream.fileno())
    if status.st_ino:
        return status.st_dev, status.st_ino
    return "console" if is_terminal(stream) else stream.fileno()  # Windows numbers only files.


def _describe_loss(lines: int) -> str:
    return f"bitcraps: output was blocked for too long; lines dropped here: {lines:,}"


class QueuedStream(io.TextIOBase):
    """Replaces a standard stream. Any thread may write to it, and a write never waits or fails.

    It has no `buffer`, because click would then write past it to a Windows console.

    Attributes:
        describe_loss: Returns the line that replaces a number of dropped lines.
        error: Why a message could not be written, for example because the pipe was closed.
    """

    def __init__(self, stream: TextIO) -> None:
        """Wrap a stream that has a file descriptor and holds no unwritten text."""
        self.describe_loss: Callable[[int], str] = _describe_loss
        self.error: OSError | None = None
        self._stream = stream
        self._destination = _destination_of(stream)
        # A buffered file has a lock, for which Python would wait at exit if a write is blocked.
        self._file = open(stream.fileno(), "wb", buffering=0, closefd=False)  # noqa: SIM115  (it owns no descriptor)

    @property
    @override
    def encoding(self) -> str:  # type: ignore[override]
        return self._stream.encoding

    @override
    def fileno(self) -> int:
        return self._stream.fileno()

    @override
    def isatty(self) -> bool:
        return self._stream.isatty()

    @override
    def write(self, text: str, /) -> int:
        self.write_bytes(str.encode(text, self.encoding, self._stream.errors or "strict"))
        return len(text)

    def write_bytes(self, data: bytes) -> None:
        """Queue text that is already encoded. It is written or dropped as a whole."""
        if data:
            self._backlog.put(_Message(self, data))

    def write_now(self, data: bytes) -> None:
        """Write past the queue, for as long as that takes. A failure sets `error`."""
        rest = memoryview(data)
        try:
            while rest:
                if count := self._file.write(rest):
                    rest = rest[count:]
                else:
                    time.sleep(RETRY_SECONDS)
        except OSError as error:
            self.error = error

    async def wait_until_written(self, except_bytes: int) -> None:
        """Return when all but `except_bytes` of the queued text are written, or raise `error`."""
        await self._backlog.wait_until_written(except_bytes)
        if self.error is not None:
            raise self.error

    @property
    def _backlog(self) -> _Backlog:
        if _backlogs[self._destination].process_id != os.getpid():
            del _backlogs[self._destination]  # After a fork, the parent writes those messages.
        return _backlogs[self._destination]


@contextmanager
def queued_output() -> Iterator[None]:
    """Replace `sys.stdout` and `sys.stderr` with a `QueuedStream` each, during a `with` block.

    A stream that is already queued or has no file descriptor stays as it is. The outermost block
    ends by waiting up to `FLUSH_SECONDS` for the readers.
    """
    with ExitStack() as stack:
        is_outermost = False
        for stream, redirect in (sys.stdout, redirect_stdout), (sys.stderr, redirect_stderr):
            if not isinstance(stream, QueuedStream):
                with suppress(io.UnsupportedOperation):
                    queued = QueuedStream(stream)
                    stream.flush()
                    stack.enter_context(redirect(queued))
                    is_outermost = True
        if is_outermost:
            stack.callback(drain_output, FLUSH_SECONDS)
        yield


def drain_output(seconds: float) -> None:
    """Block until all queued text is written, but at most for `seconds` or until Ctrl-C."""
    deadline = time.monotonic() + seconds
    with suppress(KeyboardInterrupt):
        for backlog in list(_backlogs.values()):
            if backlog.process_id == os.getpid():  # After a fork, its lock may never be released.
                backlog.drain(deadline)


async def wait_for_reader(*, except_bytes: int = 0) -> None:
    """Wait without a limit until standard output has taken what was printed, and drop none of it.

    Other tasks run meanwhile, and the wait can be cancelled.

    Args:
        except_bytes: How much may still be queued on return. That is never dropped either, but a
            command must wait for it before it ends.

    Raises:
        OSError: Some text could not be written, for example because the pipe was closed.
    """
    if isinstance(sys.stdout, QueuedStream):
        await sys.stdout.wait_until_written(except_bytes)
