"""Retry timing shared by direct dialing, relaying and hole punching (PROTOCOL 14)."""

import math
import secrets

import trio

SECONDS_MIN = 0.1
SECONDS_MAX = 5.0
SECOND_DIAL_SECONDS = 5.0
"""How long the peer with the greater identity key waits before it also dials.

The peer with the smaller key dials first, but it may be unable to reach the other.
"""
DIRECT_RETRY_SECONDS = 15.0
"""Interval between attempts to replace a relayed link with a direct one."""
FOLLOWER_DIAL_SECONDS = 0.5
"""Minimum interval between repeated dials, for all absent followers together."""
FOLLOWER_RELAY_SECONDS = 5.0
"""The same for repeated rounds of relay attempts, which cost a handshake with each relay."""


def jittered(seconds: float) -> float:
    """Return a random 50 to 100% of `seconds`, so that restarted nodes do not dial in lockstep."""
    return seconds * (500 + secrets.randbelow(501)) / 1000


class Pacer:
    """Spaces out retries to absent followers, so that their number does not multiply the work.

    A long wait does no harm, because a follower that returns dials the validators by itself.
    """

    def __init__(self, interval_seconds: float) -> None:
        """Allow one retry per interval, in the order of arrival."""
        self._interval_seconds = interval_seconds
        self._turn = -math.inf

    async def wait_turn(self) -> None:
        """Wait until the caller may retry."""
        self._turn = max(self._turn + self._interval_seconds, trio.current_time())
        await trio.sleep_until(self._turn)
