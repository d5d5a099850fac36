"""Wake a node's event-loop task on a deadline, or from another task.

The event-loop task sleeps between votes, so a sleep must be cheap. All sleeps share one timer,
which is rescheduled only when necessary.

Periodic work waits for a *tick*, a whole second on trio's clock, so that an idle process wakes once
for all of it.
"""

import math

import trio

TIMER_POSTPONE_SECONDS = 0.02
"""`Wakeup.wait` moves its timer to a later deadline only if the timer would fire within this time.

All `wait` calls share one timer. A timer that is set further in the future is left alone, because
another `wait` call may still need it.
"""


def next_tick(interval: float = 1) -> float:
    """Return the next time on trio's clock that is a multiple of `interval` seconds."""
    return (trio.current_time() // interval + 1) * interval


async def wait_for_tick(interval: int = 1, *, unless: trio.Event | None = None) -> None:
    """Sleep until `next_tick(interval)`, or until the event `unless` is set."""
    with trio.move_on_at(next_tick(interval)):
        await (trio.Event() if unless is None else unless).wait()


class Wakeup:
    """Wakeup signal that one task waits on and any task may trigger."""

    def __init__(self) -> None:
        self._woken = trio.Event()
        self._timer = trio.CancelScope()
        self._fires_at = math.inf

    def wake(self) -> None:
        """Wake the waiting task, if there is one."""
        self._woken.set()

    async def wait(self, deadline_ms: int | None) -> None:
        """Sleep until `wake` is called or the deadline passes. It may return before the deadline.

        Args:
            deadline_ms: Time on trio's clock in milliseconds, or None for no deadline. `run_timer`
                must be running for the deadline to take effect.
        """
        due_at = math.inf if deadline_ms is None else deadline_ms / 1000
        if due_at < self._fires_at or (
            due_at > self._fires_at
            and self._fires_at < trio.current_time() + TIMER_POSTPONE_SECONDS
        ):
            self._timer.deadline = self._fires_at = due_at
        self._woken = trio.Event()
        await self._woken.wait()

    async def run_timer(self) -> None:
        """Call `wake` each time the deadline set by `wait` passes, until cancelled."""
        while True:
            with self._timer:
                await trio.sleep_forever()
            self._timer, self._fires_at = trio.CancelScope(), math.inf
            self.wake()
