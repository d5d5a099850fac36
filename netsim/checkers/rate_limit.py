"""Reference model of the rate limit on actions (PROTOCOL 11.9)."""

from collections.abc import Collection, Sequence
from typing import Any

from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.operation_tags import Tag

ACTION_COST_BYTES, OPERATION_COST_BYTES, BURST_ALLOWANCE_MS = 1_000, 100, 60_000
"""The parameters of the leaky bucket that limits each player's actions (PROTOCOL 11.9).

No block may include the player's actions while the bucket holds more than `BURST_ALLOWANCE_MS`.
"""
GUEST_BYTES_PER_MS = 60
"""The budget of all guests together."""
GUEST_SHARES_MIN = 64
"""The fewest shares into which that budget is divided."""
GUEST_BURST_BYTES, GUEST_BURST_MS_MAX = 2_048, 30_000
"""The most that a guest can save up, and for how long."""
GUEST_OPERATION_BYTES = 20
"""The least that a guest is charged for an operation."""


class RateLimitChecker:
    """Raises `InvariantViolationError` if a block has an action that the rate limit forbids."""

    def __init__(self, kb_per_minute: int, guests: Sequence[int]) -> None:
        """Start with every allowance unused. The caller adds each guest's slot to `guests`."""
        self._kb_per_minute, self._guests = kb_per_minute, guests
        self._rate_clocks_ms: dict[int, int] = {}

    def charge(
        self,
        player: int,
        size: int,
        operations: Sequence[Any],
        guests: Collection[int],
        time_ms: int,
    ) -> None:
        """Count an action against the rate limit. `guests` had a share before this block."""
        clock_ms = max(self._rate_clocks_ms.get(player, 0), time_ms)
        if (early_ms := clock_ms - BURST_ALLOWANCE_MS - time_ms) > 0:
            raise InvariantViolationError(
                f"rate-limit: an action of player {player} was included {early_ms} ms too early"
            )
        weight = sum(len(each[2]) if each[0] == Tag.PLACE_BETS else 1 for each in operations)
        if player in guests:
            shares = max(len(guests), GUEST_SHARES_MIN)
            cost_ms = -(-max(size, weight * GUEST_OPERATION_BYTES) * shares // GUEST_BYTES_PER_MS)
            saved_ms = min(-(-GUEST_BURST_BYTES * shares // GUEST_BYTES_PER_MS), GUEST_BURST_MS_MAX)
            clock_ms = max(clock_ms, time_ms + BURST_ALLOWANCE_MS - saved_ms)
        elif player in self._guests:
            raise InvariantViolationError(f"rate-limit: the removed guest {player} has an action")
        else:
            cost_bytes = size + ACTION_COST_BYTES + weight * OPERATION_COST_BYTES
            cost_ms = cost_bytes * 60 // self._kb_per_minute
        self._rate_clocks_ms[player] = clock_ms + cost_ms
