"""Build one report per node, from the reports that it saved or by replaying its runs.

A node saves its report continuously, so even a killed node's report lacks only its final inputs. A
replay uses the same `RunObserver` as the running node and must produce the same report.
"""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate

from node.analysis.partial_reports import partial_report
from node.analysis.sources import Recording, ReplayedReports, TimedRun, replay_reports
from node.recording.clock_log import CLOCK_JUMP_MS_MIN
from node.recording.entries import TIME_MS_MAX
from node.recording.run_summary import NodeReport, RunReport

SLOW_BLOCKS_MIN = 5
"""A validator is reported as slow only if it was slow for at least this many blocks."""


def node_reports(
    sources: Sequence[Recording], since_ms: int = 0, until_ms: int = TIME_MS_MAX
) -> list[NodeReport]:
    """Return one report per recording, covering the period from `since_ms` to `until_ms`.

    All times are on the common timeline of the recordings.

    A run is replayed only if the reports that the node saved do not suffice.
    """
    reports = []
    for source in sources:
        report, last = NodeReport(), None
        for run in source.runs(since_ms, until_ms):
            replayed = run.reports
            if run.is_cut_by(since_ms, until_ms):
                replayed = _reports_on_part(source, run, since_ms, until_ms)
            for run_report in map(run.clock.correct_report, replayed.run_reports):
                if since_ms <= run_report.first[1] and run_report.last[1] <= until_ms:
                    _append_run(report, run_report, last)
                    last = run_report.last
            report.gaps += replayed.gaps
        reports.append(report)
    return reports


def _reports_on_part(
    source: Recording, run: TimedRun, since_ms: int, until_ms: int
) -> ReplayedReports:
    if not source.force_replay and (derived := partial_report(run, since_ms, until_ms)):
        return ReplayedReports([derived], [])
    return replay_reports(run.recorded, run.read(until_ms), run.clock, since_ms)


def _append_run(report: NodeReport, later: RunReport, last: tuple[int, int] | None) -> None:
    """Append the report of a later run to a node's report.

    If the computer slept between that run and the previous one, the sleep is recorded too. `last`
    is the (monotonic, wall-clock) time of the last input of the previous run.
    """
    report.extend(later.report, same_process=later.same_process)
    if later.same_process and last is not None:
        jump_ms = (later.first[1] - last[1]) - (later.first[0] - last[0])
        if jump_ms >= CLOCK_JUMP_MS_MIN:
            report.clock_jumps.append((last[1], jump_ms))


def slow_validators(reports: Sequence[NodeReport]) -> dict[int, tuple[int, int]]:
    """Return the validators whose round-trip time was far above the others', by slot.

    Each value is the number of blocks during which the validator was slow, and its median
    round-trip time in ms during those blocks.
    """
    slow: dict[int, tuple[int, int]] = {}
    for report in reports:
        for slot, late_ms in report.late_ms.items():
            if (blocks := late_ms.total()) >= max(SLOW_BLOCKS_MIN, slow.get(slot, (0, 0))[0]):
                # Do not expand the counts into a list, because a forged one may be huge.
                trips_ms = sorted(late_ms)
                ranks = list(accumulate(late_ms[trip_ms] for trip_ms in trips_ms))
                slow[slot] = blocks, trips_ms[bisect_right(ranks, blocks // 2)]
    return dict(sorted(slow.items()))
