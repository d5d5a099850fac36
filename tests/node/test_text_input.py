"""Files and redirected input are read as an editor or a shell saves them."""

import io
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from netsim.scenario.plugin_file import read_plugin
from netsim.scenario.sources import read_scenario_text
from node.bots.strategies.user_file import StrategyFile
from node.errors import OperatorError
from node.storage.config import DataDir, read_config
from node.storage.folder import REDIRECT_FILE, find_folder
from node.text_input import _DetectingDecoder, decode_text, detect_stdin_encoding, read_text

NAME = "Zo\xeb \u845b\U0001f3b2"
Save = Callable[[str], bytes]


@pytest.fixture(params=["utf-8", "utf-16-le", "utf-16-be", "utf-32-le"])
def encoding(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(params=["", "\ufeff"])
def save(request: pytest.FixtureRequest, encoding: str) -> Save:
    return lambda text: f"{request.param}{text}".replace("\n", "\r\n").encode(encoding)


def test_every_kind_of_file_is_read(tmp_path: Path, save: Save) -> None:
    DataDir(tmp_path).config.write_bytes(save(f'nickname = "{NAME}"\n'))
    assert read_config(DataDir(tmp_path)).nickname == NAME
    (tmp_path / REDIRECT_FILE).write_bytes(save(f"{tmp_path / NAME}\n"))
    assert find_folder(tmp_path) == tmp_path / NAME

    source = f'# coding: utf-8\ndef strategy(table):\n    "{NAME}"\n'
    (file := tmp_path / "mine.py").write_bytes(save(source))
    assert read_scenario_text(str(file)) == read_plugin(file).source == source
    assert StrategyFile(str(file), lambda _view: 0, pytest.fail).load().__doc__ == NAME


def test_redirected_input_is_read(monkeypatch: pytest.MonkeyPatch, save: Save) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(save(f"sit\n{NAME}")), "ascii"))
    detect_stdin_encoding()
    assert [sys.stdin.readline(100) for _ in range(3)] == ["sit\n", NAME, ""]


def test_short_line_from_a_slow_pipe_is_not_held_back(save: Save) -> None:
    decoder = _DetectingDecoder()
    assert "".join(decoder.decode(bytes([byte])) for byte in save("y\n")) == "y\r\n"


@pytest.mark.parametrize(
    "data",
    [b"# caf\xe9\n", b"a = 1\n" + "b = 2".encode("utf-16-le"), "a = 1".encode("utf-16")[:-1]],
    ids=["code page", "two encodings", "truncated"],
)
def test_other_files_are_refused_with_advice(tmp_path: Path, data: bytes) -> None:
    (file := tmp_path / "mine.py").write_bytes(data)
    for read in (read_scenario_text, read_plugin):
        with pytest.raises(OperatorError, match=r"mine\.py.*save it as UTF-8"):
            read(str(file))


def test_python_file_may_declare_a_code_page() -> None:
    assert decode_text(b"# coding: cp1252\n# \x80", is_python=True).endswith("\u20ac")


def test_file_over_the_limit_is_refused(tmp_path: Path) -> None:
    (file := tmp_path / "text").write_bytes(b"abc")
    assert read_text(file, 3) == "abc"
    with pytest.raises(ValueError, match="limit of 2 bytes"):
        read_text(file, 2)
