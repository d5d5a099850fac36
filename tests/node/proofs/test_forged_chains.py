"""The audit and the prover name the one defect of a stored chain, or of a request for a proof."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import Domain, SigningKey, sign_envelope
from consensus.encoding import decode_as, encode
from consensus.protocol.effects import EpochKeysLogged, VoteLogged
from consensus.protocol.messages import (
    BODY_BYTES_MAX,
    NO_DIGEST,
    BlockFlag,
    Body,
    Certificate,
    Header,
    VoteKind,
    VotePayload,
    block_hash,
    body_hash,
)
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, PlaceBets
from node.proofs.audit import audit_data_dir
from node.proofs.bet_outcome import BetId
from node.proofs.lineage import Lineage
from node.proofs.prover import Prover
from node.proofs.replay import MissingError, RefutedError, StoredChain, prove_epochs, replay
from node.proofs.verifier import MAGIC, Bundle
from node.replica.epoch_change import EpochChange
from node.replica.membership import EPOCH_MS_MIN, Membership, SetVote, genesis_members
from node.replica.outbox import PREVIEWED_MAX
from node.replica.state import genesis_state
from node.storage.store import FinalBlock
from tests.node.proof_fixtures import with_fields
from tests.node.signed_table import SignedTable

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

PAIR = PlaceBets(0, ((CrapsBet.FIELD, 0, 5), (CrapsBet.ANY_SEVEN, 0, 5)))


@pytest.fixture(scope="module")
def table() -> SignedTable:
    """A table with a roll in each of two epochs, an operation with two bets, and refused bets."""
    table = SignedTable()
    table.play(1, limit_ms=300_000)
    assert not table.submit_and_wait(0, PAIR).code
    # A node refuses a bad bet without a block, unless the batch is too large to try out first.
    table.submit(0, *[PlaceBet(1, CrapsBet.FIELD, 0, 5)] * (PREVIEWED_MAX + 1))
    table.submit_and_wait(1, SetVote(0))
    table.network.run(table.network.now_ms + EPOCH_MS_MIN + 5_000)
    for player in range(4):  # A scripted shooter who has another bet makes no line bet.
        table.submit(player, PlaceBet(0, CrapsBet.PASS, 0, 10))
    table.play(len(table.rolls) + 1, limit_ms=300_000)
    table.settle()
    assert table.replicas[0].final.membership.epoch == 1
    return table


def final_of(table: SignedTable, height: int) -> FinalBlock:
    final = table.chain.final(height)
    assert final is not None
    return final


def with_block(chain: StoredChain, height: int, final: FinalBlock | None) -> StoredChain:
    return replace(chain, final=lambda other: final if other == height else chain.final(other))


def test_block_that_is_missing_misplaced_or_too_large_is_named(table: SignedTable) -> None:
    with pytest.raises(MissingError, match="block 2 is missing"):
        table.replay_blocks(with_block(table.chain, 2, None))
    final = final_of(table, 2)
    body = with_fields(decode_as(final.body, Body), system=(bytes(BODY_BYTES_MAX // 16),) * 17)
    header = encode(with_fields(decode_as(final.header, Header), body_hash=body_hash(body)))
    for forged, match in (
        (final._replace(hash=bytes(32)), "it is stored under the wrong hash"),
        (final_of(table, 3), "its header has height 3"),
        (FinalBlock(block_hash(header), header, encode(body), b""), "its items total"),
    ):
        with pytest.raises(RefutedError, match=f"block 2: {match}"):
            table.replay_blocks(with_block(table.chain, 2, forged))


def test_epoch_ends_only_with_a_valid_certificate_for_its_seal(table: SignedTable) -> None:
    (seal,) = (block for block in table.replay_blocks() if block.header.flags == BlockFlag.SEAL)
    chain = with_block(table.chain, seal.header.height, seal.final._replace(certificate=b""))
    with pytest.raises(MissingError, match="seals epoch 0, but its certificate is missing"):
        table.replay_blocks(replace(chain, seals={}))
    certificate = decode_as(chain.seals[0], Certificate)
    forged = with_fields(certificate, signatures=certificate.signatures[::-1])
    with pytest.raises(RefutedError, match=r"the seal at block .* is not signed by"):
        table.replay_blocks(replace(chain, seals={0: encode(forged)}))


def test_chain_whose_first_validator_has_an_invalid_key_is_refuted(table: SignedTable) -> None:
    founder = genesis_members(table.signed_table.descriptor)[0]
    member = with_fields(founder, keys=with_fields(founder.keys, consensus_key=bytes(32)))
    state = genesis_state(table.context, Membership.genesis((member,), (0,)))
    with pytest.raises(RefutedError, match="not an acceptable Ed25519 key"):
        next(replay(table.context, state, table.chain))


def test_signed_epoch_change_needs_a_merkle_path_and_valid_keys(table: SignedTable) -> None:
    (encoded,) = decode_as(table.prove_roll(len(table.rolls))[len(MAGIC) :], Bundle).epochs
    change = decode_as(encoded, EpochChange)
    for forged, match in (
        (with_fields(change, path=(*change.path, bytes(32))), "invalid Merkle path"),
        (with_fields(change, validator_keys=()), "invalid validator set for epoch 1"),
    ):
        with pytest.raises(RefutedError, match=match):
            prove_epochs(table.signed_table, [encode(forged)], lambda *_signed: True)


def test_audit_refutes_own_votes_that_are_forged_or_in_conflict(
    table: SignedTable, tmp_path: Path
) -> None:
    own = next(
        r.vote_seed for r in table.records if isinstance(r, EpochKeysLogged) and r.epoch == 1
    )

    def vote(kind: VoteKind, seed: bytes = own, chain_id: bytes = table.chain_id) -> VoteLogged:
        digest = NO_DIGEST if kind == VoteKind.NULLIFY else final_of(table, 1).hash
        payload = encode(VotePayload(kind, 1, 999, digest))
        envelope = sign_envelope(SigningKey(seed), Domain.VOTE, chain_id, payload)
        return VoteLogged(kind=kind, epoch=1, view=999, digest=digest, envelope=envelope)

    nullify = vote(VoteKind.NULLIFY)
    audit_data_dir(table.write(tmp_path / "valid", [*table.records, nullify]), None)
    for name, votes, match in (
        ("signer", [vote(VoteKind.NULLIFY, seed=bytes(32))], "has an unknown signer"),
        ("view", [with_fields(nullify, view=998)], "does not match its signed payload"),
        ("table", [vote(VoteKind.NULLIFY, chain_id=bytes(32))], "has an invalid signature"),
        ("conflict", [nullify, vote(VoteKind.FINALIZE)], "conflicting votes for view 999"),
    ):
        with pytest.raises(RefutedError, match=match):
            audit_data_dir(table.write(tmp_path / name, [*table.records, *votes]), None)


def test_prover_says_why_an_id_names_no_single_accepted_bet(table: SignedTable) -> None:
    pair = next(bet.id for bet in table.bets if bet.id.part)
    refused = next(
        BetId(result.height, PREVIEWED_MAX)
        for result in table.results
        if any(len(receipts) > PREVIEWED_MAX for *_, receipts in result.actions)
    )
    for bet_id, match in (
        (replace(pair, part=None), "placed several bets: choose one of"),
        (replace(pair, part=2), r"has no bet \d+\.\d+\.2"),
        (refused, "the table refused .* prove that with --operation"),
    ):
        with pytest.raises(OperatorError, match=match):
            table.prove(bet_id)


def test_prover_verifies_only_the_latest_votes_and_their_hashes_cover_the_rest(table, monkeypatch):
    height = next(result.height for result in table.results if result.rolls)

    def prove(chain):
        checked = []
        lineage = Lineage(
            table.signed_table, chain, lambda *each: checked.append(each) or table.verify(*each)
        )
        return Prover(lineage).prove_roll(1, None, height), len(checked)

    expected, all_checks = prove(table.chain)
    monkeypatch.setattr("node.proofs.reader.CERTIFIED_BLOCKS", 0)
    assert prove(table.chain)[0] == expected
    monkeypatch.setattr("node.proofs.reader.CERTIFIED_BLOCKS", 1)
    assert prove(table.chain)[1] < all_checks

    first = final_of(table, 1)
    header = encode(replace(old := decode_as(first.header, Header), time_ms=old.time_ms - 1))
    forged = FinalBlock(block_hash(header), header, first.body, b"")
    with pytest.raises(RefutedError):
        prove(with_block(table.chain, 1, forged))
    last = final_of(table, height)
    with pytest.raises(RefutedError, match=f"block {height}: "):
        prove(with_block(table.chain, height, last._replace(certificate=first.certificate)))


def test_prover_says_why_a_roll_has_no_proof(
    table: SignedTable, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(OperatorError, match="there is no settled roll 99"):
        table.prove_roll(99)
    height = next(result.height for result in table.results if result.rolls)
    chain = with_block(table.chain, height, final_of(table, height)._replace(certificate=b""))
    chain = replace(with_block(chain, height + 1, None), newest=height)
    with pytest.raises(MissingError, match=f"shows that block {height} is final"):
        Prover(Lineage(table.signed_table, chain, table.verify)).prove_roll(1, None)
    monkeypatch.setattr("node.proofs.prover.BUNDLE_BYTES_MAX", 100)
    with pytest.raises(OperatorError, match="but the limit is 100"):
        table.prove_roll(1)
