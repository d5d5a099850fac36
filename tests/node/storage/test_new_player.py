"""Starting as a new player keeps every old file, wherever it is interrupted."""

import os
import sys
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from node.errors import OperatorError
from node.storage.config import DataDir, write_config
from node.storage.files import write_file
from node.storage.keystore import create_keys
from node.storage.player import replace_player, unlock_keys


class Killed(BaseException):
    """Stands for the end of the process."""


def files_in(root: Path) -> dict[Path, bytes]:
    return {path.relative_to(root): path.read_bytes() for path in root.rglob("*") if path.is_file()}


def replace_until(data_dir: DataDir, calls: int) -> None:
    """Raise `Killed` before the call into the operating system with this number."""
    numbers = count()

    def on_call(_frame: object, event: str, function: Any) -> None:
        is_system_call = event == "c_call" and function.__module__ == os.name
        if is_system_call and function.__name__ != "fspath" and next(numbers) == calls:
            raise Killed

    sys.setprofile(on_call)
    try:
        replace_player(data_dir)
    finally:
        sys.setprofile(None)


@pytest.mark.slow
def test_interrupted_start_disables_the_keys_and_a_second_call_finishes_it(tmp_path: Path) -> None:
    interruptions = 0
    for calls in count():
        data_dir = DataDir(tmp_path / str(calls))
        write_config(data_dir, "Ben")
        keys = create_keys(data_dir.identity)
        data_dir.make_current(bytes(32))
        for path in (data_dir.table_dir(bytes(32)).table, data_dir.roster(bytes(16))):
            write_file(path, path.name.encode(), replace=False)
        before = files_in(data_dir.root)
        try:
            replace_until(data_dir, calls)
            break
        except Killed:
            pass
        if data_dir.setting_aside.exists():
            interruptions += 1
            with pytest.raises(OperatorError, match="was interrupted: start the app"):
                unlock_keys(data_dir)
            replace_player(data_dir)
        elif files_in(data_dir.root) == before:
            continue
        assert files_in(data_dir.root / "old-player-1") == before
        assert unlock_keys(data_dir).master != keys.master
        assert not data_dir.table_ids()
    assert interruptions > 20


def test_each_old_player_gets_a_directory(tmp_path: Path) -> None:
    data_dir = DataDir(tmp_path)
    first = create_keys(data_dir.identity)
    older, second = replace_player(data_dir), unlock_keys(data_dir)
    newer = replace_player(data_dir)
    kept = [unlock_keys(DataDir(root)).master for root in (older, newer)]
    assert kept == [first.master, second.master]
