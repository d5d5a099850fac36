"""Every QR code in a terminal has its own colors, so that a light theme cannot invert it."""

import re
from collections.abc import Callable
from functools import partial

import click
import pytest

from node.terminal.console import print_guest_link, print_invite


@pytest.mark.parametrize("show", [print_guest_link, partial(print_invite, qr=True)])
def test_each_line_of_a_code_is_white_on_black(
    show: Callable[[str], None], capsys: pytest.CaptureFixture[str]
) -> None:
    with click.Context(click.Command("host"), color=True):
        show("https://example.org")
    _, *lines = "".join(capsys.readouterr()).splitlines()
    assert len(lines) > 10
    assert all(re.fullmatch(r"\x1b\[97;40m[█▀▄ ]+\x1b\[0m", line) for line in lines)
