"""Open SQLite connections, and translate SQLite errors into messages for the operator."""

import sqlite3
from pathlib import Path

from node.errors import OperatorError

SQLITE_VERSION_MIN = (3, 35, 0)
"""The first SQLite version that supports RETURNING."""
CHECKPOINT_PAGES = 4_000
"""Checkpoint when SQLite's write-ahead log reaches 16 MiB, which is about every 500 blocks."""
CACHE_KIB = 8_192
BUSY_TIMEOUT_MS = 5_000
"""How long a reader waits while a starting writer briefly holds an exclusive lock."""
LOCKED_TEXT = "is locked by another program"
"""Ends the error for a locked database. `bitcraps log` looks for it in recordings."""


def open_writer(path: Path) -> sqlite3.Connection:
    """Open the store's only writing connection, which syncs every commit to disk."""
    db = connect(path.absolute().as_uri())
    for pragma in (
        "journal_mode = WAL",
        "synchronous = FULL",
        "checkpoint_fullfsync = ON",
        f"wal_autocheckpoint = {CHECKPOINT_PAGES}",
        f"cache_size = -{CACHE_KIB}",
        "secure_delete = OFF",
        # Start with an empty log, so that `has_lost_commits` never sees frames from an old crash.
        "wal_checkpoint(TRUNCATE)",
    ):
        db.execute(f"PRAGMA {pragma}").fetchall()
    return db


def connect(uri: str) -> sqlite3.Connection:
    """Open a SQLite connection in autocommit mode that any thread may use, one at a time."""
    if sqlite3.sqlite_version_info < SQLITE_VERSION_MIN:
        minimum = ".".join(map(str, SQLITE_VERSION_MIN))
        raise OperatorError(
            f"SQLite {sqlite3.sqlite_version} is too old: version {minimum} or later is required"
        )
    if not uri.startswith("file:///"):  # SQLite wants a Windows server's name inside the path.
        uri = uri.replace("file://", "file:////", 1)
    db = sqlite3.connect(
        uri, uri=True, isolation_level=None, check_same_thread=False, timeout=BUSY_TIMEOUT_MS / 1000
    )
    db.execute("PRAGMA fullfsync = ON")  # on macOS, fsync alone does not flush the drive's cache
    db.execute("PRAGMA cell_size_check = ON")
    db.execute("PRAGMA trusted_schema = OFF")
    return db


def describe_sqlite_error(path: Path, error: sqlite3.Error) -> str:
    """Return an operator message for a SQLite error, such as a full disk or a corrupted file."""
    code = error.sqlite_errorcode & 0xFF if hasattr(error, "sqlite_errorcode") else 0
    match code:
        case sqlite3.SQLITE_FULL:
            return f"the disk is full: cannot write {path}, so the node is stopping"
        case sqlite3.SQLITE_IOERR:
            return f"disk error on {path} ({error.sqlite_errorname}), so the node is stopping"
        case sqlite3.SQLITE_BUSY:
            return f"{path} {LOCKED_TEXT}"
        case sqlite3.SQLITE_CANTOPEN | sqlite3.SQLITE_READONLY | sqlite3.SQLITE_PERM:
            return f"cannot open {path}: {error}"
        case _:
            return describe_damage(path, error)


def describe_damage(path: Path, detail: object) -> str:
    """Return the operator message, with its remedy, for any damaged file of a table's store."""
    return (
        f"{path} is damaged: {detail}. Move steps.bin and all store.db files out of that folder "
        "and start again, to download the game from the other players"
    )
