"""Check that an unattended server ends a game only for a reason of PROTOCOL 15.8."""

from netsim.checkers.invariants import InvariantViolationError

EMPTY_MS = 60_000
"""A game may be ended once none of its players has been connected for this long."""
IDLE_MS = 300_000
"""It may also be ended once it has had no roll for this long."""
OVERTIME_MS = 1_800_000
"""No game reaches its time limit sooner."""


class AbandonmentChecker:
    """Follows the players and the rolls of one table. Times are since the start of the run."""

    def __init__(self, now_ms: int) -> None:
        """Start with a table that has just been opened."""
        self._opened_ms = self._rolled_ms = now_ms
        self._seen_ms: dict[int, int] = {}  # By node.

    def see_player(self, node: int, at_ms: int) -> None:
        """Record that a player was connected to `node`, or to a node that was linked to it."""
        self._seen_ms[node] = max(at_ms, self._seen_ms.get(node, 0))

    def on_roll(self, now_ms: int) -> None:
        """Record that a roll was settled."""
        self._rolled_ms = now_ms

    def check_end(self, node: int, now_ms: int) -> None:
        """Check that `node` may propose to end the game, or raise `InvariantViolationError`."""
        empty_ms = now_ms - self._seen_ms.get(node, self._opened_ms)
        is_idle = now_ms - self._rolled_ms >= IDLE_MS
        is_overdue = now_ms - self._opened_ms >= OVERTIME_MS
        if empty_ms < EMPTY_MS and not (is_idle or is_overdue):
            raise InvariantViolationError(
                f"server: node {node} ends a game whose players were there {empty_ms} ms ago"
            )
