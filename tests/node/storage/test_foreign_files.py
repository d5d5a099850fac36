"""Commands leave the user's own files alone, and survive files that someone else has made."""

import os
import sqlite3
import sys
import tracemalloc
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from filelock import lock_descriptor

from node.cli.main import run_command
from node.cli.options import unlock
from node.control import control_socket
from node.errors import OperatorError
from node.recording import log_setup
from node.runtime import saved_statistics
from node.storage.config import (
    APP_FILES,
    NODE_DIRS,
    NODE_FILES,
    TABLE_FILES,
    DataDir,
    read_config,
)
from node.storage.files import LOCK_FILE, lock_data_dir, read_status_file
from node.storage.journal import NodeJournal, open_for_reading
from node.storage.table_file import load_table
from tests.node.processes import new_data_dir, table_root
from tests.node.storage.directories import new_seat

needs_symlinks = pytest.mark.posix("creating a symbolic link needs a privilege on Windows")


@pytest.mark.parametrize("name", ["tables", "results", "lobby.txt", "moved.txt"])
def test_init_refuses_a_directory_with_a_file_that_a_node_would_overwrite(
    name: str, tmp_path: Path
) -> None:
    (tmp_path / name).write_text("my own file")
    assert run_command(["init", "--data", str(tmp_path), "--nickname", "anna"]) == 2
    assert not (tmp_path / "identity.key").exists()


def test_lists_of_file_names_are_complete(tmp_path: Path) -> None:
    data_dir = new_seat(tmp_path / "anna")
    properties = (name for name, value in vars(DataDir).items() if isinstance(value, property))
    assert {*NODE_FILES, *NODE_DIRS, *APP_FILES, LOCK_FILE} >= {
        *(path.name for path in data_dir.root.iterdir()),
        *(getattr(data_dir, name).name for name in properties),
        control_socket.SOCKET_FILE, f"{log_setup.LOG_FILE}.{log_setup.LOG_FILES_KEPT}",
    }  # fmt: skip
    assert set(TABLE_FILES) >= {
        *(path.name for path in table_root(data_dir.root).iterdir()),
        saved_statistics.STATISTICS_FILE,
    }


@pytest.mark.parametrize("text", ["a" + ".a" * 2_000 + " = 1", "a = " + "[" * 5_000], ids=len)
def test_deeply_nested_configuration_is_refused_in_little_memory(text: str, tmp_path: Path) -> None:
    DataDir(tmp_path).config.write_text(text)
    tracemalloc.start()
    try:
        with pytest.raises(OperatorError, match="not valid TOML"):
            read_config(DataDir(tmp_path))
        assert tracemalloc.get_traced_memory()[1] < 2 << 20
    finally:
        tracemalloc.stop()


def test_huge_sqlite_log_is_checked_in_little_memory(tmp_path: Path) -> None:
    root = new_seat(tmp_path / "anna").require_current().root
    with (root / "store.db-wal").open("wb") as log:
        log.truncate(64 << 20)
    tracemalloc.start()
    try:
        with pytest.raises(OperatorError, match="wal is damaged"):
            NodeJournal(root, b"", b"")
        assert tracemalloc.get_traced_memory()[1] < 2 << 20
    finally:
        tracemalloc.stop()


@needs_symlinks
def test_table_file_must_be_a_regular_file(tmp_path: Path) -> None:
    (tmp_path / "table.bin").symlink_to(os.devnull)
    with pytest.raises(OperatorError, match="not a regular file"):
        load_table(tmp_path / "table.bin")


@pytest.mark.parametrize("name", ["store.lock", "steps.bin"])
@needs_symlinks
def test_reading_a_data_directory_follows_no_link(name: str, tmp_path: Path) -> None:
    root = new_seat(tmp_path / "anna").require_current().root
    (root / name).replace(tmp_path / "target")
    (root / name).symlink_to(tmp_path / "target")
    with pytest.raises(OperatorError, match="is a link"), closing(open_for_reading(root)):
        pass


@pytest.mark.parametrize(
    "name", ["store.lock", "steps.bin", "current.txt", "peers.bin", "results/a"]
)
@needs_symlinks
def test_node_does_not_write_through_a_link(name: str, tmp_path: Path) -> None:
    data_dir = new_seat(tmp_path / "anna")
    (own := tmp_path / "target").write_text("my own file")
    path = (table_root(data_dir.root) if name in TABLE_FILES else data_dir.root) / name
    path.unlink(missing_ok=True)
    path.parent.mkdir(exist_ok=True)
    path.symlink_to(own)
    with pytest.raises(OperatorError, match="is a link"):
        unlock(data_dir)
    assert own.read_text() == "my own file"


@pytest.mark.parametrize(
    ("link", "text"),
    [
        pytest.param(Path.symlink_to, "short", marks=needs_symlinks),
        (Path.hardlink_to, "my own file" * 2),
    ],
)
def test_lock_does_not_truncate_another_file(
    link: Callable[[Path, Path], None], text: str, tmp_path: Path
) -> None:
    (own := tmp_path / "target").write_text(text)
    link(tmp_path / LOCK_FILE, own)
    with pytest.raises(OperatorError, match=LOCK_FILE), lock_data_dir(tmp_path):
        pass
    assert own.read_text() == text


def test_init_keeps_another_file_with_the_name_of_its_settings(tmp_path: Path) -> None:
    (own := DataDir(tmp_path).config).write_text("my own file")
    assert run_command(["init", "--data", str(tmp_path), "--nickname", "anna"]) == 2
    assert own.read_text() == "my own file"


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        (["status", "--data", "~no-such-user/anna"], 2),
        (["status", "--data", "x" * 300], 2),
        (["demo", "--keep", "x" * 300], 2),
        (["verify", "x" * 300], 2),
        (["log", "x" * 300], 2),
    ],
)
def test_unusable_path_is_reported_in_one_line(
    arguments: list[str], code: int, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command(arguments) == code
    assert capsys.readouterr().err.count("\n") == 1


@pytest.mark.parametrize("name", ["lobby.txt", "node.log", "tables", "moved.txt"])
@needs_symlinks
def test_keys_are_not_loaded_in_a_directory_with_a_link(name: str, tmp_path: Path) -> None:
    data_dir = DataDir(new_data_dir(tmp_path / "anna"))
    (data_dir.root / name).symlink_to(tmp_path / "target")
    with pytest.raises(OperatorError, match=f"{name} is a link"):
        unlock(data_dir)


@pytest.mark.posix("creates a named pipe")
def test_status_file_that_is_a_pipe_is_not_opened(tmp_path: Path) -> None:
    if sys.platform == "win32":
        raise NotImplementedError
    os.mkfifo(path := tmp_path / "lobby.txt")
    with path.open("r+b", buffering=0) as pipe:
        lock_descriptor(pipe.fileno())
        assert read_status_file(path) == ""


def test_error_from_a_forged_store_is_one_printable_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    root = new_seat(tmp_path / "anna").require_current().root
    with closing(sqlite3.connect(root / "store.db")) as db, db:
        db.execute("PRAGMA writable_schema = ON")
        db.execute(
            "INSERT INTO sqlite_schema VALUES ('table', ?, 'a', 0, 'CREATE')", ("\x1bc\rproved\n",)
        )
    assert run_command(["verify", str(root)]) == 2
    assert capsys.readouterr().err.removesuffix("\n").isprintable()
