"""A start reads little of the earlier games, and still finds each result that a crash has lost."""

import shutil
import sqlite3

import pytest

from node.api import host_table
from node.group.stored_tables import read_games
from node.results import stored_games
from node.storage.config import DataDir
from node.storage.player import unlock_keys
from tests.node.processes import UNTIMED_RULES

pytestmark = pytest.mark.slow


async def play(root, *, ends):
    async with host_table("Anna", rules=UNTIMED_RULES, data_dir=root) as anna:
        session = await anna.sit()
        if not (await anna.view()).own.bets:
            await session.bet("pass 10")
        await session.bet("field 5")
        await session.roll()
        if ends:
            await anna.leave()


def record_calls(monkeypatch, module, name):
    calls, function = [], getattr(module, name)

    def recording(first, *rest, **options):
        calls.append(str(first))
        return function(first, *rest, **options)

    monkeypatch.setattr(module, name, recording)
    return calls


def summaries(root):
    data_dir = DataDir(root)
    return [game.summary for game in read_games(data_dir, unlock_keys(data_dir))[1]]


async def test_host_opens_no_database_and_no_table_file_of_an_older_game(tmp_path, monkeypatch):
    await play(tmp_path, ends=True)
    (oldest,) = DataDir(tmp_path).table_ids()
    await play(tmp_path, ends=True)
    opened = record_calls(monkeypatch, sqlite3, "connect")
    loaded = record_calls(monkeypatch, stored_games, "load_table")
    async with host_table("Anna", data_dir=tmp_path):
        for paths in opened, loaded:
            assert paths
            assert not [path for path in paths if oldest.hex() in path]


async def test_unfinished_game_is_examined_again_only_after_a_change(tmp_path, monkeypatch):
    root, backup = tmp_path / "anna", tmp_path / "results"
    await play(root, ends=False)
    first = summaries(root)
    opened = record_calls(monkeypatch, sqlite3, "connect")
    assert (summaries(root), opened) == (first, [])

    mark = DataDir(root).require_current().root / "result.mark"
    old_mark = mark.read_bytes()
    shutil.copytree(root / "results", backup)
    await play(root, ends=False)
    second = summaries(root)
    assert second[0].height > first[0].height
    for content in old_mark, mark.read_bytes(), b"":  # The newer result is lost each time.
        shutil.rmtree(root / "results")
        shutil.copytree(backup, root / "results")
        mark.write_bytes(content)
        assert summaries(root) == second
