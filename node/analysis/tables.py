"""Group recordings by table, and follow a node from one table to the next.

Play again and Continue each start a new table. Slots, blocks and views have a meaning only within
one table, so each table is analyzed on its own.
"""

import time
from collections import deque
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import takewhile
from pathlib import Path

import msgspec

from node.analysis.periods import Period
from node.analysis.sources import (
    CAUGHT_UP,
    Recording,
    ReplayItem,
    play_sessions,
    recordings_of_node,
    replay_entries,
    with_corrected_times,
)
from node.recording.entries import TIME_MS_MAX, Entry
from node.recording.ring_buffer import Gap, RingReader
from node.storage.config import CHAIN_ID_HEX, find_table_dir

TAIL_POLL_SECONDS = 0.2
SHORT_ID_CHARS = 8


class RecordedTable(msgspec.Struct, frozen=True, dict=True):
    """The recordings of one table. `id` is its chain id in hexadecimal, or "" if it is unknown."""

    id: str
    sources: Sequence[Recording]

    @property
    def short_id(self) -> str:
        """The start of the id, by which a user selects the table."""
        return self.id[:SHORT_ID_CHARS] or "unknown"

    @cached_property
    def periods(self) -> list[Period]:
        """The play sessions. If none is readable, all time until the files were last written."""
        written = (file.stat().st_mtime for source in self.sources for file in source.files)
        return play_sessions(self.sources) or [(0, int(1_000 * max(written, default=0)))]

    def overlaps(self, since_ms: int, until_ms: int = TIME_MS_MAX) -> bool:
        """Return True if the table may have been in use during a range of Unix times."""
        return any(since_ms <= last and first <= until_ms for first, last in self.periods)


def group_by_table(sources: Sequence[Recording]) -> list[RecordedTable]:
    """Return the tables of recordings, ordered by the start of their last play session."""
    groups: dict[str, list[Recording]] = {}
    for source in sources:
        groups.setdefault(_table_id(source), []).append(source)
    if len(groups) == 2 and "" in groups:  # A damaged recording is taken to be of the only table.
        groups = {max(groups): [*sources]}
    tables = (RecordedTable(table_id, group) for table_id, group in groups.items())
    return sorted(tables, key=lambda table: table.periods[-1])


def _table_id(source: Recording) -> str:
    if source.chain_id is not None:
        return source.chain_id.hex()
    return source.data_dir.name if CHAIN_ID_HEX.fullmatch(source.data_dir.name) else ""


def tail_replays(path: Path, since_ms: int) -> Iterator[tuple[Path, ReplayItem]]:
    """Replay the tables that a node uses from `since_ms` on, and poll for more indefinitely.

    `path` is a data directory or a table directory. Each item comes with its table's directory.
    All tables are polled, because a node can return to an earlier one.
    """
    replays: dict[Path, Iterator[ReplayItem]] = {}
    while True:
        new = [source for source in recordings_of_node(path) if source.data_dir not in replays]
        for table in group_by_table(new):
            for source in table.sources:
                is_in_use = source.is_running or source.data_dir == find_table_dir(path).root
                replays[source.data_dir] = _tail(
                    source, from_start=is_in_use or table.overlaps(since_ms)
                )
        for directory, replay in replays.items():
            for item in takewhile(lambda item: item is not CAUGHT_UP, replay):
                yield directory, item
        time.sleep(TAIL_POLL_SECONDS)


def _tail(source: Recording, *, from_start: bool) -> Iterator[ReplayItem]:
    """Replay a growing recording from its start or else from its next run, without blocking.

    The error of the node's clock is estimated only once, so later inputs get the last correction.
    """
    reader = RingReader(lambda: source.files)
    clocks = [run.clock for run in source.runs() if run.reports.run_reports]
    if not from_start:
        deque(reader.scan(), maxlen=0)
        clocks = [clock.continued() for clock in clocks[-1:]]

    def entries() -> Iterator[Entry | Gap]:
        while True:
            yield from reader.read()
            yield CAUGHT_UP

    return with_corrected_times(replay_entries(entries()), clocks)
