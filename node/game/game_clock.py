"""The replicated clock of a game that has a length (R32, R33, PROTOCOL 12.4)."""

from typing import Annotated

import msgspec
from msgspec.structs import replace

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
    """How much of a game's length, in minutes or in hands, has been played.

    Attributes:
        played_ms: The time of play. It stays 0 unless the game is timed.
        last_hands: Once time is up, the indexes of the game sessions whose last hand has not ended.
        hands: The hands that have ended. It stays 0 unless the game is a match.
    """

    played_ms: Uint = 0
    last_hands: Annotated[tuple[Uint, ...], msgspec.Meta(max_length=SESSIONS_MAX)] = ()
    hands: Uint = 0

    def hand(self, params: GameParams) -> int:
        """Return the number of a match's current or final hand, from 1, or 0 in other games."""
        return min(self.hands + 1, params.hands)

    def left_ms(self, params: GameParams) -> int:
        """Return the playing time left in a timed game; negative if a hand runs past the end."""
        return params.minutes * MINUTE_MS - self.played_ms

    def minutes_left(self, params: GameParams) -> int | None:
        """Return the minutes left, rounded up: 0 once time is up, and None if open-ended."""
        return max(0, -(-self.left_ms(params) // MINUTE_MS)) if params.minutes else None

    def is_up(self, params: GameParams) -> bool:
        """Return True if the clock has started and run out."""
        return self.played_ms > 0 >= self.left_ms(params)

    def is_over(self, params: GameParams) -> bool:
        """Return True if the game's last hand has ended, so that the table ends."""
        if params.hands:
            return self.hands >= params.hands
        return self.is_up(params) and (not self.last_hands or self.left_ms(params) <= -OVERTIME_MS)

    def after_hand(self, slot: int, params: GameParams) -> GameClock:
        """Return the clock after a roll has ended the hand in session `slot`."""
        if params.hands:
            return replace(self, hands=self.hands + 1)
        return replace(self, last_hands=tuple(other for other in self.last_hands if other != slot))
