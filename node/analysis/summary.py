"""Short summary of a play session: what its nodes logged, its stalls, and their causes."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from node.analysis.causes import find_incidents, is_explained
from node.analysis.incidents import Incident, Kind, Table
from node.analysis.node_faults import has_outlived_recording, stop_signal
from node.analysis.own_warnings import Quote, find_quotes
from node.analysis.phones import phone_notes
from node.analysis.player_waits import wait_notes
from node.analysis.run_summaries import node_reports, slow_validators
from node.analysis.slow_nodes import SKIPPED_PROPOSALS_MIN, skipped_proposals
from node.analysis.sources import Recording
from node.analysis.stalls import SharedStall, find_stalls
from node.analysis.tables import RecordedTable
from node.analysis.traffic import Traffic, read_traffic
from node.errors import OperatorError
from node.recording.entries import TIME_MS_MAX
from node.recording.notes import Level, Packets
from node.recording.run_summary import NodeReport
from node.texts import join_names, some_names
from node.time_format import format_duration, format_time, local_time
from node.views.wording import plural

LABEL_WIDTH = max(map(len, Kind)) + len("?")
MARGIN_MS = 5_000
"""A line that is this much older than the recordings is from a lobby or an earlier table.

One that is this much newer is from a start that failed.
"""


class RecordingSummary(msgspec.Struct, frozen=True):
    """Summary of recordings: a header, quotes, incidents, stalls, and notes about the period."""

    header: tuple[str, ...]
    table: Table
    quotes: tuple[Quote, ...]
    """The nodes' own warnings and errors, oldest first."""
    unquoted: int
    """The number of further warnings and errors."""
    incidents: tuple[Incident, ...]
    """The faults that the recordings show. The one that cost the most time is first."""
    stalls: tuple[SharedStall, ...]
    notes: tuple[str, ...]
    gaps: tuple[str, ...]
    """Lines that describe the parts of the recordings that could not be read."""
    has_problems: bool
    """True if there was a stall, a logged error, an invalid message, or a fault nobody chose."""

    @property
    def text(self) -> str:
        """The header and everything that was found."""
        lines = [
            _line(each, count_text(each), each.level, quote_text(each, self.table))
            for each in self.quotes
        ]
        lines += self.unquoted_notes
        lines += [
            _line(each, lost_text(each), each.label, incident_text(each)) for each in self.incidents
        ]
        lines += [_line(stall, "", "stall", stall_text(stall)) for stall in self.stalls]
        # A line break in a text from a forged recording must not start a line of the summary.
        return "\n".join(
            line.replace("\n", " ")
            for line in (*self.header, *lines, *self.notes, *_ends(self), *self.gaps)
        )

    @property
    def unquoted_notes(self) -> list[str]:
        """A line about the warnings and errors that `quotes` leaves out, if there are any."""
        lines = plural(self.unquoted, "more line")
        return [f"logged    {lines}; `bitcraps log show --kind log` has them"] * bool(self.unquoted)

    def _may_be_packet_loss(self, incident: Incident) -> bool:
        return incident.kind in {Kind.SLOW_LINK, Kind.ONE_WAY_LOSS} and not any(
            {slot, note.peer} & {*incident.nodes}
            for slot, traffic in self.table.traffic.items()
            for _, note in traffic.notes_of(Packets)
        )

    def _cut_short(self) -> list[int]:
        """Return the members whose recording has failed, or has a run that ends unexplained."""
        slots = {slot for slot, traffic in self.table.traffic.items() if traffic.cuts}
        for report, is_running in zip(self.table.reports, self.table.live, strict=True):
            ended = report.runs[:-1] if is_running else report.runs
            if report.me is not None and any(run.end is None for run in ended):
                slots.add(report.me)
        return sorted(slots)

    def hints(self, options: str) -> Iterator[str]:
        """Lines that tell the reader how to learn more about the problems, if there are any.

        `options` select this table in a command.
        """
        if (self.has_problems or self.incidents) and (unrecorded := self.table.unrecorded):
            yield (
                f"missing   no recording of {self.table.join(unrecorded)}; a partition or a slow "
                "link may show only if you add their data directories"
            )
        if self.incidents and (cut_short := self._cut_short()):
            yield (
                "missing   the last warnings and errors may be only in the node.log of "
                f"{self.table.join(cut_short)}"
            )
        if any(map(self._may_be_packet_loss, self.incidents)):
            yield "missing   no count of lost packets, which can look like a slow or one-way link"
        for first in [incident for incident in self.incidents if any(incident.views)][:1]:
            events = "--kind phones" if first.is_of_phones else "--view {}..{}".format(*first.views)
            yield (
                "next      with the same paths, run `bitcraps log report` for a chart, or "
                f"`bitcraps log show{options} {events}` for an incident's events"
            )


class SessionSummary(msgspec.Struct, frozen=True):
    """The summaries of the tables in a period, and a line for each unreadable table or path."""

    tables: Sequence[tuple[RecordedTable, RecordingSummary]]
    unreadable: Sequence[str] = ()

    @property
    def has_problems(self) -> bool:
        """True if any table had a problem."""
        return any(summary.has_problems for _, summary in self.tables)

    @property
    def is_inconclusive(self) -> bool:
        """True if the recordings cannot rule out a problem."""
        return bool(self.gaps) or self._has_unknown_cause

    @property
    def _has_unknown_cause(self) -> bool:
        incidents = (each for _, summary in self.tables for each in summary.incidents)
        return any(each.kind is Kind.UNKNOWN for each in incidents)

    @property
    def gaps(self) -> list[str]:
        """Lines that describe what could not be read, without repetitions."""
        gaps = (gap for _, summary in self.tables for gap in summary.gaps)
        return [*dict.fromkeys((*gaps, *self.unreadable))]

    @property
    def text(self) -> str:
        """The summary of each table, and one conclusion about all of them."""
        lines, count, said = [], len(self.tables), set[str]()
        for number, (table, whole) in enumerate(self.tables, 1):
            summary = replace(whole, gaps=tuple(gap for gap in whole.gaps if gap not in said))
            said.update(whole.gaps)
            if count == 1:
                lines += [summary.text, *summary.hints("")]
            else:
                option = f"--table {table.short_id}"
                lines.append(f"table {number} of {count} ({option})")
                lines += [summary.text, *summary.hints(f" {option}"), ""]
        lines += [gap for gap in self.unreadable if gap not in said]
        if affected := sum(summary.has_problems for _, summary in self.tables):
            if count > 1:
                lines.append(f"problems found at {affected} of {count} tables")
        elif self._has_unknown_cause:
            lines.append("inconclusive: the recordings do not show whether this was a problem")
        elif not any(summary.incidents for _, summary in self.tables):
            lines.append(self._all_clear())
        return "\n".join(lines).rstrip()

    def _all_clear(self) -> str:
        """Say that no incident was found, and what that statement does not cover."""
        summaries = [summary for _, summary in self.tables]
        has_findings = any(each.notes or each.quotes for each in summaries)
        text = "no other problems" if has_findings else "no problems"
        text += " found" + " in the readable parts" * bool(self.gaps)
        missing = {each.table.name(slot) for each in summaries for slot in each.table.unrecorded}
        return text + f"; there is no recording of {join_names(sorted(missing))}" * bool(missing)


class NothingRecordedError(OperatorError):
    """Nothing readable was recorded in a period. `gaps` describes the unreadable parts."""

    def __init__(self, gaps: Sequence[str]) -> None:
        """Build the message from `gaps`, which may be empty."""
        super().__init__("; ".join(gaps) or "nothing was recorded in that period")
        self.gaps = gaps


def _ends(summary: RecordingSummary) -> Iterator[str]:
    """Yield a line for each node that a signal stopped at the end, which is no incident."""
    table, starts_ms = (
        summary.table,
        {each.start_ms for each in summary.incidents if each.kind is Kind.STOP},
    )
    for report in table.reports:
        run = report.runs[-1]
        if (signal := stop_signal(table, report, run)) and run.until_ms not in starts_ms:
            name, time = table.name(report.me), format_time(run.until_ms)
            yield f"end       {name}'s node was stopped by {signal} at {time}"


def _line(event: Quote | Incident | SharedStall, lost: str, label: str, text: str) -> str:
    until = "onward" if event.end_ms is None else f"to {format_time(event.end_ms)}"
    return f"{format_time(event.start_ms)} {until:11}  {lost:11}  {label:{LABEL_WIDTH}}  {text}"


def gap_line(text: str) -> str:
    """Return the line that reports a part of the recordings that cannot be read or replayed."""
    return f"gap       {text}".replace("\n", " ")


def count_text(quote: Quote) -> str:
    """Say how many lines a quote stands for, such as "3 times", or return "" for one line."""
    return f"{quote.count:,} times" if quote.count > 1 else ""


def quote_text(quote: Quote, table: Table) -> str:
    """Say which nodes logged a line, and quote it."""
    names = some_names([table.name(slot) for slot in quote.nodes])
    is_early = quote.end_ms < table.start_ms - MARGIN_MS
    is_late = quote.start_ms > table.end_ms + MARGIN_MS
    return f"{names} logged{' earlier' * is_early}{' later' * is_late}: {quote.text}"


def lost_text(incident: Incident) -> str:
    """Say how much time an incident cost, such as "lost 1.5 s"."""
    if incident.kind is Kind.CRASH and incident.end_ms is None and not incident.lost_ms:
        return "lost ?"  # There may have been no node left to record the cost.
    return f"lost {format_duration(incident.lost_ms)}"


def incident_text(incident: Incident) -> str:
    """Describe an incident, with the blocks and views to pass to `log show`."""
    ranges = "blocks {}..{}, ".format(*incident.heights) * any(incident.heights)
    ranges += "views {}..{}".format(*incident.views)
    return incident.text + f" ({ranges})" * any(incident.views)


def stall_text(stall: SharedStall) -> str:
    """Describe a stall: which nodes stalled, followed by `stall.reason` if that is not empty.

    The reason is one node's own diagnosis. The analysis clears it if it finds the fault that caused
    the stall.
    """
    return f"{stall.text}; {stall.reason}" if stall.reason else stall.text


def summarize_session(
    tables: Sequence[RecordedTable],
    since_ms: int = 0,
    until_ms: int = TIME_MS_MAX,
    missing: Sequence[str] = (),
) -> SessionSummary:
    """Summarize each table for a range of Unix times. Raises `NothingRecordedError`.

    `missing` describes the paths that contain no recording.
    """
    summaries, gaps = [], [*missing]
    for table in tables:
        try:
            summaries.append((table, summarize_recordings(table.sources, since_ms, until_ms)))
        except NothingRecordedError as error:
            gaps += [f"table {table.short_id}: {gap}".replace("\n", " ") for gap in error.gaps]
    if not summaries:
        raise NothingRecordedError(gaps)
    return SessionSummary(summaries, [*map(gap_line, gaps)])


def summarize_recordings(
    sources: Sequence[Recording], since_ms: int = 0, until_ms: int = TIME_MS_MAX
) -> RecordingSummary:
    """Summarize the recordings of a table's nodes for a range of Unix times.

    Raises:
        NothingRecordedError: Nothing readable was recorded in that range.
    """
    reports = node_reports(sources, since_ms, until_ms)
    gaps = [gap for report in reports for gap in report.gaps]
    recorded = [pair for pair in zip(sources, reports, strict=True) if pair[1].runs]
    if not recorded:
        raise NothingRecordedError([*dict.fromkeys(gaps)])
    live = [source.is_running_at(until_ms) for source, _ in recorded]
    table = Table([report for _, report in recorded], live)
    traffic = {
        slot: read_traffic(sources[reports.index(report)], since_ms, until_ms)
        for slot, report in sorted(table.recorded.items())
    }
    live = [
        is_running or has_outlived_recording(report, traffic)
        for report, is_running in zip(table.reports, live, strict=True)
    ]
    other_traffic = [
        (report.me, read_traffic(source, since_ms, until_ms))
        for source, report in recorded
        if not any(report is other for other in table.recorded.values())
    ]
    gaps += [
        f"this version cannot read {plural(count, 'note')} of {table.name(slot)}'s node"
        for slot, each in (*traffic.items(), *other_traffic)
        if (count := each.unreadable_notes)
    ]
    gaps += [gap for _, each in (*traffic.items(), *other_traffic) for gap in each.gaps]
    summary = summarize(table.reports, live, traffic, other_traffic)
    return replace(summary, gaps=tuple(map(gap_line, dict.fromkeys(gaps))))


def summarize(
    reports: Sequence[NodeReport],
    live: Sequence[bool],
    traffic: Mapping[int, Traffic] | None = None,
    other_traffic: Sequence[tuple[int | None, Traffic]] = (),
) -> RecordingSummary:
    """Summarize the reports of one or more nodes.

    The arguments are the fields of a `Table`.
    """
    table = Table(reports, live, traffic or {}, other_traffic)
    quotes, unquoted = find_quotes(table)
    stalls = find_stalls(table)
    found = find_incidents(table, stalls)
    incidents = [incident for incident in found if not incident.is_harmless]
    return RecordingSummary(
        header=_header_lines(table),
        table=table,
        quotes=tuple(quotes),
        unquoted=unquoted,
        incidents=tuple(incidents),
        stalls=_clear_explained_reasons(table, stalls, incidents),
        notes=(
            *wait_notes(table),
            *_slow_notes(table, found),
            *_harmless_notes(table, found),
            *_fault_notes(table),
            *phone_notes(table),
        ),
        gaps=tuple(gap_line(gap) for report in reports for gap in report.gaps),
        has_problems=_has_problems(table, stalls, incidents),
    )


def _clear_explained_reasons(
    table: Table, stalls: Sequence[SharedStall], incidents: Sequence[Incident]
) -> tuple[SharedStall, ...]:
    """Remove a node's own diagnosis from each stall that an incident of a known kind explains."""
    known = [incident for incident in incidents if incident.kind is not Kind.UNKNOWN]
    return tuple(
        replace(stall, reason="") if is_explained(table, stall, known) else stall
        for stall in stalls
    )


def _has_problems(
    table: Table, stalls: Sequence[SharedStall], incidents: Sequence[Incident]
) -> bool:
    has_logged_error = any(
        entry.note.level is Level.ERROR and entry.end_ms >= table.start_ms for entry in table.logged
    )
    has_invalid_message = any(report.faults for report in table.reports)
    chosen_or_unknown = {Kind.STOP, Kind.MOVE, Kind.PHONE_LEFT, Kind.UNKNOWN}
    has_fault = any(incident.kind not in chosen_or_unknown for incident in incidents)
    return bool(stalls) or has_logged_error or has_invalid_message or has_fault


def _header_lines(table: Table) -> tuple[str, ...]:
    runs = [run for report in table.reports for run in report.runs]
    since = local_time(min(run.since_ms for run in runs))
    until = local_time(max(run.until_ms for run in runs))
    recorded_names = sorted({table.name(report.me) for report in table.reports})
    return (
        f"{since:%a %d %b %Y, %H:%M:%S} to {until:%H:%M:%S}, recorded by the "
        f"node{'s' * (len(recorded_names) > 1)} of {join_names(recorded_names)}",
        f"{plural(_count_rolls(table.reports), 'roll')}, up to block {table.newest.height:,}; "
        f"quorum is {table.quorum} of {len(table.validators)} validators: "
        f"{table.join(table.validators)}",
    )


def _count_rolls(reports: Sequence[NodeReport]) -> int:
    """Return the largest number of rolls that one member observed.

    Consecutive reports of one member are added up, because a member who has moved to another data
    directory has one report for each directory.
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


def _slow_notes(table: Table, incidents: Sequence[Incident]) -> Iterator[str]:
    """Yield the summary's lines about slow rounds and slow peers, each based on one node's data.

    One node cannot tell at which end of a link a delay arose. A line therefore blames a peer only
    if there is no better evidence: that peer's own recording is missing, and none of `incidents`
    explains a delay.
    """
    has_cause = any(incident.wait_ms_max for incident in incidents)
    suspects = set() if has_cause else set(range(len(table.names))) - table.recorded.keys()
    for slot in table.recorded:
        skipped = skipped_proposals(table, slot) if suspects and slot in table.traffic else 0
        if skipped >= SKIPPED_PROPOSALS_MIN:
            suspects = set()  # The node's own delay makes its peers seem slow.
            yield (
                f"slow      the table skipped {skipped:,} blocks in a row that "
                f"{table.name(slot)}'s node proposed, so its own link may be slow"
            )
    slowest = max(table.reports, key=lambda report: report.slow_rounds)
    if slowest.slow_rounds:
        counts = [pair for pair in slowest.slow_rounds_by_slot.most_common() if pair[0] in suspects]
        if 2 * sum(count for _, count in counts) < slowest.slow_rounds:
            counts = []  # If the node's own link is slow, some peer is still the last to answer.
        waits = [f"{count} waiting for {table.name(slot)}" for slot, count in counts]
        detail = f", {join_names(waits)}" if waits else ""
        if len(waits) > 1 and 2 * len(waits) >= len(table.validators):
            detail = "; it waited for most of its peers, so its own link may be slow"
        elif not waits and not has_cause:
            detail = "; the recordings do not show why"
        rounds = plural(slowest.slow_rounds, "round")
        yield (
            f"slow      at {table.name(slowest.me)}'s node, {rounds} took more "
            f"than a second{detail}"
        )
    for slot, (blocks, median_ms) in slow_validators(table.reports).items():
        if slot in suspects:
            yield (
                f"slow      {table.name(slot)}'s node took {format_duration(median_ms)} to "
                f"respond, in {blocks} blocks; its recording may show why"
            )


def _harmless_notes(table: Table, incidents: Sequence[Incident]) -> Iterator[str]:
    if slots := sorted({slot for each in incidents if each.is_harmless for slot in each.nodes}):
        yield (
            f"slow      some disk writes of {table.join(slots)} were slow, but hardly delayed "
            "play; `log show --kind slow-sync` lists them"
        )


def _fault_notes(table: Table) -> Iterator[str]:
    counts = defaultdict[int, Counter[str]](Counter)
    for report in table.reports:
        for (slot, fault), count in report.faults.items():
            counts[slot][fault] = max(counts[slot][fault], count)
    for slot, peer_faults in sorted(counts.items()):
        ((commonest, _),) = peer_faults.most_common(1)
        frequency = "once" if peer_faults.total() == 1 else f"{peer_faults.total()} times"
        mostly = "" if len(peer_faults) == 1 else "mostly "
        yield (
            f"fault     a message from {table.name(slot)}'s node was invalid {frequency}: "
            f"{mostly}{commonest}"
        )


def summary_to_dict(session: SessionSummary) -> Mapping[str, object]:
    """Return the summary as a JSON object."""
    return {
        "header": [line for _, summary in session.tables for line in summary.header],
        "logged": [
            {
                "table": table.id,
                "level": quote.level.value,
                "nodes": [summary.table.name(slot) for slot in quote.nodes],
                "start": quote.start_ms,
                "end": quote.end_ms,
                "count": quote.count,
                "text": quote.text,
            }
            for table, summary in session.tables
            for quote in summary.quotes
        ],
        "incidents": [
            {"table": table.id, **incident_to_dict(incident, summary.table)}
            for table, summary in session.tables
            for incident in summary.incidents
        ],
        "stalls": [
            {
                "table": table.id,
                "nodes": [summary.table.name(slot) for slot in stall.nodes],
                "start": stall.start_ms,
                "end": stall.end_ms,
                "is_table_wide": stall.is_table_wide,
                "text": stall_text(stall),
            }
            for table, summary in session.tables
            for stall in summary.stalls
        ],
        "notes": [
            *(note for _, each in session.tables for note in (*each.unquoted_notes, *each.notes)),
            *session.gaps,
        ],
        "has_problems": session.has_problems,
    }


def incident_to_dict(incident: Incident, table: Table) -> Mapping[str, object]:
    """Return an incident as a JSON object."""
    sides = [[table.name(slot) for slot in side] for side in incident.sides]
    return {
        "kind": incident.kind.value,
        "is_possible": incident.is_possible,
        "nodes": [table.name(slot) for slot in incident.nodes],
        "slots": list(incident.nodes),
        "start": incident.start_ms,
        "end": incident.end_ms,
        "lost": incident.lost_ms,
        "heights": list(incident.heights),
        "views": list(incident.views),
        "text": incident.text,
        **({"sides": sides} if sides else {}),
    }
