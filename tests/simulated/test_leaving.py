"""Departures, removals and the end of a table (PROTOCOL 13.2)."""

from functools import partial

import pytest

from consensus.protocol.messages import FrameType, VoteKind
from netsim.model.network_model import Links
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Roll, Sit
from node.game.receipts import DONE, ReceiptCode
from node.replica.membership import EndGame, Remove, SetVote
from tests.harness.craps_cluster import CrapsCluster
from tests.simulated.scenarios import is_vote_or_certificate


def remove(table: CrapsCluster, target: int) -> None:
    """Submit the approvals of all other validators to remove `target`."""
    for slot in table.validator_slots:
        if slot != target:
            table.submit(slot, Remove(target))


def run_for(table: CrapsCluster, ms: int) -> None:
    table.network.run(table.network.now_ms + ms)


def close_roll_without_settling(table: CrapsCluster, shooter: int, *bets: PlaceBet) -> None:
    """Make `shooter` bet and roll, and drop all reveals until `should_drop` is reset."""
    assert table.submit_and_wait(shooter, Sit(0)).code == DONE.code
    for bet in (PlaceBet(0, CrapsBet.PASS, 0, 10), *bets):
        assert table.submit_and_wait(shooter, bet).code == DONE.code
    run_for(table, 5_000)
    table.network.should_drop = lambda _from, _to, data: data[0] == FrameType.REVEAL
    assert table.submit_and_wait(shooter, Roll(0)) == DONE


@pytest.mark.slow
def test_removed_node_may_stop_only_after_peers_enter_next_epoch(seed: int) -> None:
    table = CrapsCluster(4, seed, links=Links(loss=300))
    remove(table, 3)
    leaver, others = table.replicas[3], table.replicas[:3]
    while not leaver.is_done:
        assert table.network.now_ms < 300_000
        table.network.run(table.network.now_ms + 5)
    assert [replica.final.membership.epoch for replica in others] == [1] * 3
    table.network.crash(3)
    table.play(3, limit_ms=900_000)


def test_removed_node_keeps_running_while_only_it_has_finalized_the_epoch_end() -> None:
    table = CrapsCluster(4, seed=4)
    network, leaver = table.network, table.replicas[3]
    network.should_drop = lambda _from, to, data: (
        to != 3 and is_vote_or_certificate(data, VoteKind.FINALIZE)
    )
    remove(table, 3)
    while leaver.final.membership.epoch == 0:
        network.run(network.now_ms + 1)
    network.should_drop = None
    assert [replica.final.membership.epoch for replica in table.replicas] == [0, 0, 0, 1]
    network.partition([3], [0, 1, 2])
    network.run(network.now_ms + 5_000)
    assert not leaver.is_done
    network.heal()
    network.run(network.now_ms + 70_000)
    assert leaver.is_done


def test_removed_node_keeps_running_while_it_is_still_a_validator() -> None:
    table = CrapsCluster(5, seed=1)
    # the new epoch must run for its minimum duration
    assert table.submit_and_wait(4, SetVote(0)) == DONE
    for operation in (Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10)):
        assert table.submit_and_wait(0, operation).code == DONE.code
    remove(table, 3)
    run_for(table, 2_000)
    leaver = table.replicas[3]
    assert leaver.final.membership.is_removed(3)
    assert leaver.is_validator
    assert leaver.coordinator.has_quorum_in_epoch
    assert not leaver.is_done


@pytest.mark.slow
def test_node_keeps_running_without_voting_after_stepping_down_as_validator() -> None:
    table = CrapsCluster(5, seed=1)
    assert table.submit_and_wait(4, SetVote(0)) == DONE
    table.play(2, limit_ms=300_000)
    assert not table.replicas[4].is_validator
    assert not any(replica.is_done for replica in table.replicas)
    table.settle()


@pytest.mark.slow
def test_non_voting_node_may_stop_as_soon_as_its_member_is_removed() -> None:
    table = CrapsCluster(4, seed=1, newcomers=1)
    table.join(4)
    assert not table.replicas[4].is_done
    remove(table, 4)
    table.network.run(table.network.now_ms + 2_000)
    assert table.replicas[4].is_done
    table.network.crash(4)
    table.play(1, limit_ms=300_000)


@pytest.mark.slow
def test_removal_during_a_roll_shuts_the_member_out_and_settles_the_roll_first() -> None:
    """A member who always has a roll pending could otherwise never be removed."""
    table = CrapsCluster(4, seed=1)
    close_roll_without_settling(table, 3, PlaceBet(0, CrapsBet.PLACE, 6, 12))
    assert [table.submit_and_wait(slot, Remove(3)) for slot in range(3)] == [DONE] * 3
    run_for(table, 1_000)
    assert table.submit_and_wait(3, SetVote(1)).code == ReceiptCode.REMOVED
    assert table.replicas[0].final.game.chips_at_stake(3) == 22
    table.network.should_drop = None
    table.run_until(lambda: not table.replicas[0].final.closed)
    game = table.replicas[0].final.game
    assert (len(table.rolls), game.seated_in(3)) == (1, None)
    assert game.chips_at_stake(3) in {0, 10}


def test_member_who_calls_a_roll_in_the_block_of_the_removal_keeps_that_roll() -> None:
    table = CrapsCluster(4, seed=1)
    for operation in (Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10), PlaceBet(0, CrapsBet.FIELD, 0, 5)):
        assert table.submit_and_wait(3, operation).code == DONE.code
    for slot in range(2):
        assert table.submit_and_wait(slot, Remove(3)) == DONE
    run_for(table, 5_000)
    table.submit(3, Roll(0), Remove(3))
    table.run_until(lambda: bool(table.rolls))
    assert CrapsBet.FIELD in [bet.kind for bet in table.rolls[0].bets]
    assert table.replicas[0].final.membership.is_removed(3)


def test_table_ends_only_after_the_pending_roll_is_settled_and_then_executes_nothing() -> None:
    table = CrapsCluster(2, seed=1)
    close_roll_without_settling(table, 0)
    assert table.submit_and_wait(0, SetVote(0)) == DONE
    run_for(table, 5_000)
    assert not table.replicas[0].final.membership.has_ended
    table.network.should_drop = None
    table.settle()
    assert len(table.rolls) == 1
    height = len(table.results)
    table.network.crash(0)
    table.network.boot(0)
    for index in range(2):
        assert table.submit_and_wait(index, SetVote(1)).code == ReceiptCode.GAME_OVER
    run_for(table, 600_000)
    assert all(replica.final.membership.has_ended for replica in table.replicas)
    assert len(table.results) == height


def test_operation_that_misses_the_terminal_seal_is_refused() -> None:
    table = CrapsCluster(4, seed=1)
    table.network.partition([3], [0, 1, 2])
    table.submit(3, Sit(0))
    for index in range(3):
        assert table.submit_and_wait(index, EndGame()) == DONE
    table.settle()
    assert [answer.receipt.code for answer in table.answers[3]] == [ReceiptCode.GAME_OVER]


def test_node_that_was_offline_learns_of_the_end_from_one_restarted_peer() -> None:
    table = CrapsCluster(4, seed=2)
    table.network.crash(3)
    for index in range(3):
        assert table.submit_and_wait(index, EndGame()) == DONE
    run_for(table, 1_000)
    for index in range(3):
        table.network.crash(index)
    for index in (0, 3):
        table.network.boot(index)
    run_for(table, 10_000)
    assert table.replicas[3].final.membership.has_ended


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 3, 4, 5])
def test_no_sequence_of_departures_stalls_a_table(count: int, seed: int) -> None:
    """Validators leave at random times, some at once, and stop when the others have the seal."""
    table = CrapsCluster(5, seed, links=Links(loss=50))
    network, rng = table.network, table.network.rng
    table.play(1, limit_ms=300_000)
    leavers = range(count)
    for index in leavers:
        delay_ms = rng.choice((0, 0, 30, 5_000, 25_000))
        network.at(network.now_ms + delay_ms, partial(table.submit, index, SetVote(0)))
    limit_ms = network.now_ms + 120_000
    while any(map(network.is_up, leavers)):
        assert network.now_ms < limit_ms
        table.play_turn(100, [index for index in range(count, 5) if rng.random() < 0.2])
        for index in filter(network.is_up, leavers):
            replica = table.replicas[index]
            membership = replica.final.membership
            running = {*filter(network.is_up, membership.validator_slots)} - {index}
            if not replica.is_validator and running <= {*replica.peers_in_epoch}:
                network.crash(index)
    for index in range(count, 5):
        code = table.submit_and_wait(index, SetVote(1)).code
        assert table.replicas[index].final.membership.has_ended == (count > 3), code
