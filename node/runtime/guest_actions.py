"""Forwarding of actions that were signed elsewhere, such as in a guest's browser.

The node forwards these actions unchanged and cannot forge them. It returns the result once the
action is finalized. It also caches each guest's latest results, whichever node forwarded the
action. A guest that loses its connection or switches to another node can therefore resend the
action and get the result. The cache is in memory, so the result of an older action, or of one from
before a restart or a state sync, is unknown. Such an action is never reported as dropped.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

import trio

from node.errors import ErrorCode, OperatorError
from node.game.operations import has_bet
from node.game.receipts import BlockResult, Receipt, ReceiptCode
from node.replica.guest_budget import GUEST_ACTION_BYTES_MAX, GUEST_ACTIONS_AHEAD_MAX
from node.replica.membership import Membership
from node.replica.mempool import Action
from node.texts import Text

RESULT_TIMEOUT_SECONDS = 20
"""How long a node waits for the result of an action that it forwards for a guest (a browser).

The wait is limited because the guest may have disconnected. A guest that has not can resend the
action.
"""
GAP_TIMEOUT_SECONDS = 0.4
"""The wait instead if this node lacks an earlier action of the guest, which may be lost."""

RESULT_UNKNOWN = Text("outcome_unknown")

Outcome: TypeAlias = tuple[int, tuple[Receipt, ...]]
"""The block height (0 if no block included the action) and a receipt for each operation."""


@dataclass(slots=True)
class _PendingAction:
    """A forwarded action that is not finalized yet."""

    action: Action
    done: trio.Event = field(default_factory=trio.Event)
    outcome: Outcome | None = None
    refusal: OperatorError | None = None
    wait: trio.CancelScope | None = None
    is_forwarded: bool = False


class GuestActions:
    """Tracks the actions that this node forwards for guests (players in a browser) until final.

    It holds at most one action per member and sequence number, and only for the sequence numbers
    that may execute next. A resent action ends the earlier wait for it. Otherwise one block could
    end any number of waits at once.
    """

    def __init__(self, wake: Callable[[], None]) -> None:
        """Call `wake` whenever an action is queued."""
        self._wake = wake
        self._pending: dict[tuple[int, int], _PendingAction] = {}
        self._last_results: dict[tuple[int, int], tuple[int, bytes, Outcome]] = {}
        """By member, and sequence number modulo `GUEST_ACTIONS_AHEAD_MAX`."""
        self.queued: list[_PendingAction] = []
        """The actions that `take` will return."""

    def __len__(self) -> int:
        return len(self._pending)

    async def forward(self, action: Action, final_seq: int) -> Outcome:
        """Forward a verified action and wait until it is finalized.

        Args:
            action: The action, with its signature already verified.
            final_seq: The sequence number of the signer's last finalized action.

        Raises:
            OperatorError: The wait timed out or was ended by a copy of the same action. In
                these cases the caller may resend the action.
                The error code `REFUSED` means instead that this node cannot tell whether the action
                has executed or will execute. The error of `refuse_bets` is passed on.
        """
        if action.seq <= final_seq:
            last = self._last_results.get((action.player, action.seq % GUEST_ACTIONS_AHEAD_MAX))
            if last is None or last[0] != action.seq:
                raise OperatorError(RESULT_UNKNOWN)
            _, envelope, outcome = last
            return outcome if action.is_same(envelope) else _conflict_outcome(action)
        key = (action.player, action.seq)
        pending = self._pending.get(key)
        if pending is None and action.seq <= final_seq + GUEST_ACTIONS_AHEAD_MAX:
            pending = self._pending[key] = _PendingAction(action)
            self.queued.append(pending)
            self._wake()
        if pending is None or not pending.action.is_same(action.envelope):
            # This node does not forward the action, but another one may have.
            raise OperatorError(RESULT_UNKNOWN)
        if pending.wait is not None:
            pending.wait.cancel()
        earlier = range(final_seq + 1, action.seq)
        has_gap = any((action.player, seq) not in self._pending for seq in earlier)
        seconds = GAP_TIMEOUT_SECONDS if has_gap else RESULT_TIMEOUT_SECONDS
        with trio.move_on_after(seconds) as pending.wait:
            await pending.done.wait()
        if pending.outcome:
            return pending.outcome
        if pending.refusal:
            raise pending.refusal
        if has_gap:  # The guest would otherwise resend forever.
            raise OperatorError(RESULT_UNKNOWN)
        raise OperatorError("the action is not final yet; send it again", ErrorCode.UNAVAILABLE)

    def take(self) -> list[bytes]:
        """Remove and return the guests' queued signed actions, to be passed to the replica."""
        taken, self.queued = self.queued, []
        for pending in taken:
            pending.is_forwarded = True
        return [pending.action.envelope for pending in taken]

    def refuse_bets(self, make_error: Callable[[], OperatorError]) -> None:
        """Drop the queued actions that make a bet, unless the peers may already have them."""
        queued, self.queued = self.queued, []
        for pending in queued:
            if pending.is_forwarded or not has_bet(pending.action.operations):
                self.queued.append(pending)
            else:
                self._pending.pop((pending.action.player, pending.action.seq), None)
                pending.refusal = make_error()
                pending.done.set()

    def requeue(self) -> None:
        """Queue all waiting actions again, for a replica that has started with an empty mempool."""
        self.queued = [*self._pending.values()]

    def on_block_executed(self, result: BlockResult, envelopes: Sequence[bytes]) -> None:
        """Give the guests the results of their actions that a newly finalized block contains.

        `envelopes` holds all of the block's signed actions, in order.
        """
        for (player, seq, receipts), envelope in zip(result.actions, envelopes, strict=True):
            outcome = result.height, receipts
            if len(envelope) <= GUEST_ACTION_BYTES_MAX:
                self._last_results[player, seq % GUEST_ACTIONS_AHEAD_MAX] = seq, envelope, outcome
            if (pending := self._pending.pop((player, seq), None)) is not None:
                is_same = pending.action.is_same(envelope)
                pending.outcome = outcome if is_same else _conflict_outcome(pending.action)
                pending.done.set()

    def refuse_removed(self, membership: Membership) -> None:
        """Refuse the waiting actions of removed guests, which no block can take any more."""
        for key, pending in [*self._pending.items()]:
            if membership.members[pending.action.player].is_removed_guest:
                del self._pending[key]
                pending.outcome = refusal(pending.action, Receipt(ReceiptCode.REMOVED))
                pending.done.set()

    def fail_all(self) -> None:
        """Fail all waiting requests, because their results can no longer arrive."""
        waiting, self._pending = self._pending, {}
        self.take()
        for pending in waiting.values():
            pending.done.set()


def refusal(action: Action, receipt: Receipt) -> Outcome:
    """Return the outcome of an action that no block will include, for the reason in `receipt`."""
    return 0, (receipt,) * len(action.operations)


def _conflict_outcome(action: Action) -> Outcome:
    """Return the refusal for an action whose sequence number another action has already used.

    That other action is final, and was signed with the same key, presumably on another device.
    """
    return refusal(action, Receipt(ReceiptCode.OTHER_DEVICE, (action.seq,)))
