"""Follow a game through the tables at which it was played (PROTOCOL 9.4, 15.6).

A table's id commits to the block from which it continues, and thus to all blocks before that one.
Any other block of an earlier table belongs to a branch that does not count.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import TypeAlias

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import Verify
from consensus.encoding import decode_as
from consensus.light_client import FinalHeader
from consensus.protocol.messages import BlockFlag, Header
from node.proofs.checkpoint import Checkpoint, SignedCheckpoint, verify_checkpoint
from node.proofs.replay import (
    MissingError,
    RefutedError,
    ReplayedBlock,
    StoredChain,
    read_table_params,
    replay,
)
from node.replica.genesis import Descriptor
from node.replica.state import ChainContext, ChainState, start_state
from node.storage.store import FinalBlock
from node.storage.table_file import Table

NO_BLOCKS = StoredChain(newest=0, final=lambda _height: None, block=lambda _hash: None, seals={})


FindTable: TypeAlias = Callable[[bytes], tuple[Table, StoredChain] | None]
"""Returns the table with an id and its chain, or None if it is not stored."""


class SignedMove(msgspec.Struct, frozen=True):
    """A move from a certified block to the table of `descriptor`."""

    checkpoint: SignedCheckpoint
    descriptor: Descriptor


class ProvedMove(SignedMove, frozen=True):
    """A verified move to the table of `descriptor`. `state` is its start, with the move's rolls."""

    checkpoint: Checkpoint
    state: ChainState

    @property
    def before(self) -> ChainState:
        """The state after the last block of the earlier table that counts."""
        return self.checkpoint.state


GameStep: TypeAlias = ReplayedBlock | ProvedMove
"""What happens at one height of a game."""


def verify_move(descriptor: Descriptor, data: bytes, verify: Verify) -> ProvedMove:
    """Verify that a table starts from the encoded checkpoint `data`. Raises `RefutedError`."""
    label = f"the move in block {descriptor.start_height}"
    try:
        checkpoint = verify_checkpoint(data, verify)
        expected, state = checkpoint.successor(descriptor)
    except RefutedError as error:
        raise RefutedError(f"{label}: {error}") from None
    if expected != descriptor:
        raise RefutedError(f"{label}: the table does not start with the game of its checkpoint")
    return ProvedMove(checkpoint, descriptor, state)


def carried_chain(chain: StoredChain, checkpoint: SignedCheckpoint) -> tuple[StoredChain, int]:
    """Return the stored blocks that lead to a checkpoint, and the height of the last final one.

    The last blocks may be only notarized. If one is missing, the chain ends before the checkpoint.
    """
    proof, wanted, tail = checkpoint.proof, checkpoint.block, tuple[bytes, ...]()
    if proof.header and (header := decode_as(proof.header, Header)).flags == BlockFlag.TAIL:
        wanted, tail = header.receipts_root, (proof.header,)
    height = newest = checkpoint.position.height
    notarized: dict[int, FinalBlock] = {}
    while height > proof.descriptor.start_height:
        if (known := chain.final(height)) is not None and known.hash == wanted:
            break
        if (stored := chain.block(wanted)) is None:
            height = newest = _last_before(checkpoint, chain, min(chain.newest, height - 1))
            break
        notarized[height] = FinalBlock(wanted, stored[0], stored[1], b"")
        wanted, height = decode_as(stored[0], Header).parent_hash, height - 1

    def final(at: int) -> FinalBlock | None:
        return notarized.get(at) or chain.final(at) if at <= newest else None

    last = final(checkpoint.position.height) if proof.header else None
    carried = None if last is None else FinalHeader(last.header, tail, proof.certificate)
    return replace(chain, newest=newest, final=final, carried=carried), height


def _last_before(checkpoint: SignedCheckpoint, chain: StoredChain, height: int) -> int:
    while (block := chain.final(height)) and not checkpoint.is_after(block.header):
        height -= 1
    return height


class EarlierTable(msgspec.Struct, frozen=True):
    """A stored table from which a game has moved.

    Attributes:
        chain: The blocks that the move has carried on. See `carried_chain`.
        final_height: The height of the last of them that was final at this table.
        dropped: The number of stored final blocks that the move has not carried on.
    """

    table: Table
    chain: StoredChain
    final_height: int
    dropped: int

    @property
    def block_count(self) -> int:
        """The length of `chain`. A replay stops there, because a last seal need not be final."""
        return max(0, self.chain.newest - self.table.descriptor.start_height)


def earlier_tables[Move: SignedMove](
    table: Table,
    check: Callable[[Descriptor, bytes, Verify], Move],
    verify: Verify,
    find: FindTable,
) -> Iterator[tuple[Move, EarlierTable | None]]:
    """Yield the moves to `table`, newest first, each with the table that it has left.

    `check` verifies a move. The last table is None if it is not stored.
    """
    while table.descriptor.continues:
        move = check(table.descriptor, table.checkpoint, verify)
        if (found := find(move.checkpoint.chain_id)) is None:
            yield move, None
            return
        table, stored = found
        carried, height = carried_chain(stored, move.checkpoint)
        yield move, EarlierTable(table, carried, height, max(0, stored.newest - height))


class Lineage:
    """A table's stored chain, with the stored chains of its game's earlier tables.

    Attributes:
        table: The last table.
        chain: Its chain.
        moves: The moves whose checkpoints are stored, oldest first. They lead to `table`.
        dropped: By a move's height, the number of stored final blocks that it has not carried on.
        on_progress: Called with the height of each replayed block, and the last height.
    """

    def __init__(
        self,
        table: Table,
        chain: StoredChain,
        verify: Verify,
        find: FindTable = lambda _chain_id: None,
        known: Sequence[ProvedMove] = (),
    ) -> None:
        """Verify the moves to `table`. `find` returns the table with an id, if it is stored.

        The moves in `known` are not verified again.

        Raises:
            RefutedError: A move is invalid.
            MissingError: A store is corrupt.
        """
        self.table, self.chain, self._verify = table, chain, verify
        self.moves: list[ProvedMove] = []
        self.dropped: dict[int, int] = {}
        self.on_progress: Callable[[int, int], None] = lambda _height, _newest: None
        self._earlier: dict[bytes, EarlierTable] = {}

        def check(descriptor: Descriptor, data: bytes, verify: Verify) -> ProvedMove:
            move = next((each for each in known if each.descriptor == descriptor), None)
            return move or verify_move(descriptor, data, verify)

        for move, earlier in earlier_tables(table, check, verify, find):
            self.moves.insert(0, move)
            if earlier is not None:
                self.dropped[move.state.height] = earlier.dropped
                self._earlier[earlier.table.chain_id] = earlier

    @property
    def newest(self) -> int:
        """The height of the last step."""
        return max(self.chain.newest, self.table.descriptor.start_height)

    def table_before(self, move: ProvedMove) -> tuple[Table, StoredChain] | None:
        """Return the table that a move has left and its blocks that count, if it is stored."""
        earlier = self._earlier.get(move.checkpoint.chain_id)
        return None if earlier is None else (earlier.table, earlier.chain)

    def context_of(self, table: Table) -> ChainContext:
        """Return the context in which the blocks of one of the game's tables are executed."""
        return ChainContext(table.chain_id, read_table_params(table.descriptor)[0], self._verify)

    def chain_of(self, block: ReplayedBlock) -> StoredChain:
        """Return the chain that has a replayed block."""
        earlier = self._earlier.get(block.header.chain_id)
        return self.chain if earlier is None else earlier.chain

    def replay(self) -> Iterator[GameStep]:
        """Yield the moves and the blocks in order. Raises the errors of the function `replay`.

        From the first block that an earlier table lacks, the heights up to its move are skipped.
        """
        for move in self.moves:
            if earlier := self._earlier.get(move.checkpoint.chain_id):
                with suppress(MissingError):
                    blocks = self._replay(earlier.table, earlier.chain)
                    yield from islice(blocks, earlier.block_count)
            yield move
        yield from self._replay(self.table, self.chain)

    def _replay(self, table: Table, chain: StoredChain) -> Iterator[ReplayedBlock]:
        context = self.context_of(table)
        for block in replay(context, start_state(context, table.descriptor, table.start), chain):
            self.on_progress(block.header.height, self.newest)
            yield block
