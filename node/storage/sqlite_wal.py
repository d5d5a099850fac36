"""Detect corruption in SQLite's write-ahead log that would silently discard commits.

This is the only module that parses that log. The format is defined in section 4 of the SQLite file
format documentation.
"""

import struct
from contextlib import suppress
from pathlib import Path
from typing import IO

from node.errors import OperatorError, trying_to
from node.storage.files import open_regular
from node.storage.sqlite_connection import describe_damage

SEARCH_BYTES_MAX = 256 << 20
"""How far after a corrupted frame to search for commits: 16 times the usual size of a full log."""
_PAGE_SIZES = frozenset(1 << bits for bits in range(9, 17))
_LOG_HEADER = struct.Struct(">4I8s2I")
"""Log header: magic number, version, page size, checkpoint number, salt and checksum."""
_FRAME_HEADER = struct.Struct(">2I8s2I")
"""Frame header: page number, database size if the frame ends a commit or else 0, salt and
checksum.
"""


def check_log(path: Path) -> None:
    """Check the write-ahead log of the database at `path`, if it has one, one frame at a time.

    Raises:
        OperatorError: The log cannot be read, or SQLite would discard complete commits in it.
    """
    wal = path.with_name(f"{path.name}-wal")
    with trying_to(f"read {wal}"), suppress(FileNotFoundError), open_regular(wal) as log:
        if has_lost_commits(log):
            raise OperatorError(describe_damage(wal, "complete commits follow a corrupted frame"))


def has_lost_commits(log: IO[bytes]) -> bool:
    """Return True if SQLite's write-ahead log has a corrupted frame before complete commits.

    SQLite reads a log up to the first bad frame and discards the rest as an unacknowledged torn
    write. However, each commit is synced before the next one starts. A later commit therefore
    proves that the commit with the bad frame had been completed and acknowledged (SQLite file
    format, section 4). If the bad frame is the last one of its commit, two later commits may be
    needed to prove this.
    """
    header = log.read(_LOG_HEADER.size)
    if len(header) < _LOG_HEADER.size:
        return False
    magic, _, page_bytes, _, salt, *header_checksum = _LOG_HEADER.unpack(header)
    byte_order, previous = ">" if magic & 1 else "<", tuple(header_checksum)
    if page_bytes not in _PAGE_SIZES or previous != _checksum(byte_order, header[:24], (0, 0)):
        return bool(log.read(1))
    frame_bytes = _FRAME_HEADER.size + page_bytes
    is_corrupted, commits, searched_bytes = False, 0, 0
    while searched_bytes < SEARCH_BYTES_MAX and len(frame := log.read(frame_bytes)) == frame_bytes:
        page, commit, frame_salt, *stored = _FRAME_HEADER.unpack_from(frame)
        content = frame[:8] + frame[_FRAME_HEADER.size :]
        is_corrupted = (
            is_corrupted
            or page == 0  # as in SQLite; a run of zeros could otherwise have valid checksums
            or frame_salt != salt
            or _checksum(byte_order, content, previous) != tuple(stored)
        )
        commits += is_corrupted and frame_salt == salt and commit != 0
        searched_bytes += is_corrupted * frame_bytes
        previous = tuple(stored)
    return commits >= 2


def _checksum(byte_order: str, data: bytes, previous: tuple[int, ...]) -> tuple[int, int]:
    """Return SQLite's running checksum of `data`, continuing from the checksum `previous`."""
    first, second = previous
    words = iter(struct.unpack(f"{byte_order}{len(data) // 4}I", data))
    for word in words:
        first = (first + word + second) & 0xFFFFFFFF
        second = (second + next(words) + first) & 0xFFFFFFFF
    return first, second
