"""Atomic file writes, the data directory lock, and status files.

Small files are written with a checksum to a temporary file, which is synced and then renamed.
"""

import errno
import os
import re
import secrets
import stat
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from io import BufferedReader
from pathlib import Path
from typing import IO

from filelock import lock_descriptor, unlock_descriptor

from consensus.encoding import DIGEST_BYTES, DecodeError, convert_as, decode_as, digest
from node import system
from node.errors import DirectoryInUseError, DiskError, FolderError, OperatorError, trying_to
from transport.forking import keep_from_forks

_NO_SUCH_PATH = errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENAMETOOLONG, errno.EINVAL
"""The errors that show that a path names nothing. Windows reports an invalid name as EINVAL."""
_SYSTEM_FILE = re.compile(
    r"""\._.* | \.DS_Store | __MACOSX | \.AppleDouble | \.localized | Icon\r | \.fseventsd
      | \.Spotlight-V100 | \.TemporaryItems | \.Trash(es|-\d+)? | \.directory | @eaDir
      | (eh)?Thumbs\.db | desktop\.ini | \$RECYCLE\.BIN | System\ Volume\ Information
      | .*:Zone\.Identifier""",
    re.VERBOSE | re.IGNORECASE | re.DOTALL,
)
LOCK_FILE = "store.lock"
LOCK_BYTES_MAX = 20
"""The maximum size of a lock file, which holds only a process id.

A larger file with the same name is taken to be one of the user's, and is not overwritten.
"""
LOCK_RETRIES, LOCK_RETRY_SECONDS = 100, 0.002
"""Retries for taking the lock. A process that checks whether a node is running holds the lock
briefly, and that must not prevent a node from starting.
"""
PROBE_BYTES = 4096
"""The size of the file that tests a disk. A full disk may still have room for less than a block."""
STATUS_BYTES_MAX = 1 << 16
PROBE_RETRIES = 10
"""How often a process retries a lock when it only checks whether another process holds it.

The check itself takes the lock briefly. Without retries, two processes that check at the same time
could mistake each other for the holder.
"""
_TEMP_ID_BYTES = 4
_LOCKED_BYTE = b" "
"""Filler for the first byte of a locked file. On Windows, the lock keeps other processes from
reading that byte, so the content starts after it.
"""


def require_absent(path: Path) -> None:
    """Raise `OperatorError` if `path` exists, even as a dangling symbolic link."""
    if exists(path, follow_symlinks=False, skips_closed=True):
        raise OperatorError(f"{path} already exists and will not be overwritten")


def require_regular(path: Path) -> None:
    """Raise `OperatorError` if `path` exists and is a symbolic link or not a regular file."""
    with suppress(FileNotFoundError, NotADirectoryError):
        if not stat.S_ISREG(path.lstat().st_mode):
            raise OperatorError(f"{path} is a link or a special file, but must be a regular file")


@contextmanager
def atomic_file(path: Path, *, replace: bool) -> Iterator[IO[bytes]]:
    """Yield a new private temporary file, then sync it and rename it to `path`.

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
    with trying_to(f"write {path}"):
        temp_path = path.with_name(f".{path.name}.{secrets.token_hex(_TEMP_ID_BYTES)}")
        stream = system.create_private(temp_path)
        try:
            with stream:
                yield stream
                stream.flush()
                system.sync(stream.fileno())
            if replace:
                system.replace(temp_path, path)
            else:
                _rename_without_replacing(temp_path, path)
        except BaseException:
            system.remove(temp_path)
            raise
        system.sync_directory(path.parent)


def remove_unfinished_files(directory: Path) -> None:
    """Delete the temporary files that `atomic_file` has left in `directory` when it was killed.

    Nothing may be writing there. Raises `OperatorError`.
    """
    with trying_to(f"delete temporary files in {directory}"):
        for path in directory.glob(".*." + "[0-9a-f]" * 2 * _TEMP_ID_BYTES):
            system.remove(path)


def _rename_without_replacing(source: Path, path: Path) -> None:
    try:
        path.hardlink_to(source)  # unlike a rename, this fails if the file exists
    except OSError:  # or if the file system has no hard links, as on most USB sticks
        require_absent(path)
        system.replace(source, path)
    else:
        system.remove(source)


def make_directory(path: Path) -> None:
    """Durably create a private directory and its missing parents.

    Raises:
        OperatorError: A directory cannot be created.
    """
    try:
        for directory in (*reversed(path.parents), path):
            if not directory.is_dir():
                system.make_private_directory(directory)
                system.sync_directory(directory.parent)
    except FileExistsError:
        raise OperatorError(f"cannot write {path}: {os.strerror(errno.ENOTDIR)}") from None
    except OSError as error:
        raise OperatorError(f"cannot write {path}: {error.strerror}") from None


def make_private(path: Path) -> None:
    """Make a file or directory accessible only to this user. Raises `OperatorError`."""
    with trying_to(f"make {path} private"):
        system.make_private(path)
        _require_private(path)


def _require_private(path: Path) -> None:
    if not system.is_private(path):
        problem = "cannot keep keys private, because it ignores file permissions"
        raise FolderError(path.parent, f"the disk of {path.parent} {problem}")


def require_usable_disk(directory: Path) -> None:
    """Create a directory, and raise `OperatorError` unless it can hold a private, locked file."""
    make_directory(directory)
    path = directory / f".probe.{secrets.token_hex(4)}"
    with trying_to(f"write to {directory}"), ExitStack() as cleanup:
        cleanup.callback(system.remove, path)
        with system.create_private(path) as probe:
            _require_private(path)
            with trying_to(f"lock files in {directory}"):
                _is_held(probe)
            probe.write(bytes(PROBE_BYTES))


def exists(path: Path, *, follow_symlinks: bool = True, skips_closed: bool = False) -> bool:
    """Return True if there is a file or directory at `path`, or raise `OperatorError` if unknown.

    `Path.exists` returns False after any error. A caller would then replace a file that it merely
    could not reach, or ignore a restriction that the file records.

    Args:
        path: The path to look at.
        follow_symlinks: Otherwise a dangling symbolic link exists too.
        skips_closed: Take a directory that is closed to this user for an empty one.
    """
    with _reading(path):
        try:
            path.stat(follow_symlinks=follow_symlinks)
        except OSError as error:
            if error.errno in _NO_SUCH_PATH or (
                skips_closed and isinstance(error, PermissionError)
            ):
                return False
            raise
        except ValueError:  # The name has a character that no file name can have.
            return False
    return True


@contextmanager
def _reading(path: Path) -> Iterator[None]:
    """Like `trying_to`, but raise `DiskError` unless the file is missing or closed to this user."""
    try:
        yield
    except OSError as error:
        is_out_of_reach = error.errno in _NO_SUCH_PATH or isinstance(error, PermissionError)
        kind = OperatorError if is_out_of_reach else DiskError
        raise kind(f"cannot read {path}: {error.strerror}") from None


def is_system_file(name: str) -> bool:
    """Return True for a name that a system or file manager adds to a folder, drive or archive."""
    return _SYSTEM_FILE.fullmatch(name) is not None


def list_directory(path: Path) -> list[Path]:
    """Return the sorted contents of a directory, or none if it is missing or closed to this user.

    System files are left out. Raises `OperatorError` after any other error. `Path.glob` would find
    nothing instead.
    """
    return [path / entry.name for entry in list_entries(path)]


def list_entries(path: Path) -> list[os.DirEntry[str]]:
    """Like `list_directory`, but each entry knows its file type without a further system call."""
    with _reading(path), suppress(PermissionError, NotADirectoryError):
        if exists(path, skips_closed=True):
            with os.scandir(path) as entries:
                contents = (each for each in entries if not is_system_file(each.name))
                return sorted(contents, key=lambda each: each.name)
    return []


def set_aside(path: Path) -> None:
    """Durably rename a file to `NAME.old-RANDOM`, if it exists. Raises `OSError`."""
    with suppress(FileNotFoundError):
        system.replace(path, path.with_name(f"{path.name}.old-{secrets.token_hex(4)}"))
        system.sync_directory(path.parent)


def write_file(path: Path, data: bytes, *, replace: bool) -> None:
    """Write `data` with `atomic_file`, creating missing directories. Raises `OperatorError`."""
    make_directory(path.parent)
    with atomic_file(path, replace=replace) as stream:
        stream.write(data)


def write_atomic(path: Path, tag: str, data: bytes, *, replace: bool) -> None:
    """Write `data` and its checksum with `write_file`. The hash `tag` identifies the file type."""
    write_file(path, data + digest(tag, data), replace=replace)


def open_regular(path: Path) -> BufferedReader:
    """Open a regular file for reading. Raises `OSError` if that fails.

    A pipe or a device is refused with the same error, because reading it might never end.
    """
    if not stat.S_ISREG(path.stat().st_mode):
        raise OSError(errno.EINVAL, "it is not a regular file")
    return path.open("rb")


def read_if_present(path: Path, bytes_max: int) -> bytes | None:
    """Return up to the first `bytes_max` bytes of a regular file, or None if it is missing.

    Raises `OperatorError` if the file cannot be read.
    """
    with _reading(path), suppress(FileNotFoundError), open_regular(path) as stream:
        return stream.read(bytes_max)
    return None


def read_checksummed(path: Path, tag: str, bytes_max: int, *, remedy: str = "") -> bytes:
    """Read a file written by `write_atomic`, verify its checksum and return its contents.

    `remedy` tells the player what to do if the file is damaged.

    Raises:
        DiskError: The system has failed to read the file.
        OperatorError: The file is missing, unreadable, longer than `bytes_max`, or corrupted.
    """
    with _reading(path), open_regular(path) as stream:
        content = stream.read(bytes_max + DIGEST_BYTES + 1)
    if len(content) > bytes_max + DIGEST_BYTES:
        raise OperatorError(
            f"{path} is longer than {bytes_max} bytes, so it is not a BitCraps file"
        )
    data, checksum = content[:-DIGEST_BYTES], content[-DIGEST_BYTES:]
    if digest(tag, data) != checksum:
        raise OperatorError(f"{path} is damaged: {remedy or 'checksum mismatch'}")
    return data


def read_record[T](path: Path, tag: str, bytes_max: int, schema: type[T], *, remedy: str = "") -> T:
    """Read a record that this or an older version has written with `write_atomic`.

    Fields that were appended to a record since then get their defaults, at any depth.

    Raises:
        OperatorError: As for `read_checksummed`, or the file holds no such record.
    """
    data = read_checksummed(path, tag, bytes_max, remedy=remedy)
    try:
        return convert_as(decode_as(data, tuple, is_trusted=True), schema)
    except DecodeError:
        raise OperatorError(f"{path} has the format of another version of BitCraps") from None


def read_choices[T](path: Path, tag: str, bytes_max: int, schema: type[T], remedy: str) -> T | None:
    """Like `read_record`, for a file of the player's choices. Return None only if it is missing.

    An error advises the player to delete the file and then to do `remedy`.
    """
    try:
        with _reading(path):
            if not exists(path, follow_symlinks=False):
                return None
        return read_record(path, tag, bytes_max, schema, remedy="its contents have changed")
    except DiskError as error:
        raise DiskError(f"{error}. Check the disk, and try again") from None
    except OperatorError as error:
        raise OperatorError(f"{error}. Delete that file, then {remedy}") from None


def lock_data_dir(data_dir: Path, *, writes_pid: bool = True) -> IO[bytes]:
    """Lock a data directory against other nodes and lobbies, and return the lock file.

    The lock is released when the file is closed or the process exits. Without `writes_pid`, taking
    it needs no disk space.

    Raises:
        DirectoryInUseError: Another process holds the lock.
        OperatorError: The lock file cannot be written.
    """
    path = data_dir / LOCK_FILE
    make_directory(data_dir)
    with trying_to(f"write {path}"), ExitStack() as on_failure:
        require_regular(path)
        lock = on_failure.enter_context(_open_lockable(path))
        if os.fstat(lock.fileno()).st_size > LOCK_BYTES_MAX:
            raise OperatorError(f"{path} is not a lock file and will not be overwritten: rename it")
        with trying_to(f"lock {path}"):  # some network file systems do not support locks
            is_acquired = _try_lock(lock, LOCK_RETRIES)
        if not is_acquired:
            process = _read_locked(lock).strip() or "unknown"
            raise DirectoryInUseError(
                f"another node is already running in {data_dir} (process {process}): use it or "
                "stop it; the app is a node even while it shows Home"
            )
        if os.fstat(lock.fileno()).st_nlink:
            if writes_pid:
                _write_locked(lock, f"{os.getpid()}\n")
            on_failure.pop_all()
            return lock
    # The previous holder deleted the file, so that lock excluded no one.
    return lock_data_dir(data_dir, writes_pid=writes_pid)


def _open_lockable(path: Path) -> IO[bytes]:
    descriptor = system.open_private(path, os.O_RDWR | os.O_CREAT)
    return keep_from_forks(os.fdopen(descriptor, "r+b", buffering=0))


def _try_lock(stream: IO[bytes], retries: int) -> bool:
    """Take an exclusive lock, or return False if another process keeps holding it."""
    # Count attempts instead of using a deadline: simulated nodes also lock, and have no clock.
    for _ in range(retries):
        if lock_descriptor(stream.fileno(), blocking=False):
            return True
        time.sleep(LOCK_RETRY_SECONDS)
    return lock_descriptor(stream.fileno(), blocking=False)


def _write_locked(stream: IO[bytes], text: str) -> None:
    stream.truncate(0)
    stream.seek(0)
    stream.write(_LOCKED_BYTE + text.encode())


def _read_locked(stream: IO[bytes]) -> str:
    stream.seek(len(_LOCKED_BYTE))
    return stream.read(STATUS_BYTES_MAX).decode(errors="replace")


def _is_held(stream: IO[bytes]) -> bool:
    if not _try_lock(stream, PROBE_RETRIES):
        return True
    unlock_descriptor(stream.fileno())
    return False


def is_locked(data_dir: Path) -> bool:
    """Return True if a process currently holds the lock on the data directory."""
    try:
        with open_regular(data_dir / LOCK_FILE) as lock:
            return _is_held(lock)
    except OSError:  # there is no lock file, or the file system does not support locks
        return False


@contextmanager
def status_file(path: Path) -> Iterator[Callable[[str], None]]:
    """Create a status file for other processes to read, and yield a function that updates it.

    The file is locked while the context is active, and deleted afterwards.

    Raises:
        OperatorError: The file cannot be created.
    """
    with trying_to(f"write {path}"):
        stream = _open_lockable(path)

    def write_status(text: str) -> None:
        with suppress(OSError):  # on a full disk, readers just see no text
            _write_locked(stream, text)

    try:
        write_status("")  # a killed process may have left its status
        lock_descriptor(stream.fileno())
        yield write_status
    finally:
        system.remove_locked(stream, path)


def read_status_file(path: Path) -> str:
    """Return the text of a status file, or "" if it is missing or its writer has exited."""
    try:
        with open_regular(path) as stream:
            return _read_locked(stream) if _is_held(stream) else ""
    except OSError:
        return ""
