"""PROTOCOL 9, 11, 12: whole replicas play craps under loss, crashes and partitions."""

import pytest
from msgspec.structs import replace

from netsim.cluster.craps_cluster import CRAPS, CrapsCluster
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Roll, Sit
from node.game.params import GameParams
from node.game.receipts import DONE
from node.replica.membership import SetVote


@pytest.mark.parametrize("n", [1, 2, 3, 4, 7])
def test_players_throw_dice_together_and_every_node_holds_the_same_chips(n: int) -> None:
    table = CrapsCluster(n, seed=1, signatures="ed25519" if n == 4 else "stand-in")
    table.play(8, limit_ms=300_000)
    table.settle()
    assert any(roll.bets for roll in table.rolls)


def test_a_table_that_lacks_dice_is_quiet_and_throws_once_it_has_them() -> None:
    table = CrapsCluster(4, seed=7)
    network = table.network
    links = [(a, b) for a in range(4) for b in range(4) if a != b]
    network.fabric.swallow(links, 1_280, until_us=150_000_000)  # no dealing gets through
    table.ask(0, CreateSession(CRAPS))
    for player in (0, 1):
        table.ask(player, Sit(0))
        table.ask(player, PlaceBet(0, CrapsBet.PASS, 0, 10))
    height = table.replicas[0].final.height
    network.run(150_000)
    assert table.replicas[0].final.height <= height + 10
    assert not table.rolls
    network.run(220_000)
    assert table.rolls, "nobody did anything, and the window had long been over"


def test_no_window_ends_while_the_voters_have_to_change_and_wait_for_a_roll() -> None:
    table = CrapsCluster(4, seed=8)
    for session in (0, 1):
        table.ask(0, CreateSession(CRAPS))
        table.ask(session, Sit(session))
        table.ask(session, PlaceBet(session, CrapsBet.PASS, 0, 10))
    table.network.run(5_000)
    table.submit(0, Roll(0))
    replica = table.replicas[0]
    while not replica.final.closed:
        table.network.run(table.network.now_ms + 1)
    state = replica.final
    terms, other = GameParams(), state.game.sessions[1]
    assert other is not None
    assert state.next_due() == (other.since_ms + terms.betting_max_ms, 1)
    changed = state.membership.fork()
    assert changed.apply(3, SetVote(0)) == DONE
    absent = other.active_ms + terms.absent_ms
    assert replace(state, membership=changed).next_due() == (absent, 1)
