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


class Report(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of a report. Any text may come from an attacker; the page escapes it.

    Attributes:
        title: The heading.
        description: The line below the heading.
        verdict: Selects the color of `verdict_text`.
        verdict_text: The verdict in one or two words.
        facts: Pairs of a value and its label, shown beside the heading.
        tables: The tables to show, by number. There must be at least one.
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
    tables: Mapping[int, TableReport]
    violations: Sequence[ShownViolation] = ()
    missing: Sequence[str] = ()
    notes: Sequence[str] = ()
    command: str = ""


def render_report(report: Report) -> bytes:
    """Return the report as an HTML page in UTF-8 that loads nothing from the network."""
    kinds: dict[str, int] = {}
    data = {
        **msgspec.structs.asdict(report),
        "violations": [msgspec.to_builtins(violation) for violation in report.violations],
        "tables": {
            number: _table_data(table, len(report.tables), kinds)
            for number, table in report.tables.items()
        },
        "kinds": list(kinds),
    }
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


def _table_data(table: TableReport, shares: int, kinds: dict[str, int]) -> dict[str, object]:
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
    return {
        "names": table.names,
        "byzantine": table.byzantine,
        "clock_ms": table.clock_ms,
        "end": end_ms,
        "completeFrom": max(traffic.complete_from_ms, shown.traffic.complete_from_ms),
        "messages": [
            [item.ms, item.host, number_of(item.kind), *item[3:]]
            for item in events
            if item.peer >= 0
        ],
        "events": [
            [item.ms, item.host, item.kind, item.text, item.block]
            for item in (events[index] for index in kept)
        ],
        "counts": {kind: len(indexes) for kind, indexes in by_kind.items()},
        "periods": [
            {**msgspec.structs.asdict(period), "end_ms": min(period.end_ms, end_ms)}
            for period in table.periods
            if period.start_ms <= end_ms
        ],
        "intervals": _block_intervals([events[i].ms for i in by_kind["final"]], events_max),
        "step": traffic.step_ms,
        "buckets": {number_of(kind): row for kind, row in traffic.buckets.items()},
        "totals": {
            number_of(kind): {
                name: sum(getattr(totals, name) for totals in senders.values())
                for name in ("count", "size", "lost")
            }
            for kind, senders in traffic.totals.items()
        },
    }


def _sample(items: list[int], limit: int) -> list[int]:
    """Return at most `limit` items: half from the end, and half spread evenly over the rest."""
    if len(items) <= limit:
        return items
    half = limit // 2
    return [items[index * (len(items) - half) // half] for index in range(half)] + items[-half:]


def _block_intervals(finalized_ms: Sequence[int], limit: int) -> dict[str, object] | None:
    """Return percentiles of the time between blocks, or None if there are fewer than two blocks.

    The result's key `bars` has the length and start time of the `limit` longest intervals, longest
    first. They are listed because a single stall among many blocks would not show in a percentile.
    """
    intervals = sorted((later - earlier, earlier) for earlier, later in pairwise(finalized_ms))
    if not intervals:
        return None
    return {
        **{f"p{rank}": intervals[len(intervals) * rank // 100][0] for rank in (50, 90, 99)},
        "bars": intervals[::-1][:limit],
    }
