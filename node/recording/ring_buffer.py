"""On-disk storage of a recording: a size-limited ring of hash-chained files.

Each file starts with the chain hash of the data written before it, followed by segments. A segment
consists of its length, a hash over the previous chain hash and the content, and the content. A
reader can detect a torn or modified segment and still read the segments after it.

Entries are buffered in memory briefly, so that recording never delays a vote. Files are not synced,
because the operating system still writes out the data of a killed process.

A spare file reserves space for the reason why a recording has failed, such as a full disk. It then
becomes the last file of the ring, and also takes the node's last log lines.
"""

import heapq
import logging
import os
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from struct import Struct
from typing import Annotated, NamedTuple

import msgspec
import trio
from msgspec import DecodeError, Meta, msgpack

from node import system
from node.recording.entries import (
    INPUT,
    LATE,
    RUN_REPORT,
    RUN_START,
    BareInput,
    Entry,
    Input,
    InputKind,
    RunReportEntry,
    is_late_note,
)
from node.recording.notes import Logged, Note, decode_note
from node.recording.recorder import EntryValues

log = logging.getLogger(__name__)

RING_DIR = "recorder"
RING_BYTES_MAX = 64 << 20
"""Size limit of the recording files of all of a node's tables together.

A roll with four players takes about 27 kB, so this holds more than one play session.
"""
FILE_BYTES_MAX = 4 << 20
READ_BYTES_MAX = 4 * FILE_BYTES_MAX
"""The most bytes that are read from one recording file.

A file that a node wrote exceeds `FILE_BYTES_MAX` only by its last segment.
"""
DAMAGED_SEGMENTS_MAX = 8
"""The number of damaged segments after which a reader skips the rest of a recording file.

There is a limit because each attempt to repair a segment may hash the file many times.
"""
RUN_BYTES_MAX = RING_BYTES_MAX // 32
"""Size after which the recorder starts a new run, at the next snapshot of the replica.

A run is a part of a recording that can be replayed on its own. Replay begins at the start of a run,
so this limits the time to reach any input to that for about 1,000 blocks.
"""
SEGMENT_ENTRIES_MAX = 100
"""Maximum entries per segment. Encoding and hashing in batches is faster."""
FLUSH_SECONDS = 0.5
"""Time for which entries are buffered. A killed node loses at most this much of its recording."""
SMALL_REPORT_BYTES = 1_024
"""The size up to which the node's summary of its run is appended to the recording at each flush.

A larger summary is written less often, to save space.
"""
SPARE_FILE = "spare"
SPARE_BYTES = 4_096
SPARE_ERROR_CHARS_MAX = 400
"""Two errors of this length fit into the spare file."""
MAGIC = b"BCrec\3\0\0"
CHAIN_HASH_BYTES = 16
HEADER_BYTES = len(MAGIC) + CHAIN_HASH_BYTES
SEGMENT_BYTES_MIN = 5
"""Size of the smallest possible segment content."""
_SEGMENT_HEADER = Struct(f">I{CHAIN_HASH_BYTES}s")
_SIZE = Struct(">I")
_LONG_ARRAY = 0xDC
"""The first byte of a msgpack array with 16 or more items.

The reader uses it to locate the type tag of the first entry in a segment, which is an array of
entries. The tag is at offset 4 in such an array, and at offset 2 in a shorter one.
"""
_ENTRIES = msgpack.Decoder(
    Annotated[tuple[Entry | BareInput | RunReportEntry, ...], Meta(max_length=SEGMENT_ENTRIES_MAX)]
)


class RecordingRing:
    """Writes a running node's recording to a size-limited ring of files, deleting the oldest.

    Only one process may use the directory.
    """

    def __init__(
        self,
        data_dir: Path,
        bytes_max: int = RING_BYTES_MAX,
        others: Sequence[Path] = (),
        get_report: Callable[[], bytes] = bytes,
    ) -> None:
        """Prepare to append to the size-limited recording in `data_dir`.

        The recordings in the directories `others` count toward `bytes_max`, and their files are
        deleted first, oldest first. No file is created or deleted before the first entry.
        `get_report` is called after each flush, and returns the encoded reports of the current run.
        """
        self._ring_dir = data_dir / RING_DIR
        self._other_rings = [other / RING_DIR for other in others if other != data_dir]
        self._bytes_max = bytes_max
        self._buffer: list[EntryValues] = []
        self._get_report = get_report
        self._run_bytes = self._bytes_since_report = 0
        self._has_entries = trio.Event()
        self._chain_hash: bytes | None = None
        self._file_number = 0
        self._file: int | None = None
        self._size = 0
        self._is_stopped = self._is_in_spare = self._has_written = False
        self._times: EntryValues = ()  # Those of the first input of the latest flush.
        self._late_notes = deque[EntryValues](maxlen=SEGMENT_ENTRIES_MAX)

    def append(self, entry: EntryValues) -> None:
        """Buffer an entry. It is encoded later, so the caller must not modify it."""
        if entry[0] == RUN_START:
            self.flush(ends_run=True)  # Give each run its own segments, followed by its report.
            self._run_bytes = 0
        if not self._buffer:
            self._has_entries.set()
        self._buffer.append(entry)

    def append_late(self, wall_ms: int, note: Note) -> None:
        """Keep a `LATE` note for `close` to write. It is dropped if no run was ever recorded."""
        arguments = [(LATE, msgpack.encode(note))]
        self._late_notes.append((INPUT, InputKind.NOTE, 0, wall_ms, arguments, (), (), ""))

    def is_run_too_long(self) -> bool:
        """Return True if the current run exceeds `RUN_BYTES_MAX`, so a new run should start."""
        return self._run_bytes > RUN_BYTES_MAX

    async def run(self) -> None:
        """Flush buffered entries periodically until cancelled."""
        while True:
            await self._has_entries.wait()
            await trio.sleep(FLUSH_SECONDS)
            self._has_entries = trio.Event()
            self.flush()

    def close(self) -> None:
        """Write the remaining entries and the late notes, and close the file."""
        self.flush(ends_run=True)
        with suppress(OSError):
            self._write_late_notes()
        self._is_stopped, self._is_in_spare = True, False
        self._close_file()
        with suppress(OSError):
            (self._ring_dir / SPARE_FILE).unlink()

    def _write_late_notes(self) -> None:
        notes = [*self._late_notes]
        self._late_notes.clear()
        room = SPARE_BYTES - self._size - _SEGMENT_HEADER.size
        while self._is_in_spare and notes and len(msgpack.encode(notes)) > room:
            del notes[0]
        if notes and (self._is_in_spare or not self._is_stopped) and ring_files(self._ring_dir):
            self._write_segment(msgpack.encode(notes))

    def _close_file(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            with suppress(OSError):  # A network drive may repeat the error of a write.
                os.close(file)

    def _stop(self, reason: str) -> None:
        """Stop recording permanently, because a run with missing inputs cannot be replayed."""
        log.warning("recording stopped; the node keeps running reason=%s", reason)
        self._is_stopped = True
        self._close_file()
        if not (self._has_written and self._chain_hash and self._times):
            return  # A reader would add the reason to the run of an earlier process.
        with suppress(OSError):  # The disk takes no writes at all.
            system.replace(self._ring_dir / SPARE_FILE, path := self._next_path())
            self._file = system.open_private(path, os.O_WRONLY)
            self._size = os.write(self._file, MAGIC + self._chain_hash)
            self._is_in_spare = True
            self._write_to_spare(InputKind.CUT, self._times, reason)

    def _write_to_spare(self, kind: InputKind, times: EntryValues, error: str) -> None:
        entry = (INPUT, kind, *times, (), (), (), error[:SPARE_ERROR_CHARS_MAX])
        with suppress(OSError):
            self._write_segment(msgpack.encode([entry]))

    def flush(self, *, ends_run: bool = False) -> None:
        """Write the buffered entries, and the run report if it is due or `ends_run` is set."""
        entries, self._buffer = self._buffer, []
        if not self._is_stopped:
            self._write_entries(entries, ends_run=ends_run)
        if self._is_stopped:
            self._run_bytes = 0
        for entry in entries if self._is_in_spare else ():
            match entry:
                case [_, InputKind.END, *_]:
                    self._write_to_spare(InputKind.END, entry[2:4], str(entry[-1]))
                case [_, InputKind.NOTE, _, int(wall_ms), [(_, bytes(data))], *_]:
                    if isinstance(note := decode_note(data), Logged):
                        self.append_late(wall_ms, note)
                case _:
                    pass

    def _write_entries(self, entries: Sequence[EntryValues], *, ends_run: bool) -> None:
        self._times = next((entry[2:4] for entry in entries if entry[0] != RUN_START), self._times)
        try:
            for first in range(0, len(entries), SEGMENT_ENTRIES_MAX):
                self._write_segment(msgpack.encode(entries[first : first + SEGMENT_ENTRIES_MAX]))
            self._write_report(ends_run=ends_run)
        except OSError as error:
            self._stop(str(error.strerror))
        if entries and entries[0][0] == RUN_START:
            # The recovered state in the start entry does not count toward the run's size.
            self._run_bytes = 0

    def _write_report(self, *, ends_run: bool) -> None:
        """Append a summary of the node's current run, if anything was recorded since the last one.

        To save space, the summary is skipped if it is larger than both `SMALL_REPORT_BYTES` and a
        quarter of the bytes recorded since the last summary. If `ends_run` is true, it is written
        regardless of its size.
        """
        report = self._get_report() if self._bytes_since_report else b""
        if report and (
            ends_run or len(report) <= max(SMALL_REPORT_BYTES, self._bytes_since_report // 4)
        ):
            self._write_segment(msgpack.encode([(RUN_REPORT, report)]))
            self._bytes_since_report = 0

    def _write_segment(self, segment: bytes) -> None:
        if self._file is None or self._size >= FILE_BYTES_MAX:
            self._open_next()
        assert self._file is not None, "a file is open"
        assert self._chain_hash is not None, "the chain hash was loaded when the file was opened"
        chain_hash = _chain_hash(self._chain_hash, segment)
        data = _SEGMENT_HEADER.pack(len(segment), chain_hash) + segment
        self._size += len(data)
        self._run_bytes += len(data)
        self._bytes_since_report += len(data)
        while data:
            data = data[os.write(self._file, data) :]
        self._chain_hash, self._has_written = chain_hash, True

    def _next_path(self) -> Path:
        self._file_number += 1
        return self._ring_dir / f"{self._file_number:08}.rec"

    def _reserve_spare(self) -> None:
        spare = system.open_private(self._ring_dir / SPARE_FILE, os.O_WRONLY | os.O_CREAT)
        with os.fdopen(spare, "wb") as file:
            file.write(bytes(SPARE_BYTES))

    def _open_next(self) -> None:
        self._close_file()
        self._ring_dir.parent.mkdir(parents=True, exist_ok=True)
        system.make_private_directory(self._ring_dir)
        files = ring_files(self._ring_dir)
        if self._chain_hash is None:
            self._file_number = int(files[-1].stem) if files else 0
            self._chain_hash = _last_chain_hash(files[-1]) if files else bytes(CHAIN_HASH_BYTES)
        # A link may lead to this ring, or to files that do not belong to the data directory.
        rings = (ring_files(ring) for ring in self._other_rings if not system.is_link(ring))
        # Each ring keeps the order of its files, even if the clock was set between two of them.
        files = [*heapq.merge(*rings, key=lambda file: file.stat().st_mtime_ns), *files]
        total_bytes = sum(file.stat().st_size for file in files)
        for file in files:
            if total_bytes + FILE_BYTES_MAX <= self._bytes_max:
                break
            total_bytes -= file.stat().st_size
            # On Windows `bitcraps log` may keep the file open for long. The next call removes it.
            with suppress(PermissionError):
                file.unlink()
        self._reserve_spare()
        self._file = system.open_private(self._next_path(), os.O_WRONLY | os.O_CREAT | os.O_EXCL)
        self._size = os.write(self._file, MAGIC + self._chain_hash)


def ring_files(ring_dir: Path) -> list[Path]:
    """Return the recording files in a node's recording directory, oldest first."""
    return sorted(path for path in ring_dir.glob("[0-9]" * 8 + ".rec") if path.is_file())


def _chain_hash(previous_hash: bytes, content: bytes) -> bytes:
    """Return the chain hash of a segment, given the previous chain hash.

    SHA-256 is used because CPUs accelerate it, and `bitcraps log` hashes the whole recording.
    """
    return sha256(previous_hash + content).digest()[:CHAIN_HASH_BYTES]


class Gap(msgspec.Struct, frozen=True):
    """A part of a recording that is missing, corrupt or cannot be replayed.

    A gap without a `location` can recur in every run, and a reader reports it only once.
    """

    location: str
    reason: str

    @property
    def text(self) -> str:
        """The location and the reason, for a reader."""
        return f"{self.location}: {self.reason}" if self.location else self.reason


class LayoutGap(Gap, frozen=True):
    """A segment that is intact, but has a layout that this version does not know."""


class RingSegment(NamedTuple):
    """Location and chain hash of a batch of entries that were written together."""

    path: Path
    offset: int
    size: int
    chain_hash: bytes
    kind: int
    """The type tag of the segment's first entry."""

    def read(self) -> Iterator[Entry | Gap]:
        """Yield the segment's entries, or nothing if a running node has deleted the file."""
        yield from _decode_entries(self.path, self.content())

    def stored_inputs(self) -> list[Input | BareInput] | None:
        """Return the inputs as they are stored, which is faster than `read`, or None for a gap."""
        try:
            entries = _ENTRIES.decode(self.content())
        except DecodeError:
            return None
        return [entry for entry in entries if isinstance(entry, (BareInput, Input))]

    def content(self) -> bytes:
        """Return the segment's bytes, or b"" if a running node has deleted the file."""
        try:
            with self.path.open("rb") as file:
                file.seek(self.offset)
                return file.read(self.size)
        except FileNotFoundError:
            return b""


def build_ring_files(segments: Iterable[bytes | Gap]) -> Iterator[tuple[str, bytes]]:
    """Yield (file name, content) for a new recording that contains the given segments.

    Each `Gap` breaks the hash chain, so that a reader reports a gap at the same position.
    """
    number, chain_hash, file = 1, bytes(CHAIN_HASH_BYTES), bytearray()
    for segment in segments:
        if isinstance(segment, Gap) or len(file) >= FILE_BYTES_MAX:
            if file:
                yield f"{number:08}.rec", bytes(file)
            number, file = number + 1, bytearray()
        if isinstance(segment, Gap):
            chain_hash = _chain_hash(chain_hash, b"")
            continue
        file = file or bytearray(MAGIC + chain_hash)
        chain_hash = _chain_hash(chain_hash, segment)
        file += _SEGMENT_HEADER.pack(len(segment), chain_hash) + segment
    if file:
        yield f"{number:08}.rec", bytes(file)


def read_entries(files: Sequence[Path]) -> Iterator[Entry | Gap]:
    """Yield the entries of recording files, oldest first.

    A final segment that was truncated by a crash is skipped and not reported as a gap.
    """
    return RingReader(lambda: files).read()


class RingReader:
    """Incremental reader of recording files that a running node may still be appending to."""

    def __init__(self, list_files: Callable[[], Sequence[Path]]) -> None:
        """Start at the first file that `list_files` returns."""
        self._list_files = list_files
        self._path: Path | None = None
        self._offset = 0
        self._chain_hash: bytes | None = None

    def read(self) -> Iterator[Entry | Gap]:
        """Yield the entries written since the previous call."""
        for item in self.scan():
            if isinstance(item, Gap):
                yield item
            else:
                segment, content = item
                yield from _decode_entries(segment.path, content)

    def scan(self) -> Iterator[tuple[RingSegment, bytes] | Gap]:
        """Yield the gaps and the (segment, content) pairs found since the previous call."""
        for path in self._list_files():
            if self._path is not None and path < self._path:
                continue
            try:
                with path.open("rb") as file:
                    file.seek(self._offset if path == self._path else 0)
                    data = file.read(READ_BYTES_MAX + 1)
            except FileNotFoundError:
                continue  # A running node has just deleted this file.
            if len(data) > READ_BYTES_MAX:
                yield Gap(path.name, f"longer than the limit of {READ_BYTES_MAX:,} bytes")
                continue
            if path != self._path:
                if len(data) < HEADER_BYTES:
                    continue  # The node is creating this file, or crashed while creating it.
                yield from self._open(path, data)
                data = data[self._offset :]
            if data:
                yield from self._read_segments(path, data)

    def _open(self, path: Path, data: bytes) -> Iterator[Gap]:
        previous_hash, self._chain_hash = self._chain_hash, data[len(MAGIC) : HEADER_BYTES]
        self._path, self._offset = path, HEADER_BYTES
        if data[: len(MAGIC)] != MAGIC:
            self._offset, self._chain_hash = len(data), None  # Skip the whole file.
            yield Gap(path.name, "not a recording in this version's format")
        elif previous_hash not in {None, self._chain_hash}:
            yield Gap(path.name, "the data written before this file is missing")

    def _read_segments(self, path: Path, data: bytes) -> Iterator[tuple[RingSegment, bytes] | Gap]:
        assert self._chain_hash is not None, "a file is open"
        for content, chain_hash, is_intact in _split_segments(data, self._chain_hash):
            start, self._chain_hash = self._offset, chain_hash
            self._offset += _SEGMENT_HEADER.size + len(content)
            if is_intact and len(content) >= SEGMENT_BYTES_MIN:
                kind = content[2 + 2 * (content[0] == _LONG_ARRAY)]
                offset = start + _SEGMENT_HEADER.size
                yield RingSegment(path, offset, len(content), chain_hash, kind), content
            else:
                yield Gap(path.name, f"modified or corrupt after byte {start}")


def _decode_entries(path: Path, content: bytes) -> Iterator[Entry | Gap]:
    try:
        for entry in _ENTRIES.decode(content) if content else ():
            if not isinstance(entry, RunReportEntry):
                yield entry.to_input() if isinstance(entry, BareInput) else entry
    except DecodeError:
        yield LayoutGap(path.name, "written by another version of BitCraps")


class _AnyRunStart(msgspec.Struct, array_like=True, tag=RUN_START):
    """The start of a `RunStart`, which no release may change."""

    version: str


class _FirstEntry(msgspec.Struct, array_like=True):
    start: _AnyRunStart


def release_in(segment: RingSegment) -> str:
    """Return the release that wrote the first segment of a run in any layout, or "" if unknown."""
    try:
        return msgpack.decode(segment.content(), type=_FirstEntry).start.version
    except DecodeError, UnicodeDecodeError, RecursionError:
        return ""


def newest_entry(data_dir: Path) -> Entry | None:
    """Return the last readable entry of the recording in `data_dir`, except for late notes."""
    for path in reversed(ring_files(data_dir / RING_DIR)):
        for entry in reversed([*read_entries([path])]):
            if not (isinstance(entry, Gap) or is_late(entry)):
                return entry
    return None


def is_late(entry: Entry | Gap) -> bool:
    """Return True if an entry is a `LATE` note."""
    return isinstance(entry, Input) and is_late_note(entry.kind, entry.arguments)


def _split_segments(data: bytes, previous_hash: bytes) -> Iterator[tuple[bytes, bytes, bool]]:
    """Yield (content, chain hash, is_intact) for each segment in `data`.

    `previous_hash` is the chain hash before the first segment.
    """
    offset, is_intact, damaged = 0, True, 0
    while offset + _SEGMENT_HEADER.size <= len(data) and damaged < DAMAGED_SEGMENTS_MAX:
        size, chain_hash = _SEGMENT_HEADER.unpack_from(data, offset)
        offset += _SEGMENT_HEADER.size
        was_intact = is_intact
        is_intact = _chain_hash(previous_hash, data[offset : offset + size]) == chain_hash
        damaged += not is_intact
        # Try to repair only the first bad segment in a row. In a region zeroed by a power failure,
        # every attempt would fail slowly.
        if (
            not is_intact
            and was_intact
            and (real_size := _repair_size(data, offset, previous_hash, chain_hash))
        ):
            size, is_intact = real_size, True
        if not 0 < size <= len(data) - offset:
            return  # The last write was torn.
        yield data[offset : offset + size], chain_hash, is_intact
        offset += size
        previous_hash = chain_hash


def _repair_size(data: bytes, offset: int, previous_hash: bytes, chain_hash: bytes) -> int:
    """Return a segment's real size if one bit of its length field is flipped, otherwise 0.

    Without this repair, a bad length would make the rest of the file look like a torn write.
    """
    (size,) = _SIZE.unpack_from(data, offset - _SEGMENT_HEADER.size)
    for real_size in (size ^ 1 << bit for bit in range(8 * _SIZE.size)):
        if (
            offset + real_size <= len(data)
            and _chain_hash(previous_hash, data[offset : offset + real_size]) == chain_hash
        ):
            return int(real_size)
    return 0


def _last_chain_hash(path: Path) -> bytes:
    """Return the chain hash of the last completely written segment in a file."""
    data = path.read_bytes()
    chain_hash = data[len(MAGIC) : HEADER_BYTES].ljust(CHAIN_HASH_BYTES, b"\0")
    for _, segment_hash, _ in _split_segments(data[HEADER_BYTES:], chain_hash):
        chain_hash = segment_hash
    return chain_hash
