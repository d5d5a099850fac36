"""What wakes the one task that takes what links bring: a socket, another task, or the time.

It sleeps between any two votes, and to wake a task costs as much as a vote does. So links lend it their
sockets, which it reads itself, and there is one timer for all its sleeps, moved when it has to be.
"""

import math
import select
from collections.abc import Callable

import trio

CAN_WATCH = hasattr(select, "epoll")
"""On Linux. Elsewhere each link is read by its own task, which rings."""
SOON_SECONDS = 0.02
"""A timer that would ring in vain within so long is put off; a later one may yet be needed."""


class Wakeup:
    """Any task may ring it, and one waits for it."""

    def __init__(self) -> None:
        """Begin with nobody asleep, and no socket."""
        self._rung: trio.Event | None = None
        self._sleeps_on: int | None = None
        self._sockets: select.epoll | None = None
        self._readers: dict[int, Callable[[], None]] = {}
        self._timer = trio.CancelScope()
        self._rings_at = math.inf

    def ring(self) -> None:
        """Wake who waits, if anybody does."""
        if self._sleeps_on is not None:
            trio.lowlevel.notify_closing(self._sleeps_on)  # it ends a wait, and closes nothing
            self._sleeps_on = None
        elif self._rung is not None:
            self._rung.set()

    def watch(self, file: int, read: Callable[[], None]) -> None:
        """Have `read` called whenever there is something at a socket; raises `OSError`."""
        if self._sockets is None:
            self._sockets = select.epoll()
            self.ring()
        self._sockets.register(file, select.EPOLLIN)
        self._readers[file] = read

    def forget(self, file: int) -> None:
        """Stop that, before the socket is closed."""
        assert self._sockets is not None, "it is watched"
        self._sockets.unregister(file)
        del self._readers[file]
        if not self._readers:
            trio.lowlevel.notify_closing(self._sockets)
            self._sockets.close()
            self._sockets = self._sleeps_on = None

    def look(self) -> None:
        """Have each socket read once at which there is something; never waits."""
        if self._sockets is not None:
            for file, _ in self._sockets.poll(0, len(self._readers) + 1):
                self._readers[file]()

    async def wait(self, deadline_ms: int | None) -> None:
        """Sleep until a socket was read or it rings, which it does by this time of trio's clock."""
        due_at = math.inf if deadline_ms is None else deadline_ms / 1000
        if due_at < self._rings_at or (
            due_at > self._rings_at and self._rings_at < trio.current_time() + SOON_SECONDS
        ):
            self._timer.deadline = self._rings_at = due_at
        try:
            if self._sockets is None:
                self._rung = trio.Event()
                await self._rung.wait()
            else:
                self._sleeps_on = self._sockets.fileno()
                await trio.lowlevel.wait_readable(self._sleeps_on)
        except trio.ClosedResourceError:
            pass  # it rang
        finally:
            self._rung = self._sleeps_on = None
        self.look()

    async def run_timer(self) -> None:
        """Ring whenever it is time, until cancelled."""
        while True:
            with self._timer:
                await trio.sleep_forever()
            self._timer, self._rings_at = trio.CancelScope(), math.inf
            self.ring()
