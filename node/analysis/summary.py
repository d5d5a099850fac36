"""Short summary of a play session: stalls and their causes, restarts, and slow nodes."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from node.analysis.causes import find_incidents
from node.analysis.incidents import Incident, Table
from node.analysis.run_summaries import node_reports, slow_validators
from node.analysis.sources import Recording
from node.analysis.time_format import format_duration, format_time, local_time
from node.analysis.traffic import Traffic, read_traffic
from node.errors import OperatorError
from node.recording.run_summary import LOST, STOPPED, NodeReport, NodeRun, Stall
from node.storage.files import is_locked
from node.views.next_game import join_names

OFFLINE_MS_MIN = 2_000
"""Shorter disconnections are not reported, because they did not disturb play."""
SESSION_END_WINDOW_MS = 60_000
"""A node that stops within this time of the end is assumed to have stopped with the others."""
STALL_OVERLAP_MS = 1_000
"""Stalls that overlap within this tolerance are reported as one."""


@dataclass(frozen=True, slots=True, order=True)
class Event:
    """An event in the summary, with its wall-clock time in ms.

    `until_ms` is None for an instantaneous event and 0 for one that has not ended.
    """

    ms: int
    text: str
    until_ms: int | None = None

    @property
    def line(self) -> str:
        """The incident as a line of the summary."""
        until = (
            ""
            if self.until_ms is None
            else f" to {format_time(self.until_ms)}"
            if self.until_ms
            else " onward"
        )
        return f"{format_time(self.ms)}{until:12}  {self.text}"


@dataclass(frozen=True, slots=True)
class RecordingSummary:
    """Summary of recordings: a header, timed incidents, and notes about the whole period."""

    header: tuple[str, ...]
    incidents: tuple[Incident, ...]
    names: tuple[str, ...]
    """The members' nicknames, by slot."""
    events: tuple[Event, ...]
    notes: tuple[str, ...]
    gaps: tuple[str, ...]
    """Lines that describe the parts of the recordings that could not be read."""
    has_problems: bool
    """True if there was a stall, crash, peer fault, halt or clock warning."""

    @property
    def text(self) -> str:
        """The whole summary as text."""
        incident_lines = [incident.line for incident in self.events]
        all_clear = () if self.has_problems or self.events else ("no problems found",)
        if self.gaps and all_clear:
            all_clear = ("no problems found in the readable parts",)
        return "\n".join((*self.header, *incident_lines, *self.notes, *self.gaps, *all_clear))


def summarize_recordings(
    sources: Sequence[Recording],
    since_ms: int | None = None,
    until_ms: int | None = None,
    *,
    force_replay: bool = False,
) -> RecordingSummary:
    """Summarize the recordings of a table's nodes for a range of Unix times.

    If `force_replay` is set, the reports that the nodes saved are ignored.

    Raises:
        OperatorError: Nothing readable was recorded in that range.
    """
    reports = node_reports(sources, since_ms, until_ms, force_replay=force_replay)
    gaps = [gap for report in reports for gap in report.gaps]
    recorded = [pair for pair in zip(sources, reports, strict=True) if pair[1].runs]
    if not recorded:
        raise OperatorError("; ".join(gaps) or "nothing was recorded in that period")
    # A recording that is cut off by `until_ms` has not ended abnormally.
    live = [until_ms is not None or is_locked(source.data_dir) for source, _ in recorded]
    # If a member has several recordings, the longest one replaces the others.
    recorded_by_length = sorted(
        recorded, key=lambda pair: pair[1].runs[-1].until_ms - pair[1].runs[0].since_ms
    )
    source_of = {
        report.me: source for source, report in recorded_by_length if report.me is not None
    }
    traffic = {
        slot: read_traffic(source_of[slot], since_ms, until_ms) for slot in sorted(source_of)
    }
    summary = summarize([report for _, report in recorded], live, traffic)
    return replace(summary, gaps=tuple(f"gap       {gap}" for gap in gaps))


def summarize(
    reports: Sequence[NodeReport],
    live: Sequence[bool],
    traffic: Mapping[int, Traffic] | None = None,
) -> RecordingSummary:
    """Summarize the reports of one or more nodes; `live[i]` is True if node i still runs."""
    names = max((report.names for report in reports), key=len)
    incidents: list[Event] = []
    end_ms = max(report.runs[-1].until_ms for report in reports)
    # The play session cannot have been ending before the last stall ended or the last node started.
    ending_ms = max(
        end_ms - SESSION_END_WINDOW_MS,
        *(report.runs[-1].since_ms - 1 for report in reports),
        *(stall.until_ms - 1 for report in reports for stall in report.stalls if stall.until_ms),
    )
    for report, is_running in zip(reports, live, strict=True):
        last_ms = end_ms - SESSION_END_WINDOW_MS if is_running else ending_ms
        incidents += _node_incidents(
            report, _name(names, report.me), last_ms, is_running=is_running
        )
    incidents += _stall_incidents(reports, names)
    recorded_slots = {report.me for report in reports}
    incidents += _offline_incidents(reports, names, recorded_slots)
    notes = (
        *_slow_notes(reports, names),
        *_fault_notes(reports, names),
    )
    gaps = tuple(f"gap       {gap}" for report in reports for gap in report.gaps)
    has_problems = bool(
        any(report.stalls or report.faults or report.halt_reason for report in reports)
        or any(
            _ended_abnormally(run, is_last=run is report.runs[-1], is_running=is_running)
            for report, is_running in zip(reports, live, strict=True)
            for run in report.runs
        )
    )
    causes = tuple(find_incidents(Table(reports, live, traffic or {})))
    return RecordingSummary(
        _header_lines(reports, names),
        causes,
        names,
        tuple(sorted(incidents)),
        notes,
        gaps,
        has_problems,
    )


def _name(names: Sequence[str], slot: int | None) -> str:
    return names[slot] if slot is not None and slot < len(names) else "a new player"


def _header_lines(reports: Sequence[NodeReport], names: Sequence[str]) -> tuple[str, ...]:
    newest = max(reports, key=lambda report: report.height)
    runs = [run for report in reports for run in report.runs]
    since, until = (
        local_time(min(run.since_ms for run in runs)),
        local_time(max(run.until_ms for run in runs)),
    )
    recorded_names = sorted({_name(names, report.me) for report in reports})
    validator_names = join_names([names[slot] for slot in newest.validators])
    rolls = _count_rolls(reports)
    return (
        f"{since:%a %d %b %Y, %H:%M:%S} to {until:%H:%M:%S}, recorded by the "
        f"node{'s' * (len(recorded_names) > 1)} of {join_names(recorded_names)}",
        f"{rolls:,} roll{'s' * (rolls != 1)}, up to block {newest.height:,}; quorum is "
        f"{newest.quorum} of {len(newest.validators)} validators: {validator_names}",
    )


def _count_rolls(reports: Sequence[NodeReport]) -> int:
    """Return the largest number of rolls that one member observed.

    A seat may have moved to another data directory, so consecutive reports of a member are added
    up.
    """
    totals: list[tuple[NodeReport, int]] = []
    for report in sorted(reports, key=lambda report: report.runs[0].since_ms):
        earlier_totals = [
            rolls
            for other, rolls in totals
            if other.me == report.me and other.runs[-1].until_ms <= report.runs[0].since_ms
        ]
        totals.append((report, report.rolls + max(earlier_totals, default=0)))
    return max(rolls for _, rolls in totals)


def _ended_abnormally(run: NodeRun, *, is_last: bool, is_running: bool) -> bool:
    return run.end not in {STOPPED, LOST} and not (is_last and is_running and run.end is None)


def _node_incidents(
    report: NodeReport, name: str, ending_ms: int, *, is_running: bool
) -> Iterator[Event]:
    """Yield the stops, crashes, clock jumps and halts of one node.

    A clean stop at the end of the play session is not reported.
    """
    for run, next_run in zip(report.runs, (*report.runs[1:], None), strict=True):
        is_last = next_run is None and run.until_ms > ending_ms
        if is_last and (run.end == STOPPED or (run.end is None and is_running)):
            break
        match run.end:
            case end if end == LOST:
                continue
            case None:
                outcome = "was killed or lost power at or after this time"
            case end if end == STOPPED:
                outcome = "was stopped"
            case end:
                outcome = f"stopped with an error ({end})"
        restart_text = (
            ""
            if next_run is None
            else f"; it was back after {format_duration(next_run.since_ms - run.until_ms)}"
        )
        if restart_text and run.end is None:  # Only the time of the last recorded input is known.
            restart_text += " at most"
        yield Event(run.until_ms, f"{name}'s node {outcome}{restart_text}")
    for since_ms, jump_ms in report.clock_jumps:
        sleep_text = (
            f"{name}'s computer slept, or its node was paused, for {format_duration(jump_ms)} "
            "or more"
        )
        yield Event(since_ms, sleep_text)
    if report.halt_reason:
        yield Event(report.runs[-1].until_ms, f"{name}'s node halted: {report.halt_reason}")


def _main_reason(stall: Stall) -> tuple[str, bool]:
    """Return the explanation that best describes a stall, and whether it names members.

    The explanations that name members count together, because their wording changes as votes
    arrive and links close.
    """
    named = Counter({reason: count for reason, count in stall.reasons.items() if reason[1]})
    reasons = named if 2 * named.total() >= stall.reasons.total() else stall.reasons
    return reasons.most_common(1)[0][0]


@dataclass(frozen=True, slots=True)
class _ObservedStall:
    """A stall as one node recorded it. `end_ms` is the end of the recording if it never ended."""

    report: NodeReport
    stall: Stall
    end_ms: int

    def overlap_ms(self, since_ms: int, until_ms: int) -> int:
        """Return how long this stall overlaps a period; negative for the gap between them."""
        return min(self.end_ms, until_ms) - max(self.stall.since_ms, since_ms)

    def includes_sleep_of(self, report: NodeReport) -> bool:
        """Return True if the node of `report` was asleep or paused during this stall."""
        return any(
            self.overlap_ms(since_ms, since_ms + jump_ms + STALL_OVERLAP_MS) > 0
            for since_ms, jump_ms in report.clock_jumps
        )


def _group_stalls(reports: Sequence[NodeReport]) -> list[list[_ObservedStall]]:
    """Group the stalls that different nodes recorded at the same time.

    Each stall joins the group that it overlaps most. Two stalls of one node never share a group,
    because the node finalized a block between them.
    """
    groups: list[list[_ObservedStall]] = []
    for report in reports:
        for stall in report.stalls:
            end_ms = stall.until_ms or report.runs[-1].until_ms
            overlaps = [
                (max(other.overlap_ms(stall.since_ms, end_ms) for other in group), index)
                for index, group in enumerate(groups)
                if all(other.report is not report for other in group)
            ]
            overlap_ms, index = max(overlaps, default=(-STALL_OVERLAP_MS, 0))
            if overlap_ms > -STALL_OVERLAP_MS:
                groups[index].append(_ObservedStall(report, stall, end_ms))
            else:
                groups.append([_ObservedStall(report, stall, end_ms)])
    return groups


def _stall_incidents(reports: Sequence[NodeReport], names: Sequence[str]) -> Iterator[Event]:
    """Yield each stall once, with the best explanation.

    If the recordings show that too many validators were asleep, that is the explanation. Otherwise
    it comes from one node: preferably one that was awake, and that names the awaited members.
    """
    for group in _group_stalls(reports):
        best = max(
            group,
            key=lambda seen: (
                not seen.includes_sleep_of(seen.report),
                _main_reason(seen.stall)[1],
                seen.end_ms - seen.stall.since_ms,
            ),
        )
        text, names_members = _main_reason(best.stall)
        validators, quorum = best.report.validators, best.report.quorum
        sleepers = {report.me for report in reports if best.includes_sleep_of(report)}
        asleep = [names[slot] for slot in validators if slot in sleepers]
        if not names_members and len(validators) - len(asleep) < quorum:
            text = (
                f"waiting for {join_names(asleep)}: {quorum} of {len(validators)} nodes must be "
                "online"
            )
        until_ms = 0 if best.stall.until_ms is None else best.end_ms
        yield Event(best.stall.since_ms, f"stalled: {text}", until_ms)


def _offline_incidents(
    reports: Sequence[NodeReport], names: Sequence[str], recorded_slots: set[int | None]
) -> Iterator[Event]:
    """Yield the offline periods of members whose own recordings are not available."""
    end_ms = max(report.runs[-1].until_ms for report in reports)
    for slot in range(len(names)):
        if slot in recorded_slots:
            continue
        periods = max((report.offline.get(slot, []) for report in reports), key=len)
        for since_ms, until_ms in periods:
            # Ignore disconnections caused by everyone stopping at the end.
            if until_ms is None and since_ms < end_ms - OFFLINE_MS_MIN:
                yield Event(since_ms, f"{names[slot]} went offline and did not return")
            elif until_ms is not None and until_ms - since_ms >= OFFLINE_MS_MIN:
                # A silent peer is detected only after a timeout of several seconds.
                text = (
                    f"{names[slot]} was offline for {format_duration(until_ms - since_ms)} or more"
                )
                yield Event(since_ms, text)


def _slow_notes(reports: Sequence[NodeReport], names: Sequence[str]) -> Iterator[str]:
    slowest = max(reports, key=lambda report: report.slow_rounds)
    if slowest.slow_rounds:
        waits = [
            f"{count} waiting for {names[slot]}"
            for slot, count in slowest.slow_rounds_by_slot.most_common()
        ]
        detail = f", {join_names(waits)}" if waits else ""
        noun = "round" if slowest.slow_rounds == 1 else "rounds"
        yield f"slow      {slowest.slow_rounds} {noun} took more than a second{detail}"
    for slot, (blocks, median_ms) in slow_validators(reports).items():
        delay = format_duration(median_ms)
        yield f"slow      {names[slot]}'s node took {delay} to respond, in {blocks} blocks"


def _fault_notes(reports: Sequence[NodeReport], names: Sequence[str]) -> Iterator[str]:
    counts: Counter[tuple[int, str]] = Counter()
    for report in reports:
        counts |= report.faults
    for slot in sorted({slot for slot, _ in counts}):
        peer_faults = Counter(
            {fault: count for (peer, fault), count in counts.items() if peer == slot}
        )
        ((commonest, _),) = peer_faults.most_common(1)
        frequency = "once" if peer_faults.total() == 1 else f"{peer_faults.total()} times"
        mostly = "" if len(peer_faults) == 1 else "mostly "
        yield (
            f"fault     {_name(names, slot)}'s node violated the protocol {frequency}: "
            f"{mostly}{commonest}"
        )


def summary_to_dict(summary: RecordingSummary) -> Mapping[str, object]:
    """Return the summary as a JSON object."""
    return {
        "header": list(summary.header),
        "incidents": [_incident_to_dict(incident, summary.names) for incident in summary.incidents],
        "notes": [*summary.notes, *summary.gaps],
        "has_problems": summary.has_problems,
    }


def _incident_to_dict(incident: Incident, names: Sequence[str]) -> Mapping[str, object]:
    sides = [[_name(names, slot) for slot in side] for side in incident.sides]
    return {
        "kind": incident.kind.value,
        "nodes": [_name(names, slot) for slot in incident.nodes],
        "slots": list(incident.nodes),
        "start": incident.start_ms,
        "end": incident.end_ms,
        "heights": list(incident.heights),
        "views": list(incident.views),
        "text": incident.text,
        **({"sides": sides} if sides else {}),
    }
