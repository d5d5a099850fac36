"""A leader's block ahead of its vote (PROTOCOL 9.1): what may go so early, and what a crash makes of it."""

import pytest

from consensus.protocol.effects import ActionLogged, Persist, Send
from consensus.protocol.messages import FrameType
from netsim.cluster.craps_cluster import CRAPS, CrapsCluster
from netsim.model.distributions import DurationDistribution
from netsim.model.network_model import Links
from node.game.operations import CreateSession, Sit
from node.replica.effects import Submission, sort_effects


def at_rest(players: int) -> tuple[CrapsCluster, int]:
    """Return a table with an open game, and who leads next."""
    table = CrapsCluster(players, seed=1)
    for player in range(players):
        table.ask(player, CreateSession(CRAPS))
    table.settle()
    table.network.run(table.network.now_ms + 1_000)
    return table, table.invariants.leader_at(0, table.replicas[0].engine.view)


@pytest.mark.parametrize(
    ("operations", "order"),
    [
        (1, [FrameType.ACTION, FrameType.DRAFT, Persist, FrameType.VOTE]),
        (2_000, [Persist, FrameType.ACTION, FrameType.PROPOSAL]),
    ],
)
def test_a_small_block_goes_out_before_it_is_stored_and_its_vote_never(
    operations: int, order: list[object]
) -> None:
    table, leader = at_rest(4)
    batch = [Submission(ticket + 100, Sit(0)) for ticket in range(operations)]
    effects = table.replicas[leader].submit(batch, table.network.clock(leader))
    assert [one.frame[0] if isinstance(one, Send) else type(one) for one in effects] == order


def test_a_draft_waits_for_what_an_earlier_input_of_its_turn_has_to_store() -> None:
    table, leader = at_rest(4)
    earlier = Persist((ActionLogged(seq=1, envelope=b"it may stand in the block"),))
    led = table.replicas[leader].submit([Submission(100, Sit(0))], table.network.clock(leader))
    assert [one.frame[0] for one in sort_effects(led)[0]] == [FrameType.ACTION, FrameType.DRAFT]
    ahead, _, _, behind = sort_effects([earlier, *led])
    assert ahead == []
    assert behind == [one for one in led if isinstance(one, Send)]


@pytest.mark.parametrize("players", [2, 3, 4])
@pytest.mark.parametrize("down_ms", [1, 30, 3_000])
def test_a_leader_that_forgets_its_draft_loses_no_bet_and_is_blamed_for_nothing(
    players: int, down_ms: int
) -> None:
    table, leader = at_rest(players)
    network, player = table.network, (leader + 1) % players
    said: list[int] = []

    def listen(sender: int, to: int, data: bytes) -> bool:
        if (sender, to) == (leader, player):
            said.append(data[0])
        return False

    network.drops = listen
    network.hosts[leader].crash_after = 1
    table.answers[player].clear()
    table.submit(player, Sit(0))
    while network.hosts[leader].node is not None:
        network.run(network.now_ms + 1)
    network.run(network.now_ms + down_ms)
    assert said == [FrameType.DRAFT]
    network.boot(leader)
    table.settle()
    assert [answer.receipt.code for answer in table.answers[player]] == [0]
    assert len({replica.final.root for replica in table.replicas}) == 1
    assert not network.counts.faults


def test_a_bet_waits_for_two_slow_disks_in_a_row() -> None:
    table, leader = at_rest(4)
    network, write_ms = table.network, 20
    network.links = Links(latency=DurationDistribution("1ms"))
    for host in network.hosts:
        host.write_us = write_ms * 1_000
    began_ms = network.now_ms
    table.answers[leader].clear()
    table.submit(leader, Sit(0))
    while not table.answers[leader]:
        network.run(network.now_ms + 1)
    assert (network.now_ms - began_ms) // write_ms == 2
