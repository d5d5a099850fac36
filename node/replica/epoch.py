"""One node's consensus coordinator, dice beacon and block execution in one epoch (PROTOCOL 13).

The coordinator and the beacon identify peers by a per-epoch index: first the validators in key
order, then the other members in slot order. All other code identifies peers by member slot, and
`Epoch` translates between the two. A follower does not run a beacon.
"""

from collections.abc import Mapping, Sequence

import msgspec

from consensus.beacon.participant import Beacon, RollWaiting
from consensus.crypto.signing import KeyId
from consensus.evidence import OffenceKind, epoch_of, is_evidence
from consensus.light_client import FinalHeader
from consensus.protocol.effects import (
    NOTHING_RECOVERED,
    Effect,
    FetchStalled,
    Now,
    PeerFault,
    Persist,
    Recovered,
    Send,
)
from consensus.protocol.messages import BlockHash, FrameType, Message, SystemItems, frame
from consensus.protocol.timing import earliest
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex.chain import LoadBlock
from consensus.simplex.coordinator import ConsensusCoordinator, Tip
from consensus.simplex.double_sign_guard import NO_SIGNING_FLOOR, SigningFloor
from node.replica.effects import PeerId, ReplicaEffect
from node.replica.evidence_pool import EvidencePool
from node.replica.execution import Execution, find_offender
from node.replica.inclusion import InclusionList
from node.replica.key_ring import KeyRing
from node.replica.membership import Membership
from node.replica.mempool import Mempool
from node.replica.state import ChainContext, ChainState

NO_SLOT = -1
"""Placeholder slot of a node that has not been admitted yet. No message is sent to it."""
_BEACON_FRAME_TYPES = frozenset(
    {
        FrameType.DEAL,
        FrameType.ACK,
        FrameType.REVEAL,
        FrameType.GET_REVEAL,
        FrameType.REVEAL_PATHS,
        FrameType.SYSTEM_ITEMS,
    }
)


class LocalNode(msgspec.Struct, frozen=True, kw_only=True):
    """The data about this node that each epoch needs: its keys, stored blocks and signing floor.

    `signing_floor` marks the last view in which the node may have cast a vote that its journal
    lacks.
    """

    kid: KeyId
    keys: KeyRing
    load_block: LoadBlock
    inclusion: InclusionList
    slot_count: int
    """The number of members that this node knows of.

    It can exceed the number in this node's copy of the replicated state, because the node may not
    yet have executed the blocks that admit the newest members.
    """
    signing_floor: SigningFloor


class Epoch:
    """Runs consensus, the dice beacon and block execution for one validator set.

    Call the input methods, then `advance`. The epoch ends when `coordinator.sealed` is set.
    """

    def __init__(
        self,
        context: ChainContext,
        state: ChainState,
        base: BlockHash,
        me: LocalNode,
        *,
        mempool: Mempool,
        recovered: Recovered = NOTHING_RECOVERED,
    ) -> None:
        """Start an epoch on a final block, or resume it from the journal.

        The node votes if it is a validator and holds the consensus key that the membership lists
        for it. No node votes at a table that has ended.

        Args:
            context: The chain id, table parameters and signature verifier.
            state: The state after `base`.
            base: The hash of the final block to start from.
            me: This node's identity, keys and block store.
            mempool: The pending actions, which are shared across epochs.
            recovered: The journal contents. Final blocks above `base` are executed again.
        """
        membership = state.membership
        self.number = membership.epoch
        self._chain_context, self._mempool = context, mempool
        self._kid, self._slot_count = me.kid, me.slot_count
        self._membership = membership
        self.evidence = EvidencePool(recovered.evidence)
        # how much of the coordinator's and beacon's evidence has been collected
        self._evidence_count = 0
        self._queued_effects: list[Effect] = []
        self._processed_changes = -1  # `_change_count()` when the coordinator last advanced
        self.execution = Execution(
            context, base, state, mempool, self._system_items, inclusion=me.inclusion
        )
        slot = membership.slot_of(me.kid)
        key = membership.members[slot].consensus_key if slot in membership.validator_slots else b""
        keys = None if membership.has_ended else me.keys.find(key)
        self._peers = [*membership.validator_slots]
        self._index = {
            validator: ValidatorIndex(index) for index, validator in enumerate(self._peers)
        }
        self.voting_keys = keys
        self.is_validator = keys is not None
        """True if this node votes in this epoch."""
        if keys is not None and slot is not None:
            self._me = self._index[slot]
        else:  # a follower, possibly without a slot yet, or a validator that has lost its key
            self._me = ValidatorIndex(len(self._peers))
            self._peers.append(NO_SLOT)
        self._index_members(membership)
        is_new = keys is not None and keys.is_new
        self.execution.is_replaying = True
        self.coordinator = ConsensusCoordinator(
            chain_id=context.chain_id,
            epoch=self.number,
            validators=self.execution.validators,
            me=self._me,
            signer=keys.signer if keys is not None else None,
            verify=context.verify,
            app=self.execution,
            base=Tip(state.height, state.position.view, base, state.time_ms),
            recovered=recovered,
            load_block=me.load_block,
            peer_count=len(self._peers),
            signing_floor=NO_SIGNING_FLOOR if is_new else me.signing_floor,
        )
        self.execution.is_replaying = False
        if membership.has_ended:
            self.coordinator.mark_chain_ended()
        self.beacon: Beacon | None = None
        if keys is not None:
            validators = (membership.members[each] for each in membership.validator_slots)
            dealing_keys = [validator.dealing_key for validator in validators]
            # The context is shared with execution, so that each secret is reconstructed only once.
            self.beacon = Beacon(
                state.beacon.context, self._me, keys.signer, keys.dice, dealing_keys, recovered
            )
        self.deadline_ms: int | None = None
        """Monotonic time at which `advance` is next due, as of its last call."""
        self.update_members(self.execution.final.membership)
        self._review_evidence()

    def _index_members(self, membership: Membership) -> None:
        self._member_count = len(membership.members)
        self.slot = own_slot = membership.slot_of(self._kid)
        """This node's member slot, or None if it has not been admitted yet."""
        for slot in (*membership.computer_slots, *range(self._member_count, self._slot_count)):
            if slot == own_slot:
                self._index[slot] = self._me
                self._peers[self._me] = slot
            elif slot not in self._index:
                self._index[slot] = ValidatorIndex(len(self._peers))
                self._peers.append(slot)

    def reported_final_views(self) -> dict[int, int]:
        """Return the latest finalized view that each peer has reported, by the peer's member slot.

        Only peers that are known to be in this epoch are included.
        """
        return {self._peers[index]: view for index, view in self.coordinator.reported_final_views()}

    def rolls_waiting(self) -> tuple[RollWaiting, ...]:
        """Return the rolls whose betting has closed but whose dice this node cannot compute yet.

        For each of them, the node has not yet reconstructed all the secrets that determine the
        dice.
        """
        return self.beacon.waiting() if self.beacon is not None else ()

    def update_members(self, membership: Membership) -> None:
        """Apply a finalized membership: add new non-voting members, and mark cheaters as faulty."""
        if len(membership.members) > self._member_count:
            self._index_members(membership)
            self.coordinator.add_followers(len(self._peers))
        self.is_discharged = self.slot is not None and membership.is_discharged(self.slot)
        """True if this node was removed from the table, and its votes are no longer needed."""
        for slot in self._membership.validator_slots:
            if membership.members[slot].offence:
                self.coordinator.mark_faulty(self._index[slot])
        for slot, _ in self.evidence.entries():
            if membership.members[slot].offence:
                self.evidence.erase(slot)

    def seal_proof(self, seal: BlockHash) -> FinalHeader:
        """Return the finality proof for `seal`, the last block of this epoch.

        The proof contains the finalization of that block, or of an empty descendant that made it
        final.
        """
        proof = self.coordinator.sealed
        assert proof is not None, "the coordinator must be sealed once the seal is final"
        headers = []
        for block_hash in dict.fromkeys((seal, proof.digest)):
            block = self.coordinator.bytes_of(block_hash)
            assert block is not None, "the seal and the finalized tail block must be available"
            headers.append(block[0])
        return FinalHeader(headers[0], tuple(headers[1:]), proof.data)

    # Input methods. Each only records its input; the caller then calls `advance`.

    def start(self, now: Now, linked: Mapping[int, bool]) -> None:
        """Start or resume the coordinator and the beacon.

        `linked` has the slot of each connected peer, and maps it to True if the link is slow.
        """
        for slot in self._index:
            if slot in linked:
                self.set_slow(slot, is_slow=linked[slot])
            else:
                self.peer_down(slot)
        self.coordinator.start(now)
        self.on_finalized(self.execution.final, self.execution.base, now)

    def on_finalized(
        self, state: ChainState, block: BlockHash, now: Now, items: Sequence[bytes] = ()
    ) -> None:
        """Notify the beacon that a block is final.

        The caller must make the block's finality durable before it sends any further message.

        Args:
            state: The state after the block.
            block: The hash of the block.
            now: The current time.
            items: The system items in the block.
        """
        if self.beacon is not None:
            self.beacon.delta_ms = self.coordinator.timing.delta_ms
            self.beacon.finalized(
                state.beacon, now, block=block, needed=state.game.needs_roll(), items=items
            )

    def peer_up(self, peer: int, now: Now) -> None:
        """Send a newly connected peer this node's status and the messages it may have missed."""
        index = self._index.get(peer)
        if index is not None:
            self.coordinator.peer_up(index, now)
            if self.beacon is not None and index < self.execution.validators.n:
                self.beacon.peer_up(index, now)
                self._send_evidence(index)

    def set_slow(self, peer: int, *, is_slow: bool) -> None:
        """Record whether the link to a peer is slow. Only links to validators affect the timers."""
        if (index := self._index.get(peer)) is not None:
            self.coordinator.timing.set_slow(index, is_slow=is_slow)

    def peer_down(self, peer: int) -> None:
        """Record that this node has no link to a peer."""
        if (index := self._index.get(peer)) is not None:
            self.coordinator.peer_down(index)

    def receive(self, peer: int, frame_type: FrameType, message: Message, now: Now) -> None:
        """Pass a decoded message to the coordinator or the beacon.

        The caller is responsible for handling messages from other epochs.
        """
        index = self._index.get(peer)
        if index is None:
            return
        if frame_type not in _BEACON_FRAME_TYPES:
            self.coordinator.receive(index, frame_type, message, now)
        elif self.beacon is not None:
            if isinstance(message, SystemItems):
                message = self._extract_evidence(index, message)
            self.beacon.receive(index, frame_type, message, now)

    @property
    def has_pending_work(self) -> bool:
        """True if `advance` should be called now, without waiting for `deadline_ms`."""
        return self.coordinator.has_pending_work or self._change_count() != self._processed_changes

    def timers(self) -> dict[str, int | None]:
        """Return the monotonic time at which each timer expires, by name; None if it is off."""
        beacon = self.beacon if self.coordinator.sealed is None else None
        return {
            **self.coordinator.timers(),
            "dice retransmission": None if beacon is None else beacon.deadline_ms,
            "delayed action": self.execution.eligible_ms(),
        }

    def _change_count(self) -> int:
        """Return a counter that increases whenever new content for a block may be available."""
        changes = self._mempool.changes + self.evidence.changes
        return changes if self.beacon is None else changes + self.beacon.changes

    def advance(self, now: Now) -> list[ReplicaEffect]:
        """Advance consensus and the dice beacon; return effects with peers as member slots."""
        coordinator, beacon = self.coordinator, self.beacon
        changes = self._change_count()
        timing = coordinator.timing
        is_action_ready = self.execution.set_clocks(
            now.mono_ms, timing.table_clock(now), timing.delta_ms
        )
        has_new_input = is_action_ready or changes != self._processed_changes
        self._processed_changes = changes
        if timing.slow_mask:
            items = self._system_items(self.execution.state_of(coordinator.tip.hash))
            timing.expected_bytes = sum(map(len, items))
        effects = coordinator.advance(now, new_input=has_new_input)
        if beacon is not None and coordinator.sealed is None:
            beacon.delta_ms = coordinator.timing.delta_ms
            if coordinator.sign_guard.journal_is_complete is not beacon.journal_is_complete:
                beacon.set_journal_complete(
                    now, complete=coordinator.sign_guard.journal_is_complete
                )
            beacon_effects = beacon.advance(now)
            # The coordinator always emits an effect when it finds evidence, so none is overlooked.
            if (has_new_input or effects) and (coordinator.evidence or beacon.evidence):
                beacon_effects += self._broadcast_new_evidence()
            if beacon_effects:  # the beacon may have produced a system item for the next block
                effects += beacon_effects
                effects += coordinator.advance(now)
        beacon_ms = (
            beacon.deadline_ms if beacon is not None and coordinator.sealed is None else None
        )
        self.deadline_ms = earliest(
            coordinator.deadline_ms, beacon_ms, self.execution.eligible_ms()
        )
        if self.evidence.new_records:
            effects.insert(0, Persist(self.evidence.pop_records()))
        effects += self._queued_effects
        self._queued_effects = []
        # A node has its own diagnosis of a stall, and downloads the state if blocks are gone.
        return [self._with_peer_slot(each) for each in effects if type(each) is not FetchStalled]

    def _with_peer_slot(self, effect: Effect) -> ReplicaEffect:
        """Translate the per-epoch peer index in an effect to a member slot."""
        if type(effect) is Send and effect.to is not None:
            return Send(PeerId(self._peers[effect.to]), effect.frame)
        if type(effect) is PeerFault:
            return PeerFault(PeerId(self._peers[effect.peer]), effect.fault)
        return effect  # type: ignore[return-value]  # it has no peer field

    def _system_items(self, state: ChainState) -> Sequence[bytes]:
        """Return the items other than player actions for a block on top of `state`.

        These are evidence against validators, and the entries of the randomness beacon.
        """
        items = self.beacon.items(state.beacon) if self.beacon is not None else ()
        return (*self.evidence.pending(state.membership), *items)

    # Evidence.

    def inherit(self, previous: Epoch) -> None:
        """Carry over this node's local state from the previous epoch.

        That is the evidence of misbehavior, the estimate of the validators' common time, the start
        times of open betting windows, and any reason why this node must not vote.
        """
        previous_coordinator, coordinator = previous.coordinator, self.coordinator
        self.execution.inherit(previous.execution)
        coordinator.timing.inherit(previous_coordinator.timing)
        coordinator.sign_guard.is_waiting_for_peers = (
            previous_coordinator.sign_guard.is_waiting_for_peers
        )
        # A copy of the data directory also holds the next keys from before this node started.
        keys = self.voting_keys
        has_new_keys = keys is not previous.voting_keys and keys is not None and keys.is_new
        # With two validators, one false report can disable a node. More validators check it again.
        is_checked_again = previous.execution.validators.n == 2 < self.execution.validators.n
        if not (has_new_keys or is_checked_again):
            coordinator.sign_guard.disabled_reason = previous_coordinator.sign_guard.disabled_reason
        self.evidence = previous.evidence
        self._review_evidence()
        for proof in previous.all_evidence:
            self._add_evidence(proof)

    def _review_evidence(self) -> None:
        """Drop evidence that is too old to convict, and mark the remaining offenders as faulty."""
        for slot, proof in self.evidence.entries():
            if isinstance(self._offender_of(proof), str):
                self.evidence.erase(slot)
            else:
                self._mark_faulty(slot)

    @property
    def all_evidence(self) -> tuple[bytes, ...]:
        """All evidence that this node holds or has found, including any already in the chain."""
        return (*(proof for _, proof in self.evidence.entries()), *self._detected_evidence())

    def accused(self) -> dict[int, OffenceKind]:
        """Map the slot (member number) of each accused member to that member's offence.

        A member is accused while the evidence against them is not yet in a final block.
        """
        validators, accused = self.execution.validators, {}
        for _, proof in self.evidence.entries():
            offender = find_offender(proof, self._membership, validators, self._chain_context)
            assert not isinstance(offender, str), (
                f"the evidence pool holds invalid evidence: {offender}"
            )
            accused[offender[0]] = offender[1]
        return accused

    def _detected_evidence(self) -> tuple[bytes, ...]:
        beacon_evidence = self.beacon.evidence if self.beacon is not None else ()
        return (*self.coordinator.evidence, *beacon_evidence)

    def _broadcast_new_evidence(self) -> list[Effect]:
        """Add new evidence from the coordinator and the beacon to the pool, and broadcast it.

        Any leader can then include it in a block.
        """
        evidence = self._detected_evidence()
        if len(evidence) == self._evidence_count:
            return []
        self._evidence_count = len(evidence)
        accepted = [proof for proof in evidence if self._add_evidence(proof) is None]
        return [
            Send(None, frame(FrameType.SYSTEM_ITEMS, SystemItems((proof,))))
            for proof in accepted
            if proof in self.evidence
        ]

    def _add_evidence(self, proof: bytes) -> str | None:
        """Verify evidence and add it to the pool, unless the offender is already convicted.

        Return an error message, or None if the evidence is valid.
        """
        if proof in self.evidence:
            return None
        slot = self._offender_of(proof)
        if isinstance(slot, str):
            return slot
        is_convicted = self.execution.final.membership.members[slot].offence
        if slot != self._peers[self._me] and not is_convicted:  # a node never reports itself
            self.evidence.add(slot, proof)
            self._mark_faulty(slot)
        return None

    def _offender_of(self, proof: bytes) -> int | str:
        """Return the slot of the offender, or an error message if the evidence is invalid."""
        validators = self.execution.validators
        offender = find_offender(proof, self._membership, validators, self._chain_context)
        return offender if isinstance(offender, str) else offender[0]

    def _mark_faulty(self, slot: int) -> None:
        if slot in self._membership.validator_slots:
            self.coordinator.mark_faulty(self._index[slot])

    def _extract_evidence(self, sender: ValidatorIndex, message: SystemItems) -> SystemItems:
        """Move the evidence of misbehavior from a peer's message into this node's evidence pool.

        Returns the message with its remaining items.
        """
        for item in filter(is_evidence, message.items):
            epoch = epoch_of(item)
            # Not a peer fault: the peer may be in an earlier or later epoch.
            if isinstance(epoch, int) and epoch not in {self.number, self.number - 1}:
                continue
            fault = epoch if isinstance(epoch, str) else self._add_evidence(item)
            if fault is not None:
                self._queued_effects.append(PeerFault(sender, fault))
        return SystemItems(tuple(item for item in message.items if not is_evidence(item)))

    def _send_evidence(self, peer: ValidatorIndex) -> None:
        """Send a newly connected peer the evidence that is not yet in the chain."""
        for proof in self.evidence.pending(self.execution.final.membership):
            message = frame(FrameType.SYSTEM_ITEMS, SystemItems((proof,)))
            self._queued_effects.append(Send(peer, message))
