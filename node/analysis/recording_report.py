"""Convert the recordings of a table's nodes to the contents of an HTML report."""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from node.analysis.event_log import LOST, UNKNOWN, EventLog, TraceEvent
from node.analysis.html_report import MESSAGES_MAX, Period, Report, TableReport
from node.analysis.incidents import Incident
from node.analysis.merge import Transmission, merged_events
from node.analysis.own_warnings import Quote
from node.analysis.stalls import SharedStall
from node.analysis.summary import (
    RecordingSummary,
    SessionSummary,
    count_text,
    gap_line,
    incident_text,
    lost_text,
    quote_text,
    stall_text,
    summarize_session,
)
from node.analysis.tables import RecordedTable
from node.analysis.timeline import EventFilter, TimelineEvent
from node.recording.entries import TIME_MS_MAX
from node.time_format import local_time
from node.views.wording import name_at

DELIVERY_MS_MAX = 60_000
"""A message that has not arrived after this long is lost; a link times out much earlier."""
LAST_MESSAGES_MS = 1_000
"""A message that was sent this close to the end of its receiver's recording is not called lost."""
_OMITTED_KINDS = frozenset({"submit", "forward", "entropy", "deadline", "receipt", "gap"})
"""The kinds of timeline events that the HTML report leaves out.

They are routine inputs, which `bitcraps log show` lists, and gaps in a recording, which the summary
describes.
"""
_REPORT_KINDS = {"start": "boot", "end": "stop", "fault": "peer-fault"}


def report_of_recordings(
    tables: Sequence[RecordedTable], since_ms: int = 0, until_ms: int = TIME_MS_MAX
) -> Report:
    """Replay recordings, and return the report for a range of Unix times.

    Raises:
        OperatorError: Nothing readable was recorded in that range.
    """
    session = _without_traffic(summarize_session(tables, since_ms, until_ms))
    reports, notes, count, gaps = {}, [], len(session.tables), list[str]()
    gaps += (line.removeprefix(gap_line("")) for line in session.gaps)
    for number, (table, summary) in enumerate(session.tables, 1):
        event_filter = EventFilter(since_ms=since_ms, until_ms=until_ms)
        events = merged_events(table.sources, event_filter, gaps.append)
        reports[number], table_notes = _table_report(events, summary, since_ms)
        if count > 1:
            verdict = " had problems" * summary.has_problems
            notes.append(f"Table {number}{verdict}: {'; '.join(summary.header)}")
        notes += table_notes
    title, description = session.tables[0][1].header
    if count > 1:
        title, description = f"A play session at {count} tables", f"The first: {title}"
    has_problems, is_complete = session.has_problems, not (gaps or session.is_inconclusive)
    return Report(
        title=title,
        description=description,
        verdict="violated" if has_problems else "ok" if is_complete else "unknown",
        verdict_text=(
            "PROBLEMS FOUND" if has_problems else "NO PROBLEMS" if is_complete else "INCONCLUSIVE"
        ),
        facts=(),
        tables=reports,
        missing=[*dict.fromkeys(gaps)],
        notes=notes,
    )


def _without_traffic(session: SessionSummary) -> SessionSummary:
    """Drop the timing of each message, which takes much memory and has been analyzed by now."""
    tables = [
        (table, replace(summary, table=replace(summary.table, traffic={}, other_traffic=())))
        for table, summary in session.tables
    ]
    return replace(session, tables=tables)


def _table_report(
    events: Iterable[tuple[TimelineEvent, Sequence[str]]], summary: RecordingSummary, since_ms: int
) -> tuple[TableReport, list[str]]:
    """Return one table's part of the report, and notes about it."""
    runs = [(node.me, run) for node in summary.table.reports for run in node.runs]
    start_ms = max(min(run.since_ms for _, run in runs), since_ms)
    end_ms = max(run.until_ms for _, run in runs)
    spans: dict[int, tuple[int, int]] = {}
    for slot, run in runs:
        if slot is not None:
            first_ms, last_ms = spans.get(slot, (run.since_ms, run.until_ms))
            spans[slot] = min(first_ms, run.since_ms), max(last_ms, run.until_ms)
    converter = _TimelineConverter(start_ms, spans)
    for event, names in events:
        if event.node in names:  # A node that is not yet a member has no lane.
            converter.add(event, names)
    log = converter.finish()

    notes = [*summary.unquoted_notes, *summary.notes]
    if unrecorded := summary.table.join(sorted(converter.nodes - spans.keys())):
        notes.append(
            f"There is no recording of {unrecorded}. A dotted line is a message of "
            "which only one end was recorded, so its delay is unknown and it may have been lost."
        )
    start = local_time(start_ms)
    report = TableReport(
        names=summary.table.names,
        events=log.events(),
        traffic=log.traffic,
        periods=list(_periods(summary, start_ms, end_ms)),
        clock_ms=((start.hour * 60 + start.minute) * 60 + start.second) * 1_000 + start_ms % 1_000,
    )
    return report, notes


def _periods(summary: RecordingSummary, start_ms: int, end_ms: int) -> Iterator[Period]:
    """Yield the quotes, incidents and stalls, for a report from `start_ms` to `end_ms`."""

    def span(item: Quote | Incident | SharedStall) -> tuple[int, int]:
        first_ms = max(item.start_ms - start_ms, 0)
        return first_ms, max((item.end_ms or end_ms) - start_ms, first_ms)

    for quote in summary.quotes:
        slots = [slot for slot in quote.nodes if slot is not None]
        text = quote_text(quote, summary.table)
        yield Period(*span(quote), quote.level, slots, text, count_text(quote))
    for incident in summary.incidents:
        text = incident_text(incident)
        nodes = incident.sides[0] if incident.is_of_phones else incident.nodes  # They have lanes.
        yield Period(*span(incident), incident.label, nodes, text, lost_text(incident))
    for stall in summary.stalls:
        nodes = () if stall.is_table_wide else stall.nodes
        yield Period(*span(stall), "stall", nodes, stall_text(stall))


class _Message(msgspec.Struct, gc=False):
    """A message between two nodes, as its sender or its receiver recorded it.

    `arrival_ms` is the Unix time of its arrival, or `LOST` or `UNKNOWN`.
    """

    event: TimelineEvent
    transmission: Transmission
    arrival_ms: int


class _TimelineConverter:
    """Converts the merged timeline of several nodes to an `EventLog` for the HTML report.

    It matches each sent message with its arrival. Of an event that every node records, such as a
    final block, it keeps one copy.
    """

    def __init__(self, start_ms: int, spans: Mapping[int, tuple[int, int]]) -> None:
        """Start an empty event log at the Unix time `start_ms`.

        `spans` maps a member's slot (member number) to the first and last time in its recording.
        """
        self.nodes = set(spans)
        """The slots of the members that are known to run a node, which excludes browser guests.

        A broadcast is shown as a message to each of these members except its sender.
        """
        self._start_ms = start_ms
        self._spans = spans
        self._log = EventLog(MESSAGES_MAX)
        self._recent: deque[_Message] = deque()
        self._in_flight: dict[Transmission, list[_Message]] = {}
        self._link_up_ms: dict[tuple[int, int], int] = {}
        self._seen: set[tuple[int, int, str, int, str]] = set()
        self._is_replayed: dict[int, bool] = {}  # For each node's latest event.
        self._witnesses: dict[tuple[str, int], TimelineEvent] = {}  # By kind and block.

    def add(self, event: TimelineEvent, names: Sequence[str]) -> None:
        """Add one timeline event to the event log. Events must be added in causal order."""
        slot = names.index(event.node)
        self._is_replayed[slot] = event.is_replayed
        if event.direction == ">":
            for peer in sorted(self.nodes - {slot}) if event.peer < 0 else (event.peer,):
                self._add_send(event, (slot, peer, event.frame_hash))
        elif event.direction == "<":
            self.nodes.add(event.peer)
            self._add_receipt(event, (event.peer, slot, event.frame_hash))
        elif event.kind not in _OMITTED_KINDS:
            self._add_other(event, slot, names)
        while self._recent and self._recent[0].event.ms < event.ms - DELIVERY_MS_MAX:
            self._log_oldest_message()

    def finish(self) -> EventLog:
        """Return the log of all events that were added."""
        while self._recent:
            self._log_oldest_message()
        return self._log

    def _is_recorded(self, slot: int, ms: int, margin_ms: int = 0) -> bool:
        return (
            slot in self._spans and self._spans[slot][0] <= ms <= self._spans[slot][1] - margin_ms
        )

    def _add_send(self, event: TimelineEvent, transmission: Transmission) -> None:
        is_recorded = self._is_recorded(transmission[1], event.ms, LAST_MESSAGES_MS)
        message = _Message(
            event, transmission, LOST if is_recorded and event.is_replayed else UNKNOWN
        )
        self._recent.append(message)
        self._in_flight.setdefault(transmission, []).append(message)

    def _add_receipt(self, event: TimelineEvent, transmission: Transmission) -> None:
        if copies := self._in_flight.get(transmission):
            # A link delivers in order, but the copies that were sent before it came up are lost.
            up_ms = self._link_up_ms.get(transmission[:2], 0)
            index = 0
            if copies[0].event.ms < up_ms:
                index = next((i for i, copy in enumerate(copies) if copy.event.ms >= up_ms), 0)
            message = copies.pop(index)
            if not copies:
                del self._in_flight[transmission]
            message.arrival_ms = max(event.ms, message.event.ms)
        elif not (self._is_recorded(event.peer, event.ms) and self._is_replayed.get(event.peer)):
            self._recent.append(_Message(event, transmission, UNKNOWN))

    def _log_oldest_message(self) -> None:
        message = self._recent.popleft()
        copies = self._in_flight.get(message.transmission)
        if copies and copies[0] is message:
            del copies[0]
            if not copies:
                del self._in_flight[message.transmission]
        event, (sender, receiver, _) = message.event, message.transmission
        at_ms = message.arrival_ms if message.arrival_ms < 0 else self._elapsed(message.arrival_ms)
        contents = event.size, event.text, event.view, event.block
        self._log.add(
            TraceEvent(self._elapsed(event.ms), sender, event.kind, receiver, at_ms, *contents)
        )

    def _add_other(self, event: TimelineEvent, slot: int, names: Sequence[str]) -> None:
        host, text, second = slot, event.text, -1
        match event.kind:
            case "final":
                host, text = -1, f"{event.block} view {event.view}"
            case "view-change" | "conviction":
                host = event.peer
            case "bet" | "betting-closed" | "roll":
                host, first = (
                    event.peer,
                    self._witnesses.setdefault((event.kind, event.block), event),
                )
                if first.node != event.node and not (first.is_replayed and event.is_replayed):
                    return  # Without a replay, the same event can have another text.
            case _:
                # A peer can cause an event with every frame, so keep one copy for each second.
                second = event.ms // 1_000
                text = f"{name_at(names, event.peer)}: {text}" if event.peer >= 0 else text
        if (event.kind, event.text) == ("link", "up"):
            self._link_up_ms[slot, event.peer] = event.ms
        if (key := (second, host, event.kind, event.block, text)) not in self._seen:
            self._seen.add(key)
            kind = _REPORT_KINDS.get(event.kind, event.kind)
            self._log.add(
                TraceEvent(self._elapsed(event.ms), host, kind, text=text, block=event.block)
            )

    def _elapsed(self, unix_ms: int) -> int:
        return max(unix_ms - self._start_ms, 0)
