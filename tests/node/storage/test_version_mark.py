"""A node refuses the data directory of a newer version, and one in which another is running."""

from pathlib import Path

import pytest

from consensus.encoding import encode
from node.errors import OperatorError
from node.group.roster import Entry, Roster, load_roster
from node.storage.config import DataDir
from node.storage.files import lock_data_dir, write_atomic
from node.storage.keystore import VERSION
from node.storage.version_mark import require_no_other_version, write_mark


def mark_of(*version: int) -> str:
    return "rules {}, release {}.{}.{}\n".format(*version)


@pytest.mark.parametrize("raised", range(3))
def test_newer_mark_is_refused_and_kept(tmp_path: Path, raised: int) -> None:
    mark = mark_of(*(n + 10 * (index == raised) for index, n in enumerate(VERSION))) + "more"
    (path := tmp_path / "bitcraps-version.txt").write_text(mark)
    with pytest.raises(OperatorError, match="saved by a newer version"):
        write_mark(DataDir(tmp_path))
    assert path.read_text() == mark


@pytest.mark.parametrize("mark", [mark_of(9, 0, 2, 0), mark_of(*VERSION[:3], 99)])
def test_any_other_mark_is_replaced(tmp_path: Path, mark: str) -> None:
    (path := tmp_path / "bitcraps-version.txt").write_text(mark)
    write_mark(DataDir(tmp_path))
    assert path.read_text() == mark_of(*VERSION)


@pytest.mark.parametrize("mark", ["", "damaged", None])
def test_unreadable_mark_is_refused_because_it_may_be_newer(
    tmp_path: Path, mark: str | None
) -> None:
    path = tmp_path / "bitcraps-version.txt"
    if mark is None:
        path.mkdir()
    else:
        path.write_text(mark)
    with pytest.raises(OperatorError, match="it is unknown which version"):
        write_mark(DataDir(tmp_path))


def test_versions_without_a_mark_are_refused_only_while_they_run(tmp_path: Path) -> None:
    data_dir = DataDir(tmp_path)
    (tmp_path / "control.sock").touch()
    with lock_data_dir(tmp_path), pytest.raises(OperatorError, match="quit it"):
        require_no_other_version(data_dir)
    require_no_other_version(data_dir)


def test_record_without_the_newest_fields_is_read(tmp_path: Path) -> None:
    write_atomic(tmp_path / "old", "roster", encode([[[bytes(32), "Ben"]]]), replace=False)
    assert load_roster(tmp_path / "old") == Roster((Entry(bytes(32), "Ben"),))
