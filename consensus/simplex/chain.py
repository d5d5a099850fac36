"""The local block tree: stored, executed and finalized blocks (PROTOCOL 7, 10).

This module does not handle votes. Blocks above the finalized block form a small tree, and the
application holds a state for each executed one. Recently finalized blocks stay in memory so that
peers can fetch them.
"""

from collections.abc import Callable
from typing import Protocol, TypeAlias

import msgspec

from consensus.encoding import DecodeError, Digest, decode_as, digest, encode
from consensus.protocol.effects import BlockLogged
from consensus.protocol.messages import BlockFlag, BlockHash, Body, Header, block_hash, body_hash

FINAL_BLOCKS_MAX = 256
"""Maximum number of blocks in the in-memory cache of finalized blocks."""
FINAL_BYTES_MAX = 16 << 20
"""Maximum size of the in-memory cache of finalized blocks. Older blocks are read from disk."""
OPEN_BLOCKS_MAX = 64
"""Maximum number of non-final blocks in memory. Every executed block is also in the journal."""

LoadBlock: TypeAlias = Callable[[bytes], tuple[bytes, bytes, bytes] | None]
"""Loads the header, body and finalization of a stored block by hash.

The finalization is empty if the block has none of its own.
"""


class BuiltBlock(msgspec.Struct, frozen=True, gc=False):
    """The contents that the application chose for a new block, and the Merkle roots after it.

    An action may have 64 KiB (`ACTION_BYTES_MAX`), and all items together 512 KiB
    (`BODY_BYTES_MAX`). Peers cannot decode a block with more than about 65,000 items. Consensus
    copies both roots into the header, and `Application.execute` must check them.
    """

    system: tuple[bytes, ...]
    actions: tuple[bytes, ...]
    state_root: Digest
    receipts_root: Digest
    flags: BlockFlag = BlockFlag.PLAIN


class Application(Protocol):
    """The deterministic state machine that consensus replicates. States are keyed by block hash."""

    def build(self, parent: BlockHash, height: int, time_ms: int, view: int) -> BuiltBlock:
        """Choose the contents of a block for `view`, and execute them on the parent's state."""
        ...

    def adopt(self, block: BlockHash) -> None:
        """Store the state that the last `build` call computed, under the built block's hash."""
        ...

    def execute(self, block: BlockHash, header: Header, body: Body) -> str | None:
        """Execute a block on its parent's state.

        Return an error message, or None if it is valid.
        """
        ...

    def early_ms(self, block: BlockHash) -> int:
        """Return how long this node must wait, by its own clock, before voting for `block`."""
        ...

    def finalize(self, block: BlockHash) -> None:
        """Make the state of `block` the base state, and drop states that do not extend it."""
        ...

    def has_work(self, tip: BlockHash) -> bool:
        """Return True if there is valid pending input to put into a block on top of `tip`."""
        ...


class ChainEpoch(Protocol):
    """The chain id and epoch that a new block belongs to."""

    chain_id: bytes
    epoch: int


class Tip(msgspec.Struct, frozen=True, gc=False):
    """The height, view, hash and timestamp of one block."""

    height: int
    view: int
    hash: BlockHash
    time_ms: int


def genesis(chain_id: bytes) -> Tip:
    """Return the implicit genesis block: height 0, view 0, final by definition."""
    return Tip(0, 0, BlockHash(digest("genesis", chain_id)), 0)


class Block:
    """A block in both encoded and parsed form.

    `logged` is True once the block is in the journal. `certificate` is the block's own
    finalization. It is empty if the block is not final or became final through a descendant.
    """

    def __init__(
        self, hash_: BlockHash, header: Header, body: Body, header_bytes: bytes, body_bytes: bytes
    ) -> None:
        """Create the block. The caller must have checked the body against the header's hash."""
        self.hash = hash_
        self.parent = BlockHash(Digest(header.parent_hash))
        self.header = header
        self.body = body
        self.header_bytes = header_bytes
        self.body_bytes = body_bytes
        self.logged = False
        self.certificate = b""

    def to_record(self) -> BlockLogged:
        """Mark the block as logged and return its journal record, which the caller must persist."""
        self.logged = True
        return BlockLogged(
            hash=self.hash,
            height=self.header.height,
            view=self.header.view,
            header=self.header_bytes,
            body=self.body_bytes,
        )


def parse_block(header_bytes: bytes, body_bytes: bytes) -> Block:
    """Parse a block and check the body against the header's body hash.

    Raises:
        DecodeError: The header or body is malformed, or they do not match.
    """
    header = decode_as(header_bytes, Header)
    return join_block(block_hash(header_bytes), header, header_bytes, body_bytes)


def join_block(hash_: BlockHash, header: Header, header_bytes: bytes, body_bytes: bytes) -> Block:
    """Parse and check the body of a block whose header is already parsed and hashed.

    Raises:
        DecodeError: The body is malformed or does not match the header.
    """
    body = decode_as(body_bytes, Body)
    if body_hash(body) != header.body_hash:
        raise DecodeError("the body does not match the header's body hash")
    return Block(hash_, header, body, header_bytes, body_bytes)


class Chain:
    """The finalized block and the tree of blocks above it. Finalization is never undone."""

    def __init__(self, app: Application, base: Tip, load_block: LoadBlock) -> None:
        """Start at the finalized block `base`, whose state `app` must hold."""
        self._app = app
        self._load_block = load_block
        self.final = base
        self._executed: dict[bytes, Tip] = {base.hash: base}
        self._parents: dict[bytes, BlockHash] = {}
        self._open: dict[bytes, Block] = {}
        self._recent: dict[bytes, Block] = {}  # oldest first
        self._recent_bytes = 0

    def tip_of(self, hash_: bytes) -> Tip | None:
        """Return the height, view, hash and time of the block with this hash.

        Return None unless it is the newest finalized block or an executed descendant of it.
        """
        return self._executed.get(hash_)

    def get(self, hash_: bytes) -> Block | None:
        """Return a non-final block from memory or from the journal, or None if it is missing."""
        block = self._open.get(hash_)
        if block is None and (stored := self._load_block(hash_)) is not None:
            block = parse_block(*stored[:2])
            block.logged = True
            self.add(block)
        return block

    def bytes_of(self, hash_: bytes) -> tuple[bytes, bytes, bytes] | None:
        """Return the encoded header, body and finalization of a block, or None if it is missing."""
        block = self._open.get(hash_) or self._recent.get(hash_)
        if block is None:
            return self._load_block(hash_)
        return block.header_bytes, block.body_bytes, block.certificate

    def add(self, block: Block) -> None:
        """Add a non-final block. If there are too many, evict the one with the lowest view."""
        if block.hash in self._open or block.header.view <= self.final.view:
            return
        self._open[block.hash] = block
        if len(self._open) > OPEN_BLOCKS_MAX:
            del self._open[
                min(self._open.values(), key=lambda candidate: candidate.header.view).hash
            ]

    def trace(self, target: BlockHash, *, executed: bool) -> tuple[list[Block], BlockHash]:
        """Follow parent links from `target` as far as the blocks are available.

        The walk stops at the finalized block, or at the newest executed ancestor if `executed` is
        True. It also stops at any other block at or below the finalized height, which means that
        `target` is on an abandoned fork.

        Returns:
            The blocks, oldest first, and the hash at which the walk stopped. If the walk stopped
            because a block is missing, this is the hash of the block to fetch.
        """
        path: list[Block] = []
        root = target
        while root != self.final.hash and not (executed and root in self._executed):
            block = self.get(root)
            if block is None:
                break
            path.append(block)
            if block.header.height <= self.final.height:
                break
            root = block.parent
        path.reverse()
        return path, root

    def execute(self, block: Block) -> str:
        """Execute a block whose parent is executed. Return an error message, or "" if valid."""
        if block.hash in self._executed:
            return ""
        header = block.header
        parent = self._executed[block.parent]
        if header.height != parent.height + 1 or header.parent_view != parent.view:
            return "height or parent view is wrong"
        if header.view <= parent.view:
            return f"view {header.view} is not after its parent's {parent.view}"
        if header.time_ms <= parent.time_ms:
            return f"time {header.time_ms} is not after its parent's {parent.time_ms}"
        if problem := self._app.execute(block.hash, header, block.body):
            return problem
        self._mark_executed(block)
        return ""

    def early_ms(self, block: Block) -> int:
        """Return how many ms the application requires this node to wait before voting for `block`.

        The block must have been executed.
        """
        return self._app.early_ms(block.hash)

    def build(
        self,
        parent: Tip,
        context: ChainEpoch,
        *,
        view: int,
        time_ms: int,
        proposer: int,
        justification: tuple[bytes, tuple[bytes, ...]],
    ) -> Block:
        """Build, execute and store a new block on `parent`, with contents from the application."""
        height = parent.height + 1
        built = self._app.build(parent.hash, height, time_ms, view)
        body = Body(*justification, built.system, built.actions)
        header = Header(
            version=1,
            chain_id=context.chain_id,
            epoch=context.epoch,
            view=view,
            height=height,
            time_ms=time_ms,
            parent_view=parent.view,
            parent_hash=parent.hash,
            proposer=proposer,
            flags=built.flags,
            body_hash=body_hash(body),
            state_root=built.state_root,
            receipts_root=built.receipts_root,
        )
        header_bytes = encode(header)
        block = Block(block_hash(header_bytes), header, body, header_bytes, encode(body))
        self._app.adopt(block.hash)
        self._mark_executed(block)
        self.add(block)
        return block

    def finalize(self, block: Block) -> None:
        """Finalize `block`, which must be an executed child of the finalized block."""
        assert block.parent == self.final.hash, f"height {block.header.height} skips a block"
        self.final = self._executed[block.hash]
        self._app.finalize(block.hash)
        self._open = {
            candidate.hash: candidate
            for candidate in self._open.values()
            if candidate.header.view > self.final.view
        }
        self._prune_forks()
        self._cache_finalized(block)

    def _mark_executed(self, block: Block) -> None:
        header = block.header
        self._executed[block.hash] = Tip(header.height, header.view, block.hash, header.time_ms)
        self._parents[block.hash] = block.parent

    def _prune_forks(self) -> None:
        """Drop executed blocks that do not extend the finalized block, as the application does."""
        parents, self._parents = self._parents, {}
        executed, self._executed = self._executed, {self.final.hash: self.final}
        for child, parent in parents.items():  # insertion order puts parents before their children
            if parent in self._executed:
                self._executed[child] = executed[child]
                self._parents[child] = parent

    def _cache_finalized(self, block: Block) -> None:
        self._recent[block.hash] = block
        self._recent_bytes += len(block.body_bytes)
        while len(self._recent) > FINAL_BLOCKS_MAX or self._recent_bytes > FINAL_BYTES_MAX:
            oldest = self._recent.pop(next(iter(self._recent)))
            self._recent_bytes -= len(oldest.body_bytes)
