"""The trace of a simulation: a hash of all events, and optionally the events for a report.

The hash, or digest, includes the kind and text of each event that `Trace.note` records. Rewording
such a text changes the digest of every run that records it.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from hashlib import blake2b
from pathlib import Path
from struct import Struct

import msgspec

from consensus.protocol.effects import CertificateLogged, EvidenceLogged, LogRecord
from consensus.protocol.messages import Body, VoteKind
from node.analysis.describer import Describer
from node.analysis.event_log import EventLog, MessageStatistics, TraceEvent
from node.game.receipts import BlockResult
from node.replica.membership import Membership, offence_text
from node.replica.replica import Replica
from node.storage.files import open_regular

DIGEST_BYTES = 16
FILE_BYTES_MAX = 1 << 30
"""Limit for reading an events file. It has room for about 7 million events."""
LINE_BYTES_MAX = 1 << 20
"""Limit for reading one event, whose text may be a whole error message."""
_HEAD = Struct(">QHHI")


class EventLine(msgspec.Struct):
    """One line of an events file: the index of a table, and the fields of a `TraceEvent`."""

    table: int
    ms: int
    host: int
    kind: str
    peer: int
    at_ms: int
    size: int
    text: str
    view: int
    block: int


_OBJECT_LINE = msgspec.json.Decoder(EventLine)
_ARRAY_LINE = msgspec.json.Decoder(tuple[int, int, int, str, int, int, int, str, int, int])
"""Releases up to 0.6.0 wrote the values of an `EventLine` without their names."""


class Trace:
    """Hashes the events of a run, and retains them for reports in an `EventLog`."""

    def __init__(self, keep: int = 0) -> None:
        """Create a trace that retains events for a report, with at most `keep` network messages.

        Other events are not limited. If `keep` is 0, no events are retained.
        """
        self.keep = keep
        self.events = 0
        """The number of inputs delivered to nodes: frames, timers, operations, entropy, new
        links.
        """
        self.counters: dict[str, int] = {}
        """Counts of what happened in the run, by name. A scenario can require nonzero counts."""
        self.attacks: dict[int, tuple[int, int]] = {}
        """The first and the last time at which each Byzantine host departed from the protocol."""
        self.on_note: Callable[[int, str], None] = lambda _host, _kind: None
        """Called with the host and the kind of each event that `note` records."""
        self._hash = blake2b(digest_size=DIGEST_BYTES)
        self._log = EventLog(keep)
        self._describer = Describer()
        self._describe = lru_cache(maxsize=1)(self._describer.message)  # once for each broadcast
        self._noted: set[tuple[object, ...]] = set()
        self._chain_id = b""
        self._hosts: Sequence[int] = ()

    @property
    def digest(self) -> str:
        """The hash of all events so far, in hexadecimal."""
        return self._hash.hexdigest()

    def count(self, name: str, count: int = 1) -> None:
        """Increase the coverage counter `name` by `count`."""
        self.counters[name] = self.counters.get(name, 0) + count

    def input(self, ms: int, host: int, kind: int, count: int) -> None:
        """Record that a node received `count` inputs of one kind."""
        self.events += count
        self._hash.update(_HEAD.pack(ms, host, kind, count))

    def sent(self, ms: int, host: int, data: bytes) -> None:
        """Add a sent frame to the trace's hash. Call this once per frame, not per recipient."""
        self._hash.update(_HEAD.pack(ms, host, 0xFFFF, len(data)) + data)

    def message(self, ms: int, host: int, peer: int, at_ms: int, data: bytes) -> None:
        """Record one frame on one link. `at_ms` is its arrival time, or -1 if it is lost."""
        self._hash.update(_HEAD.pack(at_ms & 0xFFFFFFFFFFFFFFFF, host, peer, 0))
        if self.keep:
            kind, text, view, block = self._describe(data)
            self._log.add(TraceEvent(ms, host, kind, peer, at_ms, len(data), text, view, block))

    def segment(self, ms: int, host: int, peer: int, at_ms: int, size: int) -> None:
        """Record a segment of an encrypted stream, whose contents the simulator cannot read.

        `host` sends it to `peer` at time `ms`. `at_ms` is its arrival time, or -1 if it is lost.
        """
        self.events += 1
        if self.keep:
            self._log.add(TraceEvent(ms, host, "encrypted", peer, at_ms, size))

    def note(self, ms: int, host: int, kind: str, text: str = "") -> None:
        """Record an event that is neither an input nor a message, such as a crash.

        A `host` of -1 stands for the whole table.
        """
        self._hash.update(f"{ms} {host} {kind} {text}".encode())
        if self.keep:
            self._log.add(TraceEvent(ms, host, kind, text=text))
        self.on_note(host, kind)

    def note_attack(self, ms: int, host: int) -> None:
        """Record that a Byzantine host has added, changed or withheld a frame.

        This does not affect the digest of the trace.
        """
        self.attacks[host] = self.attacks.get(host, (ms,))[0], ms

    def describe_table(self, replica: Replica, hosts: Sequence[int] = ()) -> None:
        """Describe the next frames, records and blocks as those of the table of `replica`.

        `hosts` has the host of each member slot. Without it, the two numbers are equal.
        """
        self._describer.replica, self._chain_id = replica, replica.setup.chain_id
        self._hosts = hosts

    def _host_of(self, slot: int) -> int:
        return self._hosts[slot] if 0 <= slot < len(self._hosts) else slot

    def note_records(self, ms: int, host: int, records: Sequence[LogRecord]) -> None:
        """Retain the view changes and the evidence among the records that an honest node stores.

        They are left out of the trace's digest, because they follow from the frames, which are in
        it.
        """
        for record in records if self.keep else ():
            match record:
                case CertificateLogged(kind=VoteKind.NULLIFY, epoch=epoch, view=view):
                    text = f"view {view} of epoch {epoch} was nullified"
                    self._retain_once(TraceEvent(ms, -1, "view-change", text=text), epoch, view)
                case EvidenceLogged(slot=slot):
                    text = f"against node {self._host_of(slot)}"
                    self._retain_once(TraceEvent(ms, host, "evidence", text=text), host, slot)
                case _:
                    pass

    def note_play(self, ms: int, body: Body, result: BlockResult) -> None:
        """Add the bets and rolls of a newly finalized block to the trace, but not to its digest."""
        for kind, slot, text in self._describer.play(body, result) if self.keep else ():
            self._log.add(TraceEvent(ms, self._host_of(slot), kind, text=text, block=result.height))

    def note_convictions(self, ms: int, membership: Membership) -> None:
        """Add an event to the report for each member that `membership` newly shows as convicted.

        `membership` must be finalized. The events do not affect the digest of the trace.
        """
        for slot, member in enumerate(membership.members) if self.keep else ():
            if member.offence:
                event = TraceEvent(ms, self._host_of(slot), "conviction", text=offence_text(member))
                self._retain_once(event, slot, member.offence)

    def _retain_once(self, event: TraceEvent, first: int, second: int) -> None:
        """Retain an event unless it is a duplicate. Its kind, `first` and `second` identify it."""
        if (key := (self._chain_id, event.kind, first, second)) not in self._noted:
            self._noted.add(key)
            self._log.add(event)

    def retained_events(self) -> list[TraceEvent]:
        """Return the retained events, sorted by time."""
        return self._log.events()

    @property
    def traffic(self) -> MessageStatistics:
        """The statistics of all messages; empty if no events are retained."""
        return self._log.traffic


def write_events(path: Path, tables: Mapping[int, Iterable[TraceEvent]]) -> None:
    """Write events as JSON lines with the fields of `EventLine`."""
    with path.open("w", encoding="utf-8", newline="\n") as file:
        for table, events in tables.items():
            for event in events:
                fields = {"table": table, **event._asdict()}
                file.write(json.dumps(fields, separators=(",", ":")) + "\n")


def read_events(path: Path) -> Iterator[tuple[int, TraceEvent]]:
    """Yield the (table, event) pairs from a file that `write_events` of any release wrote.

    Raises `OSError`, or `ValueError` for a malformed line or a line or file that is too long.
    """
    with open_regular(path) as file:
        if (size := path.stat().st_size) > FILE_BYTES_MAX:
            raise ValueError(f"{path} has {size:,} bytes, but the limit is {FILE_BYTES_MAX:,}")
        while line := file.readline(LINE_BYTES_MAX + 1):
            if len(line) > LINE_BYTES_MAX:
                raise ValueError(f"a line of {path} exceeds the limit of {LINE_BYTES_MAX:,} bytes")
            if line.startswith(b"["):
                row = _ARRAY_LINE.decode(line)
            else:
                row = msgspec.structs.astuple(_OBJECT_LINE.decode(line))
            yield row[0], TraceEvent(*row[1:])
