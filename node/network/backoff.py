"""Retry timing shared by direct dialing, relaying and hole punching (PROTOCOL 14)."""

import secrets

SECONDS_MIN = 0.1
SECONDS_MAX = 5.0
SECOND_DIAL_SECONDS = 5.0
"""How long the peer with the greater identity key waits before it also dials.

The peer with the smaller key dials first, but it may be unable to reach the other.
"""
DIRECT_RETRY_SECONDS = 15.0
"""Interval between attempts to replace a relayed link with a direct one."""


def jittered(seconds: float) -> float:
    """Return a random 50 to 100% of `seconds`, so that restarted nodes do not dial in lockstep."""
    return seconds * (500 + secrets.randbelow(501)) / 1000
