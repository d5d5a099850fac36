"""PROTOCOL 13.2: whose node may end when its member has left, and whose goes on following."""

import pytest

from consensus.protocol.messages import VoteKind
from netsim.cluster.craps_cluster import CrapsCluster
from netsim.model.network_model import Links
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Sit
from node.game.receipts import DONE
from node.replica.membership import Retire, SetVote
from tests.simulated.scenarios import is_about


@pytest.mark.parametrize("seed", range(2))
def test_a_node_whose_member_left_is_done_only_when_the_others_go_on_without_it(seed: int) -> None:
    table = CrapsCluster(4, seed, links=Links(loss=300))
    table.submit(3, Retire())
    leaver, others = table.replicas[3], table.replicas[:3]
    while not leaver.is_done:
        assert table.network.now_ms < 300_000
        table.network.run(table.network.now_ms + 5)
    assert [replica.final.membership.epoch for replica in others] == [1] * 3
    table.network.crash(3)
    table.play(3, limit_ms=900_000)


def test_a_node_that_alone_knows_of_the_seal_is_not_done() -> None:
    table = CrapsCluster(4, seed=4)
    network, leaver = table.network, table.replicas[3]
    network.drops = lambda _from, to, data: to != 3 and is_about(data, VoteKind.FINALIZE)
    table.submit(3, Retire())
    while leaver.final.membership.epoch == 0:
        network.run(network.now_ms + 1)
    network.drops = None
    assert [replica.final.membership.epoch for replica in table.replicas] == [0, 0, 0, 1]
    network.partition([3], [0, 1, 2])
    network.run(network.now_ms + 5_000)
    assert not leaver.is_done
    network.heal()
    network.run(network.now_ms + 70_000)
    assert leaver.is_done


def test_who_has_left_an_epoch_in_play_is_not_done_while_it_votes() -> None:
    table = CrapsCluster(5, seed=1)
    assert table.ask(4, SetVote(0)) == DONE  # a young epoch is left its time
    for operation in (Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10)):
        assert table.ask(0, operation).code == DONE.code
    assert table.ask(3, Retire()) == DONE
    leaver = table.replicas[3]
    assert leaver.votes
    assert leaver.engine.has_quorum_in_epoch
    assert not leaver.is_done


def test_who_gave_its_vote_up_or_was_convicted_follows_on() -> None:
    table = CrapsCluster(5, seed=1)
    assert table.ask(4, SetVote(0)) == DONE
    table.play(2, limit_ms=300_000)
    assert not table.replicas[4].votes
    assert not any(replica.is_done for replica in table.replicas)
    table.settle()


def test_who_only_played_is_done_as_soon_as_it_has_left() -> None:
    table = CrapsCluster(4, seed=1, newcomers=1)
    table.join(4)
    assert not table.replicas[4].is_done
    assert table.ask(4, Retire()) == DONE
    table.network.run(table.network.now_ms + 2_000)
    assert table.replicas[4].is_done
    table.network.crash(4)
    table.play(1, limit_ms=300_000)
