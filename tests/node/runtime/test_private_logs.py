"""Log files have names and addresses, so no other user may read them."""

import logging
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.recording.log_setup import LOG_BYTES_MAX, LOG_FILE, app_log, logging_to
from node.storage.config import APP_LOG_FILE, DataDir

pytestmark = pytest.mark.posix("checks file modes")

OLD_LOGS = (LOG_FILE, f"{LOG_FILE}.1", f"{LOG_FILE}.3")


@pytest.fixture(autouse=True)
def _usual_umask() -> Iterator[None]:
    previous = os.umask(0o022)
    yield
    os.umask(previous)


def modes(directory: Path) -> dict[str, int]:
    return {path.name: path.stat().st_mode & 0o777 for path in directory.glob("*.log*")}


@pytest.mark.parametrize("can_rename", [True, False])
def test_new_and_rotated_logs_are_private(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, can_rename: bool
) -> None:
    def refuse(*_paths: object) -> None:
        raise PermissionError  # As on Windows, while another program reads the file.

    if not can_rename:
        monkeypatch.setattr(os, "rename", refuse)
    with logging_to(tmp_path):
        for line in "first", "x" * LOG_BYTES_MAX:
            logging.getLogger("node.x").info(line)
    assert modes(tmp_path) == dict.fromkeys(OLD_LOGS[:2], 0o600)


@pytest.mark.parametrize("is_at_home", [False, True])
def test_logs_of_an_earlier_release_become_private_and_keep_their_lines(
    tmp_path: Path, *, is_at_home: bool
) -> None:
    names = (*OLD_LOGS, APP_LOG_FILE, f"{APP_LOG_FILE}.2") if is_at_home else OLD_LOGS
    DataDir(tmp_path).identity.touch()
    for name in names:
        (tmp_path / name).write_text("event=old\n")
    with app_log(tmp_path) if is_at_home else logging_to(tmp_path):
        assert modes(tmp_path) == dict.fromkeys(names, 0o600)
    assert {(tmp_path / name).read_text() for name in names} == {"event=old\n"}


def test_foreign_file_and_the_target_of_a_link_keep_their_modes(tmp_path: Path) -> None:
    (tmp_path / LOG_FILE).touch()
    (tmp_path / f"{APP_LOG_FILE}.1").symlink_to(LOG_FILE)
    with app_log(tmp_path):
        assert modes(tmp_path)[LOG_FILE] == 0o644
