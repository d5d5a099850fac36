"""A replicated counter, the minimal application for testing the consensus coordinator alone.

Each increment has a unique name and is counted once. A node broadcasts the increments that it
accepts, and retransmits all pending increments until they are final.
"""

from collections.abc import Sequence

from consensus.crypto.signing import Envelope, Signer, Verify, build_envelope, parse_envelope
from consensus.encoding import DecodeError, Digest, digest
from consensus.protocol.effects import (
    ActionLogged,
    Effect,
    Now,
    PeerFault,
    Persist,
    Send,
)
from consensus.protocol.messages import BlockHash, Body, FrameType, Header, frame, parse_frame
from consensus.protocol.validators import ValidatorIndex, Validators
from consensus.simplex.coordinator import BuiltBlock, ConsensusCoordinator, genesis
from netsim.cluster.counter_chain import CHAIN_ID, root_of
from netsim.model.host import Disk
from node.replica.effects import PeerId

RESEND_DELTAS = 8
RESEND_DOUBLINGS_MAX = 5


class Counter:
    """A consensus `Application` whose state is a set of uniquely named increments."""

    def __init__(self, genesis: BlockHash) -> None:
        self._states: dict[BlockHash, dict[bytes, None]] = {genesis: {}}
        self._parents: dict[BlockHash, BlockHash] = {}
        self._built: tuple[BlockHash, dict[bytes, None]] | None = None
        self.base = genesis
        self.pool: dict[bytes, None] = {}

    @property
    def total(self) -> int:
        """The number of finalized increments."""
        return len(self._states[self.base])

    @property
    def root(self) -> Digest:
        """The state root of the newest finalized block."""
        return root_of(self._states[self.base])

    def add(self, name: bytes) -> None:
        """Add an increment to the pending pool, unless it is already final."""
        if name not in self._states[self.base]:
            self.pool[name] = None

    def build(self, parent: BlockHash, height: int, time_ms: int, view: int) -> BuiltBlock:
        """Build a block with all pending increments that the parent's chain lacks."""
        state = self._states[parent]
        names = tuple(name for name in self.pool if name not in state)
        self._built = (parent, {**state, **dict.fromkeys(names)})
        return BuiltBlock((), names, root_of(self._built[1]), digest("receipts", b""))

    def adopt(self, block: BlockHash) -> None:
        """Store the state that the last `build` call computed, under the new block's hash."""
        assert self._built is not None, "adopt was called before build"
        self._parents[block], self._states[block] = self._built
        self._built = None

    def execute(self, block: BlockHash, header: Header, body: Body) -> str | None:
        """Apply a block. Return an error for a duplicate increment or a wrong state root."""
        parent = BlockHash(Digest(header.parent_hash))
        assert block not in self._states, "a block must be executed only once"
        state = dict(self._states[parent])
        for name in body.actions:
            if name in state:
                return "increment twice"
            state[name] = None
        if root_of(state) != header.state_root:
            return "state root differs"
        self._states[block] = state
        self._parents[block] = parent
        return None

    def early_ms(self, block: BlockHash) -> int:
        """Return how long a node must wait before it votes for `block`: always 0 for a counter."""
        return 0

    def finalize(self, block: BlockHash) -> None:
        """Finalize `block`, and discard all states that do not descend from it."""
        self.base = block
        live_states = {block: self._states[block]}
        for child, parent in self._parents.items():
            if parent in live_states:
                live_states[child] = self._states[child]
        self._states = live_states
        self._parents = {
            child: parent for child, parent in self._parents.items() if child in live_states
        }
        self.pool = {name: None for name in self.pool if name not in live_states[block]}

    def has_work(self, tip: BlockHash) -> bool:
        """Return True if a pending increment is not yet in the chain ending at `tip`."""
        state = self._states[tip]
        return any(name not in state for name in self.pool)


class CounterNode:
    """A simulated node that runs the consensus coordinator on a `Counter`."""

    def __init__(
        self, validators: Validators, index: int, key: Signer, verify: Verify, disk: Disk
    ) -> None:
        """Create validator `index` from its disk, and restore its own increments."""
        self._kid = validators.kids[index]
        self.app = Counter(genesis(CHAIN_ID).hash)
        self.coordinator = ConsensusCoordinator(
            chain_id=CHAIN_ID,
            epoch=0,
            validators=validators,
            me=ValidatorIndex(index),
            signer=key,
            verify=verify,
            app=self.app,
            recovered=disk.load(),
            load_block=disk.block,
        )
        self._pending_effects: list[Effect] = []
        self._seq = 0
        self._resend_ms: int | None = None
        self._resends = 0
        for record in disk.records:
            if isinstance(record, ActionLogged):
                self._seq = record.seq
                self.app.add(parse_envelope(record.envelope).payload)

    @property
    def deadline_ms(self) -> int | None:
        """The monotonic time at which `handle_deadline` must be called, or None."""
        deadlines = (self.coordinator.deadline_ms, self._resend_ms)
        return min((deadline for deadline in deadlines if deadline is not None), default=None)

    def start(self, now: Now) -> list[Effect]:
        """Start the node after a boot."""
        self.coordinator.start(now)
        return self._step(now)

    def peer_up(self, peer: PeerId, now: Now, *, is_slow: bool = False) -> list[Effect]:
        """Handle a newly established link to `peer`."""
        self.coordinator.timing.set_slow(ValidatorIndex(peer), is_slow=is_slow)
        self.coordinator.peer_up(ValidatorIndex(peer), now)
        return self._step(now)

    def peer_down(self, peer: PeerId, now: Now) -> list[Effect]:
        """Handle the loss of the link to `peer`."""
        self.coordinator.peer_down(ValidatorIndex(peer))
        return self._step(now)

    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> list[Effect]:
        """Process a batch of (sender, frame) pairs in order."""
        for peer, data in batch:
            sender = ValidatorIndex(peer)
            try:
                frame_type, message = parse_frame(data)
            except DecodeError as error:
                self._pending_effects.append(PeerFault(sender, str(error)))
                continue
            if frame_type is FrameType.ACTION:
                assert isinstance(message, Envelope)
                self.app.add(message.payload)
            else:
                self.coordinator.receive(sender, frame_type, message, now)
        return self._step(now)

    def entropy(self, data: bytes, now: Now) -> list[Effect]:
        """Raise `NotImplementedError`, because this node never requests entropy."""
        raise NotImplementedError

    def handle_deadline(self, now: Now) -> list[Effect]:
        """Fire the timers that have expired."""
        return self._step(now)

    def increment(self, name: bytes, now: Now) -> list[Effect]:
        """Accept an increment from the local user, store it durably, then broadcast it."""
        self.app.add(name)
        self._seq += 1
        envelope = self._envelope(name)
        self._pending_effects.append(Persist((ActionLogged(seq=self._seq, envelope=envelope),)))
        self._pending_effects.append(Send(None, frame(FrameType.ACTION, envelope)))
        return self._step(now)

    def _envelope(self, name: bytes) -> bytes:
        return build_envelope(self._kid, name, bytes(64))

    def _step(self, now: Now) -> list[Effect]:
        effects = self.coordinator.advance(now)
        if not self.app.pool:
            self._resend_ms, self._resends = None, 0
        elif self._resend_ms is None or now.mono_ms >= self._resend_ms:
            if self._resend_ms is not None:
                self._resends = min(self._resends + 1, RESEND_DOUBLINGS_MAX)
                self._pending_effects += [
                    Send(None, frame(FrameType.ACTION, self._envelope(name)))
                    for name in self.app.pool
                ]
            self._resend_ms = now.mono_ms + (
                RESEND_DELTAS * self.coordinator.delta_ms << self._resends
            )
        pending, self._pending_effects = self._pending_effects, []
        return [*effects, *pending]
