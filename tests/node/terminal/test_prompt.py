"""The prompt on a real pseudo-terminal, judged by what the screen shows."""

import os
import re
import select
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pytest

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import ROOT, spawn_on_terminal

pytestmark = [pytest.mark.process, pytest.mark.posix("pseudo-terminals and SIGUSR1")]

PROGRAM = [sys.executable, "-m", "tests.node.terminal.keyboard_program"]
UP, LEFT, CTRL_C, CTRL_D, CTRL_U = "\x1b[A", "\x1b[D", "\x03", "\x04", "\x15"
ENDED = "ended, prompt_toolkit imported: True"


def render(output: str) -> list[str]:
    """Return the lines that a VT100 terminal shows after `output`, without wrapping them."""
    lines, row, column = [""], 0, 0
    for digits, code, char in re.findall(r"(?s)\x1b\[([0-9;?]*)([A-Za-z])|(.)", output):
        count = int(digits) if digits.isdigit() else 1
        match code or ord(char):
            case "A":
                row -= count
            case "C":
                column += count
            case "D" | 8:
                column = max(0, column - count)
            case "J":
                lines[row:] = [lines[row][:column]]
            case "K":
                lines[row] = lines[row][:column]
            case 10:
                row += 1
                lines += [""] * (row + 1 - len(lines))
            case 13:
                column = 0
            case 7 | str():  # The bell and the other escape sequences draw nothing.
                pass
            case _:
                lines[row] = lines[row][:column].ljust(column) + char + lines[row][column + 1 :]
                column += 1
    return [line.rstrip() for line in "\n".join(lines).rstrip().splitlines()]


class Screen:
    """The program's terminal."""

    def __init__(self, term: str, argv: list[str] = PROGRAM) -> None:
        self.process, self.fd = spawn_on_terminal(argv, term)
        self.output = b""

    def press(self, keys: str) -> None:
        os.write(self.fd, keys.encode())

    def expect(self, *last_lines: str) -> None:
        """Wait until the screen ends with these lines."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (lines := render(self.output.decode()))[-len(last_lines) :] != list(last_lines):
            assert time.monotonic() < deadline, lines
            if select.select([self.fd], [], [], 0.2)[0]:
                with suppress(OSError):  # The program has exited.
                    self.output += os.read(self.fd, 65536)

    def is_raw(self) -> bool:
        if sys.platform == "win32":
            pytest.skip("Windows has no pseudo-terminals")
        import termios

        return not termios.tcgetattr(self.fd)[3] & (termios.ECHO | termios.ICANON | termios.ISIG)


@contextmanager
def open_screen(term: str) -> Iterator[Screen]:
    screen = Screen(term)
    try:
        yield screen
    finally:
        screen.process.kill()
        os.close(screen.fd)
        screen.process.wait()


@pytest.fixture
def screen() -> Iterator[Screen]:
    with open_screen("xterm") as screen:
        screen.expect("bitcraps>")
        yield screen


@pytest.fixture(scope="module")
def shared() -> Iterator[Screen]:
    """A screen that each test leaves at an empty prompt."""
    with open_screen("xterm") as screen:
        screen.expect("bitcraps>")
        yield screen


def test_output_appears_above_the_line_being_typed(shared: Screen) -> None:
    shared.press(f"first\rpass 0{LEFT}")
    shared.expect("bitcraps> first", "got 'first' of 6", "bitcraps> pass 0")
    shared.process.send_signal(signal.Signals["SIGUSR1"])
    shared.expect("got 'first' of 6", "echo", "error", "print in a thread", "bitcraps> pass 0")
    shared.press("1\r")
    shared.expect("print in a thread", "bitcraps> pass 10", "got 'pass 10' of 8", "bitcraps>")


def test_tab_completes_and_up_recalls(shared: Screen) -> None:
    shared.press("pl\t")
    shared.expect("bitcraps> place")
    shared.press(" 6\r")
    shared.expect("got 'place 6' of 8", "bitcraps>")
    shared.press(UP)
    shared.expect("got 'place 6' of 8", "bitcraps> place 6")
    shared.press(CTRL_U)
    shared.expect("got 'place 6' of 8", "bitcraps>")


def test_pasted_lines_are_separate_commands(screen: Screen) -> None:
    screen.press("\x1b[200~sit\rready\r\x1b[201~\r" + CTRL_D)
    screen.expect(ENDED)
    lines = [line for line in render(screen.output.decode()) if line.startswith("got")]
    assert lines == ["got 'sit' of 4", "got 'ready' of 6"]


def test_long_line_is_truncated(shared: Screen) -> None:
    shared.press("x" * 500 + "\r")
    shared.expect(f"got '{'x' * 20}' of 202", "bitcraps>")


def test_ctrl_d_does_not_end_the_input_within_a_line(shared: Screen) -> None:
    shared.press(f"sit{CTRL_D}\r")
    shared.expect("bitcraps> sit", "got 'sit' of 4", "bitcraps>")


@pytest.mark.parametrize(
    ("keys", "last_line"),
    [(CTRL_D, ENDED), (f"pass{CTRL_C}", "interrupted"), ("fail\r", "failed"), ("", ENDED)],
    ids=["ctrl-d", "ctrl-c", "error", "sigterm"],
)
def test_every_exit_restores_the_terminal(screen: Screen, keys: str, last_line: str) -> None:
    assert screen.is_raw()
    if keys:
        screen.press(keys)
    else:
        screen.process.terminate()
    screen.expect(last_line)
    assert not screen.is_raw()
    assert screen.process.wait(TIMEOUT_SECONDS) == 0


def test_program_exits_cleanly_if_the_terminal_closes_before_sighup_arrives() -> None:
    """The kernel signals only the shell, which passes the signal on later or, as here, never."""
    screen = Screen("xterm", ["/bin/sh", "-c", 'trap : HUP; "$@"; exit $?', "sh", *PROGRAM])
    try:
        screen.expect("bitcraps>")
    finally:
        os.close(screen.fd)
    assert screen.process.wait(TIMEOUT_SECONDS) == 0


def test_dumb_terminal_reads_plain_lines() -> None:
    with open_screen("dumb") as screen:
        screen.press("sit\r" + CTRL_D)
        screen.expect("sit", "got 'sit' of 4", "ended, prompt_toolkit imported: False")
        assert b"\x1b" not in screen.output


def test_pipe_reads_plain_lines() -> None:
    output = subprocess.check_output(PROGRAM, input="sit\n", text=True, cwd=ROOT)
    assert output == "got 'sit' of 4\nended, prompt_toolkit imported: False\n"
