"""The version mark, which says which version of BitCraps last ran a node in a data directory.

Programs of all versions read it, so its format is fixed (`docs/reference/versions.md`).
"""

import re
from contextlib import suppress

from node.errors import OperatorError
from node.storage.config import DataDir
from node.storage.files import exists, is_locked, read_if_present, write_file
from node.storage.keystore import VERSION

MARK_BYTES_MAX = 256
"""What is read of the mark. A later version may append to its first line."""
_FORMAT = "rules {}, release {}.{}.{}"


def _read_mark(data_dir: DataDir) -> tuple[int, ...]:
    """Return the marked version, or () without a mark.

    Raises `OperatorError` if the mark is unreadable, because it may be that of a newer version.
    """
    with suppress(OperatorError):
        mark = read_if_present(data_dir.version_mark, MARK_BYTES_MAX)
        if mark is None:
            return ()
        if match := re.match(rb"rules (\d+), release (\d+)\.(\d+)\.(\d+)", mark):
            return tuple(map(int, match.groups()))
    if not exists(data_dir.version_mark, skips_closed=True):
        return ()  # The directory is unusable, which others report.
    raise OperatorError(
        f"it is unknown which version saved your games, because {data_dir.version_mark} is "
        "unreadable: delete that file, then start the newest BitCraps that you have used"
    )


def require_not_newer(data_dir: DataDir) -> None:
    """Raise `OperatorError` if a newer version has used a directory, apart from a patch release."""
    if (marked := _read_mark(data_dir))[:3] > VERSION[:3]:
        raise OperatorError(
            f"your games in {data_dir.root} were saved by a newer version of BitCraps "
            f"({_FORMAT.format(*marked)}): open them with that version or a later one"
        )


def require_no_other_version(data_dir: DataDir) -> None:
    """Raise `OperatorError` if a node of another version is running in a directory."""
    root = data_dir.root
    # A node writes its mark before it opens its socket. Other commands only take the lock.
    if _read_mark(data_dir) != VERSION and any(root.glob("*.sock")) and is_locked(root):
        raise OperatorError(
            f"another version of BitCraps is running in {root}: quit it, then start this one again"
        )


def write_mark(data_dir: DataDir) -> None:
    """Mark a directory as this version's. The caller holds its lock, and has not changed it yet.

    Raises:
        OperatorError: This version must not use the directory, or writing fails.
    """
    require_not_newer(data_dir)
    if _read_mark(data_dir) != VERSION:
        write_file(data_dir.version_mark, f"{_FORMAT.format(*VERSION)}\n".encode(), replace=True)
