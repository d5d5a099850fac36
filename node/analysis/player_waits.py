"""Describe the longest periods in which a working table waited for its players."""

from collections import defaultdict
from collections.abc import Iterator

from node.analysis.incidents import Table
from node.analysis.node_faults import absences
from node.analysis.periods import merge_periods, overlap_ms
from node.recording.player_waits import WAIT_MS_MIN, PlayerWait
from node.time_format import format_duration, format_time

WAITS_SHOWN = 5


def wait_notes(table: Table) -> Iterator[str]:
    """Yield a line for each of the `WAITS_SHOWN` rolls that waited longest, longest first."""
    by_roll = defaultdict[tuple[int, int], dict[int, PlayerWait]](dict)
    for wait in sorted(_confirmed_waits(table), key=lambda wait: -wait.length_ms):
        by_roll[wait.serial, wait.roll].setdefault(wait.slot, wait)
    for waits in [*by_roll.values()][:WAITS_SHOWN]:
        first, *others = waits.values()
        also = "".join(
            f", and {format_duration(each.length_ms)} for {table.name(each.slot)}"
            for each in others
        )
        yield (
            f"wait      from {format_time(first.since_ms)}, roll {first.roll:,} waited "
            f"{format_duration(first.length_ms)} for {table.name(first.slot)}{also}"
        )
    if len(by_roll) > WAITS_SHOWN:
        yield f"wait      more rolls waited {format_duration(WAIT_MS_MIN)} or longer for a player"


def _confirmed_waits(table: Table) -> Iterator[PlayerWait]:
    """Yield the waits that a node saw while it worked. Otherwise it could not have seen a move."""
    for report in table.reports:
        stalls = ((each.since_ms, each.until_ms or table.end_ms) for each in report.stalls)
        blind = merge_periods((*stalls, *report.freezes, *absences(table, report)))
        for wait in report.waits:
            if wait.length_ms - overlap_ms((wait.since_ms, wait.until_ms), blind) >= WAIT_MS_MIN:
                yield wait
