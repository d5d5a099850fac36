"""State sync: download a verified snapshot instead of executing every block (PROTOCOL 10).

Every response is verified. Each epoch's validators certify the next validator set, a quorum
finalized the anchor block, and its header commits to every leaf of the state. One honest peer is
therefore enough, chunks from any peer can be combined, and a faulty or unresponsive peer costs at
most a timeout. The node executes and displays nothing from the snapshot until all of it is
verified. Verified responses are stored, so a restarted node resumes the download.
"""

from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from consensus.crypto.merkle import EMPTY_ROOT, MerkleTree, verify_proof
from consensus.encoding import DecodeError, Digest, decode_as, encode
from consensus.light_client import FinalHeader, TrustedEpoch, check_final
from consensus.protocol.effects import (
    NOTHING_RECOVERED,
    FetchedLogged,
    FetchEnded,
    FinalLogged,
    LogRecord,
    Now,
    Persist,
    Recovered,
    SealLogged,
    Send,
    SnapshotLogged,
)
from consensus.protocol.messages import (
    LEAVES_PER_CHUNK_MAX,
    STEPS_PER_ANCHOR_MAX,
    Anchor,
    Blocks,
    FrameType,
    GetAnchor,
    GetBlocks,
    GetState,
    Header,
    StateChunk,
    block_hash,
    frame,
    parse_frame,
)
from consensus.simplex.chain import Block, parse_block
from node.game.session import seats_root_of
from node.game.snapshot import GameLeaves
from node.replica.effects import PeerId, ReplicaEffect, StateSyncCompleted
from node.replica.epoch_change import EpochChange, verify_epoch_change
from node.replica.state import (
    ChainContext,
    Snapshot,
    StateRoots,
    chain_digest,
    decode_chain_leaf,
    decode_snapshot,
)

SYNC_LAG_BLOCKS = 2_000
"""Lag at which a node starts state sync. This is two snapshot intervals, or about half a minute of
block execution.
"""
CHUNK_BYTES = 64 << 10
"""Maximum size of the leaves and Merkle paths in a chunk. A larger leaf gets its own chunk."""
EPOCH_CHANGES_BYTES_MAX = 256 << 10
SNAPSHOTS_SERVED = 2
"""Number of recent snapshots served, so that a peer can finish downloading the older one after a
new one is taken.
"""
RESPONSE_TIMEOUT_MS = 5_000
"""Time to wait for a peer's response before asking the next peer."""
SYNC_TIMEOUT_MS = 60_000
"""Time without a useful response after which the node falls back to block sync."""

CHAIN, MEMBERS, ACCOUNTS, SESSIONS, BEACON, SEATS = range(6)
_NO_BLOCK, _NO_PEER = bytes(32), -1


def snapshot_to_trees(snapshot: Snapshot) -> list[tuple[bytes, ...]]:
    """Return the leaves of each Merkle tree in a snapshot, indexed by tree number."""
    sessions = snapshot.game.sessions
    chain = encode((snapshot.position, snapshot.closed, snapshot.game.treasury))
    return [
        (chain,),
        snapshot.membership,
        snapshot.game.accounts,
        tuple(leaf for leaf, _ in sessions),
        snapshot.beacon,
        *(seats for _, seats in sessions),
    ]


def trees_to_snapshot(trees: Sequence[Sequence[bytes]]) -> Snapshot:
    """Assemble a snapshot from the leaves of its trees. Raises `DecodeError` if invalid."""
    position, closed, treasury = decode_chain_leaf(trees[CHAIN][0])
    sessions = tuple(
        (leaf, tuple(seats)) for leaf, seats in zip(trees[SESSIONS], trees[SEATS:], strict=True)
    )
    return Snapshot(
        position,
        closed,
        GameLeaves(treasury, tuple(trees[ACCOUNTS]), sessions),
        tuple(trees[MEMBERS]),
        tuple(trees[BEACON]),
    )


class ServedState:
    """Serves one snapshot as chunks of leaves with Merkle paths, building trees on demand."""

    def __init__(self, block: bytes, finality_proof: bytes, state: bytes) -> None:
        """Prepare a snapshot for serving.

        Args:
            block: The hash of the block whose state this is.
            finality_proof: The encoded finality proof of that block, or empty if it is a seal.
            state: The encoded snapshot.
        """
        self.hash = block
        self.finality_proof = finality_proof
        self._state = state
        self._trees: list[tuple[bytes, ...]] = []
        self._merkle_trees: dict[int, MerkleTree] = {}
        self._roots: tuple[Digest, ...] = ()

    def chunk(self, request: GetState) -> StateChunk | None:
        """Return the part of the state that starts at the requested leaf; None if out of range."""
        if not self._trees:
            self._trees = snapshot_to_trees(decode_as(self._state, Snapshot))
            others = (self._tree(number).root() for number in range(MEMBERS, SEATS))
            self._roots = (chain_digest(self._trees[CHAIN][0]), *others)
        if request.tree >= len(self._trees):
            return None
        content = self._trees[request.tree]
        if request.first > len(content) or (content and request.first == len(content)):
            return None
        leaves: list[bytes] = []
        paths: list[tuple[bytes, ...]] = []
        size = 0
        for index in range(request.first, min(len(content), request.first + LEAVES_PER_CHUNK_MAX)):
            path = () if request.tree == CHAIN else self._tree(request.tree).proof(index)
            size += len(content[index]) + 34 * len(path) + 8
            if leaves and size > CHUNK_BYTES:
                break
            leaves.append(content[index])
            paths.append(path)
        chain, members, accounts, sessions, beacon = self._roots
        return StateChunk(
            self.hash,
            (chain, members, accounts, sessions, beacon),
            request.tree,
            len(content),
            request.first,
            tuple(leaves),
            tuple(paths),
        )

    def _tree(self, number: int) -> MerkleTree:
        if number not in self._merkle_trees:
            self._merkle_trees[number] = MerkleTree(self._trees[number])
        return self._merkle_trees[number]


class StateServer:
    """Serves epoch change proofs and the newest snapshots to peers that are far behind."""

    def __init__(self, recovered: Recovered = NOTHING_RECOVERED) -> None:
        """Load the epoch change proofs and the newest snapshot from the journal."""
        self._epoch_changes = {seal.epoch: seal.step for seal in recovered.seals}
        self._served: dict[bytes, ServedState] = {}
        # A snapshot that has no finality proof yet, and the headers from its block onward.
        self._unproven: tuple[bytes, list[bytes]] | None = None
        if (snapshot := recovered.snapshot) is None:
            return
        if any(seal.hash == snapshot.hash for seal in recovered.seals):
            self._publish(ServedState(snapshot.hash, b"", snapshot.state))
            return
        headers = {block.hash: block.header for block in recovered.blocks}
        self._unproven = (snapshot.state, [])
        for final in sorted(recovered.finals, key=lambda record: record.height):
            if final.height >= snapshot.height:
                self.on_committed(headers[final.hash], final.certificate)

    @property
    def needs_finalization(self) -> bool:
        """True if a snapshot cannot be served until a finalization for it arrives."""
        return self._unproven is not None

    def on_sealed(self, epoch: int, epoch_change: bytes, block: bytes, state: bytes) -> None:
        """Store the proof that `epoch` ended, and serve the state after its last block."""
        self._epoch_changes[epoch] = epoch_change
        self._unproven = None
        self._publish(ServedState(block, b"", state))

    def add_snapshot(self, state: bytes) -> None:
        """Register the snapshot of the block that is passed to `on_committed` next.

        It is served as soon as a finalization proves that block final.
        """
        self._unproven = (state, [])

    def on_committed(self, header: bytes, certificate: bytes) -> None:
        """Record a final block, and start serving the waiting snapshot if it is now proven.

        `certificate` is empty if the block was finalized through a descendant.
        """
        if self._unproven is None:
            return
        state, headers = self._unproven
        headers.append(header)
        if certificate:
            self._unproven = None
            first, *path = headers
            finality_proof = encode(FinalHeader(first, tuple(path), certificate))
            self._publish(ServedState(block_hash(first), finality_proof, state))

    def _publish(self, served: ServedState) -> None:
        self._served.pop(served.hash, None)
        self._served[served.hash] = served
        while len(self._served) > SNAPSHOTS_SERVED:
            del self._served[next(iter(self._served))]

    def anchor(self, request: GetAnchor, epoch: int) -> Anchor | None:
        """Return the epoch change proofs from the requested epoch on, and the newest snapshot.

        If the proofs do not fit into one response, the anchor contains the first ones and no
        snapshot. Return None if this node cannot serve the request.
        """
        epoch_changes: list[bytes] = []
        size = 0
        for number in range(request.epoch, epoch):
            epoch_change = self._epoch_changes.get(number)
            if epoch_change is None:
                return None  # this node has no proof for that epoch
            size += len(epoch_change)
            if epoch_changes and (
                size > EPOCH_CHANGES_BYTES_MAX or len(epoch_changes) == STEPS_PER_ANCHOR_MAX
            ):
                return Anchor(request.epoch, tuple(epoch_changes), _NO_BLOCK, b"")
            epoch_changes.append(epoch_change)
        newest = next(reversed(self._served.values()), None)
        if newest is None or request.epoch > epoch:
            return None
        return Anchor(request.epoch, tuple(epoch_changes), newest.hash, newest.finality_proof)

    def chunk(self, request: GetState) -> StateChunk | None:
        """Return the requested part of a snapshot, or None if this node does not serve it."""
        served = self._served.get(request.hash)
        return None if served is None else served.chunk(request)


@dataclass(frozen=True, slots=True)
class _Target:
    """The final block whose state is being downloaded."""

    hash: bytes
    header: Header
    proof: FinalHeader


class StateSync:
    """One attempt to download the state of a final block far ahead of this node's chain."""

    def __init__(
        self, context: ChainContext, trusted: TrustedEpoch, peers: Mapping[int, None], now_ms: int
    ) -> None:
        """Start state sync from `trusted`, this node's newest final block and validator set.

        `peers` contains the peers to ask. The caller may add to it later.
        """
        self._chain_context = context
        self._trusted = trusted
        self.base = trusted.height
        """The height of this node's final block, which does not change during the download."""
        self._peers = peers
        self._peer = _NO_PEER
        self._requested_ms: int | None = None
        self._progress_ms = now_ms
        self._failed_attempts = 0
        self._seals: list[SealLogged] = []
        self._seal: FinalHeader | None = None  # from the last verified epoch change
        self._anchors: list[Anchor] = []  # the verified epoch changes, one per anchor
        self._parts = 0
        self._new_records: list[LogRecord] = []
        self._target: _Target | None = None
        self._roots: tuple[bytes, ...] = ()
        self._trees: list[list[bytes]] = []
        self._pending_trees: deque[int] = deque()
        self._now_ms = now_ms
        self.block: Block | None = None
        """The target block. It is set once the whole state has been downloaded."""

    @property
    def is_syncing(self) -> bool:
        """True once a target block is proven final. Block execution is paused from then on."""
        return self._target is not None

    @property
    def height(self) -> int:
        """The height of the target block, or 0 if there is none yet."""
        return 0 if self._target is None else self._target.header.height

    @property
    def leaf_count(self) -> int:
        """The number of state leaves downloaded so far."""
        return sum(map(len, self._trees))

    def resume(self, fetched: Sequence[FetchedLogged]) -> bool:
        """Verify and apply the responses that were stored before a restart.

        Return True if they are valid and identify a target. Otherwise the caller must discard this
        object.
        """
        for record in sorted(fetched, key=lambda record: record.part):
            parts = self._parts
            try:
                message = parse_frame(record.message)[1]
            except DecodeError:  # written by another version of BitCraps
                return False
            match message:
                case Anchor():
                    is_accepted = not self._apply_anchor(message)
                case StateChunk():
                    is_accepted = not self.on_chunk(_NO_PEER, message) and self._parts > parts
                case _:
                    is_accepted = False
            if not is_accepted:
                return False
        self._new_records.clear()
        return self.is_syncing

    def pop_records(self) -> list[LogRecord]:
        """Return and clear the journal records for the responses verified since the last call."""
        records, self._new_records = self._new_records, []
        return records

    def _log_response(self, message: bytes) -> None:
        self._new_records.append(FetchedLogged(part=self._parts, message=message))
        self._parts += 1

    def has_timed_out(self, now_ms: int) -> bool:
        """Return True if the peers have been asked but none has helped within the timeout."""
        return self._peer != _NO_PEER and now_ms - self._progress_ms >= SYNC_TIMEOUT_MS

    @property
    def deadline_ms(self) -> int:
        """Monotonic time at which `next_request` must be called."""
        return 0 if self._requested_ms is None else self._requested_ms + RESPONSE_TIMEOUT_MS

    def next_request(self, now_ms: int) -> tuple[int, bytes] | None:
        """Return the peer and frame of the request to send now, or None if none is due."""
        self._now_ms = now_ms
        if not self._peers or now_ms < self.deadline_ms:
            return None
        if self._peer == _NO_PEER:
            self._progress_ms = now_ms
        if self._requested_ms is not None or self._peer not in self._peers:
            self._switch_peer()
        self._requested_ms = now_ms
        return self._peer, self._request()

    def _request(self) -> bytes:
        if self._target is None:
            return frame(FrameType.GET_ANCHOR, GetAnchor(self._trusted.epoch))
        if not self._pending_trees:
            return frame(FrameType.GET_BLOCKS, GetBlocks(self._target.hash, 1, 0))
        tree = self._pending_trees[0]
        return frame(FrameType.GET_STATE, GetState(self._target.hash, tree, len(self._trees[tree])))

    def _switch_peer(self) -> None:
        """Switch to the next peer, and drop the target after two fruitless passes over all peers.

        By then the snapshot is probably no longer served.
        """
        peers = list(self._peers)
        index = peers.index(self._peer) + 1 if self._peer in peers else 0
        self._peer = peers[index % len(peers)]
        self._failed_attempts += 1
        if self._failed_attempts > 2 * len(peers) and self._target is not None:
            self._failed_attempts = 0
            self._target = None
            self._new_records = [FetchEnded()]

    def _record_progress(self) -> None:
        self._progress_ms = self._now_ms
        self._failed_attempts = 0
        self._requested_ms = None

    # Response handlers. Each returns an error message or "". Unexpected responses are ignored.

    def on_anchor(self, sender: int, anchor: Anchor, height: int) -> str:
        """Verify a peer's offer of a snapshot, and make the snapshot's block the download target.

        `height` is that of this node's final block. The anchor's block is used only if it is far
        above that.
        """
        if self._target is not None or sender != self._peer:
            return ""
        if anchor.epoch != self._trusted.epoch:
            return ""
        self.base = height
        fault = self._apply_anchor(anchor)
        if not fault and (anchor.steps or self.is_syncing):
            self._record_progress()
        else:
            self._switch_peer()
            self._requested_ms = None if fault else self._requested_ms
        return fault

    def _apply_anchor(self, anchor: Anchor) -> str:
        try:
            for data in anchor.steps[self._trusted.epoch - anchor.epoch :]:
                change = decode_as(data, EpochChange)
                verified = verify_epoch_change(self._trusted, change, self._chain_context.verify)
                if isinstance(verified, str):
                    return f"anchor has an invalid epoch change proof: {verified}"
                epoch = self._trusted.epoch
                self._trusted, self._seal = verified
                self._seals.append(
                    SealLogged(
                        epoch=epoch,
                        height=self._trusted.height,
                        hash=self._trusted.hash,
                        certificate=self._seal.certificate,
                        step=data,
                    )
                )
                self._anchors.append(Anchor(epoch, (data,), _NO_BLOCK, b""))
            if anchor.hash == _NO_BLOCK:
                return ""
            proof = decode_as(anchor.final, FinalHeader) if anchor.final else None
        except DecodeError as error:
            return f"malformed anchor: {error}"
        return self._set_target(anchor.hash, proof, anchor.final)

    def _set_target(
        self, anchor_hash: bytes, proof: FinalHeader | None, encoded_proof: bytes
    ) -> str:
        if proof is not None:
            header = check_final(self._trusted, proof, self._chain_context.verify)
            if isinstance(header, str):
                return f"anchor has an invalid finality proof: {header}"
        elif self._seal is not None:
            header, proof = decode_as(self._seal.header, Header), self._seal
        else:
            return ""  # the anchor is the seal from which this node's epoch started
        if anchor_hash != block_hash(proof.header):
            return "anchor hash does not match its finality proof"
        if header.height >= self.base + SYNC_LAG_BLOCKS // 2:
            self._target = _Target(anchor_hash, header, proof)
            self._roots = ()
            self._trees = [[] for _ in range(SEATS)]
            self._pending_trees = deque(range(SEATS))
            self._parts = 0
            for anchor in (
                *self._anchors,
                Anchor(self._trusted.epoch, (), anchor_hash, encoded_proof),
            ):
                self._log_response(frame(FrameType.ANCHOR, anchor))
        return ""

    def on_chunk(self, sender: int, chunk: StateChunk) -> str:
        """Verify a downloaded chunk against the target block's state root, and store its leaves."""
        target = self._target
        if target is None or chunk.hash != target.hash or not self._pending_trees:
            return ""
        tree = self._pending_trees[0]
        if (chunk.tree, chunk.first) != (tree, len(self._trees[tree])):
            return ""
        fault = self._validate_chunk(chunk, target.header)
        if fault:
            if sender == self._peer:
                self._switch_peer()
                self._requested_ms = None
            return fault
        self._trees[tree] += chunk.leaves
        if len(self._trees[tree]) == chunk.count:
            self._pending_trees.popleft()
            if tree == SESSIONS:
                self._add_seats()
        self._log_response(frame(FrameType.STATE_CHUNK, chunk))
        self._record_progress()
        return ""

    def _validate_chunk(self, chunk: StateChunk, header: Header) -> str:
        if StateRoots(*chunk.roots).root() != header.state_root:
            return f"chunk does not match the state root of block {header.height}"
        self._roots = chunk.roots
        if chunk.tree == CHAIN:
            is_leaf = len(chunk.leaves) == chunk.count == 1 and not chunk.first
            if not is_leaf or chain_digest(chunk.leaves[0]) != chunk.roots[CHAIN]:
                return "chunk has an invalid chain leaf"
            return ""
        root = chunk.roots[chunk.tree] if chunk.tree < SEATS else self._seats_root(chunk.tree)
        if not chunk.leaves:
            return "" if root == EMPTY_ROOT and not chunk.count else "chunk has no leaves"
        if len(chunk.leaves) != len(chunk.paths):
            return f"chunk has {len(chunk.leaves)} leaves but {len(chunk.paths)} paths"
        for index, (leaf, path) in enumerate(zip(chunk.leaves, chunk.paths, strict=True)):
            if not verify_proof(root, chunk.count, chunk.first + index, leaf, path):
                return f"leaf {chunk.first + index} of the chunk is not in tree {chunk.tree}"
        return ""

    def _seats_root(self, tree: int) -> bytes:
        return seats_root_of(self._trees[SESSIONS][tree - SEATS])

    def _add_seats(self) -> None:
        """Queue the seats tree of every open session for download. Free slots have no seats."""
        for slot, leaf in enumerate(self._trees[SESSIONS]):
            self._trees.append([])
            if leaf:
                self._pending_trees.append(SEATS + slot)

    def on_blocks(self, sender: int, response: Blocks) -> str:
        """Verify and keep the target block, which is the last item to be downloaded."""
        target = self._target
        if (
            target is None
            or self._pending_trees
            or response.hash != target.hash
            or not response.blocks
        ):
            return ""
        try:
            block = parse_block(*response.blocks[0])
        except DecodeError as error:
            return f"malformed block: {error}"
        if block.hash != target.hash:
            return "block does not match the requested hash"
        if sender == self._peer:
            self._record_progress()
        self.block = block
        return ""

    def records(self) -> tuple[LogRecord, ...]:
        """Return the journal records that make the downloaded state the new starting point.

        Call this only after `block` is set. The validators certified the state root, so the state
        is valid. It is decoded once here to confirm that this node can load it.
        """
        target, block = self._target, self.block
        assert target is not None, "records() requires a target"
        assert block is not None, "records() requires the target block"
        state = encode(trees_to_snapshot(self._trees))
        rebuilt = decode_snapshot(state, self._chain_context)
        assert rebuilt.root == target.header.state_root, (
            "the verified leaves must yield the target's state root"
        )
        return (
            FetchEnded(),
            *self._seals,
            block.to_record(),
            FinalLogged(
                height=target.header.height,
                view=target.header.view,
                hash=target.hash,
                certificate=b"" if target.proof.path else target.proof.certificate,
            ),
            SnapshotLogged(height=target.header.height, hash=target.hash, state=state),
        )


class StateTransfer:
    """Serves snapshots to lagging peers, and runs state sync when this node is far behind.

    While it downloads a state that is proven final, the node executes no blocks and casts no votes.
    """

    def __init__(self, context: ChainContext, recovered: Recovered) -> None:
        """Load the snapshots to serve and any interrupted download from the journal."""
        self._chain_context = context
        self._fetched = recovered.fetched
        self.server = StateServer(recovered)
        self.sync: StateSync | None = None
        self.peers: dict[int, None] = {}
        """Every peer to which this node has had a link, as an ordered set."""
        self.is_complete = False
        """True once the downloaded state is in the journal. The replica must then be recreated."""
        self._not_before_ms = 0  # earliest time for another state sync attempt

    @property
    def is_syncing(self) -> bool:
        """True while the node downloads the state of a block that is proven final."""
        return self.sync is not None and self.sync.is_syncing

    @property
    def deadline_ms(self) -> int | None:
        """Monotonic time at which `advance` must be called, or None."""
        if self.sync is None or self.is_complete or not self.peers:
            return None
        return self.sync.deadline_ms

    def resume(self, trusted: TrustedEpoch, now: Now) -> list[ReplicaEffect]:
        """Resume a download that a restart interrupted, if its target is still far ahead."""
        fetched, self._fetched = self._fetched, ()
        if not fetched:
            return []
        sync = StateSync(self._chain_context, trusted, self.peers, now.mono_ms)
        if not sync.resume(fetched):
            return [Persist((FetchEnded(),))]
        self.sync = sync
        return []

    def should_start(self, peer_height: int, height: int, now: Now) -> bool:
        """Return True if a peer's claimed height is far enough above `height` to start a sync."""
        is_far = peer_height >= height + SYNC_LAG_BLOCKS
        return is_far and self.sync is None and now.mono_ms >= self._not_before_ms

    def begin(self, trusted: TrustedEpoch, now: Now) -> None:
        """Start state sync from this node's newest final block, described by `trusted`."""
        self.sync = StateSync(self._chain_context, trusted, self.peers, now.mono_ms)

    def advance(self, height: int, now: Now) -> list[ReplicaEffect]:
        """Send the next request, or end state sync because it has completed or timed out.

        `height` is that of this node's final block.
        """
        sync = self.sync
        if sync is None:
            return []
        records, effects = sync.pop_records(), list[ReplicaEffect]()
        if sync.block is not None:
            assert height == sync.base, "a block was finalized during state sync"
            records += sync.records()
            effects.append(StateSyncCompleted(sync.block.header.height))
            self.is_complete = True
        elif sync.has_timed_out(now.mono_ms):
            self.sync, self._not_before_ms = None, now.mono_ms + SYNC_TIMEOUT_MS
            records.append(FetchEnded())
        elif (request := sync.next_request(now.mono_ms)) is not None:
            effects.append(Send(PeerId(request[0]), request[1]))
        return [Persist(tuple(records)), *effects] if records else effects

    def on_response(
        self, sender: int, message: Anchor | StateChunk | Blocks, height: int
    ) -> str | None:
        """Process a peer's state sync response. Return an error message, or None."""
        if self.sync is None:
            return None
        match message:
            case Anchor():
                return self.sync.on_anchor(sender, message, height) or None
            case StateChunk():
                return self.sync.on_chunk(sender, message) or None
            case Blocks():
                return self.sync.on_blocks(sender, message) or None

    def serve(self, peer: PeerId, request: GetAnchor | GetState, epoch: int) -> list[Send[PeerId]]:
        """Return the response to a state sync request, if this node can serve it.

        `epoch` is this node's current epoch.
        """
        match request:
            case GetAnchor():
                if (anchor := self.server.anchor(request, epoch)) is not None:
                    return [Send(peer, frame(FrameType.ANCHOR, anchor))]
            case GetState():
                if (chunk := self.server.chunk(request)) is not None:
                    return [Send(peer, frame(FrameType.STATE_CHUNK, chunk))]
        return []
