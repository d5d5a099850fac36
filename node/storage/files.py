"""A node's folder: held by one process, with small files that are whole or absent.

Those are written beside, synced and renamed, with a checksum.
"""

import fcntl
import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

from consensus.encoding import DIGEST_BYTES, digest
from node.errors import OperatorError

LOCK_FILE = "store.lock"
GLANCES, GLANCE_SECONDS = 100, 0.002
"""Whoever asks if a node runs has the lock for a moment as well, and must not keep one from starting."""


def write_atomic(path: Path, tag: str, data: bytes, *, replace: bool) -> None:
    """Write `data` and its checksum to `path`, mode 0600, so that a crash leaves all or nothing.

    Raises:
        OperatorError: The file exists and `replace` is false, or the disk refuses.
    """
    beside = path.with_name(f".{path.name}.{os.getpid()}")
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        beside.unlink(missing_ok=True)
        file = os.open(beside, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(file, "wb") as stream:
            stream.write(data + digest(tag, data))
            stream.flush()
            os.fsync(stream.fileno())
        if replace:
            beside.replace(path)
        else:
            path.hardlink_to(beside)  # unlike a rename, fails when somebody else was first
            beside.unlink()
        sync_folder(path.parent)
    except FileExistsError:
        beside.unlink(missing_ok=True)
        raise OperatorError(f"{path} exists already and is not overwritten") from None
    except OSError as error:
        with suppress(OSError):
            beside.unlink(missing_ok=True)
        raise OperatorError(f"cannot write {path}: {error.strerror}") from None


def sync_folder(folder: Path) -> None:
    """Make durable which files a folder has; raises `OSError`."""
    opened = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(opened)
    finally:
        os.close(opened)


def read_checksummed(path: Path, tag: str, bytes_max: int) -> bytes:
    """Return what `write_atomic` wrote.

    Raises:
        OperatorError: The file is missing, unreadable, longer than `bytes_max`, or damaged.
    """
    try:
        with path.open("rb") as stream:
            content = stream.read(bytes_max + DIGEST_BYTES + 1)
    except OSError as error:
        raise OperatorError(f"cannot read {path}: {error.strerror}") from None
    if len(content) > bytes_max + DIGEST_BYTES:
        raise OperatorError(f"{path} is longer than {bytes_max} bytes: not a file of BitCraps")
    data, checksum = content[:-DIGEST_BYTES], content[-DIGEST_BYTES:]
    if digest(tag, data) != checksum:
        raise OperatorError(f"{path} is damaged: its checksum does not fit its content")
    return data


def lock_data_dir(folder: Path) -> IO[str]:
    """Keep other nodes, and whoever makes a table here, off a folder until the file is closed.

    That is by the process's end at the latest.

    Raises:
        OperatorError: Another process holds the folder, or it cannot be written.
    """
    path = folder / LOCK_FILE
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        lock = path.open("a+", encoding="ascii")
    except OSError as error:
        raise OperatorError(f"cannot write {path}: {error.strerror}") from None
    try:
        _lock_alone(lock)
    except BlockingIOError:
        lock.seek(0)
        process = lock.read(20).strip() or "unknown"
        lock.close()
        raise OperatorError(
            f"another node runs on this folder: {folder} (process {process})"
        ) from None
    except OSError as error:  # some network drives lock nothing
        lock.close()
        raise OperatorError(f"cannot lock {path}: {error.strerror}") from None
    if not os.fstat(lock.fileno()).st_nlink:
        lock.close()  # who held it has removed it: it keeps nobody off any more
        return lock_data_dir(folder)
    try:
        os.ftruncate(lock.fileno(), 0)
        os.write(lock.fileno(), f"{os.getpid()}\n".encode())
    except OSError as error:
        lock.close()
        raise OperatorError(f"cannot write {path}: {error.strerror}") from None
    return lock


def _lock_alone(lock: IO[str]) -> None:
    """Lock a file for this process; raises `BlockingIOError` if another one keeps it."""
    # So often, and not until a time: a simulated node, which locks its folder too, has no clock.
    for _ in range(GLANCES):
        with suppress(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        time.sleep(GLANCE_SECONDS)
    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)


def is_held(folder: Path) -> bool:
    """Say whether a process holds the folder now."""
    try:
        with (folder / LOCK_FILE).open(encoding="ascii") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:
        pass  # no file, or a drive that locks nothing
    return False


@contextmanager
def posting(path: Path) -> Iterator[Callable[[str], None]]:
    """Yield how to post a text in a file, for other processes to read while this one is at it.

    Raises:
        OperatorError: The file cannot be written.
    """
    try:
        stream = path.open("w", encoding="utf-8")
    except OSError as error:
        raise OperatorError(f"cannot write {path}: {error.strerror}") from None

    def post(text: str) -> None:
        with suppress(OSError):  # a full disk: then there is nothing to read
            stream.seek(0)
            stream.truncate()
            stream.write(text)
            stream.flush()

    with stream:
        fcntl.flock(stream, fcntl.LOCK_EX)
        try:
            yield post
        finally:
            path.unlink(missing_ok=True)


def read_posted(path: Path) -> str:
    """Return the text that a process posts there now; empty if there is none, or it was killed."""
    try:
        with path.open(encoding="utf-8") as stream:
            try:
                fcntl.flock(stream, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return stream.read()
    except OSError:
        pass
    return ""
