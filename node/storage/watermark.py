"""The signing watermark, `sign.mark`, which detects votes lost from the store (PROTOCOL 9.2).

A store can be corrupted, lost or restored from an old backup. Peers may still hold the missing
votes, and a different vote in the same view would be equivocation. A separate small file therefore
records the highest view in which the node may have voted. That view is set some way ahead, so the
file is rarely written. The file has two checksummed slots that are written alternately, so a crash
can tear at most one.

The file also records its own inode number (on Windows, its file id). A copy, a restored backup or a
directory moved to another device has a different one. Such a node runs the recovery check with its
peers before it votes.
"""

import logging
import os
import struct
from collections.abc import Sequence
from hashlib import blake2b
from pathlib import Path

import msgspec

from consensus.protocol.effects import FloorLogged, LogRecord, VoteLogged
from consensus.simplex.double_sign_guard import NO_SIGNING_FLOOR, SigningFloor
from node import system
from node.errors import trying_to
from node.storage.files import read_if_present

log = logging.getLogger(__name__)

WATERMARK_FILE = "sign.mark"
RESERVED_VIEWS = 32
"""Number of views by which the watermark is set ahead of the vote that raises it.

The watermark records the highest view in which the node may have voted. Its file is written once
per this many views, and a node that loses its store abstains for up to this many views.
"""
_SLOT = struct.Struct(">8s32s4Q")
"""Slot layout: magic bytes, chain id, write counter, epoch, view and inode number."""
_MAGIC = b"BCmark1\0"
_CHECKSUM_BYTES = 16
_SLOT_BYTES = 512
"""Size of each of the file's two slots: one disk sector, so that no write touches both slots."""


class _Slot(msgspec.Struct, frozen=True):
    writes: int
    epoch: int
    view: int
    inode: int


class SigningWatermark:
    """Durably records the highest epoch and view in which this node may have voted."""

    def __init__(self, data_dir: Path, chain_id: bytes) -> None:
        """Read the watermark file. Raises `OperatorError` if it exists but cannot be read.

        A missing or corrupted file, or one for another chain, counts as no watermark.
        """
        self._path = data_dir / WATERMARK_FILE
        self._chain_id = chain_id
        self.is_intact = True
        """False if either of the file's two copies of the watermark is corrupted.

        The corrupted copy may have held a higher watermark than the one that was read.
        """
        self.is_blank = True
        """True if the file was missing, or a crash interrupted its first write."""
        self._slot = self._read()
        self.is_original = self._slot is not None and 0 < self._slot.inode == _inode(self._path)
        """True if the watermark exists and is the file that the node wrote, not a copy of it."""

    @property
    def exists(self) -> bool:
        """True if the file has a valid watermark for this chain."""
        return self._slot is not None

    @property
    def position(self) -> tuple[int, int]:
        """The epoch and view up to which this node may have voted, or (0, 0) if unknown."""
        return (0, 0) if self._slot is None else (self._slot.epoch, self._slot.view)

    def initialize(self) -> None:
        """Durably record that this node has not voted yet. Call this for a new table."""
        self._slot = None
        self._write(0, 0)

    def raise_to(self, epoch: int, view: int) -> None:
        """Durably raise the recorded (epoch, view), if needed, so that it covers a vote there.

        The file is also rewritten if it looks like a copy, so that it counts as the original from
        now on.
        """
        if (epoch, view) > self.position:
            self._write(epoch, view + RESERVED_VIEWS)
        elif not self.is_original:
            self._write(*self.position)

    def retire(self) -> None:
        """Durably raise the watermark above all stored votes, before the store is deleted.

        The watermark is an upper bound on the views in which this node has voted. If the node later
        rejoins the table, a watermark above its stored votes tells it that it has lost votes.

        If the watermark file is flagged as a copy, which makes the node check with its peers before
        it votes, the flag is kept. A damaged file is given the flag, because it may have held a
        higher view than can now be read.
        """
        (epoch, view), is_original = self.position, self.is_original and self.is_intact
        self._write(epoch, view + 1 + RESERVED_VIEWS, is_original=is_original)

    def mark_as_copy(self) -> None:
        """Durably record that the data directory may be a stale copy, which lacks some votes.

        Before it votes again, the node then asks its peers how far voting has progressed (the
        recovery check). `raise_to` clears this flag.
        """
        self._write(*self.position, is_original=False)

    def signing_floor(self, newest: tuple[int, int]) -> SigningFloor:
        """Return the last epoch and view in which this node may have cast votes its store lacks.

        `newest` is the epoch and view of the highest vote in the store.
        """
        epoch, view = self.position
        if not self.is_original:
            log.warning("sign.mark is missing or was copied: checking with peers before voting")
            return SigningFloor(view=None)
        # The watermark is only raised for a vote that is already in the store.
        if newest >= (epoch, view - RESERVED_VIEWS):
            return NO_SIGNING_FLOOR
        if not self.is_intact:
            log.warning(
                "the store has lost votes and sign.mark is damaged: checking with peers "
                "before voting"
            )
            return SigningFloor(view=None)
        log.warning("the store has lost votes: not voting in epoch %d up to view %d", epoch, view)
        return SigningFloor(epoch, view)

    def _read(self) -> _Slot | None:
        data = read_if_present(self._path, 2 * _SLOT_BYTES) or b""
        sectors = [data[offset : offset + _SLOT_BYTES] for offset in (0, _SLOT_BYTES)]
        slots = [slot for sector in sectors if (slot := self._parse(sector)) is not None]
        self.is_blank = not any(data)
        self.is_intact = len(slots) == sum(any(sector) for sector in sectors)
        return max(slots, key=lambda slot: slot.writes, default=None)

    def _parse(self, data: bytes) -> _Slot | None:
        body, checksum = data[: _SLOT.size], data[_SLOT.size : _SLOT.size + _CHECKSUM_BYTES]
        if (
            len(body) < _SLOT.size
            or blake2b(body, digest_size=_CHECKSUM_BYTES).digest() != checksum
        ):
            return None
        magic, chain_id, writes, epoch, view, inode = _SLOT.unpack(body)
        if (magic, chain_id) != (_MAGIC, self._chain_id):
            return None
        return _Slot(writes, epoch, view, inode)

    def _write(self, epoch: int, view: int, *, is_original: bool = True) -> None:
        writes = 1 if self._slot is None else self._slot.writes + 1
        with trying_to(f"write {self._path}"):
            fd = system.open_private(self._path, os.O_RDWR | os.O_CREAT)
            try:
                inode = _inode(self._path) if is_original else 0
                body = _SLOT.pack(_MAGIC, self._chain_id, writes, epoch, view, inode)
                checksum = blake2b(body, digest_size=_CHECKSUM_BYTES).digest()
                system.write_at(fd, body + checksum, writes % 2 * _SLOT_BYTES)
                if writes == 1:  # clear any slot left by an earlier table
                    system.write_at(fd, bytes(_SLOT_BYTES), 0)
                system.sync(fd)
            finally:
                os.close(fd)
            system.sync_directory(self._path.parent)
        self._slot = _Slot(writes, epoch, view, inode)
        self.is_original = is_original


def _inode(path: Path) -> int:
    """Return a file's inode number in 64 bits, or 0 if its file system has no such numbers."""
    high, low = divmod(path.stat().st_ino, 1 << 64)  # ReFS on Windows has 128 bits
    return high ^ low


def newest_vote(records: Sequence[LogRecord]) -> tuple[int, int]:
    """Return the highest (epoch, view) in which `records` show that the node may have voted.

    Both votes and signing floors count. A floor is an upper bound on votes that the journal may
    have lost. The result is (0, 0) if there are neither.
    """
    votes = (record for record in records if isinstance(record, VoteLogged | FloorLogged))
    return max(((vote.epoch, vote.view) for vote in votes if vote.view), default=(0, 0))
