"""Forwarding of actions that were signed elsewhere, such as in a guest's browser.

The node forwards these actions unchanged and cannot forge them. It returns the result once the
action is finalized. It also caches each member's latest results, whichever node forwarded the
action. A guest that loses its connection or switches to another node can therefore resend the
action and get the result. The cache is in memory, so the result of an older action, or of one from
before a restart or a state sync, is unknown. Such an action is never reported as dropped.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

import trio

from node.clock import monotonic_ms
from node.errors import ErrorCode, OperatorError
from node.game.receipts import BlockResult, Receipt, ReceiptCode
from node.replica.mempool import ACTIONS_AHEAD_MAX, FORWARDED_BYTES_MAX, Action
from node.runtime.submissions import BRIEF_WAIT_SECONDS
from transport.rate_limit import TokenBucket

RESULT_TIMEOUT_SECONDS = 20
"""How long a node waits for the result of an action that it forwards for a guest (a browser).

The wait is limited because the guest may have disconnected. A guest that has not can resend the
action.
"""

FORWARDED_BYTES_PER_SECOND = 2_000
"""Limit on the sustained rate at which a guest (a player in a browser) can send new actions.

It allows 20 taps on the screen per second. The table's rules do not limit how often a player moves
chips, so a guest could otherwise fill every node's disk.
"""
FORWARDED_BYTES_BURST = 4 * FORWARDED_BYTES_MAX

PARTY_GUESTS_MAX = 16
"""A node that has served at most this many guests at a table passes on each action at once."""
COLLECT_MS = 100
"""A crowd's actions wait for the next multiple of this time if they arrive more often than that.

A block costs as much as many actions. The time is that of the table clock, so that the actions
from all nodes share blocks.
"""

RESULT_UNKNOWN = (
    "this node does not know the result; check the table to see whether your request went through"
)

Outcome: TypeAlias = tuple[int, tuple[Receipt, ...]]
"""The block height (0 if no block included the action) and a receipt for each operation."""


@dataclass(slots=True)
class _PendingAction:
    """A forwarded action that is not finalized yet."""

    action: Action
    done: trio.Event = field(default_factory=trio.Event)
    outcome: Outcome | None = None


class GuestActions:
    """Tracks the actions that this node forwards for guests (players in a browser) until final.

    It holds at most one action per member and sequence number, and only for the sequence numbers
    that may execute next. A member's new request ends the wait of their previous one of the same
    kind, brief or not. Otherwise a guest could keep any number of requests open.
    """

    def __init__(self, wake: Callable[[], None], clock: Callable[[], int] = monotonic_ms) -> None:
        """Call `wake` whenever `due_ms` is set. `clock` returns the table clock in milliseconds."""
        self._wake, self._clock = wake, clock
        self._pending: dict[tuple[int, int], _PendingAction] = {}
        self._waits: dict[tuple[int, bool], trio.CancelScope] = {}
        self._rates: defaultdict[int, TokenBucket] = defaultdict(
            lambda: TokenBucket(FORWARDED_BYTES_PER_SECOND, FORWARDED_BYTES_BURST)
        )
        self._last_results: dict[tuple[int, int], tuple[int, bytes, Outcome]] = {}
        """By member, and sequence number modulo `ACTIONS_AHEAD_MAX`."""
        self._queued: list[bytes] = []
        self._busy_until_ms = 0
        self.due_ms: int | None = None
        """Monotonic time at which `take` must be called, or None if no action is queued."""

    async def forward(self, action: Action, final_seq: int, *, is_brief: bool = False) -> Outcome:
        """Forward a verified action and wait until it is finalized.

        Args:
            action: The action, with its signature already verified.
            final_seq: The sequence number of the signer's last finalized action.
            is_brief: Return no receipts if the action is not final after `BRIEF_WAIT_SECONDS`.

        Raises:
            OperatorError: The signer is over the rate limit, or the wait timed out or was ended by
                a newer request from the signer. In these cases the caller may resend the action.
                The error code `REFUSED` means instead that this node cannot tell whether the action
                has executed or will execute.
        """
        if action.seq <= final_seq:
            last = self._last_results.get((action.player, action.seq % ACTIONS_AHEAD_MAX))
            if last is None or last[0] != action.seq:
                raise OperatorError(RESULT_UNKNOWN)
            _, envelope, outcome = last
            return outcome if action.is_same(envelope) else _conflict_outcome(action)
        key = (action.player, action.seq)
        pending = self._pending.get(key)
        if pending is None and action.seq <= final_seq + ACTIONS_AHEAD_MAX:
            now_ms = monotonic_ms()
            if wait_ms := self._rates[action.player].take(len(action.envelope), now_ms):
                raise OperatorError(
                    f"a guest may send {FORWARDED_BYTES_PER_SECOND} bytes of actions per second; "
                    f"send this one again in {wait_ms} ms",
                    ErrorCode.RATE_LIMITED,
                )
            pending = self._pending[key] = _PendingAction(action)
            self._enqueue(action.envelope, now_ms)
        if pending is None or not pending.action.is_same(action.envelope):
            # This node does not forward the action, but another one may have.
            raise OperatorError(RESULT_UNKNOWN)
        if earlier := self._waits.get((action.player, is_brief)):
            earlier.cancel()
        is_next = action.seq == final_seq + 1
        seconds = RESULT_TIMEOUT_SECONDS if is_next and not is_brief else BRIEF_WAIT_SECONDS
        with trio.move_on_after(seconds) as self._waits[action.player, is_brief]:
            await pending.done.wait()
        if pending.outcome or is_brief:
            return pending.outcome or (0, ())
        if not is_next:  # An earlier action may be lost, and the guest would then resend forever.
            raise OperatorError(RESULT_UNKNOWN)
        raise OperatorError("the action is not final yet; send it again", ErrorCode.UNAVAILABLE)

    def _enqueue(self, envelope: bytes, now_ms: int) -> None:
        self._queued.append(envelope)
        if self.due_ms is None:
            is_busy = len(self._rates) > PARTY_GUESTS_MAX and now_ms < self._busy_until_ms
            self.due_ms = now_ms + (COLLECT_MS - self._clock() % COLLECT_MS if is_busy else 0)
            self._wake()
        self._busy_until_ms = now_ms + COLLECT_MS

    @property
    def is_due(self) -> bool:
        """True if the queued actions should be passed to the replica now."""
        return self.due_ms is not None and self.due_ms <= monotonic_ms()

    def take(self) -> list[bytes]:
        """Remove and return the guests' queued signed actions, to be passed to the replica."""
        envelopes, self._queued, self.due_ms = self._queued, [], None
        return envelopes

    def on_block_executed(self, result: BlockResult, envelopes: Sequence[bytes]) -> None:
        """Give the guests the results of their actions that a newly finalized block contains.

        `envelopes` holds all of the block's signed actions, in order.
        """
        for (player, seq, receipts), envelope in zip(result.actions, envelopes, strict=True):
            outcome = result.height, receipts
            if len(envelope) <= FORWARDED_BYTES_MAX:
                self._last_results[player, seq % ACTIONS_AHEAD_MAX] = seq, envelope, outcome
            if (pending := self._pending.pop((player, seq), None)) is not None:
                is_same = pending.action.is_same(envelope)
                pending.outcome = outcome if is_same else _conflict_outcome(pending.action)
                pending.done.set()

    def fail_all(self) -> None:
        """Fail all waiting requests, because their results can no longer arrive."""
        waiting, self._pending = self._pending, {}
        self.take()
        for pending in waiting.values():
            pending.done.set()


def _conflict_outcome(action: Action) -> Outcome:
    """Return the refusal for an action whose sequence number another action has already used.

    That other action is final, and was signed with the same key, presumably on another device.
    """
    receipt = Receipt(ReceiptCode.OTHER_DEVICE, (action.seq,))
    return 0, (receipt,) * len(action.operations)
