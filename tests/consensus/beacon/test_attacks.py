"""Tests of the attacks A1 to A21 on the dice beacon (PROTOCOL 11).

The Byzantine coalition is node 3 of 4, or the last f of n nodes. It has its own shares and all
published shares, receives every message first, and may send or withhold any message.
"""

import random
from collections.abc import Iterable, Sequence
from itertools import combinations, pairwise

import msgspec
import pytest

from consensus.beacon.block_items import (
    SETTLE_KIND,
    RollProof,
    SecretPosition,
    Settle,
    VerifiedDealCertificate,
    check_counts,
    recompute_seed,
)
from consensus.beacon.state import BeaconState, SettledRoll
from consensus.crypto.shamir import recover
from consensus.crypto.signing import Domain, parse_envelope, sign_envelope
from consensus.encoding import DecodeError, decode_as, digest, encode
from consensus.evidence import OffenceKind
from consensus.protocol.effects import Effect, Send
from consensus.protocol.messages import (
    FrameType,
    GetReveal,
    RevealPaths,
    SystemItems,
    frame,
    parse_frame,
)
from consensus.protocol.validators import quorum
from consensus.vss.dealing import (
    BATCH,
    FIRST_BATCH,
    Dealing,
    decrypt_box,
    header_hash,
    verify_plaintext,
)
from consensus.vss.reveal import RevealPayload
from tests.consensus.beacon.harness import (
    CHAIN,
    BeaconTable,
    certify,
    corrupt_share,
    make_context,
    make_dealing,
    open_secret,
    open_void_secret,
    proven_offences,
    sign_ack,
    sign_deal,
)

REVEALS = (FrameType.REVEAL, FrameType.REVEAL_PATHS)


def make_closed_table(n: int = 4, seed: int = 1, withholding: Sequence[int] = ()) -> BeaconTable:
    """Return a table with one closed roll. All reveals of the nodes in `withholding` are lost."""
    table = BeaconTable(n, seed)
    table.deal_secrets()
    table.frame_filter = lambda _recipient, sender, data: (
        () if sender in withholding and data[0] in REVEALS else (data,)
    )
    table.add_block(close=True)
    return table


def make_false_reveal(table: BeaconTable, holder: int, shares: Sequence[bytes]) -> bytes:
    """Return a REVEAL frame, validly signed by `holder`, that contains the given shares."""
    return frame(FrameType.REVEAL, table.make_reveal(holder, shares=tuple(shares)))


def settle_first_roll(table: BeaconTable, ms: int = 5_000) -> SettledRoll:
    """Run the network, add a block, and return the first settled roll."""
    table.run(ms)
    table.add_block()
    assert table.settled, "the roll was not settled"
    return table.settled[0]


def submit_dealing(
    table: BeaconTable, dealing: Dealing, published: Sequence[int] = ()
) -> str | None:
    """Send a Byzantine dealing to the holders and certify it with the acks that they return.

    Returns:
        The error message if the state rejects the certificate, otherwise None.
    """
    n, dealer = table.n, dealing.header.dealer
    ackers = [dealer]
    for holder in range(n):
        if holder != dealer and holder not in published:
            before = len(table.sent)
            table.deliver_dealing(dealing, holder)
            if any(data[0] == FrameType.ACK for _, _, data in table.sent[before:]):
                ackers.append(holder)
    state = table.state.fork()
    error = state.add_certificate(encode(certify(dealing, n, sorted(ackers), published)))
    if error is None:
        table.height += 1
        table.finalize_state(state)
    return error


def byzantine_indexes(n: int) -> tuple[int, ...]:
    """Return the indexes of the Byzantine validators, which are the last f."""
    return tuple(range(n - (n - 1) // 3, n))


# The overall guarantee: no behavior of the coalition changes the result of a closed roll.


def run_trial(n: int, trial: int) -> SettledRoll:
    """Close the same roll in every trial, then let the coalition misbehave at random."""
    table = BeaconTable(n)
    table.deal_secrets()
    byzantine = byzantine_indexes(n)
    rng = random.Random(trial)
    behaviors = {t: rng.choice(("honest", "silent", "false shares", "random")) for t in byzantine}

    def tamper_with_reveal(_recipient: int, sender: int, data: bytes) -> Iterable[bytes]:
        if sender not in byzantine or data[0] not in REVEALS:
            return (data,)
        behavior = behaviors[sender]
        choice = rng.choice(("true", "none", "false", "empty", "twice", "junk"))
        if behavior != "random":
            choice = {"honest": "true", "silent": "none", "false shares": "false"}[behavior]
        if choice == "none":
            return ()
        if choice == "junk":
            return (data[:1] + bytes(rng.randbytes(20)),)
        if data[0] == FrameType.REVEAL and choice in ("false", "empty"):
            shares = [
                b"" if choice == "empty" else rng.choice((share, bytes(32), rng.randbytes(31)))
                for share in decode_as(parse_envelope(data[1:]).payload, RevealPayload).shares
            ]
            return (
                make_false_reveal(table, sender, [s.rjust(32, b"\0") if s else s for s in shares]),
            )
        return (data, data) if choice == "twice" else (data,)

    def drop_unparsable(recipient: int, sender: int, data: bytes) -> Sequence[bytes]:
        return [
            delivered
            for delivered in tamper_with_reveal(recipient, sender, data)
            if is_frame(delivered)
        ]

    table.frame_filter = drop_unparsable
    table.jitter_ms = rng.choice((0, 50, 500))
    table.add_block(close=True)
    for _ in range(rng.randrange(4)):
        # Meanwhile, Byzantine leaders may propose blocks and close further rolls.
        table.run(rng.randrange(100))
        if rng.random() < 0.5 and not table.settled:
            table.add_block(rng.choice(byzantine), close=rng.random() < 0.5)
    table.run(20_000)
    honest = [i for i in range(n) if i not in byzantine]
    if not table.settled:
        table.add_block(rng.choice(honest))
    for settled_roll in table.settled:
        if settled_roll.roll == 0:
            return settled_roll
    pytest.fail(f"trial {trial}: the roll was not settled")


def is_frame(data: bytes) -> bool:
    try:
        parse_frame(data)
    except DecodeError:
        return False
    return True


@pytest.mark.slow
@pytest.mark.parametrize(("n", "trials"), [(4, 20), (7, 5)])
def test_coalition_of_f_byzantine_validators_cannot_change_the_roll_seed(
    n: int, trials: int, seed: int
) -> None:
    rolls = [run_trial(n, seed * trials + trial) for trial in range(trials)]
    assert len({(roll.seed, roll.proof) for roll in rolls}) == 1


# Individual attacks.


def make_table_with_void_secret(bad_holder: int, published: Sequence[int] = ()) -> BeaconTable:
    """Return a table with a closed roll that uses an inconsistent secret of dealer 3.

    The dealer committed to a wrong share of secret 0 for holder `bad_holder`.
    """
    table = BeaconTable(4)
    table.crash(3)
    dealing = make_dealing(4, 3)
    corrupt_share(dealing, 0, bad_holder, bytes(32))
    assert submit_dealing(table, dealing, published) is None
    table.run(600)
    table.add_block()
    table.add_block(close=True)
    return table


@pytest.mark.slow
@pytest.mark.parametrize("bad_holder", [0, 1, 2, 3])
def test_a1_every_honest_node_voids_a_dice_secret_with_inconsistent_shares(bad_holder: int) -> None:
    table = make_table_with_void_secret(bad_holder)
    table.run(10_000)
    next_state = table.next_state()
    results = set()
    for node in table.nodes[:3]:
        [item] = [item for item in node.beacon.items(next_state) if item[1] == SETTLE_KIND]
        result = next_state.fork().settle(item)
        assert isinstance(result, SettledRoll)
        results.add(result.proof)
    [proof] = results
    secrets = decode_as(proof, RollProof).secrets
    assert {s.dealer for s in secrets if not s.secret} == {3}
    assert sent_frame_types(table) >= {FrameType.GET_REVEAL, FrameType.REVEAL_PATHS}
    table.add_block()
    assert table.state.is_faulty(3)
    # The next roll excludes the faulty dealer and uses the fast path again.
    table.deal_second_batch()
    table.sent.clear()
    assert table.roll() is not None
    assert sent_frame_types(table) == {FrameType.REVEAL}


@pytest.mark.slow
@pytest.mark.parametrize("bad_holder", [0, 1, 2, 3])
def test_a1_published_share_helps_prove_a_dice_secret_void_while_the_dealer_is_offline(
    bad_holder: int,
) -> None:
    table = make_table_with_void_secret(bad_holder, published=(0,))
    table.run(10_000)
    next_state = table.next_state()
    for node in table.nodes[:3]:
        [item] = [item for item in node.beacon.items(next_state) if item[1] == SETTLE_KIND]
        fault = decode_as(item, Settle).openings[3].fault
        assert [len(path) for path in fault] == [32, 64, 64, 64]
        result = next_state.fork().settle(item)
        assert isinstance(result, SettledRoll)
        assert result.faulty == (3,)


def sent_frame_types(table: BeaconTable) -> set[FrameType]:
    return {FrameType(data[0]) for _, _, data in table.sent}


def test_a2_dice_secrets_of_a_roll_are_fixed_before_any_share_is_revealed() -> None:
    table = make_closed_table()
    [pending] = table.state.pending
    positions = pending.positions
    assert positions == tuple(SecretPosition(dealer, 0, 0) for dealer in range(4))
    # Later dealings do not change the roll's secrets, and a settlement must open all of them.
    state = table.next_state()
    for dealer in range(4):
        ackers = range(4)
        item = encode(certify(make_dealing(4, dealer, batch=1), 4, ackers))
        assert state.add_certificate(item) is None
    assert state.pending[0].positions == positions
    table.run()
    [item] = table.nodes[0].beacon.items(state)
    openings = decode_as(item, Settle).openings
    for subset in (k for size in range(4) for k in combinations(openings, size)):
        if subset:
            assert isinstance(state.fork().settle(encode(Settle(2, 0, subset))), str)
    result = state.settle(item)
    assert isinstance(result, SettledRoll)
    assert len(decode_as(result.proof, RollProof).secrets) == 4


def test_a3_no_share_is_revealed_before_the_block_that_closes_betting_is_final() -> None:
    revealed: list[int] = []

    def on_effect(node: int, effect: Effect) -> None:
        if isinstance(effect, Send) and effect.frame[0] in REVEALS:
            revealed.append(node)

    table = BeaconTable(4, on_effect=on_effect)
    table.deal_secrets()
    # A closing block is proposed and extended, but does not become final.
    tip = table.next_state()
    tip.close(table.height + 1)
    for node in table.nodes:
        node.beacon.items(tip)
    tip.bind(digest("block", b"tip"))
    for node in table.nodes:
        node.beacon.items(tip)
    for recipient in range(4):
        for paths in (0, 1):
            table.deliver(
                recipient, (recipient + 1) % 4, frame(FrameType.GET_REVEAL, GetReveal(0, 0, paths))
            )
        # A Byzantine node sends a reveal as if the block were final.
        close_hash = tip.pending[0].close_hash
        payload = encode(RevealPayload(0, 0, close_hash, bytes(32), (bytes(32),) * 4))
        false_reveal = sign_envelope(table.signers[3], Domain.REVEAL, CHAIN, payload)
        if recipient != 3:
            table.deliver(recipient, 3, frame(FrameType.REVEAL, false_reveal))
    table.run(60_000)
    # The closing block is skipped, and a block that closes nothing becomes final.
    table.add_block()
    table.run(60_000)
    assert revealed == []
    # Once a closing block is final, every node reveals.
    table.add_block(close=True)
    assert sorted(revealed) == [0, 1, 2, 3]


@pytest.mark.slow
def test_a4_roll_seed_does_not_depend_on_the_block_that_settles_the_roll() -> None:
    seeds = set()
    for proposer in range(4):
        for blocks in range(3):
            table = make_closed_table()
            for _ in range(blocks):
                table.run(1)
                table.add_block()
            table.run()
            table.add_block(proposer)
            seeds.add(table.settled[0].seed)
    assert len(seeds) == 1


def test_a5_every_roll_uses_an_honest_secret_whichever_deal_certificates_a_leader_includes() -> (
    None
):
    items = [encode(certify(make_dealing(4, dealer), 4, range(4))) for dealer in range(4)]
    for count in range(5):
        for chosen in combinations(items, count):
            state = BeaconState.genesis(make_context(4))
            for item in chosen:
                assert state.add_certificate(item) is None
            assert state.can_close() == (count >= 3)
            if state.can_close():
                state.close(1)
                dealers = {position.dealer for position in state.pending[0].positions}
                assert len(dealers) == count
                for byzantine_index in range(4):
                    assert dealers - {byzantine_index}
    for n in range(1, 129):
        assert quorum(n) - (n - 1) // 3 >= 1


def test_a6_copied_secret_sharing_gets_no_acks_and_equal_secrets_do_not_cancel_out() -> None:
    table = BeaconTable(4, needs_secrets=False)
    original = make_dealing(4, 0)
    copy = make_dealing(4, 3)
    copy.__dict__ |= original.__dict__
    copy.header = msgspec.structs.replace(original.header, dealer=3)
    assert submit_dealing(table, copy) is not None
    assert [len(node.fault_reports) for node in table.nodes] == [1, 1, 1, 0]
    # The acks of the original are not valid for the copy.
    acks = tuple(sign_ack(original, 4, holder) for holder in range(4))
    with_copied_acks = msgspec.structs.replace(certify(copy, 4, range(4)), signatures=acks)
    assert table.state.fork().add_certificate(encode(with_copied_acks)) is not None
    # Even if a roll contained two equal secrets, the seed would be a hash of both.
    secret = bytes(32)
    proofs = [
        encode(RollProof(CHAIN, 0, 0, bytes(32), tuple((d, 0, 0, secret) for d in dealers)))  # type: ignore[misc]
        for dealers in ((0, 3), (0,), (3,), (3, 0))
    ]
    assert len({recompute_seed(proof) for proof in proofs}) == 4


def test_a7_node_that_computes_the_roll_seed_early_cannot_change_it() -> None:
    table = make_closed_table(withholding=(0, 1, 2))
    # The Byzantine node receives all reveals before any honest node does.
    state = table.next_state()
    for _, sender, data in list(table.sent):
        if sender != 3 and data[0] == FrameType.REVEAL:
            table.deliver(3, sender, data)
    [item] = table.nodes[3].beacon.items(state)
    early_result = state.fork().settle(item)
    assert isinstance(early_result, SettledRoll)
    # It then certifies more dealings and closes more rolls before the settlement.
    for dealer in range(4):
        certificate = encode(certify(make_dealing(4, dealer, batch=1), 4, range(4)))
        assert state.add_certificate(certificate) is None
    for height in range(50, 60):
        state.close(height)
        state.bind(digest("block", bytes((height,))))
    result = state.settle(item)
    assert isinstance(result, SettledRoll)
    assert (result.seed, result.height) == (early_result.seed, early_result.height)


@pytest.mark.parametrize("n", [4, 7, 16])
def test_a8_published_shares_plus_shares_of_f_validators_reveal_nothing_about_a_secret(
    n: int,
) -> None:
    context = make_context(n)
    t, byzantine = context.t, byzantine_indexes(n)
    published = tuple(range(len(byzantine)))
    acks = [j for j in range(n) if j not in published]
    assert check_counts(context, acks, published) is None
    dealing = make_dealing(n, 0)
    exposed = published + byzantine
    assert len(exposed) == t - 1
    # Each possible share of one more holder gives a different secret, so none is ruled out.
    values = [int.from_bytes(dealing.shares[j][0], "big") for j in exposed]
    honest = next(j for j in range(n) if j not in exposed)
    order = sorted((*exposed, honest))
    secrets = [
        recover(tuple(order), [{**dict(zip(exposed, values, strict=True)), honest: g}[j]
                               for j in order], n)[0]
        for g in range(20)
    ]  # fmt: skip
    assert len(set(secrets)) == 20
    steps = {(b - a) % (2**255 - 19) for a, b in pairwise(secrets)}
    assert len(steps) == 1
    assert steps != {0}


def test_a8_f_plus_1_validators_that_pool_their_shares_cannot_reconstruct_a_secret() -> None:
    table = make_closed_table()
    state = table.next_state()
    table.run()
    [item] = table.nodes[0].beacon.items(state)
    settle = decode_as(item, Settle)
    for opening in settle.openings:
        two_holders = msgspec.structs.replace(opening, holders=b"\x0c", shares=opening.shares[:64])
        short_settle = msgspec.structs.replace(settle, openings=(two_holders,) * 4)
        assert isinstance(state.settle(encode(short_settle)), str)
    # Nodes 2 and 3 cannot reconstruct the secrets from their two reveals either.
    pooled = make_closed_table(withholding=(0, 1))
    pooled.run(3_600_000)
    assert pooled.nodes[3].beacon.items(pooled.state) == ()


@pytest.mark.slow
def test_a9_roll_with_withheld_shares_stays_pending_and_settles_to_the_same_seed() -> None:
    expected = settle_first_roll(make_closed_table())
    table = make_closed_table(withholding=(2, 3))
    for _ in range(30):
        table.run(3_600_000)
        table.add_block(0)
    assert table.settled == []
    assert [roll.roll for roll in table.state.pending] == [0]
    for i in range(4):
        table.restart(i)
    table.frame_filter = lambda _recipient, sender, data: (
        () if sender == 3 and data[0] in REVEALS else (data,)
    )
    assert settle_first_roll(table, 120_000) == expected


@pytest.mark.slow
def test_a10_roll_with_closed_betting_can_end_only_by_being_settled() -> None:
    expected = settle_first_roll(make_closed_table())
    table = make_closed_table(withholding=(2, 3))
    table.needs_secrets = False
    # Further rolls use up all secrets and stay pending too. No pending roll is replaced.
    for _ in range(FIRST_BATCH - 1):
        assert table.state.can_close()
        table.add_block(close=True)
    assert not table.state.can_close()
    with pytest.raises(AssertionError):
        table.state.fork().close(10_000)
    table.state = BeaconState.from_leaves(table.context, table.state.leaves())
    assert [roll.roll for roll in table.state.pending] == list(range(FIRST_BATCH))
    table.frame_filter = lambda _recipient, _sender, data: (data,)
    table.run(120_000)
    table.add_block()
    assert [s.roll for s in table.settled] == list(range(FIRST_BATCH))
    assert table.settled[0] == expected
    assert not table.state.can_close()
    assert [table.state.dealings(dealer) for dealer in range(4)] == [()] * 4


@pytest.mark.slow
@pytest.mark.parametrize("n", [4, 5, 7, 16])
def test_a11_roll_settles_although_f_validators_crash_after_acking_their_shares(n: int) -> None:
    table = BeaconTable(n)
    table.deal_secrets()
    for i in byzantine_indexes(n):
        table.crash(i)
    assert table.roll() is not None


def test_a12_secret_dealer_cannot_skip_a_validator_without_publishing_its_shares() -> None:
    dealing = make_dealing(4, 3)
    table = BeaconTable(4)
    for holder in (1, 2):
        table.deliver_dealing(dealing, holder)
    state = table.state.fork()
    assert state.add_certificate(encode(certify(dealing, 4, (1, 2, 3)))) is not None
    assert state.add_certificate(encode(certify(dealing, 4, (2, 3), (1,)))) is not None
    assert state.add_certificate(encode(certify(dealing, 4, (1, 2, 3), (0,)))) is None
    # The omitted holder can reconstruct with its published shares, as can every other node.
    left_out = BeaconTable(4)
    left_out.crash(3)
    assert submit_dealing(left_out, make_dealing(4, 3), published=(0,)) is None
    left_out.run(600)
    left_out.add_block()
    left_out.add_block(close=True)
    left_out.run()
    assert left_out.nodes[0].beacon.items(left_out.state)


@pytest.mark.slow
def test_a13_dropping_share_messages_cannot_force_too_many_shares_to_be_published() -> None:
    """Published shares plus the shares of f Byzantine holders always stay below the threshold t."""
    for cut_off in range(8):

        def drop_deals(
            recipient: int, _sender: int, data: bytes, cut_off: int = cut_off
        ) -> Sequence[bytes]:
            return () if recipient < cut_off and data[0] == FrameType.DEAL else (data,)

        table = BeaconTable(7, frame_filter=drop_deals)
        table.run(5_000)
        published = {
            len(certified.dealing.published.holders)
            for _, _, data in table.sent
            if data[0] == FrameType.SYSTEM_ITEMS
            for item in decode_as(data[1:], SystemItems).items
            if isinstance(
                certified := table.context.check_certificate(item), VerifiedDealCertificate
            )
        }
        f, t = 2, 5
        assert all(count + f < t for count in published)
        # A dealer that lacks more than f acks creates no certificate, not even a weaker one.
        assert bool(published) == (cut_off <= 3)


def test_a14_secret_shares_their_acks_and_their_certificates_are_invalid_in_the_next_epoch() -> (
    None
):
    dealing = make_dealing(4, 0)
    item = encode(certify(dealing, 4, range(4)))
    assert BeaconState.genesis(make_context(4)).add_certificate(item) is None
    later = make_context(4, epoch=1)
    assert BeaconState.genesis(later).add_certificate(item) is not None
    renamed = msgspec.structs.replace(dealing.header, epoch=1)
    assert isinstance(
        verify_plaintext(CHAIN, renamed, 1, 4, dealing.shares_for(1).plaintext()), str
    )
    signature = sign_ack(dealing, 4, 1)
    assert later.check_ack(dealing.header, 1, signature)
    assert not later.check_ack(renamed, 1, signature)
    # A beacon of the next epoch does not load the previous epoch's shares from the journal.
    table = BeaconTable(4)
    table.deal_secrets()
    beacon = table.make_beacon(0, table.nodes[0].disk, epoch=1)
    assert (beacon._stored, beacon._held) == ({}, {})
    beacon.finalized(BeaconState.genesis(later), table.now, block=bytes(32), needed=False)
    assert beacon.advance(table.now) == []


def test_a15_each_secret_sharing_has_its_own_ephemeral_key_and_at_most_256_secrets() -> None:
    assert BATCH <= 256
    dealings = [make_dealing(4, d, b) for d in range(4) for b in range(3)]
    table = BeaconTable(4, needs_secrets=False)
    messages = [d.encrypt_for(1, table.box_keys[1], sign_deal(d, 4)) for d in dealings]
    ephemerals = {message.ephemeral for message in messages if message is not None}
    assert len(ephemerals) == len(dealings)
    # One holder's private key does not decrypt the shares of another holder.
    other_message = dealings[0].encrypt_for(2, table.box_keys[2], sign_deal(dealings[0], 4))
    assert other_message is not None
    deal_hash = header_hash(encode(dealings[0].header))
    assert decrypt_box(other_message, deal_hash, 2, table.box_secrets[1]) is None


@pytest.mark.slow
def test_a16_no_dice_secret_is_used_by_two_rolls_even_if_one_stays_unsettled() -> None:
    table = make_closed_table(withholding=(1, 2, 3))
    positions: list[SecretPosition] = list(table.state.pending[0].positions)
    table.frame_filter = lambda _recipient, sender, data: (
        () if data[0] in REVEALS and sender and table.random.random() < 0.7 else (data,)
    )
    for _ in range(3 * BATCH // 2):
        if table.state.can_close():
            table.add_block(close=True)
            positions.extend(table.state.pending[-1].positions)
        table.run(300)
        table.add_block()
    assert len(positions) > 5 * BATCH
    assert len(positions) == len(set(positions))


@pytest.mark.slow
@pytest.mark.parametrize("n", [4, 7])
def test_a17_false_shares_are_discarded_after_share_proofs_are_requested(n: int) -> None:
    table = BeaconTable(n)
    table.deal_secrets()
    byzantine = byzantine_indexes(n)

    def falsify_reveals(recipient: int, sender: int, data: bytes) -> Sequence[bytes]:
        if data[0] == FrameType.REVEAL and sender in byzantine:
            shares = table.last_reveal(sender).shares
            return (
                make_false_reveal(table, sender, [share[::-1] for share in mask_last_byte(shares)]),
            )
        # Drop some honest reveals, so that the false shares are among the first t.
        if data[0] == FrameType.REVEAL and (recipient + sender) % n < n // 2:
            return ()
        return (data,)

    table.frame_filter = falsify_reveals
    table.add_block(close=True)
    table.run(60_000)
    honest = [i for i in range(n) if i not in byzantine]
    for i in honest:
        assert table.nodes[i].beacon.items(table.state), f"node {i} did not reconstruct the roll"
    assert FrameType.REVEAL_PATHS in sent_frame_types(table)
    for i in honest:
        assert proven_offences(table, i) == [
            (byzantine_index, OffenceKind.FALSE_SHARE) for byzantine_index in byzantine
        ]
        assert {report.peer for report in table.nodes[i].fault_reports} <= set(byzantine)


def mask_last_byte(shares: Sequence[bytes]) -> list[bytes]:
    """Mask the last byte of each share, so that the reversed share is still a field element."""
    return [share[:-1] + bytes((share[-1] & 0x3F,)) for share in shares]


@pytest.mark.slow
def test_a17_roll_is_reconstructed_despite_message_loss_and_false_share_proofs() -> None:
    for trial in range(10):
        table = BeaconTable(4, seed=trial)
        table.deal_secrets()

        def falsify_reveals(
            _recipient: int, sender: int, data: bytes, table: BeaconTable = table
        ) -> Sequence[bytes]:
            if data[0] == FrameType.REVEAL and sender == 3:
                shares = table.last_reveal(3).shares
                return (
                    make_false_reveal(table, 3, [share[::-1] for share in mask_last_byte(shares)]),
                )
            if data[0] == FrameType.REVEAL_PATHS and sender == 3:
                record = decode_as(data[1:], RevealPaths)
                return (data[:1] + encode(msgspec.structs.replace(
                    record, paths=tuple(reversed(record.paths))
                )),)  # fmt: skip
            return (data,) * (table.random.random() < 0.5)

        table.frame_filter = falsify_reveals
        table.add_block(close=True)
        table.run(60_000)
        assert all(table.nodes[i].beacon.items(table.state) for i in range(3)), trial


@pytest.mark.slow
@pytest.mark.parametrize("index", [0, 1])
def test_a18_secret_with_one_inconsistent_share_is_void_for_every_set_of_share_holders(
    index: int,
) -> None:
    """Only the Byzantine dealer's own share is wrong, yet any t holders find the secret void."""
    dealing = make_dealing(4, 3)
    corrupt_share(dealing, index, 3, bytes(32))
    context = make_context(4)
    state = BeaconState.genesis(context)
    assert state.add_certificate(encode(certify(dealing, 4, range(4)))) is None
    for dealer in range(3):
        item = encode(certify(make_dealing(4, dealer), 4, range(4)))
        assert state.add_certificate(item) is None
    for height in range(index + 1):
        state.close(height + 1)
        state.bind(digest("block", bytes((height,))))
    seeds = set()
    for holders in combinations(range(4), 3):
        openings = tuple(
            open_void_secret(dealing, index, holders)
            if position.dealer == 3
            else open_secret(make_dealing(4, position.dealer), index, holders)
            for position in state.pending[index].positions
        )
        result = state.fork().settle(encode(Settle(2, index, openings)))
        assert isinstance(result, SettledRoll), (holders, result)
        seeds.add(result.seed)
        as_valid = (*openings[:3], open_secret(dealing, index, holders))
        assert isinstance(state.fork().settle(encode(Settle(2, index, as_valid))), str)
    assert len(seeds) == 1
    # A reveal contains one share per secret, not a single share of their sum.
    table = make_closed_table()
    assert len(table.last_reveal(0).shares) == 4


def test_a19_network_partition_delays_a_roll_but_does_not_change_it() -> None:
    expected = settle_first_roll(make_closed_table())
    table = BeaconTable(4)
    table.deal_secrets()
    table.frame_filter = lambda recipient, sender, data: (
        (data,) if recipient // 2 == sender // 2 else ()
    )
    table.add_block(close=True)
    table.run(600_000)
    assert all(node.beacon.items(table.state) == () for node in table.nodes)
    table.frame_filter = lambda recipient, sender, data: (
        (data,) if 3 not in (recipient, sender) else ()
    )
    assert settle_first_roll(table, 120_000) == expected


def test_a20_shares_revealed_for_conflicting_blocks_that_close_betting_are_not_combined() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    state = table.next_state()
    state.close(table.height + 1)
    # More than f Byzantine validators finalized two closing blocks. Half the nodes follow each.
    block_hashes = {0: digest("block", b"left"), 1: digest("block", b"right")}
    for i, node in enumerate(table.nodes):
        node.beacon.finalized(state, table.now, block=block_hashes[i // 2], needed=True)
        table.perform_effects(i)
    table.run(60_000)
    assert all(node.beacon.items(state) == () for node in table.nodes)
    assert {r.fault for node in table.nodes for r in node.fault_reports} == {
        "reveal for roll 0 names another closing block"
    }


@pytest.mark.parametrize("n", [2, 3])
def test_a21_roll_needs_every_validators_share_if_there_are_only_two_or_three(n: int) -> None:
    assert make_context(n).t == n
    expected = settle_first_roll(make_closed_table(n))
    table = make_closed_table(n, withholding=(n - 1,))
    for _ in range(5):
        table.run(3_600_000)
        # Only the withholding node has all shares. The others cannot settle.
        for i in range(n - 1):
            assert table.nodes[i].beacon.items(table.state) == ()
    table.frame_filter = lambda _recipient, _sender, data: (data,)
    assert settle_first_roll(table, 120_000) == expected
    # No dealing can be certified while one validator is offline.
    incomplete = BeaconTable(n)
    incomplete.crash(0)
    incomplete.run(600_000)
    incomplete.add_block()
    assert not incomplete.state.can_close()
