"""Tests of consensus and beacon rules that simulations rarely reach (PROTOCOL 7 to 11)."""

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import Domain, Envelope, sign_envelope, verify
from consensus.encoding import Digest, encode
from consensus.evidence import ITEM_EVIDENCE, Evidence, verify_evidence
from consensus.protocol.effects import BlockLogged, FinalLogged, Halt
from consensus.protocol.messages import (
    NO_DIGEST,
    BlockHash,
    FrameType,
    GetCert,
    RevealPaths,
    Status,
    SystemItems,
    VotePayload,
    frame,
)
from consensus.simplex.chain import OPEN_BLOCKS_MAX, Chain, Tip, genesis, parse_block
from tests.consensus.beacon.harness import CHAIN, BeaconTable, certify, make_dealing
from tests.consensus.counter_app import Counter
from tests.consensus.simplex.harness import (
    CHAIN_ID,
    FINALIZE,
    NOTARIZE,
    NULLIFY,
    WALL_MS,
    BuiltBlock,
    CoordinatorHarness,
)

# Consensus.


def test_node_halts_at_startup_if_a_stored_final_block_fails_to_execute() -> None:
    harness = CoordinatorHarness()
    good = harness.make_block(1)
    bad = BuiltBlock(replace(good.header, state_root=bytes(32)), good.body)
    harness.disk = [
        BlockLogged(hash=bad.hash, height=1, view=1, header=bad.header_bytes, body=bad.body_bytes),
        FinalLogged(height=1, view=1, hash=bad.hash, certificate=b""),
    ]
    harness.start_coordinator()
    (halt,) = [effect for effect in harness.effects if isinstance(effect, Halt)]
    assert "height 1 is invalid on this node (state root differs)" in halt.reason
    harness.add_action()
    harness.advance(10_000)
    assert harness.sent_votes() == []


def test_non_final_block_evicted_from_memory_is_reloaded_from_the_journal() -> None:
    harness = CoordinatorHarness()
    blocks = [harness.make_block(1, actions=(b"%d" % i,), time_ms=WALL_MS + i) for i in range(2)]
    stored = {block.hash: (block.header_bytes, block.body_bytes, b"") for block in blocks}
    base = genesis(CHAIN_ID)
    chain = Chain(
        Counter(base.hash), base, lambda block_hash: stored.get(BlockHash(Digest(block_hash)))
    )
    assert len(chain._open) == 0
    loaded = chain.get(blocks[0].hash)
    assert loaded is not None
    assert loaded.header == blocks[0].header
    assert loaded.logged, "a block loaded from the journal must not be stored again"
    assert chain.get(blocks[0].hash) is loaded
    assert chain.get(bytes(32)) is None
    for view in range(2, OPEN_BLOCKS_MAX + 2):
        header = replace(blocks[1].header, view=view)
        later = BuiltBlock(header, blocks[1].body)
        chain.add(parse_block(later.header_bytes, later.body_bytes))
    reloaded = chain.get(blocks[0].hash)
    assert reloaded is not loaded
    assert reloaded is not None
    assert reloaded.header == blocks[0].header


def test_coordinator_ignores_status_and_certificate_requests_of_another_epoch() -> None:
    harness = CoordinatorHarness()
    harness.receive_proposal(harness.make_block(1))
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, harness.make_block(1).hash))
    harness.advance()
    request = Status(1, 1, 9, 9, 9, bytes(32), 1, 0)
    harness.receive(harness.others[0], FrameType.STATUS, request)
    harness.receive(harness.others[0], FrameType.GET_CERT, GetCert(1, 1))
    harness.advance()
    assert harness.effects == []
    harness.receive(harness.others[0], FrameType.STATUS, with_epoch(request, 0))
    harness.receive(harness.others[0], FrameType.GET_CERT, GetCert(0, 1))
    harness.advance()
    assert len(harness.sent_frames(FrameType.STATUS)) == 1
    assert len(harness.sent_frames(FrameType.CERTIFICATE)) >= 1


def with_epoch(status: Status, epoch: int) -> Status:
    return replace(status, epoch=epoch)


def test_finalization_of_a_snapshots_block_is_verified_before_it_is_stored() -> None:
    harness = CoordinatorHarness()
    # The snapshot's block became final through a descendant's finalization.
    base = Tip(5, 2, harness.make_block(1).hash, WALL_MS)
    harness.start_coordinator(base, records=())
    sender = harness.others[0]
    good = harness.make_certificate(FINALIZE, 2, base.hash)
    forged = replace(good, signatures=good.signatures[::-1])
    harness.receive_certificate(forged, sender=sender)
    harness.advance()
    assert harness.peer_faults() == [(sender, "invalid certificate")]
    harness.receive_certificate(good)
    harness.advance()
    harness.receive(sender, FrameType.GET_CERT, GetCert(0, 2))
    harness.advance()
    ((_, data),) = harness.sent_frames(FrameType.CERTIFICATE)
    assert data == encode(good)


def test_leaders_nullify_vote_is_rejected_if_its_signature_is_invalid() -> None:
    harness = CoordinatorHarness(n=7)
    leader = harness.validators.leader(1)
    payload = encode(VotePayload(NULLIFY, 0, 1, NO_DIGEST))
    forged = Envelope(harness.validators.kids[leader], payload, bytes(64))
    harness.receive(leader, FrameType.VOTE, forged)
    harness.advance()
    assert harness.sent_votes() == []
    assert harness.peer_faults() == [(leader, "invalid vote signature")]


def test_evidence_with_wrong_item_kind_or_malformed_vote_digest_is_rejected() -> None:
    harness = CoordinatorHarness()
    vote_a, vote_b = (harness.sign_vote(1, NOTARIZE, 1, bytes([i]) * 32) for i in (1, 2))
    notarize_without_digest = harness.sign_vote(1, NOTARIZE, 1, NO_DIGEST)
    nullify_with_digest = harness.sign_vote(1, NULLIFY, 1, bytes([1]) * 32)
    final = harness.sign_vote(1, FINALIZE, 1, bytes([1]) * 32)

    def check_evidence(item: int, first: bytes, second: bytes) -> object:
        proof = encode(Evidence(item, Domain.VOTE, first, second))
        return verify_evidence(proof, harness.validators, CHAIN_ID, 0, verify)

    assert not isinstance(check_evidence(ITEM_EVIDENCE, vote_a, vote_b), str)
    assert check_evidence(2, vote_a, vote_b) == "item 2 is not evidence"
    for first, second in ((notarize_without_digest, vote_b), (nullify_with_digest, final)):
        assert "must have a zero digest, and other votes must name a block" in str(
            check_evidence(3, first, second)
        )


# Dice beacon.


@pytest.mark.parametrize("reveal", [b"", b"\x80", bytes(40)])
def test_share_proofs_with_a_malformed_share_reveal_are_a_peer_fault(reveal: bytes) -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    table.add_block(close=True)
    table.deliver(0, 1, frame(FrameType.REVEAL_PATHS, RevealPaths(reveal, ())))
    assert len(table.peer_faults(0)) == 1
    assert table.peer_faults(0)[0][1].startswith("a reveal with paths is malformed")


def test_secret_sharing_certificate_of_another_epoch_is_ignored_and_malformed_one_reported() -> (
    None
):
    table = BeaconTable(4, needs_secrets=False)
    other = make_dealing(4, 1, epoch=1)
    other_epoch = encode(certify(other, 4, (0, 1, 2, 3)))
    good = certify(make_dealing(4, 1), 4, (0, 1, 2, 3))
    malformed = encode(replace(good, deal=b"\x80"))
    table.deliver(0, 2, frame(FrameType.SYSTEM_ITEMS, SystemItems((other_epoch, encode(good)))))
    assert table.peer_faults(0) == []
    assert table.nodes[0].beacon.items(table.state) == (encode(good),)
    table.deliver(0, 2, frame(FrameType.SYSTEM_ITEMS, SystemItems((malformed,))))
    assert len(table.peer_faults(0)) == 1


def test_secret_sharing_with_out_of_range_dealer_index_is_not_stored() -> None:
    table = BeaconTable(4, needs_secrets=False)
    dealing = make_dealing(4, 1)
    dealing.header = replace(dealing.header, dealer=100)
    deal = sign_envelope(table.signers[1], Domain.DEAL, CHAIN, encode(dealing.header))
    table.deliver_dealing(dealing, 0, sender=1, deal=deal)
    assert (table.nodes[0].disk, table.sent) == ([], [])


def test_same_secret_sharing_with_another_signature_is_acked_and_is_not_evidence() -> None:
    table = BeaconTable(4, needs_secrets=False)
    dealing = make_dealing(4, 1)
    table.deliver_dealing(dealing, 0)
    # One payload can have many valid signatures, so only the payload identifies a dealing.
    beacon = table.nodes[0].beacon
    held = beacon._held[1, 0]
    beacon._held[1, 0] = replace(held, deal=held.deal[:-64] + bytes(64))
    table.deliver_dealing(dealing, 0)
    assert [(recipient, sender) for recipient, sender, _ in table.sent] == [(1, 0)] * 2
    assert beacon.evidence == ()
    assert table.peer_faults(0) == []
