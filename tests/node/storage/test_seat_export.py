"""`export` and `import` move a seat to another data directory and disable the old one."""

import re
from pathlib import Path

import pytest

from node.errors import OperatorError
from node.storage.config import DataDir
from node.storage.seat_export import import_seat
from tests.node.processes import is_node_running, new_data_dir, run_checked, start, wait_until


@pytest.mark.process
@pytest.mark.slow
def test_imported_seat_plays_at_once_and_the_exported_data_dir_is_disabled(tmp_path: Path) -> None:
    old, new, file = new_data_dir(tmp_path / "anna"), tmp_path / "new", tmp_path / "seat"
    with start("host", "--data", old, "--name", "alone", "--seats", 1) as host:
        wait_until(lambda: is_node_running(old))
        assert (
            "another node is already running"
            in run_checked("export", file, "--data", old, code=1)[1]
        )
        host.terminate()
    run_checked("play", "--data", old, stdin_text="sit\npass 10\nquit\n")
    run_checked("export", file, "--data", old)
    assert file.stat().st_mode & 0o777 == 0o600
    for command in ("run", "play"):
        assert f"was exported to {file}" in run_checked(command, "--data", old, code=2)[1]
    assert "already exists" in run_checked("export", file, "--data", old, code=1)[1]
    run_checked("import", file, "--data", new)
    assert not file.exists()
    # A one-player table has no peers for a recovery check, so the imported seat must be able to
    # vote without one.
    output, _ = run_checked("play", "--data", new, stdin_text="roll\nquit\n")
    assert "pass 10" in output
    assert re.search(r"\n +1 +\d \d +=", output)
    assert "already has keys" in run_checked("import", file, "--data", new, code=1)[1]
    # When the seat returns, SQLite's stale log must not be applied to the imported store.
    run_checked("export", file, "--data", new)
    stale = old / "store.db-wal"
    stale.write_bytes(b"of an older store")
    run_checked("import", file, "--data", old)
    assert not stale.exists()
    assert "roll 1" in run_checked("play", "--data", old, stdin_text="quit\n")[0]


@pytest.mark.parametrize("content", [b"", b"x" * 5_000, b"\0" * 10_240])
def test_import_rejects_and_keeps_a_file_that_is_not_a_seat_archive(
    tmp_path: Path, content: bytes
) -> None:
    file = tmp_path / "seat"
    file.write_bytes(content)
    with pytest.raises(OperatorError, match="cannot"):
        import_seat(DataDir(tmp_path / "new"), file)
    assert file.exists()
