"""The log of a node: `DIR/node.log`, rotating, one event a line as key=value.

It is for people who look for a fault, and for what watches nodes. What was agreed is in the journal.
"""

import json
import logging
import math
import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from logging.handlers import RotatingFileHandler
from pathlib import Path

from node.errors import OperatorError

LOG_FILE = "node.log"
LOG_BYTES_MAX = 4 << 20
LOG_FILES_KEPT = 3
"""Older logs beside the current one: together the log of some weeks of play, or of one bad hour."""
REPEAT_SECONDS = 60
"""What happens again and again is one line in so long, with how often it did."""
CHANGES = ("link up", "link down", "stall", "clock jumped")
CHANGES_MAX = 5
"""Of these the last line says how things stand, so that many are written before any is only counted."""
KINDS_MAX = 256
"""Beyond so many kinds of lines at once those of one place in the program count as one kind."""
_VARIES = re.compile(r"\[[^]]*\]:\d+|\d+(\.\d+){3}:\d+|\b(?=[a-f]*\d)[0-9a-f]{3,}\b")
"""What differs between two events of a kind: addresses, long numbers, keys. A peer's number stays."""


_VALUE = re.compile(r" ?(?:(\w+)=)?(%[-+.0-9]*[sdf])")
"""A value in the text of an event, with its name if it has one."""


class _Lines(logging.Formatter):
    """UTC with milliseconds; a text of others cannot begin a line of its own."""

    converter = staticmethod(time.gmtime)

    def formatMessage(self, record: logging.LogRecord) -> str:  # type: ignore[explicit-override]  # noqa: N802  (logging's name; typing.override is 3.12)
        record.message = record.message.replace("\n", "\\n").replace("\r", "\\r")
        return super().formatMessage(record)


class _JsonLines(logging.Formatter):
    """One object a line: when, how grave, from where, what happened, and its values by name."""

    def format(self, record: logging.LogRecord) -> str:  # type: ignore[explicit-override]
        names = [name for name, _ in _VALUE.findall(str(record.msg))]
        values = record.args if isinstance(record.args, tuple) else (record.args,)
        named = dict(zip(names, values, strict=False)) if names and all(names) else {}
        what = _VALUE.sub("", str(record.msg)).strip() if named else record.getMessage()
        when = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")
        line: dict[str, object] = {"time": when, "level": record.levelname, "from": record.name}
        if record.exc_info:
            named["error"] = self.formatException(record.exc_info)
        return json.dumps({**line, "what": what, **named}, default=str, ensure_ascii=False)


@dataclass(slots=True)
class _Kind:
    since: float
    last: logging.LogRecord
    spare: int = 0
    repeats: int = 0


class _LogFile(RotatingFileHandler):
    """A log that nobody outside can fill, and that a disk which refuses only makes shorter.

    The journal ends a node if need be.
    """

    def __init__(self, path: Path) -> None:
        """Append to `path`."""
        super().__init__(path, maxBytes=LOG_BYTES_MAX, backupCount=LOG_FILES_KEPT, encoding="utf-8")
        self._kinds: dict[tuple[str, str], _Kind] = {}  # those written longest ago first

    def emit(self, record: logging.LogRecord) -> None:  # type: ignore[explicit-override]
        """Write a record, or count it if its like was written a moment ago."""
        if record.levelno < logging.INFO:  # who asks for a trace wants all of it
            super().emit(record)
            return
        now, text = time.monotonic(), record.getMessage()
        self._write_repeats(now, now - REPEAT_SECONDS)
        key = record.name, _VARIES.sub("", text)
        if key not in self._kinds and len(self._kinds) >= KINDS_MAX:
            key = record.name, record.msg
        if (kind := self._kinds.get(key)) is None:
            self._kinds[key] = _Kind(
                now, record, CHANGES_MAX - 1 if text.startswith(CHANGES) else 0
            )
            super().emit(record)
        elif kind.spare:
            kind.spare -= 1
            super().emit(record)
        else:
            kind.last = record
            kind.repeats += 1

    def _write_repeats(self, now: float, until: float) -> None:
        """Write what has happened again of each kind whose last line is older than `until`."""
        while self._kinds:
            key, kind = next(iter(self._kinds.items()))
            if kind.since > until:
                return
            del self._kinds[key]
            if kind.repeats:
                last = kind.last
                args = (*(last.args if isinstance(last.args, tuple) else ()), kind.repeats)
                text = f"{last.msg} times=%d"
                summary = logging.LogRecord(key[0], last.levelno, "", 0, text, args, None)
                summary.created, summary.msecs = last.created, last.msecs  # it may be long ago
                super().emit(summary)
                self._kinds[key] = _Kind(now, last)

    def handleError(self, record: logging.LogRecord) -> None:  # type: ignore[explicit-override]  # noqa: N802  (logging's name)
        if not isinstance(sys.exc_info()[1], OSError):
            super().handleError(record)

    def close(self) -> None:  # type: ignore[explicit-override]
        with suppress(OSError):
            self._write_repeats(math.inf, math.inf)
            super().close()


@contextmanager
def logging_to(folder: Path, level: int = logging.INFO, *, as_json: bool = False) -> Iterator[None]:
    """Write what the node logs at `level` and above to the folder's log, until the block ends.

    `as_json` writes an object a line, for programs that collect logs.

    Raises:
        OperatorError: The file cannot be written.
    """
    path = folder / LOG_FILE
    try:
        handler = _LogFile(path)
    except OSError as error:
        raise OperatorError(f"cannot write {path}: {error.strerror}") from None
    text = "%(asctime)s.%(msecs)03dZ %(levelname)s %(name)s %(message)s"
    handler.setFormatter(_JsonLines() if as_json else _Lines(text, "%Y-%m-%dT%H:%M:%S"))
    root = logging.getLogger()
    before = root.level
    root.addHandler(handler)
    root.setLevel(level)
    try:
        yield
    finally:
        root.setLevel(before)
        root.removeHandler(handler)
        handler.close()
