"""Whom the next block waits for: nodes through which many speak without a pause (PROTOCOL 8).

At a busy table each of them has its next action a moment after the last one is final. A leader that
went on with the first of these would leave the others for the next block, and each block costs the same
whatever it holds. People are never waited for: nobody says so many things at a time, eight times in a row.
"""

from node.game.receipts import BlockResult
from node.replica.mempool import Mempool

GATHERED = range(4, 2_049)
"""Operations in one action: more than a person says at a time, and so few that a block holds several such."""
STREAK = 8
"""Such actions without a pause after which a player is waited for."""
STREAK_MAX = 3 * STREAK
"""So many count. To be waited for in vain costs a `STREAK`, so who is rarely late is still waited for."""
PAUSE_BLOCKS = 4
"""Without a pause is who has the next one in one of so many blocks."""
GATHER_DELTAS = 2
"""So long a block waits at most, in Δ̂, from when its parent was seen here: nobody gives its leader up yet."""


class BatchWait:
    """Who acted in the newest block and will again at once, and until when the next one waits."""

    __slots__ = ("_awaited", "_streaks", "_until_ms")

    def __init__(self) -> None:
        """Wait for nobody yet."""
        self._streaks: dict[int, tuple[int, int]] = {}  # of each player: last block, and how many
        self._awaited: dict[int, int] = {}  # the next number of each player
        self._until_ms = 0

    def follow(self, parent: BlockResult, clock_ms: int, delta_ms: int) -> None:
        """Take note of a new block to build on."""
        self._awaited = {}
        for player, seq, receipts in parent.actions:
            height, count = self._streaks.get(player, (0, 0))
            if height != parent.height:
                is_one = len(receipts) in GATHERED and parent.height <= height + PAUSE_BLOCKS
                count = min(count + 1, STREAK_MAX) if is_one else 0
                self._streaks[player] = parent.height, count
            if count >= STREAK:
                self._awaited[player] = seq + 1
        self._until_ms = clock_ms + GATHER_DELTAS * delta_ms

    def until_ms(self, mempool: Mempool) -> int:
        """Return until when the next block waits, on the table clock; 0 if all are here."""
        if not self._awaited:
            return 0
        self._awaited = {
            player: seq for player, seq in self._awaited.items() if not mempool.has(player, seq)
        }
        return self._until_ms if self._awaited else 0

    def give_up(self) -> None:
        """Go on without who is missing; it has to have been quick for a while for each such time."""
        for player in self._awaited:
            height, count = self._streaks[player]
            self._streaks[player] = height, count - STREAK
        self._awaited = {}
