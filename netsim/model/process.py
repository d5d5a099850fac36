"""The simulated process of a full node, which can be suspended and has clocks of its own.

All full nodes share one trio event loop. A process is suspended by keeping its tasks out of trio's
run queue, so its timers and sockets wait as they do after SIGSTOP or during a blocking write.
Trio's clock shows each process its own time, which leaves out long suspensions like `RunningClock`.
"""

# Trio has no public API for its run queue and its timers.
# ruff: noqa: SLF001

import heapq
import itertools
import logging
import math
from collections import deque
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, cast, override

import trio
from trio._core._instrumentation import Instruments
from trio._core._run import GLOBAL_RUN_CONTEXT, CancelReason
from trio.testing import MockClock

from netsim.model.distributions import US_PER_S
from netsim.model.host import HostClock
from node.clock import STEP_SECONDS_MAX

log = logging.getLogger(__name__)

_ROUNDING_SECONDS = 1e-9
"""Delays a shifted timer, so that rounding never wakes a task before its own clock says so."""
_DEADLINE = CancelReason(source="deadline")


def _loop_time() -> float:
    return GLOBAL_RUN_CONTEXT.runner.clock._virtual_base  # type: ignore[attr-defined, no-any-return]


class Process:
    """The clock, speed and suspension state of one node's simulated process.

    The context variable `PROCESS` tells which process a trio task belongs to.
    """

    def __init__(self, schedule: Callable[[int, Callable[[], None]], None]) -> None:
        """Create a running process. `schedule` calls a function at a time in microseconds."""
        self.clock = HostClock()
        """The source of the wall-clock time."""
        self.speed: float | None = None
        """The speed of its `Processor`, or None if the replica's work takes no time."""
        self.cpu_us = 0
        """The time for which each step of the node's event loop blocks the process."""
        self.write_us = 0
        """The time for which each write to the disk blocks the process."""
        self.uncounted_ms = 0
        """The total time by which suspensions have set back the node's monotonic clock.

        A real node's `RunningClock` counts at most `STEP_SECONDS_MAX` of each suspension. This is
        the sum of the remainders.
        """
        self.blocked_until_us = 0
        """The virtual time at which the process runs again, or 0 while it runs."""
        self.held_tasks: list[trio.lowlevel.Task] = []
        """The tasks that became runnable while the process was suspended."""
        self._schedule = schedule
        self._set_back_ms = 0  # The part of `uncounted_ms` that is due to the current suspension.

    def suspend(self, duration_us: int) -> None:
        """Suspend the process, or extend its suspension.

        A task that suspends its own process keeps running until its next trio checkpoint. During
        that time, `process_time` already returns the end of the suspension, and any data that the
        task sends is delayed until that end.
        """
        if not duration_us:
            return
        until_us = max(round(_loop_time() * US_PER_S), self.blocked_until_us) + duration_us
        self.blocked_until_us = until_us
        if (excess_us := duration_us - round(STEP_SECONDS_MAX * US_PER_S)) > 0:
            self._set_back_ms += excess_us // 1_000
            self._set_clock_back(excess_us // 1_000)
        self._schedule(until_us, lambda: self._resume_if_due(until_us))

    def _set_clock_back(self, ms: int) -> None:
        self.uncounted_ms += ms
        cast("_Timers", GLOBAL_RUN_CONTEXT.runner.deadlines).reschedule()

    def _resume_if_due(self, now_us: int) -> None:
        if self.blocked_until_us == now_us:
            self.resume()

    def resume(self) -> None:
        """End any suspension now."""
        early_ms = math.ceil((self.blocked_until_us - round(_loop_time() * US_PER_S)) / 1_000)
        if early_ms > 0 and self._set_back_ms:
            self._set_clock_back(-min(early_ms, self._set_back_ms))
        self.blocked_until_us = self._set_back_ms = 0
        GLOBAL_RUN_CONTEXT.runner.runq.extend(self.held_tasks)
        self.held_tasks.clear()


PROCESS: ContextVar[Process | None] = ContextVar("process", default=None)
"""The process of the current task, or None for a task of the simulator."""


def process_time() -> float:
    """Return trio's time in seconds, as the process of the current task sees it."""
    process = PROCESS.get()
    if process is None:
        return _loop_time() - uncounted_seconds()
    return max(_loop_time(), process.blocked_until_us / US_PER_S) - process.uncounted_ms / 1_000


def uncounted_seconds() -> float:
    """Return how far trio's clock is behind the true time for the current task."""
    task = GLOBAL_RUN_CONTEXT.__dict__.get("task")  # Instruments run outside its context.
    process = None if task is None else task.context.get(PROCESS)
    return 0 if process is None else process.uncounted_ms / 1_000


def true_time() -> float:
    """Return the seconds since the start of the run, on which all processes agree."""
    return trio.current_time() + uncounted_seconds()


def simulate_processes() -> None:
    """Give this trio run suspensions and clocks by process. It needs a `MockClock`."""
    runner, timers = GLOBAL_RUN_CONTEXT.runner, _Timers()
    for deadline, _, scope in runner.deadlines._heap:
        if deadline == scope._registered_deadline:
            timers.add(deadline, scope)
    runner.deadlines = timers  # type: ignore[assignment]
    runner.clock.current_time = lambda: _loop_time() - uncounted_seconds()  # type: ignore[method-assign]
    runner.runq = _RunQueue(runner.runq)
    runner.instruments = _Instruments(runner.instruments)  # type: ignore[assignment]


class _Timers:
    """Replaces trio's `Deadlines`. A deadline is on the clock of the process that has set it."""

    def __init__(self) -> None:
        self._active: dict[trio.CancelScope, tuple[int, float, Process | None]] = {}
        self._heap: list[tuple[float, int, trio.CancelScope]] = []
        self._serials = itertools.count()

    def add(self, deadline: float, scope: trio.CancelScope) -> None:
        self._active[scope] = next(self._serials), deadline, PROCESS.get()
        heapq.heappush(self._heap, self._entry(scope))

    def _entry(self, scope: trio.CancelScope) -> tuple[float, int, trio.CancelScope]:
        serial, deadline, process = self._active[scope]
        if process is not None and process.uncounted_ms:
            deadline += process.uncounted_ms / 1_000 + _ROUNDING_SECONDS
        return deadline, serial, scope

    def remove(self, _deadline: float, scope: trio.CancelScope) -> None:
        del self._active[scope]

    def reschedule(self) -> None:
        self._heap = sorted(map(self._entry, self._active))

    def next_deadline(self) -> float:
        while self._heap:
            due, serial, scope = self._heap[0]
            if scope in self._active and self._active[scope][0] == serial:
                return due
            heapq.heappop(self._heap)
        return math.inf

    def expire(self, now: float) -> bool:
        runner, due = GLOBAL_RUN_CONTEXT.runner, self.next_deadline()
        # Trio would jump the clock too, but needs a further round of its loop for that.
        if not (runner.runq or runner.waiting_for_idle or runner.clock_autojump_threshold):
            while now < due < math.inf:
                cast("MockClock", runner.clock).jump(due - now)
                now = _loop_time()
        is_any_due = due <= now
        while due <= now:
            heapq.heappop(self._heap)[2]._cancel(_DEADLINE)
            due = self.next_deadline()
        return is_any_due


class _RunQueue(deque[trio.lowlevel.Task]):
    """Replaces trio's run queue, and keeps the tasks of suspended processes out of it."""

    @override
    def append(self, task: trio.lowlevel.Task) -> None:
        process = task.context.get(PROCESS)
        if process is not None and process.blocked_until_us:
            process.held_tasks.append(task)
        else:
            super().append(task)


class _Instruments(set[str]):
    """Replaces trio's `Instruments`, so that a process's instruments see only its own tasks.

    Each node has an instrument. If each saw all tasks, the cost of a step would grow with the
    number of nodes. An instrument of the simulator itself does see all. The set holds the names of
    the hooks that have been in use.
    """

    def __init__(self, of_simulator: Instruments) -> None:
        super().__init__()
        self._by_process: dict[Process | None, Instruments] = {None: of_simulator}
        self._hooks: dict[tuple[Process | None, str], list[Callable[..., None]]] = {}
        self._bind_hooks()

    def add_instrument(self, instrument: trio.abc.Instrument) -> None:
        self._by_process.setdefault(PROCESS.get(), Instruments(())).add_instrument(instrument)
        self._bind_hooks()

    def remove_instrument(self, instrument: trio.abc.Instrument) -> None:
        self._by_process[PROCESS.get()].remove_instrument(instrument)
        self._bind_hooks()

    def _bind_hooks(self) -> None:
        self._hooks = {
            (process, name): [getattr(each, name) for each in instruments]
            for process, own in self._by_process.items()
            for name, instruments in own.items()
            if hasattr(trio.abc.Instrument, name)
        }
        self.update(name for _, name in self._hooks)

    def call(self, name: str, *args: Any) -> None:  # noqa: ANN401  (each hook has its own)
        process = args[0].context.get(PROCESS) if "task" in name else None
        hooks = self._hooks.get((None, name), [])
        if process is not None:
            hooks = hooks + self._hooks.get((process, name), [])
        for hook in hooks:
            try:
                hook(*args)
            except Exception:  # A run fails on a logged exception, and names it.
                log.exception("the hook %s has failed", name)
