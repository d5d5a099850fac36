"""Notes: what a node observes beside its replica, as evidence for `bitcraps log`.

A note has slots, numbers and words from the source code. Only `Logged.values` can also have a name,
an address or a path, so a problem report can include everything else unchanged.
"""

import enum
from collections.abc import Callable, Iterable
from itertools import zip_longest
from typing import Annotated, TypeAlias

import msgspec
from msgspec import Meta

from node.errors import printable_line
from node.game.params import PLAYERS_MAX

SAMPLE_SECONDS = 2
"""The interval at which a node looks at its links, its computer and its phones."""
LOSS_MEMORY_SECONDS = 15
"""For this long after a loss, samples without one are recorded too, so that the rate is right."""
WORD_CHARS_MAX = 200
QUOTE_CHARS_MAX, VALUES_MAX = 400, 12
"""The limits on a quoted log line. The node's own messages, without a traceback, are smaller."""
OMITTED = "…"
"""Stands for a private or secret part of a quoted log line, and for the end of a long one."""
PINGS_MAX = 128
"""The most phones that a node pings in one sample. Those of a hall therefore take turns."""
_Count: TypeAlias = Annotated[int, Meta(ge=0, lt=1 << 32)]
_Word: TypeAlias = Annotated[str, Meta(max_length=WORD_CHARS_MAX)]
_Phrase: TypeAlias = Annotated[str, Meta(max_length=QUOTE_CHARS_MAX)]
_Slots: TypeAlias = Annotated[bytes, Meta(max_length=PLAYERS_MAX // 8 + 1)]
"""A result of `pack_slots`. With a bit for each slot, a whole hall takes less than a kilobyte."""


class _Note(msgspec.Struct, frozen=True, array_like=True):
    """The base class. A note's tag is its kind of event in `bitcraps log show`."""


class Packets(_Note, frozen=True, tag="packets"):
    """How the `PacketCounts` of the link to `peer` have grown in one sampling interval."""

    peer: Annotated[int, Meta(ge=0, lt=PLAYERS_MAX)]
    sent: _Count
    sent_lost: _Count
    expected: _Count
    expected_lost: _Count


class Change(enum.StrEnum):
    """Something that happens to a node's computer."""

    OFFLINE = "offline"
    ONLINE = "online"
    NEW_ADDRESS = "new address"
    CLOCK_JUMP = "clock jump"


class ComputerChanged(_Note, frozen=True, tag="computer"):
    """A change has happened since the last sample."""

    change: Change


class Signaled(_Note, frozen=True, tag="signal"):
    """The node is stopping because of a signal, such as "SIGTERM"."""

    name: _Word


class Suspended(_Note, frozen=True, tag="suspended"):
    """The node has stopped or resumed giving inputs to its replica, for a move or a removal."""

    is_suspended: bool


class Moved(_Note, frozen=True, tag="moved"):
    """The node is closing this table for one that continues its game."""


class Level(enum.StrEnum):
    """The level of a log line. `ERROR` includes critical lines."""

    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


class Logged(_Note, frozen=True, tag="log"):
    """The node has logged a line, or `count` similar lines. What differs in them is `OMITTED`.

    The line is split like a template string (PEP 750): each of `values` follows one of `strings`.

    Attributes:
        level: The line's level.
        strings: The parts that come from the source code or the catalog of messages.
        values: The parts in between. Any text among them may be private, and may come from a peer.
        code: The code of the `Text` that the line has, if any.
        count: The number of lines.
        ago_ms: How long before this note the first line was logged.
        span_ms: The time from the first line to the last.
    """

    level: Level
    strings: Annotated[tuple[_Phrase, ...], Meta(max_length=VALUES_MAX + 1)]
    values: Annotated[tuple[_Phrase | int, ...], Meta(max_length=VALUES_MAX)] = ()
    code: _Word = ""
    count: _Count = 1
    ago_ms: _Count = 0
    span_ms: _Count = 0

    @property
    def text(self) -> str:
        """The line, cut to `QUOTE_CHARS_MAX` and safe to print even if the note is forged."""
        pairs = zip_longest(self.strings, self.values, fillvalue="")
        text = "".join(f"{string}{value}" for string, value in pairs)
        return printable_line(text[:QUOTE_CHARS_MAX]) + OMITTED * (len(text) > QUOTE_CHARS_MAX)


class _ErrorsLogged(_Note, frozen=True, tag="logged-error"):
    """The note of 0.5.0 for `count` logged errors, which has only their type."""

    error: _Word
    count: _Count


class Contact(enum.StrEnum):
    """The state of the connection between a node and a seated phone."""

    CONNECTED = "connected"
    SILENT = "silent"
    """The socket is open, but a ping got no answer."""
    CLOSED = "closed"
    """The page has closed its socket in order, so the network worked."""
    BROKEN = "broken"
    """The socket has ended in any other way."""
    DONE = "done"
    """The phone was removed, or the game is over."""


class PhonesChanged(_Note, frozen=True, tag="phones"):
    """These phones have been in a new state for about `ago_ms`."""

    contact: Contact
    slots: _Slots
    ago_ms: _Count = 0


class TapsLate(_Note, frozen=True, tag="late-taps"):
    """Since the last sample, the table has refused taps of these phones as too late."""

    slots: _Slots


class Rolled(_Note, frozen=True, tag="phones-roll"):
    """A block has settled a roll, which an absent phone has missed."""


class PhonesRefused(_Note, frozen=True, tag="phones-refused"):
    """Phones were denied a seat `count` times, with the `Text` that has this code, if any."""

    code: _Word
    count: _Count


Note: TypeAlias = (
    Packets | ComputerChanged | Signaled | Logged | PhonesChanged | TapsLate | Rolled
    | PhonesRefused | Suspended | Moved
)  # fmt: skip
RecordNote: TypeAlias = Callable[[Note], None]
_DECODER = msgspec.msgpack.Decoder(Note | _ErrorsLogged)


def decode_note(data: bytes) -> Note | None:
    """Return a recorded note, or None if it is malformed or from another version."""
    try:
        note: Note | _ErrorsLogged = _DECODER.decode(data)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
    if isinstance(note, _ErrorsLogged):
        return Logged(Level.ERROR, ("an error of type ",), (note.error,), count=note.count)
    return note


def pack_slots(slots: Iterable[int]) -> bytes:
    """Return a little-endian bitmap of distinct slots."""
    bits = sum(1 << slot for slot in slots)
    return bits.to_bytes((bits.bit_length() + 7) // 8, "little")


def unpack_slots(packed: bytes) -> list[int]:
    """Return the slots in a bitmap, in order."""
    return [
        8 * at + bit
        for at, byte in enumerate(packed)
        if byte
        for bit in range(8)
        if byte >> bit & 1
    ]
