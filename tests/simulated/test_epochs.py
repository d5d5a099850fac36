"""Changes of the validator set during play (PROTOCOL 13)."""

import pytest

from consensus.protocol.effects import EpochKeysErased, EpochKeysLogged
from netsim.model.network_model import Links
from node.replica.absence import ABSENT_MS
from node.replica.membership import EPOCH_MS_MIN, SetVote
from tests.harness.craps_cluster import CrapsCluster
from tests.simulated.scenarios import crash_soon


def epochs(table: CrapsCluster) -> list[int]:
    return [replica.final.membership.epoch for replica in table.replicas]


@pytest.mark.slow
def test_validator_that_steps_down_keeps_playing_and_can_become_a_validator_again() -> None:
    table = CrapsCluster(5, seed=1)
    table.play(2, limit_ms=300_000)
    table.change_vote(2, 0)
    assert not table.replicas[2].is_validator
    table.play(5, limit_ms=300_000)
    table.change_vote(2, 1)
    assert table.replicas[2].is_validator
    table.play(8, limit_ms=300_000)
    table.settle()
    assert epochs(table) == [2] * 5


@pytest.mark.slow
def test_rolls_continue_with_consecutive_heights_across_six_epoch_changes() -> None:
    table = CrapsCluster(5, seed=4)
    table.play(1, limit_ms=300_000)
    for rolls in range(2, 8):
        index = 1 + rolls % 3
        vote = int(index not in table.validator_slots)
        table.change_vote(index, vote)
        table.play(rolls, limit_ms=300_000)
    table.settle()
    assert epochs(table) == [6] * 5
    for before, result in zip(table.results, table.results[1:], strict=False):
        assert result.height == before.height + 1


@pytest.mark.slow
def test_rolls_and_epoch_changes_survive_message_loss_crashes_and_partition() -> None:
    table = CrapsCluster(5, seed=1, links=Links(loss=50, duplication=30))
    network, rng = table.network, table.network.rng

    def crash() -> None:
        crash_soon(network, rng.randrange(5), rng.randrange(6), rng.randrange(200, 3_000))

    for i in range(14):
        network.at(1_000 + i * 2_500 + rng.randrange(2_000), crash)
    network.at(20_000, lambda: network.partition((0, 1), (2, 3, 4)))
    network.at(26_000, network.heal)
    for rolls in range(1, 7):
        index = rng.randrange(5)
        table.submit(index, SetVote(rng.randrange(2)))
        table.play(rolls, limit_ms=900_000)
    table.settle()
    assert len(set(epochs(table))) == 1
    assert network.crashes > 3
    assert table.replicas[0].final.game.seqs() == tuple(
        sum(player == slot for result in table.results for player, _, _ in result.actions)
        for slot in range(5)
    )


@pytest.mark.slow
def test_keys_rotate_with_epoch_and_old_keys_are_erased_after_its_first_block() -> None:
    table = CrapsCluster(4, seed=7)
    table.play(1, limit_ms=300_000)
    old_keys = table.replicas[0].validators.keys
    table.submit_and_wait(3, SetVote(0))
    table.play(2, limit_ms=300_000)
    table.settle()
    assert not set(old_keys) & set(table.replicas[0].validators.keys)
    for host in table.network.hosts[:3]:
        records = host.disk.records
        assert any(isinstance(record, EpochKeysLogged) for record in records)
        [erased] = [record for record in records if isinstance(record, EpochKeysErased)]
        assert erased.epoch == 1


@pytest.mark.slow
def test_offline_validator_is_removed_and_rejoins_automatically_after_restart() -> None:
    table = CrapsCluster(5, seed=8)
    table.play(1, limit_ms=300_000)
    table.network.crash(4)
    crash_ms = table.network.now_ms
    while 4 in table.validator_slots:
        table.network.run(table.network.now_ms + ABSENT_MS // 4)
        table.play(len(table.rolls) + 1, limit_ms=300_000)
    assert ABSENT_MS < table.network.now_ms - crash_ms < 2 * ABSENT_MS
    assert table.validator_slots == [0, 1, 2, 3]
    table.network.boot(4)
    table.network.run(table.network.now_ms + 2 * EPOCH_MS_MIN)
    assert table.replicas[4].is_validator
    table.settle()


@pytest.mark.slow
def test_validator_offline_for_30_seconds_stays_in_validator_set() -> None:
    """Seven validators tolerate two Byzantine nodes, but the remaining five only one."""
    table = CrapsCluster(7, seed=11)
    table.play(1, limit_ms=300_000)
    table.network.crash(5)
    table.network.crash(6)
    until_ms = table.network.now_ms + 30_000
    while table.network.now_ms < until_ms:
        table.play(len(table.rolls) + 1, limit_ms=300_000)
    assert table.validator_slots == list(range(7))
    assert not any(member.reported_absent for member in table.replicas[0].final.membership.members)
    table.settle()
