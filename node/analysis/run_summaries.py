"""Build one report per node, from the reports that it saved or by replaying its runs.

A node saves its report continuously, so even a killed node's report lacks only its final inputs. A
replay uses the same `RunObserver` as the running node and must produce the same report.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import accumulate

import msgspec

from node.analysis.run_cache import RecordedRun, map_runs_cached
from node.analysis.sources import (
    Divergence,
    Recording,
    RunStarted,
    Step,
    entries_in_range,
    replay_entries,
)
from node.recording.entries import Entry, Input
from node.recording.playback import Playback
from node.recording.ring_buffer import Gap
from node.recording.run_summary import (
    CLOCK_JUMP_MS_MIN,
    NodeReport,
    RunObserver,
    RunReport,
    decode_reports,
)

LOST = "lost"
"""Value of `NodeRun.end` if the rest of the run cannot be read or replayed."""
SLOW_BLOCKS_MIN = 5
"""A validator is reported as slow only if it was slow for at least this many blocks."""


def node_report(
    source: Recording, since_ms: int | None = None, until_ms: int | None = None
) -> NodeReport:
    """Return the report of one recording for a range of wall-clock times."""
    (report,) = node_reports([source], since_ms, until_ms)
    return report


def node_reports(
    sources: Sequence[Recording],
    since_ms: int | None = None,
    until_ms: int | None = None,
    *,
    force_replay: bool = False,
) -> list[NodeReport]:
    """Return one report per recording for a range of wall-clock times.

    A run is replayed if the node saved no report for it, if the range covers only part of one of
    its play sessions, or if `force_replay` is set.
    """
    nodes = [
        [
            (run, None if force_replay else run.recorded.saved_reports())
            for run in source.runs(since_ms, until_ms)
        ]
        for source in sources
    ]
    runs_to_replay = [
        run.recorded
        for runs in nodes
        for run, saved in runs
        if not run.is_partial and saved is None
    ]
    encoded_reports = map_runs_cached(
        "report", encode_replayed_reports, runs_to_replay, parallel=True
    )
    reports = []
    for runs in nodes:
        report, last = NodeReport(), None
        for run, saved in runs:
            if run.is_partial:
                replayed = _replay_reports(run.recorded.read(), since_ms, until_ms)
            elif saved is None:
                replayed = decode_reports(next(encoded_reports), ReplayedReports)
            else:
                replayed = ReplayedReports(saved, [])
            for run_report in replayed.run_reports:
                if (since_ms is None or run_report.first[1] >= since_ms) and (
                    until_ms is None or run_report.last[1] <= until_ms
                ):
                    _append_run(report, run_report, last)
                    last = run_report.last
            report.gaps += replayed.gaps
        reports.append(report)
    return reports


def _append_run(report: NodeReport, later: RunReport, last: tuple[int, int] | None) -> None:
    """Append a run's report to a node's report, and record any clock jump between them.

    `last` is the (monotonic, wall-clock) time of the last input of the previous run.
    """
    report.extend(later.report, same_process=later.same_process)
    if later.same_process and last is not None:
        jump_ms = (later.first[1] - last[1]) - (later.first[0] - last[0])
        if abs(jump_ms) >= CLOCK_JUMP_MS_MIN:
            report.clock_jumps.append((last[1], jump_ms))


class ReplayedReports(msgspec.Struct, array_like=True):
    """The reports produced by replaying a run, and the gaps that could not be replayed."""

    run_reports: list[RunReport]
    gaps: list[str]


def encode_replayed_reports(run: RecordedRun) -> bytes:
    """Replay a run and return its encoded `ReplayedReports`."""
    return msgspec.msgpack.encode(_replay_reports(run.read()))


def _replay_reports(
    entries: Iterable[Entry | Gap], since_ms: int | None = None, until_ms: int | None = None
) -> ReplayedReports:
    """Replay a run and return its reports for a range of wall-clock times."""
    observer: RunObserver | None = None
    gaps = []

    def sample_stall(_playback: Playback, entry: Input) -> None:
        if observer is not None and entry.mono_ms >= observer.next_sample_ms:
            observer.sample_stall(entry.mono_ms)

    for item in replay_entries(entries_in_range(entries, since_ms, until_ms), sample_stall):
        match item:
            case RunStarted(start, playback):
                observer = RunObserver(playback.replica, same_process=bool(start.same_process))
            case Step(_, entry, effects) if observer is not None:
                if since_ms is not None and entry.wall_ms >= since_ms:
                    since_ms = None
                    observer.reset()
                observer.observe(
                    entry.kind, entry.mono_ms, entry.wall_ms, entry.arguments, effects, entry.error
                )
            case Divergence(_, error):
                gaps.append(str(error))
            case Gap(location, reason):
                gaps.append(f"{location}: {reason}")
            case _:
                pass
    run_reports = [] if observer is None else observer.reports()
    if gaps and run_reports and run_reports[-1].report.runs[-1].end is None:
        run_reports[-1].report.runs[-1].end = LOST
    return ReplayedReports(run_reports, gaps)


def slow_validators(reports: Sequence[NodeReport]) -> dict[int, tuple[int, int]]:
    """Return each slow validator's number of slow blocks and median round trip in ms, by slot."""
    slow: dict[int, tuple[int, int]] = {}
    for report in reports:
        for slot, late_ms in report.late_ms.items():
            if (blocks := late_ms.total()) >= max(SLOW_BLOCKS_MIN, slow.get(slot, (0, 0))[0]):
                # Do not expand the counts into a list, because a forged one may be huge.
                trips_ms = sorted(late_ms)
                ranks = list(accumulate(late_ms[trip_ms] for trip_ms in trips_ms))
                slow[slot] = blocks, trips_ms[bisect_right(ranks, blocks // 2)]
    return dict(sorted(slow.items()))
