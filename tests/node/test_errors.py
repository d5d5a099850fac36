"""The installation hint is a command that the user can paste into a shell."""

import shlex
import sys
from pathlib import Path

import pytest

from node.errors import install_hint


def test_install_hint_quotes_an_interpreter_path_with_a_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    python = str(tmp_path / "Anna Smith" / "python")
    monkeypatch.setattr(sys, "executable", python)
    command = install_hint("ble").split("`")[1]
    assert shlex.split(command) == [python, "-P", "-m", "pip", "install", "-e", ".[ble]"]
