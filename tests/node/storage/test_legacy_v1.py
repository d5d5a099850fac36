"""A table with rules version 1 cannot be resumed, but its chip balances can be read.

`tests/data/rules-1` was written by a version 1 node, which printed `EXPECTED_BALANCES` when it
exited. The balances include 30 chips in open bets. The snapshot was taken in mid-game and contains
bets.
"""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from node.cli.main import run_command
from node.errors import OperatorError
from node.storage.files import read_checksummed, write_atomic
from node.storage.legacy_v1 import read_last_chips
from node.storage.table_file import TABLE_BYTES_MAX, TABLE_TAG, load_table

V1_DATA_DIR = Path(__file__).parents[2] / "data" / "rules-1"
EXPECTED_BALANCES = {"anna": 10_030, "carla": 9_990, "ben": 9_990, "dmitri": 9_975}


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    return Path(shutil.copytree(V1_DATA_DIR, tmp_path / "friday"))


def test_loading_version_1_table_fails_and_suggests_the_status_command(data_dir: Path) -> None:
    with pytest.raises(
        OperatorError, match=f"version 1, .* uses 2: .*`bitcraps status --data {data_dir}`"
    ):
        load_table(data_dir / "table.bin")


@pytest.mark.parametrize("statement", ["", "DELETE FROM snapshots"])
def test_balances_match_those_printed_by_version_1(data_dir: Path, statement: str) -> None:
    """Check with a snapshot and without one, as at a table with fewer than 1,000 blocks."""
    with closing(sqlite3.connect(data_dir / "store.db")) as store:
        store.execute(statement)
        store.commit()
    balances = read_last_chips(data_dir)
    assert balances is not None
    assert (balances.table, balances.height, balances.rolls_unknown, balances.chips) == (
        "demo",
        61,
        0,
        EXPECTED_BALANCES,
    )


def test_rolls_without_saved_payouts_are_counted_as_unknown(data_dir: Path) -> None:
    (data_dir / "statistics.json").unlink()
    balances = read_last_chips(data_dir)
    assert balances is not None
    assert balances.rolls_unknown > 0


def test_reading_balances_from_a_damaged_store_fails(data_dir: Path) -> None:
    (data_dir / "store.db").write_bytes(b"not a SQLite database")
    with pytest.raises(OperatorError, match="cannot read the chip balances"):
        read_last_chips(data_dir)


@pytest.mark.parametrize(
    "script",
    [
        "UPDATE snapshots SET state = 5",
        "DROP TABLE snapshots; CREATE VIEW snapshots AS SELECT 0 AS height, NULL AS state",
    ],
)
def test_reading_balances_from_a_forged_store_fails(data_dir: Path, script: str) -> None:
    with closing(sqlite3.connect(data_dir / "store.db")) as store:
        store.executescript(script)
    with pytest.raises(OperatorError, match="cannot read the chip balances"):
        read_last_chips(data_dir)


def test_status_prints_no_terminal_escapes_from_the_table_name(
    data_dir: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    table = read_checksummed(data_dir / "table.bin", TABLE_TAG, TABLE_BYTES_MAX)
    forged = table.replace(b"demo", b"\x1b]0\x07")
    write_atomic(data_dir / "table.bin", TABLE_TAG, forged, replace=True)
    assert run_command(["status", "--data", str(data_dir)]) == 0
    assert "\x1b" not in capsys.readouterr().out
