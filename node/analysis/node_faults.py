"""Find crashes, stops, moves and pauses. Only a node's own recording can tell them apart."""

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise

from node.analysis.incidents import DATING_ERROR_MS, Incident, Kind, Table, account_for
from node.analysis.periods import Period, merge_periods, split_where, subtract
from node.analysis.slow_nodes import DELAYS_PER_WAIT, slow_disk_periods
from node.analysis.traffic import Traffic
from node.recording.clock_log import CLOCK_JUMP_MS_MIN
from node.recording.notes import Moved, Signaled, Suspended
from node.recording.run_summary import FREEZE_MS_MIN, LOST, STOPPED, NodeReport, NodeRun
from node.storage.sqlite_connection import LOCKED_TEXT
from node.time_format import format_duration

SESSION_END_WINDOW_MS = 60_000
"""A node that stops cleanly this close to the end of the recordings is not reported as a fault.

Its player is assumed to have stopped because the play session was over.
"""
WRITE_PAUSE_MS_MIN = 2_000
"""A single disk write that blocks a node for at least this long is reported as a pause.

A shorter one is ignored, as is a network outage of the same length.
"""
SERIES_PAUSES_MIN = 3
"""This many short pauses in a row form one incident, because no computer sleeps that often."""
SERIES_STEP_MS_MAX = 5_000
"""The longest pause in such a series, and the longest time between two of them."""
_SYSTEM_ERRORS = {
    "its disk was full": "disk is full|No space left|not enough space|quota exceeded",
    "its disk was read-only": "Read-only file system",
    "it ran out of file descriptors": "Too many open files",
    "it ran out of memory": "MemoryError|Cannot allocate memory",
    "its disk reported an error": "disk error on|Input/output error",
}
"""The cause that a recorded error shows if it matches a pattern. The first match counts."""


def explain_error(error: str) -> str:
    """Return a recorded error, after its cause in plain words if the system was at fault."""
    error = error.removeprefix("OperatorError: ")
    causes = (cause for cause, pattern in _SYSTEM_ERRORS.items() if re.search(pattern, error))
    return next((f"{cause} ({error})" for cause in causes), error)


def stop_signal(table: Table, report: NodeReport, run: NodeRun) -> str:
    """Return the name of the signal that ended a run, or ""."""
    notes = _own_traffic(table, report).notes_of(Signaled)
    return next((note.name for ms, note in notes if run.since_ms <= ms <= run.until_ms), "")


def find_node_faults(table: Table) -> Iterator[Incident]:
    """Yield every crash, halt, stop, move and pause, except clean stops at the session's end."""
    # The play session cannot have been ending before the last stall ended or the last node started.
    ending_ms = max(
        table.end_ms - SESSION_END_WINDOW_MS,
        *(report.runs[-1].since_ms - 1 for report in table.reports),
        *((stall.until_ms or 0) - 1 for report in table.reports for stall in report.stalls),
    )
    for report, is_running in zip(table.reports, table.live, strict=True):
        last_ms = table.end_ms - SESSION_END_WINDOW_MS if is_running else ending_ms
        yield from _ended_runs(table, report, last_ms, is_running=is_running)
        yield from _moves(table, report)
        for series in split_where(_pauses(table, report), _starts_series):
            if len(series) >= SERIES_PAUSES_MIN:
                yield _repeated_pauses(table, report, series)
            else:
                yield from (_single_pause(table, report, pause) for pause in series)


def suspensions(table: Table, report: NodeReport) -> Iterator[Period]:
    """Yield the periods in which a running node chose to take no part in consensus."""
    return (period for run in report.runs for period in _suspensions_in(table, report, run))


def _suspensions_in(table: Table, report: NodeReport, run: NodeRun) -> list[Period]:
    notes = _own_traffic(table, report).notes_of(Suspended)
    since_ms = 0 if run is report.runs[0] else run.since_ms  # The period may begin within a run.
    changes = [(ms, note.is_suspended) for ms, note in notes if since_ms <= ms <= run.until_ms]
    steps = pairwise((*changes, (run.until_ms, False)))
    return [
        (max(ms, run.since_ms), end_ms)
        for (ms, is_suspended), (end_ms, _) in steps
        if is_suspended and end_ms >= run.since_ms
    ]


def _has_moved(table: Table, report: NodeReport, run: NodeRun) -> bool:
    notes = _own_traffic(table, report).notes_of(Moved)
    return any(run.since_ms <= ms <= run.until_ms for ms, _ in notes)


def _moves(table: Table, report: NodeReport) -> Iterator[Incident]:
    node, slots = f"{table.name(report.me)}'s node", _slots(report)
    for run, later in zip(report.runs, (*report.runs[1:], None), strict=True):
        periods = _suspensions_in(table, report, run)
        if _has_moved(table, report, run):
            start_ms = run.until_ms
            if periods and periods[-1][1] == run.until_ms:
                start_ms, _ = periods.pop()
            text = f"{node} left for a table that continues this game"
            yield Incident(Kind.MOVE, slots, start_ms, later.since_ms if later else None, text)
        for start_ms, end_ms in periods:
            length = format_duration(end_ms - start_ms)
            text = f"{node} did not vote for {length}, while it waited to move to another table"
            yield Incident(Kind.MOVE, slots, start_ms, end_ms, text)


def _starts_series(series: Sequence[Period], pause: Period) -> bool:
    return any(later - ms > SERIES_STEP_MS_MAX for ms, later in pairwise((*series[-1], *pause)))


def _repeated_pauses(table: Table, report: NodeReport, series: Sequence[Period]) -> Incident:
    longest_ms = max(end_ms - start_ms for start_ms, end_ms in series)
    text = (
        f"{table.name(report.me)}'s node stood still at least {len(series):,} times, for up to "
        f"{format_duration(longest_ms)} each; its computer may have been overloaded"
    )
    start_ms, end_ms, wait_ms = series[0][0], series[-1][1], DELAYS_PER_WAIT * longest_ms
    return Incident(Kind.PAUSE, _slots(report), start_ms, end_ms, text, wait_ms_max=wait_ms)


def _single_pause(table: Table, report: NodeReport, pause: Period) -> Incident:
    start_ms, end_ms = pause
    name, length = table.name(report.me), format_duration(end_ms - start_ms)
    kind, text = Kind.PAUSE, f"{name}'s computer slept, or its node was paused, for {length}"
    doubt = ""
    if _own_traffic(table, report).blocked_ms(*pause) >= WRITE_PAUSE_MS_MIN:
        errors = [
            run.end
            for run in report.runs
            if run.end
            and run.end not in {STOPPED, LOST}
            and abs(run.until_ms - end_ms) <= DATING_ERROR_MS
        ]
        if any(LOCKED_TEXT in error for error in errors):
            kind = Kind.CRASH
            text = f"{name}'s node waited {length} for its locked database, and then failed"
        elif errors:
            kind, text = (
                Kind.SLOW_DISK,
                f"{name}'s node waited {length} for a write, and then failed",
            )
        else:
            doubt = "; it was writing, so its disk may have hung instead, or a file was locked"
    elif len(table.validators) == 1:
        doubt = "; without a second computer, a clock that was set forward looks the same"
    return Incident(kind, _slots(report), start_ms, end_ms, text + doubt, is_possible=bool(doubt))


def _own_traffic(table: Table, report: NodeReport) -> Traffic:
    return table.traffic.get(-1 if report.me is None else report.me, Traffic())


def absences(table: Table, report: NodeReport) -> list[Period]:
    """Return the periods in which a member's node was down or paused, in order.

    If a node is still running, the time after the end of its recording is not an absence. Nor is
    the time in which the member ran a node from another data directory.
    """
    own = [
        (other, is_running)
        for other, is_running in zip(table.reports, table.live, strict=True)
        if other.me == report.me
    ]
    running = merge_periods(period for other, _ in own for period in running_periods(other))
    runs = [
        (run, is_running and run is other.runs[-1])
        for other, is_running in own
        for run in other.runs
    ]
    ended_ms = {
        run.until_ms
        for run, is_running in runs
        if run.end != LOST and not (is_running and run.end is None)
    }
    down = [period for period in subtract((0, table.end_ms + 1), running) if period[0] in ended_ms]
    return merge_periods([*down, *_pauses(table, report)])


def has_outlived_recording(report: NodeReport, traffic: Mapping[int, Traffic]) -> bool:
    """Return True if a peer's recording shows that a node kept running after its own one ends.

    The evidence is the node's vote in a view that began later, on a link that had stayed open.
    """
    if (slot := report.me) is None:
        return False
    end_ms = report.runs[-1].until_ms
    return any(
        end_ms + DATING_ERROR_MS < min(view.own_votes.values()) and view.votes[slot] <= closed_ms
        for peer in traffic.values()
        for opened_ms, closed_ms in peer.links.get(slot, ())
        if opened_ms <= end_ms < closed_ms
        for number, view in peer.views.items()
        if view.own_votes and slot in view.votes and number not in traffic[slot].views
    )


def running_periods(report: NodeReport) -> list[Period]:
    """Return the periods that a node's recording covers, in order."""
    return merge_periods((run.since_ms, run.until_ms) for run in report.runs)


def _slots(report: NodeReport) -> tuple[int, ...]:
    return () if report.me is None else (report.me,)


def _ended_runs(
    table: Table, report: NodeReport, ending_ms: int, *, is_running: bool
) -> Iterator[Incident]:
    name = table.name(report.me)
    for run, later in zip(report.runs, (*report.runs[1:], None), strict=True):
        if later is None and report.halt_reason:
            text = f"{name}'s node halted: {report.halt_reason}"
            yield Incident(Kind.CRASH, _slots(report), run.until_ms, None, text)
            break
        is_last = later is None and run.until_ms > ending_ms
        if run.end == LOST or (run.end == STOPPED and (is_last or _has_moved(table, report, run))):
            continue
        if later is None and run.end is None and is_running:
            break
        if run.end is None and _was_copied_at(table, report, run):
            continue
        if run.end is None:
            kind, text = (
                Kind.CRASH,
                (
                    "ended at or after this time without recording why: it may have been killed, "
                    "lost power, or been unable to write to its disk"
                ),
            )
        elif run.end == STOPPED:
            signal = stop_signal(table, report, run)
            kind, text = Kind.STOP, f"was stopped by {signal}" if signal else "was stopped"
        else:
            kind, text = Kind.CRASH, f"stopped with an error: {explain_error(run.end)}"
        if later is not None:
            text += f"; it was back after {format_duration(later.since_ms - run.until_ms)}"
            text += " at most" * (run.end is None)  # Only the time of the last input is known.
            starts_ms = _own_traffic(table, report).empty_starts_ms
            if any(run.until_ms < ms <= later.until_ms for ms in starts_ms):
                text += ", with an empty database"
        elif run.end is None:
            text += ", unless its directory was copied while it ran"
        end_ms = None if later is None else later.since_ms
        yield Incident(
            kind, _slots(report), run.until_ms, end_ms, f"{name}'s node {text}",
            is_possible=run.end is None and later is None,
        )  # fmt: skip


def _was_copied_at(table: Table, report: NodeReport, run: NodeRun) -> bool:
    """Return True if another directory of the same member has the continuation of a run."""
    return any(
        longer.since_ms < run.until_ms < longer.until_ms - DATING_ERROR_MS
        and abs(longer.since_ms - run.since_ms) <= DATING_ERROR_MS
        for other in table.reports
        if other is not report and other.me == report.me
        for longer in other.runs
    )


def _pauses(table: Table, report: NodeReport) -> list[Period]:
    """Return the periods in which a node's process was suspended.

    Three kinds of period count as a suspension:

    - A gap in the node's activity during which a peer voted. Any other gap was harmless, or only a
      small adjustment of the clock.
    - A sleep of the computer.
    - A long disk write while the disk was not generally slow. A suspension in the middle of a write
      is recorded as such a write.

    A gap or sleep is left out if the node spent a third of it or more waiting for its disk.
    """
    freezes = [
        (since_ms, until_ms)
        for since_ms, until_ms in report.freezes
        if any(
            traffic.has_voted(since_ms, until_ms - FREEZE_MS_MIN // 2)
            for slot, traffic in table.traffic.items()
            if slot != report.me
        )
    ]
    # The monotonic clock counts the first seconds of a sleep, so the jump is shorter than it.
    sleeps = [(ms, ms + jump_ms + CLOCK_JUMP_MS_MIN) for ms, jump_ms in report.clock_jumps]
    me = -1 if report.me is None else report.me
    own = table.traffic.get(me, Traffic())
    disks = [*slow_disk_periods(table, me, own.slow_syncs)]
    pauses = [
        write
        for write in own.slow_syncs
        if write[1] - write[0] >= WRITE_PAUSE_MS_MIN and not account_for(disks, write)
    ]
    pauses += [
        (start_ms, end_ms)
        for start_ms, end_ms in merge_periods([*freezes, *sleeps])
        if 3 * own.blocked_ms(start_ms, end_ms) < end_ms - start_ms
    ]
    return merge_periods(pauses)
