"""PROTOCOL 13: members come and go, votes change hands, and bets go on."""

import pytest

from consensus.protocol.effects import EpochKeysErased, EpochKeysLogged
from netsim.cluster.craps_cluster import CrapsCluster
from netsim.model.network_model import Links
from node.game.params import GameParams, JoinRule
from node.game.receipts import DONE, ReceiptCode
from node.replica.membership import EPOCH_MS_MIN, TURN_APART_MS, Retire, SetVote


def epochs(table: CrapsCluster) -> list[int]:
    return [replica.final.membership.epoch for replica in table.replicas]


def test_a_member_that_gives_up_its_vote_follows_plays_on_and_may_vote_again() -> None:
    table = CrapsCluster(5, seed=1)
    table.play(2, limit_ms=300_000)
    table.change_vote(2, 0)
    assert not table.replicas[2].votes
    table.play(5, limit_ms=300_000)
    table.change_vote(2, 1)
    assert table.replicas[2].votes
    table.play(8, limit_ms=300_000)
    table.settle()
    assert epochs(table) == [2] * 5


def test_no_betting_closes_while_voters_change_and_no_epoch_is_sealed_under_a_roll() -> None:
    table = CrapsCluster(4, seed=4)
    table.play(1, limit_ms=300_000)
    for rolls in range(2, 8):
        index = 1 + rolls % 3
        vote = int(index not in table.voters)
        table.change_vote(index, vote)
        table.play(rolls, limit_ms=300_000)
    table.settle()
    assert epochs(table) == [6] * 4
    for before, result in zip(table.results, table.results[1:], strict=False):
        assert result.height == before.height + 1


@pytest.mark.parametrize("seed", range(2))
def test_rolls_and_epochs_pass_under_loss_crashes_between_effects_and_a_partition(
    seed: int,
) -> None:
    table = CrapsCluster(5, seed, links=Links(loss=50, duplication=30))
    network, rng = table.network, table.network.rng

    def crash() -> None:
        network.crash_soon(rng.randrange(5), rng.randrange(6), rng.randrange(200, 3_000))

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
    assert network.counts.crashes > 3
    assert table.replicas[0].final.game.seqs() == tuple(
        sum(player == one for result in table.results for player, _, _ in result.actions)
        for one in range(5)
    )


def test_keys_change_with_the_epoch_and_the_old_ones_are_erased_after_its_first_block() -> None:
    table = CrapsCluster(4, seed=7)
    table.play(1, limit_ms=300_000)
    first = table.replicas[0].validators.keys
    table.ask(3, SetVote(0))
    table.play(2, limit_ms=300_000)
    table.settle()
    assert not set(first) & set(table.replicas[0].validators.keys)
    for host in table.network.hosts[:3]:
        records = host.disk.records
        assert any(isinstance(record, EpochKeysLogged) for record in records)
        [erased] = [record for record in records if isinstance(record, EpochKeysErased)]
        assert erased.epoch == 1


def test_a_voter_that_vanished_is_left_out_and_has_its_vote_back_by_itself() -> None:
    table = CrapsCluster(5, seed=8)
    table.play(1, limit_ms=300_000)
    table.network.crash(4)
    gone_ms = table.network.now_ms
    while 4 in table.voters:
        table.network.run(table.network.now_ms + TURN_APART_MS // 2)
        table.play(len(table.rolls) + 1, limit_ms=300_000)
    assert 2 * TURN_APART_MS < table.network.now_ms - gone_ms < 4 * TURN_APART_MS
    assert table.voters == [0, 1, 2, 3]
    table.network.boot(4)
    table.network.run(table.network.now_ms + 2 * EPOCH_MS_MIN)
    assert table.replicas[4].votes
    table.settle()


def test_who_is_away_for_half_a_minute_keeps_its_vote() -> None:
    """Seven stand two cheats. Without two honest ones that were away, five would stand one."""
    table = CrapsCluster(7, seed=11)
    table.play(1, limit_ms=300_000)
    table.network.crash(5)
    table.network.crash(6)
    back_ms = table.network.now_ms + 30_000
    while table.network.now_ms < back_ms:
        table.play(len(table.rolls) + 1, limit_ms=300_000)
    assert table.voters == list(range(7))
    assert all(table.replicas[0].final.membership.members[slot].missed for slot in (5, 6))
    table.settle()


def test_who_retires_has_to_leave_its_games_first_and_then_acts_no_more() -> None:
    table = CrapsCluster(4, seed=9, params=GameParams(join_rule=JoinRule.CLOSED))
    table.play(1, limit_ms=300_000)
    assert table.ask(3, Retire()).code == ReceiptCode.STILL_SEATED
    other = CrapsCluster(4, seed=10)
    assert other.ask(3, Retire()) == DONE
    other.network.run(other.network.now_ms + 5_000)
    assert other.voters == [0, 1, 2]
    assert other.ask(3, SetVote(1)).code == ReceiptCode.HAS_LEFT
