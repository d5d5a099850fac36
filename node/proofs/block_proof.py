"""Read from a data directory the proof with which the web UI verifies a block (PROTOCOL 9.4)."""

from contextlib import closing
from pathlib import Path

from consensus.crypto.merkle import leaf_digest
from consensus.encoding import decode_as, encode
from consensus.protocol.effects import SealLogged
from consensus.protocol.messages import Body, body_leaves
from node.errors import OperatorError
from node.game.receipts import BlockResult
from node.proofs.replay import StoredChain, finality_of
from node.replica.epoch_change import leaves_of
from node.replica.state import receipt_leaves
from node.storage.store import Store


def prove_block(
    data_dir: Path, result: BlockResult
) -> tuple[tuple[bytes, ...], bytes, tuple[bytes, ...]]:
    """Return the data that a light client needs to verify the results of one block.

    Returns:
        A proof of each change of epoch, the block proof, and a proof of each roll that the block
        settled. The block proof is `[final-header, [leaf, ...], [digest, ...]]`. The leaves are all
        those of the block's Merkle tree of receipts. The digests are those of the items in the
        block's body, so that a guest (a player without a node) can find its own action among them.

    Raises:
        OperatorError: The store lacks one of the block's rolls, or a certificate that shows that
            the block is final.
    """
    with closing(Store(data_dir)) as store:
        seals = store.all_records(SealLogged)
        chain = StoredChain.of(store, seals)
        final, stored = finality_of(chain, result.height), store.final(result.height)
        stored_rolls = [store.roll(roll.serial, roll.number) for roll in result.rolls]
    rolls = [roll.proof for roll in stored_rolls if roll is not None]
    if len(rolls) < len(stored_rolls):
        raise OperatorError(f"a roll of block {result.height} is missing from the store")
    if final is None or stored is None:
        raise OperatorError(f"no stored certificate shows that block {result.height} is final")
    leaves = receipt_leaves(result)
    proved_leaves = leaves_of(leaves, range(len(leaves)))
    digests = [*map(leaf_digest, body_leaves(decode_as(stored.body, Body)))]
    return tuple(seal.step for seal in seals), encode([final, proved_leaves, digests]), tuple(rolls)
