"""State sync: download a verified snapshot instead of executing every block (PROTOCOL 10).

A snapshot is the state after one final block. It is verified by a chain of proofs: each epoch's
validators certify the next validator set, a quorum has finalized the snapshot's block, and that
block's header commits to every leaf of the state. One honest peer is therefore enough, and chunks
from any peers can be combined. The node executes and displays nothing from the snapshot until all
of it is verified. Verified responses are stored, so a restarted node resumes the download.

The validators can certify any state, so it must also pass the checks of `state_check.py`. If it
fails one, the node halts. The stored responses then stay as proof, and halt it again at each start.

The download runs in rounds. In a round, each linked peer gets one turn, in which it serves the rest
of the current snapshot or else offers a different snapshot. A turn has a fixed length, so a faulty
or slow peer wastes at most one turn per round. Consensus is paused only for a snapshot that is
proven to be far ahead, and runs again between rounds.
"""

from collections import deque
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import cached_property

import msgspec
from msgspec.structs import replace

from consensus.crypto.merkle import EMPTY_ROOT, MerkleTree, verify_proof
from consensus.encoding import DecodeError, decode_as, encode
from consensus.light_client import FinalHeader, TrustedEpoch, check_final
from consensus.protocol.effects import (
    NOTHING_RECOVERED,
    FetchedLogged,
    FetchEnded,
    FinalLogged,
    Halt,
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
    BlockFlag,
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
from consensus.protocol.timing import TIMER_MS_MAX
from consensus.simplex.chain import Block, parse_block
from node.game.params import PLAYERS_MAX
from node.game.session import seats_root_of
from node.game.snapshot import GameLeaves
from node.replica.effects import PeerId, ReplicaEffect, StateSyncCompleted
from node.replica.epoch_change import EpochChange, verify_epoch_change
from node.replica.loss_limit import LossLimit
from node.replica.state import (
    ChainContext,
    ChainState,
    Snapshot,
    StateRoots,
    chain_digest,
    decode_chain_leaf,
    decode_snapshot,
    encode_snapshot,
)
from node.replica.state_check import check_certified, check_descent

SYNC_LAG_BLOCKS = 2_000
"""Number of blocks by which a node must be behind to start state sync. This is two snapshot
intervals, or about half a minute of block execution. While large blocks make that interval
shorter, the lag shrinks with it.
"""
CHUNK_BYTES = 64 << 10
"""Maximum size of the leaves and Merkle paths in a chunk. A larger leaf gets its own chunk."""
TREE_LEAVES_MAX = PLAYERS_MAX + 1
"""The most leaves in one tree of a valid state. The members tree ends with the epoch leaf."""
TREE_BYTES_MAX = 80 << 20
"""The most bytes in one tree's leaves. A full session has 6,144 seats with 256 bets of 47 bytes."""
EPOCH_CHANGES_BYTES_MAX = 256 << 10
SNAPSHOTS_SERVED = 2
"""Number of recent snapshots served, so that a peer can finish downloading the older one after a
new one is taken.
"""
FIRST_TURN_MS = 5_000
"""Time that each peer gets to serve a snapshot in the first round of a download.

In a round, the node asks each peer in turn. The time doubles with each round up to `TIMER_MS_MAX`,
to allow for slow links. `FIRST_TURN_MS` is also the shortest pause between two rounds.
"""
BREAK_DIVISOR = 4
"""Sets the minimum pause between two rounds of asking each peer for a snapshot.

The pause lasts at least the round's duration divided by this number. Ordinary block sync runs
during the pauses, and thus gets at least a fifth of the time, however many peers are slow.
"""

CHAIN, MEMBERS, ACCOUNTS, SESSIONS, BEACON, SEATS = range(6)
_NO_BLOCK, _NO_PEER = bytes(32), -1
_NOT_SERVED = Anchor(0, (), _NO_BLOCK, b"")
"""The empty reply that a node sends when it cannot serve the requested part of a snapshot."""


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
        """Prepare a state snapshot so that lagging peers can download it.

        Args:
            block: The hash of the block whose state this is.
            finality_proof: The encoded finality proof of that block, or empty if the block ended an
                epoch, because the proof of the epoch change then covers it.
            state: The encoded snapshot.
        """
        self.hash = block
        self.finality_proof = finality_proof
        self._state = state
        self._merkle_trees: dict[int, MerkleTree] = {}

    @cached_property
    def _trees(self) -> list[tuple[bytes, ...]]:
        return snapshot_to_trees(decode_as(self._state, Snapshot, is_trusted=True))

    def chunk(self, request: GetState) -> StateChunk | None:
        """Return the part of the state that starts at the requested leaf; None if out of range."""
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
        members, accounts, sessions, beacon = (self._tree(n).root() for n in range(MEMBERS, SEATS))
        roots = chain_digest(self._trees[CHAIN][0]), members, accounts, sessions, beacon
        return StateChunk(
            self.hash, roots, request.tree, len(content), request.first, tuple(leaves), tuple(paths)
        )

    def _tree(self, number: int) -> MerkleTree:
        if number not in self._merkle_trees:
            self._merkle_trees[number] = MerkleTree(self._trees[number])
        return self._merkle_trees[number]


class StateServer:
    """Serves epoch change proofs and the newest snapshots to peers that are far behind."""

    def __init__(self, recovered: Recovered = NOTHING_RECOVERED) -> None:
        """Load the epoch change proofs and the newest snapshot from the journal."""
        self.epoch_changes = {seal.epoch: seal.step for seal in recovered.seals}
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

    def on_sealed(self, epoch: int, epoch_change: bytes, block: bytes, state: bytes) -> None:
        """Store the proof that `epoch` ended, and serve the state after its last block."""
        self.epoch_changes[epoch] = epoch_change
        self._unproven = None
        self._publish(ServedState(block, b"", state))

    def add_snapshot(self, state: bytes) -> None:
        """Register the snapshot of the block that is passed to `on_committed` next.

        It is served as soon as a finalization proves that block final.
        """
        self._unproven = (state, [])

    def on_committed(self, header: bytes, certificate: bytes) -> None:
        """Record a final block, and start serving a new snapshot once its block is proven final.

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

    def anchor(self, request: GetAnchor, epoch: int) -> Anchor:
        """Answer a state sync request with epoch change proofs and the newest snapshot's block.

        The proofs start at the requested epoch. If they do not fit into one response, it contains
        the first ones and names no snapshot. A node that has nothing to offer returns an empty
        response, so that the requester need not wait for a timeout.
        """
        epoch_changes: list[bytes] = []
        size = 0
        for number in range(request.epoch, epoch):
            epoch_change = self.epoch_changes.get(number)
            if epoch_change is None or len(epoch_changes) == STEPS_PER_ANCHOR_MAX:
                break
            size += len(epoch_change)
            if epoch_changes and size > EPOCH_CHANGES_BYTES_MAX:
                break
            epoch_changes.append(epoch_change)
        newest = next(reversed(self._served.values()), None)
        if newest is None or request.epoch + len(epoch_changes) != epoch:
            return Anchor(request.epoch, tuple(epoch_changes), _NO_BLOCK, b"")
        return Anchor(request.epoch, tuple(epoch_changes), newest.hash, newest.finality_proof)

    def chunk(self, request: GetState) -> StateChunk | None:
        """Return the requested part of a snapshot, or None if this node does not serve it."""
        served = self._served.get(request.hash)
        return None if served is None else served.chunk(request)


class _Target(msgspec.Struct, frozen=True):
    """The final block whose state is being downloaded.

    `epoch` is the block's own. If the block is a seal, `next_keys` are the validators after it.
    """

    hash: bytes
    header: Header
    proof: FinalHeader
    epoch: TrustedEpoch
    next_keys: tuple[bytes, ...] | None = None


class StateSync:
    """One attempt to download the state of a final block far ahead of this node's chain."""

    def __init__(
        self, context: ChainContext, trusted: TrustedEpoch, linked: Collection[int]
    ) -> None:
        """Start state sync from `trusted`, this node's newest final block and validator set.

        `linked` contains the peers that have a link. The caller keeps it up to date.
        """
        self._chain_context = context
        self._trusted = trusted
        self.base = trusted.height
        """The height of this node's final block. The caller keeps it up to date."""
        self.lag_blocks = SYNC_LAG_BLOCKS
        """A snapshot is worth its download if it is half this many blocks above `base`."""
        self._linked = linked
        self._peer = _NO_PEER  # the peer whose turn it is
        self._is_downloading = False  # that peer is asked for the target, not for an anchor
        self._is_waiting = False  # that peer owes a response
        self._source = _NO_PEER  # the peer that had the latest turn
        self._asked: dict[int, None] = {}  # the peers that have had their turn in this round
        self._turn_ms = FIRST_TURN_MS
        self._round_start_ms = 0
        self.deadline_ms: int | None = None
        """Monotonic time at which the current peer's turn to serve a snapshot ends.

        During the pause after all peers have had a turn, it is the end of that pause. It is None if
        neither is in progress.
        """
        self.is_syncing = False
        """True while consensus is paused for a snapshot download.

        That lasts from the start of the download until every connected peer has had its turn to
        serve the snapshot.
        """
        self.has_given_up = False
        """True once state sync is abandoned because no peer offered a snapshot far ahead."""
        self._seals: list[SealLogged] = []
        self._seal: _Target | None = None  # from the last verified epoch change
        self._parts = 0
        self._new_records: list[LogRecord] = []
        self._target: _Target | None = None
        self._trees: list[list[bytes]] = []
        self._pending_trees: deque[int] = deque()
        self._seats_roots: dict[int, bytes] = {}  # by tree number
        self._oversized_tree: int | None = None
        self.block: Block | None = None
        """The block to which the downloaded state belongs. None until the download is complete."""

    @property
    def height(self) -> int:
        """The height of the block whose state is being downloaded, or 0 if none is chosen yet."""
        return 0 if self._target is None else self._target.header.height

    @property
    def leaf_count(self) -> int:
        """The number of state leaves downloaded so far."""
        return sum(map(len, self._trees))

    def resume(self, fetched: Sequence[FetchedLogged]) -> bool:
        """Verify and apply the responses that were stored before a restart.

        Return True if they are valid and identify the snapshot to download. Otherwise the caller
        must discard this object.
        """
        if any(record.message.startswith(bytes((FrameType.BLOCKS,))) for record in fetched):
            # These prove a false state, however far this node's own chain has come meanwhile.
            self.lag_blocks, self._trusted = 0, replace(self._trusted, height=0)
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
                    is_accepted = not self._on_chunk(message) and self._parts > parts
                case Blocks():
                    is_accepted = not self._on_blocks(message) and self.block is not None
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

    def next_request(self, now_ms: int) -> tuple[int, bytes] | None:
        """Return the peer and frame of the request to send now, or None if none is due.

        Call this after each response, after each change of a link, and at `deadline_ms`.
        """
        is_due = self.deadline_ms is not None and now_ms >= self.deadline_ms
        if self._peer == _NO_PEER:
            if is_due:
                self._end_break()
        elif is_due or self._peer not in self._linked:
            self._end_turn()
        if self._peer == _NO_PEER and not self.has_given_up:
            self._start_turn_or_break(now_ms)
        if self._peer == _NO_PEER or self._is_waiting:
            return None
        self._is_waiting = True
        return self._peer, self._request()

    def on_peer_up(self, peer: int) -> None:
        """Handle a new link to `peer`: resend any unanswered request sent over its old link."""
        if peer == self._peer:
            self._is_waiting = False

    def _request(self) -> bytes:
        if self._target is None or not self._is_downloading:
            return frame(FrameType.GET_ANCHOR, GetAnchor(self._trusted.epoch))
        if not self._pending_trees:
            return frame(FrameType.GET_BLOCKS, GetBlocks(self._target.hash, 1, 0))
        tree = self._pending_trees[0]
        return frame(FrameType.GET_STATE, GetState(self._target.hash, tree, len(self._trees[tree])))

    def _start_turn_or_break(self, now_ms: int) -> None:
        """Choose the next peer to download the state from, or pause if all have been tried.

        Each peer is tried once between two pauses. A peer that connects during a pause is tried at
        once, unless it has been tried since the previous pause.
        """
        peer = next((peer for peer in self._linked if peer not in self._asked), None)
        if peer is not None:
            if not self._asked:
                self._round_start_ms = now_ms
            self._asked[peer] = None
            self._peer = self._source = peer
            self.deadline_ms = now_ms + self._turn_ms
            # A peer that lacks leaves says so, but one that lacks only the block stays silent.
            self._is_downloading = bool(self._pending_trees) and self._is_far_ahead(self.height)
            self.is_syncing |= self._is_downloading
        elif self._asked and self.deadline_ms is None:
            self.is_syncing = False
            round_ms = now_ms - self._round_start_ms
            self.deadline_ms = now_ms + max(FIRST_TURN_MS, round_ms // BREAK_DIVISOR)

    def _end_turn(self) -> None:
        self._peer, self.deadline_ms = _NO_PEER, None
        self._is_downloading = self._is_waiting = False

    def _end_break(self) -> None:
        """End the pause between two rounds of asking each peer for a snapshot.

        The next round gives each peer twice as long, up to `TIMER_MS_MAX`. The download is
        abandoned if the last round already allowed that maximum, and found no snapshot far ahead of
        this node.
        """
        self.has_given_up = self._turn_ms == TIMER_MS_MAX and not self._is_far_ahead(self.height)
        self._asked, self.deadline_ms = {}, None
        self._turn_ms = min(2 * self._turn_ms, TIMER_MS_MAX)

    def _is_far_ahead(self, height: int) -> bool:
        return height >= self.base + self.lag_blocks // 2

    def on_response(self, sender: int, message: Anchor | StateChunk | Blocks) -> str:
        """Process a state sync response; return an error message or "". Ignore an unexpected one.

        If the current peer sends an invalid response, this node asks the next peer.

        State chunks are accepted only from the peer that was asked last. Otherwise another peer
        could send just the first leaf of each requested chunk. The full chunk would then be
        ignored, because it would no longer start at the first missing leaf. Chunks are accepted
        even while this node pauses before asking its peers again, because on a slow link they may
        arrive late.
        """
        if self.block is not None:
            return ""
        match message:
            case Anchor():
                fault = self._on_anchor(sender, message)
            case StateChunk():
                fault = self._on_chunk(message) if sender == self._source else ""
            case _:
                fault = self._on_blocks(message)
        if fault and sender == self._peer:
            self._end_turn()
        return fault

    def _on_anchor(self, sender: int, anchor: Anchor) -> str:
        """Verify a peer's offer of a snapshot, and make the snapshot's block the download target.

        The snapshot is downloaded only if its block is far above `base`, the height of this node's
        own chain. Otherwise that peer's turn ends; peers are asked one at a time.

        Return the reason why the offer is invalid, or "".
        """
        if sender != self._peer:
            return ""
        if self._is_downloading and anchor == _NOT_SERVED:
            self._is_downloading = self._is_waiting = False
            return ""
        is_expected = not self._is_downloading and anchor.epoch == self._trusted.epoch
        if not is_expected:
            return ""
        fault = self._apply_anchor(anchor)
        needs_more_steps = bool(anchor.steps) and anchor.hash == _NO_BLOCK
        self._is_waiting = False
        if not needs_more_steps and not self._is_downloading:
            self._end_turn()
        return fault

    def _apply_anchor(self, anchor: Anchor) -> str:
        try:
            for data in anchor.steps[self._trusted.epoch - anchor.epoch :]:
                change = decode_as(data, EpochChange)
                verified = verify_epoch_change(self._trusted, change, self._chain_context.verify)
                if isinstance(verified, str):
                    return f"anchor has an invalid epoch change proof: {verified}"
                ended, (self._trusted, seal) = self._trusted, verified
                header = decode_as(seal.header, Header)
                self._seal = _Target(self._trusted.hash, header, seal, ended, change.validator_keys)
                self._seals.append(
                    SealLogged(
                        epoch=ended.epoch,
                        height=self._trusted.height,
                        hash=self._trusted.hash,
                        certificate=seal.certificate,
                        step=data,
                    )
                )
            if anchor.hash == _NO_BLOCK:
                return ""
            proof = decode_as(anchor.final, FinalHeader) if anchor.final else None
            if proof is not None and self._is_outdated(decode_as(proof.header, Header)):
                return ""
        except DecodeError as error:
            return f"malformed anchor: {error}"
        return self._set_target(anchor.hash, proof, anchor.final)

    def _is_outdated(self, header: Header) -> bool:
        """Return True if a peer's snapshot is no newer than the latest block this node trusts.

        `header` is that of the snapshot's block. Verification works only forward from the trusted
        block, so such a snapshot cannot be verified. Offering it is no offence: its sender may
        simply be behind, or this node may be syncing only because another peer lied about its
        height.
        """
        return header.height <= self._trusted.height

    def _set_target(
        self, anchor_hash: bytes, proof: FinalHeader | None, encoded_proof: bytes
    ) -> str:
        if proof is not None:
            header = check_final(self._trusted, proof, self._chain_context.verify)
            if isinstance(header, str):
                return f"anchor has an invalid finality proof: {header}"
            if header.flags == BlockFlag.SEAL:
                return "anchor offers a seal without its epoch change proof"
            target = _Target(block_hash(proof.header), header, proof, self._trusted)
        elif self._seal is not None:
            target = self._seal
        else:
            return ""  # the anchor is the seal from which this node's epoch started
        if anchor_hash != target.hash:
            return "anchor hash does not match its finality proof"
        if not self._is_far_ahead(target.header.height):
            return ""
        self.is_syncing = self._is_downloading = True
        if self._target is not None:
            if self._target.hash == anchor_hash:
                return ""
            # Even an older snapshot replaces the target, which may be served by no honest peer.
            self._new_records = [FetchEnded()]
        self._target = target
        self._trees, self._seats_roots = [[] for _ in range(SEATS)], {}
        self._pending_trees, self._oversized_tree = deque(range(SEATS)), None
        self._parts = 0
        changes = (Anchor(seal.epoch, (seal.step,), _NO_BLOCK, b"") for seal in self._seals)
        for anchor in (*changes, Anchor(self._trusted.epoch, (), anchor_hash, encoded_proof)):
            self._log_response(frame(FrameType.ANCHOR, anchor))
        return ""

    def _on_chunk(self, chunk: StateChunk) -> str:
        """Verify a downloaded chunk against the target block's state root, and store its leaves."""
        target = self._target
        if target is None or chunk.hash != target.hash or not self._pending_trees:
            return ""
        tree = self._pending_trees[0]
        if (chunk.tree, chunk.first) != (tree, len(self._trees[tree])):
            return ""
        if fault := self._validate_chunk(chunk, target.header):
            return fault
        self._trees[tree] += chunk.leaves
        if chunk.count > TREE_LEAVES_MAX or sum(map(len, self._trees[tree])) > TREE_BYTES_MAX:
            self._oversized_tree = tree  # The root proves that, so the rest is not needed.
            self._pending_trees.clear()
        elif len(self._trees[tree]) == chunk.count:
            self._pending_trees.popleft()
            if tree == SESSIONS:
                self._add_seats()
        self._log_response(frame(FrameType.STATE_CHUNK, chunk))
        if self._is_downloading:
            self._is_waiting = False
        return ""

    def _validate_chunk(self, chunk: StateChunk, header: Header) -> str:
        if StateRoots(*chunk.roots).root() != header.state_root:
            return f"chunk does not match the state root of block {header.height}"
        if chunk.tree == CHAIN:
            is_leaf = len(chunk.leaves) == chunk.count == 1 and not chunk.first
            if not is_leaf or chain_digest(chunk.leaves[0]) != chunk.roots[CHAIN]:
                return "chunk has an invalid chain leaf"
            return ""
        root = chunk.roots[chunk.tree] if chunk.tree < SEATS else self._seats_roots[chunk.tree]
        if not chunk.leaves:
            return "" if root == EMPTY_ROOT and not chunk.count else "chunk has no leaves"
        if len(chunk.leaves) != len(chunk.paths):
            return f"chunk has {len(chunk.leaves)} leaves but {len(chunk.paths)} paths"
        for index, (leaf, path) in enumerate(zip(chunk.leaves, chunk.paths, strict=True)):
            if not verify_proof(root, chunk.count, chunk.first + index, leaf, path):
                return f"leaf {chunk.first + index} of the chunk is not in tree {chunk.tree}"
        return ""

    def _add_seats(self) -> None:
        """Queue the download of the Merkle tree of player seats for each open game session.

        An unused session slot has an empty leaf in the sessions tree, and no seats to download.
        Neither has a malformed leaf or a slot beyond the table's limit, which `state` finds.
        """
        for tree, leaf in enumerate(self._trees[SESSIONS], SEATS):
            self._trees.append([])
            if tree - SEATS >= self._chain_context.params.max_sessions:
                continue
            with suppress(DecodeError):
                self._seats_roots[tree] = seats_root_of(leaf)
                self._pending_trees.append(tree)

    def _on_blocks(self, response: Blocks) -> str:
        """Verify and keep the block that the snapshot belongs to. Return an error message or "".

        This block is downloaded last, so a response is ignored while parts of the state are
        missing.
        """
        target = self._target
        if (
            target is None
            or self._pending_trees
            or response.hash != target.hash
            or not response.blocks
            or not response.blocks[0][1]  # a late response to a request for headers by block sync
        ):
            return ""
        try:
            block = parse_block(*response.blocks[0])
        except DecodeError as error:
            return f"malformed block: {error}"
        if block.hash != target.hash:
            return "block does not match the requested hash"
        self.block = block
        return ""

    def state(self, known: ChainState) -> ChainState | str:
        """Return the downloaded state, or what is false about it (PROTOCOL 10.1).

        `known` is this node's final state. Every leaf has been verified against the header, so no
        single peer can have caused a failure.
        """
        target = self._target
        assert target is not None, "the download is complete"
        if self._oversized_tree is not None:
            return f"tree {self._oversized_tree} is larger than that of any valid state"
        try:
            snapshot = encode(trees_to_snapshot(self._trees))
            state = decode_snapshot(snapshot, self._chain_context, is_trusted=True)
        except DecodeError as error:
            return f"the state is malformed: {error}"
        # A session keeps the hashes of its seats' leaves, so the root alone would miss a change.
        if state.root != target.header.state_root or encode_snapshot(state) != snapshot:
            return "the state is not in its canonical form"
        problem = check_certified(state, target.header, target.epoch, target.next_keys)
        return problem or check_descent(state, known) or state

    def block_record(self) -> FetchedLogged:
        """Return the record with which the stored responses make up the complete download."""
        assert self.block is not None, "the download is complete"
        stored = self.block.to_record()
        response = Blocks(stored.hash, ((stored.header, stored.body),), ())
        return FetchedLogged(part=self._parts, message=frame(FrameType.BLOCKS, response))

    def records(self) -> tuple[LogRecord, ...]:
        """Return the journal records that make the downloaded state the new starting point.

        Call this only once the download is complete, which sets `block`, and `state` has passed.
        """
        target, block = self._target, self.block
        assert target is not None, "records() requires a target"
        assert block is not None, "records() requires the target block"
        state = encode(trees_to_snapshot(self._trees))
        return (
            FetchEnded(),
            # A later turn may have proven epoch changes beyond the target.
            *(seal for seal in self._seals if seal.height <= target.header.height),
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

    While `is_syncing` is True, the node executes no blocks and casts no votes.
    """

    def __init__(
        self, context: ChainContext, recovered: Recovered, linked: Collection[int]
    ) -> None:
        """Load the snapshots to serve and any interrupted download from the journal.

        `linked` contains the peers that have a link. The caller keeps it up to date.
        """
        self._chain_context = context
        self._fetched = recovered.fetched
        self.server = StateServer(recovered)
        self.sync: StateSync | None = None
        self._linked = linked
        self._lag_blocks = SYNC_LAG_BLOCKS
        self._has_refused = False  # A state exceeded the loss limit, so only blocks count.
        self.claimed_height = 0
        """The greatest final height that a peer has reported since the last `begin`."""
        self.is_complete = False
        """True once the downloaded state is in the journal. The replica must then be recreated."""
        self.falsehood = ""
        """What is false about a state that the validators have certified, or ""."""

    @property
    def is_syncing(self) -> bool:
        """True while the node downloads the state of a block that is proven final."""
        return self.sync is not None and self.sync.is_syncing

    @property
    def is_over(self) -> bool:
        """True once the replica must take no further step, because a download has ended it."""
        return self.is_complete or bool(self.falsehood)

    @property
    def deadline_ms(self) -> int | None:
        """Monotonic time at which `advance` must be called, or None."""
        return None if self.sync is None or self.is_over else self.sync.deadline_ms

    def resume(self, trusted: TrustedEpoch) -> list[ReplicaEffect]:
        """Resume a snapshot download that a restart interrupted.

        The download is dropped if the snapshot is no longer far ahead of this node's chain.
        """
        fetched, self._fetched = self._fetched, ()
        if not fetched:
            return []
        sync = StateSync(self._chain_context, trusted, self._linked)
        if not sync.resume(fetched):
            return [Persist((FetchEnded(),))]
        self.sync = sync
        return []

    def should_start(self, peer_height: int, height: int) -> bool:
        """Return True if a peer's claimed height is far enough above `height` to start a sync."""
        is_far_behind = peer_height >= height + self._lag_blocks
        return is_far_behind and self.sync is None and not self._has_refused

    def set_snapshot_interval(self, blocks: int | None) -> None:
        """Note how many blocks had a snapshot's worth of actions, or None if they had less."""
        self._lag_blocks = SYNC_LAG_BLOCKS if blocks is None else 2 * blocks
        if self.sync is not None:
            self.sync.lag_blocks = self._lag_blocks

    def begin(self, trusted: TrustedEpoch) -> None:
        """Start state sync from this node's newest final block, described by `trusted`."""
        self.sync = StateSync(self._chain_context, trusted, self._linked)
        self.sync.lag_blocks, self.claimed_height = self._lag_blocks, 0

    def on_epoch_entered(self, trusted: TrustedEpoch) -> list[LogRecord]:
        """Restart any running state sync from the epoch just entered; return the records to store.

        The sync must stop relying on an earlier epoch's validators, because they may all have
        become Byzantine since then. Their signatures no longer prove anything.
        """
        if self.sync is None:
            return []
        self.begin(trusted)
        return [FetchEnded()]

    def peer_up(self, peer: int) -> None:
        """Handle a new link to `peer`. Call `advance` afterwards."""
        if self.sync is not None:
            self.sync.on_peer_up(peer)

    def advance(
        self, final: ChainState, now: Now, limit: Callable[[], LossLimit | None]
    ) -> list[ReplicaEffect]:
        """Advance state sync by one step, and return the resulting effects.

        The step sends the next request, or ends the sync if it is complete or has given up.
        `final` is this node's final state. A state beyond `limit` is dropped.
        """
        sync, height = self.sync, final.height
        if sync is None:
            return []
        assert height == sync.base or not sync.is_syncing, "a block was finalized during state sync"
        sync.base = height
        records, effects = sync.pop_records(), list[ReplicaEffect]()
        if sync.block is not None:
            last_records, effects = self._finish(sync, final, limit())
            records += last_records
        elif (request := sync.next_request(now.mono_ms)) is not None:
            effects.append(Send(PeerId(request[0]), request[1]))
        elif sync.has_given_up:
            self.sync = None
            records.append(FetchEnded())
        return [Persist(tuple(records)), *effects] if records else effects

    def _finish(
        self, sync: StateSync, final: ChainState, limit: LossLimit | None
    ) -> tuple[Sequence[LogRecord], list[ReplicaEffect]]:
        """Decide on a complete download, and return the records to store and the effects."""
        match sync.state(final):
            case str(falsehood):
                self.falsehood = f"the certified state of block {sync.height} is false: {falsehood}"
                return (sync.block_record(),), [Halt(self.falsehood)]
            case ChainState() as state if limit is None or limit.allows(state):
                self.is_complete = True
                return sync.records(), [StateSyncCompleted(sync.height)]
            case _:
                self.sync, self._has_refused = None, True
                return (FetchEnded(),), []

    def on_response(
        self, sender: int, message: Anchor | StateChunk | Blocks, height: int
    ) -> str | None:
        """Process a peer's state sync response. Return an error message, or None.

        `height` is that of this node's final block.
        """
        if self.sync is None:
            return None
        self.sync.base = height
        return self.sync.on_response(sender, message) or None

    def serve(self, request: GetAnchor | GetState, epoch: int) -> bytes:
        """Return the response to a state sync request. `epoch` is this node's current epoch."""
        if isinstance(request, GetAnchor):
            return frame(FrameType.ANCHOR, self.server.anchor(request, epoch))
        if (chunk := self.server.chunk(request)) is None:
            return frame(FrameType.ANCHOR, _NOT_SERVED)
        return frame(FrameType.STATE_CHUNK, chunk)
