"""Delays between attempts to dial a member, for each kind of network path (PROTOCOL 14)."""

import math
import secrets
from collections.abc import Iterator

import msgspec
import trio


class RetryPolicy(msgspec.Struct, frozen=True):
    """The dialing and retry delays, in seconds, for one method of connecting to a member.

    Attributes:
        first_dial: How long the end with the smaller identity key waits before it dials, so that
            better connection methods get a head start.
        second_dial: How long the other end waits. It dials too, because the first end may be unable
            to reach it.
        pause_min: The pause after the first failure.
        pause_max: The longest pause. A member that was offline dials by itself when it returns.
        stable: Once a link has lasted this long, the pause returns to `pause_min`.
        turn: The minimum interval between the retries that share a `Pacer`.
        growth: The factor from one pause to the next.
    """

    first_dial: float
    second_dial: float
    pause_min: float
    pause_max: float
    stable: float
    turn: float
    growth: int = 2

    def head_start(self, own: bytes, other: bytes) -> float:
        """Return how long the node with the identity key `own` waits before it dials `other`."""
        return self.first_dial if own < other else self.second_dial

    def pauses(self) -> Iterator[float]:
        """Yield the pause after each of a series of failures, without end."""
        seconds = self.pause_min
        while True:
            yield seconds
            seconds = min(self.growth * seconds, self.pause_max)


# fmt: off
#                       first  second  pause  pause  stable  turn
#                        dial    dial    min    max
DIRECT =    RetryPolicy(  0,      5,     0.1,     5,     5,   0.5)
FORWARDED = RetryPolicy(  0.3,    5.3,   0.1,    30,     0,   5)
PUNCHED =   RetryPolicy(  0,      5,    15,     600,     5,   8)
BROKERED =  RetryPolicy(  0.2,    1,     0.1,     5,     5,  15, growth=4)
BLUETOOTH = RetryPolicy(  0,     10,     1,      30,    10,   0)
# fmt: on
DIRECT_RETRY_SECONDS = 15.0
"""Interval between attempts to dial a member directly while it is linked in another way.

The other ways are Bluetooth, a forwarding member and an MQTT broker.
"""


def jittered(seconds: float) -> float:
    """Return a random 50 to 100% of `seconds`, so that restarted nodes do not dial in lockstep."""
    return seconds * (500 + secrets.randbelow(501)) / 1000


class Pacer:
    """Enforces a minimum interval between retries, shared among all the members being retried.

    The total rate of retries therefore does not grow with the number of members. One use is dialing
    offline non-voting members. A long wait does no harm there, because such a member dials the
    validators itself when it returns. The other use is NAT hole punching for links through an MQTT
    broker, where each attempt costs both nodes an extra message.
    """

    def __init__(self, interval_seconds: float) -> None:
        """Allow one retry per interval across all callers, in the order in which they ask."""
        self._interval_seconds = interval_seconds
        self._turn = -math.inf

    async def wait_turn(self) -> None:
        """Wait until the caller may retry."""
        self._turn = max(self._turn + self._interval_seconds, trio.current_time())
        await trio.sleep_until(self._turn)
