"""Derive the report on a part of a run from the reports that the node saved, without a replay.

A node saves its report so far about twice a second. The report on a period is therefore the
difference between two saved ones. A transcript counts the rolls between a saved report and the
exact bound of the period. Wherever that might differ from a replay, the functions return None.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from consensus.crypto.signing import Domain
from consensus.protocol.messages import parse_vote
from node.analysis.sources import TimedRun
from node.analysis.transcript import Finding, SeenBlock, Signed, Transcript
from node.recording.entries import Input, InputKind, RunStart
from node.recording.run_summary import NodeReport, NodeRun, RunReport

WARM_UP_BLOCKS = 8
"""A transcript starts this many blocks early, so that it knows the blocks that are pending."""


class _Cut(NamedTuple):
    """The report on the inputs before a time, and the clock readings of the next input."""

    before: RunReport
    following: tuple[int, int]


def partial_report(run: TimedRun, since_ms: int, until_ms: int) -> RunReport | None:
    """Return the report that a replay gives for a range of times on the common timeline."""
    if not run.is_replayable or len(run.reports.run_reports) != 1:
        return None
    (whole,) = run.reports.run_reports
    if len(whole.clock) != 1 or len(whole.report.runs) != 1:  # A clock jumped, or a write failed.
        return None
    ((first_ms, last_ms),) = run.play_sessions
    if until_ms < last_ms:
        if (end := _cut_at(run, until_ms + 1)) is None:
            return None
        whole = end.before
    if since_ms <= first_ms:
        return whole
    start = _cut_at(run, since_ms)
    return start and _difference(whole, start)


def _cut_at(run: TimedRun, ms: int) -> _Cut | None:
    """Return the state of the node's report just before its first input at or after `ms`."""
    recorded, begin = run.recorded, run.length_before(ms)
    end = next((index for index in recorded.report_indexes if index >= begin), None)
    if not begin or end is None:
        return None
    saved, later = recorded.report_at(begin - 1), recorded.report_at(end)
    if saved is None or later is None or not _has_only_played(saved.report, later.report):
        return None
    report, last, cut = saved.report, saved.last, None
    was_level = True
    for entry, blocks, is_level in _transcribed(run, saved, range(begin, end)):
        now = entry.mono_ms, entry.wall_ms
        if cut is None and run.clock.correct(entry.wall_ms) >= ms:
            if report.height > saved.report.height and not was_level:
                return None  # A node that catches up may finalize a block later than it could.
            runs = [replace(report.runs[0], until_ms=last[1])]
            cut = _Cut(replace(saved, report=replace(report, runs=runs), last=last), now)
        if cut is None and (entry.error or entry.kind == InputKind.END):
            return None
        for block in blocks:
            if block.height != report.height + 1:
                return None
            report = replace(report, height=block.height, rolls=report.rolls + len(block.rolls))
        last, was_level = now, is_level
    is_confirmed = (report.height, report.rolls) == (later.report.height, later.report.rolls)
    return cut if is_confirmed else None


def _has_only_played(earlier: NodeReport, later: NodeReport) -> bool:
    """Return True if nothing but time, blocks and rolls lies between two reports."""
    is_stalled = any(stall.until_ms is None for stall in earlier.stalls)
    has_ended = earlier.halt_reason or any(run.end for run in earlier.runs)
    unchanged = replace(later, runs=earlier.runs, height=earlier.height, rolls=earlier.rolls)
    return unchanged == earlier and not (is_stalled or has_ended)


def _transcribed(
    run: TimedRun, saved: RunReport, indexes: range
) -> Iterator[tuple[Input, list[SeenBlock], bool]]:
    """Yield each input of the segments that follow a report, with the blocks that became final.

    The flag is True if the node has voted in the view of the last final block, or in a later one.
    """
    recorded, segments = run.recorded, run.recorded.segments
    if not isinstance(start := next(segments[0].read(), None), RunStart):
        return
    transcript, voted, final = Transcript(start, [saved]), (0, 0), (0, 0)
    warm_up = min(recorded.length_before(saved.report.height - WARM_UP_BLOCKS), indexes.start)
    for index in range(warm_up, indexes.stop):
        for entry in segments[index].read():
            if isinstance(entry, Input):
                findings = transcript.read(entry)
                blocks = [each for each in findings if isinstance(each, SeenBlock)]
                final = max([final, *((block.epoch, block.view) for block in blocks)])
                voted = max([voted, *_voted_views(findings)])
                if index in indexes:
                    yield entry, blocks, voted >= final


def _voted_views(findings: Iterable[Finding]) -> Iterator[tuple[int, int]]:
    for finding in findings:
        if isinstance(finding, Signed) and finding.domain == Domain.VOTE:
            vote = parse_vote(finding.payload)  # A transcript skips malformed votes.
            yield vote.epoch, vote.view


def _difference(whole: RunReport, start: _Cut) -> RunReport | None:
    """Return the part of a report that follows a cut."""
    total, earlier = whole.report, start.before.report
    slow_rounds = total.slow_rounds_by_slot - earlier.slow_rounds_by_slot
    faults = total.faults - earlier.faults
    if (
        start.following > whole.last
        or total.waits != earlier.waits  # A replay would time a wait from the cut on.
        or _has_unknown_order(slow_rounds, earlier.slow_rounds_by_slot)
        or _has_unknown_order(faults, earlier.faults)
    ):
        return None
    late_ms = {
        slot: counts - Counter(earlier.late_ms.get(slot)) for slot, counts in total.late_ms.items()
    }
    epoch = max(earlier.leaders, default=0)
    leaders = {number: order for number, order in total.leaders.items() if number >= epoch}
    report = replace(
        total,
        runs=[NodeRun(start.following[1], total.runs[0].until_ms, total.runs[0].end)],
        stalls=total.stalls[len(earlier.stalls) :],
        freezes=total.freezes[len(earlier.freezes) :],
        rolls=total.rolls - earlier.rolls,
        slow_rounds_by_slot=slow_rounds,
        slow_rounds=total.slow_rounds - earlier.slow_rounds,
        late_ms={slot: counts for slot, counts in late_ms.items() if counts},
        faults=faults,
        leaders=leaders if total.height > earlier.height else {},
        waits=[],
    )
    return replace(whole, report=report, first=start.following)


def _has_unknown_order[Key: Hashable](counts: Counter[Key], earlier: Counter[Key]) -> bool:
    """Return True if a summary has to break a tie by which key came first after the cut."""
    return bool(earlier) and len({*counts.values()}) < len(counts)
