"""Runs before the program, and keeps it working if its files are moved or deleted.

PyInstaller opens the standalone file by its path for each import, and the app starts its bots by
that path. Both use a copy among the unpacked files instead, which PyInstaller deletes at exit.
The copy stays open, so that whatever a cleaner of temporary files deletes can be unpacked again.
PyInstaller has no public interface for any of this, so `make test-dist` tries both cases.
"""

import ctypes
import mmap
import os
import struct
import sys
import threading
import time
import zlib
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pyimod02_importers

from node import system
from node.errors import OperatorError, trying_to

FOLDER = Path(sys.prefix)
COPY = FOLDER / "running" / Path(sys.executable).name
CHECK_SECONDS = 0.1
"""The least time between two checks, so that a series of imports does not cause one each.

The use of a file fails if it was deleted since the last check.
"""
MAGIC = b"MEI\x0c\x0b\x0a\x0b\x0e"
TRAILER = struct.Struct("!8xIII68x")
"""Ends PyInstaller's archive (CArchive): its size, and the offset and size of its index."""
ENTRY = struct.Struct("!III4x?c")
"""Precedes a name in the index: the entry's size, the data's offset and size, compression, kind."""
BINARY, DATA, LINK = b"b", b"x", b"n"


class Member(NamedTuple):
    """A file to unpack, and its place in the standalone file."""

    path: Path
    span: slice
    is_compressed: bool = False
    kind: bytes = BINARY


class UnpackedFiles:
    """Unpacks deleted files again before they are used."""

    def __init__(self) -> None:
        """Open the standalone file, and switch to the copy if there is room for it."""
        self._archive = map_file(Path(sys.executable))
        self._members = list(read_index(self._archive))
        self._lock, self._is_restoring, self._check_at = threading.RLock(), False, 0.0
        with suppress(OSError):
            self._unpack(copy := Member(COPY, slice(None)))
            self._archive = map_file(COPY)
            self._members.append(copy)
            switch_to_copy()

    def audit(self, event: str, arguments: tuple[object, ...]) -> None:
        """Handle an audit event (PEP 578). Raises `OperatorError` if files stay missing."""
        is_read = event in {"open", "os.listdir"} and FOLDER.name in str(arguments[0])
        if is_read or event in {"import", "subprocess.Popen"}:
            with self._lock:
                if not self._is_restoring and time.monotonic() >= self._check_at:
                    try:
                        self._is_restoring = True  # Restoring causes events too.
                        self._restore()
                    finally:
                        self._is_restoring = False

    def _restore(self) -> None:
        with trying_to(f"restore the program's deleted files in {FOLDER}"):
            system.make_private_directory(FOLDER)
            if not system.is_own(FOLDER):
                raise OperatorError(f"another user has replaced {FOLDER}; start BitCraps again")
            for member in self._members:
                self._unpack(member)
        self._check_at = time.monotonic() + CHECK_SECONDS

    def _unpack(self, member: Member) -> None:
        """Write a file if it is missing. This is atomic, because the bots share the folder."""
        if os.access(member.path, os.F_OK):  # On Windows, `stat` may open the file, which is slow.
            return
        data = self._archive[member.span]
        if member.is_compressed:
            data = zlib.decompress(data)
        member.path.parent.mkdir(parents=True, exist_ok=True)
        unfinished = FOLDER / f"unfinished-{os.getpid()}"
        try:
            if member.kind == LINK:
                unfinished.symlink_to(data.rstrip(b"\0").decode())
            else:
                unfinished.write_bytes(data)
                unfinished.chmod(0o700)
            system.replace(unfinished, member.path)
        finally:
            system.remove(unfinished)


def map_file(path: Path) -> mmap.mmap:
    """Return a file's contents, which stay readable after it is deleted."""
    with path.open("rb") as file:
        return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)


def read_index(archive: mmap.mmap) -> Iterator[Member]:
    """Yield the files that PyInstaller unpacks at the start."""
    trailer_at = archive.rfind(MAGIC)
    archive_size, index_offset, index_size = TRAILER.unpack_from(archive, trailer_at)
    start = trailer_at + TRAILER.size - archive_size
    position = start + index_offset
    while position < start + index_offset + index_size:
        entry_size, offset, size, is_compressed, kind = ENTRY.unpack_from(archive, position)
        name = archive[position + ENTRY.size : position + entry_size].rstrip(b"\0").decode()
        if kind in {BINARY, DATA, LINK}:
            span = slice(start + offset, start + offset + size)
            yield Member(FOLDER / name, span, is_compressed, kind)
        position += entry_size


def switch_to_copy() -> None:
    """Import modules and start child processes from the copy."""
    pyimod02_importers.pyz_archive._filename = str(COPY)  # noqa: SLF001
    # With raised privileges, PyInstaller starts only children from the same path as their parent.
    if not (hasattr(ctypes, "windll") and ctypes.windll.shell32.IsUserAnAdmin()):
        # The variable lets the children share the unpacked files.
        sys.executable = os.environ["_PYI_ARCHIVE_FILE"] = str(COPY.resolve())
        system.OWN_COMMAND = (sys.executable, *system.OWN_COMMAND[1:])


with suppress(OSError):  # A few file systems cannot map a file.
    # Python looks up an attribute of the hook at each event, which is slow for a bound method.
    sys.addaudithook(partial(UnpackedFiles.audit, UnpackedFiles()))
