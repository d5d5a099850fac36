"""Files and redirected input are read as an editor or a shell saves them."""

import io
import os
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from netsim.scenario.plugin_file import read_plugin
from netsim.scenario.sources import read_scenario_text
from node.bots.strategies.user_file import StrategyFile
from node.cli.options import read_invite
from node.errors import OperatorError
from node.group.cluster import read_secret
from node.storage.config import DataDir, read_config
from node.storage.folder import REDIRECT_FILE, find_folder
from node.terminal.console import Keyboard
from node.text_input import read_text, use_utf8_stdin

NAME = "Zo\xeb \u845b\U0001f3b2"
Save = Callable[[str], bytes]


@pytest.fixture(params=["utf-8", "utf-8-sig"])
def save(request: pytest.FixtureRequest) -> Save:
    return lambda text: text.replace("\n", "\r\n").encode(request.param)


def redirect_input(monkeypatch, data):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data), "ascii"))
    use_utf8_stdin()


def test_every_kind_of_file_is_read(tmp_path: Path, save: Save) -> None:
    DataDir(tmp_path).config.write_bytes(save(f'nickname = "{NAME}"\n'))
    assert read_config(DataDir(tmp_path)).nickname == NAME
    (tmp_path / REDIRECT_FILE).write_bytes(save(f"{tmp_path / NAME}\n"))
    assert find_folder(tmp_path) == tmp_path / NAME

    source = f'# coding: utf-8\ndef strategy(table):\n    "{NAME}"\n'
    (file := tmp_path / "mine.py").write_bytes(save(source))
    assert read_scenario_text(str(file)) == read_plugin(file).source == source
    assert StrategyFile(str(file), pytest.fail).load().__doc__ == NAME


def test_redirected_input_is_read(monkeypatch: pytest.MonkeyPatch, save: Save) -> None:
    redirect_input(monkeypatch, save(f"sit\n{NAME}"))
    assert [sys.stdin.readline(100) for _ in range(3)] == ["sit\n", NAME, ""]


def test_invite_in_utf16_is_refused_with_advice(monkeypatch):
    redirect_input(monkeypatch, "bitcraps".encode("utf-16"))
    with pytest.raises(OperatorError, match="save it as UTF-8"):
        read_invite(("-",))


@pytest.mark.parametrize("data", [b"\n" * 100_000, b"bitcraps5:" + b"A" * 1_000_000], ids=len)
def test_search_for_an_invite_stops_at_its_limit(monkeypatch, data):
    redirect_input(monkeypatch, data)
    with pytest.raises(OperatorError, match="limit of 1,000 lines and 65,536 characters"):
        read_invite(("-",))
    assert sys.stdin.read()


@pytest.mark.real_os("reads standard input in a thread")
async def test_long_command_arrives_before_its_end_and_spoils_no_other(monkeypatch):
    reader, writer = os.pipe()
    with os.fdopen(reader) as stdin, os.fdopen(writer, "w") as pipe:
        monkeypatch.setattr(sys, "stdin", stdin)
        read = Keyboard()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(read.read_input)
            print("x" * 1_000, end="", file=pipe, flush=True)
            assert await read() == "x" * 202
            print("x\nsit", file=pipe)
            pipe.close()
            assert [await read(), await read()] == ["sit\n", ""]
            nursery.cancel_scope.cancel()


@pytest.mark.real_os("reads standard input in a thread")
async def test_commands_in_utf16_fail_with_advice(monkeypatch, capsys):
    redirect_input(monkeypatch, "sit".encode("utf-16"))
    read = Keyboard()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(read.read_input)
        assert (await read(), read.failures) == ("", 1)
        nursery.cancel_scope.cancel()
    assert "save it as UTF-8" in capsys.readouterr().err


@pytest.mark.parametrize(
    "data",
    [
        b"# caf\xe9\n",
        b"a = 1\n" + "b = 2".encode("utf-16-le"),
        "a = 1".encode("utf-16"),
        "a = 1".encode("utf-32-be"),
    ],
    ids=["code page", "two encodings", "UTF-16", "UTF-32 without a mark"],
)
def test_other_files_are_refused_with_advice(tmp_path: Path, data: bytes) -> None:
    for file in tmp_path / "mine.py", DataDir(tmp_path).config, tmp_path / REDIRECT_FILE:
        file.write_bytes(data)
    file = tmp_path / "mine.py"
    for read in (
        lambda: read_scenario_text(str(file)),
        lambda: read_plugin(file),
        lambda: read_secret(file),
        lambda: StrategyFile(str(file), pytest.fail),
        lambda: read_config(DataDir(tmp_path)),
        lambda: find_folder(tmp_path),
    ):
        with pytest.raises(OperatorError, match="save it as UTF-8") as refusal:
            read()
        assert str(tmp_path) in str(refusal.value)


def test_file_over_the_limit_is_refused(tmp_path: Path) -> None:
    (file := tmp_path / "text").write_bytes(b"abc")
    assert read_text(file, 3) == "abc"
    with pytest.raises(ValueError, match="limit of 2 bytes"):
        read_text(file, 2)
