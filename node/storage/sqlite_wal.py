"""Detect corruption in SQLite's write-ahead log that would silently discard commits.

This is the only module that parses that log. The format is defined in section 4 of the SQLite file
format documentation.
"""

import struct
from pathlib import Path

from node.errors import OperatorError

_LOG_HEADER = struct.Struct(">4I8s2I")
"""Log header: magic number, version, page size, checkpoint number, salt and checksum."""
_FRAME_HEADER = struct.Struct(">2I8s2I")
"""Frame header: page number, database size if the frame ends a commit or else 0, salt and
checksum.
"""


def read_log(path: Path) -> bytes:
    """Return the contents of a database's write-ahead log, or b"" if it has none.

    Raises:
        OperatorError: The log cannot be read.
    """
    try:
        return path.with_name(f"{path.name}-wal").read_bytes()
    except FileNotFoundError:
        return b""
    except OSError as error:
        raise OperatorError(f"cannot read {path}-wal: {error.strerror}") from None


def has_lost_commits(log: bytes) -> bool:
    """Return True if SQLite's write-ahead log has a corrupted frame before complete commits.

    SQLite reads a log up to the first bad frame and discards the rest as an unacknowledged torn
    write. However, each commit is synced before the next one starts. A later commit therefore
    proves that the commit with the bad frame had been completed and acknowledged (SQLite file
    format, section 4). If the bad frame is the last one of its commit, two later commits may be
    needed to prove this.
    """
    if len(log) < _LOG_HEADER.size:
        return False
    magic, _, page_bytes, _, salt, *header_checksum = _LOG_HEADER.unpack_from(log)
    byte_order = ">" if magic & 1 else "<"
    if tuple(header_checksum) != _checksum(byte_order, log[:24], (0, 0)):
        return len(log) > _LOG_HEADER.size
    previous, is_corrupted, commits = tuple(header_checksum), False, 0
    for offset in range(_LOG_HEADER.size, len(log), _FRAME_HEADER.size + page_bytes):
        frame = log[offset : offset + _FRAME_HEADER.size + page_bytes]
        if len(frame) < _FRAME_HEADER.size + page_bytes:
            break
        _, commit, frame_salt, *stored = _FRAME_HEADER.unpack_from(frame)
        content = frame[:8] + frame[_FRAME_HEADER.size :]
        is_corrupted = (
            is_corrupted
            or frame_salt != salt
            or _checksum(byte_order, content, previous) != tuple(stored)
        )
        commits += is_corrupted and frame_salt == salt and commit != 0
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
