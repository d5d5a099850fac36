"""One founder's decisions while a game moves to a new table (PROTOCOL 15.6).

Once all founders have clicked, each stops voting and reports its newest checkpoint. They fetch and
merge each other's, until all report the same. Only then is a descriptor drafted and signed. This
module does no I/O and reads no clock.
"""

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress

from msgspec.structs import replace

from consensus.crypto.signing import verify
from consensus.encoding import DecodeError, decode_as, encode
from consensus.protocol.validators import faults_tolerated, quorum
from node.group.downloads import Downloads, chunk_for
from node.group.presence import Chunk, Presence
from node.group.signatures import Signatures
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


class Move:
    """Finds the state from which a stopped table's game continues, and whether it may.

    Attributes:
        is_leaving: All founders have clicked. The node has stopped voting, but can still go back.
        checkpoint: The newest checkpoint that this node knows, once it has needed one.
        forger: The name of the last founder whose certified checkpoint was false, or "".
    """

    def __init__(
        self, table: Table, downloads: Downloads, signatures: Callable[[], Signatures]
    ) -> None:
        """Prepare to continue the game of `table`. `signatures` returns the stored ones."""
        self.is_leaving = False
        self.checkpoint: Checkpoint | None = None
        self.forger = ""
        self._table, self._downloads, self._signatures = table, downloads, signatures
        self._observed: object = None
        self._revealed_height: int | None = None  # None if this node cannot tell.
        self._limit: LossLimit | None = None
        self._encoded = b""
        self._successors: dict[Descriptor, Descriptor | None] = {}

    @property
    def has_left(self) -> bool:
        """True if this node has signed a successor, and so neither votes nor reveals here."""
        return self._signatures().has_left

    def observe(self, replica: Replica, stored: Result | None) -> None:
        """Take in what this node knows by itself: its chain, and its verified result, if any."""
        guard, height = replica.coordinator.sign_guard, stored.summary.height if stored else 0
        has_all_records = guard.floor == 0 and not guard.disabled_reason
        self._revealed_height = max(replica.final.height, height) if has_all_records else None
        self._limit = replica.loss_limit()
        observed = replica.coordinator.tip, replica.known_shares(), stored
        if observed == self._observed and self.checkpoint is not None:
            return
        self._observed = observed
        own = own_checkpoint(self._table, replica)
        if own is not None and self.checkpoint is not None:
            own = own.merge(self.checkpoint)
        if own is not None and own.settled.closed and stored is not None and stored.evidence:
            shares = decode_as(stored.evidence, ResultEvidence).shares
            own = own.with_settlements(known.settle for known in shares)
        self._adopt(own)

    def set_leaving(self, *, is_leaving: bool) -> None:
        """Begin or abandon the exchange of checkpoints."""
        if self.is_leaving and not is_leaving:
            self._downloads.clear()
        self.is_leaving = is_leaving

    def hear(self, founders: Iterable[Presence]) -> None:
        """Fetch and merge the checkpoints that the other founders report."""
        for presence in founders:
            if self.checkpoint is None or presence.checkpoint in {b"", self.checkpoint.id}:
                continue
            if (data := self._downloads.fetch(presence, presence.checkpoint)) is not None:
                try:
                    self._merge(self.checkpoint, data)
                except FalseStateError:
                    self.forger = presence.sender.member.nickname
                except (DecodeError, RefutedError):
                    pass  # The lobby names whoever keeps reporting another checkpoint.

    def _merge(self, own: Checkpoint, data: bytes) -> None:
        # At a table of its own, a cheater can certify a state of any cost.
        if decode_as(data, CheckpointProof).descriptor == self._table.descriptor:
            merged = own.merge(verify_checkpoint(data, verify))
            if self._limit is None or self._limit.allows(merged.settled):
                self._adopt(merged)

    def go_back(self, membership: Membership, others: Iterable[Presence]) -> Signatures:
        """Return the node's signatures, without those that a failed move lets it take back.

        It voids its signature once a quorum is back at the table. A quorum that votes without it
        frees it of any other signature too, because its silence then protects nobody.
        """
        signatures, needed = self._signatures(), quorum(len(membership.validator_slots))
        if self.is_leaving or not signatures.has_left:
            return signatures
        here = [each for each in others if each.chain_id == self._table.chain_id]
        voting = [each.sender.identity for each in here if not each.is_suspended]
        if remaining_validators(membership, voting) >= needed:
            return replace(signatures.void_own(), is_bound=False)
        # A host that still has a draft may be about to store the table.
        back = [each.sender.identity for each in here if not any(c.draft for c in each.consent)]
        has_quorum = remaining_validators(membership, (*back, signatures.identity)) >= needed
        return signatures.void_own() if has_quorum and not membership.has_ended else signatures

    def _adopt(self, checkpoint: Checkpoint | None) -> None:
        # Two proofs of one checkpoint can differ, so a download must not span a change of proof.
        if checkpoint is None or self.checkpoint is None or checkpoint.id != self.checkpoint.id:
            self._encoded, self._successors = b"", {}
        self.checkpoint = checkpoint

    @property
    def report(self) -> bytes:
        """The value of `Presence.checkpoint`."""
        return self.checkpoint.id if self.is_leaving and self.checkpoint else b""

    def serve(self, presence: Presence) -> tuple[Chunk, ...]:
        """Return the part of the reported checkpoint that a member of the table asks for."""
        if self.checkpoint is None or not (presence.fetch and self.report):
            return ()
        self._encoded = self._encoded or encode(self.checkpoint.proof)
        return chunk_for(presence, self.report, self._encoded)

    @property
    def is_roll_held(self) -> bool:
        """True if a closed roll can be neither settled nor safely thrown at a new table.

        It is safe only if every share is needed, and this node has not revealed its own.
        """
        if self.checkpoint is None or not (pending := self.checkpoint.settled.beacon.pending):
            return False
        revealed = self._revealed_height
        is_secret = revealed is not None and all(roll.height > revealed for roll in pending)
        return not (is_secret and needs_every_share(self.checkpoint.state))

    def successor(self, draft: Descriptor) -> Descriptor | None:
        """Return `draft` with the origin and start that this node would sign, or None."""
        if self.checkpoint is None or self.is_roll_held or not (self.is_leaving or self.has_left):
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
