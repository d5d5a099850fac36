"""Data directories of earlier versions are named in an error, and their files are kept."""

from pathlib import Path

import pytest
from msgspec.structs import astuple

from consensus.encoding import encode
from node.cli.main import run_command
from node.game.versions import NEWEST_RULES
from node.storage.files import write_atomic
from node.storage.table_file import TABLE_TAG, load_table
from tests.node.processes import (
    is_node_running,
    read_files,
    run_checked,
    start,
    wait_until,
)
from tests.node.storage.directories import new_seat


@pytest.mark.parametrize("command", ["run", "play", "host", "join"])
def test_directory_that_version_0_2_0_exported_does_not_start(
    command: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    root = new_seat(tmp_path / "anna").root
    (root / "moved.txt").write_text('seat\n{"00": [[0, 0], 0, 0]}')
    before = read_files(root)
    assert run_command([command, "--data", str(root)]) == 2
    assert capsys.readouterr().err == (
        f"bitcraps: the seat in {root} was exported, so its keys must not be used here: play on "
        "the computer that imported it, or choose another data directory\n"
    )
    assert read_files(root) == before


@pytest.mark.process
@pytest.mark.slow
def test_rules_7_table_is_refused_and_kept_and_its_directory_can_host_again(tmp_path: Path) -> None:
    data_dir = new_seat(tmp_path / "anna")
    path = data_dir.require_current().table
    table = load_table(path)
    _, name, (nonce,), *fields = astuple(table.descriptor)
    record = 1, (7, name, nonce, *fields), table.accepts, table.addresses
    write_atomic(path, TABLE_TAG, encode(record), replace=True)
    write_atomic(data_dir.root / "guests.invite", "guest-invite", b"s" * 16, replace=False)
    kept = {file: file.read_bytes() for file in (path, data_dir.root / "guests.invite")}
    error = run_checked("run", "--data", data_dir.root, code=2)[1]
    assert f"uses rules version 7, but this version of BitCraps uses {NEWEST_RULES}: " in error
    assert ": start a new game" in error
    assert "other version" in run_checked("tables", "--data", data_dir.root)[0]
    with start("host", "--data", data_dir.root, "--name", "new", "--seats", 1) as host:
        wait_until(lambda: is_node_running(data_dir.root))
        host.terminate()
    assert {file: file.read_bytes() for file in kept} == kept
