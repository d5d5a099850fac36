"""A folder whose table was made for rules version 1: why it cannot go on, and what everybody had.

`tests/data/rules-1` was left by the program of that time, which printed the chips below at its end: 30 of
them lay on the layout. Its snapshot is of the middle of the game, with bets.
"""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from node.errors import OperatorError
from node.storage.legacy_v1 import read_last_chips
from node.storage.table_file import load_table

LEFT = Path(__file__).parents[2] / "data" / "rules-1"
OWNED = {"anna": 10_030, "carla": 9_990, "ben": 9_990, "dmitri": 9_975}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return Path(shutil.copytree(LEFT, tmp_path / "friday"))


def test_a_table_of_the_first_version_says_why_not_and_where_its_chips_are(folder: Path) -> None:
    with pytest.raises(
        OperatorError, match=f"version 1 .* by 2, .*`bitcraps status --data {folder}`"
    ):
        load_table(folder / "table.bin")


@pytest.mark.parametrize("statement", ["", "DELETE FROM snapshots"])
def test_its_chips_are_those_that_its_own_program_printed(folder: Path, statement: str) -> None:
    """With a snapshot, and from the first block on, as at a table of less than 1,000 blocks."""
    with closing(sqlite3.connect(folder / "store.db")) as store:
        store.execute(statement)
        store.commit()
    left = read_last_chips(folder)
    assert left is not None
    assert (left.table, left.height, left.rolls_unknown, left.chips) == ("demo", 61, 0, OWNED)


def test_rolls_whose_pays_are_lost_are_counted(folder: Path) -> None:
    (folder / "statistics.json").unlink()
    left = read_last_chips(folder)
    assert left is not None
    assert left.rolls_unknown > 0


def test_a_damaged_folder_is_refused(folder: Path) -> None:
    (folder / "store.db").write_bytes(b"nothing of the kind")
    with pytest.raises(OperatorError, match="cannot be read"):
        read_last_chips(folder)
