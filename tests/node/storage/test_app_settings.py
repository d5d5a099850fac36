"""The app's settings file."""

from pathlib import Path

import msgspec

from consensus.encoding import encode
from node.storage.app_settings import AppSettings, load_app_settings, update_app_settings
from node.storage.config import DataDir
from node.storage.files import write_atomic


def test_file_without_the_newest_setting_keeps_its_other_settings(tmp_path: Path) -> None:
    data_dir, settings = DataDir(tmp_path), AppSettings(port=1, token="secret", guest_port=2)
    older = encode(msgspec.structs.astuple(settings)[:-1])
    write_atomic(data_dir.app_settings, "app-settings", older, replace=True)
    update_app_settings(data_dir, used_ms=3)
    assert load_app_settings(data_dir) == msgspec.structs.replace(settings, used_ms=3)
