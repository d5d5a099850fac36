"""The node's clocks: wall-clock time, and a timeout clock that excludes suspended time.

While a laptop sleeps, or the process is stopped or starved of CPU, responses from peers may already
be waiting in local buffers. If timeouts counted that time, the node would wrongly disconnect all of
its peers when it resumes.
"""

import time
from typing import override

import trio

READ_INTERVAL_SECONDS = 1.0
"""The longest that trio may sleep, so that a running process reads the clock this often."""
STEP_SECONDS_MAX = 2 * READ_INTERVAL_SECONDS
"""The most that `RunningClock` advances between two consecutive readings.

If more real time has passed, the process is assumed to have been suspended for the excess.
"""


def wall_clock_ms() -> int:
    """Return Unix time in milliseconds. This is the node's only source of wall-clock time."""
    return time.time_ns() // 1_000_000


def monotonic_ms() -> int:
    """Return the time on trio's clock in milliseconds. Only differences have a meaning."""
    return round(trio.current_time() * 1000)


class RunningClock(trio.abc.Clock):
    """A clock for `trio.run` that advances only while this process is running.

    It reads `perf_counter`, which has the finest resolution on every system.
    """

    def __init__(self) -> None:
        """Start the clock at 0."""
        self._seconds = 0.0
        self._read_at = time.perf_counter()

    @override
    def start_clock(self) -> None:
        """Start counting time from this moment."""
        self._read_at = time.perf_counter()

    @override
    def current_time(self) -> float:
        """Return the seconds that the process has been running since the clock started."""
        now = time.perf_counter()
        self._seconds += min(now - self._read_at, STEP_SECONDS_MAX)
        self._read_at = now
        return self._seconds

    @override
    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Return how long trio may sleep, capped so that the clock is read regularly."""
        return min(deadline - self.current_time(), READ_INTERVAL_SECONDS)
