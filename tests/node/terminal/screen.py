"""A program on a real pseudo-terminal, and what its screen shows."""

import os
import re
import select
import sys
import time
from contextlib import suppress

import pytest

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import spawn_on_terminal

UP, LEFT, CTRL_C, CTRL_D, CTRL_U = "\x1b[A", "\x1b[D", "\x03", "\x04", "\x15"
CTRL_Q, CTRL_S, CTRL_Z = "\x11", "\x13", "\x1a"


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

    def __init__(self, term: str, argv: list[str]) -> None:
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
