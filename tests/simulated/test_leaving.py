"""When the node of a retired member may shut down (PROTOCOL 13.2)."""

import pytest

from consensus.protocol.messages import VoteKind
from netsim.cluster.craps_cluster import CrapsCluster
from netsim.model.network_model import Links
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Sit
from node.game.receipts import DONE
from node.replica.membership import Retire, SetVote
from tests.simulated.scenarios import is_vote_or_certificate


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_retired_node_may_stop_only_after_peers_enter_next_epoch(seed: int) -> None:
    table = CrapsCluster(4, seed, links=Links(loss=300))
    table.submit(3, Retire())
    leaver, others = table.replicas[3], table.replicas[:3]
    while not leaver.is_done:
        assert table.network.now_ms < 300_000
        table.network.run(table.network.now_ms + 5)
    assert [replica.final.membership.epoch for replica in others] == [1] * 3
    table.network.crash(3)
    table.play(3, limit_ms=900_000)


def test_retired_node_keeps_running_while_only_it_has_finalized_the_epoch_end() -> None:
    table = CrapsCluster(4, seed=4)
    network, leaver = table.network, table.replicas[3]
    network.should_drop = lambda _from, to, data: (
        to != 3 and is_vote_or_certificate(data, VoteKind.FINALIZE)
    )
    table.submit(3, Retire())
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


def test_retired_node_keeps_running_while_it_is_still_a_validator() -> None:
    table = CrapsCluster(5, seed=1)
    # the new epoch must run for its minimum duration
    assert table.submit_and_wait(4, SetVote(0)) == DONE
    for operation in (Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10)):
        assert table.submit_and_wait(0, operation).code == DONE.code
    assert table.submit_and_wait(3, Retire()) == DONE
    leaver = table.replicas[3]
    assert leaver.is_validator
    assert leaver.engine.has_quorum_in_epoch
    assert not leaver.is_done


def test_node_keeps_running_without_voting_after_stepping_down_as_validator() -> None:
    table = CrapsCluster(5, seed=1)
    assert table.submit_and_wait(4, SetVote(0)) == DONE
    table.play(2, limit_ms=300_000)
    assert not table.replicas[4].is_validator
    assert not any(replica.is_done for replica in table.replicas)
    table.settle()


def test_non_voting_node_may_stop_as_soon_as_its_member_retires() -> None:
    table = CrapsCluster(4, seed=1, newcomers=1)
    table.join(4)
    assert not table.replicas[4].is_done
    assert table.submit_and_wait(4, Retire()) == DONE
    table.network.run(table.network.now_ms + 2_000)
    assert table.replicas[4].is_done
    table.network.crash(4)
    table.play(1, limit_ms=300_000)
