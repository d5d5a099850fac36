"""A wait for a deadline that needs no cancel scope.

Trio ends a sleep by raising `Cancelled` in a scope of its own. A simulation mostly sleeps, so those
scopes would take a tenth of its time (`bench.simulator`). An `Alarm` wakes its task in the same
round of trio's scheduler as the scope would, and a seed's run is therefore the same.
"""

# Trio has no public API for its timers.
# ruff: noqa: SLF001

import math
from typing import Any

import trio
from trio._core._run import GLOBAL_RUN_CONTEXT
from trio._timeouts import sleep_until as sleep_in_scope


class Alarm:
    """One wait of one task. Trio's timers take it for a cancel scope."""

    __slots__ = ("_has_expired", "_registered_deadline", "_task")

    def __init__(self) -> None:
        """Create an alarm for which no task waits."""
        self._task: trio.lowlevel.Task | None = None
        self._registered_deadline = math.inf
        self._has_expired = False

    async def wait(self, deadline: float) -> None:
        """Wait until `ring` is called, or until `deadline`, which must be in the future."""
        task = self._task = GLOBAL_RUN_CONTEXT.task
        if deadline != math.inf:
            self._registered_deadline = deadline
            _timers().add(deadline, self)
        try:
            await trio.lowlevel.wait_task_rescheduled(self._abort)
        finally:
            self._unregister()
        # A scope lets its exception pass if an outer scope has been cancelled in the meantime.
        if self._has_expired and task._cancel_status.effectively_cancelled:
            raise trio.Cancelled._create(source="deadline")

    def ring(self) -> None:
        """Wake the waiting task, if there is one."""
        if (task := self._task) is not None:
            self._task = None
            GLOBAL_RUN_CONTEXT.runner.reschedule(task)

    def _cancel(self, _reason: object) -> None:
        """Expire. The timers call this at the deadline."""
        self._has_expired = self._task is not None
        self._unregister()
        self.ring()

    def _abort(self, _raise_cancel: object) -> trio.lowlevel.Abort:
        self._task = None
        return trio.lowlevel.Abort.SUCCEEDED

    def _unregister(self) -> None:
        if self._registered_deadline != math.inf:
            _timers().remove(self._registered_deadline, self)
            self._registered_deadline = math.inf


def _timers() -> Any:  # noqa: ANN401  (trio's own are declared for cancel scopes only)
    return GLOBAL_RUN_CONTEXT.runner.deadlines


async def sleep_until(deadline: float) -> None:
    """Replaces `trio.sleep_until`."""
    if deadline > GLOBAL_RUN_CONTEXT.runner.clock.current_time():
        await Alarm().wait(deadline)
    else:
        await sleep_in_scope(deadline)
