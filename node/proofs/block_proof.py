"""What a page needs to check a final block itself (PROTOCOL 9.4): read from a node's own folder."""

from contextlib import closing
from pathlib import Path

from consensus.crypto.merkle import MerkleTree
from consensus.encoding import encode
from consensus.protocol.effects import SealLogged
from node.errors import OperatorError
from node.game.receipts import BlockResult
from node.proofs.replay import StoredChain, finality_of
from node.replica.epoch_change import Leaf
from node.replica.genesis import Descriptor
from node.replica.state import receipt_leaves
from node.storage.store import Store


def prove_block(
    folder: Path, terms: Descriptor, result: BlockResult
) -> tuple[bytes, tuple[bytes, ...], bytes, tuple[bytes, ...]]:
    """Return the terms of the table, the step over each seal, what shows what a block did, and its rolls.

    What shows it is `[final-header, [leaf, ...]]` with all leaves under the block's receipts root. Of each
    roll it is the proof that gives its dice.

    Raises:
        OperatorError: No certificate here shows that the block is final.
    """
    with closing(Store(folder)) as store:
        seals = store.every(SealLogged)
        chain = StoredChain(
            newest=store.final_height(),
            final=store.final,
            block=store.block,
            seals={seal.epoch: seal.certificate for seal in seals},
        )
        final = finality_of(chain, result.height)
        found = [store.roll(roll.serial, roll.number) for roll in result.rolls]
    rolls = [roll.proof for roll in found if roll is not None]
    if len(rolls) < len(found):
        raise OperatorError(f"not every roll of block {result.height} is at hand")
    if final is None:
        raise OperatorError(f"no certificate here shows that block {result.height} is final")
    leaves = receipt_leaves(result)
    tree = MerkleTree(leaves)
    shown = [Leaf(len(leaves), at, leaf, tree.proof(at)) for at, leaf in enumerate(leaves)]
    return (
        encode(terms),
        tuple(seal.step for seal in seals),
        encode([final, shown]),
        tuple(rolls),
    )
