"""Write-ahead log in front of the SQLite store (PROTOCOL 9.2).

An append costs one write and one sync. The file is preallocated and reused. Entries are
sector-aligned, so a torn write cannot damage an earlier entry. Each entry records the store
position on which it builds, so stale entries can be recognized. Checksums are keyed with a per-file
secret, so bytes supplied by a peer cannot be mistaken for an entry during recovery.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from struct import Struct

from node import system
from node.errors import OperatorError
from node.storage.files import read_if_present
from node.storage.sqlite_connection import describe_damage

WAL_FILE = "steps.bin"
WAL_BYTES = 1 << 20
SECTOR_BYTES = 512
"""The unit that a disk writes atomically."""
_CHECKSUM_BYTES = 16
_FILE_HEADER = Struct(f">8s{_CHECKSUM_BYTES}s{_CHECKSUM_BYTES}s")
"""File header: magic bytes, the secret that keys the entries' checksums, and the secret's checksum.

Nothing else is stored in the file's first sector.
"""
_MAGIC = b"BCstep1\0"
_ENTRY_HEADER = Struct(f">QII{_CHECKSUM_BYTES}s")
"""Entry header: store position, sequence number at that position, payload length, and a checksum of
the position, the number and the payload.
"""


class WriteAheadLog:
    """Appends entries to the write-ahead log of a data directory that this process has locked."""

    def __init__(self, data_dir: Path) -> None:
        """Start an empty log, once the store has the entries of the old one. Raises `OSError`.

        No old entry may remain: a store that was restored from a backup repeats its positions.
        """
        self._fd = system.open_private(data_dir / WAL_FILE, os.O_RDWR | os.O_CREAT)
        self._secret = os.urandom(_CHECKSUM_BYTES)
        header = _FILE_HEADER.pack(_MAGIC, self._secret, _file_checksum(self._secret))
        # An old header stays until the new one replaces it, or a crash would lose the log.
        system.write_at(self._fd, bytes(WAL_BYTES - SECTOR_BYTES), SECTOR_BYTES)
        system.write_at(self._fd, header, 0)
        system.sync(self._fd)
        system.sync_directory(data_dir)
        self._position, self._number, self._offset = -1, 0, SECTOR_BYTES

    def append(self, position: int, entry: bytes) -> bool:
        """Write and sync one entry. Return False if the log has no room for it.

        Args:
            position: The store's write position. A new value means that all earlier entries have
                been checkpointed, so writing restarts at the beginning of the file.
            entry: The payload.

        Raises:
            OSError: The write or the sync failed.
        """
        if position != self._position:
            self._position, self._number, self._offset = position, 0, SECTOR_BYTES
        checksum = _entry_checksum(self._secret, entry, position, self._number)
        data = _ENTRY_HEADER.pack(position, self._number, len(entry), checksum) + entry
        size = _aligned_size(len(entry))
        if self._offset + size > WAL_BYTES:
            return False
        system.write_at(self._fd, data.ljust(size, b"\0"), self._offset)
        system.sync_data(self._fd)
        self._number += 1
        self._offset += size
        return True

    def shrink(self) -> None:
        """Truncate the log file to its header. Call `close` next.

        All entries must already have been copied to the SQLite store. The header is kept so that
        `has_wal` can tell an emptied log from a lost one.
        """
        with suppress(OSError):
            os.ftruncate(self._fd, SECTOR_BYTES)
            system.sync(self._fd)

    def close(self) -> None:
        """Close the log file."""
        os.close(self._fd)


def has_wal(data_dir: Path) -> bool:
    """Return True if the directory has a write-ahead log with a readable, valid header.

    If a node used a log and it is gone, the node may have lost votes.
    """
    try:
        with (data_dir / WAL_FILE).open("rb") as file:
            return _parse_secret(file.read(SECTOR_BYTES)) is not None
    except OSError:
        return False


def read_entries(data_dir: Path, position: int) -> Iterator[bytes]:
    """Yield the log entries that were written while the store was at `position`, oldest first.

    The store's position is a counter that grows with each row added to the store. Entries that were
    written at another position are stale.

    Raises:
        OperatorError: The file cannot be read, or valid entries follow a corrupted one.
    """
    content = read_if_present(path := data_dir / WAL_FILE, WAL_BYTES) or b""
    if (secret := _parse_secret(content)) is None:
        if any(content[: _FILE_HEADER.size]):
            raise OperatorError(describe_damage(path, "its header is invalid"))
        return
    offset, number = SECTOR_BYTES, 0
    while (parsed := _parse_entry(content, offset, secret, position)) and parsed[0] == number:
        yield parsed[1]
        offset += _aligned_size(len(parsed[1]))
        number += 1
    # Each entry is synced before the next is written, so no valid entry can follow a torn write.
    for later_offset in range(offset, len(content), SECTOR_BYTES):
        if (parsed := _parse_entry(content, later_offset, secret, position)) and parsed[0] > number:
            raise OperatorError(describe_damage(path, "valid entries follow a corrupted one"))


def _parse_secret(content: bytes) -> bytes | None:
    if len(content) < _FILE_HEADER.size:
        return None
    magic, secret, checksum = _FILE_HEADER.unpack_from(content)
    return secret if magic == _MAGIC and checksum == _file_checksum(secret) else None


def _aligned_size(size: int) -> int:
    """Return the sector-aligned size of an entry whose payload has `size` bytes."""
    return -(-(_ENTRY_HEADER.size + size) // SECTOR_BYTES) * SECTOR_BYTES


def _file_checksum(secret: bytes) -> bytes:
    return sha256(secret + b"() ").digest()[:_CHECKSUM_BYTES]


def _entry_checksum(secret: bytes, entry: bytes, position: int, number: int) -> bytes:
    return sha256(b"%b(%d, %d) %b" % (secret, position, number, entry)).digest()[:_CHECKSUM_BYTES]


def _parse_entry(
    content: bytes, offset: int, secret: bytes, position: int
) -> tuple[int, bytes] | None:
    """Return the sequence number and payload of the entry at `offset`.

    Return None if no valid entry starts there, or if the entry is stale. Each entry records the
    database's write position at the time of writing, and is stale if that is not `position`.
    """
    if len(content) < offset + _ENTRY_HEADER.size:
        return None
    entry_position, number, size, checksum = _ENTRY_HEADER.unpack_from(content, offset)
    if entry_position != position:
        return None
    entry = content[offset + _ENTRY_HEADER.size : offset + _ENTRY_HEADER.size + size]
    return (number, entry) if checksum == _entry_checksum(secret, entry, position, number) else None
