"""Tests of dealing, acks, reveals and reconstruction among beacon nodes (PROTOCOL 11)."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise

import pytest

from consensus.beacon import block_items, participant
from consensus.beacon.block_items import SETTLE_KIND, DealCertificate, recompute_seed
from consensus.beacon.dealer import (
    ACK_TIMEOUT_DELTAS,
    PUBLISH_SECRETS,
    QUIET_ROLLS,
    RETRY_DELTAS,
    RETRY_MS_MAX,
)
from consensus.beacon.state import BeaconState, DealerInventory, SettledRoll
from consensus.crypto.signing import Domain, sign_envelope
from consensus.encoding import decode_as, encode
from consensus.protocol.effects import DealCertificateLogged, Effect, Persist, Send, SharesLogged
from consensus.protocol.messages import (
    DealMessage,
    FrameType,
    GetReveal,
    RevealPaths,
    SystemItems,
    frame,
    parse_frame,
)
from consensus.protocol.timing import transfer_ms
from consensus.protocol.validators import ValidatorIndex, parse_bitmap
from consensus.vss.dealing import BATCH, FIRST_BATCH
from tests.consensus.beacon import harness as beacon_network
from tests.consensus.beacon.harness import (
    CHAIN,
    BeaconTable,
    CrashError,
    assert_no_peer_faults,
    certify,
    count_frame_types,
    make_dealing,
    proven_offences,
)

UNUSED_FIRST_BATCH = DealerInventory(1, FIRST_BATCH, published=False)


def sent_certificates(table: BeaconTable) -> dict[tuple[int, int], set[bytes]]:
    """Return all deal certificates that were sent, by (dealer, batch)."""
    by_batch: dict[tuple[int, int], set[bytes]] = {}
    for _, sender, data in table.sent:
        frame_type, message = parse_frame(data)
        if frame_type is FrameType.SYSTEM_ITEMS:
            assert isinstance(message, SystemItems)
            for item in message.items:
                certified = table.context.check_certificate(item)
                assert not isinstance(certified, str), certified
                assert certified.dealer == sender
                by_batch.setdefault((sender, certified.dealing.batch), set()).add(item)
    return by_batch


def sent_deal_headers(table: BeaconTable) -> dict[tuple[int, int], set[bytes]]:
    """Return all signed deal headers that were sent, by (dealer, batch)."""
    by_batch: dict[tuple[int, int], set[bytes]] = {}
    for _, _, data in table.sent:
        frame_type, message = parse_frame(data)
        if frame_type is FrameType.DEAL:
            assert isinstance(message, DealMessage)
            header = table.context.check_deal(message.deal)
            assert not isinstance(header, str), header
            by_batch.setdefault((header.dealer, header.batch), set()).add(message.deal)
    return by_batch


# Normal operation.


@pytest.mark.slow
@pytest.mark.parametrize("n", [1, 2, 3, 4, 5, 6, 7, 16])
def test_all_validators_deal_secrets_and_each_reveals_its_shares_once_per_roll(n: int) -> None:
    table = BeaconTable(n)
    table.deal_secrets()
    assert [table.state.inventory(i) for i in range(n)] == [UNUSED_FIRST_BATCH] * n
    table.deal_second_batch()
    for _ in range(3):
        table.sent.clear()
        rolled = table.roll()
        assert rolled is not None
        assert recompute_seed(rolled.proof) == rolled.seed
        assert count_frame_types(table.sent) == Counter(REVEAL=n * (n - 1))
    assert len({settled.seed for settled in table.settled}) == 5
    assert_no_peer_faults(table)


@pytest.mark.slow
@pytest.mark.parametrize("n", [33])
def test_rolls_settle_with_more_than_31_validators(n: int) -> None:
    table = BeaconTable(n)
    table.run(150)
    table.add_block(0)
    assert table.state.can_close()
    for _ in range(2):
        assert table.roll() is not None
    assert_no_peer_faults(table)


def test_nodes_deal_no_dice_secrets_while_none_are_needed() -> None:
    table = BeaconTable(4, needs_secrets=False)
    assert [table.nodes[i].beacon.deadline_ms for i in range(4)] == [None] * 4
    before = len(table.sent)
    table.run(3_600_000)
    assert len(table.sent) == before


def test_nodes_send_nothing_once_enough_dice_secrets_are_dealt() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    table.sent.clear()
    table.run(3_600_000)
    assert table.sent == []
    assert [node.beacon.deadline_ms for node in table.nodes] == [None] * 4


@pytest.mark.slow
def test_next_batch_of_dice_secrets_is_dealt_when_half_a_batch_remains() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    dealing_rolls: list[int] = []
    for roll in range(1, 3 * BATCH + 1):
        assert table.roll() is not None, f"roll {roll}"
        if (
            table.state.inventory(0).batches == 2
            and len(dealing_rolls) < table.state.next_batch(0) - 1
        ):
            dealing_rolls.append(roll)
    assert dealing_rolls == [QUIET_ROLLS + 1, *range(FIRST_BATCH + BATCH // 2, 3 * BATCH, BATCH)]
    assert_no_peer_faults(table)


@pytest.mark.slow
def test_used_shares_and_settled_rolls_are_removed_from_memory() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    for _ in range(3 * BATCH):
        assert table.roll() is not None
    for node in table.nodes:
        beacon = node.beacon
        assert len(beacon._held) <= 2 * 4
        assert (beacon._rolls, beacon._early_reveals) == ({}, {})
        assert beacon._certificates == {}
    for i in range(4):
        table.restart(i)
        assert len(table.nodes[i].beacon._held) + len(table.nodes[i].beacon._stored) <= 2 * 4


def test_rolls_settle_with_more_secrets_and_certificates_than_the_caches_hold(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(block_items, "VALIDATION_CACHE_SIZE", 1)
    table = BeaconTable(4)
    table.deal_secrets()
    rolled = table.roll()
    assert rolled is not None
    assert recompute_seed(rolled.proof) == rolled.seed
    assert (len(table.context._certificates), len(table.context._secrets)) == (1, 1)
    assert_no_peer_faults(table)


def test_each_validator_receives_one_share_message_per_dealer_and_acks_it_once() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    pairs = [
        (recipient, sender) for recipient in range(4) for sender in range(4) if recipient != sender
    ]
    for frame_type in (FrameType.DEAL, FrameType.ACK):
        sent_pairs = sorted(
            (recipient, sender) for recipient, sender, data in table.sent if data[0] == frame_type
        )
        assert sent_pairs == pairs


# Durability, message loss and offline validators.


def test_validator_stores_secret_shares_durably_before_acknowledging_them() -> None:
    durable: list[set[tuple[int, int]]] = [set() for _ in range(4)]
    counts = Counter[str]()

    def on_effect(node: int, effect: Effect) -> None:
        if isinstance(effect, Persist):
            for record in effect.records:
                if isinstance(record, SharesLogged):
                    durable[node].add((record.dealer, record.batch))
        if isinstance(effect, Send) and effect.frame[0] == FrameType.ACK:
            assert effect.to is not None
            assert (effect.to, 0) in durable[node]
            counts["ack"] += 1

    table = BeaconTable(4, on_effect=on_effect)
    table.deal_secrets()
    assert counts == Counter(ack=12)


def make_lossy_table(seed: int, n: int = 4) -> BeaconTable:
    """Return a table whose network drops, duplicates and reorders frames."""
    table = BeaconTable(n, seed, jitter_ms=100)

    def drop_or_duplicate(_recipient: int, _sender: int, data: bytes) -> Sequence[bytes]:
        return (data,) * table.random.choice((0, 0, 1, 1, 1, 1, 1, 2, 3))

    table.frame_filter = drop_or_duplicate
    return table


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_rolls_settle_despite_lost_duplicated_and_reordered_messages(seed: int) -> None:
    table = make_lossy_table(seed)
    for _ in range(20):
        table.run(1_000)
        table.add_block(seed % 4)
    assert all(table.state.inventory(i).batches for i in range(4))
    for _ in range(10):
        assert table.roll(10_000) is not None
    assert_no_peer_faults(table)


@pytest.mark.slow
@pytest.mark.parametrize("n", [4, 5, 7])
def test_table_deals_secrets_and_rolls_with_f_validators_offline(n: int) -> None:
    f = (n - 1) // 3
    table = BeaconTable(n)
    for i in range(n - f, n):
        table.crash(i)
    table.deal_secrets()
    assert [table.state.inventory(i) for i in range(n - f)] == (
        [DealerInventory(1, FIRST_BATCH, published=True)] * (n - f)
    )
    for _ in range(2 * FIRST_BATCH):
        assert table.roll() is not None
    assert_no_peer_faults(table)


def test_validator_that_missed_its_shares_reconstructs_the_dice_from_the_published_ones() -> None:
    table = BeaconTable(4)
    table.crash(3)
    table.deal_secrets()
    table.restart(3)
    table.add_block(close=True)
    table.run()
    settlements = [
        item for item in table.nodes[3].beacon.items(table.state) if item[1] == SETTLE_KIND
    ]
    assert len(settlements) == 1
    assert table.roll() is not None
    # Node 3 has only its published shares of these dealings, which every node has.
    table.crash(0)
    assert table.roll() is not None
    assert_no_peer_faults(table)


def test_rolls_prefer_secrets_without_published_shares_once_all_nodes_are_online() -> None:
    table = BeaconTable(4)
    table.crash(3)
    table.run(600)
    table.add_block()
    table.restart(3)
    table.deal_second_batch()
    assert [table.state.inventory(i).published for i in range(3)] == [True] * 3
    table.add_block(close=True)
    used_batches = {(p.dealer, p.batch) for p in table.state.pending[0].positions}
    assert used_batches == {(0, 1), (1, 1), (2, 1), (3, 0)}


def test_dealer_publishes_unacknowledged_secret_shares_only_after_a_timeout() -> None:
    table = BeaconTable(4)
    table.crash(3)
    timeout_ms = ACK_TIMEOUT_DELTAS * table.nodes[0].beacon.delta_ms
    table.run(timeout_ms - 1)
    assert count_frame_types(table.sent)["SYSTEM_ITEMS"] == 0
    assert table.nodes[0].beacon.items(table.state) == ()
    table.run(1)
    assert count_frame_types(table.sent)["SYSTEM_ITEMS"] == 3 * 3


def test_no_secret_share_is_published_on_a_slow_network_if_all_validators_are_online(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(beacon_network, "DELAY_MS", 600)
    table = BeaconTable(4, jitter_ms=400)
    table.run(10_000)
    table.add_block()
    assert [table.state.inventory(i) for i in range(4)] == [UNUSED_FIRST_BATCH] * 4


def test_grace_for_the_last_holder_does_not_count_the_time_that_the_quorum_was_away() -> None:
    table = BeaconTable(4)
    for i in (2, 3):
        table.crash(i)
    table.run(50_000)
    table.restart(2)
    for i in (0, 1):
        table.nodes[i].beacon.peer_up(ValidatorIndex(2), table.now)
        table.perform_effects(i)
    round_trip_ms = 2 * beacon_network.DELAY_MS
    table.run(round_trip_ms + 2 * round_trip_ms - 1)
    assert (0, 0) not in sent_certificates(table)
    table.run(1)
    assert (0, 0) in sent_certificates(table)


def test_holder_that_acknowledges_late_extends_the_grace_only_to_the_transfer_time() -> None:
    table = BeaconTable(4, frame_filter=lambda _to, sender, data: (data,) * (sender < 2))
    table.run(600_000)
    sent = {(to, data[0]): data for to, sender, data in table.sent if sender == 0}
    late = (
        data for to, sender, data in table.sent if (to, sender, data[0]) == (0, 2, FrameType.ACK)
    )
    table.deliver(0, 2, next(late))
    grace_ms = transfer_ms(2 * 3 * len(sent[3, FrameType.DEAL]))
    table.run(grace_ms * 9 // 10)
    assert sent_certificates(table) == {}
    table.run(grace_ms // 10)
    assert list(sent_certificates(table)) == [(0, 0)]


def test_second_batch_is_dealt_only_after_two_rolls_are_settled() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    table.roll()
    table.add_block(close=True)
    table.run()
    assert {batch for _, batch in sent_deal_headers(table)} == {0}
    table.add_block()
    assert len(table.settled) == 2
    assert {batch for _, batch in sent_deal_headers(table)} == {0, 1}


def test_second_batch_is_dealt_if_unsettled_rolls_have_used_up_the_first() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    for _ in range(FIRST_BATCH):
        assert (0, 1) not in sent_deal_headers(table)
        table.add_block(close=True)
    assert not table.settled
    assert (0, 1) in sent_deal_headers(table)


@pytest.mark.parametrize("returns", [False, True])
def test_shares_of_an_absent_holder_are_published_only_when_few_secrets_remain(
    *, returns: bool
) -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    table.crash(3)
    for _ in range(FIRST_BATCH - PUBLISH_SECRETS - 1):
        assert table.roll(10_000) is not None
    assert (0, 1) in sent_deal_headers(table).keys() - sent_certificates(table).keys()
    if returns:
        table.restart(3)
        table.run(RETRY_MS_MAX)
    table.roll()
    secrets = PUBLISH_SECRETS + BATCH
    assert table.state.inventory(0) == DealerInventory(2, secrets, published=not returns)


def test_certificate_is_not_sent_again_before_a_slow_link_could_have_carried_it() -> None:
    table = BeaconTable(4)
    table.crash(3)
    table.run(ACK_TIMEOUT_DELTAS * table.nodes[0].beacon.delta_ms)
    first = next(sent for sent in table.sent if sent[2][0] == FrameType.SYSTEM_ITEMS)
    table.run(transfer_ms(len(first[2])) - 1)
    assert table.sent.count(first) == 1
    table.run(1)
    assert table.sent.count(first) == 2


def test_no_secret_share_is_published_before_a_quorum_has_acknowledged_its_shares() -> None:
    table = BeaconTable(4)
    for i in (2, 3):
        table.crash(i)
    table.run(600_000)
    assert sent_certificates(table) == {}
    table.restart(2)
    table.run(120_000)
    assert len(sent_certificates(table)) == 3


def test_share_retransmission_backs_off_to_maximum_interval_while_recipients_are_offline() -> None:
    table = BeaconTable(4)
    for i in (1, 2, 3):
        table.crash(i)
    table.run(60_000)
    table.sent.clear()
    table.run(3_600_000)
    retry_count = 3_600_000 // RETRY_MS_MAX
    assert 3 * (retry_count - 2) <= len(table.sent) <= 3 * (retry_count + 2)


def test_secret_shares_are_retransmitted_only_to_validators_that_have_not_acked() -> None:
    table = BeaconTable(4)
    for i in (2, 3):
        table.crash(i)
    table.run(10_000)
    deal_counts = Counter(
        recipient
        for recipient, sender, data in table.sent
        if (sender, data[0]) == (0, FrameType.DEAL)
    )
    assert deal_counts[1] == 1
    assert deal_counts[2] == deal_counts[3] > 3


def test_reconnected_validator_is_sent_its_secret_shares_immediately() -> None:
    table = BeaconTable(4)
    table.crash(3)
    for i in (1, 2):
        table.crash(i)
    table.run(60_000)
    table.restart(3)
    table.sent.clear()
    table.nodes[0].beacon.peer_up(ValidatorIndex(3), table.now)
    table.perform_effects(0)
    assert [(recipient, sender, data[0]) for recipient, sender, data in table.sent] == [
        (3, 0, FrameType.DEAL)
    ]


@pytest.mark.parametrize(
    "frame_type", [FrameType.DEAL, FrameType.SYSTEM_ITEMS, FrameType.GET_REVEAL]
)
def test_new_link_restarts_the_backoff_but_flapping_cannot_exceed_the_initial_rate(
    frame_type: FrameType,
) -> None:
    lost = FrameType.REVEAL if frame_type is FrameType.GET_REVEAL else frame_type
    table = BeaconTable(4, frame_filter=lambda _to, _sender, data: (data,) * (data[0] != lost))
    if frame_type is FrameType.GET_REVEAL:
        table.deal_secrets()
        table.add_block(close=True)
    table.run(3 * RETRY_MS_MAX)
    table.sent.clear()
    beacon = table.nodes[0].beacon
    for _ in range(3 * RETRY_DELTAS):
        beacon.peer_up(ValidatorIndex(3), table.now)
        table.perform_effects(0)
        table.run(beacon.delta_ms)
    assert [(to, sender, data[0]) for to, sender, data in table.sent].count((1, 0, frame_type)) == 3


# Restarts.


def run_with_crash(crash_at: int, victim: int, n: int = 4, lost: int = 0) -> BeaconTable | None:
    """Deal and roll while node `victim` crashes once and restarts later.

    Args:
        crash_at: The victim crashes just before this effect, counting from 1.
        victim: The index of the node that crashes.
        n: The number of validators.
        lost: The number of most recent records that the victim's disk loses, as in a rollback.

    Returns:
        The table, or None if the victim had fewer than `crash_at` effects.
    """
    count = 0

    def on_effect(node: int, _effect: Effect) -> None:
        nonlocal count
        if node == victim:
            count += 1
            if count == crash_at:
                raise CrashError

    table = BeaconTable(n, on_effect=on_effect)
    for step in range(14):
        table.run(150)
        if step >= 6 and table.state.can_close():
            table.roll()
        else:
            table.add_block()
        if step % 3 == 2 and not table.nodes[victim].alive:
            disk = table.nodes[victim].disk
            del disk[max(len(disk) - lost, 0) :]
            table.restart(victim)
    return table if count >= crash_at else None


def run_each_crash_point(lost: int = 0) -> Iterator[tuple[int, BeaconTable]]:
    """Yield (crash point, table) for each effect before which node 1 can crash.

    Also asserts that each run settled a roll, and that no dealer signed two headers for one batch.
    """
    for crash_at in range(1, 100):
        table = run_with_crash(crash_at, victim=1, lost=lost)
        if table is None:
            assert crash_at >= 20
            return
        assert table.settled, crash_at
        assert all(len(signed) == 1 for signed in sent_deal_headers(table).values()), crash_at
        yield crash_at, table
    pytest.fail("the run has more effects than there are crash points")


@pytest.mark.slow
def test_crash_at_any_step_causes_no_conflicting_secret_sharing_certificates() -> None:
    for crash_at, table in run_each_crash_point():
        for key, items in sent_certificates(table).items():
            published = set[int]()
            for item in items:
                certificate = decode_as(item, DealCertificate)
                published.update(parse_bitmap(certificate.published, 4) or ())
            assert len(published) <= 1, (crash_at, key)
            assert len(items) == 1 or not published, (crash_at, key)
        assert [node.fault_reports for node in table.nodes] == [[]] * 4, crash_at


@pytest.mark.slow
def test_disk_rollback_at_any_step_creates_no_evidence_of_cheating(seed: int) -> None:
    """The node cannot detect the rollback, because there are no votes for its peers to return."""
    for crash_at, table in run_each_crash_point(lost=(2, 1, 3, 99)[seed % 4]):
        assert [proven_offences(table, node) for node in range(4)] == [[]] * 4, crash_at


def test_dealer_that_lost_its_journal_and_chain_recreates_identical_secrets_and_shares() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    for _ in range(QUIET_ROLLS):
        table.roll()
    after_first_rolls = table.state
    beacon, recreated = table.make_beacon(0), set[bytes]()
    state = BeaconState.genesis(table.context)
    for _ in range(2):
        beacon.finalized(state.fork(), table.now, block=bytes(32), needed=True)
        for effect in beacon.advance(table.now):
            if isinstance(effect, Send) and effect.frame[0] == FrameType.DEAL:
                message = parse_frame(effect.frame)[1]
                assert isinstance(message, DealMessage)
                recreated.add(message.deal)
        state = after_first_rolls
    assert recreated == sent_deal_headers(table)[0, 0] | sent_deal_headers(table)[0, 1]


def test_restarted_dealer_resends_its_stored_certificate_and_publishes_no_other_shares() -> None:
    table = BeaconTable(
        4,
        frame_filter=lambda _recipient, _sender, data: (
            (data,) * (data[0] != FrameType.SYSTEM_ITEMS)
        ),
    )
    table.crash(3)
    table.run(600)
    first = sent_certificates(table)[0, 0]
    assert any(isinstance(record, DealCertificateLogged) for record in table.nodes[0].disk)
    # Now another holder is offline, whose shares the dealer could publish instead.
    table.crash(0)
    table.restart(3)
    table.crash(2)
    table.restart(0)
    table.run(10_000)
    assert sent_certificates(table)[0, 0] == first
    table.add_block(0)
    assert table.state.dealings(0)[0].published.holders == (3,)


def test_validator_restarted_during_a_roll_reveals_the_same_shares_again() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    table.sent.clear()
    table.add_block(close=True)
    table.restart(2)
    reveals = {data for _, sender, data in table.sent if sender == 2}
    assert len(reveals) == 1
    assert len([1 for _, sender, _ in table.sent if sender == 2]) == 6
    table.run()
    table.add_block()
    assert len(table.settled) == 1


def test_roll_settles_after_all_validators_restart_during_it() -> None:
    table = BeaconTable(
        4, frame_filter=lambda _recipient, _sender, data: (data,) * (data[0] != FrameType.REVEAL)
    )
    table.deal_secrets()
    table.add_block(close=True)
    table.run(100)
    for i in range(4):
        table.crash(i)
    table.queue.clear()
    table.frame_filter = lambda _recipient, _sender, data: (data,)
    for i in range(4):
        table.restart(i)
    table.run()
    table.add_block()
    assert len(table.settled) == 1


# Early, late and requested reveals.


def test_share_reveal_is_buffered_until_the_block_that_closes_betting_is_final_locally() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    state = table.next_state()
    table.height += 1
    state.close(table.height)
    table.finalize_state(state, late=(3,))
    late = table.nodes[3]
    table.run(100)
    assert late.beacon.items(state) == ()
    table.notify_final(3)
    assert len(late.beacon.items(state)) == 1
    assert count_frame_types(table.sent)["GET_REVEAL"] == 0


def test_buffered_share_reveals_are_dropped_if_their_roll_is_already_settled() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    for close in (True, False):
        state = table.next_state()
        for item in table.nodes[0].beacon.items(state):
            table.apply_item(state, item)
        table.height += 1
        if close:
            state.close(table.height)
        table.finalize_state(state, late=(3,))
        table.run(100)
    assert len(table.settled) == 1
    assert len(table.nodes[3].beacon._early_reveals) == 3
    table.notify_final(3)
    assert table.nodes[3].beacon._early_reveals == {}


def test_early_share_reveals_are_buffered_only_for_the_next_eight_rolls() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    beacon = table.nodes[0].beacon
    for roll in range(100):
        for holder in (1, 2, 3):
            payload = encode((0, roll, bytes(32), bytes(32), (bytes(32),) * 4))
            envelope = sign_envelope(table.signers[holder], Domain.REVEAL, CHAIN, payload)
            table.deliver(0, holder, frame(FrameType.REVEAL, envelope))
    assert sorted(beacon._early_reveals) == [(roll, j) for roll in range(8) for j in (1, 2, 3)]
    # The buffered reveals were invalid. The roll still settles, and their senders are reported.
    assert table.roll(2_000) is not None
    assert {report.peer for report in table.nodes[0].fault_reports} == {1, 2, 3}


def test_node_that_lags_by_more_rolls_than_it_buffers_requests_the_dropped_reveals(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(participant, "EARLY_ROLLS_MAX", 2)
    table = BeaconTable(4)
    table.deal_secrets()
    for _ in range(4):
        state = table.next_state()
        table.height += 1
        state.close(table.height)
        table.finalize_state(state, late=(3,))
        table.run(100)
    table.notify_final(3)
    late = table.nodes[3].beacon
    assert [waiting.roll for waiting in late.waiting()] == [2, 3]
    table.run(1_000)
    table.add_block(3)
    assert [settled.roll for settled in table.settled] == [0, 1, 2, 3]
    assert_no_peer_faults(table)


def test_node_requests_and_receives_missing_share_reveals() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    # At first, node 0 receives only the reveal of node 1. The other nodes receive all reveals.
    table.frame_filter = lambda recipient, sender, data: (
        () if recipient == 0 and sender > 1 and data[0] == FrameType.REVEAL else (data,)
    )
    table.add_block(close=True)
    table.run(100)
    assert table.nodes[0].beacon.items(table.state) == ()
    table.frame_filter = lambda _recipient, _sender, data: (data,)
    table.run(500)
    assert len(table.nodes[0].beacon.items(table.state)) == 1
    requests = [
        (recipient, sender)
        for recipient, sender, data in table.sent
        if data[0] == FrameType.GET_REVEAL
    ]
    assert requests == [(2, 0), (3, 0)]


def test_requests_for_missing_share_reveals_back_off_to_the_maximum_interval() -> None:
    """Two of the four validators are offline, so no request gets a response."""
    table = BeaconTable(4)
    table.deal_secrets()
    request_times_ms: list[int] = []

    def on_effect(node: int, effect: Effect) -> None:
        if isinstance(effect, Send) and effect.frame[0] == FrameType.GET_REVEAL:
            assert (node, effect.to) in {(0, 2), (0, 3), (1, 2), (1, 3)}
            if (node, effect.to) == (0, 2):
                request_times_ms.append(table.now_ms)

    table.on_effect = on_effect
    for offline in (2, 3):
        table.crash(offline)
    table.add_block(close=True)
    table.run(600_000)
    intervals = [after - before for before, after in pairwise(request_times_ms)]
    below_max = [ms for ms in intervals if ms < RETRY_MS_MAX]
    assert all(2 * after > 3 * before for before, after in pairwise(below_max))
    assert len(below_max) > 3
    assert intervals[len(below_max) :] == [RETRY_MS_MAX] * (
        (600_000 - sum(below_max)) // RETRY_MS_MAX
    )


def test_responses_to_share_reveal_requests_are_rate_limited_per_peer() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    table.add_block(close=True)
    table.run(100)
    table.sent.clear()
    for paths in (0, 1):
        for _ in range(10):
            table.deliver(0, 1, frame(FrameType.GET_REVEAL, GetReveal(0, 0, paths)))
    assert count_frame_types(table.sent) == Counter(REVEAL=1, REVEAL_PATHS=1)
    table.run(100)
    table.deliver(0, 1, frame(FrameType.GET_REVEAL, GetReveal(0, 0, 0)))
    assert count_frame_types(table.sent)["REVEAL"] == 2


@pytest.mark.parametrize(
    "reveal_request", [GetReveal(0, 1, 0), GetReveal(1, 0, 0), GetReveal(0, 99, 1)]
)
def test_request_to_reveal_shares_gets_no_response_while_betting_on_the_roll_is_open(
    reveal_request: GetReveal,
) -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    table.add_block(close=True)
    table.run(100)
    table.sent.clear()
    table.deliver(0, 1, frame(FrameType.GET_REVEAL, reveal_request))
    assert table.sent == []


def test_share_reveal_requested_with_proofs_contains_one_merkle_path_per_share() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    table.add_block(close=True)
    table.sent.clear()
    table.deliver(2, 1, frame(FrameType.GET_REVEAL, GetReveal(0, 0, 1)))
    [(recipient, sender, data)] = table.sent
    assert (recipient, sender) == (1, 2)
    _, message = parse_frame(data)
    assert isinstance(message, RevealPaths)
    assert [len(path) for path in message.paths] == [1 + 2 + 6] * 4
    assert len(data) < 2_000


def test_dice_beacon_offers_only_block_entries_that_are_valid_in_the_given_state() -> None:
    table = BeaconTable(4)
    table.run(600)
    beacon = table.nodes[0].beacon
    assert len(beacon.items(table.state)) == 4
    table.add_block()
    assert beacon.items(table.state) == ()
    closing = table.next_state()
    closing.close(table.height + 1)
    assert beacon.items(closing) == ()
    table.add_block(close=True)
    assert beacon.items(table.state) == ()
    table.run()
    [item] = beacon.items(table.state)
    # The settlement also fits the next block's state, which has the closing block's hash.
    next_state = table.next_state()
    assert beacon.items(next_state) == (item,)
    # It does not fit a fork on which another block closed the roll.
    other = closing.fork()
    other.bind(bytes(32))
    assert beacon.items(other) == ()
    # It does not fit a fork on which the roll has fewer dealers.
    fewer = BeaconState.genesis(table.context)
    for dealer in range(3):
        certificate = encode(certify(make_dealing(4, dealer), 4, range(4)))
        assert fewer.add_certificate(certificate) is None
    fewer.close(table.height)
    assert beacon.items(fewer) == ()
    assert isinstance(next_state.settle(item), SettledRoll)
    assert beacon.items(next_state) == ()


def test_dice_beacon_block_entries_stay_within_the_size_limit_but_include_at_least_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    table = BeaconTable(4)
    table.run(600)
    beacon = table.nodes[0].beacon
    items = beacon.items(table.state)
    assert len(items) == 4
    limit_name = "consensus.beacon.participant.ITEMS_BYTES_MAX"
    monkeypatch.setattr(limit_name, sum(map(len, items[:2])))
    assert beacon.items(table.state) == items[:2]
    monkeypatch.setattr(limit_name, 1)
    assert beacon.items(table.state) == items[:1]


def test_certificates_with_many_published_shares_are_spread_over_several_blocks() -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    for dealer in (1, 2, 3):
        item = encode(certify(make_dealing(4, dealer, batch=1), 4, (1, 2, 3), (0,)))
        table.deliver(0, dealer, frame(FrameType.SYSTEM_ITEMS, SystemItems((item,))))
    for _ in range(3):
        assert len(table.nodes[0].beacon.items(table.state)) == 1
        table.add_block(0)


def test_roll_settlements_take_priority_over_secret_sharing_certificates_for_block_space(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    table = BeaconTable(4)
    table.deal_secrets()
    table.add_block(close=True)
    table.add_block(close=True)
    table.run()
    for dealer in (1, 2, 3):
        item = encode(certify(make_dealing(4, dealer, batch=1), 4, range(4)))
        table.deliver(0, dealer, frame(FrameType.SYSTEM_ITEMS, SystemItems((item,))))
    beacon = table.nodes[0].beacon
    items = beacon.items(table.state)
    item_kinds = [item[1] for item in items]
    assert item_kinds == [1, 1, 1, SETTLE_KIND, SETTLE_KIND]
    for size, expected in (
        (1, items[3:4]),
        (sum(map(len, items[3:])), items[3:]),
        (sum(map(len, items[2:])), (items[0], *items[3:])),
        (sum(map(len, items)), items),
    ):
        monkeypatch.setattr("consensus.beacon.participant.ITEMS_BYTES_MAX", size)
        assert beacon.items(table.state) == expected
