"""Token bucket rate limiter."""

_MILLI = 1_000


class TokenBucket:
    """Rate limiter that refills at `per_second` tokens per second and holds up to `burst`."""

    __slots__ = ("_burst", "_level", "_updated_ms", "per_second")

    def __init__(self, per_second: int, burst: int) -> None:
        """Create a full bucket."""
        assert 0 < per_second <= burst, f"need 0 < per_second ({per_second}) <= burst ({burst})"
        self.per_second = per_second
        self._burst = burst * _MILLI
        self._level = self._burst  # in thousandths of a token, so each millisecond adds an integer
        self._updated_ms = 0

    def take(self, count: int, now_ms: int) -> int:
        """Take `count` tokens and return 0, or take none and return the milliseconds to wait.

        `count` must not exceed `burst`. `now_ms` is a monotonic time.
        """
        assert 0 <= count * _MILLI <= self._burst, f"cannot take {count} tokens at once"
        self._level = min(
            self._burst, self._level + max(0, now_ms - self._updated_ms) * self.per_second
        )
        self._updated_ms = now_ms
        missing = count * _MILLI - self._level
        if missing > 0:
            return -(-missing // self.per_second)
        self._level -= count * _MILLI
        return 0
