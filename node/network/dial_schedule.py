"""Backoff for dialing addresses at which a member has never answered (PROTOCOL 14).

A member can announce any address, including that of an uninvolved host. The backoff prevents an
amplification attack: this node should send such a host only about as many bytes as the member has
sent to this node.
"""

import math
from collections.abc import Sequence

from transport.base import parse_address
from transport.endpoint import network_prefix

UNSIGNED_PAUSE_SECONDS = 0.05
"""Pause after the first failed dial to the addresses from a member's join request. It is short
because that member's node is about to start.
"""
ANNOUNCED_PAUSE_SECONDS = 30.0
"""Pause after the first failed dial to addresses that a member has announced. It is long because a
node listens before it announces an address, so an early retry rarely helps.
"""
PAUSE_SECONDS_MAX = 120.0
EARLY_ROUNDS_MAX = 3
"""How many address announcements of one member may trigger an immediate dial.

A new link to that member resets the count. The limit exists because announcements are cheap for an
attacker: gossip carries one to every node, whereas a link costs a handshake with each node.
"""


class DialSchedule:
    """Decides when to dial one member's unverified addresses, and which. Performs no I/O."""

    def __init__(self) -> None:
        """Create a schedule in which the first dial attempt is due at once."""
        self.reset()

    def reset(self) -> None:
        """Reset the backoff, after a new link to the member or a change of this node's network."""
        self._due_at = -math.inf
        self._pause = 0.0
        self._round = 0
        self._early_rounds = 0

    def on_announcement(self) -> None:
        """Make the next dial due at once, because the member has announced new addresses.

        This has no effect after `EARLY_ROUNDS_MAX` calls without a `reset`.
        """
        if self._early_rounds < EARLY_ROUNDS_MAX:
            self._early_rounds += 1
            self._due_at, self._round = -math.inf, 0

    def take_due(self, addresses: Sequence[str], now: float, *, are_announced: bool) -> list[str]:
        """Return the addresses to dial now. If there are any, double the wait until the next dial.

        The result has at most one address per IP network. A member therefore cannot direct more
        traffic at a third party by announcing many of its ports or neighboring addresses. The
        addresses within a network take turns from call to call.

        `are_announced` is True if the member has announced the addresses, and False if they come
        from its join request. The first wait is much longer for announced addresses.
        """
        if now < self._due_at or not addresses:
            return []
        networks: dict[str, list[str]] = {}
        for address in addresses:
            parsed = parse_address(address)
            # Host names count as one network, because all may resolve to one host.
            network = network_prefix(parsed.host) if parsed.ip else ""
            networks.setdefault(network, []).append(address)
        due = [group[self._round % len(group)] for group in networks.values()]
        first_pause = ANNOUNCED_PAUSE_SECONDS if are_announced else UNSIGNED_PAUSE_SECONDS
        self._pause = min(max(2 * self._pause, first_pause), PAUSE_SECONDS_MAX)
        self._due_at = now + self._pause
        self._round += 1
        return due
