"""State and result types of a simulation run, shared by all three tiers."""

import os
import time
import traceback
from bdb import BdbQuit
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from netsim.checkers.house_edge import Sums
from netsim.checkers.invariants import InvariantViolationError
from netsim.model.determinism import PLUGIN_PREFIX
from netsim.scenario.resolve import FaultRequest
from netsim.scenario.schema import Scenario, Tier, Verdict
from node.analysis.event_log import MessageStatistics, TraceEvent

INTERRUPTIONS = (KeyboardInterrupt, BdbQuit)
"""The exceptions with which a tester stops a run: by Ctrl-C, or by quitting the debugger."""


def is_interruption(error: BaseException) -> bool:
    """Return True if the tester has stopped the run. The debugger quits by `sys.exit`."""
    if isinstance(error, SystemExit):
        frames = traceback.walk_tb(error.__traceback__)
        return any(frame.f_globals.get("__name__") == "pdb" for frame, _ in frames)
    return isinstance(error, INTERRUPTIONS)


class Violation(msgspec.Struct, frozen=True):
    """A failed check.

    Attributes:
        rule: The name of the invariant. The shrinker recognizes the same failure by it.
        text: The whole message, which starts with the rule.
        table: The index of the table.
        at_ms: The time since the start of the run.
    """

    rule: str
    text: str
    table: int
    at_ms: int

    def describe(self) -> str:
        """Return the time and the message, after the table's index unless that is 0."""
        return f"{f'table {self.table} ' if self.table else ''}at {self.at_ms} ms: {self.text}"


class FaultRecord(msgspec.Struct, frozen=True):
    """A fault or an attack as it really happened. Times are milliseconds since the start.

    Attributes:
        table: The index of the table.
        index: The position of the fault in the resolved scenario; None for an attack.
        kind: The kind of fault, or the strategy of the attack.
        nodes: The nodes that it happened to, or the attacker. Empty for the whole table.
        start_ms: When it took effect; for an attack, the first departure from the protocol.
        end_ms: When it ended; for an attack, the last departure.
    """

    table: int
    index: int | None
    kind: str
    nodes: tuple[int, ...]
    start_ms: int
    end_ms: int


def rule_of(error: BaseException) -> str:
    """Return the name of the violated rule, which is the first word of a checker's message."""
    text = str(error)
    return text.split(maxsplit=1)[0].rstrip(":") if text else "raised"


def violation_of(error: BaseException, table: int, now_ms: int) -> Violation:
    """Return the exception that ended a table's run as a violation.

    Any exception other than `InvariantViolationError` violates the rule `raised`. For an exception
    group, its first `InvariantViolationError` is used, or else its first exception.
    """
    while isinstance(error, BaseExceptionGroup):
        error = (error.subgroup(InvariantViolationError) or error).exceptions[0]
    if isinstance(error, InvariantViolationError):
        return Violation(rule_of(error), str(error), table, now_ms)
    frame = traceback.extract_tb(error.__traceback__)[-1]
    text = f"raised {type(error).__name__}: {error} ({frame.name}:{frame.lineno})"
    return Violation("raised", text, table, now_ms)


def describe_interruption(error: BaseException, table: int, now_ms: int) -> str:
    """Say when a table was interrupted, and at which line if a plug-in was running."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    where = ""
    for frame, line in traceback.walk_tb(error.__traceback__):
        if frame.f_globals.get("__name__", "").startswith(PLUGIN_PREFIX):
            where = f" in {frame.f_code.co_qualname} ({frame.f_code.co_filename}, line {line})"
    prefix = f"table {table} " if table else ""
    return f"{prefix}interrupted at {now_ms} ms{where}"


class TableResult(msgspec.Struct, frozen=True, kw_only=True):
    """Result of one table, before it is compared with the scenario's expectations.

    `digest` is this table's input to the hash of the whole run, in hexadecimal. `done` is False if
    the run was stopped early. `missing` lists the checks that the simulator could not complete.
    """

    table: int
    digest: str
    events: int
    now_ms: int
    counters: dict[str, int]
    violation: Violation | None
    done: bool
    traces: list[TraceEvent]
    dice: Sums = msgspec.field(default_factory=dict)
    missing: tuple[str, ...] = ()
    traffic: MessageStatistics = msgspec.field(default_factory=MessageStatistics)
    faults: tuple[FaultRecord, ...] = ()


class TablesInterrupt(KeyboardInterrupt):
    """An interruption that carries the `results` that its tables have so far."""

    def __init__(self, text: str, *results: TableResult) -> None:
        """Take `text` as the message, which says where the tables were."""
        super().__init__(text)
        self.results = results


@dataclass(slots=True)
class Run:
    """A run in progress: its scenario, its seed, and the retained trace events of each table.

    `simulate` describes `directory`, `trace_limit`, `until_ms` and `progress`.
    """

    scenario: Scenario
    resolved: Scenario
    seed: int
    directory: Path | None = None
    requests: Sequence[FaultRequest] = ()
    trace_limit: int = 0
    until_ms: int | None = None
    progress: Callable[[int], None] = lambda _ms: None
    started: float = field(default_factory=time.perf_counter)
    traces: dict[int, list[TraceEvent]] = field(default_factory=dict)
    traffic: dict[int, MessageStatistics] = field(default_factory=dict)
    """The statistics of all messages of each table, including those that were not retained."""


class Outcome(msgspec.Struct, frozen=True, kw_only=True, dict=True):
    """Final result of a run, with its verdict and the token that replays it.

    Attributes:
        verdict: "ok", "violated", or "unknown" if the run lacks something listed in `missing`.
        digest: The hash of the run's trace. Equal runs have equal digests.
        token: The argument with which `netsim replay` and `netsim shrink` repeat the run.
        violations: The first violation at each table, in order of time.
        counters: The coverage counters, such as "rolls". A built-in one that stayed zero may be
            absent.
    """

    name: str
    tier: Tier
    seed: int
    verdict: Verdict
    digest: str
    token: str
    violations: tuple[Violation, ...]
    events: int
    sim_seconds: float
    wall_seconds: float
    counters: Mapping[str, int]
    missing: tuple[str, ...]
    """Expected coverage that the run lacks, and faults and attacks that did not happen. Without a
    violation, this makes the verdict `unknown`.
    """
    skipped: tuple[str, ...] = ()
    """Optional faults and attacks that were drawn for this run, but did not happen.

    The scenario lets a seed omit them. If no fault happened at all, they are in `missing` instead.
    """
    faults: tuple[FaultRecord, ...] = ()
    """The faults and attacks that happened, in the order of their start."""
    note: str
    """Names the tier, and says what it has modeled or cannot repeat."""
    dice: Sums = msgspec.field(default_factory=dict)
    """Roll counts and bet results per Byzantine strategy (see `netsim.checkers.house_edge`)."""
    explanations: Mapping[str, str] = msgspec.field(default_factory=dict)
    """The docstring summary of each violated plug-in invariant that has one, by rule."""
    interruption: str = ""
    """Where the tester stopped the run, or ""."""

    def assert_ok(self, runs: str | os.PathLike[str] = "runs") -> None:
        """Raise `AssertionError` with the reasons and the token, unless the verdict is ok.

        It first saves the run in a directory under `runs`, as `netsim run` does, and names that
        directory. A copy of an outcome, such as one from another process, saves nothing.
        """
        __tracebackhide__ = True  # pytest then shows the caller's line.
        if self.verdict != "ok":
            reasons = [violation.describe() for violation in self.violations]
            reasons = reasons or [f"missing: {missing}" for missing in self.missing]
            title = f"{self.name} seed {self.seed}: {self.verdict}"
            if (save := self.__dict__.get("_save")) and (path := save(Path(runs).absolute(), self)):
                reasons.append(f"saved in {path}")
            raise AssertionError("\n  ".join((title, *reasons, f"replay {self.token}")))

    def to_dict(self) -> dict[str, Any]:
        """Return the outcome as a JSON-serializable dict, as printed by `--json`."""
        return {
            **msgspec.to_builtins(self),
            "wall_seconds": round(self.wall_seconds, 3),
            "events_per_s": round(self.events / max(self.wall_seconds, 1e-6)),
        }


def with_saver(outcome: Outcome, save: Callable[[Path, Outcome], Path | None]) -> Outcome:
    """Make the outcome's `assert_ok` call `save(runs, outcome)`, and return the outcome."""
    outcome.__dict__["_save"] = save  # A field would become part of the JSON result.
    return outcome
