"""The journal of a running node: a write-ahead log in front of the SQLite store (PROTOCOL 9.2).

A SQLite commit writes to about ten locations on disk, whereas a log append writes to one. A vote
therefore waits only for the log. A later checkpoint moves many log entries into the store in one
commit. Every read checkpoints first, so it sees all records.
"""

from collections.abc import Sequence
from contextlib import suppress
from errno import ENOSPC
from pathlib import Path
from typing import override

from consensus.encoding import decode_as
from consensus.protocol.effects import (
    ActionLogged,
    BlockLogged,
    CertificateLogged,
    FinalLogged,
    LogRecord,
    RollLogged,
    VoteLogged,
)
from consensus.protocol.journal import decode_records, encode_records
from consensus.protocol.messages import Body
from node.errors import OperatorError
from node.storage.files import LOCK_FILE, is_locked, require_regular
from node.storage.store import STORE_FILE, VIEWS_KEPT, NodeStore, Store
from node.storage.wal import WAL_FILE, WriteAheadLog, has_wal, read_entries
from node.storage.watermark import WATERMARK_FILE, SigningWatermark, newest_vote

_WAL_TYPE_SET = frozenset(
    {VoteLogged, BlockLogged, CertificateLogged, FinalLogged, ActionLogged, RollLogged}
)
"""The record types that go through the write-ahead log.

An ordinary block needs no other types. Other records are rare, large or secret, and are written
directly to the store.
"""
RECENT_VOTES_KEPT = 1_024
"""Minimum number of this node's recent votes that each new vote is checked against for conflicts.
It exceeds the number of views in which a node can vote at one time.
"""


class NodeJournal(NodeStore):
    """A `NodeStore` that makes frequent records durable through a write-ahead log.

    It must be used from a single thread.
    """

    def __init__(
        self,
        data_dir: Path,
        chain_id: bytes,
        owner: bytes,
        watermark: SigningWatermark | None = None,
    ) -> None:
        """Open the journal like a `NodeStore`, and recover any entries left in the log.

        Raises:
            OperatorError: The store cannot be opened, or the log is corrupted or cannot be written.
        """
        self._unapplied: list[LogRecord] = []  # in the log but not yet in the store
        # Recovered votes must not raise the watermark of a copy, which would make it the original.
        is_original = watermark is not None and watermark.is_original
        super().__init__(data_dir, chain_id, owner, watermark if is_original else None)
        try:
            self._unapplied = [
                record
                for entry in read_entries(data_dir, self._manifest.position)
                for record in decode_records(entry)
            ]
            self.checkpoint()
            self._watermark = watermark
            if watermark is not None and self.uses_wal and not has_wal(data_dir):
                watermark.mark_as_copy()
            self._votes = {_vote_key(vote): vote.digest for vote in self.all_records(VoteLogged)}
            self._wal = WriteAheadLog(data_dir)
            self.enable_wal()
        except OSError as error:
            super().close()
            raise OperatorError(f"cannot write {data_dir / WAL_FILE}: {error.strerror}") from None
        except OperatorError:
            super().close()
            raise

    @override
    def append(self, records: Sequence[LogRecord]) -> None:
        """Write the records atomically and durably, through the log if possible.

        Raises:
            OperatorError: The disk is full or has failed. The node must stop.
        """
        if self._failure:
            raise OperatorError(self._failure)
        for record in records:
            if isinstance(record, VoteLogged):
                digest = self._votes.setdefault(_vote_key(record), record.digest)
                assert digest == record.digest, f"{record} conflicts with an earlier vote"
        if len(self._votes) > 2 * RECENT_VOTES_KEPT:
            self._votes = dict([*self._votes.items()][-RECENT_VOTES_KEPT:])
        self._unapplied += records
        if not (_can_use_wal(records) and self._append_to_wal(records)):
            self.checkpoint()

    def _append_to_wal(self, records: Sequence[LogRecord]) -> bool:
        """Append the records to the log as one entry. Return False if the log is full."""
        entry = encode_records(records)
        try:
            if not self._wal.append(self._manifest.position, entry):
                return False
        except OSError as error:
            path = self.path.with_name(WAL_FILE)
            self._failure = (
                f"the disk is full: cannot write {path}, so the node is stopping"
                if error.errno == ENOSPC
                else f"disk error on {path} ({error.strerror}), so the node is stopping"
            )
            raise OperatorError(self._failure) from error
        self.raise_watermark(records)
        return True

    @override
    def checkpoint(self) -> None:
        """Move all write-ahead log entries into the SQLite store. Raises `OperatorError`."""
        records, self._unapplied = _drop_obsolete(self._unapplied), []
        if records:
            # makes the log entries stale even if the store already had every record
            self._manifest.position += 1
            super().append(records)

    @override
    def close(self) -> None:
        """Checkpoint and close the journal. If the checkpoint fails, the log keeps the records."""
        with suppress(OperatorError):
            self.checkpoint()
        if not self._failure:
            self._wal.shrink()
        self._wal.close()
        super().close()


def _can_use_wal(records: Sequence[LogRecord]) -> bool:
    return _WAL_TYPE_SET.issuperset(map(type, records))


def _vote_key(vote: VoteLogged) -> tuple[int, int, int]:
    return vote.epoch, vote.view, vote.kind


def _drop_obsolete(records: Sequence[LogRecord]) -> Sequence[LogRecord]:
    """Drop the votes, certificates and own actions that a final block in `records` makes obsolete.

    The newest vote is always kept, as it is in the database. Nothing is dropped if `records`
    includes a record type that the write-ahead log does not accept. Every epoch change writes such
    a record, so this function never compares view numbers of different epochs, which would be wrong
    because the numbers restart in each epoch.
    """
    if not _can_use_wal(records):
        return records
    final_view = max(
        (record.view for record in records if isinstance(record, FinalLogged)), default=0
    )
    cutoff_view = min(final_view - VIEWS_KEPT, newest_vote(records)[1] - 1)
    final_seq = _last_final_seq(records)
    return [
        record
        for record in records
        if not isinstance(record, VoteLogged | CertificateLogged) or record.view > cutoff_view
        if not isinstance(record, ActionLogged) or record.seq >= final_seq
    ]


def _last_final_seq(records: Sequence[LogRecord]) -> int:
    """Return the sequence number of this node's latest action that `records` show as final.

    Returns 0 unless `records` contain such an action, its block and that block's finality record.
    """
    seqs = {record.envelope: record.seq for record in records if isinstance(record, ActionLogged)}
    finals = {record.hash for record in records if isinstance(record, FinalLogged)}
    for record in reversed(records) if seqs else ():
        if isinstance(record, BlockLogged) and record.hash in finals:
            included = seqs.keys() & decode_as(record.body, Body).actions
            if included:
                return max(seqs[envelope] for envelope in included)
    return 0


RECOVERY_FILES = (
    *(f"{STORE_FILE}{suffix}" for suffix in ("", "-wal", "-shm", "-journal")),
    WAL_FILE, WATERMARK_FILE, LOCK_FILE,
)  # fmt: skip


def open_for_reading(data_dir: Path) -> Store:
    """Open a data directory's store for reading.

    If a crashed node left entries in the write-ahead log, they are first moved into the store, if
    possible. The log of a running node is left alone, because that node moves the entries shortly.

    Raises:
        OperatorError: The store is missing, or the store or the log is corrupted.
    """
    # The directory may be someone else's, and recovery would write through a link.
    for name in RECOVERY_FILES:
        require_regular(data_dir / name)
    store = Store(data_dir)
    try:
        if (
            not is_locked(data_dir)
            and next(read_entries(data_dir, store.position), None) is not None
        ):
            with suppress(OperatorError):  # a node is just starting, or the directory is read-only
                NodeJournal(data_dir, store.chain_id, store.owner).close()
    except OperatorError:
        store.close()
        raise
    return store
