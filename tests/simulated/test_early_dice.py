"""Nodes show the dice before the roll is settled (PROTOCOL 11.6).

The cluster compares all early dice with the settled ones.
"""

import pytest

from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Roll, Sit
from tests.harness.craps_cluster import CRAPS, CrapsCluster
from tests.harness.latency import measure


@pytest.mark.slow
def test_every_node_has_the_dice_five_delays_after_the_tap() -> None:
    delays = measure(4, "direct", rolls=3)
    assert delays["tap_to_dice"]["max"] <= 5.5 < delays["tap_to_payout"]["min"]


def test_dice_shown_before_all_nodes_lose_power_are_the_dice_that_are_settled() -> None:
    table = CrapsCluster(4, seed=3)
    for operation in (CreateSession(CRAPS), Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10)):
        table.submit_and_wait(0, operation)
    network = table.network
    network.run(network.now_ms + 5_000)
    table.submit(0, Roll(0))
    limit_ms = network.now_ms + 5_000
    while not (shown := [*table.replicas[0].early_dice.by_session.values()]):
        assert network.now_ms < limit_ms
        network.run(network.now_ms + 1)
    assert not table.rolls
    for host in range(4):
        network.crash(host)
    table.settle()
    assert [roll.dice for roll in table.rolls] == [shown[0].dice]
    assert not any(replica.early_dice.by_session for replica in table.replicas)
