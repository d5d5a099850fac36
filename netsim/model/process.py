"""The simulated process of a full node, which can be suspended and has clocks of its own.

All full nodes share one trio event loop. A process is suspended by keeping its tasks out of trio's
run queue, so its timers and sockets wait as they do after SIGSTOP or during a blocking write.
"""

from collections.abc import Callable
from contextvars import ContextVar

import trio
from trio._core._run import GLOBAL_RUN_CONTEXT  # Trio has no public API for its run queue.
from typing_extensions import override

from netsim.model.distributions import US_PER_S
from netsim.model.host import HostClock
from node.clock import STEP_SECONDS_MAX

_loop_time = trio.current_time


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
        self.uncounted_ms += max(0, round((duration_us / US_PER_S - STEP_SECONDS_MAX) * 1_000))
        self._schedule(until_us, lambda: self._resume_if_due(until_us))

    def _resume_if_due(self, now_us: int) -> None:
        if self.blocked_until_us == now_us:
            self.resume()

    def resume(self) -> None:
        """End any suspension now."""
        self.blocked_until_us = 0
        GLOBAL_RUN_CONTEXT.runner.runq.extend(self.held_tasks)
        self.held_tasks.clear()


PROCESS: ContextVar[Process | None] = ContextVar("process", default=None)
"""The process of the current task, or None for a task of the simulator."""


def process_time() -> float:
    """Return trio's time in seconds, as the process of the current task sees it."""
    process = PROCESS.get()
    if process is None or not process.blocked_until_us:
        return _loop_time()
    return max(_loop_time(), process.blocked_until_us / US_PER_S)


class Suspender(trio.abc.Instrument):
    """Keeps the tasks of suspended processes from running."""

    @override
    def task_scheduled(self, task: trio.lowlevel.Task) -> None:
        """Take a task back out of the run queue if its process is suspended."""
        process = task.context.get(PROCESS)
        if process is not None and process.blocked_until_us:
            process.held_tasks.append(GLOBAL_RUN_CONTEXT.runner.runq.pop())
