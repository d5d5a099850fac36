"""One epoch as one node lives through it: engine, beacon, execution, and who is who (PROTOCOL 13).

Engine and beacon number the parties of their epoch: the voters in the order of their keys, then the
other members by slot. Everybody else names a peer by its slot. A node without a vote has no beacon.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from consensus.beacon.participant import Beacon, RollWaiting
from consensus.crypto.signing import KeyId
from consensus.encoding import decode_as
from consensus.evidence import OffenceKind, epoch_of, is_evidence
from consensus.light_client import FinalHeader
from consensus.protocol.effects import (
    NOTHING_RECOVERED,
    Effect,
    Now,
    PeerFault,
    Persist,
    Recovered,
    Send,
)
from consensus.protocol.messages import BlockHash, FrameType, Header, Message, SystemItems, frame
from consensus.protocol.timing import earliest
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex.chain import LoadBlock
from consensus.simplex.double_sign_guard import NOTHING_FORGOTTEN, SigningFloor
from consensus.simplex.engine import Engine, Tip
from node.replica.effects import PeerId, ReplicaEffect
from node.replica.evidence_pool import EvidencePool
from node.replica.execution import Execution, find_offender
from node.replica.key_ring import KeyRing
from node.replica.membership import Membership
from node.replica.mempool import Mempool
from node.replica.state import ChainContext, ChainState

NOWHERE = -1
"""The slot of a node that is no member yet; nobody sends there."""
_BEACON_NUMBERS = frozenset(
    {
        FrameType.DEAL,
        FrameType.ACK,
        FrameType.REVEAL,
        FrameType.GET_REVEAL,
        FrameType.REVEAL_PATHS,
        FrameType.SYSTEM_ITEMS,
    }
)


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalNode:
    """Who this node is: its identity, its keys, its stored blocks, what it may have forgotten."""

    kid: KeyId
    keys: KeyRing
    load_block: LoadBlock
    slots: int
    """Slots that may have a member beyond those of the state."""
    forgotten: SigningFloor


class Epoch:
    """See the module's text. It ends when `engine.sealed` is set."""

    def __init__(
        self,
        terms: ChainContext,
        state: ChainState,
        base: BlockHash,
        me: LocalNode,
        *,
        mempool: Mempool,
        recovered: Recovered = NOTHING_RECOVERED,
    ) -> None:
        """Begin on the final block `base`, or resume above it from the journal.

        The node votes with the one of its keys that the membership names.
        """
        membership = state.membership
        self.number = membership.epoch
        self._terms, self._mempool = terms, mempool
        self._kid, self._slots = me.kid, me.slots
        self._membership = membership
        self.evidence = EvidencePool(recovered.evidence)
        self._gathered = 0  # proofs that engine and beacon had found
        self._said: list[Effect] = []
        self._advanced = -1  # how often what may be work had changed when the engine was last asked
        self.execution = Execution(terms, base, state, mempool, self._items)
        slot = membership.slot_of(me.kid)
        named = membership.members[slot].consensus_key if slot in membership.voters else b""
        own = me.keys.named_by(named)
        self._peers = [*membership.voters]
        self._index = {voter: ValidatorIndex(at) for at, voter in enumerate(self._peers)}
        self.voting_keys = own
        self.votes = own is not None
        """Whether this node votes in this epoch."""
        if own is not None and slot is not None:
            self._me = self._index[slot]
        else:  # a follower, wherever its slot will be; also a voter that has lost its key
            self._me = ValidatorIndex(len(self._peers))
            self._peers.append(NOWHERE)
        self._grow(membership)
        is_new = own is not None and own.is_new
        self.execution.trusting = True
        self.engine = Engine(
            chain_id=terms.chain_id,
            epoch=self.number,
            validators=self.execution.validators,
            me=self._me,
            signer=own.signer if own is not None else None,
            verify=terms.verify,
            app=self.execution,
            base=Tip(state.height, state.place.view, base, state.time_ms),
            recovered=recovered,
            load_block=me.load_block,
            parties=len(self._peers),
            forgotten=NOTHING_FORGOTTEN if is_new else me.forgotten,
        )
        self.execution.trusting = False
        self.beacon: Beacon | None = None
        if own is not None:
            self.beacon = Beacon(
                state.beacon.context,  # what a settle opens is then known to both, and worked out once
                self._me,
                own.signer,
                own.dice,
                [membership.members[voter].box_key for voter in membership.voters],
                recovered,
            )
        self.deadline_ms: int | None = None
        """When `advance` has something to do without an input, as far as it knew the last time."""
        self.take_members(self.execution.final.membership)
        self._review_evidence()

    def _grow(self, membership: Membership) -> None:
        self._members = len(membership.members)
        self.slot = own = membership.slot_of(self._kid)
        """That of this node's member, None while the table has not admitted it."""
        for slot in range(max(self._slots, len(membership.members))):
            if slot == own:
                self._index[slot] = self._me
                self._peers[self._me] = slot
            elif slot not in self._index:
                self._index[slot] = ValidatorIndex(len(self._peers))
                self._peers.append(slot)

    def rolls_waiting(self) -> tuple[RollWaiting, ...]:
        """Return the closed rolls whose secrets are not all known here."""
        return self.beacon.waiting() if self.beacon is not None else ()

    def take_members(self, membership: Membership) -> None:
        """Take note of final members: newcomers are parties that only follow, convicts lead no more."""
        if len(membership.members) > self._members:
            self._grow(membership)
            self.engine.grow(len(self._peers))
        own = self.slot
        self.has_left = (
            own not in membership.voters and own is not None and membership.has_left(own)
        )
        """Whether this node's member has left and votes no more."""
        for slot in self._membership.voters:
            if membership.members[slot].cheated:
                self.engine.distrust(self._index[slot])
        for slot, _ in self.evidence.held():
            if membership.members[slot].cheated:
                self.evidence.erase(slot)

    def seal_proof(self, seal: BlockHash) -> FinalHeader:
        """Return what shows the seal final: its certificate, or that of a tail behind it."""
        proof = self.engine.sealed
        assert proof is not None, "a final seal seals its engine"
        headers: list[bytes] = []
        named: bytes = proof.digest
        while True:
            found = self.engine.bytes_of(named)
            assert found is not None, "what seals an epoch is held here"
            headers.append(found[0])
            if named == seal:
                break
            named = decode_as(found[0], Header).parent_hash
        first, *path = reversed(headers)
        return FinalHeader(first, tuple(path), proof.data)

    # Inputs. Each takes note; `advance` follows.

    def start(self, now: Now) -> None:
        """Begin, or resume after a restart."""
        self.engine.start(now)
        self.finalized(self.execution.final, self.execution.base, now)

    def finalized(
        self, state: ChainState, block: BlockHash, now: Now, items: Sequence[bytes] = ()
    ) -> None:
        """Take note that the block with this state is final and durable before more is sent.

        `items` are the system items in it.
        """
        if self.beacon is not None:
            self.beacon.finalized(
                state.beacon, now, block=block, wanted=state.game.has_bets(), items=items
            )

    def peer_up(self, peer: int, now: Now) -> None:
        """Greet a peer whose link came up."""
        index = self._index.get(peer)
        if index is not None:
            self.engine.peer_up(index, now)
            if self.beacon is not None and index < self.execution.validators.n:
                self.beacon.peer_up(index, now)
                self._show_proofs(index)

    def receive(self, peer: int, number: FrameType, message: Message, now: Now) -> None:
        """Take a decoded message; what is from another epoch is for the caller to see to."""
        index = self._index.get(peer)
        if index is None:
            return
        if number not in _BEACON_NUMBERS:
            self.engine.receive(index, number, message, now)
        elif self.beacon is not None:
            if isinstance(message, SystemItems):
                message = self._take_proofs(index, message)
            self.beacon.receive(index, number, message, now)

    @property
    def has_news(self) -> bool:
        """Whether `advance` has something to do before its deadline."""
        return self.engine.has_pending_work or self._changes() != self._advanced

    def _changes(self) -> int:
        """Return how often what may be work for a block has changed."""
        changes = self._mempool.changes + self.evidence.changes
        return changes if self.beacon is None else changes + self.beacon.changes

    def advance(self, now: Now) -> list[ReplicaEffect]:
        """Let both machines act; peers in the effects are members by their slot."""
        engine, beacon = self.engine, self.beacon
        changes = self._changes()
        timing = engine.timing
        is_freed = self.execution.set_clocks(now.mono_ms, timing.table_clock(now), timing.delta_ms)
        news, self._advanced = is_freed or changes != self._advanced, changes
        effects = engine.advance(now, news=news)
        if beacon is not None and engine.sealed is None:
            beacon.delta_ms = engine.timing.delta_ms
            if engine.own_key.remembers is not beacon.remembers:
                beacon.remember(now, everything=engine.own_key.remembers)
            spoken = beacon.advance(now)
            # Whom the engine proves anything of, it reports as well.
            if (news or effects) and (engine.evidence or beacon.evidence):
                spoken += self._show_found()
            if spoken:  # there may be an item for a block now
                effects += spoken
                effects += engine.advance(now)
        self.deadline_ms = engine.deadline_ms
        if beacon is not None and beacon.deadline_ms is not None and engine.sealed is None:
            self.deadline_ms = earliest(engine.deadline_ms, beacon.deadline_ms)
        if (wait_ms := self.execution.wait_ms()) is not None:
            self.deadline_ms = earliest(now.mono_ms + wait_ms, self.deadline_ms)
        if self.evidence.fresh:
            effects.insert(0, Persist(self.evidence.take_fresh()))
        if self._said:
            effects += self._said
            self._said = []
        return [*map(self._outward, effects)]

    def _outward(self, effect: Effect) -> ReplicaEffect:
        """Name peers as everybody outside of the epoch does."""
        if type(effect) is Send and effect.to is not None:
            return Send(PeerId(self._peers[effect.to]), effect.frame)
        if type(effect) is PeerFault:
            return PeerFault(PeerId(self._peers[effect.peer]), effect.fault)
        return effect  # type: ignore[return-value]  # it names nobody

    def _items(self, state: ChainState) -> Sequence[bytes]:
        """Return the system items that this node could put behind a state."""
        items = self.beacon.items(state.beacon) if self.beacon is not None else ()
        return (*self.evidence.against(state.membership), *items)

    # Proofs of fault.

    def inherit(self, ended: "Epoch") -> None:
        """Go on with what could be proven of the epoch before, and with doubts about the own key."""
        before, engine = ended.engine, self.engine
        self.execution.inherit(ended.execution)
        engine.own_key.is_listening = before.own_key.is_listening
        if self.voting_keys is ended.voting_keys:
            engine.own_key.muted = before.own_key.muted
        self.evidence = ended.evidence
        self._review_evidence()
        for proof in ended.proofs:
            self._take_proof(proof)

    def _review_evidence(self) -> None:
        """Drop the proofs that are of too old an epoch; whom the others are against leads no more."""
        for slot, proof in self.evidence.held():
            if isinstance(self._offender_of(proof), str):
                self.evidence.erase(slot)
            else:
                self._distrust(slot)

    @property
    def proofs(self) -> tuple[bytes, ...]:
        """Every proof that this node holds, also of what the table was shown already."""
        return (*(proof for _, proof in self.evidence.held()), *self._found())

    def accused(self) -> dict[int, OffenceKind]:
        """Return of what this node can convict members that no final block has convicted."""
        validators, accused = self.execution.validators, {}
        for _, proof in self.evidence.held():
            found = find_offender(proof, self._membership, validators, self._terms)
            assert not isinstance(found, str), f"a proof is held that is none: {found}"
            accused[found[0]] = found[1]
        return accused

    def _found(self) -> tuple[bytes, ...]:
        own = self.beacon.evidence if self.beacon is not None else ()
        return (*self.engine.evidence, *own)

    def _show_found(self) -> list[Effect]:
        """Take over what engine and beacon have found, and show it to all, so any may propose it."""
        found = self._found()
        if len(found) == self._gathered:
            return []
        self._gathered = len(found)
        fresh = [proof for proof in found if self._take_proof(proof) is None]
        return [
            Send(None, frame(FrameType.SYSTEM_ITEMS, SystemItems((proof,))))
            for proof in fresh
            if proof in self.evidence
        ]

    def _take_proof(self, proof: bytes) -> str | None:
        """Keep a proof against a member that nothing is proven of; the text says why it is none."""
        if proof in self.evidence:
            return None
        slot = self._offender_of(proof)
        if isinstance(slot, str):
            return slot
        is_convicted = self.execution.final.membership.members[slot].cheated
        if slot != self._peers[self._me] and not is_convicted:  # nobody testifies against itself
            self.evidence.add(slot, proof)
            self._distrust(slot)
        return None

    def _offender_of(self, proof: bytes) -> int | str:
        """Return the slot of the member whom a proof convicts, or why it convicts nobody."""
        validators = self.execution.validators
        found = find_offender(proof, self._membership, validators, self._terms)
        return found if isinstance(found, str) else found[0]

    def _distrust(self, slot: int) -> None:
        if slot in self._membership.voters:
            self.engine.distrust(self._index[slot])

    def _take_proofs(self, sender: ValidatorIndex, message: SystemItems) -> SystemItems:
        """Take the proofs in a message; return it without them."""
        for item in filter(is_evidence, message.items):
            epoch = epoch_of(item)
            # A peer may be in another epoch still, or already.
            if isinstance(epoch, int) and epoch not in {self.number, self.number - 1}:
                continue
            fault = epoch if isinstance(epoch, str) else self._take_proof(item)
            if fault is not None:
                self._said.append(PeerFault(sender, fault))
        return SystemItems(tuple(item for item in message.items if not is_evidence(item)))

    def _show_proofs(self, peer: ValidatorIndex) -> None:
        """Show a peer that is back what the chain does not hold yet."""
        for proof in self.evidence.against(self.execution.final.membership):
            message = frame(FrameType.SYSTEM_ITEMS, SystemItems((proof,)))
            self._said.append(Send(peer, message))
