"""`export` and `import` move a seat to another data directory and disable the old one."""

import re
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import astuple

from consensus.encoding import encode
from consensus.protocol.effects import VoteLogged
from node import system
from node.admission.roster import Entry, Roster, load_roster, save_roster
from node.errors import OperatorError
from node.offline.seat_export import export_seat, import_seat
from node.storage.config import DataDir
from node.storage.files import write_atomic
from node.storage.journal import NodeJournal
from node.storage.keystore import load_keys
from node.storage.table_file import TABLE_TAG, load_table
from node.storage.watermark import SigningWatermark
from tests.node.processes import (
    is_node_running,
    new_data_dir,
    run_checked,
    start,
    table_root,
    wait_until,
)
from tests.node.storage.test_foreign_files import assert_refused_without_change, new_seat


@pytest.mark.process
@pytest.mark.slow
def test_imported_seat_plays_at_once_and_the_exported_data_dir_is_disabled(tmp_path: Path) -> None:
    old, new, file = new_data_dir(tmp_path / "anna"), tmp_path / "new", tmp_path / "seat"
    no_automatic_roll = ("--rule", "betting_max_ms=600000")
    with start("host", "--data", old, "--name", "alone", "--seats", 1, *no_automatic_roll) as host:
        wait_until(lambda: is_node_running(old))
        assert (
            "another node is already running"
            in run_checked("export", file, "--data", old, code=1)[1]
        )
        host.terminate()
    run_checked("play", "--data", old, stdin_text="sit\npass 10\n")
    run_checked("export", file, "--data", old)
    assert not system.privacy_problem(file)
    for command in ("run", "play"):
        assert f"was exported to {file}" in run_checked(command, "--data", old, code=2)[1]
    assert "already exists" in run_checked("export", file, "--data", old, code=1)[1]
    run_checked("import", file, "--data", new)
    assert not file.exists()
    # A one-player table has no peers for a recovery check, so the imported seat must be able to
    # vote without one.
    output, _ = run_checked("play", "--data", new, stdin_text="roll\n")
    assert "pass 10" in output
    assert re.search(r"\n +1 +\d \d +=", output)
    assert "already has keys" in run_checked("import", file, "--data", new, code=1)[1]
    # When the seat returns, SQLite's stale log must not be applied to the imported store.
    run_checked("export", file, "--data", new)
    stale = table_root(old) / "store.db-wal"
    stale.write_bytes(b"of an older store")
    run_checked("import", file, "--data", old)
    assert not stale.exists()
    assert "roll 1" in run_checked("play", "--data", old, stdin_text="")[0]


def test_roster_moves_with_the_seat_and_an_old_guest_invite_stays_behind(tmp_path: Path) -> None:
    old, new, group = new_seat(tmp_path / "anna"), DataDir(tmp_path / "new"), bytes(range(16))
    roster = Roster((Entry(bytes(32), "ben"),), (Entry(b"e" * 32, "eve", guest=1),), b"salt")
    save_roster(old.roster(group), roster)
    (invite := old.root / "guests.invite").write_bytes(b"of an earlier version")
    export_seat(old, tmp_path / "seat")
    import_seat(new, tmp_path / "seat")
    assert load_roster(new.roster(group)) == roster
    assert invite.exists()
    assert not (new.root / invite.name).exists()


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
    assert "uses rules version 7, but this version of BitCraps uses 9: start a new game" in error
    assert "other version" in run_checked("tables", "--data", data_dir.root)[0]
    with start("host", "--data", data_dir.root, "--name", "new", "--seats", 1) as host:
        wait_until(lambda: is_node_running(data_dir.root))
        host.terminate()
    assert {file: file.read_bytes() for file in kept} == kept


@pytest.mark.parametrize("content", [b"", b"x" * 5_000, b"\0" * 10_240])
def test_import_rejects_and_keeps_a_file_that_is_not_a_seat_archive(
    tmp_path: Path, content: bytes
) -> None:
    file = tmp_path / "seat"
    file.write_bytes(content)
    with pytest.raises(OperatorError, match="cannot"):
        import_seat(DataDir(tmp_path / "new"), file)
    assert file.exists()


KILL_AT_SYNC = """
import os, sys
from pathlib import Path
from node import system
from node.offline import seat_export
from node.storage.config import DataDir

function, root, file, syncs = sys.argv[1:]
remaining = iter(range(int(syncs)))
system.sync = system.sync_directory = lambda _: next(remaining, None) is None and os._exit(9)
getattr(seat_export, function)(DataDir(Path(root)), Path(file))
"""


def kill_at_sync(function: str, data_dir: DataDir, file: Path, syncs: int) -> None:
    """Run a function of `seat_export` in a process that is killed after `syncs` disk syncs."""
    command = [sys.executable, "-c", KILL_AT_SYNC, function, data_dir.root, file, str(syncs)]
    assert subprocess.run(list(map(str, command)), check=False).returncode == 9


def copy_privately(source: str, target: str) -> None:
    with system.create_private(Path(target)) as copy:
        copy.write(Path(source).read_bytes())


def files_with(content: bytes, root: Path) -> set[Path]:
    return {path for path in root.rglob("*") if path.is_file() and content in path.read_bytes()}


def store_vote(data_dir: DataDir, view: int) -> None:
    chain_id = load_table(data_dir.require_current().table).chain_id
    owner = load_keys(data_dir.identity).identity.public_key
    watermark = SigningWatermark(table_root(data_dir.root), chain_id)
    vote = VoteLogged(epoch=0, view=view, kind=1, digest=bytes(32), envelope=b"vote")
    with closing(NodeJournal(table_root(data_dir.root), chain_id, owner, watermark)) as journal:
        journal.append([vote])


@pytest.mark.process
def test_killed_export_leaves_keys_only_in_the_named_file_which_cannot_be_imported(
    tmp_path: Path,
) -> None:
    old, file = new_seat(tmp_path / "anna"), tmp_path / "seat"
    store_vote(old, 1)
    kill_at_sync("export_seat", old, file, 0)
    assert files_with(old.identity.read_bytes(), tmp_path) == {old.identity, file}
    assert not old.moved.exists()
    with pytest.raises(OperatorError, match="corrupt"):
        import_seat(DataDir(tmp_path / "new"), file)


@pytest.mark.process
def test_repeating_a_killed_import_removes_its_copy_of_the_keys(tmp_path: Path) -> None:
    old, new, file = new_seat(tmp_path / "anna"), DataDir(tmp_path / "new"), tmp_path / "seat"
    export_seat(old, file)
    kill_at_sync("import_seat", new, file, 1)
    import_seat(new, file)
    assert files_with(old.identity.read_bytes(), tmp_path) == {old.identity, new.identity}


def test_exported_directory_cannot_be_exported_again(tmp_path: Path) -> None:
    export_seat(old := new_seat(tmp_path / "anna"), tmp_path / "first")
    with pytest.raises(OperatorError, match=r"was exported to \S*first: play"):
        export_seat(old, tmp_path / "second")
    assert not (tmp_path / "second").exists()


def test_archive_that_lacks_a_vote_of_the_directory_is_refused(tmp_path: Path) -> None:
    data_dir, file, stale = new_seat(tmp_path / "anna"), tmp_path / "seat", tmp_path / "stale"
    store_vote(data_dir, 1)
    export_seat(data_dir, file)
    shutil.copy(file, stale)
    import_seat(data_dir, file)
    store_vote(data_dir, 2)  # The watermark already covers this view.
    export_seat(data_dir, file)
    assert_refused_without_change(tmp_path, data_dir.root, stale, "is older than the seat")
    import_seat(data_dir, file)


@pytest.mark.parametrize("source", ["anna", "backup"])
def test_imported_seat_needs_the_recovery_check_only_if_a_copy_was_exported(
    source: str, tmp_path: Path
) -> None:
    store_vote(original := new_seat(tmp_path / "anna"), 1)
    shutil.copytree(original.root, tmp_path / "backup", copy_function=copy_privately)
    export_seat(DataDir(tmp_path / source), tmp_path / "seat")
    import_seat(DataDir(tmp_path / "new"), tmp_path / "seat")
    watermark = SigningWatermark(
        table_root(tmp_path / "new"), load_table(original.require_current().table).chain_id
    )
    assert watermark.signing_floor((0, 1)).view == (0 if source == "anna" else None)
