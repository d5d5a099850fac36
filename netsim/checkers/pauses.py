"""An independent model of a table's pauses (PROTOCOL 12.4)."""

from netsim.checkers.invariants import InvariantViolationError

UNATTENDED_ROLLS = 2


class PauseChecker:
    """Follows the successful operations of a table, and checks that a paused table does not roll.

    The methods raise `InvariantViolationError` for an operation that should have been refused.
    """

    def __init__(self) -> None:
        """Start with a running table."""
        self.is_manual = False
        self._automatic_rolls = 0
        self._pausers: set[int] = set()

    def on_set_paused(self, player: int, paused: int, *, is_alone: bool = False) -> None:
        """Record a `set-paused` operation. `is_alone` is True for a table's only validator."""
        if is_alone:
            self._pausers.clear()
        if paused and player in self._pausers:
            raise InvariantViolationError(f"pause: player {player} paused twice before one roll")
        if not paused and not self.is_paused():
            raise InvariantViolationError(f"pause: player {player} resumed a running table")
        if paused:
            self._pausers.add(player)
        self.is_manual, self._automatic_rolls = bool(paused), 0

    def on_player_operation(self) -> bool:
        """Record a game operation other than a timer's tick. Return True if it ends an idle pause.

        A table pauses by itself after `UNATTENDED_ROLLS` automatic rolls without such an operation.
        """
        ends_pause = self._automatic_rolls >= UNATTENDED_ROLLS
        self._automatic_rolls = 0
        return ends_pause

    def on_tick(self) -> None:
        """Record that a timer fired."""
        if self.is_paused():
            raise InvariantViolationError("pause: a timer fired while the table was paused")

    def on_roll(self, *, is_counted: bool) -> None:
        """Record that a roll was requested, and check that no player had paused the table.

        A table also pauses itself after several automatic rolls. `is_counted` is True if this roll
        counts toward that limit. A roll counts if a timer requested it, and its session is the one
        that had been taking bets for the longest time.
        """
        if self.is_manual:
            raise InvariantViolationError("pause: a roll was called while the table was paused")
        self._automatic_rolls += is_counted

    def on_close(self) -> None:
        """Record that a block has closed betting for a roll.

        Each of several validators may pause only once per roll. Closing the betting lets them pause
        again, unless a player's pause is still in force.
        """
        if not self.is_manual:
            self._pausers.clear()

    def is_paused(self) -> bool:
        """Return True during a manual or an automatic pause."""
        return self.is_manual or self._automatic_rolls >= UNATTENDED_ROLLS
