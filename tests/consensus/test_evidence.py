"""Tests of evidence against dealers and holders in the dice beacon (PROTOCOL 9.3).

Every offence must be provable, and the messages of honest nodes must never form evidence.
"""

from collections.abc import Callable
from itertools import product
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings, strategies as st

from consensus.beacon.state import BeaconState
from consensus.crypto.signing import Domain, parse_envelope, sign_envelope, verify
from consensus.encoding import decode_as, digest, encode
from consensus.evidence import (
    Evidence,
    FalseShare,
    Offence,
    OffenceKind,
    build_evidence,
    build_false_share,
    epoch_of,
    is_evidence,
    verify_evidence,
)
from consensus.protocol.effects import Now
from consensus.protocol.messages import FrameType, SystemItems, VoteKind, frame, vote_payload
from consensus.protocol.validators import ValidatorIndex, Validators
from consensus.vss.dealing import Dealing, ack_payload
from consensus.vss.reveal import RevealPayload, SecretId, secrets_digest
from tests.consensus.beacon.harness import (
    CHAIN,
    BeaconTable,
    assert_no_peer_faults,
    certify,
    count_frame_types,
    make_context,
    make_dealing,
    make_signers,
    proven_offences,
    sign_deal,
)

N = 4
VALIDATORS = make_context(N).validators
SIGNERS = make_signers(N)
DEALING = make_dealing(N, 2, 5, epoch=1)
OTHER_DEALING = make_dealing(N, 2, 6, epoch=1)


def check_evidence(proof: bytes, *, epoch: int = 1, chain: bytes = CHAIN) -> Offence | str:
    return verify_evidence(proof, VALIDATORS, chain, epoch, verify)


def sign_payload(signer: int, domain: Domain, payload: object) -> bytes:
    data = payload if isinstance(payload, bytes) else encode(payload)
    return sign_envelope(SIGNERS[signer], domain, CHAIN, data)


def sign_header(signer: int = 2, **fields: Any) -> bytes:
    return sign_payload(signer, Domain.DEAL, msgspec.structs.replace(DEALING.header, **fields))


def sign_ack_for(signer: int = 3, **fields: Any) -> bytes:
    return sign_payload(
        signer, Domain.ACK, ack_payload(msgspec.structs.replace(DEALING.header, **fields))
    )


SECRET_IDS = (
    SecretId(2, 5, 9, DEALING.header.root),
    SecretId(2, 6, 0, OTHER_DEALING.header.root),
)


def sign_reveal(signer: int = 1, **fields: Any) -> bytes:
    shares = (DEALING.shares[0][9], OTHER_DEALING.shares[1][0])
    payload = RevealPayload(1, 7, digest("block", b"close"), secrets_digest(SECRET_IDS), shares)
    return sign_payload(signer, Domain.REVEAL, msgspec.structs.replace(payload, **fields))


def make_false_share(**fields: Any) -> FalseShare:
    """Return evidence that holder 1 revealed holder 0's share, with `fields` replaced."""
    proof = build_false_share(
        sign_reveal(), SECRET_IDS, 0, DEALING.leaves[1][9], DEALING.shares_for(1).path(9)
    )
    return msgspec.structs.replace(decode_as(proof, FalseShare), **fields)


OTHER_ROOT: dict[str, Any] = {"root": digest("another", b"root")}


PROOFS = [
    build_evidence(Domain.DEAL, sign_header(), sign_header(**OTHER_ROOT)),
    encode(make_false_share()),
]


def test_conflicting_secret_sharings_and_false_shares_are_offences_of_their_signers() -> None:
    assert list(map(check_evidence, PROOFS)) == [
        Offence(offender=ValidatorIndex(2), kind=OffenceKind.TWO_DEALINGS, epoch=1, number=5),
        Offence(offender=ValidatorIndex(1), kind=OffenceKind.FALSE_SHARE, epoch=1, number=7),
    ]


def pair_as_evidence(domain: int, envelope_a: bytes, envelope_b: bytes) -> bytes:
    first, second = sorted(
        (envelope_a, envelope_b), key=lambda envelope: parse_envelope(envelope).payload
    )
    return encode(Evidence(3, domain, first, second))


INVALID_EVIDENCE: dict[str, Callable[[], bytes]] = {
    "the same header twice": lambda: pair_as_evidence(Domain.DEAL, sign_header(), sign_header()),
    "headers of two batches": lambda: pair_as_evidence(
        Domain.DEAL, sign_header(), sign_header(batch=6, **OTHER_ROOT)
    ),
    "headers of two epochs": lambda: pair_as_evidence(
        Domain.DEAL, sign_header(), sign_header(epoch=2, **OTHER_ROOT)
    ),
    "headers by two signers": lambda: pair_as_evidence(
        Domain.DEAL, sign_header(), sign_header(1, **OTHER_ROOT)
    ),
    "headers not signed by their dealer": lambda: pair_as_evidence(
        Domain.DEAL, sign_header(1), sign_header(1, **OTHER_ROOT)
    ),
    "headers out of order": lambda: encode(
        Evidence(
            3,
            Domain.DEAL,
            *sorted(
                (sign_header(), sign_header(**OTHER_ROOT)),
                reverse=True,
                key=lambda h: parse_envelope(h).payload,
            ),
        )
    ),
    "an unsigned header": lambda: pair_as_evidence(
        Domain.DEAL, sign_header(), sign_header(**OTHER_ROOT)[:-64] + bytes(64)
    ),
    "acks labeled as votes": lambda: pair_as_evidence(
        Domain.VOTE, sign_ack_for(), sign_ack_for(**OTHER_ROOT)
    ),
    "acks labeled as reveals": lambda: pair_as_evidence(
        Domain.REVEAL, sign_ack_for(), sign_ack_for(**OTHER_ROOT)
    ),
    "votes by a non-validator": lambda: pair_as_evidence(
        Domain.VOTE,
        *(
            sign_envelope(
                make_signers(9)[0],
                Domain.VOTE,
                CHAIN,
                vote_payload(VoteKind.NOTARIZE, 1, 5, digest("block", name)),
            )
            for name in (b"a", b"b")
        ),
    ),
    "a nullify vote that names a block": lambda: pair_as_evidence(
        Domain.VOTE,
        *(
            sign_payload(2, Domain.VOTE, vote_payload(kind, 1, 5, digest("block", b"")))
            for kind in (VoteKind.NULLIFY, VoteKind.FINALIZE)
        ),
    ),
    "actions": lambda: pair_as_evidence(Domain.ACTION, sign_header(), sign_header(**OTHER_ROOT)),
    "two acks of one batch": lambda: pair_as_evidence(
        Domain.ACK, sign_ack_for(), sign_ack_for(**OTHER_ROOT)
    ),
    "equivocation with the wrong item kind": lambda: encode(
        msgspec.structs.replace(
            decode_as(
                pair_as_evidence(Domain.DEAL, sign_header(), sign_header(**OTHER_ROOT)), Evidence
            ),
            item=2,
        )
    ),
    "a true share": lambda: encode(
        make_false_share(
            reveal=sign_reveal(shares=(DEALING.shares[1][9], OTHER_DEALING.shares[1][0]))
        )
    ),
    "no share": lambda: encode(make_false_share(reveal=sign_reveal(shares=(b"", b"")))),
    "an unsigned reveal": lambda: encode(make_false_share(reveal=sign_reveal()[:-64] + bytes(64))),
    "a reveal by a non-validator": lambda: encode(
        make_false_share(
            reveal=sign_envelope(
                make_signers(9)[0], Domain.REVEAL, CHAIN, parse_envelope(sign_reveal()).payload
            )
        )
    ),
    "a reveal signed as an ack": lambda: encode(
        make_false_share(reveal=sign_payload(1, Domain.ACK, parse_envelope(sign_reveal()).payload))
    ),
    "another holder's leaf": lambda: encode(
        make_false_share(leaf=DEALING.leaves[0][9], path=DEALING.shares_for(0).path(9))
    ),
    "another secret's leaf": lambda: encode(
        make_false_share(leaf=DEALING.leaves[1][8], path=DEALING.shares_for(1).path(8))
    ),
    "another secret of the roll": lambda: encode(make_false_share(position=1)),
    "a secret position out of range": lambda: encode(make_false_share(position=2)),
    "secret ids that the holder did not sign": lambda: encode(
        make_false_share(secrets=(msgspec.structs.replace(SECRET_IDS[0], index=8), SECRET_IDS[1]))
    ),
    "fewer secrets than shares": lambda: encode(
        make_false_share(
            secrets=SECRET_IDS[:1], reveal=sign_reveal(secrets=secrets_digest(SECRET_IDS[:1]))
        )
    ),
    "no path": lambda: encode(make_false_share(path=())),
    "a longer path": lambda: encode(
        make_false_share(path=(*DEALING.shares_for(1).path(9), bytes(32)))
    ),
    "a reveal of another epoch": lambda: encode(make_false_share(reveal=sign_reveal(epoch=2))),
    "a false share with the wrong item kind": lambda: encode(make_false_share(item=1)),
    "empty input": lambda: b"",
}


@pytest.mark.parametrize("case", INVALID_EVIDENCE)
def test_messages_that_are_honest_or_forged_or_unrelated_do_not_prove_cheating(case: str) -> None:
    assert isinstance(check_evidence(INVALID_EVIDENCE[case]()), str)


def test_reading_the_epoch_of_evidence_fails_for_an_unsupported_signature_domain() -> None:
    assert isinstance(epoch_of(INVALID_EVIDENCE["actions"]()), str)


@pytest.mark.parametrize("proof", PROOFS)
def test_evidence_is_valid_only_for_its_chain_and_epoch(proof: bytes) -> None:
    assert is_evidence(proof)
    assert epoch_of(proof) == 1
    assert not isinstance(check_evidence(proof), str)
    assert isinstance(check_evidence(proof, epoch=0), str)
    assert isinstance(check_evidence(proof, chain=digest("chain", b"another")), str)


@pytest.mark.parametrize("proof", PROOFS)
def test_evidence_is_invalid_if_its_signer_is_not_in_the_validator_set(proof: bytes) -> None:
    offence = check_evidence(proof)
    assert not isinstance(offence, str)
    keys = tuple(key for key in VALIDATORS.keys if key != VALIDATORS.keys[offence.offender])
    others = Validators(keys, VALIDATORS.leader_seed)
    assert verify_evidence(proof, others, CHAIN, 1, verify) == "evidence signer is not a validator"


@pytest.mark.slow
@given(data=st.data())
@settings(max_examples=150)
def test_evidence_with_any_flipped_bit_is_invalid(data: st.DataObject) -> None:
    proof = data.draw(st.sampled_from(PROOFS))
    offset, bit = data.draw(st.integers(0, len(proof) - 1)), data.draw(st.integers(0, 7))
    corrupted = proof[:offset] + bytes((proof[offset] ^ 1 << bit,)) + proof[offset + 1 :]
    assert isinstance(check_evidence(corrupted), str)


# Framing attacks, by an attacker that has every message that honest nodes have signed.


def sent_envelopes(table: BeaconTable) -> dict[Domain, list[bytes]]:
    """Return the distinct deal headers, acks and reveals that the nodes sent, by domain."""
    by_domain: dict[Domain, dict[bytes, None]] = {
        Domain.DEAL: {},
        Domain.ACK: {},
        Domain.REVEAL: {},
    }
    for _, _, data in table.sent:
        match FrameType(data[0]):
            case FrameType.DEAL:
                envelope = decode_as(data[1:], tuple[bytes, bytes, bytes])[0]
                by_domain[Domain.DEAL][envelope] = None
            case FrameType.ACK | FrameType.REVEAL:
                by_domain[Domain(data[0])][data[1:]] = None
            case _:
                pass
    return {domain: list(envelopes) for domain, envelopes in by_domain.items()}


@pytest.mark.slow
def test_no_pair_of_honest_messages_proves_cheating_even_across_restarts() -> None:
    table = BeaconTable(N, seed=3, jitter_ms=200)
    frame_counter = iter(range(10**9))
    table.frame_filter = lambda _recipient, _sender, data: (
        () if next(frame_counter) % 5 == 0 else (data, data)
    )
    for round_ in range(12):
        table.run(300)
        table.add_block(close=table.state.can_close())
        table.crash(round_ % N)
        table.run(50)
        table.restart(round_ % N)
    for _ in range(3):
        table.run(4_000)
        table.add_block(close=table.state.can_close())
    assert table.settled
    by_domain = sent_envelopes(table)
    assert all(len(envelopes) >= N for envelopes in by_domain.values()), count_frame_types(
        table.sent
    )
    all_envelopes = [envelope for envelopes in by_domain.values() for envelope in envelopes]
    for envelope_a, envelope_b in product(all_envelopes, repeat=2):
        for domain in (Domain.VOTE, Domain.DEAL, Domain.ACK):
            assert isinstance(check_pair(domain, envelope_a, envelope_b), str)
    for node in range(N):
        assert table.nodes[node].beacon.evidence == ()
    assert_no_peer_faults(table)


def check_pair(domain: Domain, envelope_a: bytes, envelope_b: bytes) -> Offence | str:
    proof = encode(Evidence(3, domain, envelope_a, envelope_b))
    return verify_evidence(proof, VALIDATORS, CHAIN, 0, verify)


def test_honestly_revealed_share_cannot_be_proven_false_with_any_share_commitment() -> None:
    table = BeaconTable(N)
    table.deal_secrets()
    for _ in range(3):
        table.roll()
    reveals = sent_envelopes(table)[Domain.REVEAL]
    assert len(reveals) == 3 * N
    ids_by_roll = [
        tuple(
            SecretId(d, 0, index, table.nodes[0].beacon._held[d, 0].shares.header.root)
            for d in range(N)
        )
        for index in range(3)
    ]
    attempts = 0
    for envelope, secret_ids, position, holder in product(reveals, ids_by_roll, range(N), range(N)):
        held_shares = table.nodes[holder].beacon._held[secret_ids[position].dealer, 0].shares
        for index in range(4):
            leaf = table.context.leaf_scheme(secret_ids[position].dealer, 0).leaf(
                index, holder, held_shares.shares[index]
            )
            proof = build_false_share(envelope, secret_ids, position, leaf, held_shares.path(index))
            assert isinstance(verify_evidence(proof, VALIDATORS, CHAIN, 0, verify), str)
            attempts += 1
    assert attempts == 3 * N * 3 * N * N * 4


# Detecting offences.


def deal_to(table: BeaconTable, recipient: int, dealer: int, **fields: Any) -> None:
    """Deliver a dealing for the dealer's batch 0, with header `fields` replaced, to a holder."""
    dealing = make_dealing(table.n, dealer)
    dealing.header = msgspec.structs.replace(dealing.header, **fields)
    table.deliver_dealing(dealing, recipient)


def test_conflicting_secret_sharings_are_detected_even_if_neither_has_valid_shares() -> None:
    table = BeaconTable(N)
    table.crash(2)
    for root in (bytes(32), bytes([1]) * 32):
        deal_to(table, 0, 2, root=root)
    assert proven_offences(table, 0) == [(2, OffenceKind.TWO_DEALINGS)]


def test_conflicting_secret_sharing_is_detected_in_a_deal_certificate_and_in_a_block() -> None:
    table = BeaconTable(N)
    for node in (2, 3):
        table.crash(node)
    for holder in (0, 1):
        deal_to(table, holder, 2)
    other = make_dealing(N, 2, epoch=0)
    other.header = msgspec.structs.replace(other.header, root=digest("another", b"root"))
    certificate = encode(certify(other, N, (0, 1, 2, 3)))
    table.deliver(0, 1, frame(FrameType.SYSTEM_ITEMS, SystemItems((certificate,))))
    assert proven_offences(table, 0) == [(2, OffenceKind.TWO_DEALINGS)]
    assert_no_peer_faults(table)
    state = table.state.fork()
    assert state.add_certificate(certificate) is None
    table.nodes[1].beacon.finalized(
        state, table.now, block=bytes(32), needed=True, items=(certificate,)
    )
    assert proven_offences(table, 1) == [(2, OffenceKind.TWO_DEALINGS)]


def test_conflicting_secret_sharing_is_detected_after_the_first_one_is_on_the_chain() -> None:
    table = BeaconTable(N)
    table.deal_secrets()
    deal_to(table, 0, 2, root=bytes(32))
    assert proven_offences(table, 0) == [(2, OffenceKind.TWO_DEALINGS)]


@pytest.mark.parametrize("share", [bytes(32), b"\xff" * 32, bytes(31)])
def test_false_or_malformed_share_becomes_evidence_even_after_reconstruction(
    share: bytes,
) -> None:
    table = BeaconTable(N)
    table.deal_secrets()
    table.frame_filter = lambda _recipient, sender, data: () if sender == 3 else (data,)
    table.add_block(close=True)
    table.run(100)
    beacon = table.nodes[0].beacon
    assert beacon.items(table.state)
    table.deliver(0, 3, frame(FrameType.REVEAL, table.make_reveal(3, shares=(share,) * N)))
    assert proven_offences(table, 0) == [(3, OffenceKind.FALSE_SHARE)]


def test_early_false_share_becomes_evidence_once_the_block_that_closes_betting_is_final() -> None:
    table = BeaconTable(N)
    table.deal_secrets()
    table.add_block(close=True)
    early_reveal = table.make_reveal(3, shares=(bytes(32),) * N)
    table = BeaconTable(N)
    table.deal_secrets()
    table.deliver(0, 3, frame(FrameType.REVEAL, early_reveal))
    table.frame_filter = lambda _recipient, sender, data: () if sender == 3 else (data,)
    table.add_block(close=True)
    table.run(5_000)
    assert proven_offences(table, 0) == [(3, OffenceKind.FALSE_SHARE)]


def test_false_share_becomes_evidence_when_a_block_settles_the_roll_first() -> None:
    table = BeaconTable(N)
    table.deal_secrets()
    table.frame_filter = lambda recipient, sender, data: (
        () if 3 in {recipient, sender} or recipient == 0 else (data,)
    )
    table.add_block(close=True)
    table.deliver(0, 3, frame(FrameType.REVEAL, table.make_reveal(3, shares=(bytes(32),) * N)))
    table.run(100)
    beacon = table.nodes[0].beacon
    assert not beacon.items(table.state)  # node 0 has only its own share and a false one
    [item] = table.nodes[1].beacon.items(table.state)
    state = BeaconState.from_leaves(beacon._context, table.state.leaves())
    state.bind(table.hash)
    assert not isinstance(state.settle(item), str)
    beacon.finalized(state, table.now, block=bytes(32), needed=False, items=(item,))
    assert proven_offences(table, 0) == [(3, OffenceKind.FALSE_SHARE)]


def test_validator_reveals_no_share_of_a_secret_sharing_other_than_the_certified_one() -> None:
    table = BeaconTable(N)
    table.crash(2)
    deal_to(table, 0, 2)
    other = make_dealing(N, 2, batch=0, epoch=0)
    certified = type(other)(CHAIN, 0, 2, 0, t=3, n=N, entropy=digest("entropy", b"twin"))
    for holder in (1, 3):
        table.deliver_dealing(certified, holder)
    state = table.state.fork()
    assert state.add_certificate(encode(certify(certified, N, (1, 2, 3), (0,)))) is None
    table.finalize_state(state)
    table.deal_secrets()
    settled = table.roll(5_000)
    assert settled is not None
    assert settled.faulty == ()
    reveal_0 = next(data for _, sender, data in table.sent if (sender, data[0]) == (0, 5))
    shares = decode_as(parse_envelope(reveal_0[1:]).payload, RevealPayload).shares
    assert [bool(share) for share in shares] == [True, True, False, True]
    for node in (0, 1, 3):
        assert {offender for offender, _ in proven_offences(table, node)} <= {2}
        assert {report.peer for report in table.nodes[node].fault_reports} <= {2}


def test_share_ack_of_another_epoch_with_an_unknown_key_is_not_a_peer_fault() -> None:
    table = BeaconTable(N)
    table.run(10)
    current = table.nodes[0].beacon._dealer.current
    assert current is not None
    late = ack_payload(msgspec.structs.replace(current[0], epoch=1))
    old_key = next(key for key in make_signers(7) if key.public_key not in VALIDATORS.keys)
    late_ack = sign_envelope(old_key, Domain.ACK, CHAIN, late)
    table.deliver(0, 3, frame(FrameType.ACK, late_ack))
    assert_no_peer_faults(table)


def test_rolled_back_validator_is_not_blamed_for_acking_two_conflicting_secret_sharings() -> None:
    """The rolled-back holder cannot detect the first dealing. Only the dealer equivocated."""
    table = BeaconTable(N, needs_secrets=False)
    table.crash(2)
    acks, headers = [], []
    for entropy in (digest("entropy", b"first"), digest("entropy", b"second")):
        dealing = Dealing(CHAIN, 0, 2, 0, t=3, n=N, entropy=entropy)
        headers.append(sign_deal(dealing, N))
        table.sent.clear()
        table.deliver_dealing(dealing, 1)
        [(_, _, ack_frame)] = table.sent
        acks.append(ack_frame[1:])
        table.nodes[1].disk.clear()
        table.restart(1)
    assert parse_envelope(acks[0]).payload != parse_envelope(acks[1]).payload
    assert isinstance(check_evidence(pair_as_evidence(Domain.ACK, *acks), epoch=0), str)
    offence = check_evidence(build_evidence(Domain.DEAL, *headers), epoch=0)
    assert offence == Offence(
        offender=ValidatorIndex(2), kind=OffenceKind.TWO_DEALINGS, epoch=0, number=0
    )


def restart_with_incomplete_journal(table: BeaconTable, node: int, *, keeps_records: bool) -> None:
    """Restart a node, with or without its records, and mark its journal as incomplete."""
    table.nodes[node].beacon = table.make_beacon(
        node, table.nodes[node].disk if keeps_records else ()
    )
    table.nodes[node].beacon.set_journal_complete(Now(0, 0), complete=False)
    table.sent.clear()
    table.notify_final(node)


@pytest.mark.slow
@pytest.mark.parametrize("keeps_records", [True, False])
def test_node_with_incomplete_journal_deals_no_new_dice_secrets(keeps_records: bool) -> None:
    table = BeaconTable(N)
    table.deal_secrets()
    restart_with_incomplete_journal(table, 1, keeps_records=keeps_records)
    for _ in range(40):
        table.roll()
    frame_counts = count_frame_types([sent for sent in table.sent if sent[1] == 1])
    assert frame_counts["REVEAL"] > 40
    assert not frame_counts["DEAL"]
    assert not any(proven_offences(table, node) for node in range(N))
    assert_no_peer_faults(table)


def test_node_restarted_with_incomplete_journal_does_not_resume_dealing_dice_secrets() -> None:
    table = BeaconTable(N, frame_filter=lambda _recipient, _sender, _data: ())
    table.run(10)
    restart_with_incomplete_journal(table, 1, keeps_records=True)
    table.frame_filter = lambda _recipient, _sender, data: (data,)
    table.run(5_000)
    frame_counts = count_frame_types([sent for sent in table.sent if sent[1] == 1])
    assert not frame_counts["DEAL"]


def test_node_stops_dealing_dice_secrets_while_its_journal_is_marked_incomplete() -> None:
    table = BeaconTable(N, frame_filter=lambda _recipient, _sender, _data: ())
    table.run(10)
    beacon = table.nodes[1].beacon
    assert beacon._dealer.current is not None
    beacon.set_journal_complete(table.now, complete=False)
    table.sent.clear()
    table.frame_filter = lambda _recipient, _sender, data: (data,)
    table.run(5_000)
    frame_counts = count_frame_types([sent for sent in table.sent if sent[1] == 1])
    assert not frame_counts["DEAL"]
    beacon.set_journal_complete(table.now, complete=True)
    table.perform_effects(1)
    table.run(5_000)
    assert count_frame_types([sent for sent in table.sent if sent[1] == 1])["DEAL"]
