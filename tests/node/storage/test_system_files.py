"""Files that an operating system adds to a copied folder or an archive change no result."""

import shutil
from pathlib import Path

import pytest

from node.cli.main import run_command
from node.storage.files import is_system_file
from tests.node.analysis.recordings import HEALTHY_SCENARIO, record_scenario

FROZEN = Path(__file__).parents[2] / "data" / "frozen" / "0.6.0"
APPLE_DOUBLE = b"\0\5\x16\7\0\2\0\0".ljust(4096, b"\0")


def add_system_files(root: Path) -> None:
    for path in [*root.rglob("*")]:
        path.with_name(f"._{path.name}").write_bytes(APPLE_DOUBLE)
        for name in ".DS_Store", "Thumbs.db", "desktop.ini":
            path.with_name(name).write_bytes(APPLE_DOUBLE)


def output_of(capsys: pytest.CaptureFixture[str], *args: object) -> tuple[object, ...]:
    return run_command([*map(str, args)]), *capsys.readouterr()


def test_only_the_names_that_systems_use_are_ignored() -> None:
    added = "._a.result", "__MACOSX", "Desktop.ini", "$Recycle.Bin", ".Trash-1000", "Icon\r"
    assert all(map(is_system_file, added))
    assert not any(map(is_system_file, ("a.result", "_a", ".bitcraps", "my Thumbs.db", "Icon")))


@pytest.mark.parametrize("command", ["standings", "tables", "status", "verify"])
def test_data_directory_reads_the_same(
    command: str, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    data = shutil.copytree(FROZEN, tmp_path / "data")
    expected = output_of(capsys, command, "--data", data)
    assert expected[0] == 0
    add_system_files(data)
    assert output_of(capsys, command, "--data", data) == expected


@pytest.mark.slow
@pytest.mark.simulation
def test_recordings_read_the_same_in_a_folder_and_in_an_archive(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    folder = record_scenario(HEALTHY_SCENARIO.replace("9s", "4s"), tmp_path / "stick")
    deleted = (folder / "node-3").rename(tmp_path / "deleted")
    expected = output_of(capsys, "log", folder)
    assert "there is no recording of player 3" in expected[1]
    deleted.rename(folder / ".Trashes")
    add_system_files(folder)
    archive = shutil.make_archive(str(tmp_path / "copy"), "zip", folder)
    for paths in [folder], [archive], sorted(folder.iterdir()):
        assert output_of(capsys, "log", *paths) == expected
