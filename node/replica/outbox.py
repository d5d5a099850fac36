"""Tracks the local player's operations from submission to result (PROTOCOL 11.8).

Submitted operations are queued and then signed together as one action. Their results are reported
when a final block contains that action. No other part of the replica tracks submission tickets.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import accumulate

from consensus.crypto.signing import Signer
from consensus.protocol.effects import ActionLogged
from node.game.operations import weight
from node.game.receipts import DONE, Receipt, ReceiptCode
from node.game.state import GameState
from node.replica.batch_wait import BATCH_SIZES
from node.replica.effects import Submission, SubmissionResult
from node.replica.membership import MEMBER_OPERATIONS, NextKeys
from node.replica.mempool import (
    ACTIONS_AHEAD_MAX,
    OPERATIONS_PER_ACTION_MAX,
    Action,
    AnyOperation,
    Mempool,
    sign_action,
)
from node.replica.state import ChainContext, ChainState, apply_to_game

PREVIEWED_MAX = 16
"""Maximum number of pending operations for which new ones get a local dry run before signing.

A dry run costs as much as execution in a block, and a human player never has more operations
pending. Above this limit, an invalid operation is refused only when its block is executed.
"""
QUEUED_MAX = 65_536
"""Maximum number of queued operations. Further submissions are refused."""
NO_TICKET = -1
"""Ticket of an operation that the node submits by itself. No result is reported for it."""


def _refuse(batch: Iterable[Submission], receipt: Receipt) -> list[SubmissionResult]:
    return [SubmissionResult(submission.ticket, 0, receipt) for submission in batch]


class Outbox:
    """Queues the local player's operations, signs them as actions and reports their results.

    In all methods, `player` is this node's member slot and `tip` is the state after the newest
    block.
    """

    def __init__(  # noqa: PLR0917  # (ordered as signer, chain, then earlier actions)
        self,
        identity: Signer,
        context: ChainContext,
        mempool: Mempool,
        final: ChainState,
        player: int | None,
        logged: Sequence[ActionLogged] = (),
    ) -> None:
        """Start the outbox with the player's signed actions that are not final yet.

        `logged` has the player's actions from the journal. Those that the finalized state, `final`,
        has already executed are skipped.
        """
        self._identity = identity
        self._chain_context = context
        self._mempool = mempool
        self.queued: list[Submission] = []
        """Submissions that have not been signed yet."""
        self._signed: dict[int, Action] = {}
        self._tickets: dict[int, Sequence[int]] = {}
        self._preview: tuple[ChainState, GameState] | None = None
        self._last_seq = 0 if player is None else final.game.accounts[player].seq
        for record in logged:
            if record.seq > self._last_seq and not final.membership.has_ended:
                action = mempool.verify_and_add(record.envelope, final.membership, trusted=True)
                assert isinstance(action, Action), f"invalid own action in the journal: {action}"
                self._signed[action.seq] = action
        self._last_seq = max((self._last_seq, *self._signed))
        # An action that a crash or a restore has lost may have this number. None stands for the
        # number of the next action to be signed.
        self._in_doubt_seq: int | None = None

    @property
    def next_seq(self) -> int:
        """The sequence number for the player's next signed action, going by this node's records."""
        return self._last_seq + 1

    @property
    def pending(self) -> tuple[AnyOperation, ...]:
        """The local player's operations that are not yet in a final block."""
        return self._operations_after(0)

    def _operations_after(self, seq: int) -> tuple[AnyOperation, ...]:
        """Return the operations signed after sequence number `seq`, then the unsigned ones."""
        signed = (
            operation
            for action in self._signed.values()
            if action.seq > seq
            for operation in action.operations
        )
        return (*signed, *(submission.operation for submission in self.queued))

    def submit(
        self, batch: Sequence[Submission], player: int | None, tip: ChainState, time_ms: int
    ) -> list[SubmissionResult]:
        """Queue operations for signing, and return results for those refused immediately.

        Each operation first gets a dry run at time `time_ms` on `tip`, the state after the newest
        block, and is refused if that fails. The dry runs are skipped if more than `PREVIEWED_MAX`
        operations would be waiting to become final.
        """
        if player is None:
            return _refuse(batch, Receipt(ReceiptCode.NOT_A_MEMBER, (0,)))
        if tip.membership.has_ended and not tip.is_sealed:  # The terminal seal is final.
            self.queued += batch
            return self.refuse_all()
        # After a skipped preview, none runs until those operations are final. The tip has changed
        # by then, so the preview state is rebuilt.
        if len(batch) + self._in_flight_count() > PREVIEWED_MAX:
            capacity = max(QUEUED_MAX - len(self.queued), 0)
            self.queued += batch[:capacity]
            return _refuse(batch[capacity:], Receipt(ReceiptCode.BLOCK_FULL))
        refused = []
        for submission in batch:
            receipt = self._dry_run(player, submission.operation, tip, time_ms)
            if receipt.code:
                refused.append(SubmissionResult(submission.ticket, 0, receipt))
            else:
                self.queued.append(submission)
        return refused

    def refuse_all(self) -> list[SubmissionResult]:
        """Drop all pending operations because the table has ended, and return their results."""
        tickets = [ticket for tickets in self._tickets.values() for ticket in tickets]
        tickets += [submission.ticket for submission in self.queued]
        self._signed, self._tickets, self.queued = {}, {}, []
        refusal = Receipt(ReceiptCode.GAME_OVER)
        return [SubmissionResult(ticket, 0, refusal) for ticket in tickets if ticket != NO_TICKET]

    def submit_internal(self, operation: AnyOperation) -> None:
        """Queue an operation that the node generated itself, whose result is not reported."""
        self.queued.append(Submission(NO_TICKET, operation))

    def _in_flight_count(self) -> int:
        return sum(len(action.operations) for action in self._signed.values()) + len(self.queued)

    def _dry_run(
        self, player: int, operation: AnyOperation, tip: ChainState, time_ms: int
    ) -> Receipt:
        """Return the receipt that an operation would get after all in-flight operations."""
        if self._preview is None or self._preview[0] is not tip:
            self._preview = (tip, tip.game.fork())
            for other in self._operations_after(tip.game.accounts[player].seq):
                self._apply_to_preview(player, other, time_ms)
        return self._apply_to_preview(player, operation, time_ms)

    def _apply_to_preview(self, player: int, operation: AnyOperation, time_ms: int) -> Receipt:
        """Try an operation on a scratch copy of the game state, to predict its result.

        The operation is applied as if it were alone in a block at `time_ms`.
        """
        assert self._preview is not None, "the preview state must exist"
        if type(operation) in MEMBER_OPERATIONS:
            # left to the block: these are rare, and other members' operations may come first
            return DONE
        tip, game = self._preview
        game.begin_block(tip.height + 1, time_ms, tip.beacon.can_close())
        return apply_to_game(game, tip.membership, player, operation, 0)

    def may_sign(self, player: int, tip: ChainState, *, is_held_up: bool) -> bool:
        """Return True if a new action can be signed because no earlier one is still in flight.

        An action is a signed batch of operations. It is normally in flight until a block contains
        it. An action with many operations, as bots submit, stays in flight until that block is
        final. The reason is that bots submit their next operations when a block becomes final, so
        waiting until then lets all of those share one action.

        An action that `is_held_up` is not waited for. A cheater could hold it back until betting
        closes, and the operations behind it would miss the roll (PROTOCOL 12.5).
        """
        if self._in_doubt_seq in self._signed:
            return False  # it may need to be signed again, and no later action may overtake it
        if is_held_up and len(self._signed) < ACTIONS_AHEAD_MAX:
            return True
        if tip.is_sealed or self._last_seq > tip.game.accounts[player].seq:
            return False
        last = self._signed.get(self._last_seq)
        return last is None or len(last.operations) not in BATCH_SIZES

    def sign(self, player: int, tip: ChainState, next_keys: NextKeys | None) -> Action:
        """Sign queued operations as one action, appending `next_keys` if it is given."""
        # Reserve one operation for `next_keys`. Operations over the per-block limit stay queued.
        limit = min(OPERATIONS_PER_ACTION_MAX - 1, self._chain_context.params.operations_per_block)
        cumulative_weights = [
            *accumulate([weight(submission.operation) for submission in self.queued[:limit]])
        ]
        batch = self.queued[: bisect_right(cumulative_weights, limit) or 1]
        del self.queued[: len(batch)]
        if next_keys is not None:
            batch.append(Submission(NO_TICKET, next_keys))
        # A node that lost its journal takes its last sequence number from the chain.
        self._last_seq = max(self._last_seq, tip.game.accounts[player].seq) + 1
        self._in_doubt_seq = self._in_doubt_seq or self._last_seq
        operations = [submission.operation for submission in batch]
        chain_id = self._chain_context.chain_id
        action = sign_action(self._identity, chain_id, player, self._last_seq, operations)
        self._tickets[action.seq] = [submission.ticket for submission in batch]
        self._signed[action.seq] = action
        self._mempool.add(action)
        return action

    def on_finalized(
        self, height: int, seq: int, receipts: Sequence[Receipt], envelope: bytes
    ) -> list[SubmissionResult]:
        """Return the results of the local player's operations in a finalized action.

        An action is a signed batch of operations. This node may be waiting for a different action
        with the same sequence number `seq`. If the node could have signed the finalized action and
        lost it in a crash, the waiting operations are queued again (PROTOCOL 9.1). Otherwise
        another device is signing as this player, and the waiting operations are refused.
        """
        signed, tickets = self._signed.pop(seq, None), self._tickets.pop(seq, ())
        if signed is not None and not signed.is_same(envelope):
            if seq == self._in_doubt_seq:
                self.queued[:0] = map(Submission, tickets, signed.operations, strict=False)
                self._preview = self._in_doubt_seq = None
                return []
            height, receipts = 0, [Receipt(ReceiptCode.OTHER_DEVICE, (seq,))] * len(tickets)
        # Actions restored after a restart have no tickets, so they produce no results.
        results = zip(tickets, receipts, strict=False)
        return [
            SubmissionResult(ticket, height, receipt)
            for ticket, receipt in results
            if ticket != NO_TICKET
        ]
