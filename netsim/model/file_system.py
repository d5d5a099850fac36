"""The disk of a computer in the node tier: real files, and what a power cut leaves of them.

As in POSIX, a file's content is durable once the file is synced, and its name once its directory is
synced. The model sees only the syncs, so it does not matter how the node writes.
"""

import os
import random
import re
import shutil
import sqlite3
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import lru_cache
from operator import attrgetter
from pathlib import Path
from typing import Any, Literal, TypeAlias, override
from unittest.mock import patch

from node import system
from node.recording.log_setup import LOG_FILE
from node.storage.wal import SECTOR_BYTES

PATHS_MAX = 4_096
"""Limit on the cached `Path` objects. Creating, sorting and hashing new ones for every look at a
disk would take a tenth of a run (`bench.simulator`).
"""
_LOCKED_FILES = (".lock", "-shm", "lobby.txt")
"""Files that mean nothing once their process has ended, and that Windows does not let us read."""
_SQLITE_LOG = "-wal"
_UNLISTED = (*_LOCKED_FILES, _SQLITE_LOG, LOG_FILE)
_NORMAL, _FULL = 1, 2
"""Values of SQLite's `synchronous`. The first syncs at checkpoints, the second at each commit."""
_SETS_SYNCHRONOUS = re.compile(r"synchronous\s*[=(]", re.IGNORECASE)


@dataclass(slots=True, eq=False)
class _File:
    """A file, under any name or none.

    Attributes:
        label: The first name under which it was seen, which seeds its fate.
        link: A hard link. It keeps the inode, by which a node tells its files from copies.
        synced: The durable content, or None while SQLite syncs each change.
        synced_log: For a database with unsynced commits, the durable content of its log.
    """

    label: str
    link: Path
    synced: bytes | None = b""
    synced_log: bytes = b""


_Entry: TypeAlias = _File | Literal["directory"]


class FileSystem:
    """Tracks what is durable in one directory tree, for the tasks whose `FILE_SYSTEM` it is."""

    def __init__(self, root: Path, label: str, on_sync: Callable[[], None]) -> None:
        """Model the tree at `root`, whose disk must have hard links.

        `label` seeds the losses. `on_sync` is called wherever a power cut can interrupt the
        program: before each sync, and after each commit of SQLite.
        """
        self.on_sync = on_sync
        self._root, self._rng = root, random.Random(label)
        self._links = root.with_name(f"{root.name}.links")
        self._files: dict[int, _File] = {}  # by inode
        self._synced_names: dict[Path, dict[Path, _Entry]] = {}  # by directory
        self._remains: tuple[dict[Path, _Entry], dict[Path, bytes]] | None = None

    @contextmanager
    def mounted(self) -> Iterator[None]:
        """Start with everything durable. On exit, go back to what `cut_power` has left, if called.

        The program must have closed its files by then.
        """
        self._files, self._synced_names, self._remains = {}, {}, None
        self._links.mkdir()
        try:
            for path, entry in self._walk(self._root, self._list):
                self._synced_names.setdefault(path.parent, {})[path] = entry
                if isinstance(entry, _File):
                    entry.synced, entry.synced_log = _read(path), _read(_log_of(path))
            yield
            self._restore()
        finally:
            shutil.rmtree(self._links, ignore_errors=True)

    def sync(self, fd: int) -> None:
        """Make the content of an open file durable."""
        self.on_sync()
        inode = os.fstat(fd).st_ino
        if inode not in self._files:
            self._walk(self._root, self._list)
        if (file := self._files.get(inode)) is not None:
            file.synced = file.link.read_bytes()

    def sync_directory(self, directory: Path) -> None:
        """Make the names in a directory durable."""
        self.on_sync()
        if directory.is_relative_to(self._root):
            self._synced_names[directory] = self._list(directory)

    def follow_database(self, path: Path, synchronous: int, *, is_checkpoint: bool) -> None:
        """Note that SQLite has finished a statement, and which setting now applies."""
        file = self._file_at(path)
        if synchronous >= _FULL:
            file.synced = None
        elif file.synced is None or (synchronous == _NORMAL and is_checkpoint):
            file.synced, file.synced_log = _read(path), _read(_log_of(path))

    def unsynced(self, ignored: str) -> Iterator[str]:
        """Describe what a power cut could lose now, except in directories named `ignored`.

        A removed file that could come back is no loss.
        """

        def list_others(directory: Path) -> dict[Path, _Entry]:
            return {p: entry for p, entry in self._list(directory).items() if p.name != ignored}

        for path, entry in self._walk(self._root, list_others):
            if self._synced_names.get(path.parent, {}).get(path) != entry:
                yield f"the directory of {self._name_of(path)}"
            elif (
                isinstance(entry, _File)
                and entry.synced is not None
                and (entry.synced, entry.synced_log) != (_read(path), _read(_log_of(path)))
            ):
                yield self._name_of(path)

    def _name_of(self, path: Path) -> str:
        return path.relative_to(self._root).as_posix()

    def cut_power(self, *, keeps_unsynced: bool = False) -> None:
        """Draw what remains of the unsynced changes. Nothing that is written later remains."""
        cut = self._rng.random()

        def fate(label: str) -> random.Random:
            # With one generator, the size of a recording would decide the fate of other files.
            return random.Random(f"{cut} {label}")

        def list_remaining(directory: Path) -> dict[Path, _Entry]:
            old, new = self._synced_names.get(directory, {}), self._list(directory)
            remaining = {}
            for path, entry in (old | new).items():
                # Both names of a renamed file share their fate.
                label = entry.label if isinstance(entry, _File) else path.name
                if path in (names := fate(f"name of {label}").choice((old, new))):
                    remaining[path] = names[path]
            return remaining

        list_directory = self._list if keeps_unsynced else list_remaining
        entries, contents = dict(self._walk(self._root, list_directory)), {}
        for path, file in entries.items():
            if isinstance(file, _File):
                content, log = _read(file.link), _read(_log_of(path))
                if file.synced is not None and not keeps_unsynced:
                    rng = fate(file.label)
                    content = _tear(file.synced, content, rng)
                    log = _tear(file.synced_log, log, rng)
                contents[path] = content
                if log:
                    contents[_log_of(path)] = log
        self._remains = entries, contents

    def _restore(self) -> None:
        if self._remains is None:
            return
        entries, contents = self._remains
        for path, entry in reversed(self._walk(self._root, self._list)):
            system.remove(_log_of(path))
            if entries.get(path) != entry:
                (system.remove if isinstance(entry, _File) else shutil.rmtree)(path)
        for path, entry in entries.items():
            if not isinstance(entry, _File):
                system.make_private_directory(path)
            elif not path.exists():
                path.hardlink_to(entry.link)
        for path, content in contents.items():
            if not path.exists():
                system.create_private(path).close()
            path.write_bytes(content)

    def _walk(
        self, directory: Path, list_names: Callable[[Path], Mapping[Path, _Entry]]
    ) -> list[tuple[Path, _Entry]]:
        """Return the entries below `directory`, each directory before its content."""
        entries = []
        for path, entry in list_names(directory).items():
            entries.append((path, entry))
            if entry == "directory":
                entries += self._walk(path, list_names)
        return entries

    def _list(self, directory: Path) -> dict[Path, _Entry]:
        """Return a directory's present entries. SQLite's log counts as a part of its database.

        The node's log file is left out, because the simulator writes it and no crash may cut it.
        """
        try:
            with os.scandir(directory) as found:
                entries = sorted(found, key=attrgetter("name"))
        except FileNotFoundError, NotADirectoryError:
            return {}
        return {
            _path_of(each.path): self._files.get(each.inode()) or self._entry_of(each)
            for each in entries
            if not each.name.endswith(_UNLISTED)
        }

    def _entry_of(self, found: os.DirEntry[str]) -> _Entry:
        return "directory" if found.is_dir() else self._file_at(_path_of(found.path))

    def _file_at(self, path: Path) -> _File:
        inode = path.stat().st_ino
        if inode not in self._files:
            link = self._links / str(len(self._files))
            link.hardlink_to(path)
            label = self._label_of(path)
            self._files[inode] = _File(label, link)
        return self._files[inode]

    def _label_of(self, path: Path) -> str:
        """Return a file's name below the root. SQLite reports paths without symbolic links."""
        if str(path).startswith(prefix := f"{self._root}{os.sep}"):
            return str(path).removeprefix(prefix).replace(os.sep, "/")
        return path.resolve().relative_to(self._root.resolve()).as_posix()


FILE_SYSTEM: ContextVar[FileSystem | None] = ContextVar("file_system", default=None)
"""The disk of the current task, or None for a task of the simulator."""


class _Connection(sqlite3.Connection):
    """A writing connection, which reports to the disk of the task that has opened it.

    The setting `synchronous` applies to that disk only. SQLite never syncs the real one.
    """

    disk: FileSystem
    path: Path
    _level: int | None = None

    @override
    def execute(self, sql: str, parameters: Any = (), /) -> sqlite3.Cursor:
        was_in_transaction = self.in_transaction
        cursor = super().execute(sql, parameters)
        if not self.in_transaction:
            if _SETS_SYNCHRONOUS.search(sql):
                self._level = None
            is_checkpoint = "wal_checkpoint" in sql
            self.disk.follow_database(self.path, self._synchronous(), is_checkpoint=is_checkpoint)
            if was_in_transaction:
                self.disk.on_sync()
        return cursor

    @override
    def close(self) -> None:
        synchronous = self._synchronous()
        super().close()
        self.disk.follow_database(self.path, synchronous, is_checkpoint=True)

    def _synchronous(self) -> int:
        if self._level is None:
            self._level = int(super().execute("PRAGMA synchronous").fetchone()[0])
            super().execute("PRAGMA synchronous = OFF")
        return self._level


@contextmanager
def simulated_syncs() -> Iterator[None]:
    """Pass the syncs of each task that has a `FILE_SYSTEM` to it, and not to the real disk."""
    real_sync, real_sync_directory = system.sync, system.sync_directory
    real_connect = sqlite3.connect

    def sync(fd: int) -> None:
        disk = FILE_SYSTEM.get()
        (real_sync if disk is None else disk.sync)(fd)

    def sync_directory(directory: Path) -> None:
        disk = FILE_SYSTEM.get()
        (real_sync_directory if disk is None else disk.sync_directory)(directory)

    def connect(database: str | Path, **options: Any) -> object:  # noqa: ANN401
        if (disk := FILE_SYSTEM.get()) is None or "mode=ro" in str(database):
            return real_connect(database, **options)
        db = real_connect(database, factory=_Connection, **options)
        db.disk, db.path = disk, Path(db.cursor().execute("PRAGMA database_list").fetchone()[2])
        return db

    with (
        patch.multiple(system, sync=sync, sync_data=sync, sync_directory=sync_directory),
        patch.object(sqlite3, "connect", connect),
    ):
        yield


def _tear(old: bytes, new: bytes, rng: random.Random) -> bytes:
    """Return the old content, the new one, or a file that has each sector from one of them."""
    versions = rng.choice(((old,), (new,), (old, new)))
    if old == new or len(versions) == 1:
        return versions[0]
    size = rng.randint(*sorted((len(old), len(new))))
    sectors = (
        rng.choice(versions)[start : start + SECTOR_BYTES].ljust(SECTOR_BYTES, b"\0")
        for start in range(0, size, SECTOR_BYTES)
    )
    return b"".join(sectors)[: max(len(old), len(new))]


_path_of = lru_cache(PATHS_MAX)(Path)


@lru_cache(PATHS_MAX)
def _log_of(database: Path) -> Path:
    return database.with_name(database.name + _SQLITE_LOG)


def _read(path: Path) -> bytes:
    return path.read_bytes() if path.exists() else b""
