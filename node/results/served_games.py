"""Deletes the old games of an unattended server, so that its disk use stays level (PROTOCOL 15.8).

A game is deleted only if `Labels.served` lists it. It is listed before it has a database or a
result, and stays listed until its last file is gone. The next call thus finishes a deletion that
was interrupted, and a lost list deletes nothing.
"""

import logging
import shutil
from collections.abc import Collection
from contextlib import suppress

from msgspec.structs import replace

from node import system
from node.errors import OperatorError, trying_to
from node.recording.ring_buffer import RING_DIR
from node.results.people import ServedGame
from node.results.result_store import ResultStore
from node.results.stored_games import current_game
from node.runtime.saved_statistics import STATISTICS_FILE
from node.storage.config import DataDir
from node.storage.files import exists, lock_data_dir, remove_unfinished_files
from node.storage.store import STORE_FILE
from node.storage.table_file import Table
from node.storage.wal import WAL_FILE
from node.storage.watermark import SigningWatermark

log = logging.getLogger(__name__)

ROOM_BYTES_MIN = 16 << 20
"""With less free disk space, a server deletes old games that it would otherwise keep.

A table needs about a third of it to start, for its write-ahead logs.
"""


def enter_game(data_dir: DataDir, results: ResultStore, table: Table, *, kept: int) -> None:
    """Prepare a server for opening `table`: list its game if that is new, and delete older ones.

    At most `kept` games stay listed, including this one. Afterwards, `results` holds only this
    game. The caller holds the lock of the data directory, and runs no table.

    Raises:
        OperatorError: The list cannot be written. A game that cannot be deleted is only logged.
    """
    group, game = table.descriptor.group, table.descriptor.continues or table.chain_id
    results.limit_to(group, game)
    entry = results.labels.served_game(group, game)
    has_database = any(
        exists(data_dir.table_dir(chain_id).root / STORE_FILE, skips_closed=True)
        for chain_id in (game, table.chain_id)
    )
    if entry is None and not (has_database or results.all()):
        entry = ServedGame(group, game)
    older = [other for other in results.labels.served if other != entry]
    playable = [other for other in _last_of_each_group(results) if other.group != group]
    _delete_oldest(data_dir, results, older, playable, kept=kept if entry is None else kept - 1)
    if entry is not None:
        tables = tuple(dict.fromkeys((*entry.tables, table.chain_id)))
        results.mark_served(replace(entry, tables=tables))


def make_room(data_dir: DataDir) -> None:
    """If the disk is nearly full, delete what a server can spare until there is room.

    The older games go first, and then the current table's recording. Its database goes only if the
    game has ended. The node treats that like any loss of its votes (PROTOCOL 9.2).

    Raises:
        OperatorError: A node is running in the directory, or a file cannot be deleted.
    """
    if not (exists(data_dir.results) and _lacks_room(data_dir)):
        return
    with lock_data_dir(data_dir.root, writes_pid=False):
        results = ResultStore(data_dir.results, b"", is_limited=True)
        current = data_dir.current()
        chain_id = b"" if current is None else bytes.fromhex(current.root.name)
        older = [entry for entry in results.labels.served if chain_id not in entry.tables]
        is_served = len(older) < len(results.labels.served)
        _delete_oldest(data_dir, results, older, _last_of_each_group(results), kept=len(older))
        if current is None or not is_served:
            return
        if _lacks_room(data_dir):
            shutil.rmtree(current.root / RING_DIR, ignore_errors=True)
        if _lacks_room(data_dir) and (game := current_game(data_dir)) and game.has_ended:
            log.warning("game dropped table=%s reason=the disk is full", chain_id[:4].hex())
            SigningWatermark(current.root, chain_id).retire()
            # SQLite needs its working files for as long as the database exists.
            names = WAL_FILE, STATISTICS_FILE, STORE_FILE, f"{STORE_FILE}-wal", f"{STORE_FILE}-shm"
            with trying_to(f"delete the database in {current.root}"):
                for name in names:
                    system.remove(current.root / name)


def _lacks_room(data_dir: DataDir) -> bool:
    with trying_to(f"read {data_dir.root}"):
        return shutil.disk_usage(data_dir.root).free < ROOM_BYTES_MIN


def _last_of_each_group(results: ResultStore) -> list[ServedGame]:
    """Return the games that a server may resume, even if none of their tables is current."""
    return [*{entry.group: entry for entry in results.labels.served}.values()]


def _delete_oldest(
    data_dir: DataDir,
    results: ResultStore,
    games: Collection[ServedGame],
    playable: Collection[ServedGame],
    *,
    kept: int,
) -> None:
    """Delete the first of `games` until at most `kept` are left, and the disk has room.

    A game in `playable` is never deleted for lack of room.
    """
    for index, entry in enumerate(games):
        if len(games) - index <= kept and (entry in playable or not _lacks_room(data_dir)):
            continue
        try:
            for chain_id in entry.tables:
                _delete_table(data_dir, chain_id)
            remove_unfinished_files(data_dir.results)
            results.delete_served(entry)
        except OperatorError as error:
            log.warning("old game not deleted reason=%s", error)


def _delete_table(data_dir: DataDir, chain_id: bytes) -> None:
    """Delete a table's directory, including its signing watermark. Raises `OperatorError`."""
    table_dir = data_dir.table_dir(chain_id)
    with trying_to(f"delete {table_dir.root}"), suppress(FileNotFoundError):
        system.remove(table_dir.table)  # Without it, nothing reads the other files.
        system.sync_directory(table_dir.root)
        shutil.rmtree(table_dir.root)
        system.sync_directory(data_dir.tables_root)
