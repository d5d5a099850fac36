"""The agreed timers are said on time (PROTOCOL 8), at a table where nothing happens and at a busy one."""

from itertools import pairwise

import pytest

from netsim.cluster.craps_cluster import CRAPS, CrapsCluster
from netsim.model.distributions import DurationDistribution
from netsim.model.network_model import Links
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit, TakeDown
from node.game.params import GameParams
from node.replica.effects import Submission

WINDOW_MS = 2_000
LATE_MS_MAX = 500


def with_a_lasting_bet(players: int) -> CrapsCluster:
    """Return a table whose first game is thrown by its timer alone; there is a second game."""
    params = GameParams(betting_min_ms=1_000, thrower_ms=WINDOW_MS, betting_max_ms=WINDOW_MS)
    table = CrapsCluster(
        players, seed=1, params=params, links=Links(latency=DurationDistribution("1ms"))
    )
    for operation in CreateSession(CRAPS), CreateSession(CRAPS), Sit(0), Sit(1):
        table.ask(0, operation)
    table.ask(0, PlaceBet(0, CrapsBet.PLACE, 6, 30))  # off on a come-out, so it outlives the first
    return table


@pytest.mark.parametrize("players", [1, 2, 3, 4])
def test_the_window_behind_a_roll_ends_on_time_though_nobody_says_a_word(players: int) -> None:
    table = with_a_lasting_bet(players)
    table.network.run(table.network.now_ms + 2 * (WINDOW_MS + LATE_MS_MAX))
    rolled_ms = [result.time_ms for result in table.results if result.rolls]
    [(first, second)] = pairwise(rolled_ms)
    assert WINDOW_MS <= second - first < WINDOW_MS + LATE_MS_MAX


@pytest.mark.parametrize("players", [1, 4])
def test_a_window_ends_on_time_while_another_game_makes_block_after_block(players: int) -> None:
    table = with_a_lasting_bet(players)
    until_ms = table.network.now_ms + WINDOW_MS + LATE_MS_MAX
    while table.network.now_ms < until_ms:
        for operation in PlaceBet(1, CrapsBet.PLACE, 8, 30), TakeDown(1, CrapsBet.PLACE, 8):
            table.submit(0, operation)
            table.network.run(table.network.now_ms + 10)
    assert len(table.results) > 200
    assert any(0 in result.closed for result in table.results)


def test_who_played_alone_looks_after_a_newcomer_without_waiting_for_a_timer() -> None:
    table = CrapsCluster(1, seed=1, newcomers=1)
    table.ask(0, CreateSession(CRAPS))
    [replica] = table.replicas
    replica.submit([Submission(100, table.admission_of(1))], table.network.clock(0))
    assert len(replica.final.membership.members) == 2
    assert replica.engine.deadline_ms is not None
