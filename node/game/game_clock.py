"""The replicated clock of a game that has a length (R32, PROTOCOL 12.4)."""

from typing import Annotated

import msgspec

from consensus.encoding import Record, Uint
from node.game.params import SESSIONS_MAX, GameParams

MINUTE_MS = 60_000
CLOCK_TICK_MS = 20_000
"""The interval, in playing time, at which validators submit a `Tick` in a timed game.

Only a block advances the game clock, so without these operations it would stop at an idle table.
The interval divides a minute, so there is a block for every whole minute.
"""
CLOCK_STEP_MS_MAX = 30_000
"""The most playing time that one block adds to the game clock.

A longer gap between two blocks means an outage or a jump in the blocks' timestamps, and should not
use up the players' time.
"""
OVERTIME_MS = 30 * MINUTE_MS
"""The longest that play continues after a game's time is up, so that hands can finish.

Without a limit, a player could keep a last hand going forever by taking a bet down before every
roll. About one hand in 6,000 has more than 60 rolls.
"""


class GameClock(Record, frozen=True):
    """The clock of a timed game: the time played, and the shooters' hands that must still end.

    Attributes:
        played_ms: The time of play at this table. It stays 0 in an open-ended game.
        last_hands: Once time is up, the indexes of the game sessions whose last hand has not ended.
    """

    played_ms: Uint = 0
    last_hands: Annotated[tuple[Uint, ...], msgspec.Meta(max_length=SESSIONS_MAX)] = ()

    def left_ms(self, params: GameParams) -> int:
        """Return the playing time left in a timed game; negative if a hand runs past the end."""
        return (params.minutes - params.minutes_played) * MINUTE_MS - self.played_ms

    def minutes_left(self, params: GameParams) -> int | None:
        """Return the minutes left, rounded up: 0 once time is up, and None if open-ended."""
        return max(0, -(-self.left_ms(params) // MINUTE_MS)) if params.minutes else None

    def minutes_played(self, params: GameParams) -> int:
        """Return how many minutes of the game's time limit are used up, rounded up.

        If the players continue the game at a new table, this is that table's
        `GameParams.minutes_played`.
        """
        return params.minutes - max(0, self.left_ms(params) // MINUTE_MS)

    def is_up(self, params: GameParams) -> bool:
        """Return True if the clock has started and run out."""
        return self.played_ms > 0 >= self.left_ms(params)

    def is_over(self, params: GameParams) -> bool:
        """Return True if time is up and no hand is left to wait for, so that the table ends."""
        return self.is_up(params) and (not self.last_hands or self.left_ms(params) <= -OVERTIME_MS)

    def without_hand(self, slot: int) -> "GameClock":
        """Return a copy in which session `slot` is removed from `last_hands`.

        The end of a timed game then no longer waits for that session's shooter to finish the hand.
        """
        return GameClock(self.played_ms, tuple(other for other in self.last_hands if other != slot))
