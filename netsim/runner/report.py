"""`netsim report`: read a saved run or sweep. `node.analysis.html_report` renders a run's page."""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import msgspec

from netsim.checkers.rules import RULES
from netsim.model.trace import read_events
from netsim.runner.artifacts import (
    EVENTS_FILE,
    REPORT_FILE,
    RESULT_FILE,
    SCENARIO_FILE,
    TRAFFIC_FILE,
    failed_run_name,
    format_command,
)
from netsim.runner.releases import maker_of_result, needs_text
from netsim.runner.sweep_report import VERDICT_TEXTS, Summary, format_sweep, render_sweep
from netsim.scenario import schema as s
from netsim.scenario.parse import parse_scenario
from netsim.scenario.replay_token import TOKEN_PATTERN
from netsim.tiers.outcome import FaultRecord, Outcome, Violation
from node.analysis.event_log import MessageStatistics, TraceEvent
from node.analysis.html_report import Period, Report, ShownViolation, TableReport, render_report
from node.errors import OperatorError
from node.storage.files import open_regular, write_file
from node.system import limit_memory
from node.text_input import decode_text
from node.views.wording import plural

JSON_BYTES_MAX = 16 << 20
"""Size limit of a JSON file with a saved result or with a run's message statistics.

It is enough for a run with thousands of tables.
"""
MEMORY_BYTES_MAX = 512 << 20
"""Limit on the memory for one report, which has room for about half a million blocks."""
TABLES_MAX = 20
"""Limit on the tables that one report shows.

A report holds a limited number of messages and events, which all its tables share.
"""
_SHOWN_COUNTERS = ("rolls", "bets_settled", "crashes", "partitions")


class ReportError(OperatorError):
    """The path is not a saved run or sweep."""


def write_pages(directory: Path) -> Path:
    """Write `report.html` into the directory of a saved run or sweep, and return the file's path.

    The failed runs that a sweep has saved get their own pages.

    Raises:
        OperatorError: The directory holds neither, or a report cannot be written.
    """
    result = _read_result(directory)
    if "seeds" not in result:
        return write_report(directory)
    with _reading(directory, "sweep", _other_maker(result)):
        sweep, runs = _summary_of(result), dict[str, str]()
        for failure in sweep.failures:
            if failure.token and (directory / (name := failed_run_name(failure.token))).is_dir():
                runs.setdefault(failure.rule, name)
        html = render_sweep(sweep, directory, runs)
    for name in dict.fromkeys(runs.values()):
        write_report(directory / name)
    write_file(directory / REPORT_FILE, html, replace=True)
    return directory / REPORT_FILE


def sweep_text(directory: Path) -> str:
    """Return the full report of a saved sweep as text, or "" for a run. Raises `ReportError`."""
    result = _read_result(directory)
    with _reading(directory, "sweep", _other_maker(result)):
        return format_sweep(_summary_of(result), directory) if "seeds" in result else ""


def _summary_of(result: dict[str, object]) -> Summary:
    fields = {"unreached": []} | result | {"note": _note(result)}  # 0.2.0 has neither key.
    return msgspec.convert(fields, Summary)


def token_of_run(directory: Path) -> str:
    """Return the unchecked replay token of a saved run.

    Raises:
        ReportError: The directory holds a sweep, or nothing that `netsim` has saved.
    """
    result = _read_result(directory)
    if "seeds" in result:
        raise ReportError(f"{directory} holds a sweep; choose one of its seeds with --seed")
    return str(result.get("token", ""))


def maker_of_saved(directory: Path) -> str:
    """Name the release that saved a run or sweep, unless it is this one. Raises `ReportError`."""
    return maker_of_result(_read_result(directory))


def _other_maker(result: dict[str, object]) -> str:
    """Like `maker_of_result`, but "" for a file that netsim has not written."""
    return maker_of_result(result) if "verdict" in result else ""


def _note(result: dict[str, object]) -> str:
    """Return a result's note, which 0.5.0 did not always write, and name any other release."""
    maker = maker_of_result(result)
    return "; ".join(filter(None, (str(result.get("note", "")), maker and needs_text(maker))))


def _read_result(directory: Path) -> dict[str, object]:
    with _reading(directory, "run or sweep"):
        return msgspec.json.decode(_read_json(directory / RESULT_FILE), type=dict[str, object])


def write_report(directory: Path) -> Path:
    """Write `report.html` into the directory of a saved run, and return the file's path.

    Raises:
        ReportError: A file of the run is missing, unreadable or too large.
        OperatorError: The report cannot be written.
    """
    result = _read_result(directory)
    with _reading(directory, "run", _other_maker(result)):
        html = render_report(_read_report(directory, result))
    write_file(directory / REPORT_FILE, html, replace=True)
    return directory / REPORT_FILE


@contextmanager
def _reading(directory: Path, content: str, maker: str = "") -> Iterator[None]:
    """Limit the memory for reading a saved `content`, and turn any failure into a `ReportError`.

    `maker` names the release that saved it, if that is another one.
    """
    try:
        with limit_memory(MEMORY_BYTES_MAX):
            yield
    except MemoryError:
        raise ReportError(
            f"the report on {directory} needs more memory than the limit of "
            f"{MEMORY_BYTES_MAX >> 20} MiB"
        ) from None
    except (OSError, ValueError, RecursionError, s.ScenarioError) as error:
        if maker and not isinstance(error, OSError):
            raise ReportError(
                f"this version cannot read the {content} in {directory} ({error}): open it with "
                f"{maker}, which saved it"
            ) from None
        raise ReportError(f"{directory} does not contain a saved {content}: {error}") from None


def _read_json(path: Path) -> bytes:
    with open_regular(path) as file:
        content = file.read(JSON_BYTES_MAX + 1)
    if len(content) > JSON_BYTES_MAX:
        raise ValueError(f"{path} exceeds the limit of {JSON_BYTES_MAX:,} bytes")
    return content


def _read_report(directory: Path, result: dict[str, object]) -> Report:
    """Build the report of a saved run.

    It shows the tables of the first `TABLES_MAX` violations. If there is no violation, it shows the
    run's first table.
    """
    with open_regular(directory / SCENARIO_FILE) as file:
        scenario = parse_scenario(decode_text(file.read(s.SCENARIO_CHARS_MAX + 1)))
    # The run may be someone else's, so the type of every value is checked. 0.5.0 saved no tier.
    outcome = msgspec.convert({"tier": scenario.tier} | result | {"note": _note(result)}, Outcome)
    if not TOKEN_PATTERN.fullmatch(outcome.token):  # The report offers it as a shell command.
        raise ValueError(f"{RESULT_FILE} has an invalid replay token")
    traffic = msgspec.json.decode(
        _read_json(directory / TRAFFIC_FILE), type=dict[int, MessageStatistics]
    )
    violations, notes = outcome.violations[:TABLES_MAX], [outcome.note]
    if omitted := len(outcome.violations[TABLES_MAX:]):
        notes.append(f"Left out: {plural(omitted, 'later violation')}, which {RESULT_FILE} lists.")
    shown = [violation.table for violation in violations] or [min(traffic, default=0)]
    traces: dict[int, list[TraceEvent]] = {table: [] for table in shown}
    for table, event in read_events(directory / EVENTS_FILE):
        if event.ms < 0:
            raise ValueError(f"{EVENTS_FILE} has an event at the negative time {event.ms}")
        if table in traces:
            traces[table].append(event)
            notes += [event.text] if event.kind == "checked" else []
    return Report(
        title=f"{outcome.name}, seed {outcome.seed}",
        description=scenario.description,
        verdict=outcome.verdict,
        verdict_text=VERDICT_TEXTS[outcome.verdict],
        facts=list(_facts(scenario, outcome)),
        tables={
            table: _table_report(
                scenario, outcome, table, events, traffic.get(table, MessageStatistics())
            )
            for table, events in traces.items()
        },
        violations=[_explain(violation, outcome) for violation in violations],
        missing=[f"missing: {text}" for text in outcome.missing],
        notes=notes,
        command=format_command(["replay", outcome.token], map(str, scenario.plugins), directory),
    )


def _facts(scenario: s.Scenario, outcome: Outcome) -> Iterator[tuple[str, str]]:
    yield f"{outcome.sim_seconds:.1f} s", "real time" if scenario.tier == "process" else "simulated"
    yield f"{outcome.events:,}", "events" if scenario.tier == "core" else "network segments"
    for name in _SHOWN_COUNTERS:
        if count := outcome.counters.get(name):
            yield f"{count:,}", name.replace("_", " ")


def _explain(violation: Violation, outcome: Outcome) -> ShownViolation:
    rule, text = violation.rule, violation.text
    problem = text.partition(" after healing: ")[0]  # What follows lists every node.
    nodes = sorted({int(node) for node in re.findall(r"(?:host|node) (\d{1,5})\b", problem)})
    explanation = RULES.get(rule) or outcome.explanations.get(rule, "")
    return ShownViolation(rule, explanation, text, violation.table, violation.at_ms, nodes)


def _table_report(
    scenario: s.Scenario,
    outcome: Outcome,
    table: int,
    events: Sequence[TraceEvent],
    traffic: MessageStatistics,
) -> TableReport:
    records = [record for record in outcome.faults if record.table == table]
    attackers = [record.nodes for record in records if record.index is None]
    return TableReport(
        names=scenario.host_names,
        # The periods describe the faults in more detail than the trace does.
        events=[event for event in events if event.kind != "fault"],
        traffic=traffic,
        periods=[_fault_period(scenario, each) for each in records if each.index is not None],
        byzantine={
            node: f"{strategy}{'' if (node,) in attackers else ', never attacked'}"
            for node, strategy in scenario.strategies_at(table).items()
        },
    )


def _fault_period(scenario: s.Scenario, record: FaultRecord) -> Period:
    if not 0 <= record.start_ms <= record.end_ms:
        raise ValueError(f"{RESULT_FILE} has a fault from {record.start_ms} to {record.end_ms} ms")
    if record.index not in range(len(scenario.fault)):
        raise ValueError(f"{RESULT_FILE} has the fault {record.index}, which {SCENARIO_FILE} lacks")
    text = _describe_parameters(scenario.fault[record.index or 0])
    nodes = record.nodes if len(record.nodes) < scenario.table_size else ()
    return Period(record.start_ms, record.end_ms, record.kind, nodes, text)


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
        case s.Distance(delay=extra):
            return f"{extra} extra latency from now on"
        case s.FrameCheat(frames=frames, peers=peers):
            return f"frames: {frames}; peers: {peers}"
        case s.PhoneFlood():
            return f"{fault.phones[0]} phones; tactics: {', '.join(fault.tactics)}"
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
