"""Commands leave the user's own files alone, and survive files that someone else has made."""

import os
import sqlite3
import sys
import tracemalloc
import zipfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from filelock import lock_descriptor

from netsim.cluster.genesis import build_signed_table
from node import system
from node.cli.main import run_command
from node.cli.options import unlock
from node.control import control_socket
from node.errors import OperatorError
from node.lifecycle import log_setup
from node.lifecycle.stored_tables import store_new_table
from node.offline.seat_export import export_seat, import_seat
from node.runtime import personal_limits, saved_statistics
from node.storage.config import (
    APP_FILES,
    LOCAL_FILES,
    LOCAL_TABLE_FILES,
    SEAT_DIRS,
    SEAT_FILES,
    TABLE_FILES,
    DataDir,
    read_config,
    write_config,
)
from node.storage.files import LOCK_FILE, read_status_file
from node.storage.journal import NodeJournal, open_for_reading
from node.storage.keystore import load_keys
from node.storage.table_file import load_table
from tests.node.processes import new_data_dir, read_files, table_root

OWN_FILES = ("taxes.db", "server.key", "package.json", "bitcraps.new", "seat.part")


LONG_NAME_CODE = 2 if system.IS_WINDOWS or sys.version_info >= (3, 14) else 1
"""The exit code for an overlong name. Windows and newer Pythons report it like a missing file."""
needs_symlinks = pytest.mark.posix("creating a symbolic link needs a privilege on Windows")


def new_seat(path: Path) -> DataDir:
    """Create a data directory with a key, a one-player table and an empty store."""
    data_dir = DataDir(new_data_dir(path))
    keys = load_keys(data_dir.identity)
    table = build_signed_table([keys], b"params", addresses=[("127.0.0.1:7000",)])
    store_new_table(data_dir, table)
    NodeJournal(table_root(path), table.chain_id, keys.identity.public_key).close()
    return data_dir


def add_own_files(directory: Path) -> dict[Path, bytes]:
    directory.mkdir(exist_ok=True)
    for name in OWN_FILES:
        (directory / name).write_bytes(b"my own file")
    return {directory / name: b"my own file" for name in OWN_FILES}


@pytest.fixture
def seat_file(tmp_path: Path) -> Path:
    export_seat(new_seat(tmp_path / "anna"), tmp_path / "seat")
    return tmp_path / "seat"


def assert_refused_without_change(root: Path, target: Path, file: Path, reason: str) -> None:
    before = read_files(root), sorted(root.rglob("*"))
    with pytest.raises(OperatorError, match=reason):
        import_seat(DataDir(target), file)
    assert (read_files(root), sorted(root.rglob("*"))) == before


def test_export_and_import_neither_pack_nor_change_other_files(tmp_path: Path) -> None:
    old, new = new_seat(tmp_path / "anna"), DataDir(tmp_path / "new")
    own, file = add_own_files(old.root) | add_own_files(new.root), old.root / "seat"
    write_config(old, "anna")
    export_seat(old, file)
    assert not system.privacy_problem(file)
    assert b"my own file" not in file.read_bytes()
    import_seat(new, file)
    assert read_files(tmp_path).items() >= own.items()
    assert new.identity.read_bytes() == old.identity.read_bytes()


@pytest.mark.parametrize("name", ["moved.txt", "Moved.TXT"])
def test_export_refuses_a_name_that_the_node_would_overwrite(name: str, tmp_path: Path) -> None:
    seat = new_seat(tmp_path / "anna")
    write_config(seat, "anna")
    with pytest.raises(OperatorError, match="choose another file name"):
        export_seat(seat, seat.root / name)


@pytest.mark.parametrize("name", ["tables", "results", "lobby.txt", "moved.txt"])
def test_import_and_init_refuse_a_directory_with_a_file_that_a_node_would_overwrite(
    name: str, seat_file: Path, tmp_path: Path
) -> None:
    (tmp_path / name).write_text("my own file")
    assert_refused_without_change(tmp_path, tmp_path, seat_file, f"{name} already exists")
    assert run_command(["init", "--data", str(tmp_path), "--nickname", "anna"]) == 2
    assert not (tmp_path / "identity.key").exists()


def test_lists_of_file_names_are_complete(tmp_path: Path) -> None:
    data_dir = new_seat(tmp_path / "anna")
    properties = (name for name, value in vars(DataDir).items() if isinstance(value, property))
    assert {*SEAT_FILES, *SEAT_DIRS, *LOCAL_FILES, *APP_FILES, LOCK_FILE} >= {
        *(path.name for path in data_dir.root.iterdir()),
        *(getattr(data_dir, name).name for name in properties),
        personal_limits.LIMITS_FILE, personal_limits.DAY_FILE,
        control_socket.SOCKET_FILE, f"{log_setup.LOG_FILE}.{log_setup.LOG_FILES_KEPT}",
    }  # fmt: skip
    assert {*TABLE_FILES, *LOCAL_TABLE_FILES} >= {
        *(path.name for path in table_root(data_dir.root).iterdir()),
        saved_statistics.STATISTICS_FILE,
    }


def test_import_does_not_replace_another_exported_seat(seat_file: Path, tmp_path: Path) -> None:
    export_seat(new_seat(tmp_path / "ben"), tmp_path / "other")
    assert_refused_without_change(tmp_path, tmp_path / "ben", seat_file, "another seat")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda files: files.pop("identity.key"), "identity.key does not exist"),
        (lambda files: files.update({"store.db": b"x" * 4_096}), "store.db is damaged"),
        (lambda files: files.update({"steps.bin": b"x" * 4_096}), "steps.bin is damaged"),
        (lambda files: files.update({"bitcraps.toml": b"["}), "not valid TOML"),
        (lambda files: files.update({"peers.bin": b"x" * 99}), "peers.bin is damaged"),
        (lambda files: files.update({"limits.json": b"{"}), "limits.json is damaged"),
        (lambda files: files.update({"day.json": b"{"}), "day.json is damaged"),
        (lambda files: files.update({"sign.mark": b"x"}), "sign.mark is missing or damaged"),
        (lambda files: files.update({"store.db-wal": b"x" * 99}), "store.db-wal is damaged"),
        (lambda files: files.update({"taxes.db": b""}), "unexpected file 'taxes.db'"),
        (lambda files: files.update({"results/../taxes.db": b""}), "unexpected file"),
        (lambda files: files.update({"current.txt": b"../.."}), "current.txt is damaged"),
        (lambda files: files.update({"../table.bin": b""}), "unexpected file"),
    ],
)
def test_invalid_seat_archive_changes_nothing(
    change: Callable[[dict[str, bytes]], object], reason: str, seat_file: Path, tmp_path: Path
) -> None:
    with zipfile.ZipFile(seat_file) as archive:
        files = {Path(name).name: archive.read(name) for name in archive.namelist()}
    table = f"tables/{table_root(tmp_path / 'anna').name}/"
    change(files)
    with zipfile.ZipFile(seat_file, "w") as archive:
        for name, content in files.items():
            archive.writestr(table + name if name in TABLE_FILES else name, content)
    for target in ("anna", "new/nested"):
        assert_refused_without_change(tmp_path, tmp_path / target, seat_file, reason)


def test_seat_archive_with_a_flipped_bit_changes_nothing(seat_file: Path, tmp_path: Path) -> None:
    content = bytearray(seat_file.read_bytes())
    content[len(content) // 2] ^= 1
    seat_file.write_bytes(content)
    assert_refused_without_change(tmp_path, tmp_path / "anna", seat_file, "corrupt")


def test_interrupted_import_leaves_the_directory_disabled_and_can_be_repeated(
    seat_file: Path, tmp_path: Path
) -> None:
    data_dir = DataDir(tmp_path / "anna")
    (table_file := data_dir.require_current().table).unlink()
    (obstacle := table_file).mkdir()
    with pytest.raises(OperatorError, match="cannot import"):
        import_seat(data_dir, seat_file)
    assert data_dir.moved.exists()
    obstacle.rmdir()
    import_seat(data_dir, seat_file)
    assert not data_dir.moved.exists()


@pytest.mark.parametrize("method", [zipfile.ZIP_DEFLATED, zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA])
def test_compression_bomb_is_refused_unread(method: int, tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "seat", "w", method) as archive:
        archive.writestr("day.json", bytes(1 << 20))
    reason = "expand to 1,048,576" if method == zipfile.ZIP_DEFLATED else "compression method"
    assert_refused_without_change(tmp_path, tmp_path / "new", tmp_path / "seat", reason)


def test_archive_with_an_oversized_list_of_files_is_refused(tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "seat", "w") as archive:
        for number in range(20):
            archive.writestr(f"{number}" + "x" * 60_000, b"")
    assert_refused_without_change(tmp_path, tmp_path / "new", tmp_path / "seat", "list of files")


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
    "name", ["store.lock", "steps.bin", "limits.json", "peers.bin", "results/a"]
)
@needs_symlinks
def test_export_neither_packs_nor_changes_the_target_of_a_link(name: str, tmp_path: Path) -> None:
    data_dir = new_seat(tmp_path / "anna")
    (own := tmp_path / "target").write_text("my own file")
    path = (table_root(data_dir.root) if name in TABLE_FILES else data_dir.root) / name
    path.unlink(missing_ok=True)
    path.parent.mkdir(exist_ok=True)
    path.symlink_to(own)
    with pytest.raises(OperatorError, match="is a link"):
        export_seat(data_dir, tmp_path / "seat")
    assert own.read_text() == "my own file"


def test_export_to_the_name_of_its_marker_keeps_the_directory_enabled(tmp_path: Path) -> None:
    data_dir = new_seat(tmp_path / "anna")
    with pytest.raises(OperatorError):
        export_seat(data_dir, data_dir.moved)
    assert not data_dir.moved.exists()


@pytest.mark.parametrize(
    ("link", "text"),
    [
        pytest.param(Path.symlink_to, "short", marks=needs_symlinks),
        (Path.hardlink_to, "my own file" * 2),
    ],
)
def test_lock_does_not_truncate_another_file(
    link: Callable[[Path, Path], None], text: str, seat_file: Path, tmp_path: Path
) -> None:
    (own := tmp_path / "target").write_text(text)
    link(tmp_path / LOCK_FILE, own)
    assert_refused_without_change(tmp_path, tmp_path, seat_file, LOCK_FILE)


@needs_symlinks
def test_import_through_a_link_deletes_the_archive(seat_file: Path, tmp_path: Path) -> None:
    (link := tmp_path / "link").symlink_to(seat_file)
    import_seat(DataDir(tmp_path / "new"), link)
    assert not seat_file.exists()
    assert not link.is_symlink()


def test_init_keeps_another_file_with_the_name_of_its_settings(tmp_path: Path) -> None:
    (own := DataDir(tmp_path).config).write_text("my own file")
    assert run_command(["init", "--data", str(tmp_path), "--nickname", "anna"]) == 2
    assert own.read_text() == "my own file"


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        (["status", "--data", "~no-such-user/anna"], 2),
        (["status", "--data", "x" * 300], LONG_NAME_CODE),
        (["demo", "--keep", "x" * 300], LONG_NAME_CODE),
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
