"""Replicas fire game timers on time, at both idle and busy tables (PROTOCOL 8)."""

from itertools import pairwise

import pytest

from netsim.model.distributions import DurationDistribution
from netsim.model.network_model import Links
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit, TakeDown
from node.game.params import GameParams
from node.replica.effects import Submission
from tests.harness.craps_cluster import CRAPS, CrapsCluster

pytestmark = pytest.mark.simulation

WINDOW_MS = 2_000
LATE_MS_MAX = 500


def cluster_with_place_bet(players: int) -> CrapsCluster:
    """Return a cluster with two sessions, where only the timer rolls the dice in session 0."""
    params = GameParams(betting_min_ms=1_000, betting_max_ms=WINDOW_MS, max_sessions=100)
    table = CrapsCluster(
        players, seed=1, params=params, links=Links(latency=DurationDistribution("1ms"))
    )
    for operation in CreateSession(CRAPS), CreateSession(CRAPS), Sit(0), Sit(1):
        table.submit_and_wait(0, operation)
    # A place bet is off on the come-out, so it survives the first roll.
    table.submit_and_wait(0, PlaceBet(0, CrapsBet.PLACE, 6, 30))
    return table


@pytest.mark.slow
@pytest.mark.parametrize("players", [1, 2, 3, 4])
def test_automatic_roll_happens_on_time_when_no_player_acts_after_the_previous_roll(
    players: int,
) -> None:
    table = cluster_with_place_bet(players)
    table.network.run(table.network.now_ms + 2 * (WINDOW_MS + LATE_MS_MAX))
    rolled_ms = [result.time_ms for result in table.results if result.rolls]
    [(first, second)] = pairwise(rolled_ms)
    assert WINDOW_MS <= second - first < WINDOW_MS + LATE_MS_MAX


@pytest.mark.slow
@pytest.mark.parametrize("players", [1, 4])
def test_automatic_roll_happens_on_time_while_another_session_keeps_producing_blocks(
    players: int,
) -> None:
    table = cluster_with_place_bet(players)
    until_ms = table.network.now_ms + WINDOW_MS + LATE_MS_MAX
    while table.network.now_ms < until_ms:
        for operation in PlaceBet(1, CrapsBet.PLACE, 8, 30), TakeDown(1, CrapsBet.PLACE, 8):
            table.submit(0, operation)
            table.network.run(table.network.now_ms + 10)
    assert len(table.results) > 200
    assert any(0 in result.closed for result in table.results)


def test_unattended_table_pauses_and_stays_idle_until_a_player_bets() -> None:
    table = cluster_with_place_bet(1)
    table.network.run(table.network.now_ms + 10 * WINDOW_MS)
    [replica] = table.replicas
    assert sum(len(result.rolls) for result in table.results) == 2
    assert replica.final.game.pause.is_paused
    assert replica.final.next_due() is None
    table.submit_and_wait(0, PlaceBet(0, CrapsBet.FIELD, 0, 5))
    table.network.run(table.network.now_ms + WINDOW_MS + LATE_MS_MAX)
    assert sum(len(result.rolls) for result in table.results) == 3


def test_lone_node_schedules_a_consensus_deadline_as_soon_as_it_admits_a_member() -> None:
    table = CrapsCluster(1, seed=1, newcomers=1)
    table.submit_and_wait(0, CreateSession(CRAPS))
    table.network.run(table.network.now_ms + 1)
    [replica] = table.replicas
    replica.submit([Submission(100, table.admission_of(1))], table.network.clock(0))
    assert len(replica.final.membership.members) == 2
    assert replica.coordinator.deadline_ms is not None
