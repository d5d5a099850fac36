"""Delay a proposal briefly so that actions from busy nodes share one block (PROTOCOL 8).

A block has a high fixed cost, and a busy node submits its next action (a signed batch of
operations) just after its previous one is finalized. If the leader proposed as soon as the first
busy node's action arrived, the other busy nodes' actions would need a further block. A node counts
as busy only after eight actions in a row with many operations each, so human players never cause
this delay.

On a slow network, the leader also waits briefly after a roll, so that the players' new bets share a
block. Guests are never waited for, but they may start at most ten blocks a second. The shooter's
first call for each roll is exempt from that limit.
"""

from collections.abc import Container

from node.game.operations import Roll
from node.game.receipts import BlockResult
from node.game.state import GameState
from node.replica.mempool import Action, Mempool

BATCH_SIZES = range(4, 2_049)
"""An action (a player's signed batch) counts as large if its number of operations is in this range.

After a player has sent many large actions in a row, the leader waits briefly for that player's next
action before it proposes. The minimum is more than a person submits at once. The maximum is low
enough that several such actions fit in one block.
"""
BUSY_STREAK = 8
"""Number of large actions in a row after which the leader waits for a player's next action.

An action is large if its number of operations is in `BATCH_SIZES`.
"""
STREAK_MAX = 3 * BUSY_STREAK
"""The cap on a player's streak, which is the count of large actions that it has sent in a row.

The leader waits for the next action of a player whose streak is at least `BUSY_STREAK`. Each action
that arrives too late subtracts `BUSY_STREAK`, so a player that is rarely late is still waited for.
"""
STREAK_GAP_BLOCKS = 4
"""The most blocks by which a player's large action may follow their last one to count as in a row.

A longer gap resets the player's streak, the count that decides whether the leader waits for them.
"""
BATCH_WAIT_DELTAS = 2
"""The longest that a leader delays its proposal to wait for the next actions of busy players.

It is in multiples of the estimated message delay (Δ̂), counted from when this node saw the parent
block. It is shorter than the proposal timeout.
"""
SLOW_DELTA_MS = 1_000
"""The estimated message delay (Δ̂) at or above which a network counts as slow.

On a slow network, the leader waits up to Δ̂/2 after a roll for the next action of each player who
acted before that roll. Players who bet again at once then share one block. That is faster than
making further blocks for their bets.
"""
GUEST_BLOCK_MS, GUEST_BLOCKS_BURST = 100, 32
"""The rate limit on blocks that only guests' actions cause: the interval, and the burst.

A block costs a pass over all seats and a disk write, however few actions it has. The burst lets a
party bet at once without any delay.
"""
GUESTS_PER_BLOCK_MS, GUEST_BLOCK_MS_MAX = 4, 250
"""At a large table, the interval is 1 ms for every four guests, up to this maximum."""


def called_session(game: GameState, action: Action) -> int | None:
    """Return the slot of a session whose shooter calls for a roll with `action`, or else None."""
    for slot in {each.session: None for each in action.operations if type(each) is Roll}:
        if game.rules_of(slot) is not None and game.shooter(slot) == action.player:
            return slot
    return None


class BatchWait:
    """Tracks players who act in every block, so the leader can wait for their next actions."""

    def __init__(self) -> None:
        # player -> (height of its last action, streak length)
        self._streaks: dict[int, tuple[int, int]] = {}
        self._expected_seqs: dict[int, int] = {}  # player -> expected sequence number
        # player -> next sequence number, for every player who has acted since the last roll
        self._next_seqs: dict[int, int] = {}
        self._until_ms = 0
        self._height = 0  # of the last block that was counted against the guests' rate limit
        self.guests_until_ms = -GUEST_BLOCKS_BURST * GUEST_BLOCK_MS
        """The monotonic time until which guests' actions start no block."""
        # session slot -> (its serial number and rolls, the player and sequence number of the call)
        self._first_calls: dict[int, tuple[tuple[int, int], tuple[int, int]]] = {}

    def is_first_call(self, game: GameState, action: Action) -> bool:
        """Return True if `action` is the first call for a session's next roll that was seen here.

        That call need not wait for `guests_until_ms`. A further one does, so that a shooter cannot
        start block after block with calls that are refused.
        """
        if (slot := called_session(game, action)) is None:
            return False
        session = game.session_in(slot)
        roll, call = (session.serial, session.rolls), (action.player, action.seq)
        if slot not in self._first_calls or self._first_calls[slot][0] < roll:
            self._first_calls[slot] = roll, call
        return self._first_calls[slot] == (roll, call)

    def on_parent(
        self,
        parent: BlockResult,
        computers: Container[int],
        now_ms: int,
        delta_ms: int,
        guests: int = 0,
    ) -> None:
        """Make the next proposal wait briefly for players who have acted in block after block.

        Their next actions can then share one block. The wait is counted from `now_ms`, and ends
        early when those actions arrive.

        Args:
            parent: The execution result of the block that the next block will extend.
            computers: The slots of the members that are not guests.
            now_ms: The monotonic time. The table clock is not used, because cheaters could set it
                back to prolong the delay.
            delta_ms: The delay estimate Δ̂.
            guests: The number of guests at the table.
        """
        self._expected_seqs = {}
        if parent.height > self._height and any(p not in computers for p, _, _ in parent.actions):
            self._height = parent.height
            until_ms = max(self.guests_until_ms, now_ms - GUEST_BLOCKS_BURST * GUEST_BLOCK_MS)
            scaled_ms = min(guests // GUESTS_PER_BLOCK_MS, GUEST_BLOCK_MS_MAX)
            # A block that a computer causes takes guests' actions early, which is no debt.
            self.guests_until_ms = min(until_ms, now_ms) + max(GUEST_BLOCK_MS, scaled_ms)
        for player, seq, receipts in parent.actions:
            if player not in computers:
                continue
            height, count = self._streaks.get(player, (0, 0))
            if height != parent.height:
                continues_streak = (
                    len(receipts) in BATCH_SIZES and parent.height <= height + STREAK_GAP_BLOCKS
                )
                count = min(count + 1, STREAK_MAX) if continues_streak else 0
                self._streaks[player] = parent.height, count
            if count >= BUSY_STREAK:
                self._expected_seqs[player] = seq + 1
            self._next_seqs[player] = seq + 1
        self._until_ms = now_ms + BATCH_WAIT_DELTAS * delta_ms
        if parent.rolls:
            if delta_ms >= SLOW_DELTA_MS:
                self._expected_seqs, self._until_ms = self._next_seqs, now_ms + delta_ms // 2
            self._next_seqs = {}

    def until_ms(self, mempool: Mempool) -> int:
        """Return the monotonic time until which the leader holds its proposal for expected actions.

        The leader expects the next action of each player who has been acting in every block, or, on
        a slow network, who acted before the last roll. Returns 0 if all of those are in `mempool`.
        """
        self._expected_seqs = {
            player: seq
            for player, seq in self._expected_seqs.items()
            if not mempool.has(player, seq)
        }
        return self._until_ms if self._expected_seqs else 0

    def expire(self) -> None:
        """Stop waiting for actions, and reduce the streak of each player whose action is late.

        A streak counts a player's large actions in a row. The leader no longer waits for a player
        whose streak falls below `BUSY_STREAK`.
        """
        for player in self._expected_seqs:
            height, count = self._streaks[player]
            self._streaks[player] = height, count - BUSY_STREAK
        self._expected_seqs = {}
