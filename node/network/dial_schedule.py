"""Backoff for dialing addresses at which a member has never answered (PROTOCOL 14).

A member can announce any address, including that of an uninvolved host. Such a host should receive
about as many bytes from this node as the member has sent to it.
"""

import math
from collections.abc import Sequence

from transport.base import parse_address
from transport.endpoint import network_prefix

UNSIGNED_PAUSE_SECONDS = 0.05
"""First pause for the addresses in a join request, because the member's node is about to start."""
ANNOUNCED_PAUSE_SECONDS = 30.0
"""First pause for announced addresses. A node listens first, so an early retry rarely helps."""
PAUSE_SECONDS_MAX = 120.0
EARLY_ROUNDS_MAX = 3
"""Announcements that may cut a pause short before the member has to open a link again.

An announcement reaches every node by gossip, whereas a link costs the member a handshake with each.
"""


class DialSchedule:
    """Decides when to dial one member's unverified addresses, and which. Performs no I/O."""

    def __init__(self) -> None:
        """Start with a round that is due at once."""
        self.reset()

    def reset(self) -> None:
        """Start again, because the member has opened a link or this node has changed networks."""
        self._due_at = -math.inf
        self._pause = 0.0
        self._round = 0
        self._early_rounds = 0

    def on_announcement(self) -> None:
        """Make a round due at once, with the newest addresses, unless too many have failed."""
        if self._early_rounds < EARLY_ROUNDS_MAX:
            self._early_rounds += 1
            self._due_at, self._round = -math.inf, 0

    def take_due(self, addresses: Sequence[str], now: float, *, are_announced: bool) -> list[str]:
        """Return the addresses to dial now, and double the pause if there are any.

        A round has one address per network, so listing many ports or neighbors of a victim gains
        nothing. The addresses within a network take turns.
        """
        if now < self._due_at or not addresses:
            return []
        networks: dict[str, list[str]] = {}
        for address in addresses:
            networks.setdefault(_network_of(address), []).append(address)
        due = [group[self._round % len(group)] for group in networks.values()]
        first_pause = ANNOUNCED_PAUSE_SECONDS if are_announced else UNSIGNED_PAUSE_SECONDS
        self._pause = min(max(2 * self._pause, first_pause), PAUSE_SECONDS_MAX)
        self._due_at = now + self._pause
        self._round += 1
        return due


def _network_of(address: str) -> str:
    try:
        return network_prefix(parse_address(address).host)
    except ValueError:  # Host names count as one network, because all may resolve to one host.
        return ""
