"""Wake a node's event-loop task on socket data, on a deadline, or from another task.

The event-loop task sleeps between votes, and waking a task costs as much CPU time as processing a
vote. To save task switches, links register their sockets here and the event-loop task reads them
directly. All sleeps share one timer, which is rescheduled only when necessary.

Periodic work waits for a *tick*, a whole second on trio's clock, so that an idle process wakes once
for all of it.
"""

import math
import select
from collections.abc import Callable
from typing import Any

import trio

TIMER_POSTPONE_SECONDS = 0.02
"""`Wakeup.wait` moves its timer to a later deadline only if the timer would fire within this time.

All `wait` calls share one timer. A timer that is set further in the future is left alone, because
another `wait` call may still need it.
"""
_EPOLLIN: int = getattr(select, "EPOLLIN", 0)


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
        self._woken: trio.Event | None = None
        self._waiting_fd: int | None = None
        self._epoll: Any = None  # A `select.epoll`, which only Linux has.
        self._readers: dict[int, Callable[[], None]] = {}
        self._timer = trio.CancelScope()
        self._fires_at = math.inf

    def wake(self) -> None:
        """Wake the waiting task, if there is one."""
        if self._waiting_fd is not None:
            # Interrupts the wait without closing the descriptor.
            trio.lowlevel.notify_closing(self._waiting_fd)
            self._waiting_fd = None
        elif self._woken is not None:
            self._woken.set()

    def register(self, fd: int, read: Callable[[], None]) -> None:
        """Register socket `fd`, so that `poll` and `wait` call `read` when it is readable.

        Call this only if `features.HAS_EPOLL` is true.

        Raises:
            OSError: The descriptor cannot be registered with epoll.
        """
        if not hasattr(select, "epoll"):
            raise NotImplementedError
        if self._epoll is None:
            self._epoll = select.epoll()
            self.wake()
        self._epoll.register(fd, _EPOLLIN)
        self._readers[fd] = read

    def unregister(self, fd: int) -> None:
        """Unregister socket `fd`. Call this before closing the socket."""
        assert self._epoll is not None, "no socket is registered"
        self._epoll.unregister(fd)
        del self._readers[fd]
        if not self._readers:
            trio.lowlevel.notify_closing(self._epoll)
            self._epoll.close()
            self._epoll = self._waiting_fd = None

    def poll(self) -> None:
        """Call the read callback of each readable socket once, without blocking."""
        if self._epoll is not None:
            for fd, _ in self._epoll.poll(0, len(self._readers) + 1):
                self._readers[fd]()

    async def wait(self, deadline_ms: int | None) -> None:
        """Sleep until a socket is readable, `wake` is called or the deadline passes.

        Readable sockets are read before this method returns. It may return before the deadline.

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
        try:
            if self._epoll is None:
                self._woken = trio.Event()
                await self._woken.wait()
            else:
                self._waiting_fd = self._epoll.fileno()
                await trio.lowlevel.wait_readable(self._waiting_fd)
        except trio.ClosedResourceError:
            pass  # `wake` interrupted the wait.
        finally:
            self._woken = self._waiting_fd = None
        self.poll()

    async def run_timer(self) -> None:
        """Call `wake` each time the deadline set by `wait` passes, until cancelled."""
        while True:
            with self._timer:
                await trio.sleep_forever()
            self._timer, self._fires_at = trio.CancelScope(), math.inf
            self.wake()
