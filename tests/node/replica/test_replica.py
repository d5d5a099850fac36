"""Local operations at a replica: preview, batching, signing and results (PROTOCOL 9)."""

import pytest

from consensus.crypto.signing import KeyId, build_envelope, parse_envelope
from consensus.protocol.effects import ActionLogged, PeerFault, Send
from consensus.protocol.messages import (
    Certificate,
    FrameType,
    Status,
    VoteKind,
    frame,
    parse_vote,
    vote_payload,
)
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit, TakeDown
from node.game.params import GameParams
from node.game.receipts import GAME_CODES, Receipt, ReceiptCode
from node.replica import outbox
from node.replica.effects import PeerId, Submission
from node.replica.mempool import sign_action
from node.replica.outbox import PREVIEWED_MAX
from node.replica.replica import DEFER_MS_MAX
from tests.harness.craps_cluster import CRAPS, CrapsCluster

pytestmark = pytest.mark.simulation

OVER_MAXIMUM = PlaceBet(0, CrapsBet.PASS, 0, 10_001)
BET = PlaceBet(0, CrapsBet.PASS, 0, 5)


def seated_cluster(params: GameParams | None = None, players: int = 1) -> CrapsCluster:
    table = CrapsCluster(players, seed=1, params=params)
    table.submit_and_wait(0, CreateSession(CRAPS))
    table.submit_and_wait(0, Sit(0))
    table.answers[0].clear()
    return table


def test_few_invalid_operations_are_refused_locally_but_a_large_batch_only_in_a_block() -> None:
    table = seated_cluster()
    table.submit(0, *[OVER_MAXIMUM] * PREVIEWED_MAX)
    assert [answer.height for answer in table.answers[0]] == [0] * PREVIEWED_MAX
    table.answers[0].clear()
    height = table.replicas[0].final.height
    table.submit(0, *[OVER_MAXIMUM] * (PREVIEWED_MAX + 1))
    table.settle()
    assert {answer.height for answer in table.answers[0]} == {height + 1}
    [(_, _, receipts)] = table.results[height].actions
    assert len(receipts) >= PREVIEWED_MAX + 1, "the operations must share one action"
    assert all(answer.receipt.code >= GAME_CODES for answer in table.answers[0])


def test_local_validation_considers_unconfirmed_operations_only_while_they_are_few() -> None:
    table = seated_cluster(GameParams(buy_in=1_000), players=4)
    table.submit(0, *[PlaceBet(0, CrapsBet.FIELD, 0, 100)] * 10)
    table.submit(0, BET)
    assert [(answer.height, answer.receipt.code) for answer in table.answers[0]] == [
        (0, ReceiptCode.NOT_ENOUGH_CHIPS)
    ]
    table.settle()
    table.submit(0, *[TakeDown(0, CrapsBet.FIELD, 0)], *[PlaceBet(0, CrapsBet.FIELD, 0, 50)] * 20)
    table.answers[0].clear()
    table.submit(0, BET)
    assert table.answers[0] == []
    table.settle()
    assert [answer.receipt.code for answer in table.answers[0]] == [0] * 21 + [
        ReceiptCode.NOT_ENOUGH_CHIPS
    ]


def test_operations_beyond_the_queue_limit_are_refused_and_later_ones_succeed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(outbox, "QUEUED_MAX", 20)
    table = seated_cluster()
    table.submit(0, *[BET] * 22)
    table.settle()
    table.submit_and_wait(0, BET)
    codes = [answer.receipt.code for answer in table.answers[0]]
    assert codes == [ReceiptCode.BLOCK_FULL] * 2 + [ReceiptCode.DONE] * 21


def test_operations_beyond_the_per_block_limit_are_split_into_actions_and_all_succeed() -> None:
    table = seated_cluster(GameParams(operations_per_block=3))
    table.submit(0, *[BET] * 10)
    table.settle()
    assert [answer.receipt.code for answer in table.answers[0]] == [0] * 10
    sizes = [sum(len(receipts) for _, _, receipts in r.actions) for r in table.results]
    assert max(sizes) <= 4  # A `NextKeys` operation may be added to the three bets.


def test_local_validation_does_not_count_queued_operations_toward_the_per_block_limit() -> None:
    table = seated_cluster(GameParams(operations_per_block=1))
    table.submit(0, BET, BET, BET)
    table.settle()
    assert [answer.receipt.code for answer in table.answers[0]] == [0, 0, 0]


def test_local_validation_still_considers_queued_operations_after_a_new_block() -> None:
    table = seated_cluster(GameParams(buy_in=1_000), players=4)
    table.submit(0, *[PlaceBet(0, CrapsBet.FIELD, 0, 100)] * 5)
    table.submit(0, *[PlaceBet(0, CrapsBet.FIELD, 0, 100)] * 5)
    tip = table.replicas[0].coordinator.tip
    while table.replicas[0].coordinator.tip == tip:
        table.network.run(table.network.now_ms + 1)
    table.answers[0].clear()
    table.submit(0, BET)
    assert [(answer.height, answer.receipt.code) for answer in table.answers[0]] == [
        (0, ReceiptCode.NOT_ENOUGH_CHIPS)
    ]


@pytest.mark.parametrize(
    ("other_bet", "code"), [(BET, ReceiptCode.DONE), (OVER_MAXIMUM, ReceiptCode.OTHER_DEVICE)]
)
def test_operation_is_dropped_if_another_device_used_its_sequence_number_differently(
    other_bet: PlaceBet, code: ReceiptCode
) -> None:
    """If the other device signed the same operation, it is the same action and succeeds."""
    table = seated_cluster(players=4)
    table.settle()
    replica, network = table.replicas[0], table.network
    seq = replica.final.game.accounts[0].seq + 1
    other_action = sign_action(replica.setup.identity, table.chain_id, 0, seq, [other_bet])
    network.partition((0,), (1, 2, 3))
    gossip = [(PeerId(0), frame(FrameType.ACTION, other_action.envelope))]
    for host in (1, 2, 3):
        network.perform(host, table.replicas[host].receive(gossip, network.clock(host)))
    table.submit(0, BET)
    assert table.answers[0] == []
    network.run(network.now_ms + 2_000)
    network.heal()
    table.settle()
    [answer] = table.answers[0]
    assert (answer.receipt.code, answer.height == 0) == (code, code is ReceiptCode.OTHER_DEVICE)
    assert answer.receipt.values == ((seq,) if code else ())
    table.answers[0].clear()
    table.submit(0, BET)
    table.settle()
    assert [answer.receipt.code for answer in table.answers[0]] == [ReceiptCode.DONE]


def stored_actions(table: CrapsCluster, host: int) -> list[int]:
    return [
        record.seq
        for record in table.network.hosts[host].disk.records
        if type(record) is ActionLogged
    ]


def partition_after_action(operation: PlaceBet) -> tuple[CrapsCluster, int]:
    """Have player 0 send an action to all peers, and partition it from them.

    Returns the cluster and the action's sequence number.
    """
    table = seated_cluster(players=4)
    replica, network = table.replicas[0], table.network
    while replica.final.height < 12 or replica.validators.leader(replica.coordinator.view) == 0:
        # Advance until node 0 is not the leader, which would store the action with its block.
        table.submit(0, BET)
        table.settle()
    table.answers[0].clear()
    network.partition((0,), (1, 2, 3))
    [sent] = replica.submit([Submission(0, operation)], network.clock(0))
    assert isinstance(sent, Send)
    network.perform(0, [sent])
    for host in (1, 2, 3):
        effects = table.replicas[host].receive([(PeerId(0), sent.frame)], network.clock(host))
        network.perform(host, effects)
    return table, replica.final.game.accounts[0].seq + 1


def test_own_action_is_written_to_disk_within_a_bounded_delay_after_it_is_sent() -> None:
    table, seq = partition_after_action(BET)
    assert seq not in stored_actions(table, 0)
    table.network.run(table.network.now_ms + DEFER_MS_MAX)
    assert seq in stored_actions(table, 0)


@pytest.mark.slow
def test_bet_that_reuses_the_sequence_number_of_an_action_lost_in_a_crash_runs_after_it() -> None:
    table, seq = partition_after_action(PlaceBet(0, CrapsBet.FIELD, 0, 7))
    chips, network = table.replicas[0].final.game.accounts[0].chips, table.network
    network.crash(0)
    network.boot(0)
    assert table.replicas[0].pending == ()
    table.submit(0, PlaceBet(0, CrapsBet.FIELD, 0, 11))
    network.run(network.now_ms + 2_000)
    table.settle()
    account = table.replicas[0].final.game.accounts[0]
    assert (account.seq, account.chips) == (seq + 1, chips - 7 - 11)
    assert [answer.receipt.code for answer in table.answers[0]] == [ReceiptCode.DONE]


@pytest.mark.slow
def test_operations_keep_their_order_when_the_first_must_be_signed_again_after_a_crash() -> None:
    table, _ = partition_after_action(BET)
    network = table.network
    network.crash(0)
    network.boot(0)
    table.submit(0, PlaceBet(0, CrapsBet.PLACE, 6, 12))
    table.submit(0, TakeDown(0, CrapsBet.PLACE, 6))
    network.heal()
    network.should_drop = lambda _sender, _to, data: (
        data[0] == FrameType.VOTE
        and parse_vote(parse_envelope(data[1:]).payload).kind == VoteKind.FINALIZE
    )
    # The action lost in the crash is now notarized but not final.
    network.run(network.now_ms + 1_000)
    network.should_drop = lambda *_: False
    table.settle()
    assert [answer.receipt for answer in table.answers[0]] == [Receipt(0), Receipt(0, (12,))]


@pytest.mark.slow
def test_non_voting_node_has_stored_all_of_its_actions_except_at_most_the_last(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Deferred actions are normally written together with a vote, but a follower casts none."""
    monkeypatch.setattr("node.replica.replica.DEFER_MS_MAX", 60_000)
    table = seated_cluster(players=5)
    table.change_vote(0, 0)
    for _ in range(6):
        table.submit(0, BET)
        table.submit(0, BET)
        table.settle()
        assert max(stored_actions(table, 0)) >= table.replicas[0].final.game.accounts[0].seq - 1


@pytest.mark.slow
def test_finalization_is_written_to_disk_within_a_bounded_delay_after_it_is_reported() -> None:
    table = seated_cluster(players=4)
    # Play until dealing for the next rolls has finished, because dealing also writes to disk.
    for _ in range(4):
        table.submit(0, BET)
        table.settle()
    height = table.replicas[0].final.height + 1

    def stored_heights() -> list[int]:
        return [
            max(final.height for final in host.disk.load().finals) for host in table.network.hosts
        ]

    table.submit(0, BET)
    while min(replica.final.height for replica in table.replicas) < height:
        table.network.run(table.network.now_ms + 1)
    assert stored_heights() == [height - 1] * 4
    table.network.run(table.network.now_ms + DEFER_MS_MAX)
    assert stored_heights() == [height] * 4


@pytest.mark.slow
def test_accepted_bet_stays_in_its_block_if_all_nodes_crash_before_they_store_finality() -> None:
    table = seated_cluster(players=4)
    for _ in range(4):  # Dealing also writes to disk, so let it finish.
        table.submit(0, BET)
        table.settle()
    height = table.replicas[0].final.height + 1
    table.submit(0, BET)
    while table.replicas[0].final.height < height:
        table.network.run(table.network.now_ms + 1)
    answer, root = table.answers[0][-1], table.replicas[0].final.root
    assert (answer.height, answer.receipt.code) == (height, 0)
    for host in range(4):
        table.network.crash(host)
    for host in range(3):  # A quorum is enough.
        table.network.boot(host)
        assert table.replicas[host].final.height == height - 1
    table.run_until(lambda: table.replicas[0].final.height >= height)
    assert table.invariants.hash_at(height) == table.replicas[0].coordinator.final.hash
    assert table.replicas[0].final.root == root


def test_invalid_message_is_reported_as_a_peer_fault_even_if_it_has_no_other_effect() -> None:
    table = seated_cluster(players=4)
    table.settle()
    replica, now, block = table.replicas[0], table.network.clock(0), bytes(range(32))
    assert now.mono_ms < (replica.deadline_ms or 0)
    vote = vote_payload(VoteKind.NOTARIZE, 0, replica.coordinator.view, block)
    non_validator_vote = build_envelope(KeyId(b"stranger"), vote, bytes(64))
    signatures = (b"\x07", (bytes(64),) * 3)
    forged = Certificate(VoteKind.NOTARIZE, 0, replica.coordinator.view, block, *signatures)
    for data, fault in (
        (frame(FrameType.VOTE, non_validator_vote), "vote signer is not a validator"),
        (frame(FrameType.CERTIFICATE, forged), "invalid certificate"),
    ):
        peer = PeerId(1)
        assert replica.receive([(peer, data)], now) == [PeerFault(peer, fault)]


@pytest.mark.slow
def test_game_timer_fires_at_once_when_a_clock_correction_makes_it_expire() -> None:
    table = seated_cluster(players=4)
    table.submit(0, BET)
    table.settle()
    table.network.run(table.network.now_ms + table.params.betting_min_ms)
    replica, now = table.replicas[0], table.network.clock(0)
    for peer in (1, 2, 3):  # This sends a status request, whose response includes the peer's clock.
        replica.peer_up(PeerId(peer), now)
    tip, epoch, view = (
        replica.coordinator.final,
        replica.final.membership.epoch,
        replica.coordinator.view,
    )
    later_ms = now.wall_ms + 3_600_000
    status = Status(0, epoch, view, tip.height, tip.view, tip.hash, later_ms, now.wall_ms)
    effects_by_peer = [
        replica.receive([(PeerId(peer), frame(FrameType.STATUS, status))], now)
        for peer in (1, 2, 3)
    ]
    sent = [
        [effect.frame[0] for effect in effects if isinstance(effect, Send)]
        for effects in effects_by_peer
    ]
    assert sent == [[], [], [FrameType.ACTION, FrameType.DRAFT, FrameType.VOTE]]
