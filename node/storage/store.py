"""The SQLite database in which a node stores blocks, votes and keys (PROTOCOL 9).

`NodeStore` is the only writer in a data directory. `Store` reads, even while a node is running.
SQLite makes commits atomic but detects little corruption, and a lost row could be a lost vote. Each
row therefore carries a hash of its table, position and content, which is verified on every read.
Each commit also updates a checksum over the rows, which reveals missing rows at the next start.
"""

import sqlite3
import struct
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from hashlib import blake2b
from operator import attrgetter
from pathlib import Path
from typing import Final, NamedTuple, NoReturn, TypeAlias

from msgspec.structs import replace

from consensus.encoding import INT_MAX, decode_as, encode
from consensus.protocol.effects import (
    ActionLogged,
    BlockLogged,
    CertificateLogged,
    DealCertificateLogged,
    EpochKeysErased,
    EpochKeysLogged,
    EvidenceErased,
    EvidenceLogged,
    FetchedLogged,
    FetchEnded,
    FinalLogged,
    FloorLogged,
    LogRecord,
    Recovered,
    RollLogged,
    SealLogged,
    SharesLogged,
    SnapshotLogged,
    VoteLogged,
)
from consensus.protocol.messages import Body, Header, VoteKind
from node import system
from node.errors import OperatorError, trying_to
from node.storage.files import exists, lock_data_dir, set_aside
from node.storage.sqlite_connection import (
    connect,
    describe_damage,
    describe_sqlite_error,
    open_writer,
)
from node.storage.sqlite_wal import check_log
from node.storage.wal import WAL_FILE
from node.storage.watermark import SigningWatermark, newest_vote

STORE_FILE = "store.db"
SCHEMA_VERSION = 6
WAL_SCHEMA_VERSION = 7
"""Schema version of a store that has a write-ahead log in front of it (`journal.py`). The tables
are the same as in `SCHEMA_VERSION`, but the different number locks out older programs, which would
ignore the log.
"""
APPLICATION_ID = 0x42437270
"""ASCII "BCrp" in the database header, which identifies the file to BitCraps and to `file`."""
VIEWS_KEPT = 16
"""Votes and certificates are kept for this many views below the final view, to investigate
disputes.
"""
FINALS_PER_PRUNING = 64
"""Old votes are deleted once per this many final blocks. Deleting row by row costs as much as
inserting, whereas a batch frees whole pages.
"""
SNAPSHOTS_KEPT = 2
"""The newest snapshots that are kept. Downloaded ones stay too, because proofs start there."""
WAYPOINTS_MAX, WAYPOINT_BYTES_MAX = 64, 2 << 20
"""Limits on the earlier snapshots that are kept, so that the proof of an old roll need not execute
the game from its start. Every start reads them. A crowded table has room for only a few.
"""
ROW_HASH_BYTES = 16
_SUM_MODULUS = 2 ** (8 * ROW_HASH_BYTES)
_LOW_64_BITS = 2**64 - 1
_SQL_TYPES = {int: "INTEGER", bytes: "BLOB"}


Values: TypeAlias = tuple[object, ...]


class FinalBlock(NamedTuple):
    """A stored final block. `certificate` is empty if it was finalized through a descendant."""

    hash: bytes
    header: bytes
    body: bytes
    certificate: bytes


class _Table[Logged: LogRecord]:
    """Maps one record type to its SQLite table.

    `key` is the primary key. A second record with the same key must match the first in the
    `immutable` columns, because a difference means that the node has contradicted itself. The
    `large` columns are stored last, so that reading the others does not load their pages.
    """

    def __init__(
        self,
        name: str,
        record: type[Logged],
        key: tuple[str, ...],
        immutable: tuple[str, ...] = (),
        large: tuple[str, ...] = (),
    ) -> None:
        """Derive the columns and SQL statements from the fields of the record type."""
        self.name, self.key, self.immutable = name, key, immutable
        self.record: Final = record
        self.columns = columns = record.__struct_fields__
        self.kinds = tuple(record.__annotations__[column] for column in columns)
        self.values: Callable[[object], Values] = attrgetter(*columns)
        kinds = dict(zip(columns, self.kinds, strict=True), position=int, row_hash=bytes)
        names, placeholders = ", ".join(kinds), ", ".join("?" * len(kinds))
        self.insert = f"INSERT INTO {name} ({names}) VALUES ({placeholders}) ON CONFLICT DO NOTHING"  # noqa: S608
        self.select = f"SELECT {names} FROM {name}"  # noqa: S608
        stored = (*key, *(column for column in kinds if column not in {*key, *large}), *large)
        typed = ", ".join(f"{column} {_SQL_TYPES[kinds[column]]}" for column in stored)
        self.create = f"CREATE TABLE {name} ({typed}, PRIMARY KEY ({', '.join(key)})) WITHOUT ROWID"

    def matches_stored(self, db: sqlite3.Connection, record: LogRecord) -> bool:
        """Return True if `record` and the row stored under its key agree in immutable columns."""
        if not self.immutable:
            return True
        where = " AND ".join(f"{column} = ?" for column in self.key)
        query = f"SELECT {', '.join(self.immutable)} FROM {self.name} WHERE {where}"  # noqa: S608
        row = db.execute(query, [getattr(record, column) for column in self.key]).fetchone()
        return bool(row == tuple(getattr(record, column) for column in self.immutable))


_VOTES = _Table("vote_log", VoteLogged, ("epoch", "view", "kind"), ("digest",))
_FLOORS = _Table("floors", FloorLogged, ("epoch",), ("view",))
_CERTIFICATES = _Table("certificates", CertificateLogged, ("epoch", "view", "kind"))
_BLOCKS = _Table("blocks", BlockLogged, ("height", "hash"), large=("header", "body"))
_FINALS = _Table("finals", FinalLogged, ("height",), ("hash",))
_SNAPSHOTS = _Table("snapshots", SnapshotLogged, ("height",), ("hash",), large=("state",))
_ACTIONS = _Table("own_actions", ActionLogged, ("seq",), ("envelope",))
_DEAL_CERTIFICATES = _Table(
    "deal_certificates", DealCertificateLogged, ("epoch", "batch"), ("item",)
)
_SHARES = _Table("shares", SharesLogged, ("epoch", "dealer", "batch", "deal"), large=("shares",))
_EPOCH_KEYS = _Table("epoch_keys", EpochKeysLogged, ("epoch",), ("vote_seed", "box_secret"))
_SEALS = _Table("seals", SealLogged, ("epoch",), ("hash",))
_FETCHED = _Table("fetched", FetchedLogged, ("part",), ("message",))
_EVIDENCE = _Table("evidence", EvidenceLogged, ("slot",), ("proof",))
_ROLLS = _Table("rolls", RollLogged, ("session", "number"))
_WORKING: tuple[_Table[LogRecord], ...] = (
    _VOTES,
    _FLOORS,
    _CERTIFICATES,
    _SNAPSHOTS,
    _ACTIONS,
    _DEAL_CERTIFICATES,
    _SHARES,
    _EPOCH_KEYS,
    _SEALS,
    _FETCHED,
    _EVIDENCE,
)
"""The SQL tables that are read completely at startup.

Their old rows are deleted, except that the record of each epoch's last block (its seal) is kept.
"""
_EPOCH_SECRETS: tuple[_Table[LogRecord], ...] = (_DEAL_CERTIFICATES, _SHARES)
"""Tables of secrets that are erased after their epoch ends."""
_HISTORY: tuple[_Table[LogRecord], ...] = (_BLOCKS, _FINALS, _ROLLS)
"""Tables that are never pruned. Startup reads them from the height of the newest snapshot."""
_TABLES: dict[type, _Table[LogRecord]] = {table.record: table for table in (*_WORKING, *_HISTORY)}
_SCHEMA = (
    "CREATE TABLE meta (name TEXT PRIMARY KEY, value BLOB, row_hash BLOB) WITHOUT ROWID",
    *(table.create for table in _TABLES.values()),
    "CREATE UNIQUE INDEX blocks_by_hash ON blocks (hash)",
    "CREATE INDEX rolls_by_height ON rolls (height)",
)
"""The SQL statements that create the database.

An existing database is accepted only if its schema is exactly this. The columns follow from the
fields of the record types, so changing one of those types needs a new schema version.
"""
_MANIFEST = struct.Struct(f">4Q{3 * (len(_WORKING) + 2 * len(_HISTORY))}Q")
"""The binary layout of a `_Manifest`, the summary that reveals missing rows.

Its four counters come first. Each checksum follows as a row count and the high and low halves of
the sum of the rows' hashes.
"""


@dataclass(slots=True)
class _Checksum:
    """An order-independent checksum of a set of rows: their count and the sum of their hashes."""

    rows: int = 0
    total: int = 0

    def add(self, row_hash: bytes) -> None:
        self.rows += 1
        self.total = (self.total + int.from_bytes(row_hash, "big")) % _SUM_MODULUS

    def plus(self, other: _Checksum) -> _Checksum:
        return _Checksum(self.rows + other.rows, (self.total + other.total) % _SUM_MODULUS)

    def remove(self, row_hash: bytes) -> None:
        self.rows -= 1
        self.total = (self.total - int.from_bytes(row_hash, "big")) % _SUM_MODULUS


@dataclass(slots=True)
class _Manifest:
    """Counters and checksums that describe all rows in the store, rewritten by every commit.

    The manifest is stored in the `meta` table under the name "seal".

    Attributes:
        position: The position that the next row will get.
        base: The height of the newest snapshot.
        first: The lowest height of the gapless run of final blocks that ends at `newest`.
        newest: The height of the newest final block.
        recent: The checksum, per table, of the rows that are read at startup. These are the working
            tables and the history from `base` on.
        old: The checksum, per history table, of the rows below `base`.
    """

    position: int = 0
    base: int = 0
    first: int = 1
    newest: int = 0
    recent: dict[str, _Checksum] = field(
        default_factory=lambda: _empty_checksums((*_WORKING, *_HISTORY))
    )
    old: dict[str, _Checksum] = field(default_factory=lambda: _empty_checksums(_HISTORY))

    def pack(self) -> bytes:
        numbers: list[int] = []
        for checksum in (*self.recent.values(), *self.old.values()):
            numbers += checksum.rows, checksum.total >> 64, checksum.total & _LOW_64_BITS
        return _MANIFEST.pack(self.position, self.base, self.first, self.newest, *numbers)

    @classmethod
    def unpack(cls, data: bytes) -> _Manifest:
        position, base, first, newest, *numbers = _MANIFEST.unpack(data)
        manifest = cls(position, base, first, newest)
        parts = iter(numbers)
        for checksum in (*manifest.recent.values(), *manifest.old.values()):
            checksum.rows, checksum.total = next(parts), next(parts) << 64 | next(parts)
        return manifest


def _empty_checksums(tables: Sequence[_Table[LogRecord]]) -> dict[str, _Checksum]:
    return {table.name: _Checksum() for table in tables}


class Store:
    """Read-only access to a node's database, which verifies each row against its hash.

    Opening the store changes nothing and is safe while the node is running. Every method raises
    `OperatorError` if the data that it reads is corrupted.
    """

    def __init__(self, data_dir: Path) -> None:
        """Open the store in a node's data directory.

        Raises:
            OperatorError: The store is missing, corrupted or from another version of BitCraps.
        """
        self.path = data_dir / STORE_FILE
        if not exists(self.path):
            raise OperatorError(f"{data_dir} has no {STORE_FILE}: no node has run there yet")
        uri = f"{self.path.absolute().as_uri()}?mode=ro"
        log = self.path.with_name(f"{STORE_FILE}-wal")
        if not (exists(log) or system.is_writable(data_dir)):
            # otherwise SQLite tries to create a log in this read-only directory
            uri += "&immutable=1"
        with self._reading(), ExitStack() as resources:
            self._db = resources.enter_context(closing(connect(uri)))
            self._check_schema()
            self.chain_id = self._meta("chain_id")
            self.owner = self._meta("owner")
            self._resources = resources.pop_all()

    def close(self) -> None:
        """Close the database, and release the data directory lock if this store holds it."""
        self._resources.close()

    def checkpoint(self) -> None:
        """Move pending write-ahead log entries into the database. A plain store has none."""

    @property
    def position(self) -> int:
        """The store's write position, which increases with every record that is written."""
        with self._reading():
            return self._read_manifest().position

    def load(self) -> Recovered:
        """Return the records that a replica needs to restart.

        These include blocks, finality records and rolls from the newest snapshot's height on, votes
        and certificates above the final view, and this node's actions that are not yet final.
        """
        with self._reading(), self._read_transaction():
            rows = self._read_recent(self._read_manifest())
        rows.sort(key=lambda row: row[0])
        return self._resumable(Recovered.of(record for _, record in rows))

    def block(self, block_hash: bytes) -> tuple[bytes, bytes, bytes] | None:
        """Return the header, body and finalization of the block with this hash, or None.

        The finalization is empty if the block has none of its own.
        """
        with self._reading():
            block = self._first(_BLOCKS, "WHERE hash = ?", (block_hash,))
            if block is None:
                return None
            where = "WHERE height = ? AND hash = ?"
            final = self._first(_FINALS, where, (block.height, block_hash))
            return block.header, block.body, final.certificate if final is not None else b""

    def final(self, height: int) -> FinalBlock | None:
        """Return the final block at `height`, or None if this node does not have it."""
        with self._reading(), self._read_transaction():
            record = self._first(_FINALS, "WHERE height = ?", (height,))
            if record is not None:
                block = self._first(_BLOCKS, "WHERE hash = ?", (record.hash,))
                if block is not None:
                    return FinalBlock(record.hash, block.header, block.body, record.certificate)
            manifest = self._read_manifest()
            if record is not None or manifest.first <= height <= manifest.newest:
                self._raise_damaged(f"the final block at height {height} is missing")
            return None

    def final_height(self) -> int:
        """Return the height of the newest final block, or 0 if there is none."""
        with self._reading():
            return self._read_manifest().newest

    def snapshot(self) -> SnapshotLogged | None:
        """Return the newest state snapshot, or None if there is none."""
        with self._reading():
            return self._first(_SNAPSHOTS, "ORDER BY height DESC LIMIT 1", ())

    def newest_vote(self) -> tuple[int, int]:
        """Return the highest (epoch, view) in which this node may have voted, or (0, 0) if none.

        This covers the stored votes and the stored signing floors. A signing floor is the view up
        to which the node may have cast votes whose records it has lost.
        """
        order = "ORDER BY epoch DESC, view DESC LIMIT 1"
        known = f"WHERE view > 0 {order}"
        with self._reading(), self._read_transaction():
            records = (self._first(_VOTES, order, ()), self._first(_FLOORS, known, ()))
        return newest_vote([record for record in records if record is not None])

    def roll(self, session: int, number: int) -> RollLogged | None:
        """Return roll `number` of the session with serial number `session`, or None."""
        with self._reading():
            return self._first(_ROLLS, "WHERE session = ? AND number = ?", (session, number))

    def newest_roll(self, height: int = INT_MAX) -> RollLogged | None:
        """Return the last roll that was settled up to `height`, or None if there is none.

        If one block settled several rolls, return that of the newest session.
        """
        with self._reading():
            where = "WHERE height <= ? ORDER BY height DESC, session DESC, number DESC LIMIT 1"
            return self._first(_ROLLS, where, (height,))

    def rolls(self) -> Iterator[RollLogged]:
        """Yield all settled rolls, ordered by session and roll number.

        Raises:
            OperatorError: A roll is corrupted or missing. A missing roll is detected only after the
                last one has been yielded.
        """
        # A separate connection keeps a consistent view while the caller makes other queries.
        with closing(Store(self.path.parent)) as reader:
            yield from reader._verified_rolls()  # noqa: SLF001  # (same class)

    def rolls_above(self, height: int) -> Iterator[RollLogged]:
        """Yield the rolls that were settled above `height`, in block order."""
        with self._reading(), self._read_transaction():
            where = "WHERE height > ? ORDER BY height, session, number"
            for _, row in self._rows(_ROLLS, where, (height,)):
                yield row

    def _verified_rolls(self) -> Iterator[RollLogged]:
        with self._reading(), self._read_transaction():
            manifest = self._read_manifest()
            expected = manifest.recent[_ROLLS.name].plus(manifest.old[_ROLLS.name])
            for _, row in self._rows(_ROLLS, "ORDER BY session, number", (), expected):
                yield row

    def all_records[Logged: LogRecord](self, kind: type[Logged]) -> list[Logged]:
        """Return all stored records of one type, in the order in which they were written."""
        with self._reading():
            rows = self._rows(_TABLES[kind], "ORDER BY position", ())
            return [record for _, record in rows if isinstance(record, kind)]

    def check(self) -> None:
        """Verify the whole database. Raises `OperatorError` at the first inconsistency."""
        with self._reading(), self._read_transaction():
            for (result,) in self._db.execute("PRAGMA integrity_check(1)"):
                if result != "ok":
                    self._raise_damaged(" ".join(result.split()))
            manifest = self._read_manifest()
            self._read_recent(manifest)
            for table in _HISTORY:
                expected = manifest.old[table.name]
                for _ in self._rows(table, "WHERE height < ?", (manifest.base,), expected):
                    pass

    def _read_recent(self, manifest: _Manifest) -> list[tuple[int, LogRecord]]:
        rows: list[tuple[int, LogRecord]] = []
        for table in _WORKING:
            rows += self._rows(table, "", (), manifest.recent[table.name])
        for table in _HISTORY:
            expected = manifest.recent[table.name]
            rows += self._rows(table, "WHERE height >= ?", (manifest.base,), expected)
        return rows

    def _first[Logged: LogRecord](
        self, table: _Table[Logged], where: str, values: Values
    ) -> Logged | None:
        row = next(self._rows(table, where, values), None)
        return row[1] if row is not None else None

    def _rows[Logged: LogRecord](
        self,
        table: _Table[Logged],
        where: str,
        values: Values,
        expected: _Checksum | None = None,
    ) -> Iterator[tuple[int, Logged]]:
        """Yield the position and record of each matching row, after verifying its hash.

        After the last row, their checksum must be `expected`, if that is given.
        """
        checksum = _Checksum()
        for *content, position, row_hash in self._db.execute(f"{table.select} {where}", values):
            if row_hash != _hash(table.name, position, content):
                self._raise_damaged(f"a row of {table.name} does not match its hash")
            if tuple(map(type, content)) != table.kinds or type(position) is not int:
                self._raise_damaged(f"a row of {table.name} has a value of the wrong type")
            if any(type(value) is int and value < 0 for value in content):
                self._raise_damaged(f"a row of {table.name} has a negative number")
            checksum.add(row_hash)
            yield position, table.record(**dict(zip(table.columns, content, strict=True)))
        if expected is not None and checksum != expected:
            self._raise_damaged(
                f"the rows of {table.name} do not match their checksum ({checksum.rows} found, "
                f"{expected.rows} expected)"
            )

    def _resumable(self, recovered: Recovered) -> Recovered:
        """Return `recovered` without the votes and certificates that a restart does not need.

        Those are the ones up to and including the view of the last finalized block.
        """
        if not {each.kind for each in recovered.votes + recovered.certificates} <= {*VoteKind}:
            self._raise_damaged("a vote or certificate has an unknown kind")
        final = max(recovered.finals, key=lambda record: record.height, default=None)
        if final is None:
            return recovered
        try:
            [header] = [block.header for block in recovered.blocks if block.hash == final.hash]
            final_position = _epoch_and_view(header)
        except ValueError:  # the block is missing or its header is malformed
            self._raise_damaged(f"the final block at height {final.height} cannot be read")

        def is_open(record: VoteLogged | CertificateLogged) -> bool:
            return (record.epoch, record.view) > final_position

        votes = tuple(filter(is_open, recovered.votes))
        certificates = tuple(filter(is_open, recovered.certificates))
        return replace(recovered, votes=votes, certificates=certificates)

    def _check_schema(self) -> None:
        (version,) = self._db.execute("PRAGMA user_version").fetchone()
        (application,) = self._db.execute("PRAGMA application_id").fetchone()
        if application != APPLICATION_ID:
            self._raise_damaged("its header says that it is not a BitCraps store")
        if version not in {SCHEMA_VERSION, WAL_SCHEMA_VERSION}:
            kind = "a newer" if version > WAL_SCHEMA_VERSION else "another"
            raise OperatorError(
                f"{self.path} was written by {kind} version of BitCraps: it has schema "
                f"version {version}, but this program uses {WAL_SCHEMA_VERSION}"
            )
        self.uses_wal = version == WAL_SCHEMA_VERSION
        schema = [sql for (sql,) in self._db.execute("SELECT sql FROM sqlite_schema ORDER BY sql")]
        if schema != sorted(_SCHEMA):
            self._raise_damaged("its schema does not match its schema version")

    def _meta(self, name: str) -> bytes:
        query = "SELECT value, row_hash FROM meta WHERE name = ?"
        row = self._db.execute(query, (name,)).fetchone()
        if row is None or row[1] != _hash("meta", name, row[:1]) or type(row[0]) is not bytes:
            self._raise_damaged(f"the meta row {name} is missing or does not match its hash")
        return bytes(row[0])

    def _read_manifest(self) -> _Manifest:
        data = self._meta("seal")
        if len(data) != _MANIFEST.size:
            self._raise_damaged(f"its manifest has {len(data)} bytes, expected {_MANIFEST.size}")
        return _Manifest.unpack(data)

    @contextmanager
    def _read_transaction(self) -> Iterator[None]:
        """Run the enclosed reads in one transaction, so that they all see the same commit."""
        self._db.execute("BEGIN")
        try:
            yield
        finally:
            self._db.execute("ROLLBACK")

    @contextmanager
    def _reading(self) -> Iterator[None]:
        """Guard a `with` block that reads the database.

        Pending records are written to the database first, so that the block sees them. SQLite
        errors in the block are converted to `OperatorError`.
        """
        self.checkpoint()
        try:
            yield
        except sqlite3.DatabaseError as error:
            raise OperatorError(describe_sqlite_error(self.path, error)) from error
        except UnicodeDecodeError:  # SQLite's error message quotes the corrupted name
            self._raise_damaged("its schema is not valid text")

    def _raise_damaged(self, detail: str) -> NoReturn:
        raise OperatorError(describe_damage(self.path, detail))


class NodeStore(Store):
    """The writable store of the node that holds the lock on a data directory.

    Reads and writes use separate connections. `append` can therefore run in a worker thread, one
    call at a time, while the event loop reads.
    """

    def __init__(
        self,
        data_dir: Path,
        chain_id: bytes,
        owner: bytes,
        watermark: SigningWatermark | None = None,
    ) -> None:
        """Lock the data directory and open its store, creating the store if necessary.

        Args:
            data_dir: The data directory.
            chain_id: The id of the table.
            owner: The key id of this node's identity key.
            watermark: The signing watermark, which is raised to cover every appended vote.

        Raises:
            OperatorError: Another node is running in the directory, or the store is corrupted,
                cannot be written, or belongs to another table, identity or version.
        """
        path = data_dir / STORE_FILE
        self._failure = ""
        self._watermark = watermark
        with ExitStack() as resources:
            resources.enter_context(lock_data_dir(data_dir))
            with trying_to(f"read {path}"):
                is_new = not exists(path)
            if is_new:
                _create(path, chain_id, owner)
            else:
                check_log(path)
            super().__init__(data_dir)
            resources.push(self._resources)
            if (self.chain_id, self.owner) != (chain_id, owner):
                raise OperatorError(
                    f"{path} belongs to key {self.owner.hex()} of table {self.chain_id.hex()}, "
                    f"not to key {owner.hex()} of table {chain_id.hex()}"
                )
            with self._reading():
                self._writer = resources.enter_context(closing(open_writer(path)))
                # Close the writer last, because only it can checkpoint SQLite's log.
                resources.callback(self._db.close)
                self._manifest = self._read_manifest()
            recovered, newest = self.load(), self._manifest.newest
            # `append` looks up the blocks and the own actions that are not final yet.
            pending = (block for block in recovered.blocks if block.height > newest)
            self._pending_blocks = {block.hash: block for block in pending}
            self._actions = {record.envelope: record.seq for record in recovered.actions}
            self._resources = resources.pop_all()

    def append(self, records: Sequence[LogRecord]) -> None:
        """Write the records in one transaction, and return once they are durable.

        Records that are already stored are skipped.

        Raises:
            OperatorError: The disk is full or has failed. Its contents are then unknown, so every
                later call also fails and the node must stop.
        """
        if self._failure:
            raise OperatorError(self._failure)
        self._failure = f"an earlier write to {self.path} failed"
        try:
            self._write(records)
        except sqlite3.Error as error:
            self._failure = describe_sqlite_error(self.path, error)
            raise OperatorError(self._failure) from error
        self.raise_watermark(records)
        self._failure = ""

    def raise_watermark(self, records: Sequence[LogRecord]) -> None:
        """Raise the signing watermark to cover the votes in `records`.

        The watermark is a separate file with the highest view in which this node may have voted.
        Call this only after the records are durable, so that the journal always contains the vote
        for which the watermark was raised.
        """
        if self._watermark is not None and (position := newest_vote(records)) > (0, 0):
            self._watermark.raise_to(*position)

    def enable_wal(self) -> None:
        """Record in the schema version that a write-ahead log is in use. Raises `OperatorError`."""
        if not self.uses_wal:
            with self._reading():  # even this write can fail on a full disk
                self._writer.execute(f"PRAGMA user_version = {WAL_SCHEMA_VERSION}")
            self.uses_wal = True

    def _write(self, records: Sequence[LogRecord]) -> None:
        db, manifest = self._writer, self._manifest
        db.execute("BEGIN IMMEDIATE")
        for record in records:
            match record:
                case EpochKeysErased():
                    db.execute("PRAGMA secure_delete = ON")  # overwrite the deleted secrets
                    for table in _EPOCH_SECRETS:
                        self._delete(table, "epoch < ?", (record.epoch,))
                    self._delete(_EPOCH_KEYS, "epoch < ?", (record.keys,))
                    db.execute("PRAGMA secure_delete = OFF")
                case FetchEnded():
                    self._delete(_FETCHED, "part >= ?", (0,))
                case EvidenceErased():
                    self._delete(_EVIDENCE, "slot = ?", (record.slot,))
                case FloorLogged():  # a higher floor replaces a lower one
                    self._delete(_FLOORS, "epoch = ? AND view < ?", (record.epoch, record.view))
                    self._insert(record)
                case _:
                    self._insert(record)
        _put_meta(db, "seal", manifest.pack())
        db.execute("COMMIT")
        if EpochKeysErased in map(type, records):  # remove the secrets from SQLite's log as well
            db.execute("PRAGMA wal_checkpoint(TRUNCATE)")

    def _insert(self, record: LogRecord) -> None:
        """Insert a row for `record`, unless a row with its key already exists."""
        db, manifest, table = self._writer, self._manifest, _TABLES[type(record)]
        values = table.values(record)
        row_hash = _hash(table.name, manifest.position, values)
        if db.execute(table.insert, (*values, manifest.position, row_hash)).rowcount == 0:
            matches_stored = table.matches_stored(db, record)
            assert matches_stored, f"{record} conflicts with a stored row of {table.name}"
            return
        is_old = (
            isinstance(record, BlockLogged | FinalLogged | RollLogged)
            and record.height < manifest.base
        )
        (manifest.old if is_old else manifest.recent)[table.name].add(row_hash)
        manifest.position += 1
        match record:
            case BlockLogged():
                self._pending_blocks[record.hash] = record
            case FinalLogged():
                self._on_final(record)
            case SnapshotLogged():
                self._on_snapshot(record.height)
            case ActionLogged():
                self._actions[record.envelope] = record.seq
            case _:
                pass

    def _on_final(self, final: FinalLogged) -> None:
        """Record that a block is final, and delete the rows that are no longer needed.

        These are this node's pending actions that the block contains and, once per
        `FINALS_PER_PRUNING` blocks, old votes and certificates.
        """
        manifest = self._manifest
        manifest.first = manifest.first if final.height == manifest.newest + 1 else final.height
        manifest.newest = final.height
        block = self._pending_blocks.get(final.hash)
        assert block is not None, f"the final block at height {final.height} was never stored"
        if self._actions:
            actions = decode_as(block.body, Body).actions
            newest = max((self._actions.get(action, 0) for action in actions), default=0)
            if newest:
                self._delete(_ACTIONS, "seq <= ?", (newest,))
                self._actions = {e: seq for e, seq in self._actions.items() if seq > newest}
        self._pending_blocks = {
            block_hash: candidate
            for block_hash, candidate in self._pending_blocks.items()
            if candidate.height > final.height
        }
        if final.height % FINALS_PER_PRUNING == 0:
            epoch, view = _epoch_and_view(block.header)
            is_old, cutoff = "(epoch, view) < (?, ?)", (epoch, view - VIEWS_KEPT)
            self._delete(_CERTIFICATES, is_old, cutoff)
            # Always keep the newest vote. Without it, the next start would assume lost votes.
            newest_vote_query = (
                "(SELECT epoch, view FROM vote_log ORDER BY epoch DESC, view DESC LIMIT 1)"
            )
            self._delete(_VOTES, f"{is_old} AND (epoch, view) < {newest_vote_query}", cutoff)

    def _on_snapshot(self, height: int) -> None:
        """Make the snapshot at `height` the starting point for restarts, and prune old ones."""
        manifest = self._manifest
        assert height > manifest.base, (
            f"snapshot height {height} is not above the previous one, {manifest.base}"
        )
        for table in _HISTORY:
            query = f"SELECT row_hash FROM {table.name} WHERE height >= ? AND height < ?"  # noqa: S608
            for (row_hash,) in self._writer.execute(query, (manifest.base, height)):
                manifest.recent[table.name].remove(row_hash)
                manifest.old[table.name].add(row_hash)
        manifest.base = height
        self._thin_snapshots()

    def _thin_snapshots(self) -> None:
        """Delete waypoints until they fit, always the one that leaves the shortest gap."""
        has_parent = "EXISTS (SELECT 1 FROM finals WHERE finals.height = snapshots.height - 1)"
        query = f"SELECT height, length(state), {has_parent} FROM snapshots ORDER BY height"  # noqa: S608
        rows = self._writer.execute(query).fetchall()
        heights = [0, *(height for height, _, _ in rows)]
        sizes = {height: size for height, size, is_own in rows[:-SNAPSHOTS_KEPT] if is_own}
        while len(sizes) > WAYPOINTS_MAX or sum(sizes.values()) > WAYPOINT_BYTES_MAX:
            neighbors = zip(heights, heights[1:], heights[2:], strict=False)
            _, height = min((high - low, own) for low, own, high in neighbors if own in sizes)
            heights.remove(height)
            del sizes[height]
            self._delete(_SNAPSHOTS, "height = ?", (height,))

    def _delete(self, table: _Table[LogRecord], where: str, values: Values) -> None:
        query = f"DELETE FROM {table.name} WHERE {where} RETURNING row_hash"  # noqa: S608
        for (row_hash,) in self._writer.execute(query, values):
            self._manifest.recent[table.name].remove(row_hash)


def _create(path: Path, chain_id: bytes, owner: bytes) -> None:
    """Create an empty store atomically, by building a temporary file and renaming it."""
    temp_path = path.with_name(f"{STORE_FILE}.new")
    try:
        for suffix in ("", "-journal", "-wal", "-shm"):
            system.remove(temp_path.with_name(f"{temp_path.name}{suffix}"))
        # The logs of a lost store must not be applied to this one. The watermark covers its votes.
        for name in (WAL_FILE, f"{STORE_FILE}-wal", f"{STORE_FILE}-shm"):
            set_aside(path.with_name(name))
        # it will hold secrets, and SQLite's other files inherit this mode
        system.create_private(temp_path).close()
        with closing(connect(temp_path.absolute().as_uri())) as db:
            db.execute("BEGIN")
            for statement in _SCHEMA:
                db.execute(statement)
            _put_meta(db, "chain_id", chain_id)
            _put_meta(db, "owner", owner)
            _put_meta(db, "seal", _Manifest().pack())
            db.execute(f"PRAGMA application_id = {APPLICATION_ID}")
            db.execute(f"PRAGMA user_version = {SCHEMA_VERSION}")
            db.execute("COMMIT")
            # Switch modes before the rename: a crash during the switch leaves a rollback journal,
            # with which `Store` cannot open the file. Fetch the result, because SQLite reports a
            # disk error only after it.
            db.execute("PRAGMA journal_mode = WAL").fetchall()
        system.replace(temp_path, path)
        system.sync_directory(path.parent)
    except sqlite3.Error as error:
        raise OperatorError(describe_sqlite_error(path, error)) from error
    except OSError as error:
        raise OperatorError(f"cannot write {path}: {error.strerror}") from None


def _put_meta(db: sqlite3.Connection, name: str, value: bytes) -> None:
    row = (name, value, _hash("meta", name, (value,)))
    db.execute("INSERT OR REPLACE INTO meta (name, value, row_hash) VALUES (?, ?, ?)", row)


def _hash(table: str, position: object, values: Sequence[object]) -> bytes:
    return blake2b(encode((table, position, *values)), digest_size=ROW_HASH_BYTES).digest()


def _epoch_and_view(header: bytes) -> tuple[int, int]:
    decoded = decode_as(header, Header)
    return decoded.epoch, decoded.view
