"""The progress line fits the terminal, and is erased at the end."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr
from pathlib import Path

import pytest

from netsim.cli import cli as netsim
from node.cli.main import run_command
from node.cli.progress import ProgressLine, showing_activity
from tests.netsim.scenarios import LIVENESS_FAILURE_SCENARIO

pytestmark = pytest.mark.posix("opens a pseudo-terminal")


@contextmanager
def stderr_on_terminal() -> Iterator[int]:
    """Yield the file descriptor from which to read a terminal with 40 columns."""
    if sys.platform == "win32":
        raise NotImplementedError
    import termios

    screen, device = os.openpty()
    termios.tcsetwinsize(device, (24, 40))
    with (
        os.fdopen(screen, "rb"),
        os.fdopen(device, "w", encoding="utf-8") as stream,
        redirect_stderr(stream),
    ):
        yield screen


def read_until(screen: int, end: bytes) -> bytes:
    output = b""
    while not output.endswith(end):
        output += os.read(screen, 1)
    return output


@pytest.mark.parametrize(("char", "shown"), [("x", "x" * 39), ("山", "山" * 19 + " ")])
def test_line_never_wraps_and_is_erased(char: str, shown: str) -> None:
    with stderr_on_terminal() as screen:
        with ProgressLine() as line:
            line.draw(char * 100)
        sys.stderr.write("$\n")
        assert read_until(screen, b"$").split(b"\r") == [b"", shown.encode(), b" " * 39, b"$"]


def test_simulation_predicts_no_end_once_its_duration_has_passed(tmp_path, monkeypatch):
    monkeypatch.setattr("node.cli.progress.REDRAW_SECONDS", 0)
    (scenario := tmp_path / "stuck.toml").write_text(LIVENESS_FAILURE_SCENARIO, "utf-8")
    with stderr_on_terminal() as screen:
        with pytest.raises(SystemExit):
            netsim(["run", str(scenario), "--seed", "1", "--no-save"])
        sys.stderr.write("$\n")
        lines = {line.split(b" s ")[0]: line for line in read_until(screen, b"$").split(b"\r")}
    assert b"finishing" not in lines[b"3"]
    assert b"finishing" in lines[b"5"]


def test_work_continues_after_the_terminal_has_closed() -> None:
    with stderr_on_terminal() as screen, Path(os.devnull).open("rb") as null:
        drawn, new = ProgressLine(), ProgressLine()
        drawn.draw("x")
        os.dup2(null.fileno(), screen)
        drawn.clear()
        new.draw("x")
        assert not new.is_shown


def test_simulate_shows_its_progress(tmp_path: Path) -> None:
    with stderr_on_terminal() as screen:
        run_command(["simulate", "--data", str(tmp_path), "--strategy", "pass", "--hands", "2"])
        sys.stderr.write("$\n")
        assert b"0 of 2 hands" in read_until(screen, b"$")


@pytest.mark.slow
def test_activity_is_shown_while_the_main_thread_is_blocked() -> None:
    with stderr_on_terminal() as screen, showing_activity("reading"):
        assert read_until(screen, b"so far").startswith(b"\rreading, ")
