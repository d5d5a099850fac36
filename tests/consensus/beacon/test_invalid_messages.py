"""Tests that the beacon reports or ignores every invalid message from a peer (PROTOCOL 11)."""

from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given, settings, strategies as st
from msgspec.structs import replace

from consensus.beacon.block_items import SETTLE_KIND, RollProof
from consensus.beacon.state import SettledRoll
from consensus.crypto.merkle import MerkleTree
from consensus.crypto.signing import Domain, KeyId, build_envelope, parse_envelope, sign_envelope
from consensus.encoding import DecodeError, decode_as, encode
from consensus.evidence import OffenceKind
from consensus.protocol.effects import PeerFault
from consensus.protocol.messages import (
    FrameType,
    GetReveal,
    RevealPaths,
    SystemItems,
    frame,
    parse_frame,
)
from consensus.protocol.validators import ValidatorIndex
from consensus.vss.dealing import ack_payload
from consensus.vss.reveal import RevealPayload, SecretId, secrets_digest
from tests.consensus.beacon.harness import (
    CHAIN,
    BeaconTable,
    assert_no_peer_faults,
    certify,
    count_frame_types,
    make_dealing,
    proven_offences,
    sign_deal,
)


def test_second_secret_sharing_for_one_batch_is_evidence_of_cheating_and_is_not_acked() -> None:
    table = BeaconTable(4)
    table.run(100)
    table.sent.clear()
    held = table.nodes[2].beacon._held[1, 0]
    table.deliver_dealing(make_dealing(4, 1), 2)
    assert table.sent == []
    assert table.nodes[2].beacon._held[1, 0] is held
    assert table.peer_faults(2) == [(1, "dealer 1 signed two dealings for batch 0")]
    assert proven_offences(table, 2) == [(1, OffenceKind.TWO_DEALINGS)]
    # This also works after a restart, because the acked dealing is in the journal.
    table.restart(2)
    table.deliver_dealing(make_dealing(4, 1), 2)
    assert proven_offences(table, 2) == [(1, OffenceKind.TWO_DEALINGS)]


def test_retransmitted_secret_sharing_is_acked_again_with_the_same_bytes() -> None:
    table = BeaconTable(4, needs_secrets=False)
    for _ in range(3):
        table.deliver_dealing(make_dealing(4, 1), 0)
    table.restart(0)
    table.deliver_dealing(make_dealing(4, 1), 0)
    assert [(recipient, sender) for recipient, sender, _ in table.sent] == [(1, 0)] * 4
    assert len({data for _, _, data in table.sent}) == 1
    assert len(table.nodes[0].disk) == 1


def test_secret_sharing_replayed_by_another_peer_is_reported_and_not_acked() -> None:
    table = BeaconTable(4, needs_secrets=False)
    table.deliver_dealing(make_dealing(4, 1), 0)
    table.sent.clear()
    table.deliver_dealing(make_dealing(4, 1), 0, sender=2)
    assert table.sent == []
    assert table.peer_faults(0) == [(2, "the sender of a dealing is not its dealer 1")]


def test_secret_sharings_beyond_a_dealers_next_two_batches_are_not_stored() -> None:
    table = BeaconTable(4, needs_secrets=False)
    for batch in (0, 1, 2, 3, 1_000):
        table.deliver_dealing(make_dealing(4, 1, batch), 0)
    assert sorted(table.nodes[0].beacon._held) == [(1, 0), (1, 1)]
    assert len(table.sent) == 2


def test_badly_signed_secret_sharing_is_reported_and_one_of_another_epoch_is_ignored() -> None:
    table = BeaconTable(4, needs_secrets=False)
    dealing = make_dealing(4, 1)
    forged = sign_envelope(table.signers[2], Domain.DEAL, CHAIN, encode(dealing.header))
    other = make_dealing(4, 1, epoch=1)
    wrong_kind = sign_envelope(table.signers[1], Domain.ACK, CHAIN, encode(dealing.header))
    wrong_chain = sign_envelope(table.signers[1], Domain.DEAL, bytes(32), encode(dealing.header))
    for deal, sent_dealing in (
        (forged, dealing),
        (sign_deal(other, 4), other),
        (wrong_kind, dealing),
        (wrong_chain, dealing),
    ):
        table.deliver_dealing(sent_dealing, 0, deal=deal)
    assert table.peer_faults(0) == [(1, "the dealer's signature is invalid")] * 3
    assert (table.nodes[0].disk, table.sent) == ([], [])


def test_undecryptable_or_wrong_shares_are_reported_and_not_acked() -> None:
    table = BeaconTable(4, needs_secrets=False)
    dealing = make_dealing(4, 1)
    deal = sign_deal(dealing, 4)
    wrong_key = dealing.encrypt_for(2, table.box_keys[2], deal)
    wrong_shares = dealing.encrypt_for(2, table.box_keys[0], deal)
    assert wrong_key is not None
    assert wrong_shares is not None
    for message in (wrong_key, wrong_shares):
        table.deliver(0, 1, frame(FrameType.DEAL, message))
    assert [peer for peer, _ in table.peer_faults(0)] == [1, 1]
    assert (table.nodes[0].disk, table.sent) == ([], [])
    # An invalid DEAL message does not block a later valid one.
    table.deliver_dealing(make_dealing(4, 1), 0)
    assert len(table.sent) == 1


def test_share_ack_counts_only_if_validly_signed_for_the_current_secret_sharing() -> None:
    table = BeaconTable(4, frame_filter=lambda _recipient, _sender, _data: ())
    dealer = table.nodes[0].beacon._dealer
    current = dealer.current
    assert current is not None

    def make_ack(signer: int, kid: bytes, payload: bytes) -> bytes:
        signed = sign_envelope(table.signers[signer], Domain.ACK, CHAIN, payload)
        return frame(FrameType.ACK, build_envelope(KeyId(kid), payload, signed[-64:]))

    holder_kid, unknown_kid = table.context.validators.kids[1], bytes(8)
    payload = ack_payload(current[0])
    table.deliver(0, 1, make_ack(2, holder_kid, payload))
    table.deliver(0, 1, make_ack(1, unknown_kid, payload))
    assert table.peer_faults(0) == [
        (1, "ack from holder 1 has an invalid signature"),
        (1, "ack signer is not a validator"),
    ]
    table.deliver(0, 1, make_ack(1, holder_kid, ack_payload(make_dealing(4, 0, batch=7).header)))
    assert dealer.needs_ack(ValidatorIndex(1))
    # Another peer may forward the ack.
    valid_ack = sign_envelope(table.signers[1], Domain.ACK, CHAIN, payload)
    table.deliver(0, 3, frame(FrameType.ACK, valid_ack))
    assert not dealer.needs_ack(ValidatorIndex(1))
    assert len(table.peer_faults(0)) == 2


def make_rolling_table(n: int = 4, *, isolated: int = 0) -> BeaconTable:
    """Return a table with a closed roll, in which node `isolated` has received no reveal."""
    table = BeaconTable(n)
    table.deal_secrets()
    table.frame_filter = lambda recipient, _sender, data: () if recipient == isolated else (data,)
    table.add_block(close=True)
    table.run(100)
    table.frame_filter = lambda _recipient, _sender, data: (data,)
    return table


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fields", "fault"),
    [
        ({"close_hash": bytes(32)}, "reveal for roll 0 names another closing block"),
        ({"secrets": bytes(32)}, "reveal for roll 0 names other secrets"),
        ({"shares": (bytes(32),) * 3}, "reveal has 3 shares for 4 secrets"),
        ({"shares": (bytes(32),) * 5}, "reveal has 5 shares for 4 secrets"),
        ({"shares": (b"\xff" * 32,) * 4}, "a revealed share is not a field element"),
        ({"shares": (bytes(31),) * 4}, "a revealed share is not a field element"),
    ],
)
def test_invalid_share_reveal_is_reported_and_not_counted(
    fields: dict[str, Any], fault: str
) -> None:
    table = make_rolling_table()
    for holder in (1, 2, 3):
        table.deliver(0, holder, frame(FrameType.REVEAL, table.make_reveal(holder, **fields)))
    assert table.peer_faults(0) == [(holder, fault) for holder in (1, 2, 3)]
    for holder in (1, 2):
        assert table.nodes[0].beacon.items(table.state) == ()
        table.deliver(0, holder, frame(FrameType.REVEAL, table.make_reveal(holder)))
    assert len(table.nodes[0].beacon.items(table.state)) == 1


def test_forged_forwarded_share_reveal_is_reported_and_does_not_block_the_real_one() -> None:
    table = make_rolling_table()
    forged = table.make_reveal(1, signer=3, shares=(bytes(32),) * 4)
    table.deliver(0, 3, frame(FrameType.REVEAL, forged))
    assert table.peer_faults(0) == [(3, "reveal from holder 1 has an invalid signature")]
    # Another peer may forward a validly signed reveal.
    table.deliver(0, 3, frame(FrameType.REVEAL, table.make_reveal(1)))
    table.deliver(0, 2, frame(FrameType.REVEAL, table.make_reveal(2)))
    assert len(table.nodes[0].beacon.items(table.state)) == 1
    assert count_frame_types(table.sent)["GET_REVEAL"] == 0


def test_share_reveal_signed_by_a_non_validator_is_reported() -> None:
    table = make_rolling_table()
    payload = parse_envelope(table.make_reveal(1)).payload
    unknown_signer = build_envelope(KeyId(b"stranger"), payload, bytes(64))
    table.deliver(0, 1, frame(FrameType.REVEAL, unknown_signer))
    assert table.peer_faults(0) == [(1, "reveal signer is not a validator")]


def test_forged_forwarded_share_reveal_for_a_future_roll_is_reported_and_not_buffered() -> None:
    table = make_rolling_table()
    forged = table.make_reveal(1, signer=3, roll=1)
    table.deliver(0, 3, frame(FrameType.REVEAL, forged))
    assert table.peer_faults(0) == [(3, "reveal from holder 1 has an invalid signature")]
    assert table.nodes[0].beacon._early_reveals == {}


def test_share_reveals_of_another_epoch_or_a_settled_roll_are_ignored() -> None:
    table = make_rolling_table()
    for holder in (1, 2, 3):
        table.deliver(0, holder, frame(FrameType.REVEAL, table.make_reveal(holder, epoch=1)))
    assert table.nodes[0].beacon.items(table.state) == ()
    table.run(1_000)
    table.add_block()
    table.deliver(0, 1, frame(FrameType.REVEAL, table.make_reveal(1)))
    assert_no_peer_faults(table)


def test_merkle_proofs_of_shares_are_ignored_while_they_are_not_needed() -> None:
    table = make_rolling_table()
    table.sent.clear()
    table.deliver(1, 0, frame(FrameType.GET_REVEAL, GetReveal(0, 0, 1)))
    response = table.sent[-1][2]
    for sender in (1, 2):
        table.deliver(0, sender, response)
    assert table.nodes[0].beacon._rolls[0].roll.revealed == {}
    assert_no_peer_faults(table)


def request_share_proofs(table: BeaconTable, holder: int) -> RevealPaths:
    """Request the holder's reveal with share proofs, and return its response."""
    table.frame_filter = lambda _recipient, _sender, _data: ()
    table.deliver(holder, 0, frame(FrameType.GET_REVEAL, GetReveal(0, 0, 1)))
    return decode_as(table.sent[-1][2][1:], RevealPaths)


def make_false_reveal(table: BeaconTable, holder: int) -> bytes:
    """Return a validly signed reveal by `holder` in which every share is false."""
    return table.make_reveal(holder, shares=(bytes(32),) * table.n)


def forge_share_proofs(table: BeaconTable, record: RevealPaths) -> tuple[tuple[bytes, ...], ...]:
    """Return proofs for the false shares of holder 3, from trees that no dealer committed to."""
    paths = []
    for position, path in zip(table.state.pending[0].positions, record.paths, strict=True):
        leaf = table.context.leaf_scheme(position.dealer, 0).leaf(0, 3, bytes(32))
        tree = MerkleTree([leaf] * 4)
        paths.append((tree.root(), *tree.proof(3), *path[3:]))
    return tuple(paths)


INVALID_PROOFS: dict[str, Callable[[BeaconTable, RevealPaths], tuple[tuple[bytes, ...], ...]]] = {
    "proofs of the true shares": lambda _table, record: record.paths,
    "empty proofs": lambda _table, record: ((),) * len(record.paths),
    "secret root only": lambda _table, record: tuple(path[:1] for path in record.paths),
    "proofs too short": lambda _table, record: tuple(path[:-1] for path in record.paths),
    "proofs too long": lambda _table, record: tuple((*path, path[0]) for path in record.paths),
    "proofs of other secrets": lambda _table, record: record.paths[1:] + record.paths[:1],
    "proofs from a forged tree": forge_share_proofs,
}


@pytest.mark.slow
@pytest.mark.parametrize("case", INVALID_PROOFS)
def test_false_secret_share_is_rejected_whatever_merkle_proof_comes_with_it(case: str) -> None:
    table = make_rolling_table()
    beacon = table.nodes[0].beacon
    false_reveal = make_false_reveal(table, 3)
    true_reveal = table.make_reveal(1)
    table.sent.clear()
    for holder, reveal in ((3, false_reveal), (1, true_reveal)):
        table.deliver(0, holder, frame(FrameType.REVEAL, reveal))
    assert beacon._rolls[0].roll.is_blocked
    # Node 0 cannot identify the false share, so it requests share proofs from all holders at once.
    assert [(recipient, data) for recipient, _, data in table.sent] == [
        (holder, frame(FrameType.GET_REVEAL, GetReveal(0, 0, 1))) for holder in (1, 2, 3)
    ]
    responses = {holder: request_share_proofs(table, holder) for holder in (1, 2, 3)}
    paths = INVALID_PROOFS[case](table, responses[3])
    table.deliver(0, 3, frame(FrameType.REVEAL_PATHS, RevealPaths(false_reveal, paths)))
    assert table.peer_faults(0) == [(3, "4 shares of roll 0 do not match the dealing")]
    for holder in (1, 2):
        assert beacon.items(table.state) == ()
        table.deliver(0, holder, frame(FrameType.REVEAL_PATHS, responses[holder]))
    next_state = table.next_state()
    [item] = beacon.items(next_state)
    settled = next_state.settle(item)
    assert isinstance(settled, SettledRoll)
    assert all(opened.secret for opened in decode_as(settled.proof, RollProof).secrets)


def test_committed_share_that_is_not_a_field_element_is_rejected() -> None:
    secret = make_rolling_table().nodes[0].beacon._rolls[0].roll._secrets[1]
    position, dealing = secret.position, make_dealing(4, 1)
    valid_share, invalid_share = dealing.shares[3][position.index], b"\xff" * 32
    for share in (valid_share, invalid_share):
        dealing.commit(
            [[share] * len(row) if j == 3 else row for j, row in enumerate(dealing.shares)]
        )
        secret.dealing = replace(secret.dealing, root=dealing.header.root)
        assert secret.add_proven_share(3, share, dealing.shares_for(3).path(position.index)) is (
            share == valid_share
        )


def test_share_proofs_of_another_epoch_are_not_a_peer_fault() -> None:
    """Roll numbers restart in each epoch, so a late message can have the current roll's number."""
    table = make_rolling_table()
    for holder, reveal in ((3, make_false_reveal(table, 3)), (1, table.make_reveal(1))):
        table.deliver(0, holder, frame(FrameType.REVEAL, reveal))
    assert table.nodes[0].beacon._rolls[0].roll.needs_paths
    response = request_share_proofs(table, 2)
    late = table.make_reveal(2, epoch=1, close_hash=bytes(32))
    table.deliver(0, 2, frame(FrameType.REVEAL_PATHS, RevealPaths(late, response.paths)))
    assert_no_peer_faults(table)


@pytest.mark.parametrize(
    ("paths", "fault"),
    [
        (lambda paths: paths[:3], "3 paths for 4 shares"),
        (lambda paths: (*paths, ()), "5 paths for 4 shares"),
        (lambda paths: (), "0 paths for 4 shares"),
    ],
)
def test_share_reveal_with_wrong_number_of_merkle_proofs_is_reported(
    paths: Callable[[tuple[tuple[bytes, ...], ...]], tuple[tuple[bytes, ...], ...]], fault: str
) -> None:
    table = make_rolling_table()
    for holder, reveal in ((3, make_false_reveal(table, 3)), (1, table.make_reveal(1))):
        table.deliver(0, holder, frame(FrameType.REVEAL, reveal))
    response = request_share_proofs(table, 2)
    record = RevealPaths(response.reveal, paths(response.paths))
    table.deliver(0, 2, frame(FrameType.REVEAL_PATHS, record))
    assert table.peer_faults(0) == [(2, fault)]
    forged = table.make_reveal(2, signer=3)
    table.deliver(0, 2, frame(FrameType.REVEAL_PATHS, RevealPaths(forged, response.paths)))
    assert table.peer_faults(0)[1:] == [(2, "reveal from holder 2 has an invalid signature")]
    empty_proofs = RevealPaths(response.reveal, ((),) * 4)
    table.deliver(0, 1, frame(FrameType.REVEAL_PATHS, empty_proofs))
    # None of these messages blocks the holder's valid response.
    table.deliver(0, 2, frame(FrameType.REVEAL_PATHS, response))
    assert len(table.peer_faults(0)) == 2
    assert 2 in table.nodes[0].beacon._rolls[0].roll.revealed_with_paths


def test_honest_validators_are_not_blamed_for_another_validators_false_shares() -> None:
    table = make_rolling_table(7)
    beacon = table.nodes[0].beacon
    for holder in (1, 2, 3):
        table.deliver(0, holder, frame(FrameType.REVEAL, table.make_reveal(holder)))
    table.deliver(0, 6, frame(FrameType.REVEAL, make_false_reveal(table, 6)))
    assert beacon._rolls[0].roll.is_blocked
    for holder in (1, 2, 4, 5):
        table.deliver(0, holder, frame(FrameType.REVEAL_PATHS, request_share_proofs(table, holder)))
    assert len(beacon.items(table.state)) == 1
    assert proven_offences(table, 0) == [(6, OffenceKind.FALSE_SHARE)]
    assert_no_peer_faults(table)


def test_share_reveal_is_ignored_if_the_dealer_already_published_those_shares() -> None:
    table = BeaconTable(4)
    table.crash(3)
    table.deal_secrets()
    table.frame_filter = lambda recipient, _sender, data: () if recipient == 0 else (data,)
    table.add_block(close=True)
    table.run(100)
    payload = table.last_reveal(1)
    false_reveal = encode(replace(payload, shares=(bytes(32),) * len(payload.shares)))
    envelope = sign_envelope(table.signers[3], Domain.REVEAL, CHAIN, false_reveal)
    table.deliver(0, 3, frame(FrameType.REVEAL, envelope))
    assert not table.nodes[0].beacon._rolls[0].roll.is_blocked
    table.deliver(0, 1, frame(FrameType.REVEAL, table.make_reveal(1)))
    assert SETTLE_KIND in [item[1] for item in table.nodes[0].beacon.items(table.state)]


def test_false_share_reveal_with_an_invalid_signature_is_not_evidence_of_cheating() -> None:
    table = make_rolling_table()
    beacon = table.nodes[0].beacon
    # Node 3 sends a reveal with an invalid signature. The fast path uses a reveal that comes
    # directly from its holder without verifying the signature.
    forged = table.make_reveal(3, signer=2, shares=(bytes(32),) * 4)
    table.deliver(0, 3, frame(FrameType.REVEAL, forged))
    table.deliver(0, 1, frame(FrameType.REVEAL, table.make_reveal(1)))
    for holder in (1, 2):
        table.deliver(0, holder, frame(FrameType.REVEAL_PATHS, request_share_proofs(table, holder)))
    assert len(beacon.items(table.state)) == 1
    assert beacon.evidence == ()


def test_invalid_deal_certificates_and_settlements_from_peers_are_reported() -> None:
    table = BeaconTable(4, needs_secrets=False)
    good = encode(certify(make_dealing(4, 1), 4, (0, 1, 2, 3)))
    for item in (b"", b"\x00", good[:-1], encode((2, 0, ())), encode((9,))):
        table.deliver(0, 2, frame(FrameType.SYSTEM_ITEMS, SystemItems((item,))))
    too_few_acks = encode(certify(make_dealing(4, 1), 4, (0, 1)))
    table.deliver(0, 2, frame(FrameType.SYSTEM_ITEMS, SystemItems((too_few_acks,))))
    assert [peer for peer, _ in table.peer_faults(0)] == [2] * 6
    assert table.nodes[0].beacon.items(table.state) == ()
    table.deliver(0, 2, frame(FrameType.SYSTEM_ITEMS, SystemItems((good, good))))
    assert table.nodes[0].beacon.items(table.state) == (good,)


def test_deal_certificates_beyond_the_dealers_next_two_batches_are_not_stored() -> None:
    table = BeaconTable(4, needs_secrets=False)
    items = [encode(certify(make_dealing(4, 1, b), 4, (0, 1, 2, 3))) for b in range(4)]
    table.deliver(0, 2, frame(FrameType.SYSTEM_ITEMS, SystemItems(tuple(items))))
    assert list(table.nodes[0].beacon._certificates) == [(1, 0), (1, 1)]
    assert_no_peer_faults(table)


def test_deal_certificate_that_names_no_validator_as_its_dealer_is_ignored() -> None:
    table = BeaconTable(4, needs_secrets=False)
    item = encode(certify(make_dealing(7, 4), 7, range(7)))
    table.deliver(0, 2, frame(FrameType.SYSTEM_ITEMS, SystemItems((item,))))
    assert table.nodes[0].beacon.items(table.state) == ()
    assert not table.state.is_certified(dealer=4, batch=0)


def capture_frames() -> list[bytes]:
    """Return one valid frame of each type that the beacon sends."""
    table = BeaconTable(4)
    table.crash(3)
    table.deal_secrets()
    table.restart(3)
    table.add_block(close=True)
    table.deliver(2, 0, frame(FrameType.GET_REVEAL, GetReveal(0, 0, 1)))
    table.deliver(1, 0, frame(FrameType.GET_REVEAL, GetReveal(0, 0, 1)))
    frames = {data[0]: data for _, _, data in table.sent}
    assert {FrameType(frame_type) for frame_type in frames} == {
        FrameType.DEAL, FrameType.ACK, FrameType.REVEAL, FrameType.REVEAL_PATHS,
        FrameType.SYSTEM_ITEMS,
    }  # fmt: skip
    return [*frames.values(), frame(FrameType.GET_REVEAL, GetReveal(0, 0, 1))]


FRAMES = capture_frames()
ROLLING_TABLE = make_rolling_table()


@pytest.mark.slow
@settings(deadline=None, max_examples=400)
@given(st.sampled_from(FRAMES), st.data())
def test_corrupted_frame_never_raises(data: bytes, draw: st.DataObject) -> None:
    corrupted = bytearray(data)
    for _ in range(draw.draw(st.integers(0, 3))):
        offset = draw.draw(st.integers(1, len(corrupted) - 1))
        corrupted[offset] ^= draw.draw(st.integers(1, 255))
    try:
        parse_frame(bytes(corrupted))
    except DecodeError:
        return
    ROLLING_TABLE.deliver(
        draw.draw(st.integers(0, 3)), draw.draw(st.integers(0, 3)), bytes(corrupted)
    )


@pytest.mark.slow
@settings(deadline=None, max_examples=300)
@given(
    st.tuples(st.integers(0, 2), st.integers(0, 2), st.binary(min_size=32, max_size=32)),
    st.lists(st.sampled_from([b"", bytes(32), b"\xff" * 32, b"x"]), min_size=1, max_size=6),
    st.lists(st.lists(st.binary(min_size=32, max_size=32), max_size=10), max_size=6),
    st.integers(0, 3),
)
def test_signed_share_reveal_with_arbitrary_fields_never_raises(
    head: tuple[int, int, bytes], shares: list[bytes], paths: list[list[bytes]], sender: int
) -> None:
    close_hash = (
        ROLLING_TABLE.state.pending[0].close_hash or ROLLING_TABLE.hash
        if head[2] < b"\x80"
        else head[2]
    )
    state = ROLLING_TABLE.state
    secrets = [
        SecretId(at.dealer, at.batch, at.index, state.dealing_at(at).root)
        for at in state.pending[0].positions
    ]
    reveal = RevealPayload(head[0], head[1], close_hash, secrets_digest(secrets), tuple(shares))
    payload = encode(reveal)
    envelope = sign_envelope(ROLLING_TABLE.signers[sender], Domain.REVEAL, CHAIN, payload)
    ROLLING_TABLE.deliver(0, sender, frame(FrameType.REVEAL, envelope))
    record = RevealPaths(envelope, tuple(map(tuple, paths)))
    ROLLING_TABLE.deliver(0, sender, frame(FrameType.REVEAL_PATHS, record))


def test_dice_beacon_ignores_all_messages_until_it_is_given_a_finalized_state() -> None:
    table = BeaconTable(4)
    beacon = table.nodes[0].beacon
    fresh = table.make_beacon(0)
    for data in FRAMES:
        frame_type, message = parse_frame(data)
        fresh.receive(ValidatorIndex(1), frame_type, message, table.now)
    assert fresh.advance(table.now) == []
    assert fresh.deadline_ms is None
    assert beacon.deadline_ms is not None


def test_peer_fault_names_the_sender_and_is_reported_once() -> None:
    table = BeaconTable(4, needs_secrets=False)
    frame_type, message = parse_frame(frame(FrameType.SYSTEM_ITEMS, SystemItems((b"",))))
    beacon = table.nodes[0].beacon
    beacon.receive(ValidatorIndex(2), frame_type, message, table.now)
    [report] = beacon.advance(table.now)
    assert isinstance(report, PeerFault)
    assert report.peer == 2
    assert beacon.advance(table.now) == []
