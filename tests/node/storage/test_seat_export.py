"""A seat is moved to another folder in one file: it votes there at once, and never again here."""

import re
import tarfile
from pathlib import Path

import pytest

from node.errors import OperatorError
from node.storage.config import DataDir
from node.storage.seat_export import import_seat
from tests.node.processes import answers, new_folder, once, start, wait_until


@pytest.mark.slow
def test_a_seat_goes_on_elsewhere_and_the_old_folder_rests(tmp_path: Path) -> None:
    old, new, file = new_folder(tmp_path / "anna"), tmp_path / "new", tmp_path / "seat"
    with start("host", "--data", old, "--name", "alone", "--seats", 1) as host:
        wait_until(lambda: answers(old))
        assert "another node runs" in once("export", file, "--data", old, code=1)[1]
        host.terminate()
    once("play", "--data", old, typed="sit\npass 10\nquit\n")
    once("export", file, "--data", old)
    assert file.stat().st_mode & 0o777 == 0o600
    for command in ("run", "play"):
        assert f"has moved into {file}" in once(command, "--data", old, code=2)[1]
    assert "exists already" in once("export", file, "--data", old, code=1)[1]
    once("import", file, "--data", new)
    assert not file.exists()
    # Alone at the table nobody could tell a copy how far it has voted: this one knows.
    shown, _ = once("play", "--data", new, typed="roll\nquit\n")
    assert "pass 10" in shown
    assert re.search(r"\n +1 +\d \d +=", shown)
    assert "has keys already" in once("import", file, "--data", new, code=1)[1]
    # Back home, what is left there of the old store must not be read as part of the new one.
    once("export", file, "--data", new)
    stale = old / "store.db-wal"
    stale.write_bytes(b"of an older store")
    once("import", file, "--data", old)
    assert not stale.exists()
    assert "roll 1" in once("play", "--data", old, typed="quit\n")[0]


def test_a_file_that_was_cut_off_leaves_nothing_behind(tmp_path: Path) -> None:
    file, here = tmp_path / "seat", DataDir(tmp_path / "new")
    with tarfile.open(file, "w") as archive:
        archive.add(new_folder(tmp_path / "anna") / "identity.key", "identity.key")
        archive.add(__file__, "table.bin")
    file.write_bytes(file.read_bytes()[:2_000])
    for _ in range(2):  # the second try is refused for the same reason
        with pytest.raises(OperatorError, match="cannot"):
            import_seat(here, file)
    assert not here.identity.exists()


@pytest.mark.parametrize("content", [b"", b"x" * 5_000, b"\0" * 10_240])
def test_a_file_that_is_no_seat_is_refused(tmp_path: Path, content: bytes) -> None:
    file = tmp_path / "seat"
    file.write_bytes(content)
    with pytest.raises(OperatorError, match="cannot"):
        import_seat(DataDir(tmp_path / "new"), file)
    assert file.exists()
