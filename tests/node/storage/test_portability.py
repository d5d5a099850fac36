"""Files are binary, private, locked and replaced in the same way on every operating system."""

import ctypes
import logging
import os
import sys
import threading
from contextlib import closing
from pathlib import Path

from node import system
from node.recording.log_setup import LOG_BYTES_MAX, LOG_FILE, logging_to
from node.storage import files
from node.storage.config import DataDir, read_config
from node.storage.keystore import create_keys, load_keys
from node.storage.sqlite_connection import connect

TEXT_MODE_BYTES = b"a\nb\r\nc\x1ad"
"""Bytes that text mode on Windows changes, or takes for the end of the file."""


def test_bytes_are_written_and_read_unchanged(tmp_path: Path) -> None:
    fd = system.open_private(tmp_path / "file", os.O_RDWR | os.O_CREAT)
    system.write_at(fd, TEXT_MODE_BYTES, 2)
    os.lseek(fd, 2, os.SEEK_SET)
    assert os.read(fd, 99) == TEXT_MODE_BYTES
    os.close(fd)
    assert (tmp_path / "file").read_bytes() == bytes(2) + TEXT_MODE_BYTES


def test_every_sqlite_connection_flushes_the_drive_cache_on_macos(tmp_path: Path) -> None:
    with closing(connect((tmp_path / "file").as_uri())) as db:
        assert db.execute("PRAGMA fullfsync").fetchall() == [(1,)]


def test_key_is_private_in_a_shared_directory_and_is_made_private_again(tmp_path: Path) -> None:
    share(tmp_path)
    key = tmp_path / "identity.key"
    create_keys(key)
    load_keys(key)
    files.make_directory(tmp_path / "tables")
    assert system.is_private(tmp_path / "tables")
    share(key)
    load_keys(key)
    assert system.is_private(key)


def test_shared_directory_can_be_made_private(tmp_path: Path) -> None:
    share(tmp_path)
    assert not system.is_private(tmp_path)
    system.make_private(tmp_path)
    assert system.is_private(tmp_path)


def share(path: Path) -> None:
    """Let every user read a file or directory."""
    if sys.platform == "win32":
        descriptor, advapi32 = ctypes.c_void_p(), ctypes.WinDLL("advapi32")
        assert advapi32.ConvertStringSecurityDescriptorToSecurityDescriptorW(
            "D:(A;OICI;FA;;;WD)", 1, ctypes.byref(descriptor), None
        )
        assert advapi32.SetFileSecurityW(str(path), 4, descriptor)
    else:
        path.chmod(0o755)


def test_replacing_a_file_waits_for_its_reader(tmp_path: Path) -> None:
    files.write_file(path := tmp_path / "file", b"old", replace=False)
    with path.open("rb") as reader:
        closer = threading.Timer(0.2, reader.close)
        closer.start()
        files.write_file(path, b"new", replace=True)
        closer.cancel()
        closer.join()
    assert [file.read_bytes() for file in tmp_path.iterdir()] == [b"new"]


def test_locked_files_can_be_read_by_others(tmp_path: Path) -> None:
    path = tmp_path / "status"
    with files.lock_data_dir(tmp_path), files.status_file(path) as set_status:
        set_status("a longer, earlier status")
        set_status("waiting for Zo\u00eb\n")
        assert files.read_status_file(path) == "waiting for Zo\u00eb\n"
        assert files.is_locked(tmp_path)
        assert int(files.read_status_file(tmp_path / files.LOCK_FILE)) == os.getpid()
    assert not files.is_locked(tmp_path)
    assert not path.exists()


def test_configuration_saved_by_a_windows_editor_is_read(tmp_path: Path) -> None:
    DataDir(tmp_path).config.write_bytes('nickname = "zo\u00eb"\r\n'.encode("utf-8-sig"))
    assert read_config(DataDir(tmp_path)).nickname == "zo\u00eb"


def test_log_rotates_while_another_program_has_it_open(tmp_path: Path) -> None:
    (path := tmp_path / LOG_FILE).write_bytes(bytes(LOG_BYTES_MAX))
    with path.open("rb"), logging_to(tmp_path):
        logging.getLogger("node.x").warning("first line")
    assert path.read_bytes().endswith(b'"first line"\n')
    assert path.stat().st_size < LOG_BYTES_MAX == (tmp_path / f"{LOG_FILE}.1").stat().st_size
