"""The base class of one table's run in any tier."""

import random
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager

from netsim.model.interrupts import ignore_repeats
from netsim.model.trace import Trace
from netsim.scenario import schema as s
from netsim.tiers.faults import FaultLog
from netsim.tiers.outcome import (
    INTERRUPTIONS,
    TableResult,
    TablesInterrupt,
    Violation,
    describe_interruption,
    is_interruption,
    violation_of,
)
from netsim.tiers.registry import Registry


class TableRun(ABC):
    """The settings of one table, and the record of what has happened at it.

    Attributes:
        strategies: The strategy of each Byzantine host.
        faulty: Hosts that are Byzantine or suffer a disk fault that can lose signed votes.
        violation: The first rule violation, which ends the run. None if there was none.
        is_done: True once the run has ended. False if it was stopped early.
    """

    def __init__(
        self, scenario: s.Scenario, seed: int, table: int, trace_limit: int, registry: Registry
    ) -> None:
        """Start with an empty trace.

        Args:
            scenario: A resolved scenario.
            seed: The seed of the run.
            table: The index of this table in the scenario.
            trace_limit: Limit on retained messages; 0 retains no events.
            registry: The strategies, behaviors and invariants, including those of plug-ins.
        """
        self.scenario, self.registry = scenario, registry
        self._index, self._run_label = table, f"{seed} {table}"
        self.trace = Trace(trace_limit)
        self.log = FaultLog(scenario, table, self.trace, self.now_ms, self._find_node)
        registry.report_counts_to(self.log.on_event)
        registry.on_interrupt = self._fail
        self.strategies = scenario.strategies_at(table)
        damaged = s.damaged_nodes([injection.fault for injection in self.log.injections])
        self.faulty = sorted({*self.strategies, *damaged})
        self.violation: Violation | None = None
        self.is_done = False

    @abstractmethod
    def now_ms(self) -> int:
        """Return the time since the start of the run."""

    def make_rng(self, purpose: str) -> random.Random:
        """Return a generator that follows from the seed, the table and `purpose`."""
        return random.Random(f"{purpose} {self._run_label}")

    @contextmanager
    def interruptible(self) -> Iterator[None]:
        """Raise `TablesInterrupt` with the result so far if the tester stops the `with` body."""
        try:
            yield
        except* INTERRUPTIONS as group:
            self._fail(group)
        if self.registry.interruption:
            raise TablesInterrupt(self.registry.interruption, self.result())

    def result(self) -> TableResult:
        """Return the table's result at the current time."""
        return TableResult(
            table=self._index,
            digest=self.trace.digest,
            events=self.trace.events,
            now_ms=self.now_ms(),
            counters=self.trace.counters | self.registry.counts() | self._count_totals(),
            violation=self.violation,
            done=self.is_done,
            traces=self.trace.retained_events(),
            traffic=self.trace.traffic,
            faults=tuple(self.log.records()),
        )

    @abstractmethod
    def _count_totals(self) -> dict[str, int]:
        """Return the coverage counters that the trace does not keep."""

    def _find_node(self, role: s.Role) -> int | None:
        """Return the node that has `role` now, or None."""
        return None

    def _fail(self, error: BaseException) -> None:
        """End the run. Only the first failure counts, because it may cause others."""
        if self.registry.interruption:
            return
        if stop := BaseExceptionGroup("", [error]).subgroup(is_interruption):
            ignore_repeats()
            self.registry.interruption = describe_interruption(stop, self._index, self.now_ms())
        elif self.violation is None:
            self.violation = violation_of(error, self._index, self.now_ms())
            self.trace.note(self.now_ms(), -1, "violation", self.violation.text)
        self.is_done = True

    def _draw_down_hosts(self, rng: random.Random) -> tuple[int, ...]:
        """Choose the healthy hosts that crash permanently when the faults end."""
        healthy = [host for host in range(self.scenario.table_size) if host not in self.faulty]
        count = self.scenario.resolve_count(self.scenario.liveness.down)
        return tuple(rng.sample(healthy, min(count, len(healthy))))
