"""The browser's light client must accept only what a quorum signed (PROTOCOL 9.4)."""

import random
from collections.abc import Iterator
from itertools import pairwise
from typing import Any, NamedTuple

import cbor2
import msgspec
import pytest
from playwright.sync_api import Page

from consensus.beacon.block_items import recompute_seed
from consensus.encoding import decode_as, encode
from consensus.light_client import FinalHeader
from consensus.protocol.effects import Committed
from consensus.protocol.messages import (
    BlockFlag,
    Certificate,
    Header,
    VoteKind,
    block_hash,
)
from netsim.byzantine.consensus_attacks import read_vote
from node.proofs.replay import ReplayedBlock, StoredChain, finality_of, replay
from node.replica.epoch_change import build_epoch_change
from node.replica.membership import EPOCH_MS_MIN, SetVote
from node.replica.state import start_state
from node.runtime.recent_blocks import KeptBlock, KeptState
from tests.harness.craps_cluster import CrapsCluster
from tests.harness.data_dirs import chain_of_records

pytestmark = pytest.mark.extended

MUTATIONS = 60
"""Number of single-bit mutations tried on each proof."""
VERIFY_JS = """async ([descriptor, steps, blocks, forgedSteps]) => {
  const { decode } = await import("/verify/cbor.js");
  const finality = await import("/verify/finality.js");
  const { genesisValidators, nextValidators } = finality;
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
    blocks.map(([reader, epoch, data, claim]) =>
      orNull(() => {
        const [envelope, account] = [fromHex(claim.envelope ?? ""), fromHex(claim.account ?? "")];
        const decoded = { ...claim, envelope, account };
        return finality[reader](epochs[epoch], decode(fromHex(data)), decoded) ?? true;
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
        block = table.replicas[sender].coordinator.bytes_of(vote.digest)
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


class Case(NamedTuple):
    """The arguments for one of the page's functions that read a proof."""

    reader: str
    epoch: int
    proof: str
    claim: dict[str, object]

    def claiming(self, **changes: object) -> Case:
        return self._replace(claim=self.claim | changes)

    @property
    def parts(self) -> list[Any]:
        return [*cbor2.loads(bytes.fromhex(self.proof))]

    def with_part(self, index: int, part: Any) -> Case:
        parts = self.parts
        parts[index] = part
        return self._replace(proof=encode(parts).hex())


def keep(chain: StoredChain, block: ReplayedBlock) -> KeptState:
    header = block.header
    committed = Committed(header.height, block_hash(encode(header)), header, block.body, b"")
    kept, final = KeptBlock(committed, block.state.result), finality_of(chain, header.height)
    assert final is not None
    kept.finality = encode(final)
    return KeptState(kept, block.state)


def roll_case(chain: StoredChain, block: ReplayedBlock, slot: int) -> tuple[Case, object]:
    """Return a player's proof of a block's roll, and what the page should read from it."""
    kept, (roll,) = keep(chain, block), block.state.result.rolls
    claim = {"slot": slot, "account": kept.account_proof(slot).hex()}
    own = [row for row in roll.bets if row.player == slot]
    expected = {
        "serial": roll.serial,
        "number": roll.number,
        "dice": [*roll.dice],
        "chips": sum(row.profit - row.rake - row.lost - row.vig for row in own),
        "seed": recompute_seed(block.state.rolls[0].proof).hex(),
    }
    return Case("readRolls", block.header.epoch, kept.rolls_proof.hex(), claim), [expected]


def action_case(chain: StoredChain, block: ReplayedBlock, index: int) -> tuple[Case, object]:
    """Return the proof of one of a block's actions, and its receipt codes."""
    envelope, (slot, _, receipts) = block.body.actions[index], block.state.result.actions[index]
    claim = {"slot": slot, "height": block.header.height, "envelope": envelope.hex()}
    proof = keep(chain, block).block.action_proof(envelope).hex()
    return Case("readAction", block.header.epoch, proof, claim), [one.code for one in receipts]


def member_case(chain: StoredChain, block: ReplayedBlock, slot: int) -> Case:
    claim = {"slot": slot, "identity": block.state.membership.identity_of(slot).hex()}
    proof = keep(chain, block).member_proof(slot).hex()
    return Case("verifyMember", block.header.epoch, proof, claim)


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


def notarized_block(chain: StoredChain, blocks: list[ReplayedBlock]) -> Case:
    """Return a block proof with a valid notarization in place of a finalization certificate."""
    for block, child in pairwise(blocks):
        certificate = child.body.parent_cert
        if certificate and decode_as(certificate, Certificate).kind == VoteKind.NOTARIZE:
            final = FinalHeader(block.final.header, (), certificate)
            return member_case(chain, block, 0).with_part(0, encode(final))
    raise AssertionError("no block carries a notarization of its parent")


def test_browser_accepts_valid_finality_proofs_and_rejects_tampered_ones(
    static_page: Page, cluster: CrapsCluster
) -> None:
    assert cluster.table is not None
    descriptor = cluster.table.descriptor
    chain = chain_of_records(cluster.network.hosts[0].disk.records)
    blocks = list(replay(cluster.context, start_state(cluster.context, descriptor, b""), chain))
    seal = next(block for block in blocks if block.header.flags == BlockFlag.SEAL)
    final = finality_of(chain, seal.header.height)
    assert final is not None
    finalized = decode_as((final.header, *final.path)[-1], Header)
    assert finalized.height - seal.header.height in {0, 3}
    step = encode(build_epoch_change(seal.state.result, final))

    with_rolls = [block for block in blocks if block.state.result.rolls]
    busy = next(
        block for block in blocks if len({one[0] for one in block.state.result.actions}) > 1
    )
    member = member_case(chain, seal, 1)
    # Nobody is in slot 4 yet, so it has won nothing.
    honest = [roll_case(chain, block, slot) for block in with_rolls for slot in range(5)]
    honest += [action_case(chain, busy, 0), action_case(chain, busy, -1), (member, True)]
    cases = [case for case, _ in honest]
    assert {case.epoch for case in cases} == {0, 1}
    roll, action, other_action = cases[0], cases[-3], cases[-2]
    forged = [
        case._replace(proof=data)
        for case in (roll, action, member)
        for data in mutations(bytes.fromhex(case.proof))
    ]
    account = bytes.fromhex(str(roll.claim["account"]))
    forged += [roll.claiming(account=data) for data in mutations(account)]
    proof = decode_as(roll.parts[0], FinalHeader)
    forged += [roll.with_part(0, encode(other)) for other in with_bad_certificates(proof)]
    assert blocks[1] is not with_rolls[0], "the first block must not be the roll's parent"
    child = msgspec.structs.replace(proof, header=blocks[0].final.header, path=(proof.header,))
    count, index, content, path = roll.parts[2][0]
    forged += [
        roll._replace(epoch=1),
        roll.claiming(slot=1),
        roll.claiming(account=cases[5].claim["account"]),
        roll.with_part(2, [[count, count, content, path]]),
        roll.with_part(2, [[count, [index], content, path]]),
        roll.with_part(2, [[count, index, content, [*path, bytes(32)]]]),
        roll.with_part(2, [keep(chain, with_rolls[0]).block.receipts.prove(index - 1)]),
        # In an array that stands for bytes, the hash takes 281 for 25, but a decoder would not.
        roll.with_part(0, encode([[*proof.header], proof.path, proof.certificate])),
        action.claiming(height=busy.header.height + 1),
        action.claiming(envelope=other_action.claim["envelope"]),
        action.with_part(4, other_action.parts[4]),
        action.with_part(4, action.parts[4] * 2),
        member.claiming(slot=2),
        member_case(chain, seal, 2).claiming(identity=member.claim["identity"]),
        member_case(chain, blocks[0], 0).with_part(0, encode(child)),
        notarized_block(chain, blocks),
    ]
    results, steps = static_page.evaluate(
        VERIFY_JS, [encode(descriptor).hex(), [step.hex()], [*cases, *forged], mutations(step)]
    )
    assert results[: len(honest)] == [expected for _, expected in honest]
    assert results[len(honest) :] == [None] * len(forged)
    assert steps == [None] * MUTATIONS
