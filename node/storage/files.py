"""Atomic file writes, the data directory lock, and status files.

Small files are written with a checksum to a temporary file, which is synced and then renamed.
"""

import errno
import fcntl
import os
import stat
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from io import BufferedReader
from pathlib import Path
from typing import IO

from consensus.encoding import DIGEST_BYTES, digest
from node.errors import OperatorError

LOCK_FILE = "store.lock"
LOCK_BYTES_MAX = 20
"""The lock file holds one process id. A longer file with its name is the user's own."""
LOCK_RETRIES, LOCK_RETRY_SECONDS = 100, 0.002
"""Retries for taking the lock. A process that checks whether a node is running holds the lock
briefly, and that must not prevent a node from starting.
"""


def require_absent(path: Path) -> None:
    """Raise `OperatorError` if `path` exists, even as a dangling symbolic link."""
    if os.path.lexists(path):
        raise OperatorError(f"{path} already exists and will not be overwritten")


def require_regular(path: Path) -> None:
    """Raise `OperatorError` if `path` exists and is a symbolic link or not a regular file."""
    with suppress(FileNotFoundError, NotADirectoryError):
        if not stat.S_ISREG(path.lstat().st_mode):
            raise OperatorError(f"{path} is a link or a special file, but must be a regular file")


@contextmanager
def atomic_file(path: Path, *, replace: bool) -> Iterator[IO[bytes]]:
    """Yield a new temporary file with mode 0600, then sync it and rename it to `path`.

    If the block raises, `path` is unchanged. No existing file is ever opened, so neither its mode
    nor a symbolic link in its place has any effect.

    Args:
        path: The destination, whose directory must exist.
        replace: Whether an existing file may be replaced.

    Raises:
        OperatorError: The file exists and `replace` is false, or the write fails.
    """
    if not replace:
        require_absent(path)
    try:
        fd, name = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
        temp_path = Path(name)
        try:
            with os.fdopen(fd, "wb") as stream:
                yield stream
                stream.flush()
                os.fsync(stream.fileno())
            if replace:
                temp_path.replace(path)
            else:
                _rename_without_replacing(temp_path, path)
        except BaseException:
            temp_path.unlink(missing_ok=True)
            raise
        sync_directory(path.parent)
    except OSError as error:
        raise OperatorError(f"cannot write {path}: {error.strerror}") from None


def _rename_without_replacing(source: Path, path: Path) -> None:
    try:
        path.hardlink_to(source)  # unlike a rename, this fails if the file exists
    except OSError:  # or if the file system has no hard links, as on most USB sticks
        require_absent(path)
        source.rename(path)
    else:
        source.unlink()


def make_directory(path: Path) -> None:
    """Durably create a directory and its missing parents, with mode 0700.

    Raises:
        OperatorError: A directory cannot be created.
    """
    try:
        for directory in (*reversed(path.parents), path):
            if not directory.is_dir():
                directory.mkdir(mode=0o700, exist_ok=True)
                sync_directory(directory.parent)
    except OSError as error:
        raise OperatorError(f"cannot write {path}: {error.strerror}") from None


def write_file(path: Path, data: bytes, *, replace: bool) -> None:
    """Write `data` with `atomic_file`, creating missing directories. Raises `OperatorError`."""
    make_directory(path.parent)
    with atomic_file(path, replace=replace) as stream:
        stream.write(data)


def write_atomic(path: Path, tag: str, data: bytes, *, replace: bool) -> None:
    """Write `data` and its checksum with `write_file`. The hash `tag` identifies the file type."""
    write_file(path, data + digest(tag, data), replace=replace)


def open_regular(path: Path) -> BufferedReader:
    """Open a file for reading. Raises `OSError`, also for a pipe or device, which may never end."""
    if not stat.S_ISREG(path.stat().st_mode):
        raise OSError(errno.EINVAL, "it is not a regular file")
    return path.open("rb")


def sync_directory(directory: Path) -> None:
    """Sync a directory so that created and renamed files survive a crash. Raises `OSError`."""
    fd = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def read_checksummed(path: Path, tag: str, bytes_max: int) -> bytes:
    """Read a file written by `write_atomic`, verify its checksum and return its contents.

    Raises:
        OperatorError: The file is missing, unreadable, longer than `bytes_max`, or corrupted.
    """
    try:
        with open_regular(path) as stream:
            content = stream.read(bytes_max + DIGEST_BYTES + 1)
    except OSError as error:
        raise OperatorError(f"cannot read {path}: {error.strerror}") from None
    if len(content) > bytes_max + DIGEST_BYTES:
        raise OperatorError(
            f"{path} is longer than {bytes_max} bytes, so it is not a BitCraps file"
        )
    data, checksum = content[:-DIGEST_BYTES], content[-DIGEST_BYTES:]
    if digest(tag, data) != checksum:
        raise OperatorError(f"{path} is damaged: checksum mismatch")
    return data


def lock_data_dir(data_dir: Path) -> IO[str]:
    """Lock a data directory against other nodes and lobbies, and return the lock file.

    The lock is released when the file is closed or the process exits.

    Raises:
        OperatorError: Another process holds the lock, or the lock file cannot be written.
    """
    path = data_dir / LOCK_FILE
    try:
        data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        require_regular(path)
        lock = path.open("a+", encoding="ascii")
    except OSError as error:
        raise OperatorError(f"cannot write {path}: {error.strerror}") from None
    if os.fstat(lock.fileno()).st_size > LOCK_BYTES_MAX:
        lock.close()
        raise OperatorError(f"{path} is not a lock file and will not be overwritten: rename it")
    try:
        _lock_exclusive(lock)
    except BlockingIOError:
        lock.seek(0)
        process = lock.read(LOCK_BYTES_MAX).strip() or "unknown"
        lock.close()
        raise OperatorError(
            f"another node is already running in {data_dir} (process {process})"
        ) from None
    except OSError as error:  # some network file systems do not support locks
        lock.close()
        raise OperatorError(f"cannot lock {path}: {error.strerror}") from None
    if not os.fstat(lock.fileno()).st_nlink:
        lock.close()  # the previous holder deleted the file, so this lock excludes no one
        return lock_data_dir(data_dir)
    try:
        os.ftruncate(lock.fileno(), 0)
        os.write(lock.fileno(), f"{os.getpid()}\n".encode())
    except OSError as error:
        lock.close()
        raise OperatorError(f"cannot write {path}: {error.strerror}") from None
    return lock


def _lock_exclusive(lock: IO[str]) -> None:
    """Take an exclusive lock. Raises `BlockingIOError` if another process keeps holding it."""
    # Count attempts instead of using a deadline: simulated nodes also lock, and have no clock.
    for _ in range(LOCK_RETRIES):
        with suppress(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        time.sleep(LOCK_RETRY_SECONDS)
    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)


def is_locked(data_dir: Path) -> bool:
    """Return True if a process currently holds the lock on the data directory."""
    try:
        with open_regular(data_dir / LOCK_FILE) as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:
        pass  # there is no lock file, or the file system does not support locks
    return False


@contextmanager
def status_file(path: Path) -> Iterator[Callable[[str], None]]:
    """Create a status file for other processes to read, and yield a function that updates it.

    The file is locked while the context is active, and deleted afterwards.

    Raises:
        OperatorError: The file cannot be created.
    """
    try:
        stream = path.open("w", encoding="utf-8")
    except OSError as error:
        raise OperatorError(f"cannot write {path}: {error.strerror}") from None

    def write_status(text: str) -> None:
        with suppress(OSError):  # on a full disk, readers just see no status
            stream.seek(0)
            stream.truncate()
            stream.write(text)
            stream.flush()

    with stream:
        fcntl.flock(stream, fcntl.LOCK_EX)
        try:
            yield write_status
        finally:
            path.unlink(missing_ok=True)


def read_status_file(path: Path) -> str:
    """Return the text of a status file, or "" if it is missing or its writer has exited."""
    try:
        with open_regular(path) as stream:
            try:
                fcntl.flock(stream, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return stream.read().decode(errors="replace")
    except OSError:
        pass
    return ""
