"""The browser's light client must accept only what a quorum signed (PROTOCOL 9.4)."""

import random
from collections.abc import Iterator
from itertools import pairwise

import msgspec
import pytest
from playwright.sync_api import Page

from consensus.beacon.block_items import recompute_seed
from consensus.crypto.merkle import MerkleTree, leaf_digest
from consensus.encoding import decode_as, encode
from consensus.light_client import FinalHeader
from consensus.protocol.messages import BlockFlag, Certificate, Header, VoteKind, body_leaves
from netsim.byzantine.consensus_attacks import read_vote
from netsim.cluster.craps_cluster import CrapsCluster
from node.proofs.replay import ReplayedBlock, StoredChain, chain_of_records, finality_of, replay
from node.replica.epoch_change import Leaf, build_epoch_change
from node.replica.membership import EPOCH_MS_MIN, SetVote, genesis_members
from node.replica.state import receipt_leaves

pytestmark = pytest.mark.extended

MUTATIONS = 60
"""Number of single-bit mutations tried on each proof."""
VERIFY_JS = """async ([descriptor, steps, blocks, forgedSteps]) => {
  const { decode } = await import("/verify/cbor.js");
  const { genesisValidators, nextValidators, readBlock } = await import("/verify/finality.js");
  const { fromHex } = await import("/verify/proof.js");
  const epochs = [genesisValidators(fromHex(descriptor))];
  for (const step of steps) epochs.push(nextValidators(epochs.at(-1), fromHex(step)));
  const orNull = (work) => {
    try {
      return work();
    } catch {
      return null;
    }
  };
  return [
    blocks.map(([epoch, data, requested]) =>
      orNull(() => {
        const block = decode(fromHex(data));
        return readBlock(epochs[epoch], block, requested ?? decode(block[0][0])[4]);
      }),
    ),
    forgedSteps.map((data) => orNull(() => nextValidators(epochs[0], fromHex(data)))),
  ];
}"""


def finalize_seal_by_tail(table: CrapsCluster, tails: int) -> None:
    """Drop the finalize votes for the first seal and for all but the last of `tails` blocks."""
    flags: dict[bytes, int] = {}

    def should_drop(sender: int, _receiver: int, data: bytes) -> bool:
        vote = read_vote(data)
        if vote is None or vote.kind != VoteKind.FINALIZE or vote.epoch:
            return False
        block = table.replicas[sender].engine.bytes_of(vote.digest)
        assert block is not None
        if flag := decode_as(block[0], Header).flags:
            flags[vote.digest] = flag
        return vote.digest in list(flags)[:tails]

    table.network.should_drop = should_drop


@pytest.fixture(scope="module", params=[0, 3], ids=["seal", "tail blocks"])
def cluster(request: pytest.FixtureRequest) -> CrapsCluster:
    """A four-node table after one roll, an epoch change to three validators, and more play.

    The parameter is the number of tail blocks that it takes to finalize the seal.
    """
    table = CrapsCluster(4, seed=1, signatures="ed25519", with_descriptor=True)
    table.play(1, limit_ms=300_000)
    finalize_seal_by_tail(table, request.param)
    table.submit_and_wait(2, SetVote(0))
    table.network.run(table.network.now_ms + EPOCH_MS_MIN + 5_000)
    table.play(2, limit_ms=300_000)
    table.settle()
    return table


def block_proof(
    chain: StoredChain, block: ReplayedBlock
) -> tuple[FinalHeader, list[Leaf], list[bytes]]:
    final = finality_of(chain, block.header.height)
    assert final is not None
    leaves = receipt_leaves(block.state.result)
    tree = MerkleTree(leaves)
    proved = [
        Leaf(len(leaves), index, leaf, tree.proof(index)) for index, leaf in enumerate(leaves)
    ]
    return final, proved, [*map(leaf_digest, body_leaves(block.body))]


def expected_result(block: ReplayedBlock) -> dict[str, object]:
    """Return the result that `readBlock` should produce for a block."""
    actions = {
        leaf_digest(b"a" + envelope).hex(): [receipt.code for receipt in receipts]
        for envelope, (_, _, receipts) in zip(
            block.body.actions, block.state.result.actions, strict=True
        )
    }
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
    return {"height": block.header.height, "rolls": rolls, "actions": actions}


def mutations(data: bytes) -> list[str]:
    rng = random.Random(len(data))
    offsets = rng.sample(range(len(data)), min(MUTATIONS, len(data)))
    return [
        (data[:offset] + bytes((data[offset] ^ 1 << rng.randrange(8),)) + data[offset + 1 :]).hex()
        for offset in offsets
    ]


def with_bad_certificates(final: FinalHeader) -> Iterator[FinalHeader]:
    """Yield copies of a header whose certificate is short, malformed or for another vote."""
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


def notarized_block(blocks: list[ReplayedBlock]) -> list[object]:
    """Return a block proof with a valid notarization in place of a finalization certificate."""
    for block, child in pairwise(blocks):
        certificate = child.body.parent_cert
        if certificate and decode_as(certificate, Certificate).kind == VoteKind.NOTARIZE:
            digests = [*map(leaf_digest, body_leaves(block.body))]
            return [FinalHeader(block.final.header, (), certificate), [], digests]
    raise AssertionError("no block carries a notarization of its parent")


def test_browser_accepts_valid_finality_proofs_and_rejects_tampered_ones(
    static_page: Page, cluster: CrapsCluster
) -> None:
    assert cluster.table is not None
    descriptor = cluster.table.descriptor
    chain = chain_of_records(cluster.network.hosts[0].disk.records)
    blocks = list(
        replay(cluster.context, genesis_members(descriptor), descriptor.validators, chain)
    )
    seal = next(block for block in blocks if block.header.flags == BlockFlag.SEAL)
    final = finality_of(chain, seal.header.height)
    assert final is not None
    finalized = decode_as((final.header, *final.path)[-1], Header)
    assert finalized.height - seal.header.height in {0, 3}
    step = encode(build_epoch_change(seal.state.result, final))

    with_rolls = [block for block in blocks if block.state.result.rolls]
    with_actions = [block for block in blocks if block.state.result.actions]
    honest = [with_rolls[0], with_rolls[-1], with_actions[0], seal]
    assert {block.header.epoch for block in honest} == {0, 1}
    forged: list[tuple[object, ...]] = [
        (block.header.epoch, data)
        for block in (with_rolls[-1], with_actions[0])
        for data in mutations(encode([*block_proof(chain, block)]))
    ]
    proof, leaves, body = block_proof(chain, with_rolls[0])
    forged += [(0, encode([other, leaves, body]).hex()) for other in with_bad_certificates(proof)]
    # Checked against the wrong epoch's validators.
    forged.append((1, encode([proof, leaves, body]).hex()))
    forged.append((0, encode(notarized_block(blocks)).hex()))
    forged.append((0, encode([proof, leaves, body]).hex(), with_rolls[0].header.height + 1))
    forged.append((0, encode([proof, [*leaves, leaves[0]], body]).hex()))
    forged += [(0, encode([proof, leaves, other]).hex()) for other in (body[1:], body[::-1], [])]
    bad_index = msgspec.structs.replace(leaves[0], index=len(leaves))
    long_path = msgspec.structs.replace(leaves[0], path=(*leaves[0].path, bytes(32)))
    array_index = [len(leaves), [], *msgspec.structs.astuple(leaves[0])[2:]]
    forged += [
        (0, encode([proof, [leaf, *leaves[1:]], body]).hex())
        for leaf in (bad_index, long_path, array_index)
    ]
    # In an array that stands for bytes, the hash takes 281 for 25, but a decoder would not.
    signed, *rest = block_proof(chain, with_rolls[-1])
    height = encode(with_rolls[-1].header.height)
    header = [*signed.header]
    header[signed.header.index(height + encode(with_rolls[-1].header.time_ms)) + 1] += 256
    assert len(height) == 2, "the height must be in a byte of its own"
    forged.append((1, encode([[header, signed.path, signed.certificate], *rest]).hex()))
    child = msgspec.structs.replace(proof, header=blocks[0].final.header, path=(proof.header,))
    assert blocks[1] is not with_rolls[0], "the first block must not be the roll's parent"
    forged.append((0, encode([child, [], block_proof(chain, blocks[0])[2]]).hex()))

    cases = [(block.header.epoch, encode([*block_proof(chain, block)]).hex()) for block in honest]
    results, steps = static_page.evaluate(
        VERIFY_JS, [encode(descriptor).hex(), [step.hex()], [*cases, *forged], mutations(step)]
    )
    assert results[: len(honest)] == [expected_result(block) for block in honest]
    assert results[len(honest) :] == [None] * len(forged)
    assert steps == [None] * MUTATIONS
