"""The warnings and errors that the nodes have logged: quotes for the summary, and known causes."""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence
from functools import reduce
from typing import NamedTuple

import msgspec

from node.analysis.incidents import CONNECT_MS, LogEntry, Table
from node.recording.entries import TIME_MS_MAX
from node.recording.notes import Level
from node.recording.quotes import common_part, variant_of

QUOTES_MAX, VARIANTS_SHOWN = 12, 4
"""The most quotes in the summary of one table, and the most of one message."""
_OWN_COPY_CODES = frozenset({"copy_found", "copy_reported"})
_PEER_COPY_CODE = "copy_of_peer"
_DISCONNECTIONS = ("peer banned temporarily", "backlog discarded")
_SHORTAGE = "Too many open files"


class Quote(msgspec.Struct, frozen=True):
    """Similar warnings or errors of one or more nodes.

    Attributes:
        level: `WARNING` or `ERROR`.
        nodes: The slots of the nodes that logged them. A node that was no member yet has None.
        start_ms: The Unix time of the first line.
        end_ms: The Unix time of the last line.
        count: The number of lines of all these nodes.
        text: What the lines have in common. It is safe to print.
    """

    level: Level
    nodes: tuple[int | None, ...]
    start_ms: int
    end_ms: int
    count: int
    text: str


def find_quotes(table: Table) -> tuple[list[Quote], int]:
    """Return up to `QUOTES_MAX` quotes in order of time, and the number of lines that they omit.

    Errors are preferred. Each message gets a quote before any gets a second one, so that one
    message with many variants cannot hide the others.
    """
    similar = defaultdict[tuple[Hashable, Hashable], list[LogEntry]](list)
    for entry in table.logged:
        if (note := entry.note).level is not Level.INFO:
            similar[(note.level, note.strings), variant_of(note)].append(entry)
    ranked, variants = [], Counter[Hashable]()
    for (message, _), entries in similar.items():
        quote = _fold(entries)
        if variants[message] < VARIANTS_SHOWN:
            ranked.append(((variants[message], quote.level is not Level.ERROR), quote))
        variants[message] += 1
    shown = [quote for _, quote in sorted(ranked, key=lambda pair: pair[0])[:QUOTES_MAX]]
    lines = sum(entry.note.count for entries in similar.values() for entry in entries)
    omitted = lines - sum(quote.count for quote in shown)
    return sorted(shown, key=lambda quote: quote.start_ms), omitted


def _fold(entries: Sequence[LogEntry]) -> Quote:
    first = entries[0]
    return Quote(
        first.note.level,
        tuple(dict.fromkeys(entry.slot for entry in entries)),
        first.start_ms,
        max(entry.end_ms for entry in entries),
        sum(entry.note.count for entry in entries),
        reduce(common_part, (entry.note for entry in entries)).text,
    )


class LoggedCause(NamedTuple):
    """A logged reason why the messages of the member in `slot` can be missing or in conflict."""

    slot: int | None
    start_ms: int
    end_ms: int
    text: str
    is_copy: bool = False

    def overlaps(self, start_ms: int, end_ms: int) -> bool:
        """Return True if the cause can have had an effect in this period."""
        return self.start_ms - CONNECT_MS <= end_ms and start_ms <= self.end_ms + CONNECT_MS


def logged_causes(table: Table) -> Iterator[LoggedCause]:
    """Yield what the nodes have logged that looks like a network fault or like cheating.

    A node does not log when a copy of a data directory stops, so that cause has no end.
    """
    slots: dict[str | int, int] = {name: slot for slot, name in enumerate(table.names)}
    for start_ms, end_ms, slot, note in table.logged:
        words, node = "".join(note.strings), f"{table.name(slot)}'s node"
        peer = slots.get(note.values[0]) if note.values else None
        if note.code in {*_OWN_COPY_CODES, _PEER_COPY_CODE}:
            copied = peer if note.code == _PEER_COPY_CODE else slot
            text = f"two computers played as {table.name(copied)}"
            yield LoggedCause(copied, start_ms, TIME_MS_MAX, text, is_copy=True)
        elif words.startswith(_DISCONNECTIONS):
            yield LoggedCause(peer, start_ms, end_ms, f"{node} disconnected {table.name(peer)}")
        elif _SHORTAGE in words:
            yield LoggedCause(slot, start_ms, end_ms, f"{node} ran out of file descriptors")
