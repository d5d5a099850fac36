"""Token bucket rate limiter."""

import trio

_MILLI = 1_000


class TokenBucket:
    """Rate limiter that refills at `per_second` tokens per second and holds up to `burst`.

    `take` refuses a caller that is over the limit, and `pace` delays it. Use only one of the two
    methods on any one bucket.
    """

    __slots__ = ("_burst", "_level", "_per_second", "_updated_ms")

    def __init__(self, per_second: int, burst: int) -> None:
        """Create a full bucket. With a `burst` of 0, every call of `pace` sleeps."""
        assert per_second > 0, f"the rate {per_second} must be positive"
        assert burst >= 0, f"the burst {burst} must not be negative"
        self._per_second = per_second
        self._burst = burst * _MILLI
        self._level = self._burst  # in thousandths of a token, so each millisecond adds an integer
        self._updated_ms = 0

    def take(self, count: int, now_ms: int) -> int:
        """Take `count` tokens and return 0, or take none and return the milliseconds to wait.

        `count` must not exceed `burst`. `now_ms` is a monotonic time.
        """
        assert 0 <= count * _MILLI <= self._burst, f"cannot take {count} tokens at once"
        self._refill(now_ms)
        missing = count * _MILLI - self._level
        if missing > 0:
            return -(-missing // self._per_second)
        self._level -= count * _MILLI
        return 0

    async def pace(self, count: float = 1) -> None:
        """Take `count` tokens, and sleep for as long as the bucket needs to refill any shortfall.

        `count` may exceed `burst`. If there are enough tokens, this does not yield to other tasks.
        """
        self._refill(round(trio.current_time() * 1_000))
        self._level -= round(count * _MILLI)
        if self._level < 0:
            await trio.sleep(-self._level / (self._per_second * _MILLI))

    def _refill(self, now_ms: int) -> None:
        added = max(0, now_ms - self._updated_ms) * self._per_second
        self._level, self._updated_ms = min(self._burst, self._level + added), now_ms
