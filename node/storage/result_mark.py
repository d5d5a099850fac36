"""A cache that spares a start from opening the database of every unfinished game.

A table's mark says that a stored result covers all of its blocks. The mark holds the result's id,
and the sizes and times of the journal's files. It therefore stops matching as soon as either
changes. A mark that is missing, damaged or outdated only costs a look at the database.
"""

import os
from contextlib import suppress

from node.errors import OperatorError
from node.storage.config import TableDir
from node.storage.files import read_if_present, write_file
from node.storage.store import STORE_FILE
from node.storage.wal import WAL_FILE

MARK_FILE = "result.mark"


def is_marked(table_dir: TableDir, result_id: bytes) -> bool:
    """Return True if `set_mark` was called with this id, and the journal has not changed since."""
    with suppress(OSError, OperatorError):
        expected = _content(table_dir, result_id)
        return read_if_present(table_dir.root / MARK_FILE, len(expected) + 1) == expected
    return False


def set_mark(table_dir: TableDir, result_id: bytes) -> None:
    """Note that a result covers the table's journal, which nothing may be writing. Never raises."""
    with suppress(OSError, OperatorError):
        write_file(table_dir.root / MARK_FILE, _content(table_dir, result_id), replace=True)


def _content(table_dir: TableDir, result_id: bytes) -> bytes:
    lines = [result_id.hex()]
    for name in STORE_FILE, f"{STORE_FILE}-wal", WAL_FILE:
        with suppress(FileNotFoundError):
            status = os.stat(f"{table_dir.root}{os.sep}{name}")  # noqa: PTH116  # `Path` is slow.
            if status.st_size:  # Every reader of the database creates an empty log.
                lines.append(f"{name} {status.st_size} {status.st_mtime_ns}")
    return "\n".join(lines).encode()
