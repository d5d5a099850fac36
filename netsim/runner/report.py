"""Write a self-contained HTML report of a run: violations, message timeline, faults and plots."""

import json
import re
from collections.abc import Iterator, Sequence
from html import escape
from importlib import resources
from pathlib import Path
from typing import Any

import msgspec

from netsim.checkers.rules import RULES
from netsim.model.trace import TraceEvent, read_events
from netsim.runner.artifacts import EVENTS_FILE, RESULT_FILE, SCENARIO_FILE
from netsim.scenario import schema as s
from netsim.scenario.replay_token import TOKEN_PATTERN
from netsim.tiers.outcome import Outcome
from node.errors import OperatorError
from node.storage.files import open_regular, write_file
from node.system import limit_memory

MESSAGES_MAX = 10_000
"""Limit on message arrows per report, so that a browser can draw them without delay."""
EVENTS_MAX = 4_000
"""Limit on listed events per table, such as boots, crashes and finalized blocks."""
TRAFFIC_BUCKETS = 240
"""Number of time buckets in the traffic plot; about as many as its width can resolve."""
MARGIN_MS = 50
"""How long after a violation, or after the last event, the report continues."""
RESULT_BYTES_MAX = 16 << 20
"""Limit for reading a run's result, which has room for thousands of violations."""
MEMORY_BYTES_MAX = 512 << 20
"""Limit on the memory for one report. It allows over 1 kB for each event of the largest run."""
REPORT_FILE = "report.html"


class ReportError(Exception):
    """The directory does not contain a saved run."""


def write_report(directory: Path) -> Path:
    """Write `report.html` into the directory of a saved run, and return the file's path.

    Raises:
        ReportError: A file of the run is missing, unreadable or too large, or the report cannot be
            written.
    """
    try:
        with limit_memory(MEMORY_BYTES_MAX):
            return _write_report(directory)
    except MemoryError:
        raise ReportError(
            f"the run in {directory} needs more memory than the limit of "
            f"{MEMORY_BYTES_MAX >> 20} MiB"
        ) from None


def _read_result(path: Path) -> bytes:
    with open_regular(path) as file:
        content = file.read(RESULT_BYTES_MAX + 1)
    if len(content) > RESULT_BYTES_MAX:
        raise ValueError(f"{path} exceeds the limit of {RESULT_BYTES_MAX:,} bytes")
    return content


def _write_report(directory: Path) -> Path:
    try:
        result = msgspec.json.decode(_read_result(directory / RESULT_FILE))
        # The run may be someone else's, and the report's script inserts numbers without escaping.
        outcome = msgspec.convert(result, Outcome)
        if not TOKEN_PATTERN.fullmatch(outcome.token):  # The report offers it as a shell command.
            raise ValueError(f"{RESULT_FILE} has an invalid replay token")  # noqa: TRY301
        with open_regular(directory / SCENARIO_FILE) as file:
            scenario = s.parse_scenario(file.read(s.SCENARIO_CHARS_MAX + 1).decode())
        traces: dict[int, list[TraceEvent]] = {}
        for table, item in read_events(directory / EVENTS_FILE):
            traces.setdefault(table, []).append(item)
    except (OSError, ValueError, RecursionError, s.ScenarioError) as error:
        raise ReportError(f"{directory} does not contain a saved run: {error}") from None
    violation_times = {item["table"]: item["at_ms"] for item in reversed(result["violations"])}
    tables = [table for table in traces if table in violation_times] or list(traces)[:1]
    messages_per_table = MESSAGES_MAX // max(len(tables), 1)
    for item in result["violations"]:
        item["explanation"] = RULES.get(item["rule"], "")
        item["nodes"] = sorted(
            {int(node) for node in re.findall(r"(?:host|node) (\d{1,5})\b", item["text"])}
        )
    kinds: dict[str, int] = {}
    data = {
        "result": result,
        "description": scenario.description,
        "tier": scenario.tier,
        "tables": {
            table: _TableReport(scenario, table, traces[table], violation_times.get(table)).to_dict(
                messages_per_table, kinds
            )
            for table in tables
        },
        "kinds": list(kinds),
    }
    template = resources.files("netsim").joinpath("runner", REPORT_FILE).read_text(encoding="utf-8")
    title = f"{result['name']}, seed {result['seed']}: {result['verdict']}"
    # "</script" and "<!--" would change where the script that holds the data ends.
    text = json.dumps(data, separators=(",", ":")).replace("<", "\\u003c")
    path = directory / REPORT_FILE
    html = re.sub("__(TITLE|DATA)__", lambda m: text if m[1] == "DATA" else escape(title), template)
    try:
        write_file(path, html.encode(), replace=True)
    except OperatorError as error:
        raise ReportError(str(error)) from None
    return path


class _TableReport:
    """Converts one table's trace and faults into the data that the report's script draws."""

    def __init__(
        self,
        scenario: s.Scenario,
        table: int,
        events: Sequence[TraceEvent],
        violation_ms: int | None,
    ) -> None:
        self._scenario = scenario
        self._faults = [item for item in scenario.fault if not item.tables or table in item.tables]
        self._byzantine = {
            node: str(item.strategy)
            for item in scenario.byzantine
            if not item.tables or table in item.tables
            for node in item.nodes
        }
        self._messages = [item for item in events if item.peer >= 0]
        self._events = [item for item in events if item.peer < 0]
        self._violation_ms = violation_ms
        ends = [max(item.ms, item.at_ms) for item in events]
        self._begin_ms = min((item.ms for item in events), default=0)
        self._end_ms = max(ends, default=0) + MARGIN_MS

    def to_dict(self, messages_max: int, kinds: dict[str, int]) -> dict[str, Any]:
        """Return the table's data, with the last messages before the violation or the end.

        Args:
            messages_max: Limit on the number of messages.
            kinds: Index of each message type, shared by all tables. New types are added to it.
        """
        until_ms = self._end_ms if self._violation_ms is None else self._violation_ms + MARGIN_MS
        messages = [item for item in self._messages if item.ms <= until_ms][-messages_max:]
        bands = [band for item in self._faults for band in self._fault_bands(item)]
        return {
            "hosts": self._scenario.table_size + self._scenario.nodes.newcomers,
            "byzantine": self._byzantine,
            "begin": self._begin_ms,
            "end": self._end_ms,
            "total": len(self._messages),
            "m": [
                [item.ms, item.host, kinds.setdefault(item.kind, len(kinds)), item.peer,
                 item.at_ms, item.size]
                for item in messages
            ],
            "e": self._list_events(bands),
            "bands": bands,
            "flow": self._traffic(kinds),
        }  # fmt: skip

    def _list_events(self, bands: Sequence[Sequence[Any]]) -> list[list[Any]]:
        """Return the events other than messages in time order, with the scenario's faults."""
        rows = [
            [event.ms, event.host, event.kind, event.text]
            for event in self._events[-EVENTS_MAX:]
            if event.kind != "fault"
        ]
        rows += [
            [begin_ms, node, "fault", f"{kind} for {(end_ms - begin_ms) / 1000:.1f} s {text}"]
            for begin_ms, end_ms, node, kind, text in bands
        ]
        return sorted(rows, key=lambda event: event[0])

    def _traffic(self, kinds: dict[str, int]) -> dict[str, Any]:
        """Return the bytes sent per message type, in time buckets of equal length."""
        step_ms = max(1, -(-(self._end_ms - self._begin_ms) // TRAFFIC_BUCKETS))
        steps = (self._end_ms - self._begin_ms) // step_ms + 1
        buckets: dict[int, list[int]] = {}
        for message in self._messages:
            row = buckets.setdefault(kinds.setdefault(message.kind, len(kinds)), [0] * steps)
            row[(message.ms - self._begin_ms) // step_ms] += message.size
        return {"step": step_ms, "bytes": buckets}

    def _fault_bands(self, fault: s.AnyFault) -> Iterator[list[Any]]:
        """Yield a fault's timeline bars as [start, end, node or -1 for all, kind, details]."""
        begin_ms = fault.at.first_us // 1_000
        end_ms = begin_ms + fault.duration.mean_us // 1_000
        if isinstance(fault, s.Reset):
            end_ms = begin_ms
        if end_ms >= self._begin_ms and begin_ms <= self._end_ms:
            kind = type(fault).__struct_config__.tag
            nodes = s.listed_nodes(fault)
            span = [max(begin_ms, self._begin_ms), min(end_ms, self._end_ms)]
            for node in nodes if 0 < len(nodes) < self._scenario.table_size else (-1,):
                yield [*span, node, kind, _describe_parameters(fault)]


def _describe_parameters(fault: s.AnyFault) -> str:
    """Return a short description of a fault's parameters."""
    match fault:
        case s.Partition():
            separator = " ⇥ " if fault.oneway else " | "
            return separator.join(" ".join(map(str, group)) for group in fault.groups)
        case s.Clog(direction=direction):
            return f"held back: {direction}"
        case s.BlackHole(direction=direction, mtu=mtu):
            return f"drops frames above {mtu} bytes: {direction}"
        case s.LatencySpike(delay=delay):
            return f"{delay} extra latency"
        case s.Throttle():
            return f"{fault.up:,} up, {fault.down:,} down B/s"
        case s.DegradedLinks():
            settings = ("loss", "duplication", "replay", "reorder", "corruption")
            parts = [
                f"{name} {getattr(fault, name):.2%}" for name in settings if getattr(fault, name)
            ]
            return ", ".join([*parts, *([str(fault.latency)] if fault.latency else [])])
        case s.ClockStep(step=step):
            return f"jumps by {step}" if step.us else "clock frozen"
        case s.MisdirectedWrite(lost=lost):
            return "a write is lost" if lost else "a write overwrites another record"
        case s.VersionChange(speaks=speaks):
            return f"{speaks} protocol version"
        case s.SlowHost():
            return f"{fault.cpu} per input, {fault.write} per write"
        case _:
            return ""
