"""How SQLite is opened here, and what its errors mean for an operator."""

import sqlite3
from pathlib import Path

from node.errors import OperatorError

SQLITE_OLDEST = (3, 35, 0)
"""The first with RETURNING."""
CHECKPOINT_PAGES = 4_000
"""Write-ahead log of 16 MiB: its pages are copied and synced about once in 500 blocks."""
CACHE_KIB = 8_192
BUSY_MS = 5_000
"""How long a reader waits for the moment in which a starting writer holds the file alone."""


def open_writer(path: Path) -> sqlite3.Connection:
    """Open the one connection that writes: each of its commits is synced."""
    db = connect(path.absolute().as_uri())
    for pragma in (
        "journal_mode = WAL",
        "synchronous = FULL",
        "fullfsync = ON",  # macOS: fsync alone does not reach the disk
        "checkpoint_fullfsync = ON",
        f"wal_autocheckpoint = {CHECKPOINT_PAGES}",
        f"cache_size = -{CACHE_KIB}",
        "secure_delete = OFF",
        # Begin with an empty log: `has_lost_commits` must not meet leftovers of an earlier crash.
        "wal_checkpoint(TRUNCATE)",
    ):
        db.execute(f"PRAGMA {pragma}").fetchall()
    return db


def connect(uri: str) -> sqlite3.Connection:
    """Open a connection without transactions of its own, for whichever thread has its turn."""
    if sqlite3.sqlite_version_info < SQLITE_OLDEST:
        oldest = ".".join(map(str, SQLITE_OLDEST))
        raise OperatorError(f"SQLite {sqlite3.sqlite_version} is too old: {oldest} is needed")
    db = sqlite3.connect(
        uri, uri=True, isolation_level=None, check_same_thread=False, timeout=BUSY_MS / 1000
    )
    db.execute("PRAGMA cell_size_check = ON")
    db.execute("PRAGMA trusted_schema = OFF")
    return db


def describe_sqlite_error(path: Path, error: sqlite3.Error) -> str:
    """Say for the operator what SQLite met: its number tells a full disk from a damaged file."""
    code = error.sqlite_errorcode & 0xFF if hasattr(error, "sqlite_errorcode") else 0
    match code:
        case sqlite3.SQLITE_FULL:
            return f"the disk is full: {path} cannot take the next step, so the node stops"
        case sqlite3.SQLITE_IOERR:
            return f"the disk failed at {path} ({error.sqlite_errorname}), so the node stops"
        case sqlite3.SQLITE_BUSY:
            return f"another program holds {path} locked"
        case sqlite3.SQLITE_CANTOPEN | sqlite3.SQLITE_READONLY | sqlite3.SQLITE_PERM:
            return f"cannot open {path}: {error}"
        case _:
            return f"{path} is damaged: {error}. Keep a copy and stop using it on this disk"
