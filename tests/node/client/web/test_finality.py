"""What the page believes of a node: only what a quorum signed (PROTOCOL 9.4)."""

import random
from collections.abc import Iterator
from itertools import pairwise

import msgspec
import pytest
from playwright.sync_api import Page

from consensus.beacon.block_items import recompute_seed
from consensus.crypto.merkle import MerkleTree
from consensus.encoding import decode_as, encode
from consensus.light_client import FinalHeader
from consensus.protocol.messages import BlockFlag, Certificate, VoteKind
from netsim.cluster.craps_cluster import CrapsCluster
from node.proofs.replay import ReplayedBlock, StoredChain, chain_of_records, finality_of, replay
from node.replica.epoch_change import Leaf, step_of
from node.replica.membership import EPOCH_MS_MIN, SetVote, founders_of
from node.replica.state import receipt_leaves

CHANGES = 60
"""Bytes that are changed of each proof, one at a time."""
READ = """async ([terms, steps, blocks, forgedSteps]) => {
  const { decode } = await import("/cbor.js");
  const { foundersOf, nextVoters, readBlock } = await import("/final.js");
  const { fromHex } = await import("/proof.js");
  const epochs = [foundersOf(fromHex(terms))];
  for (const step of steps) epochs.push(nextVoters(epochs.at(-1), fromHex(step)));
  const tried = (work) => {
    try {
      return work();
    } catch {
      return null;
    }
  };
  return [
    blocks.map(([epoch, data]) => tried(() => readBlock(epochs[epoch], decode(fromHex(data))))),
    forgedSteps.map((data) => tried(() => nextVoters(epochs[0], fromHex(data)))),
  ];
}"""


@pytest.fixture(scope="module")
def played() -> CrapsCluster:
    """A table for four that went on with three voters."""
    table = CrapsCluster(4, seed=1, signatures="ed25519", described=True)
    table.play(1, limit_ms=300_000)
    table.ask(2, SetVote(0))
    table.network.run(table.network.now_ms + EPOCH_MS_MIN + 5_000)
    table.play(2, limit_ms=300_000)
    table.settle()
    return table


def shown(chain: StoredChain, block: ReplayedBlock) -> tuple[FinalHeader, list[Leaf]]:
    final = finality_of(chain, block.header.height)
    assert final is not None
    leaves = receipt_leaves(block.state.result)
    tree = MerkleTree(leaves)
    return final, [Leaf(len(leaves), at, one, tree.proof(at)) for at, one in enumerate(leaves)]


def facts(block: ReplayedBlock) -> dict[str, object]:
    """Return what the page should read from a block."""
    taken: dict[str, int] = {}
    for player, _, receipts in block.state.result.actions:
        done = sum(not receipt.code for receipt in receipts)
        taken[str(player)] = taken.get(str(player), 0) + done
    rolls = []
    for roll, proved in zip(block.state.result.rolls, block.state.rolls, strict=True):
        chips: dict[str, int] = {}
        for row in roll.bets:
            won = row.profit - row.rake - row.lost - row.vig
            chips[str(row.player)] = chips.get(str(row.player), 0) + won
        rolls.append(
            {
                "serial": roll.serial,
                "number": roll.number,
                "dice": [*roll.dice],
                "chips": chips,
                "seed": recompute_seed(proved.proof).hex(),
            }
        )
    return {"height": block.header.height, "rolls": rolls, "taken": taken}


def changed(data: bytes) -> list[str]:
    chance = random.Random(len(data))
    places = chance.sample(range(len(data)), min(CHANGES, len(data)))
    return [
        (data[:at] + bytes((data[at] ^ 1 << chance.randrange(8),)) + data[at + 1 :]).hex()
        for at in places
    ]


def other_votes(final: FinalHeader) -> Iterator[FinalHeader]:
    """Yield a header with votes that are too few, of another form, or for something else."""
    votes = decode_as(final.certificate, Certificate)
    signers, signatures = votes.signers[0], votes.signatures
    for change in (
        {"signers": bytes((signers & signers - 1,)), "signatures": signatures[1:]},
        {"signers": bytes((signers | 0x80,))},
        {"signers": bytes((signers | 0x80,)), "signatures": (*signatures, signatures[0])},
        {"signers": bytes((signers, 0))},
        {"signatures": (*signatures, signatures[0])},
        {"signatures": signatures[::-1]},
        {"kind": VoteKind.NOTARIZE},
        {"epoch": votes.epoch + 1},
        {"view": votes.view + 1},
    ):
        other = msgspec.structs.replace(votes, **change)
        yield msgspec.structs.replace(final, certificate=encode(other))


def notarized(blocks: list[ReplayedBlock]) -> FinalHeader:
    """Return a header with the honest votes that only notarized it."""
    for block, child in pairwise(blocks):
        certificate = child.body.parent_cert
        if certificate and decode_as(certificate, Certificate).kind == VoteKind.NOTARIZE:
            return FinalHeader(block.final.header, (), certificate)
    raise AssertionError("every child knew that its parent was final")


def test_the_page_reads_what_was_agreed_on_and_refuses_any_other_byte(
    page: Page, played: CrapsCluster
) -> None:
    assert played.table is not None
    terms = played.table.descriptor
    chain = chain_of_records(played.network.hosts[0].disk.records)
    blocks = list(replay(played.terms, founders_of(terms), terms.validators, chain))
    seal = next(block for block in blocks if block.header.flags == BlockFlag.SEAL)
    final = finality_of(chain, seal.header.height)
    assert final is not None
    step = encode(step_of(seal.state.result, final))

    thrown = [block for block in blocks if block.state.result.rolls]
    taken = [block for block in blocks if block.state.result.actions]
    honest = [thrown[0], thrown[-1], taken[0], seal]
    assert {block.header.epoch for block in honest} == {0, 1}
    forged = [
        (block.header.epoch, data)
        for block in (thrown[-1], taken[0])
        for data in changed(encode([*shown(chain, block)]))
    ]
    proof, leaves = shown(chain, thrown[0])
    forged += [(0, encode([other, leaves]).hex()) for other in other_votes(proof)]
    forged.append((1, encode([proof, leaves]).hex()))  # its voters are not those of another epoch
    forged.append((0, encode([notarized(blocks), []]).hex()))
    beside = msgspec.structs.replace(leaves[0], index=len(leaves))
    longer = msgspec.structs.replace(leaves[0], path=(*leaves[0].path, bytes(32)))
    forged += [(0, encode([proof, [leaf]]).hex()) for leaf in (beside, longer)]
    child = msgspec.structs.replace(proof, header=blocks[0].final.header, path=(proof.header,))
    assert blocks[1] is not thrown[0], "the first block is not the parent"
    forged.append((0, encode([child, []]).hex()))

    cases = [(block.header.epoch, encode([*shown(chain, block)]).hex()) for block in honest]
    read, steps = page.evaluate(
        READ, [encode(terms).hex(), [step.hex()], cases + forged, changed(step)]
    )
    assert read[: len(honest)] == [facts(block) for block in honest]
    assert read[len(honest) :] == [None] * len(forged)
    assert steps == [None] * CHANGES
