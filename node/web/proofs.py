"""The proofs with which a page checks blocks and rolls without trusting the node."""

from contextlib import suppress

import msgspec
import trio

from consensus.encoding import encode
from node.errors import ErrorCode, OperatorError
from node.game.receipts import BlockResult
from node.lifecycle.open_table import OpenTable
from node.proofs.block_proof import prove_block
from node.replica.replica import DEFER_MS_MAX
from node.results.inspection import find_roll
from node.runtime.runtime import CHECKPOINT_WAITS_SECONDS
from node.watched import Watched

RESULTS_KEPT = 64
"""Number of recent final blocks for which a browser can request a proof."""
RESULT_TIMEOUT_SECONDS = 1
"""How long a request for a block's proof waits if the web server has not seen that block yet."""
STORE_RETRIES = round(2 * sum(CHECKPOINT_WAITS_SECONDS) * 1_000 / DEFER_MS_MAX)
"""Retries when reading a final block from the store. Together they last twice as long as a busy
node can take to write the block.
"""
ROLLS_KEPT = 32
"""Number of roll proofs that are cached."""


class BlockReply(msgspec.Struct, frozen=True):
    """Proof of a final block's results that can be verified without trusting the node.

    Binary values are in hexadecimal. `docs/bitcraps.cddl` defines their formats.

    Attributes:
        height: The height of the block.
        descriptor: The table's `descriptor`, whose hash is the table id.
        epoch_steps: One `epoch-step` for each completed epoch.
        block: `[final-header, [leaf, ...], [digest, ...]]`, with all leaves under the block's
            receipts root, and the digests of all leaves of its body.
        rolls: The rolls that the block settled.
    """

    height: int
    descriptor: str
    epoch_steps: tuple[str, ...]
    block: str
    rolls: tuple["RollReply", ...]


class RollReply(msgspec.Struct, frozen=True):
    """A settled roll with its proof in hexadecimal.

    `session` is the serial number of the game session in which the dice were rolled.
    """

    session: int
    number: int
    height: int
    dice: tuple[int, ...]
    proof: str


class TableProofs:
    """Reads the proofs of one table from its store, and caches them for all pages.

    Attributes:
        table: The table.
        descriptor: Its encoded descriptor, in hexadecimal.
        latest: The proof of the latest block with a roll, as of the last `prove_latest_roll`.
    """

    def __init__(self, table: OpenTable) -> None:
        """Offer proofs of the table's stored rolls, and of each block later passed to `add`."""
        self.table = table
        self.descriptor = encode(table.runtime.table.descriptor).hex()
        self.latest: BlockReply | None = None
        self._table_dir = table.player.data_dir.table_dir(table.runtime.table.chain_id)
        self._first_height = table.runtime.replica.final.height + 1
        self._height = Watched(0)
        self._results: dict[int, BlockResult] = {}
        self._blocks: dict[int, BlockReply] = {}
        self._rolls: dict[tuple[int, int], RollReply] = {}

    def add(self, result: BlockResult) -> None:
        """Keep the result of a final block, and forget the oldest beyond `RESULTS_KEPT`."""
        self._results[result.height] = result
        if len(self._results) > RESULTS_KEPT:
            oldest = next(iter(self._results))
            del self._results[oldest]
            self._blocks.pop(oldest, None)
        self._height.set(result.height)

    def oldest_provable(self, height: int) -> int:
        """Return the height of the oldest block that has a proof when `height` is the newest."""
        return max(self._first_height, height + 1 - RESULTS_KEPT)

    async def wait_for_block(self, height: int) -> None:
        """Wait until `add` has received the block at `height`, or until a timeout."""
        with trio.move_on_after(RESULT_TIMEOUT_SECONDS):
            await self._height.wait_for(lambda newest: newest >= height)

    async def block(self, height: int) -> BlockReply:
        """Return the proof of a recent final block. Raises `OperatorError` if there is none."""
        if height in self._blocks:
            return self._blocks[height]
        if (result := self._results.get(height)) is None:
            raise OperatorError(
                f"no proof is available for block {height}: only the latest {RESULTS_KEPT} "
                "blocks since this node opened its page can be proven",
                ErrorCode.NOT_FOUND,
            )
        reply = await self._read_block(result)
        if height in self._results:
            self._blocks[height] = reply
        return reply

    async def _read_block(self, result: BlockResult) -> BlockReply:
        """Read a block's proof from the store, with retries.

        The node reports that a block is final before it stores that fact (PROTOCOL 9.1).
        """
        for _ in range(STORE_RETRIES):
            with suppress(OperatorError):
                return await trio.to_thread.run_sync(self._prove, result)
            await trio.sleep(DEFER_MS_MAX / 1000)
        try:
            return await trio.to_thread.run_sync(self._prove, result)
        except OperatorError as error:
            raise OperatorError(str(error), ErrorCode.UNAVAILABLE) from None

    def _prove(self, result: BlockResult) -> BlockReply:
        steps, block, proofs = prove_block(self._table_dir.root, result)
        rolls = tuple(
            RollReply(roll.serial, roll.number, result.height, roll.dice, proof.hex())
            for roll, proof in zip(result.rolls, proofs, strict=True)
        )
        epoch_steps = tuple(step.hex() for step in steps)
        return BlockReply(result.height, self.descriptor, epoch_steps, block.hex(), rolls)

    async def prove_latest_roll(self) -> None:
        """Build the proof for the newest block that settled a roll, and cache it in `latest`.

        All connected browsers share this proof. If building it fails, each requests its own.
        """
        newest = next((result for result in reversed(self._results.values()) if result.rolls), None)
        if newest is not None:
            with suppress(OperatorError):
                self.latest = await self.block(newest.height)

    async def roll(self, number: int, serial: int | None) -> RollReply:
        """Return a settled roll of the session with this serial number.

        If `serial` is None, the roll is from the session that rolled last.

        Raises:
            OperatorError: The store has no such roll.
        """
        if serial is not None and (serial, number) in self._rolls:
            return self._rolls[serial, number]
        roll = await trio.to_thread.run_sync(find_roll, self._table_dir, number, serial)
        reply = RollReply(roll.session, roll.number, roll.height, roll.dice, roll.proof.hex())
        self._rolls[roll.session, number] = reply
        if len(self._rolls) > ROLLS_KEPT:
            del self._rolls[next(iter(self._rolls))]
        return reply
