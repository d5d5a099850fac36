"""A restored validator asks for a new epoch in order to deal or vote again (PROTOCOL 13.2)."""

import copy

import pytest

from consensus.protocol.messages import FrameType
from consensus.simplex.double_sign_guard import SigningFloor
from consensus.vss.dealing import BATCH, FIRST_BATCH
from node.replica.membership import EPOCH_MS_MIN, RenewEpoch, SetVote
from tests.harness.craps_cluster import LAN, CrapsCluster, wait

pytestmark = pytest.mark.slow


def restart_from_copy(table: CrapsCluster, host: int) -> None:
    table.network.crash(host)
    table.floors[host] = SigningFloor(view=None)
    table.network.boot(host)
    del table.floors[host]


def register_next_keys(table: CrapsCluster, host: int) -> None:
    for _ in range(2):  # The first action creates the keys, and the second one registers them.
        table.submit_and_wait(host, SetVote(1))
    member = table.replicas[host].final.membership.members[host]
    assert member.next_keys.consensus_key != member.consensus_key


def may_vote(table: CrapsCluster, host: int) -> bool:
    coordinator = table.replicas[host].coordinator
    return coordinator.sign_guard.may_vote(coordinator.view)


def test_table_of_four_gets_dice_although_two_validators_were_restored_before_any_bet() -> None:
    table = CrapsCluster(4, seed=1, links=LAN)
    wait(table, 1_000)
    for host in (2, 3):
        restart_from_copy(table, host)
        while not may_vote(table, host):
            table.submit_and_wait(0, SetVote(1))
    assert table.replicas[0].final.membership.epoch == 0, "nobody needs dice yet"
    table.play(2, limit_ms=15_000)
    assert table.replicas[0].final.membership.epoch == 1


def test_dice_do_not_run_out_after_two_of_four_validators_were_restored() -> None:
    table = CrapsCluster(4, seed=1, links=LAN)
    table.play(1, limit_ms=60_000)
    for host in (2, 3):
        restart_from_copy(table, host)
        table.play(len(table.rolls) + 10, limit_ms=120_000)
        assert may_vote(table, host)
    assert table.replicas[0].final.membership.epoch == 0, "there are still enough secrets"
    table.play(FIRST_BATCH + BATCH + 5, limit_ms=300_000)
    assert table.replicas[0].final.membership.epoch == 1
    assert table.validator_slots == [0, 1, 2, 3]


def test_restored_validator_finishes_abstaining_and_deals_if_a_cheater_does_not() -> None:
    """No secrets have been dealt yet, and the only bettor is waiting for the dice."""
    table = CrapsCluster(4, seed=1, links=LAN)
    table.network.should_drop = lambda sender, _to, data: sender == 1 and data[0] == FrameType.DEAL
    wait(table, 1_000)
    restart_from_copy(table, 3)
    wait(table, 1_000)
    first_coordinator = table.replicas[3].coordinator
    while not table.replicas[0].final.game.needs_roll():
        table.play_turn(400, [0])
    wait(table, EPOCH_MS_MIN)
    assert first_coordinator.sign_guard.may_vote(first_coordinator.view)
    assert table.replicas[0].final.beacon.can_close()
    table.play(2, limit_ms=15_000)
    assert table.replicas[0].final.membership.epoch == 1


def test_validator_whose_backup_lacks_its_current_and_next_keys_votes_again() -> None:
    table = CrapsCluster(4, seed=1, links=LAN)
    wait(table, 1_000)
    backup = copy.deepcopy(table.network.hosts[3].disk)
    register_next_keys(table, 3)
    table.submit_and_wait(0, RenewEpoch(0))
    wait(table, 1_000)
    register_next_keys(table, 3)
    table.network.crash(3)
    table.network.hosts[3].disk = backup
    table.invariants.replace_disk(3, backup.records)
    restart_from_copy(table, 3)
    wait(table, 70_000)
    assert table.replicas[3].final.membership.epoch == 1
    assert not table.replicas[3].is_validator
    table.play(2, limit_ms=60_000)
    wait(table, EPOCH_MS_MIN)
    assert table.replicas[3].final.membership.epoch == 2
    assert may_vote(table, 3)
