"""Quote a node's own log lines in its recording, so that `bitcraps log` can show them.

Warnings and errors are quoted, and so is a line at `INFO` level that has `extra=RECORDED`.

A quote keeps the words of the source code apart from the values, so that a bundle can leave out
private values without searching for them. That needs a constant format string, which
`tests/test_tidy.py` enforces. A value is private unless its type shows that it cannot be.
"""

import enum
import errno
import logging
import os
import re
import time
import traceback
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import override

from msgspec.structs import replace

from node.errors import OperatorError, printable, without_secrets
from node.recording.log_routing import PACKAGES, logging_for, routing_to
from node.recording.log_setup import without_variable_parts
from node.recording.notes import OMITTED, QUOTE_CHARS_MAX, VALUES_MAX, Level, Logged, RecordNote
from node.texts import Text, some_names, split_text
from transport.base import LinkError

LOGGERS = (*PACKAGES, "trio")
"""The loggers that are quoted. Trio reports it when a listener cannot accept a connection."""
RECORDED = {"is_recorded": True}
"""Pass this as `extra` to show a line at `INFO` level in `bitcraps log show`."""
REPEAT_MS = 30_000
"""The shortest time between two notes about similar lines."""
VARIANTS_MAX = 8
"""The most variants of one message that are quoted within `REPEAT_MS`. Others are only counted.

The limit is for each message, so that a stranger who causes one warning cannot displace another.
"""
_COUNT_MAX = (1 << 32) - 1
_CONVERSION = re.compile(r"%[-+.0-9]*[sdfr]")
_FIELD_NAME = re.compile(r" \w+=$")
_SYSTEM_ERRORS = frozenset(map(os.strerror, errno.errorcode))


class Anonymous(str):
    """A text that has no name, address or path, so that every bundle may quote it."""

    __slots__ = ()


class _QuoteBuilder:
    """Sorts the parts of a log line into the `strings` and `values` of a `Logged` note."""

    def __init__(self) -> None:
        self.strings, self.values, self.code = [""], list[str | int](), ""

    def add_words(self, words: str) -> None:
        """Append a text that comes from the source code."""
        self.strings[-1] += words

    def add(self, value: object) -> None:
        """Append an argument of a log call."""
        match value:
            case None:
                self.strings[-1] = _FIELD_NAME.sub("", self.strings[-1])
            case Anonymous() | enum.Enum() | bool():
                self.add_words(str(value))
            case int() if abs(value) <= _COUNT_MAX:
                self._add_value(value)
            case Text():
                self.code = self.code or value.code
                for words, inner in split_text(value):
                    self.add_words(words)
                    self.add(some_names([*map(str, inner)]) if isinstance(inner, tuple) else inner)
            case BaseException():
                self._add_error(value)
            case str() if self.strings[-1].endswith("reason="):
                self._add_reason(value)
            case _:
                self._add_private(str(value))

    def add_origin(self, error: BaseException) -> None:
        """Append the innermost line of this project in an error's traceback, if there is one."""
        for frame, line in reversed([*traceback.walk_tb(error.__traceback__)]):
            module = frame.f_globals.get("__name__", "")
            if module.partition(".")[0] in {*PACKAGES, "consensus"}:
                self.add_words(f" at={module}:{line}")
                return

    def _add_error(self, error: BaseException) -> None:
        match error:
            case LinkError():
                self.add(error.fault)
                if error.detail:
                    self.add_words(": ")
                    self._add_reason(error.detail)
            case OperatorError(wording=Text() as text):
                self.add(text)
            case OperatorError():
                self._add_reason(str(error))
            case OSError(errno=int(number)) if number in errno.errorcode:
                self.add_words(os.strerror(number))
                if error.filename:
                    self.add_words(": ")
                    self._add_private(str(error.filename))
            case _:
                self.add_words(type(error).__name__)
                if message := str(error):
                    self.add_words(": ")
                    self._add_reason(message)

    def _add_reason(self, reason: str) -> None:
        """Append a reason, which is private except for an error of the system at its end."""
        start, colon, end = reason.rpartition(": ")
        if end not in _SYSTEM_ERRORS:
            self._add_private(reason)
            return
        if start:
            self._add_private(start)
        self.add_words(colon + end)

    def _add_private(self, text: str) -> None:
        text = without_secrets(text)  # A cut could make a secret too short to be recognized.
        self._add_value(printable(text[:QUOTE_CHARS_MAX]))

    def _add_value(self, value: str | int) -> None:
        if len(self.values) < VALUES_MAX:
            self.values.append(value)
            self.strings.append("")
        else:
            self.add_words(OMITTED)


def quote(record: logging.LogRecord) -> Logged:
    """Return the note for one log line. It has an exception's type and origin, but no traceback."""
    builder = _QuoteBuilder()
    arguments = record.args if isinstance(record.args, tuple) else ()
    first, *pieces = _CONVERSION.split(str(record.msg))
    builder.add_words(first)
    for argument, words in zip(arguments, pieces, strict=False):
        builder.add(argument)
        builder.add_words(words)
    if record.exc_info and (error := record.exc_info[1]) is not None:
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        builder.add_words(" error=")
        builder.add(error)
        builder.add_origin(error)
    strings = tuple(words[:QUOTE_CHARS_MAX] for words in builder.strings)
    return Logged(_level_of(record), strings, tuple(builder.values), builder.code)


def _level_of(record: logging.LogRecord) -> Level:
    if record.levelno >= logging.ERROR:
        return Level.ERROR
    return Level.WARNING if record.levelno >= logging.WARNING else Level.INFO


def variant_of(note: Logged) -> tuple[str, ...]:
    """Return what tells apart the lines of one message. Numbers, addresses and keys do not."""
    texts = (value if isinstance(value, str) else "" for value in note.values)
    return tuple(without_variable_parts(text).replace(OMITTED, "") for text in texts)


def common_part(note: Logged, similar: Logged) -> Logged:
    """Return `note` with `OMITTED` for each number or word that differs in a similar line."""
    return replace(
        note, values=tuple(map(_common_value, note.values, similar.values, strict=False))
    )


def _common_value(value: str | int, other: str | int) -> str | int:
    if value == other:
        return value
    words, other_words = str(value).split(), str(other).split()
    if len(words) != len(other_words):
        return OMITTED
    pairs = zip(words, other_words, strict=True)
    return " ".join(word if word == other_word else OMITTED for word, other_word in pairs)


@dataclass(slots=True)
class _Repeats:
    """Similar lines that are not recorded yet. `common` quotes what they have in common."""

    common: Logged
    count: int = 0
    first_ms: int = 0
    last_ms: int = 0
    due_ms: int = 0


class LogQuotes(logging.Handler):
    """Collects one node's log lines until its recording takes them.

    Lines that are logged while no table is open wait for the next table. Memory and the rate of
    notes are bounded, because the source code has a limited number of messages.
    """

    def __init__(self) -> None:
        """Create a collector that has no lines. It gets some only during `collecting`."""
        super().__init__(logging.INFO)
        self._messages: dict[Hashable, dict[Hashable, _Repeats]] = {}

    @contextmanager
    def collecting(self) -> Iterator[None]:
        """Collect the lines of this task, and of the tasks that it starts, in a `with` block."""
        with logging_for(self), routing_to(self, lowers_level=False):
            yield

    @override
    def emit(self, record: logging.LogRecord) -> None:
        """Count a line, unless it is routine or comes from a library that is not quoted."""
        is_wanted = record.levelno >= logging.WARNING or getattr(record, "is_recorded", False)
        if not is_wanted or record.name.partition(".")[0] not in LOGGERS:
            return
        try:
            self._count(quote(record), _now_ms())
        except Exception:  # noqa: BLE001  (as in any handler, a bad argument must not stop the caller)
            self.handleError(record)

    def _count(self, note: Logged, now_ms: int) -> None:
        variants = self._messages.setdefault((note.level, note.strings), {})
        if variant_of(note) not in variants and len(variants) >= VARIANTS_MAX:
            note = replace(note, values=(OMITTED,) * len(note.values))
        repeats = variants.setdefault(variant_of(note), _Repeats(note))
        if not repeats.count:
            repeats.common, repeats.first_ms = note, now_ms
        repeats.common = common_part(repeats.common, note)
        repeats.count += 1
        repeats.last_ms = now_ms

    def report(self, record: RecordNote, *, is_last: bool = False) -> None:
        """Record the new lines, and those repeats that are due. With `is_last`, all are due."""
        self.acquire()  # Threads log too.
        try:
            notes = [*self._take(_now_ms(), is_last=is_last)]
        finally:
            self.release()
        for note in sorted(notes, key=lambda note: -note.ago_ms):
            record(note)

    def _take(self, now_ms: int, *, is_last: bool) -> Iterator[Logged]:
        for message, variants in [*self._messages.items()]:
            for variant, repeats in [*variants.items()]:
                if now_ms < repeats.due_ms and not is_last:
                    continue
                if repeats.count:
                    yield replace(
                        repeats.common,
                        count=min(repeats.count, _COUNT_MAX),
                        ago_ms=min(now_ms - repeats.first_ms, _COUNT_MAX),
                        span_ms=min(repeats.last_ms - repeats.first_ms, _COUNT_MAX),
                    )
                if repeats.count and not is_last:
                    repeats.count, repeats.due_ms = 0, now_ms + REPEAT_MS
                else:
                    del variants[variant]
            if not variants:
                del self._messages[message]


def _now_ms() -> int:
    """Return a monotonic time. Unlike trio's clock, any thread can read it."""
    return time.perf_counter_ns() // 1_000_000
