"""The operations of the player at this node, from submission to answer.

One that was submitted waits here, is signed together with the others of the moment as one action,
and is answered when a final block holds that action. Nothing else in a replica knows who waits for
what (PROTOCOL 11.8).
"""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate

from consensus.crypto.signing import Signer
from consensus.protocol.effects import ActionLogged
from node.game.operations import weight
from node.game.receipts import DONE, Receipt, ReceiptCode
from node.game.state import GameState
from node.replica.batch_wait import GATHERED
from node.replica.effects import Answer, Submission
from node.replica.membership import MEMBER_OPERATIONS, NextKeys
from node.replica.mempool import (
    OPERATIONS_PER_ACTION_MAX,
    Action,
    AnyOperation,
    Mempool,
    sign_action,
)
from node.replica.state import ChainContext, ChainState

PREVIEWED_MAX = 16
"""With more operations under way than a person has, the next ones are not tried here before they are
signed: each costs as much as in a block. What cannot be done is then refused by the block."""
WAITING_MAX = 65_536
"""Operations of this node that wait for their action; a local caller is told when it is full."""
NO_TICKET = -1
"""The ticket of an operation that the node itself submitted; it gets no answer."""


class Outbox:
    """See the module's text. `player` is the slot of this node's member, `tip` the newest state."""

    def __init__(  # noqa: PLR0917  (the order is that of who signs, where, and what was signed)
        self,
        identity: Signer,
        terms: ChainContext,
        mempool: Mempool,
        final: ChainState,
        player: int | None,
        logged: Sequence[ActionLogged] = (),
    ) -> None:
        """Go on with the journal's own actions that the final state does not hold."""
        self._identity = identity
        self._terms = terms
        self._mempool = mempool
        self.waiting: list[Submission] = []
        """What waits to be signed."""
        self._signed: dict[int, Action] = {}
        self._tickets: dict[int, Sequence[int]] = {}
        self._preview: tuple[ChainState, GameState] | None = None
        self._last_seq = 0 if player is None else final.game.accounts[player].seq
        for record in logged:
            if record.seq > self._last_seq:
                action = mempool.find(record.envelope, final.membership, trusted=True)
                assert isinstance(action, Action), f"own action in the journal: {action}"
                self._signed[action.seq] = action
        self._last_seq = max((self._last_seq, *self._signed))
        # An action may have gone out under this number before a crash took its record.
        self._unsure_seq = self._last_seq + 1

    @property
    def next_seq(self) -> int:
        """The number behind the last one that this node knows to have used."""
        return self._last_seq + 1

    @property
    def pending(self) -> tuple[AnyOperation, ...]:
        """The operations that no final block holds."""
        return self._behind(0)

    def _behind(self, seq: int) -> tuple[AnyOperation, ...]:
        """Return the operations that a state does not hold whose last own number is `seq`."""
        signed = (one for own in self._signed.values() if own.seq > seq for one in own.operations)
        return (*signed, *(submission.operation for submission in self.waiting))

    def submit(
        self, batch: Sequence[Submission], player: int | None, tip: ChainState, time_ms: int
    ) -> list[Answer]:
        """Take operations; return the answers to those that are refused at once.

        What a block of `time_ms` behind `tip` would refuse is, while few operations are under way.
        """
        if player is None:
            return [Answer(one.ticket, 0, Receipt(ReceiptCode.STRANGER, (0,))) for one in batch]
        # Once some were not tried, none is until they are final; the tip is another one by then.
        if len(batch) + self._under_way() > PREVIEWED_MAX:
            room = max(WAITING_MAX - len(self.waiting), 0)
            self.waiting += batch[:room]
            return [Answer(one.ticket, 0, Receipt(ReceiptCode.BLOCK_FULL)) for one in batch[room:]]
        refused = []
        for submission in batch:
            receipt = self._try(player, submission.operation, tip, time_ms)
            if receipt.code:
                refused.append(Answer(submission.ticket, 0, receipt))
            else:
                self.waiting.append(submission)
        return refused

    def say(self, operation: AnyOperation) -> None:
        """Submit an operation of the node itself: nobody waits for its answer."""
        self.waiting.append(Submission(NO_TICKET, operation))

    def _under_way(self) -> int:
        return sum(len(own.operations) for own in self._signed.values()) + len(self.waiting)

    def _try(self, player: int, operation: AnyOperation, tip: ChainState, time_ms: int) -> Receipt:
        """Return what would become of an operation behind all others that wait here."""
        if self._preview is None or self._preview[0] is not tip:
            self._preview = (tip, tip.game.fork())
            for other in self._behind(tip.game.accounts[player].seq):
                self._foresee(player, other, time_ms)
        return self._foresee(player, operation, time_ms)

    def _foresee(self, player: int, operation: AnyOperation, time_ms: int) -> Receipt:
        """Apply an operation to the preview as if it came alone in a block of this moment."""
        assert self._preview is not None, "there is a preview"
        if type(operation) in MEMBER_OPERATIONS:
            return DONE  # the block decides: they are rare, and others may come first
        tip, game = self._preview
        game.begin_block(tip.height + 1, time_ms, tip.beacon.can_close())
        return game.apply(player, operation, 0)

    def may_sign(self, player: int, tip: ChainState) -> bool:
        """Say whether no action is under way; else what waits gathers meanwhile.

        One of some operations is under way until it is final: then those who wait for it say what
        comes next, and all of that is one action again.
        """
        if tip.is_sealed or self._last_seq > tip.game.accounts[player].seq:
            return False
        if self._unsure_seq in self._signed:
            return False  # it may have to be signed anew, and nothing is to overtake it
        last = self._signed.get(self._last_seq)
        return last is None or len(last.operations) not in GATHERED

    def sign(self, player: int, tip: ChainState, next_keys: NextKeys | None) -> Action:
        """Sign what waits as one action, behind it `next_keys`, if there are any."""
        # One place is for the next keys; what a block would refuse waits for the next one.
        most = min(OPERATIONS_PER_ACTION_MAX - 1, self._terms.params.operations_per_block)
        sums = [*accumulate([weight(submission.operation) for submission in self.waiting[:most]])]
        taken = self.waiting[: bisect_right(sums, most) or 1]
        del self.waiting[: len(taken)]
        if next_keys is not None:
            taken.append(Submission(NO_TICKET, next_keys))
        # A node that lost its journal learns its own last number from the chain.
        self._last_seq = max(self._last_seq, tip.game.accounts[player].seq) + 1
        operations = [submission.operation for submission in taken]
        chain_id = self._terms.chain_id
        action = sign_action(self._identity, chain_id, player, self._last_seq, operations)
        self._tickets[action.seq] = [submission.ticket for submission in taken]
        self._signed[action.seq] = action
        self._mempool.add(action)
        return action

    def settle(
        self, height: int, seq: int, receipts: Sequence[Receipt], envelope: bytes
    ) -> list[Answer]:
        """Return what became of an action that is final, for those who wait.

        Another one with the same number may have ousted it: one that a crash made this node forget, and
        then it is signed anew (PROTOCOL 9.1), or else somebody else signs as this player.
        """
        signed, tickets = self._signed.pop(seq, None), self._tickets.pop(seq, ())
        if signed is not None and not signed.is_same(envelope):
            if seq == self._unsure_seq:
                self.waiting[:0] = map(Submission, tickets, signed.operations)
                self._preview = None
                return []
            height, receipts = 0, [Receipt(ReceiptCode.OTHER_DEVICE, (seq,))] * len(tickets)
        # After a restart nobody waits for the answers.
        answered = zip(tickets, receipts, strict=False)
        return [Answer(one, height, receipt) for one, receipt in answered if one != NO_TICKET]
