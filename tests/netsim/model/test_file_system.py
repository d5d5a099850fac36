"""What a simulated power cut leaves of files, names and SQLite commits."""

import os
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from netsim.model.file_system import FileSystem
from node import system
from node.storage.files import write_file
from node.storage.sqlite_connection import open_writer
from tests.harness.simulated_disk import simulated_disk

SEEDS = 80  # The rarest state has a probability of 1 in 12.
OLD, NEW = b"o" * 1024, b"n" * 1024


@contextmanager
def mounted(root: Path, seed: int) -> Iterator[FileSystem]:
    """Yield a new disk that holds the durable file `a`."""
    root.mkdir(parents=True)
    (root / "a").write_bytes(OLD)
    with simulated_disk(root, seed) as disk:
        yield disk


def remains(parent: Path, change: Callable[[Path], object]) -> list[str]:
    """For each seed, describe the files after `change` and a power cut, one letter per sector."""
    results = []
    for seed in range(SEEDS):
        with mounted(root := parent / str(seed), seed) as disk:
            change(root)
            disk.cut_power()
            write_file(root / "too" / "late", NEW, replace=False)
        files = sorted(path for path in root.rglob("*") if path.is_file())
        results.append(" ".join(f"{p.name}={p.read_bytes()[::512].decode()}" for p in files))
    return results


def overwrite(root: Path) -> None:
    (root / "a").write_bytes(NEW)


def create_synced(root: Path) -> None:
    with system.create_private(root / "b") as file:
        os.write(file.fileno(), NEW)
        system.sync(file.fileno())


def replace_synced(root: Path) -> None:
    create_synced(root)
    system.replace(root / "b", root / "a")


def replace_unsynced(root: Path) -> None:
    (root / "b").write_bytes(b"n")
    system.replace(root / "b", root / "a")
    system.sync_directory(root)


def write_in_unsynced_directory(root: Path) -> None:
    (root / "new").mkdir()
    write_file(root / "new" / "b", NEW, replace=False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (overwrite, {"a=oo", "a=on", "a=no", "a=nn"}),
        (create_synced, {"a=oo", "a=oo b=nn"}),
        (replace_synced, {"a=oo", "a=nn"}),
        (replace_unsynced, {"a=", "a=\0", "a=n"}),
        (write_in_unsynced_directory, {"a=oo", "a=oo b=nn"}),
        (lambda root: system.remove(root / "a"), {"a=oo", ""}),
        (lambda root: system.replace(root / "a", root / "b"), {"a=oo", "b=oo"}),
        (lambda root: write_file(root / "a", NEW, replace=True), {"a=nn"}),
        (lambda root: write_file(root / "new" / "b", NEW, replace=False), {"a=oo b=nn"}),
    ],
)
def test_power_cut_leaves_exactly_the_possible_states(
    tmp_path: Path, change: Callable[[Path], object], expected: set[str]
) -> None:
    assert set(remains(tmp_path, change)) == expected


@pytest.mark.slow
def test_seed_decides_the_loss_wherever_the_directory_is(tmp_path: Path) -> None:
    assert remains(tmp_path / "one", overwrite) == remains(tmp_path / "two", overwrite)


def test_file_that_comes_back_is_not_a_copy(tmp_path: Path) -> None:
    with mounted(root := tmp_path / "disk", 0) as disk:
        inode = (root / "a").stat().st_ino
        disk.cut_power()
        replace_synced(root)
    assert ((root / "a").stat().st_ino, (root / "a").read_bytes()) == (inode, OLD)
    assert list(tmp_path.iterdir()) == [root]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setting", "checkpoints", "rows"),
    [
        ("FULL", False, {1}),
        ("NORMAL", False, {0, 1}),
        ("NORMAL", True, {1}),
        ("OFF", False, {0, 1}),
    ],
)
def test_commit_survives_as_the_connection_syncs_it(
    tmp_path: Path, setting: str, checkpoints: bool, rows: set[int]
) -> None:
    found = set()
    for seed in range(10):
        root = tmp_path / str(seed)
        with mounted(root, seed) as disk, closing(open_writer(root / "db")) as db:
            db.execute("CREATE TABLE t (x)")
            system.sync_directory(root)
            db.execute(f"PRAGMA synchronous = {setting}")
            db.execute("INSERT INTO t VALUES (1)")
            if checkpoints:
                db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
            assert list(disk.unsynced(ignored="")) == (["db"] if 0 in rows else [])
            disk.cut_power()
        with closing(sqlite3.connect(root / "db")) as db:
            found.add(db.execute("SELECT count(*) FROM t").fetchone()[0])
    assert found == rows
