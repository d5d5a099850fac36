"""Craps play and betting timers on a cluster of replicas (PROTOCOL 9, 11, 12)."""

import pytest
from msgspec.structs import replace

from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Roll, Sit
from node.game.pause import HEARTBEAT_MS, HEARTBEATS_MAX
from node.game.receipts import DONE
from node.replica.membership import SetVote
from tests.harness.craps_cluster import CRAPS, CrapsCluster


@pytest.mark.slow
@pytest.mark.parametrize("n", [1, 2, 3, 4])
def test_all_nodes_agree_on_balances_after_eight_rolls(n: int) -> None:
    table = CrapsCluster(n, seed=1, signatures="ed25519" if n == 4 else "fake")
    table.play(8, limit_ms=300_000)
    table.settle()
    assert any(roll.bets for roll in table.rolls)


@pytest.mark.slow
def test_table_without_dealt_secrets_stays_idle_and_rolls_once_they_arrive() -> None:
    table = CrapsCluster(4, seed=7)
    network = table.network
    links = [(a, b) for a in range(4) for b in range(4) if a != b]
    network.model.add_black_hole(links, 1_280, until_us=150_000_000)  # drops every dealing
    table.submit_and_wait(0, CreateSession(CRAPS))
    for player in (0, 1):
        table.submit_and_wait(player, Sit(0))
        table.submit_and_wait(player, PlaceBet(0, CrapsBet.PASS, 0, 10))
    height = table.replicas[0].final.height
    network.run(150_000)
    assert table.replicas[0].final.height <= height + 10
    assert not table.rolls
    network.run(220_000)
    assert table.rolls, "the expired betting window should trigger a roll without player action"


def test_betting_timer_is_suspended_while_validator_change_waits_for_pending_roll() -> None:
    table = CrapsCluster(4, seed=8)
    for session in (0, 1):
        table.submit_and_wait(0, CreateSession(CRAPS))
        table.submit_and_wait(session, Sit(session))
        table.submit_and_wait(session, PlaceBet(session, CrapsBet.PASS, 0, 10))
    table.network.run(5_000)
    table.submit(0, Roll(0))
    replica = table.replicas[0]
    while not replica.final.closed:
        table.network.run(table.network.now_ms + 1)
    state = replace(replica.final, game=replica.final.game.fork())
    params, second_session = state.game.params, state.game.session_in(1)
    state.game.time_ms = over_ms = second_session.since_ms + params.betting_max_ms
    assert state.next_due() == (over_ms, 1)
    membership = state.membership.fork()
    assert membership.apply(3, SetVote(0), 0) == DONE
    absence_deadline_ms = second_session.active_ms + params.absent_ms
    heartbeat_ms = absence_deadline_ms - HEARTBEATS_MAX * HEARTBEAT_MS
    assert replace(state, membership=membership).next_due() == (heartbeat_ms, 1)
