"""Moves a group's older games out of the way, so that a server's work does not grow with its age.

The archive is a data directory without keys, inside the player's own. Nothing in it is deleted.
"""

import tempfile
from pathlib import Path

from node import system
from node.errors import trying_to
from node.replica.names import TABLE_MARK
from node.results.result_store import ResultStore, Source
from node.results.summary import Summary
from node.storage.config import DataDir
from node.storage.files import make_directory


def archive_old_games(
    data_dir: DataDir, results: ResultStore, group: bytes, *, kept: int, running: bytes
) -> None:
    """Move the tables and results of all but the `kept` latest games of a group to the archive.

    Games that had no player are counted separately, so that they displace no others.
    A game with a friend's computer stays. That computer can lead the player back to its tables,
    where the node needs its signing watermark, its dice shares and its record of having left.
    `running` is the id of a game that stays in any case. The caller holds the lock of the data
    directory, and runs no table. The next call finishes the work of an interrupted one.

    Raises:
        OperatorError: A file cannot be moved.
    """
    held = sorted(results.held(group), key=lambda each: each.summary.time_ms)
    newest_first = dict.fromkeys(each.summary.game for each in reversed(held))
    played = {each.summary.game for each in held if any(p.has_played for p in each.summary.players)}
    empty = [game for game in newest_first if game not in played]
    old = {*[game for game in newest_first if game in played][kept:], *empty[kept:]} - {running}
    own = (each.summary for each in held if each.source == Source.OWN)
    old -= {summary.game for summary in own if _is_among_friends(summary)}
    tables = dict.fromkeys(each.summary.chain_id for each in held if each.summary.game in old)
    if not tables:
        return
    archive = DataDir(data_dir.archive)
    for directory in (archive.root, archive.tables_root, archive.results):
        make_directory(directory)
    with trying_to(f"move old games to {archive.root}"):
        # The results go last, because they tell the next call what is left to do.
        for chain_id in tables:
            if (source := data_dir.table_dir(chain_id).root).exists():
                system.replace(source, _free_place(archive, chain_id))
        system.sync_directory(archive.tables_root)
        system.sync_directory(data_dir.tables_root)
        results.move_out(tables, archive.results)


def _free_place(archive: DataDir, chain_id: bytes) -> Path:
    """Return where a table goes. A restored backup can bring back one that is archived."""
    place = archive.table_dir(chain_id).root
    if place.exists():
        return Path(tempfile.mkdtemp(prefix="duplicate-", dir=archive.root)) / place.name
    return place


def _is_among_friends(summary: Summary) -> bool:
    """Return True if a table had several computers, other than the nodes of a cluster."""
    names = [player.name for player in summary.players if not player.guest]
    return len(names) > 1 and not all(name.endswith(TABLE_MARK) for name in names)
