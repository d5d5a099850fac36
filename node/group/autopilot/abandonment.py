"""When an unattended server ends a game that its players have left (PROTOCOL 15.8)."""

from node.game.game_clock import MINUTE_MS, OVERTIME_MS
from node.game.params import GameParams
from node.game.session import CROWD_MS_MAX

EMPTY_MS = 60_000
"""A game ends after this time without a connected player. A restart or a lost signal is shorter."""
IDLE_MS = 300_000
"""A game ends this long after a roll was due, if its connected players do not play."""
ROLLS_PER_HAND = 12
"""The rolls that a match's time limit allows for each hand. The average hand has 8.5."""


def has_end(params: GameParams) -> bool:
    """Return True if a game ends by itself. Only a new game frees its seats and its disk space."""
    return bool(params.hands or params.minutes)


def _time_limit_ms(params: GameParams) -> int:
    """Return how long a server lets a game last.

    The rules alone set no limit. Players can delay each roll, and the game clock stops while they
    do. A game without an end, which a person may have started, ends as if nobody played.
    """
    if not has_end(params):
        return IDLE_MS + params.betting_max_ms
    roll_ms = max(params.betting_max_ms, CROWD_MS_MAX)  # A crowd slows a fast pace down.
    hands_ms = params.hands * ROLLS_PER_HAND * roll_ms
    return params.minutes * MINUTE_MS + hands_ms + OVERTIME_MS


class Abandonment:
    """Tells when the players have left a running game, or have drawn it out for too long."""

    def __init__(self, params: GameParams, now_ms: int) -> None:
        """Start the timers."""
        self._idle_ms = IDLE_MS + params.betting_max_ms
        self._observed_ms = self._seen_ms = self._rolled_ms = now_ms
        self._deadline_ms = now_ms + _time_limit_ms(params)
        self._rolls = 0

    def observe(self, rolls: int, now_ms: int, *, has_player: bool, is_held: bool) -> None:
        """Note the state of the table.

        Args:
            rolls: The number of rolls so far.
            now_ms: The time.
            has_player: A player of the game is connected.
            is_held: The operator has paused the game, or it has no quorum. No timer then runs.
        """
        if has_player or is_held:
            self._seen_ms = now_ms
        if rolls != self._rolls or is_held:
            self._rolls, self._rolled_ms = rolls, now_ms
        if is_held:
            self._deadline_ms += now_ms - self._observed_ms
        self._observed_ms = now_ms

    def is_abandoned(self, now_ms: int) -> bool:
        """Return True if the game should end."""
        empty_ms, idle_ms = self._seen_ms + EMPTY_MS, self._rolled_ms + self._idle_ms
        return now_ms >= min(empty_ms, idle_ms, self._deadline_ms)
