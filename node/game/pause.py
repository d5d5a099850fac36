"""The replicated pause state of a table (PROTOCOL 12.4)."""

from consensus.encoding import Record, Uint
from node.game.options import Bit

AUTOMATIC_ROLLS_MAX = 2
"""The number of automatic rolls in a row, with no player acting, after which a table pauses.

One automatic roll may only mean that the shooter is slow. Two mean that nobody is watching. Quick
rolls do not count. They end with their point, so an abandoned match still stops.
"""
TICK_LATE_MS_MAX = 30_000
"""The longest time after a timer expires in which a `Tick` operation still fires it.

A later `Tick` restarts the timers instead. Such a delay means that the blocks' timestamps have
jumped or that the table has stalled, so the players did not have that time to act. The limit is
three message delays on the slowest link.
"""
HEARTBEAT_MS = 5_000
"""The interval at which validators cause a block while a timer is about to expire.

An idle table has no other blocks, so without these its gaps would look like outages.
"""
HEARTBEATS_MAX = 5
"""The most heartbeats before one timer. They cover the default time until the automatic roll."""
HEARTBEAT_LATE_MS_MAX = 5_000
"""The longest that a block may come after a heartbeat was due. A later block ends an outage.

A cheating leader must not reach this limit. It can advance the block time by 3 s, and waste a view.
"""


class Pause(Record, frozen=True):
    """Whether a table is paused, and which validators may not pause it again yet.

    Attributes:
        manual: 1 if the last player in `pausers` has paused the table and nobody has resumed it.
        automatic_rolls: The number of automatic rolls since a player's last operation.
        resumed_ms: The block time at which the timers were last restarted. They restart when a
            pause or an outage ends, and when a `Tick` is more than `TICK_LATE_MS_MAX` late.
        pausers: The players who have paused the table and may not do so again until the coming
            roll is made, oldest first.
    """

    manual: Bit = 0
    automatic_rolls: Uint = 0
    resumed_ms: Uint = 0
    pausers: tuple[Uint, ...] = ()

    @property
    def is_paused(self) -> bool:
        """True if the timers are stopped, by a validator or because nobody is playing."""
        return bool(self.manual) or self.automatic_rolls >= AUTOMATIC_ROLLS_MAX

    @property
    def paused_by(self) -> int | None:
        """The player who paused the table, or None if it is running or has paused by itself."""
        return self.pausers[-1] if self.manual else None
