"""The node's rotating log file, `DIR/node.log`, with one logfmt line per event.

The log is for troubleshooting and monitoring. The authoritative record of play is the journal.

`node.log` is open only while the node is at a table. The app (`bitcraps` without a command) also
writes all warnings and errors to `DIR/bitcraps-app.log`, including those from startup and from
lobbies, because its player does not read a terminal.
"""

import json
import logging
import math
import os
import re
import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from io import TextIOWrapper
from logging.handlers import RotatingFileHandler
from pathlib import Path
from typing import override

from node.errors import OperatorError, trying_to, unwrap_operator_error
from node.recording.log_routing import routing_to
from node.storage.config import APP_LOG_FILE, DataDir
from node.storage.files import exists, make_directory, require_regular, write_file
from node.system import create_private, is_link, is_stderr_a_log, make_private

log = logging.getLogger(__name__)

LOG_FILE = "node.log"
LOG_BYTES_MAX = 4 << 20
LOG_FILES_KEPT = 3
"""Number of rotated log files; enough for weeks of normal play or an hour of errors."""
TORN_BYTES_MAX = 64 << 10
"""How far back the start of an unfinished line is sought. A long traceback is shorter."""
REPEAT_SECONDS = 60
"""Repeats of a log message within this time are collapsed into one line that gives their count."""
STATE_CHANGE_PREFIXES = (
    "link up", "link down", "stall", "clock jumped", "phones changed", "next table",
)  # fmt: skip
"""Prefixes of messages that report a change of state."""
STATE_CHANGES_MAX = 5
"""The number of similar state changes that are logged before further ones are only counted.

Logging only the first change would mislead, because a reader assumes that the last line shows the
current state.
"""
MILESTONE_PREFIXES = (
    "start ", "stop ", "match ", "game started", "game ended", "healthy", "unhealthy", "notice ",
)  # fmt: skip
"""Prefixes of messages that are never collapsed, because a reader needs each of them."""
GROUPS_MAX = 256
"""The most groups of similar messages that are tracked separately to suppress repeats.

Beyond this limit, new messages are grouped only by their logger and format string.
"""
_STDERR_DESCRIPTOR = 2
_VARIABLE_PARTS = re.compile(
    r"\[[^]\[]*\]:\d+|(?<!\d)\d+(\.\d+){3}:\d+|\b(?=[a-f]*\d)[0-9a-f]{3,}\b"
)
"""Matches the parts ignored when grouping messages: addresses, long numbers and keys.

Short numbers, such as the one in the name "player 2", do not match.
"""


_FIELD = re.compile(r" (\w+)=%[-+.0-9]*([sdfr])(?= |$)", re.ASCII)
"""Matches a field in a log format string, such as ` peer=%s`."""
_BARE_VALUE = re.compile(r'[^\s"=\\]+')
_PAIR = re.compile(r'(?<!\S)(\w+)=("(?:[^"\\]|\\.)*"|[^\s"=]+)')
"""Matches a name and its value in a line of logfmt."""


def without_variable_parts(text: str) -> str:
    """Return what similar messages have in common: all but addresses, long numbers and keys."""
    return _VARIABLE_PARTS.sub("", text)


def _fields_of(record: logging.LogRecord) -> dict[str, object]:
    """Return a record's time, level, logger and event, followed by its named values.

    Unless each value has a name of its own, as in a library's message, the whole text is the event.
    A value of None is left out.
    """
    timestamp = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")
    fields: dict[str, object] = {
        "time": timestamp.replace("+00:00", "Z"),
        "level": record.levelname,
        "logger": record.name,
        "event": record.getMessage(),
    }
    conversions = dict(_FIELD.findall(str(record.msg)))
    values = record.args if isinstance(record.args, tuple) else ()
    if values and len(values) == len(conversions) and fields.keys().isdisjoint(conversions):
        fields["event"] = _FIELD.sub("", str(record.msg))
        for (name, conversion), value in zip(conversions.items(), values, strict=True):
            if value is not None:
                fields[name] = repr(value) if conversion == "r" else _plain(value)
    if repeats := getattr(record, "repeats", 0):
        fields["times"] = repeats
    elif record.exc_info:
        fields["error"] = logging.Formatter().formatException(record.exc_info)
    return fields


def _plain(value: object) -> object:
    """Return a number as it is, and else its text. JSON would make a list of an `Address`."""
    return value if isinstance(value, int | float) else str(value)


def _to_json(value: object) -> str:
    """Return JSON with only printable characters, so that a peer's text cannot forge a line."""
    text = json.dumps(value, ensure_ascii=False)
    return "".join(char if char.isprintable() else json.dumps(char)[1:-1] for char in text)


def _quote(text: str) -> str:
    return text if text.isprintable() and _BARE_VALUE.fullmatch(text) else _to_json(text)


def _format_line(fields: dict[str, object], *, as_json: bool) -> str:
    """Return one JSON object, or one line of logfmt, whose quoted values are JSON strings."""
    if as_json:
        return _to_json(fields)
    return " ".join(f"{name}={_quote(str(value))}" for name, value in fields.items())


def parse_line(line: str) -> dict[str, object]:
    """Return the fields of a log line in either format. Any other text becomes the `event`."""
    with suppress(ValueError):
        if line.startswith("{"):
            return dict(json.loads(line))
        pairs = _PAIR.findall(line)
        if " ".join(map("=".join, pairs)) == line:
            return {name: json.loads(text) if text[0] == '"' else text for name, text in pairs}
    return {"event": line}


class _Formatter(logging.Formatter):
    def __init__(self, *, as_json: bool) -> None:
        super().__init__()
        self._as_json = as_json

    @override
    def format(self, record: logging.LogRecord) -> str:
        return _format_line(_fields_of(record), as_json=self._as_json)


@dataclass(slots=True)
class _MessageGroup:
    """Suppression state of one group of similar log messages."""

    written_at: float
    last: logging.LogRecord
    unsuppressed_left: int = 0
    repeats: int = 0


def _drop_torn_line(path: Path) -> None:
    """Remove the part of a last line that a full disk has left, which would spoil the next one."""
    if path.is_file():
        with path.open("rb+") as file:
            start = file.seek(max(0, path.stat().st_size - TORN_BYTES_MAX))
            lines, newline, torn = file.read().rpartition(b"\n")
            if newline and torn:
                file.truncate(start + len(lines) + 1)


def _convert(path: Path, *, as_json: bool) -> None:
    """Rewrite a log file that is in the other format, so that it does not mix the two."""
    if not path.is_file():
        return
    with path.open("rb") as file:
        start = file.read(1)
    if start and (start == b"{") != as_json:
        lines = path.read_text("utf-8", errors="replace").splitlines()
        text = "".join(f"{_format_line(parse_line(line), as_json=as_json)}\n" for line in lines)
        write_file(path, text.encode(), replace=True)


def create_log(path: Path) -> None:
    """Create an empty private file, unless `path` exists. Raises `OSError`."""
    with suppress(FileExistsError):
        create_private(path).close()


def _make_log_private(path: Path) -> None:
    """Close a log and its rotated copies to other users. Releases up to 0.6.0 left them open."""
    for file in path, *(Path(f"{path}.{number + 1}") for number in range(LOG_FILES_KEPT)):
        with suppress(OSError):  # It may belong to another user.
            if file.is_file() and not is_link(file):
                make_private(file)


class CollapsingHandler(logging.Handler):
    """Collapses repeated messages, so that peers cannot flood a log.

    The handler that writes must follow this class in the list of base classes.
    """

    @cached_property
    def _groups(self) -> dict[tuple[str, str], _MessageGroup]:
        """The groups of similar messages, least recently written first."""
        return {}

    @override
    def emit(self, record: logging.LogRecord) -> None:
        """Write a record, or only count it if a similar one was written recently."""
        now, text = time.monotonic(), record.getMessage()
        is_last = text.startswith("exit ")  # A script looks for the error in the last line.
        self._write_repeats(now, math.inf if is_last else now - REPEAT_SECONDS)
        if text.startswith(MILESTONE_PREFIXES):
            super().emit(record)
            return
        key = record.name, without_variable_parts(text)
        if key not in self._groups and len(self._groups) >= GROUPS_MAX:
            key = record.name, record.msg
        if (group := self._groups.get(key)) is None:
            self._groups[key] = _MessageGroup(
                now, record, STATE_CHANGES_MAX - 1 if text.startswith(STATE_CHANGE_PREFIXES) else 0
            )
            super().emit(record)
        elif group.unsuppressed_left:
            group.unsuppressed_left -= 1
            super().emit(record)
        else:
            group.last = record
            group.repeats += 1

    def _write_repeats(self, now: float, until: float) -> None:
        """Log how many repeats were suppressed for each group of similar messages.

        This covers only the groups that were last written at or before the monotonic time `until`.
        """
        while self._groups:
            key, group = next(iter(self._groups.items()))
            if group.written_at > until:
                return
            del self._groups[key]
            if group.repeats:
                last = group.last
                super().emit(logging.makeLogRecord(vars(last) | {"repeats": group.repeats}))
                self._groups[key] = _MessageGroup(now, last)

    @override
    def close(self) -> None:
        """Write the counts of all suppressed repeats, and close the handler."""
        with suppress(OSError):
            self._write_repeats(math.inf, math.inf)
            super().close()


class _LogFile(CollapsingHandler, RotatingFileHandler):
    """Rotating log file. It ignores write errors, because the journal then stops the node."""

    def __init__(self, path: Path, *, delay: bool = False) -> None:
        """Open the log file at `path` for appending, or with `delay` only for its first line."""
        RotatingFileHandler.__init__(self, path, "a", LOG_BYTES_MAX, LOG_FILES_KEPT, "utf-8", delay)

    @override
    def _open(self) -> TextIOWrapper:
        path = Path(self.baseFilename)
        with suppress(OSError):
            _drop_torn_line(path)
        create_log(path)
        return path.open("a", encoding="utf-8", newline="\n")

    @override
    def rotate(self, source: str, dest: str) -> None:
        """Rename the full log, or copy and empty it if Windows refuses because it is open."""
        try:
            super().rotate(source, dest)
        except PermissionError:
            create_log(Path(dest))
            shutil.copyfile(source, dest)
            os.truncate(source, 0)

    @override
    def handleError(self, record: logging.LogRecord) -> None:
        if not isinstance(sys.exc_info()[1], OSError):
            super().handleError(record)


@contextmanager
def logging_to(
    data_dir: Path,
    level: int = logging.INFO,
    *,
    as_json: bool = False,
    name: str = LOG_FILE,
    delay: bool = False,
) -> Iterator[None]:
    """Send log records at `level` and above to the file `name` for the duration of a `with` block.

    With `as_json`, each line is a JSON object, for log collectors. Existing lines in the other
    format are converted. With `delay`, the file is not created unless there is a line to write.

    Raises:
        OperatorError: The log file cannot be opened for writing.
    """
    path = data_dir / name
    _make_log_private(path)
    if is_stderr_a_log() and _is_standard_error(path):  # Each line would be written twice.
        yield
        return
    with trying_to(f"write {path}"):
        _convert(path, as_json=as_json)
        handler = _LogFile(path, delay=delay)
    with handling(handler, level, as_json=as_json):
        yield


def _is_standard_error(path: Path) -> bool:
    try:
        return os.path.samestat(path.stat(), os.fstat(_STDERR_DESCRIPTOR))
    except OSError:
        return False


@contextmanager
def handling(handler: logging.Handler, level: int, *, as_json: bool) -> Iterator[None]:
    """Like `routing_to`, for records at `level` and above. Then close the handler."""
    handler.setFormatter(_Formatter(as_json=as_json))
    handler.setLevel(level)
    with closing(handler), routing_to(handler, lowers_level=True):
        yield


def log_failure(error: BaseException) -> None:
    """Log an error that ends a request, a table or the program. A bug gets its traceback."""
    error = unwrap_operator_error(error)
    is_bug = not isinstance(error, OperatorError)
    log.error("failed reason=%s", repr(error) if is_bug else error, exc_info=is_bug and error)


@contextmanager
def app_log(data_dir: Path) -> Iterator[None]:
    """Write the app's log file during a `with` block, and log any error that ends the block.

    A note that names the log file is added to that exception.

    Raises:
        OperatorError: The log file cannot be opened for writing.
    """
    make_directory(data_dir)
    require_regular(path := data_dir.absolute() / APP_LOG_FILE)
    if exists(DataDir(data_dir).identity):  # Otherwise, a file of that name is not a node's.
        _make_log_private(data_dir / LOG_FILE)
    with logging_to(data_dir, logging.WARNING, name=APP_LOG_FILE):
        try:
            yield
        except Exception as error:
            log_failure(error)
            unwrap_operator_error(error).add_note(f"The log is in {path}.")
            raise
