"""Standings and game reports from a data directory in which no table is running."""

from contextlib import nullcontext
from functools import partial

import trio

from node.errors import OperatorError
from node.results.game_report import GameReport, build_game_report
from node.results.inspection import read_result
from node.results.report import StandingsReport, build_report, find_result
from node.results.result_store import ResultStore
from node.runtime.saved_statistics import read_history
from node.storage.config import DataDir
from node.storage.files import exists, lock_data_dir
from node.storage.table_file import OtherVersionError


class StoredReports:
    """Serves standings and game reports from a data directory's files, without a running node.

    It answers the same requests for results as `OpenTable`, and reads in a worker thread. Every
    method raises `OperatorError` if there is no such result or a file cannot be used.
    """

    def __init__(self, data_dir: DataDir) -> None:
        """Serve the results in `data_dir`, which need not exist."""
        self._data_dir = data_dir

    async def standings(self, group: str = "", result: str = "") -> StandingsReport:
        """Return the standings of a game and of its group. See `GetStandings`."""
        return await trio.to_thread.run_sync(self._read_standings, group, result)

    async def game_report(self, result: str = "") -> GameReport:
        """Return a game's standings and charts, as the request `GetReport` does.

        `result` is the id of a result or of a table, or "" for the current or latest game.
        """
        standings = await self.standings(result=result)
        read = partial(read_history, self._data_dir)
        return await trio.to_thread.run_sync(build_game_report, standings, read)

    async def decide_result(self, result: str, *, counts: bool) -> StandingsReport:
        """Confirm or reject the game result with id `result`, and return that game's standings.

        This changes the data directory itself, so no node may be running in it.
        """
        shown = await trio.to_thread.run_sync(lambda: self._decide(result, counts=counts))
        return await self.standings(result=shown)

    def _decide(self, result: str, *, counts: bool) -> str:
        # Checked first, because taking the lock would create a missing data directory.
        find_result(self._open_results().all(), result)
        with lock_data_dir(self._data_dir.root):
            return self._open_results().decide(result, counts=counts)

    def set_alias(self, device: str, name: str) -> None:
        """Set the player name under which a device's results count in the standings.

        No node may be running on the data directory.
        """
        with (
            lock_data_dir(self._data_dir.root) if exists(self._data_dir.results) else nullcontext()
        ):
            self._open_results().set_alias(device, name)

    def _open_results(self) -> ResultStore:
        # Only adding a result needs the player's identity.
        return ResultStore(self._data_dir.results, b"")

    def _read_standings(self, group: str, result: str) -> StandingsReport:
        store = self._open_results()
        current, problems = None, list(store.damaged)
        try:
            table_dir = self._data_dir.current()
            current = None if table_dir is None else read_result(table_dir)
        except OtherVersionError:
            pass  # A table with other rules cannot be replayed, so its stored result is used.
        except OperatorError as error:
            problems.append(f"the current table cannot be read: {error}")
        if problems and current is None and not store.groups():
            raise OperatorError(problems[0])
        return build_report(
            store.all(), current, group=group, result=result, labels=store.labels, damaged=problems
        )
