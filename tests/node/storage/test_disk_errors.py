"""A file that a disk error hides is never taken for a missing or damaged one."""

from collections.abc import Callable
from pathlib import Path

import pytest

from node import system
from node.errors import FolderError, OperatorError
from node.group.admission.addresses import load_addresses
from node.group.cluster import Cluster
from node.group.roster import load_roster
from node.group.signature_store import load_void_signatures
from node.results.result_store import LABELS_FILE, ResultStore
from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir
from node.storage.files import write_file
from node.storage.folder import REDIRECT_FILE, SPARE_FILE, choose_spare, find_folder, find_spare
from node.storage.keystore import create_keys
from node.storage.player import is_new_player, replace_player
from node.storage.stored_lobby import delete_lobby, last_table_id, load_lobby
from node.storage.version_mark import require_not_newer
from tests.node.storage.disk_errors import (
    DISK_ERROR,
    hidden_by_disk_error,
    unreadable_by_disk_error,
)

CHAIN_ID, GROUP = bytes(32), bytes(16)


@pytest.fixture
def data_dir(tmp_path: Path) -> DataDir:
    data_dir = DataDir(tmp_path)
    data_dir.make_current(CHAIN_ID)
    for path in data_dir.table_dir(CHAIN_ID).table, data_dir.stored_lobby, data_dir.version_mark:
        write_file(path, b"", replace=False)
    data_dir.results.mkdir()
    return data_dir


CASES: dict[str, tuple[Callable[[DataDir], Path], Callable[[DataDir], object]]] = {
    "current table": (lambda data: data.table_dir(CHAIN_ID).table, DataDir.current),
    "tables": (lambda data: data.tables_root, DataDir.table_ids),
    "one table": (lambda data: data.table_dir(CHAIN_ID).root, DataDir.table_ids),
    "results": (lambda data: data.results, lambda data: ResultStore(data.results, b"")),
    "stored lobby": (lambda data: data.stored_lobby, delete_lobby),
    "version mark": (lambda data: data.version_mark, require_not_newer),
}
"""For each case, the path that the error hides and an operation that depends on that path."""


@pytest.mark.parametrize("case", CASES)
def test_operation_fails_instead_of_going_on_without_the_file(data_dir: DataDir, case: str) -> None:
    hidden, operation = CASES[case]
    with hidden_by_disk_error(hidden(data_dir)), pytest.raises(OperatorError, match=DISK_ERROR):
        operation(data_dir)


def test_folder_whose_redirect_is_hidden_is_not_used_and_counts_as_unusable(tmp_path: Path) -> None:
    (redirect := tmp_path / REDIRECT_FILE).write_text(str(tmp_path / "elsewhere"), "utf-8")
    with hidden_by_disk_error(redirect), pytest.raises(FolderError, match=DISK_ERROR) as raised:
        find_folder(tmp_path)
    assert raised.value.folder == tmp_path


@pytest.mark.posix("HOME names the home directory")
def test_disk_error_in_the_home_directory_does_not_block_folders_elsewhere(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.setattr(system, "LOCAL_DISK_DIR", tmp_path)
    spare_at_home = find_spare(folder := tmp_path / "data")
    assert spare_at_home is not None
    with hidden_by_disk_error(spare_at_home / SPARE_FILE):
        assert find_folder(folder) == folder
        choose_spare(folder, spare := tmp_path / spare_at_home.name)
        assert find_folder(folder) == spare


@pytest.mark.parametrize(
    "operation", [lambda data: create_keys(data.identity), replace_player, is_new_player]
)
def test_hidden_key_is_not_replaced(tmp_path: Path, operation: Callable[[DataDir], object]) -> None:
    data_dir = DataDir(tmp_path)
    create_keys(data_dir.identity)
    key = data_dir.identity.read_bytes()
    with hidden_by_disk_error(data_dir.identity), pytest.raises(OperatorError, match=DISK_ERROR):
        operation(data_dir)
    assert data_dir.identity.read_bytes() == key


READERS: dict[str, tuple[Callable[[DataDir], Path], Callable[[DataDir], object]]] = {
    "labels": (
        lambda data: data.results / LABELS_FILE,
        lambda data: ResultStore(data.results, b""),
    ),
    "roster": (lambda data: data.roster(GROUP), lambda data: load_roster(data.roster(GROUP))),
    "addresses": (
        lambda data: data.addresses(GROUP),
        lambda data: load_addresses(data.addresses(GROUP), 1),
    ),
    "cluster": (
        lambda data: data.cluster(GROUP),
        lambda data: Cluster(b"", GROUP, "", data.cluster(GROUP)),
    ),
    "settings": (
        lambda data: data.app_settings,
        lambda data: update_app_settings(data, nickname="Anna"),
    ),
    "stored lobby": (lambda data: data.stored_lobby, load_lobby),
    "table that the stored lobby follows": (lambda data: data.current_marker, last_table_id),
    "void signatures": (
        lambda data: data.table_dir(CHAIN_ID).void_signatures,
        lambda data: load_void_signatures(data, CHAIN_ID),
    ),
}
"""For each case, a file that is overwritten or deleted if it is damaged, and how it is read."""


@pytest.mark.parametrize("case", READERS)
def test_file_that_the_disk_fails_to_read_does_not_count_as_damaged(
    data_dir: DataDir, case: str
) -> None:
    find, read = READERS[case]
    write_file(path := find(data_dir), b"", replace=True)
    with unreadable_by_disk_error(path), pytest.raises(OperatorError, match=DISK_ERROR):
        read(data_dir)


def test_hidden_void_signatures_are_not_forgotten(data_dir: DataDir) -> None:
    path = data_dir.table_dir(CHAIN_ID).void_signatures
    with hidden_by_disk_error(path), pytest.raises(OperatorError, match=DISK_ERROR):
        load_void_signatures(data_dir, CHAIN_ID)
