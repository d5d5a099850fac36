"""Everything that differs between Linux, macOS and Windows.

No other module of the node tests the platform. Functions raise `OSError` unless they say otherwise.
A private file or directory is accessible only to its owner and the system's administrators. It has
mode 0600 or 0700, or on Windows an access control list (DACL) that inherits no entries.
"""

import errno
import io
import os
import re
import shlex
import stat
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from typing import IO, Any, BinaryIO, Literal

if sys.platform == "win32":
    import ctypes
    import msvcrt
    from ctypes import wintypes
else:
    import fcntl
    import resource
    import signal

IS_WINDOWS = sys.platform == "win32"
IS_LINUX = sys.platform == "linux"
OWN_PROCESS_GROUP: dict[str, Any] = {"creationflags": 0x200} if IS_WINDOWS else {"process_group": 0}
"""`Popen` arguments that start a child in its own process group, which Ctrl-C does not reach.

0x200 is CREATE_NEW_PROCESS_GROUP.
"""
STOP_SIGNAL_NAMES = ("SIGINT", "SIGTERM", "SIGBREAK") if IS_WINDOWS else ("SIGINT", "SIGTERM")
"""The signals that ask a process to stop. Ctrl-Break sends SIGBREAK."""
PYTHON_COMMAND = "py" if IS_WINDOWS else "python3"
"""What a user types to start Python. On Windows, `python3` may only offer the Microsoft Store."""
OWN_COMMAND = (sys.executable, "-P", "-m", "node")
"""The command line that starts this program.

Without -P, Python would run a `node.py` in the current directory.
"""
LOCAL_DISK_DIR = Path("/var/tmp")  # noqa: S108  (see `is_own`)
"""A folder outside the home disk that survives a restart. On Windows, this is no absolute path."""
BUSY_RETRIES, BUSY_RETRY_SECONDS = 200, 0.01
"""Number of retries, and the pause before each, when Windows refuses to replace or remove a file.

Windows refuses while another program has the file open. The retries take two seconds in total,
which is enough for a reader or a virus scanner to finish with one of our small files.
"""


def create_private(path: Path) -> BinaryIO:
    """Create a private file and open it for writing. Raises `FileExistsError`, also for a link."""
    return os.fdopen(open_private(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL), "wb")


def open_private(path: Path, flags: int) -> int:
    """Open a file in binary mode, unless it is a link, and return its descriptor.

    `flags` are those of `os.open`. A new file is private from the moment that it exists.
    """
    if sys.platform == "win32":
        if is_link(path):
            code = errno.EEXIST if flags & os.O_EXCL else errno.ELOOP
            raise OSError(code, "it is a link", str(path))
        if flags & os.O_CREAT:
            try:
                with _private_attributes(inheritance="") as attributes:
                    _kernel32.CloseHandle(_open_handle(path, _CREATE_NEW, 0, attributes))
            except FileExistsError:
                if flags & os.O_EXCL:
                    raise
        try:
            return os.open(path, flags & ~(os.O_CREAT | os.O_EXCL) | os.O_BINARY)
        except BaseException:
            if flags & os.O_EXCL:  # This call has created the file, and must not leave it behind.
                remove(path)
            raise
    return os.open(path, flags | os.O_NOFOLLOW, 0o600)


def make_private_directory(path: Path) -> None:
    """Create a private directory, unless it exists. Its parent must exist."""
    if sys.platform == "win32":
        try:  # Files that SQLite creates in the directory inherit its list.
            with _private_attributes(inheritance="OICI") as attributes:
                _check(_kernel32.CreateDirectoryW(str(path), attributes), path)
        except OSError:
            if not path.is_dir():
                raise
    else:
        path.mkdir(mode=0o700, exist_ok=True)


def make_private(path: Path) -> None:
    """Make an existing file or directory private. Some file systems only pretend to.

    On Windows, this also applies to the files that inherit a directory's access control list.
    """
    if is_private(path):
        return
    if sys.platform == "win32":
        with _private_attributes(inheritance="OICI" if path.is_dir() else "") as attributes:
            _set_dacl(path, attributes)
    else:
        path.chmod(0o700 if path.is_dir() else 0o600)


def is_private(path: Path) -> bool:
    """Return True if no other user can access a file or directory."""
    if sys.platform == "win32":
        dacl = _security_text(path, _DACL_INFORMATION)
        others = set(re.findall(r"\(X?A;[^;]*;[^;]+;[^;]*;[^;]*;([^;)]+)", dacl))
        others -= {_user_sid(), *_TRUSTED_ACCOUNTS}
        return not others and "(" in dacl  # A file on FAT has no list, so everyone has access.
    return not path.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO)


def user_directory(kind: Literal["data", "cache"]) -> Path | None:
    """Return this program's usual directory, or None if the user has no home. Never raises."""
    import platformdirs

    find = platformdirs.user_data_path if kind == "data" else platformdirs.user_cache_path
    try:
        path = find("bitcraps", appauthor=False)
    except RuntimeError:
        return None
    return path if path.is_absolute() else None  # Older versions leave the "~" in the path.


def spare_parents() -> list[Path]:
    """Return the places for a data directory if the usual one fails, best first. Never raises."""
    home = Path(os.path.expanduser("~"))  # noqa: PTH111  (never raises)
    return [path for path in (home, LOCAL_DISK_DIR) if path.is_absolute()]


def is_own(path: Path) -> bool:
    """Return True if an entry in one of the `spare_parents` belongs to this user."""
    return sys.platform == "win32" or path.lstat().st_uid == os.geteuid()


def is_link(path: Path | os.DirEntry[str]) -> bool:
    """Return True for a symbolic link or a Windows junction, and False for a missing file."""
    return path.is_symlink() or path.is_junction()


def is_writable(path: Path) -> bool:
    """Return True if this process may write to a file or directory. Never raises."""
    return os.access(path, os.W_OK, effective_ids=os.access in os.supports_effective_ids)


def quote_path(path: Path | str) -> str:
    """Quote a path for a command that the user types into this system's shell."""
    if IS_WINDOWS:
        return str(path) if re.fullmatch(r"[\w.:\\-]+", str(path)) else f'"{path}"'
    return shlex.quote(str(path))


def write_at(fd: int, data: bytes, offset: int) -> None:
    """Write all of `data` at a byte offset. Afterwards the file position is unspecified."""
    while data:
        if sys.platform == "win32":
            os.lseek(fd, offset, os.SEEK_SET)
            written = os.write(fd, data)
        else:
            written = os.pwrite(fd, data, offset)
        data, offset = data[written:], offset + written


def sync(fd: int) -> None:
    """Flush an open file and its metadata to the disk, through the drive's own cache."""
    if sys.platform == "darwin":  # There, fsync does not flush the drive's cache.
        try:
            fcntl.fcntl(fd, fcntl.F_FULLFSYNC)
        except OSError as error:
            if error.errno not in {errno.ENOTSUP, errno.ENOTTY, errno.EINVAL}:
                raise
            os.fsync(fd)  # Network file systems offer nothing stronger.
    else:
        os.fsync(fd)


def sync_data(fd: int) -> None:
    """Like `sync`, but skip the file's timestamps where that is faster."""
    if sys.platform == "linux":
        os.fdatasync(fd)
    else:
        sync(fd)


def sync_directory(directory: Path) -> None:
    """Sync a directory so that created, renamed and removed files survive a crash."""
    if sys.platform == "win32":
        try:
            handle = _open_handle(directory, _OPEN_EXISTING, _BACKUP_SEMANTICS, None)
            try:
                _check(_kernel32.FlushFileBuffers(handle), directory)
            finally:
                _kernel32.CloseHandle(handle)
        except OSError as error:  # Not every file system, and not every user, can do this.
            if error.winerror not in _CANNOT_FLUSH_ERRORS:
                raise
    else:
        fd = os.open(directory, os.O_RDONLY)
        try:
            sync(fd)
        finally:
            os.close(fd)


def replace(source: Path, target: Path) -> None:
    """Atomically rename `source` to `target`.

    On Windows, retry for about two seconds while another program has either file open.
    """
    _retry_while_busy(partial(source.replace, target))


def remove(path: Path) -> None:
    """Remove a file if it exists, waiting for other programs to close it."""
    _retry_while_busy(partial(path.unlink, missing_ok=True))


def _retry_while_busy(operation: Callable[[], object]) -> None:
    for _ in range(BUSY_RETRIES if IS_WINDOWS else 0):
        with suppress(PermissionError):
            operation()
            return
        time.sleep(BUSY_RETRY_SECONDS)
    operation()


def remove_locked(stream: IO[bytes], path: Path) -> None:
    """Close and remove a lock file that this process holds.

    The file is never removed after another process has acquired the lock.
    """
    if IS_WINDOWS:  # An open file cannot be removed, which also protects the next holder's file.
        stream.close()
        with suppress(PermissionError):
            remove(path)
    else:
        with stream:
            remove(path)


@contextmanager
def limit_memory(extra_bytes: int) -> Iterator[None]:
    """Make allocations raise `MemoryError` once the process has grown by `extra_bytes`.

    Use it to analyze a file that someone else may have made: decoded data can be a hundred times
    larger than its file. Each child process inherits the same limit. A lower limit that the user
    has set stays in effect. There is no such limit on macOS, or on Linux without /proc.
    """
    if sys.platform == "linux" and (sizes := Path("/proc/self/statm")).exists():
        soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
        data_pages = int(sizes.read_bytes().split()[5])
        limit = data_pages * resource.getpagesize() + extra_bytes
        if soft == resource.RLIM_INFINITY or limit < soft:
            resource.setrlimit(resource.RLIMIT_DATA, (limit, hard))
        try:
            yield
        finally:
            resource.setrlimit(resource.RLIMIT_DATA, (soft, hard))
    elif sys.platform == "win32":
        import psutil

        _limit_job_memory(psutil.Process().memory_info().vms + extra_bytes)
        try:
            yield
        finally:
            _limit_job_memory(0)
    else:
        yield


def raise_open_files_limit(wanted: int) -> int:
    """Try to let this process open `wanted` files, and return how many of them it may open."""
    if sys.platform != "win32":  # Windows does not limit sockets.
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if hard != resource.RLIM_INFINITY:
            wanted = min(wanted, hard)
        if soft != resource.RLIM_INFINITY and soft < wanted:
            try:
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            except OSError, ValueError:  # macOS has a further limit.
                return max(soft, raise_open_files_limit(wanted * 3 // 4))
    return wanted


class LogStream(io.TextIOBase):
    """The base of a stream that replaces standard error, and logs what is printed."""


def is_stderr_a_log() -> bool:
    """Return True if standard error is a log, which must get no secrets."""
    return isinstance(sys.stderr, LogStream)


def is_terminal(stream: IO[Any]) -> bool:
    """Return True if a standard stream is a terminal.

    `isatty` alone is not enough on Windows, where it is also true for the NUL device.
    """
    if sys.platform == "win32":
        if stream.isatty():
            handle = wintypes.HANDLE(msvcrt.get_osfhandle(stream.fileno()))
            return bool(_kernel32.GetConsoleMode(handle, ctypes.byref(wintypes.DWORD())))
        return False
    return stream.isatty()


def enable_escape_sequences() -> None:
    """Make a Windows console on standard output interpret VT100 sequences, as terminals do."""
    if sys.platform == "win32":
        handle, mode = wintypes.HANDLE(msvcrt.get_osfhandle(sys.stdout.fileno())), wintypes.DWORD()
        if _kernel32.GetConsoleMode(handle, ctypes.byref(mode)):
            _kernel32.SetConsoleMode(handle, mode.value | _PROCESSED_OUTPUT | _VIRTUAL_TERMINAL)


@contextmanager
def on_sighup(stop: Callable[[], None]) -> Iterator[None]:
    """Call `stop` from a signal handler if the terminal closes, except on Windows or under nohup.

    Later output to the terminal is discarded, because it would fail. Later SIGHUPs are ignored,
    because both the shell and the kernel send one.
    """
    with ExitStack() as cleanup:
        if sys.platform != "win32" and signal.getsignal(signal.SIGHUP) == signal.SIG_DFL:
            terminals = [fd for fd in (1, 2) if os.isatty(fd)]

            def handle_sighup(*_: object) -> None:
                signal.signal(signal.SIGHUP, signal.SIG_IGN)
                cleanup.pop_all()
                for fd in terminals:
                    os.dup2(os.open(os.devnull, os.O_WRONLY), fd)
                stop()

            cleanup.callback(signal.signal, signal.SIGHUP, signal.SIG_DFL)
            signal.signal(signal.SIGHUP, handle_sighup)
        yield


def raise_sighup() -> None:
    """Send this process the signal of a closed terminal, except on Windows, which has none."""
    if sys.platform != "win32":
        signal.raise_signal(signal.SIGHUP)


def is_background_job() -> bool:
    """Return True if standard input is this process's terminal, and another job is using it."""
    if sys.platform != "win32":
        with suppress(OSError):  # It is another terminal, or it has closed.
            return os.tcgetpgrp(sys.stdin.fileno()) not in {0, os.getpgrp()}
    return False


def suspend_job() -> None:
    """Suspend the process group as Ctrl-Z does, except on Windows, which has no job control.

    Call this in the main thread. Any other thread may run on for a moment before it is suspended.
    """
    if sys.platform != "win32":
        os.killpg(0, signal.SIGTSTP)


def use_utf8_streams() -> None:
    """Make the standard streams carry the same bytes on every system: UTF-8, with LF as newline.

    On Windows, pipes and files would otherwise get the local code page and CR LF. Elsewhere, the
    locale can choose another encoding. A character that the output cannot encode is escaped.
    A stream that the parent process has closed is replaced with the null device.
    """
    for name, mode in ("stdin", "r"), ("stdout", "w"), ("stderr", "w"):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode, encoding="utf-8"))  # noqa: SIM115, PTH123  (open until exit)
    if IS_WINDOWS:
        for stream, newline in ((sys.stdin, None), (sys.stdout, "\n"), (sys.stderr, "\n")):
            if isinstance(stream, io.TextIOWrapper) and not is_terminal(stream):
                stream.reconfigure(encoding="utf-8", errors=stream.errors, newline=newline)
    output = sys.stdout
    if isinstance(output, io.TextIOWrapper):
        can_print_any_path = (output.encoding, output.errors) == ("utf-8", "surrogateescape")
        if not can_print_any_path:
            output.reconfigure(errors="backslashreplace")


def is_broken_pipe(error: OSError) -> bool:
    """Return True if `error` is how a write fails after the reader has closed the pipe."""
    is_invalid_write = error.errno == errno.EINVAL and error.filename is None
    return isinstance(error, BrokenPipeError) or (IS_WINDOWS and is_invalid_write)


def has_desktop() -> bool:
    """Return True if this process can open a window."""
    if sys.platform in {"win32", "darwin"}:
        return True
    return bool(os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY"))


def fork_with_pipe() -> tuple[bool, int]:
    """Fork with a pipe from parent to child. Return (is the child, this process's pipe end).

    The parent's writes do not block. Raises `OSError` on Windows, which cannot fork.
    """
    if sys.platform == "win32":
        raise OSError(errno.ENOSYS, "Windows cannot fork a process")
    else:  # noqa: RET506  (mypy skips only a branch)
        read_end, write_end = os.pipe()
        os.set_blocking(write_end, False)
        is_child = not os.fork()
        os.close(write_end if is_child else read_end)
        return is_child, read_end if is_child else write_end


if sys.platform == "win32":
    _kernel32 = ctypes.WinDLL("kernel32", use_last_error=True)
    _advapi32 = ctypes.WinDLL("advapi32", use_last_error=True)
    _kernel32.CreateFileW.restype = _kernel32.CreateJobObjectW.restype = wintypes.HANDLE
    _THIS_PROCESS, _INVALID_HANDLE = wintypes.HANDLE(-1), wintypes.HANDLE(-1).value
    _GENERIC_WRITE, _SHARE_ALL, _BACKUP_SEMANTICS = 0x4000_0000, 7, 0x0200_0000
    _CREATE_NEW, _OPEN_EXISTING = 1, 3
    _DACL_INFORMATION, _SDDL_REVISION = 4, 1
    _PROTECTED_DACL, _FILE_OBJECT = 0x8000_0000, 1
    _PROCESSED_OUTPUT, _VIRTUAL_TERMINAL = 1, 4
    _TOKEN_QUERY, _TOKEN_USER = 8, 1
    _JOB_EXTENDED_LIMITS, _JOB_LIMIT_PROCESS_MEMORY = 9, 0x100
    _SECURITY_BYTES_MAX = 1 << 17
    _CANNOT_FLUSH_ERRORS = {1, 5, 32, 50, 87}
    """The Windows error codes with which a directory refuses to be synced. They are ignored.

    They mean invalid function, access denied, sharing violation, not supported and invalid
    parameter.
    """
    _TRUSTED_ACCOUNTS = ("SY", "BA", "LA", "OW", "CO", "S-1-3-4")
    """The system, the administrators and the file's owner, in the notation of SDDL."""

    class _SecurityAttributes(ctypes.Structure):
        _fields_ = (
            ("size", wintypes.DWORD),
            ("descriptor", wintypes.LPVOID),
            ("is_inherited", wintypes.BOOL),
        )

    class _JobLimits(ctypes.Structure):
        """JOBOBJECT_EXTENDED_LIMIT_INFORMATION."""

        _fields_ = (
            ("times", ctypes.c_int64 * 2),
            ("flags", wintypes.DWORD),
            ("working_set_processes_affinity", ctypes.c_size_t * 4),
            ("priorities", wintypes.DWORD * 2),
            ("io_counters", ctypes.c_uint64 * 6),
            ("process_bytes_max", ctypes.c_size_t),
            ("job_bytes_and_peaks", ctypes.c_size_t * 3),
        )

    def _check(is_success: object, path: Path | None = None) -> None:
        if not is_success:
            code = ctypes.get_last_error()
            raise OSError(0, ctypes.FormatError(code).rstrip(". "), path and str(path), code)

    def _open_handle(path: Path, mode: int, flags: int, attributes: object) -> wintypes.HANDLE:
        handle = _kernel32.CreateFileW(
            str(path), _GENERIC_WRITE, _SHARE_ALL, attributes, mode, flags, None
        )
        _check(handle != _INVALID_HANDLE, path)
        return wintypes.HANDLE(handle)

    def _returned_text(function: Callable[..., Any], *before: object, after: int = 0) -> str:
        """Call a Windows function that allocates a string, and return that string.

        The arguments are `before`, then the output pointer, then `after` null arguments.
        """
        text = wintypes.LPWSTR()
        _check(function(*before, ctypes.byref(text), *[None] * after))
        value = text.value or ""
        _kernel32.LocalFree(text)
        return value

    @cache
    def _user_sid() -> str:
        token, size = wintypes.HANDLE(), wintypes.DWORD()
        user = (wintypes.LPVOID * 32)()  # a pointer to the SID, followed by the SID
        _check(_advapi32.OpenProcessToken(_THIS_PROCESS, _TOKEN_QUERY, ctypes.byref(token)))
        try:
            _check(
                _advapi32.GetTokenInformation(
                    token, _TOKEN_USER, user, ctypes.sizeof(user), ctypes.byref(size)
                )
            )
        finally:
            _kernel32.CloseHandle(token)
        return _returned_text(_advapi32.ConvertSidToStringSidW, wintypes.LPVOID(user[0]))

    @contextmanager
    def _private_attributes(inheritance: str) -> Iterator[Any]:
        descriptor = wintypes.LPVOID()
        text = f"D:P(A;{inheritance};FA;;;{_user_sid()})(A;{inheritance};FA;;;SY)"
        _check(
            _advapi32.ConvertStringSecurityDescriptorToSecurityDescriptorW(
                text, _SDDL_REVISION, ctypes.byref(descriptor), None
            )
        )
        try:
            size = ctypes.sizeof(_SecurityAttributes)
            yield ctypes.pointer(_SecurityAttributes(size, descriptor))
        finally:
            _kernel32.LocalFree(descriptor)

    def _set_dacl(path: Path, attributes: Any) -> None:  # noqa: ANN401  (a ctypes pointer)
        descriptor = wintypes.LPVOID(attributes.contents.descriptor)
        dacl, unused = wintypes.LPVOID(), ctypes.byref(wintypes.BOOL())
        _check(_advapi32.GetSecurityDescriptorDacl(descriptor, unused, ctypes.byref(dacl), unused))
        parts = wintypes.DWORD(_DACL_INFORMATION | _PROTECTED_DACL)
        code = _advapi32.SetNamedSecurityInfoW(
            str(path), _FILE_OBJECT, parts, None, None, dacl, None
        )
        ctypes.set_last_error(code)
        _check(not code, path)
        # Under Wine, the path still has its parent's entries. This call inherits none.
        _check(_advapi32.SetFileSecurityW(str(path), _DACL_INFORMATION, descriptor), path)

    def _security_text(path: Path, part: int) -> str:
        """Return a part of a file's security descriptor in the notation of SDDL."""
        buffer, size = ctypes.create_string_buffer(_SECURITY_BYTES_MAX), wintypes.DWORD()
        _check(
            _advapi32.GetFileSecurityW(str(path), part, buffer, len(buffer), ctypes.byref(size)),
            path,
        )
        convert = _advapi32.ConvertSecurityDescriptorToStringSecurityDescriptorW
        return _returned_text(convert, buffer, _SDDL_REVISION, part, after=1)

    @cache
    def _memory_job() -> wintypes.HANDLE:
        job = wintypes.HANDLE(_kernel32.CreateJobObjectW(None, None))
        _check(job.value and _kernel32.AssignProcessToJobObject(job, _THIS_PROCESS))
        return job

    def _limit_job_memory(limit_bytes: int) -> None:
        """Limit the committed memory of this process and of each child. 0 means no limit."""
        flags = _JOB_LIMIT_PROCESS_MEMORY if limit_bytes else 0
        limits = _JobLimits(flags=flags, process_bytes_max=limit_bytes)
        _check(
            _kernel32.SetInformationJobObject(
                _memory_job(), _JOB_EXTENDED_LIMITS, ctypes.byref(limits), ctypes.sizeof(limits)
            )
        )
