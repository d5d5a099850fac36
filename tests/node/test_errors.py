"""Messages are safe to print, and their commands can be pasted into a shell."""

import shlex
import sys
from pathlib import Path

import pytest

from node.errors import install_hint, printable
from node.replica.names import normalize_name, validate_name


def test_install_hint_quotes_an_interpreter_path_with_a_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    python = str(tmp_path / "Anna Smith" / "python")
    monkeypatch.setattr(sys, "executable", python)
    command = install_hint("ble").split("`")[1]
    assert shlex.split(command) == [python, "-P", "-m", "pip", "install", "-e", ".[ble]"]


@pytest.mark.parametrize(
    "name",
    [
        "\u2764\ufe0f\u200d\U0001f525",
        "\u0639\u200c\u0631",
        "\u1820\u180e\u1820",
        "\u845b\U000e0100",
        "\U0001f3f4\U000e0067\U000e0062\U000e0065\U000e006e\U000e0067\U000e007f",
    ],
)
def test_invisible_characters_of_a_valid_name_are_printed(name: str) -> None:
    assert (validate_name("name", name), printable(name)) == (None, name)


def test_every_visible_character_is_printed_even_if_python_does_not_know_it() -> None:
    text = normalize_name("".join(map(chr, (*range(0xA1, 0xD800), *range(0xF900, 0x20000)))))
    assert set(text) - set(printable(text)) == set()


def test_controls_of_the_terminal_and_of_text_direction_are_replaced() -> None:
    controls = "\0\b\r\x1b\x7f\x85\x9b\u061c\u200b\u200f\u2028\u202e\u2066\ud800"
    assert printable(controls) == "\ufffd" * len(controls)
