"""Fire expired game timers, and pace a node's automatic requests (PROTOCOL 12.4, 13.2).

A timer fires when a validator submits a `Tick` operation. Each validator waits for a different time
before it does, so normally only one `Tick` is sent. The automatic requests are those for voting
rights and for a new epoch.
"""

from consensus.protocol.effects import Now
from consensus.protocol.timing import Timing, earliest
from node.game.operations import Tick
from node.game.pause import HEARTBEAT_MS
from node.game.state import GameState
from node.replica.execution import Execution
from node.replica.guest_budget import backlog_ms
from node.replica.membership import SetVote
from node.replica.mempool import AnyOperation
from node.replica.state import NO_SESSION, ChainState

SCAN_INTERVAL_MS = 50
"""The minimum interval between two searches of the state for the next game timer to expire.

It is also the longest delay from a final block to the next search.
"""
REQUEST_RETRY_MS = 2_000
"""Minimum interval between a node's automatic requests for voting rights or a new epoch.

The table limits the rate of these requests by block time. The leader's clock can differ from this
node's, so even a request that waited for the limit may be refused and need repeating.
"""
ATTEMPTS_STUCK = 8
"""A timer counts as stuck after this many attempts to fire it, which take at least 7 s.

The pause between them doubles from 100 ms up to `REQUEST_RETRY_MS`. A leader who holds the
block time back could otherwise make this node use up its player's rate limit.
"""


class TableTimers:
    """Decides when this node submits an operation by itself, because a timer has expired.

    Such an operation applies a game timeout, ends an epoch, or makes a rate-limited request.
    """

    def __init__(self) -> None:
        # the last operation and the final height at that time
        self._submitted: tuple[int, AnyOperation] | None = None
        self._next_request_ms = 0
        # The next timer is cached per final state, because most steps do not change that state.
        self._final: ChainState | None = None
        self._due: tuple[int, int] | None = None
        self._next_scan_ms = 0
        self._attempts = self._next_attempt_ms = 0  # to fire the timer `_due`
        self.deadline_ms: int | None = None
        """Monotonic time at which `due_operation` must be called again, or None."""

    @property
    def is_stuck(self) -> bool:
        """True if blocks become final, but their time does not reach a timer that has expired."""
        return self._attempts >= ATTEMPTS_STUCK

    def schedule_check(self, now: Now) -> None:
        """Schedule a check of the game's timers. Call this when a block has become final.

        The block may have started a timer, which this node would otherwise not notice until its
        next input.
        """
        self.deadline_ms = earliest(self.deadline_ms, now.mono_ms + SCAN_INTERVAL_MS)

    def due_operation(
        self, execution: Execution, validator_slot: int | None, timing: Timing, now: Now
    ) -> AnyOperation | None:
        """Return the operation that fires an expired game timer, if this node should send it now.

        Validators take turns, each after a longer delay, so that usually only one sends it. The
        same operation is returned at most once per final block. `validator_slot` is this node's
        member slot, or None if the node is not a validator and so never sends such operations.
        """
        self.deadline_ms, final = None, execution.final
        if self._final is not final:
            if now.mono_ms < self._next_scan_ms:
                self.deadline_ms = self._next_scan_ms
                return None
            self._final, self._next_scan_ms = final, now.mono_ms + SCAN_INTERVAL_MS
            if (due := final.next_due()) != self._due:
                self._due, self._attempts, self._next_attempt_ms = due, 0, 0
        if self._due is None or validator_slot is None:
            return None
        (due_ms, session), validator_slots = self._due, final.membership.validator_slots
        turn = (validator_slots.index(validator_slot) - final.height) % len(validator_slots)
        turn_ms, clock_ms = 2 * turn * timing.delta_ms, timing.table_clock(now)
        wait_ms = due_ms + turn_ms - clock_ms
        if wait_ms <= 0 and _may_close(final.game, session, due_ms):
            # Leaders would hold an early tick back, and this player's bets would wait behind it.
            close_ms = execution.close_ms(final.game.sessions[session], clock_ms)
            wait_ms = close_ms + turn_ms - now.mono_ms
        if wait_ms > 0:
            self.deadline_ms = now.mono_ms + wait_ms
            return None
        # When a validator change is due, any block ends the epoch. Repeating this member's current
        # vote setting triggers a block and changes nothing else.
        wants_vote = final.membership.members[validator_slot].wants_vote
        operation = SetVote(wants_vote) if session == NO_SESSION else Tick(session)
        if self._submitted == (final.height, operation):
            return None
        if now.mono_ms < self._next_attempt_ms:
            self.deadline_ms = self._next_attempt_ms
            return None
        self._submitted = (final.height, operation)
        if due_ms <= final.time_ms < due_ms + backlog_ms(final.membership.guest_count):
            return operation  # Blocks are full. A flood could save its budget during a pause.
        self._attempts = min(self._attempts + 1, ATTEMPTS_STUCK)
        pause_ms = min(SCAN_INTERVAL_MS << self._attempts, REQUEST_RETRY_MS)
        self._next_attempt_ms = now.mono_ms + pause_ms
        return operation

    def may_request(self, allowed_ms: int, timing: Timing, now: Now) -> bool:
        """Return True if this node may now ask automatically for voting rights or a new epoch.

        The table limits the rate of such requests, and `allowed_ms` is the block time from which it
        accepts the next one. This method also makes sure that the wake-up time `deadline_ms` is no
        later than the next attempt. Call it after `due_operation`, because that method resets
        `deadline_ms`.
        """
        wait_ms = max(allowed_ms - timing.table_clock(now), self._next_request_ms - now.mono_ms)
        is_due = wait_ms <= 0
        if is_due:
            wait_ms, self._next_request_ms = REQUEST_RETRY_MS, now.mono_ms + REQUEST_RETRY_MS
        self.deadline_ms = earliest(self.deadline_ms, now.mono_ms + wait_ms)
        return is_due


def _may_close(game: GameState, slot: int, due_ms: int) -> bool:
    """Return True if a `Tick` that is due at `due_ms` could close betting in session `slot`.

    A heartbeat cannot, if its window may still restart: a block that is late enough ends an outage.
    """
    session = game.sessions[slot] if 0 <= slot < len(game.sessions) else None
    if session is None:
        return False
    is_heartbeat = due_ms + HEARTBEAT_MS <= session.since_ms + session.window_ms(game.params)
    return not (is_heartbeat and game.may_restart_window(session))
