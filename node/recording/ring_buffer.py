"""The files of a recording: a ring of bounded size in the node's folder, chained by hashes.

Each file begins with the hash behind which it was written. Then come pieces: length, hash over the last
one and the content, content. A torn or changed piece is found, and what stands behind it can be read. Entries
wait in memory for a moment, so no vote waits for them; and nothing is synced, for the system writes
down what a node that was killed had handed over.
"""

import logging
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from struct import Struct
from typing import NamedTuple

import trio
from msgspec import DecodeError, msgpack

from node.recording.entries import RUN_BEGINS, RUN_TOLD, BareInput, Entry, RunReportEntry
from node.recording.recorder import Plain

log = logging.getLogger(__name__)

RING_FOLDER = "recorder"
RING_BYTES_MAX = 64 << 20
"""More than an evening: among four players a roll takes some 27 kB."""
FILE_BYTES_MAX = 4 << 20
RUN_BYTES_MAX = RING_BYTES_MAX // 8
"""Some 300 rolls: whoever looks at a moment plays no more than that again, a few seconds' work."""
PIECE_ENTRIES = 100
"""Encoding and hashing them together takes less time than each alone."""
WRITE_SECONDS = 0.5
"""What a node that is killed has not written down yet."""
ACCOUNT_BYTES = 1_024
"""An account of that size is always written; a longer one, of many troubles, not each time."""
MAGIC = b"BCrec\3\0\0"
LINK_BYTES = 16
HEADER_BYTES = len(MAGIC) + LINK_BYTES
SHORTEST_BYTES = 5
"""No entry takes less."""
_HEAD = Struct(f">I{LINK_BYTES}s")
_SIZE = Struct(">I")
_LONG_ARRAY = 0xDC
"""How msgpack begins an array of 16 entries or more; the number of an entry's kind stands two bytes later then."""
_ENTRIES = msgpack.Decoder(tuple[Entry | BareInput | RunReportEntry, ...])


class RecordingRing:
    """Writes the entries of a node that runs; one process holds the folder."""

    def __init__(self, folder: Path, bytes_max: int = RING_BYTES_MAX) -> None:
        """Go on behind what earlier runs left; nothing is written before there is an entry."""
        self._folder = folder / RING_FOLDER
        self._bytes_max = bytes_max
        self._waiting: list[Plain] = []
        self.account: Callable[[], bytes] = lambda: b""
        """Asked after each write what the node says of its run by now."""
        self._run_bytes = self._untold = 0
        self._awaited = trio.Event()
        self._link: bytes | None = None
        self._number = 0
        self._file: int | None = None
        self._size = 0
        self._is_over = False

    def keep(self, entry: Plain) -> None:
        """Take an entry; it is encoded and written in a moment, so nobody changes it."""
        if entry[0] == RUN_BEGINS:
            self.write(ends=True)  # so each run has pieces of its own, with its account behind them
        if not self._waiting:
            self._awaited.set()
        self._waiting.append(entry)

    def is_long(self) -> bool:
        """Say whether a new run is due: this one is played again from its beginning alone."""
        return self._run_bytes > RUN_BYTES_MAX

    async def run(self) -> None:
        """Write what comes, until cancelled."""
        while True:
            await self._awaited.wait()
            await trio.sleep(WRITE_SECONDS)
            self._awaited = trio.Event()
            self.write()

    def close(self) -> None:
        """Write what is left."""
        self.write(ends=True)
        self._is_over = True
        if self._file is not None:
            os.close(self._file)
            self._file = None

    def _end(self, reason: str) -> None:
        """Record no more: without a part of its inputs a run cannot be played again."""
        log.warning("the recording ends, the node goes on reason=%s", reason)
        self._is_over = True

    def write(self, *, ends: bool = False) -> None:
        """Write what waits, and the account of the run: always if that `ends`."""
        entries, self._waiting = self._waiting, []
        if self._is_over:
            self._run_bytes = 0
            return
        try:
            for at in range(0, len(entries), PIECE_ENTRIES):
                self._append(msgpack.encode(entries[at : at + PIECE_ENTRIES]))
            self._tell(ends=ends)
        except OSError as error:
            self._end(str(error.strerror))
        if entries and entries[0][0] == RUN_BEGINS:
            self._run_bytes = 0  # what a run begins with makes it no longer

    def _tell(self, *, ends: bool) -> None:
        """Write the account if there is news, and not much of the ring would go into it."""
        account = self.account() if self._untold else b""
        if account and (ends or len(account) <= max(ACCOUNT_BYTES, self._untold // 4)):
            self._append(msgpack.encode([(RUN_TOLD, account)]))
            self._untold = 0

    def _append(self, piece: bytes) -> None:
        if self._file is None or self._size >= FILE_BYTES_MAX:
            self._open_next()
        assert self._file is not None, "a file was opened"
        assert self._link is not None, "the folder was looked at"
        self._link = _link(self._link, piece)
        data = _HEAD.pack(len(piece), self._link) + piece
        self._size += len(data)
        self._run_bytes += len(data)
        self._untold += len(data)
        while data:
            data = data[os.write(self._file, data) :]

    def _open_next(self) -> None:
        if self._file is not None:
            os.close(self._file)
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        files = ring_files(self._folder)
        if self._link is None:
            self._number = int(files[-1].stem) if files else 0
            self._link = _last_link(files[-1]) if files else bytes(LINK_BYTES)
        kept = sum(file.stat().st_size for file in files)
        for file in files:
            if kept + FILE_BYTES_MAX <= self._bytes_max:
                break
            kept -= file.stat().st_size
            file.unlink()
        self._number += 1
        path = self._folder / f"{self._number:08}.rec"
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        self._size = os.write(self._file, MAGIC + self._link)


def ring_files(folder: Path) -> list[Path]:
    """Return the files of a ring, oldest first."""
    return sorted(folder.glob("*.rec"))


def _link(before: bytes, content: bytes) -> bytes:
    """Return the link behind a piece; processors have an instruction for this hash, and `bitcraps log` reads it all."""
    return sha256(before + content).digest()[:LINK_BYTES]


@dataclass(frozen=True, slots=True)
class Gap:
    """Something of a recording that is not there, or not as it was written."""

    where: str
    why: str


class RingSegment(NamedTuple):
    """Entries that were written at once: where they lie, and their link in the chain."""

    path: Path
    at: int
    size: int
    link: bytes
    kind: int
    """What its first entry is."""

    def read(self) -> Iterator[Entry | Gap]:
        """Yield its entries, nothing if a running node has dropped the file."""
        yield from _decoded(self.path, self.content())

    def content(self) -> bytes:
        """Return it as it was written, empty if a running node has dropped the file."""
        try:
            with self.path.open("rb") as file:
                file.seek(self.at)
                return file.read(self.size)
        except FileNotFoundError:
            return b""


def ring_of(pieces: Iterable[bytes | Gap]) -> Iterator[tuple[str, bytes]]:
    """Yield the files of a ring with these pieces, each behind its name; a gap will be found as one."""
    number, link, file = 1, bytes(LINK_BYTES), bytearray()
    for piece in pieces:
        if isinstance(piece, Gap) or len(file) >= FILE_BYTES_MAX:
            if file:
                yield f"{number:08}.rec", bytes(file)
            number, file = number + 1, bytearray()
        if isinstance(piece, Gap):
            link = _link(link, b"")
            continue
        file = file or bytearray(MAGIC + link)
        link = _link(link, piece)
        file += _HEAD.pack(len(piece), link) + piece
    if file:
        yield f"{number:08}.rec", bytes(file)


def read_entries(files: Sequence[Path]) -> Iterator[Entry | Gap]:
    """Yield what files hold, oldest first. An end that was cut off by a crash is no gap."""
    return RingReader(lambda: files).read()


class RingReader:
    """Reads files, oldest first, and what a node that runs writes behind them meanwhile."""

    def __init__(self, list_files: Callable[[], Sequence[Path]]) -> None:
        """Begin with the first file that is listed."""
        self._list_files = list_files
        self._path: Path | None = None
        self._at = 0
        self._link: bytes | None = None

    def read(self) -> Iterator[Entry | Gap]:
        """Yield what has come since the last call."""
        for found in self.scan():
            if isinstance(found, Gap):
                yield found
            else:
                piece, content = found
                yield from _decoded(piece.path, content)

    def scan(self) -> Iterator[tuple[RingSegment, bytes] | Gap]:
        """Yield the same in pieces, each with its content, which is as it was written."""
        for path in self._list_files():
            if self._path is not None and path < self._path:
                continue
            try:
                with path.open("rb") as file:
                    file.seek(self._at if path == self._path else 0)
                    data = file.read()
            except FileNotFoundError:
                continue  # a running node has just dropped it
            if path != self._path:
                if len(data) < HEADER_BYTES:
                    continue  # the node ended as it began this file, or begins it now
                yield from self._open(path, data)
                data = data[self._at :]
            if data:
                yield from self._take(path, data)

    def _open(self, path: Path, data: bytes) -> Iterator[Gap]:
        before, self._link = self._link, data[len(MAGIC) : HEADER_BYTES]
        self._path, self._at = path, HEADER_BYTES
        if data[: len(MAGIC)] != MAGIC:
            self._at, self._link = len(data), None  # nothing in it can be read
            yield Gap(path.name, "it is no recording of this version")
        elif before not in {None, self._link}:
            yield Gap(path.name, "what was written before it is missing")

    def _take(self, path: Path, data: bytes) -> Iterator[tuple[RingSegment, bytes] | Gap]:
        assert self._link is not None, "a file was opened"
        for content, link, is_whole in _contents(data, self._link):
            place, self._link = self._at, link
            self._at += _HEAD.size + len(content)
            if is_whole and len(content) >= SHORTEST_BYTES:
                kind = content[2 + 2 * (content[0] == _LONG_ARRAY)]
                yield RingSegment(path, place + _HEAD.size, len(content), link, kind), content
            else:
                yield Gap(path.name, f"it was changed or damaged behind byte {place}")


def _decoded(path: Path, content: bytes) -> Iterator[Entry | Gap]:
    try:
        for entry in _ENTRIES.decode(content) if content else ():
            if not isinstance(entry, RunReportEntry):
                yield entry.whole() if isinstance(entry, BareInput) else entry
    except DecodeError:
        yield Gap(path.name, "another version of BitCraps wrote it")


def newest_entry(folder: Path) -> Entry | None:
    """Return the last entry that can be read in the ring of a node's folder, None without any."""
    for path in reversed(ring_files(folder / RING_FOLDER)):
        entries = [one for one in read_entries([path]) if not isinstance(one, Gap)]
        if entries:
            return entries[-1]
    return None


def _contents(data: bytes, before: bytes) -> Iterator[tuple[bytes, bytes, bool]]:
    """Yield content and link of each piece, and whether it is as it was written.

    `before` is the link before them.
    """
    at, is_whole = 0, True
    while at + _HEAD.size <= len(data):
        size, link = _HEAD.unpack_from(data, at)
        at += _HEAD.size
        was_whole, is_whole = is_whole, _link(before, data[at : at + size]) == link
        # In a part that a power cut has emptied nothing would be found, again and again.
        if not is_whole and was_whole and (true := _true_size(data, at, before, link)):
            size, is_whole = true, True
        if not 0 < size <= len(data) - at:
            return  # the end was torn off
        yield data[at : at + size], link, is_whole
        at += size
        before = link


def _true_size(data: bytes, at: int, before: bytes, link: bytes) -> int:
    """Return the size of a piece if a bit of it has flipped, 0 if that is not its damage.

    Otherwise the whole rest would seem torn off.
    """
    (size,) = _SIZE.unpack_from(data, at - _HEAD.size)
    for true in (size ^ 1 << bit for bit in range(8 * _SIZE.size)):
        if at + true <= len(data) and _link(before, data[at : at + true]) == link:
            return int(true)
    return 0


def _last_link(path: Path) -> bytes:
    """Return the link of the last whole piece of a file."""
    data = path.read_bytes()
    link = data[len(MAGIC) : HEADER_BYTES].ljust(LINK_BYTES, b"\0")
    for _, said, _ in _contents(data[HEADER_BYTES:], link):
        link = said
    return link
