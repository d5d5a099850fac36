"""Operations of the player at a node: tried, gathered, signed, answered (PROTOCOL 9)."""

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
from netsim.cluster.craps_cluster import CRAPS, CrapsCluster
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit, TakeDown
from node.game.params import GameParams
from node.game.receipts import GAME_CODES, Receipt, ReceiptCode
from node.replica.effects import PeerId, Submission
from node.replica.mempool import sign_action
from node.replica.outbox import PREVIEWED_MAX
from node.replica.replica import REST_MS

TOO_MUCH = PlaceBet(0, CrapsBet.PASS, 0, 10_001)
BET = PlaceBet(0, CrapsBet.PASS, 0, 5)


def seated(params: GameParams | None = None, players: int = 1) -> CrapsCluster:
    table = CrapsCluster(players, seed=1, params=params)
    table.ask(0, CreateSession(CRAPS))
    table.ask(0, Sit(0))
    table.answers[0].clear()
    return table


def test_few_operations_are_tried_at_once_and_many_are_left_to_their_block() -> None:
    table = seated()
    table.submit(0, *[TOO_MUCH] * PREVIEWED_MAX)
    assert [answer.height for answer in table.answers[0]] == [0] * PREVIEWED_MAX
    table.answers[0].clear()
    height = table.replicas[0].final.height
    table.submit(0, *[TOO_MUCH] * (PREVIEWED_MAX + 1))
    table.settle()
    assert {answer.height for answer in table.answers[0]} == {height + 1}
    [(_, _, receipts)] = table.results[height].actions
    assert len(receipts) >= PREVIEWED_MAX + 1, "they share a signature"
    assert all(answer.receipt.code >= GAME_CODES for answer in table.answers[0])


def test_an_operation_is_tried_behind_those_under_way_if_they_are_few() -> None:
    table = seated(GameParams(buy_in=1_000), players=4)
    table.submit(0, *[PlaceBet(0, CrapsBet.FIELD, 0, 100)] * 10)
    table.submit(0, BET)
    assert [(one.height, one.receipt.code) for one in table.answers[0]] == [(0, ReceiptCode.RACK)]
    table.settle()
    table.submit(0, *[TakeDown(0, CrapsBet.FIELD, 0)], *[PlaceBet(0, CrapsBet.FIELD, 0, 50)] * 20)
    table.answers[0].clear()
    table.submit(0, BET)
    assert table.answers[0] == []
    table.settle()
    assert [one.receipt.code for one in table.answers[0]] == [0] * 21 + [ReceiptCode.RACK]


def test_a_block_s_worth_of_operations_is_signed_at_a_time_and_none_is_refused() -> None:
    table = seated(GameParams(operations_per_block=3))
    table.submit(0, *[BET] * 10)
    table.settle()
    assert [answer.receipt.code for answer in table.answers[0]] == [0] * 10
    sizes = [sum(len(receipts) for _, _, receipts in r.actions) for r in table.results]
    assert max(sizes) <= 4  # the next keys may ride along


def test_one_operation_behind_others_is_not_refused_for_their_number() -> None:
    table = seated(GameParams(operations_per_block=1))
    table.submit(0, BET, BET, BET)
    table.settle()
    assert [answer.receipt.code for answer in table.answers[0]] == [0, 0, 0]


def test_what_waits_for_the_next_action_counts_on_a_new_tip_as_well() -> None:
    table = seated(GameParams(buy_in=1_000), players=4)
    table.submit(0, *[PlaceBet(0, CrapsBet.FIELD, 0, 100)] * 5)
    table.submit(0, *[PlaceBet(0, CrapsBet.FIELD, 0, 100)] * 5)
    tip = table.replicas[0].engine.tip
    while table.replicas[0].engine.tip == tip:
        table.network.run(table.network.now_ms + 1)
    table.answers[0].clear()
    table.submit(0, BET)
    assert [(one.height, one.receipt.code) for one in table.answers[0]] == [(0, ReceiptCode.RACK)]


@pytest.mark.parametrize(
    ("other", "code"), [(BET, ReceiptCode.DONE), (TOO_MUCH, ReceiptCode.OTHER_DEVICE)]
)
def test_an_action_whose_number_another_device_used_gets_no_receipt_of_the_other_s(
    other: PlaceBet, code: ReceiptCode
) -> None:
    """The same content is the same action, whichever device signed it."""
    table = seated(players=4)
    table.settle()
    replica, network = table.replicas[0], table.network
    seq = replica.final.game.accounts[0].seq + 1
    elsewhere = sign_action(replica.setup.identity, table.chain_id, 0, seq, [other])
    network.partition((0,), (1, 2, 3))
    gossip = [(PeerId(0), frame(FrameType.ACTION, elsewhere.envelope))]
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
    assert [one.receipt.code for one in table.answers[0]] == [ReceiptCode.DONE]


def stored_actions(table: CrapsCluster, host: int) -> list[int]:
    return [one.seq for one in table.network.hosts[host].disk.records if type(one) is ActionLogged]


def cut_off_after_an_action(operation: PlaceBet) -> tuple[CrapsCluster, int]:
    """Return a table whose player 0 has just sent an action to all and is heard no more, and its number."""
    table = seated(players=4)
    replica, network = table.replicas[0], table.network
    while replica.final.height < 12 or replica.validators.leader(replica.engine.view) == 0:
        table.submit(0, BET)  # a leader would store its action with its block
        table.settle()
    table.answers[0].clear()
    network.partition((0,), (1, 2, 3))
    [sent] = replica.submit([Submission(0, operation)], network.clock(0))
    assert isinstance(sent, Send)
    network.perform(0, [sent])
    for host in (1, 2, 3):
        heard = table.replicas[host].receive([(PeerId(0), sent.frame)], network.clock(host))
        network.perform(host, heard)
    return table, replica.final.game.accounts[0].seq + 1


def test_an_own_action_is_durable_a_moment_after_it_is_sent() -> None:
    table, seq = cut_off_after_an_action(BET)
    assert seq not in stored_actions(table, 0)
    table.network.run(table.network.now_ms + REST_MS)
    assert seq in stored_actions(table, 0)


def test_a_bet_under_the_number_of_one_that_a_crash_took_is_played_behind_it() -> None:
    table, seq = cut_off_after_an_action(PlaceBet(0, CrapsBet.FIELD, 0, 7))
    chips, network = table.replicas[0].final.game.accounts[0].chips, table.network
    network.crash(0)
    network.boot(0)
    assert table.replicas[0].pending == ()
    table.submit(0, PlaceBet(0, CrapsBet.FIELD, 0, 11))
    network.run(network.now_ms + 2_000)
    table.settle()
    account = table.replicas[0].final.game.accounts[0]
    assert (account.seq, account.chips) == (seq + 1, chips - 7 - 11)
    assert [one.receipt.code for one in table.answers[0]] == [ReceiptCode.DONE]


def test_nothing_overtakes_a_bet_that_has_to_be_signed_anew() -> None:
    table, _ = cut_off_after_an_action(BET)
    network = table.network
    network.crash(0)
    network.boot(0)
    table.submit(0, PlaceBet(0, CrapsBet.PLACE, 6, 12))
    table.submit(0, TakeDown(0, CrapsBet.PLACE, 6))
    network.heal()
    network.drops = lambda _sender, _to, data: (
        data[0] == FrameType.VOTE
        and parse_vote(parse_envelope(data[1:]).payload).kind == VoteKind.FINALIZE
    )
    network.run(network.now_ms + 1_000)  # the forgotten one is notarized, and not final
    network.drops = lambda *_: False
    table.settle()
    assert [one.receipt for one in table.answers[0]] == [Receipt(0), Receipt(0, (12,))]


def test_who_casts_no_votes_to_take_them_along_has_stored_all_its_actions_but_the_last(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("node.replica.replica.REST_MS", 60_000)
    table = seated(players=5)
    table.change_vote(0, 0)
    for _ in range(6):
        table.submit(0, BET)
        table.submit(0, BET)
        table.settle()
        assert max(stored_actions(table, 0)) >= table.replicas[0].final.game.accounts[0].seq - 1


def test_that_a_block_is_final_is_durable_a_moment_after_it_is_shown() -> None:
    table = seated(players=4)
    for _ in range(4):  # until the dice of the next rolls are dealt: that is stored as well
        table.submit(0, BET)
        table.settle()
    height = table.replicas[0].final.height + 1

    def stored() -> list[int]:
        return [max(one.height for one in host.disk.load().finals) for host in table.network.hosts]

    table.submit(0, BET)
    while min(replica.final.height for replica in table.replicas) < height:
        table.network.run(table.network.now_ms + 1)
    assert stored() == [height - 1] * 4
    table.network.run(table.network.now_ms + REST_MS)
    assert stored() == [height] * 4


def test_what_is_wrong_with_a_message_is_reported_at_once_though_nothing_else_comes_of_it() -> None:
    table = seated(players=4)
    table.settle()
    replica, now, block = table.replicas[0], table.network.clock(0), bytes(range(32))
    assert now.mono_ms < (replica.deadline_ms or 0)
    vote = vote_payload(VoteKind.NOTARIZE, 0, replica.engine.view, block)
    stranger = build_envelope(KeyId(b"stranger"), vote, bytes(64))
    signed = (b"\x07", (bytes(64),) * 3)
    forged = Certificate(VoteKind.NOTARIZE, 0, replica.engine.view, block, *signed)
    for data, fault in (
        (frame(FrameType.VOTE, stranger), "vote of a stranger"),
        (frame(FrameType.CERTIFICATE, forged), "certificate that does not verify"),
    ):
        peer = PeerId(1)
        assert replica.receive([(peer, data)], now) == [PeerFault(peer, fault)]


def test_a_table_clock_that_moves_to_an_agreed_time_has_it_said_at_once() -> None:
    table = seated(players=4)
    table.submit(0, BET)
    table.settle()
    replica, now = table.replicas[0], table.network.clock(0)
    replica.peer_up(PeerId(1), now)  # it asks where the peer is, and what its clock says
    tip, epoch, view = replica.engine.final, replica.final.membership.epoch, replica.engine.view
    later_ms = now.wall_ms + 3_600_000
    place = Status(0, epoch, view, tip.height, tip.view, tip.hash, later_ms, now.wall_ms)
    said = [
        replica.receive([(PeerId(peer), frame(FrameType.STATUS, place))], now) for peer in (1, 2, 3)
    ]
    sent = [[one.frame[0] for one in effects if isinstance(one, Send)] for effects in said]
    assert sent == [[], [], [FrameType.ACTION, FrameType.DRAFT, FrameType.VOTE]]
