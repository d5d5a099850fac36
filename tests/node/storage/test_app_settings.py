"""The app's settings file."""

from pathlib import Path

import msgspec
import pytest

from consensus.encoding import encode
from node.errors import OperatorError
from node.storage.app_settings import AppSettings, load_app_settings, update_app_settings
from node.storage.config import DataDir
from node.storage.files import write_atomic
from tests.node.storage.disk_errors import DISK_ERROR, unreadable_by_disk_error


def test_file_without_the_newest_setting_keeps_its_other_settings(tmp_path: Path) -> None:
    data_dir, settings = DataDir(tmp_path), AppSettings(port=1, token="secret", guest_port=2)
    older = encode(msgspec.structs.astuple(settings)[:-1])
    write_atomic(data_dir.app_settings, "app-settings", older, replace=True)
    update_app_settings(data_dir, used_ms=3)
    assert load_app_settings(data_dir) == msgspec.structs.replace(settings, used_ms=3)


def test_unreadable_settings_are_reported_and_never_replaced_by_the_defaults(
    tmp_path: Path,
) -> None:
    path = (data_dir := DataDir(tmp_path)).app_settings
    update_app_settings(data_dir, phones_may_start=False)
    with unreadable_by_disk_error(path), pytest.raises(OperatorError, match=DISK_ERROR):
        load_app_settings(data_dir)
    for damaged in b"", path.read_bytes()[:-1], bytes(100):
        path.write_bytes(damaged)
        with pytest.raises(OperatorError, match=r"is damaged.*Delete that file"):
            load_app_settings(data_dir)
        with pytest.raises(OperatorError, match="is damaged"):
            update_app_settings(data_dir, used_ms=1)
        assert path.read_bytes() == damaged
