"""The exchange of checkpoints before a game moves to a new table (PROTOCOL 15.6).

Once all founders have clicked, each stops voting and reports its newest checkpoint. They fetch and
merge each other's, until all report the same. Only then is a descriptor drafted and signed.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress

import msgspec

from consensus.crypto.signing import verify
from consensus.encoding import DecodeError, decode_as, encode
from consensus.protocol.validators import faults_tolerated
from node.group.next_table.downloads import Downloads, chunk_for
from node.group.presence import Chunk, Presence
from node.proofs.certified_state import FalseStateError
from node.proofs.checkpoint import Checkpoint, CheckpointProof, own_checkpoint, verify_checkpoint
from node.proofs.replay import RefutedError
from node.replica.carry import needs_every_share
from node.replica.genesis import MEMBERS_MAX, Descriptor
from node.replica.loss_limit import LossLimit
from node.replica.membership import Membership
from node.replica.replica import Replica
from node.results.evidence import ResultEvidence
from node.results.summary import Result
from node.storage.table_file import Table


class OwnGame(msgspec.Struct, frozen=True, kw_only=True):
    """What a node knows of its game without asking a peer.

    Attributes:
        checkpoint: That of its newest notarized block, or None if it cannot prove that block.
        result: Its verified result of the table, if any, which may settle a closed roll.
        revealed_height: The height up to which it may have revealed its shares of the dice, or None
            if it cannot tell.
        limit: The most that its player can have lost in any true state of the game, if it knows.
    """

    checkpoint: Checkpoint | None
    result: Result | None = None
    revealed_height: int | None = None
    limit: LossLimit | None = None


class OwnGameReader:
    """Reads the `OwnGame` of one table. A checkpoint is costly, so it is built only on a change."""

    def __init__(self, table: Table) -> None:
        """Start without a checkpoint."""
        self._table = table
        self._observed: object = None
        self._checkpoint: Checkpoint | None = None

    def read(self, replica: Replica, result: Result | None) -> OwnGame:
        """Return the game according to `replica`, and to the table's verified `result`."""
        observed = replica.coordinator.tip, replica.known_shares()
        if observed != self._observed or self._checkpoint is None:
            self._observed, self._checkpoint = observed, own_checkpoint(self._table, replica)
        guard, height = replica.coordinator.sign_guard, result.summary.height if result else 0
        has_all_records = guard.floor == 0 and not guard.disabled_reason
        return OwnGame(
            checkpoint=self._checkpoint, result=result, limit=replica.loss_limit(),
            revealed_height=max(replica.final.height, height) if has_all_records else None,
        )  # fmt: skip


class Move:
    """Finds the checkpoint from which a stopped table's game continues, and whether it may.

    Attributes:
        checkpoint: The newest checkpoint that this node knows, once it has needed one.
        forger: The name of the last founder whose certified checkpoint was false, or "".
        downloads: The other founders' checkpoints that are on their way.
    """

    def __init__(self) -> None:
        """Start without a checkpoint."""
        self.checkpoint: Checkpoint | None = None
        self.forger = ""
        self.downloads = Downloads()
        self._own = OwnGame(checkpoint=None)
        self._encoded = b""
        self._successors: dict[Descriptor, Descriptor | None] = {}

    def observe(self, own: OwnGame) -> None:
        """Merge what this node knows by itself into `checkpoint`."""
        is_known = own.checkpoint is self._own.checkpoint and own.result == self._own.result
        self._own = own
        if is_known:
            return
        checkpoint, result = own.checkpoint, own.result
        if checkpoint is not None and self.checkpoint is not None:
            checkpoint = checkpoint.merge(self.checkpoint)
        if checkpoint and checkpoint.settled.closed and result and result.evidence:
            shares = decode_as(result.evidence, ResultEvidence).shares
            checkpoint = checkpoint.with_settlements(known.settle for known in shares)
        self._adopt(checkpoint)

    def hear(self, founders: Iterable[Presence]) -> None:
        """Fetch and merge the checkpoints that the other founders report."""
        for presence in founders:
            if self.checkpoint is None or presence.checkpoint in {b"", self.checkpoint.id}:
                continue
            if (data := self.downloads.fetch(presence, presence.checkpoint)) is not None:
                try:
                    self._merge(self.checkpoint, data)
                except FalseStateError:
                    self.forger = presence.sender.member.nickname
                except DecodeError, RefutedError:
                    pass  # The lobby names whoever keeps reporting another checkpoint.

    def _merge(self, own: Checkpoint, data: bytes) -> None:
        # At a table of its own, a cheater can certify a state of any cost.
        if decode_as(data, CheckpointProof).descriptor == own.proof.descriptor:
            merged, limit = own.merge(verify_checkpoint(data, verify)), self._own.limit
            if limit is None or limit.allows(merged.settled):
                self._adopt(merged)

    def _adopt(self, checkpoint: Checkpoint | None) -> None:
        # Two proofs of one checkpoint can differ, so a download must not span a change of proof.
        if checkpoint is None or self.checkpoint is None or checkpoint.id != self.checkpoint.id:
            self._encoded, self._successors = b"", {}
        self.checkpoint = checkpoint

    def serve(self, presence: Presence) -> tuple[Chunk, ...]:
        """Return the part of `checkpoint` that a member of the table asks for."""
        if self.checkpoint is None or not presence.fetch:
            return ()
        self._encoded = self._encoded or encode(self.checkpoint.proof)
        return chunk_for(presence, self.checkpoint.id, self._encoded)

    @property
    def is_roll_held(self) -> bool:
        """True if a closed roll can be neither settled nor safely thrown at a new table.

        It is safe only if every share is needed, and this node has not revealed its own.
        """
        if self.checkpoint is None or not (pending := self.checkpoint.settled.beacon.pending):
            return False
        revealed = self._own.revealed_height
        is_secret = revealed is not None and all(roll.height > revealed for roll in pending)
        return not (is_secret and needs_every_share(self.checkpoint.state))

    def successor(self, draft: Descriptor) -> Descriptor | None:
        """Return `draft` with the origin and start that this node would sign, or None."""
        if self.checkpoint is None or self.is_roll_held:
            return None
        if draft not in self._successors:
            if len(self._successors) > MEMBERS_MAX:
                self._successors.clear()
            self._successors[draft] = None
            with suppress(RefutedError):
                self._successors[draft] = self.checkpoint.successor(draft)[0]
        return self._successors[draft]


def remaining_validators(membership: Membership, founders: Collection[bytes]) -> int:
    """Return how many of a table's validators have one of the identity keys in `founders`."""
    return sum(membership.identity_of(slot) in founders for slot in membership.validator_slots)


def may_lose_bets(membership: Membership, founders: Collection[bytes]) -> bool:
    """Return True if a block could be final without any honest one of `founders` knowing it."""
    tolerated = faults_tolerated(len(membership.validator_slots))
    return remaining_validators(membership, founders) <= 2 * tolerated
