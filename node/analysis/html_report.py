"""Render the self-contained HTML report of `netsim report` and `bitcraps log report`.

All times are milliseconds since the start of the run. Nodes are identified by their slots.
"""

import json
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from html import escape
from importlib import resources
from itertools import pairwise
from typing import Literal

import msgspec

from node.analysis.event_log import EventLog, MessageStatistics, TraceEvent

MESSAGES_MAX = 10_000
"""Limit on message arrows per report, so that a browser can draw them without delay."""
EVENTS_PER_KIND_MAX = 4_000
"""The most events of each kind, such as blocks or bets, that one report shows.

An hour of play has fewer of each kind.
"""
_UNSAMPLED_KINDS = frozenset({"boot", "crash", "stop"})
"""The kinds of events that a report always shows in full, however many there are.

The page pairs these events to show when a node was down, so a sample of them would mislead.
"""
MARGIN_MS = 50
"""How long the timeline continues after the last event."""


class Period(msgspec.Struct, frozen=True):
    """An injected fault or a diagnosed incident. Without `nodes`, it concerns the whole table."""

    start_ms: int
    end_ms: int
    kind: str
    nodes: Sequence[int]
    text: str
    lost: str = ""
    """For an incident, the time that it cost, such as "lost 1.5 s"."""


class ShownViolation(msgspec.Struct, frozen=True):
    """A violation of an invariant in a simulation, as the HTML report shows it.

    `rule` names the invariant, and `explanation` is a short description of it. `text` says what
    happened, and `nodes` are the nodes that it mentions.
    """

    rule: str
    explanation: str
    text: str
    table: int
    at_ms: int
    nodes: Sequence[int]


class TableReport(msgspec.Struct, frozen=True, kw_only=True):
    """What the report shows of one table.

    Attributes:
        names: The name of each node.
        events: The retained events in time order. The page draws the kinds `final`, `view-change`,
            `conviction`, `bet`, `betting-closed`, `roll`, `boot`, `crash`, `stop` and `heal`
            specially, and lists all others.
        traffic: The statistics of all messages, including those that are not in `events`.
        periods: The faults or incidents.
        byzantine: The strategy of each node that is known to be Byzantine.
        clock_ms: For recordings, the local time of day at the start. The page then shows times of
            day, and presents the periods as diagnosed incidents instead of injected faults.
    """

    names: Sequence[str]
    events: Sequence[TraceEvent]
    traffic: MessageStatistics
    periods: Sequence[Period]
    byzantine: Mapping[int, str] = msgspec.field(default_factory=dict)
    clock_ms: int | None = None


class ReportFindings(msgspec.Struct, frozen=True, kw_only=True):
    """A report without its tables. Any text may come from an attacker; the page escapes it.

    Attributes:
        title: The heading.
        description: The line below the heading.
        verdict: Selects the color of `verdict_text`.
        verdict_text: The verdict in one or two words.
        facts: Pairs of a value and its label, shown beside the heading.
        violations: The violated rules, earliest first.
        missing: The reasons why the verdict is inconclusive.
        notes: Remarks about the whole run.
        command: The shell command that repeats the run, if there is one.
    """

    title: str
    description: str
    verdict: Literal["ok", "violated", "unknown"]
    verdict_text: str
    facts: Sequence[tuple[str, str]]
    violations: Sequence[ShownViolation] = ()
    missing: Sequence[str] = ()
    notes: Sequence[str] = ()
    command: str = ""


class Report(ReportFindings, frozen=True, kw_only=True):
    """The contents of a report. `tables` has at least one table, by its number."""

    tables: Mapping[int, TableReport]


class BlockIntervals(msgspec.Struct, frozen=True):
    """Percentiles of the time between two finalized blocks."""

    p50: int
    p90: int
    p99: int
    bars: Sequence[tuple[int, int]]
    """The length and start of the longest intervals, longest first. Percentiles hide one stall."""


class KindTotals(msgspec.Struct, frozen=True):
    """The sum of all senders' `MessageTotals` for one message type."""

    count: int
    size: int
    lost: int


class TableData(msgspec.Struct, frozen=True, kw_only=True):
    """A sample of a `TableReport`. A message type is an index into `ReportData.kinds`."""

    names: Sequence[str]
    byzantine: Mapping[int, str]
    clock_ms: int | None
    end: int
    complete_from: int
    """`messages` has every message from this time on."""
    messages: Sequence[tuple[int, int, int, int, int, int, str, int, int]]
    """The fields of each message's `TraceEvent`."""
    events: Sequence[tuple[int, int, str, str, int]]
    """The time, node, kind, text and block of each other event."""
    counts: Mapping[str, int]
    """The number of events of each kind before sampling."""
    periods: Sequence[Period]
    intervals: BlockIntervals | None
    step: int
    buckets: Mapping[int, Sequence[int]]
    """The bytes sent in each `step` milliseconds, by message type."""
    totals: Mapping[int, KindTotals]


class ReportData(ReportFindings, frozen=True, kw_only=True):
    """The JSON that report.js draws. The script's types are generated from this class."""

    tables: Mapping[int, TableData]
    kinds: Sequence[str]


def render_report(report: Report) -> bytes:
    """Return the report as an HTML page in UTF-8 that loads nothing from the network."""
    kinds: dict[str, int] = {}
    tables = {
        number: _table_data(table, len(report.tables), kinds)
        for number, table in report.tables.items()
    }
    findings = {name: getattr(report, name) for name in ReportFindings.__struct_fields__}
    data = msgspec.to_builtins(ReportData(**findings, tables=tables, kinds=list(kinds)))
    parts = {
        "TITLE": escape(f"{report.title}: {report.verdict_text}"),
        "STYLE": read_page_file("css"),
        # "</script" and "<!--" would change where the script that holds the data ends.
        "DATA": json.dumps(data, separators=(",", ":")).replace("<", "\\u003c"),
        "SCRIPT": read_page_file("js"),
    }
    return re.sub("__([A-Z]+)__", lambda match: parts[match[1]], read_page_file("html")).encode()


def read_page_file(suffix: Literal["html", "css", "js"]) -> str:
    """Return the template, the style sheet or the script of the report."""
    return resources.files("node.analysis").joinpath(f"report.{suffix}").read_text(encoding="utf-8")


def _table_data(table: TableReport, shares: int, kinds: dict[str, int]) -> TableData:
    """Return the data that the page draws for one table.

    `shares` is the number of tables in the report, among which the limits on messages and events
    are divided. `kinds` maps each message type to a number, and new types are added to it.
    """

    def number_of(kind: str) -> int:
        return kinds.setdefault(kind, len(kinds))

    shown, traffic = EventLog(MESSAGES_MAX // shares), table.traffic
    events_max = max(EVENTS_PER_KIND_MAX // shares, 2)
    for event in table.events:
        shown.add(event)
    events = shown.events()
    by_kind: dict[str, list[int]] = defaultdict(list)
    for index, item in enumerate(events):
        if item.peer < 0:
            by_kind[item.kind].append(index)
    kept = sorted(
        index
        for kind, indexes in by_kind.items()
        for index in (indexes if kind in _UNSAMPLED_KINDS else _sample(indexes, events_max))
    )
    last_ms = max((max(event.ms, event.at_ms) for event in events), default=0)
    end_ms = last_ms + MARGIN_MS
    return TableData(
        names=table.names,
        byzantine=table.byzantine,
        clock_ms=table.clock_ms,
        end=end_ms,
        complete_from=max(traffic.complete_from_ms, shown.traffic.complete_from_ms),
        messages=[
            (item.ms, item.host, number_of(item.kind), *item[3:])
            for item in events
            if item.peer >= 0
        ],
        events=[
            (item.ms, item.host, item.kind, item.text, item.block)
            for item in (events[index] for index in kept)
        ],
        counts={kind: len(indexes) for kind, indexes in by_kind.items()},
        periods=[
            msgspec.structs.replace(period, end_ms=min(period.end_ms, end_ms))
            for period in table.periods
            if period.start_ms <= end_ms
        ],
        intervals=_block_intervals([events[i].ms for i in by_kind["final"]], events_max),
        step=traffic.step_ms,
        buckets={number_of(kind): row for kind, row in traffic.buckets.items()},
        totals={
            number_of(kind): KindTotals(
                count=sum(totals.count for totals in senders.values()),
                size=sum(totals.size for totals in senders.values()),
                lost=sum(totals.lost for totals in senders.values()),
            )
            for kind, senders in traffic.totals.items()
        },
    )


def _sample(items: list[int], limit: int) -> list[int]:
    """Return at most `limit` items: half from the end, and half spread evenly over the rest."""
    if len(items) <= limit:
        return items
    half = limit // 2
    return [items[index * (len(items) - half) // half] for index in range(half)] + items[-half:]


def _block_intervals(finalized_ms: Sequence[int], limit: int) -> BlockIntervals | None:
    """Return the intervals with at most `limit` bars, or None for fewer than two blocks."""
    intervals = sorted((later - earlier, earlier) for earlier, later in pairwise(finalized_ms))
    if not intervals:
        return None
    p50, p90, p99 = (intervals[len(intervals) * rank // 100][0] for rank in (50, 90, 99))
    return BlockIntervals(p50, p90, p99, bars=intervals[::-1][:limit])
