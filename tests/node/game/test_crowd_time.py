"""The time to bet grows with the number of seated players (PROTOCOL 12.4)."""

import pytest
from msgspec.structs import replace

from node.game.craps.bets import CrapsBet
from node.game.craps.dice import outcome_of
from node.game.operations import STAY_READY, Leave, Operation, PlaceBet, Ready, Roll, Sit, Tick
from node.game.params import PLAYERS_MAX, GameParams
from node.game.receipts import Receipt, ReceiptCode
from node.game.state import GameState
from tests.node.game.real_games import MATCH
from tests.node.game.tables import seed_for

PARAMS = GameParams(betting_min_ms=500, betting_max_ms=6_000)


def run(state: GameState, time_ms: int, operation: Operation, *players: int) -> Receipt:
    """Execute a block in which each of `players` makes `operation`. Return the last receipt."""
    state.begin_block(state.height + 1, time_ms, can_close=True)
    receipts = [state.apply(player, operation, 0) for player in players]
    state.end_block()
    return receipts[-1]


def table_of(players: int, params: GameParams = PARAMS) -> GameState:
    """Return a table whose window opened at time 0, when only the shooter had a seat."""
    state = GameState.genesis(params, players)
    run(state, 0, Sit(0), 0)
    run(state, 0, PlaceBet(0, CrapsBet.PASS, 0, 10), 0)
    run(state, 0, Sit(0), *range(1, players))
    return state


@pytest.mark.parametrize(
    ("players", "roll_ms", "tick_ms"),
    [(99, 500, 6_000), (100, 1_000, 6_000), (750, 7_000, 7_000), (PLAYERS_MAX, 30_000, 30_000)],
)
def test_crowd_gets_a_second_for_100_players(players: int, roll_ms: int, tick_ms: int) -> None:
    state = table_of(players)
    state.session_in(0).held = True  # The shooter has made the last roll.
    assert run(state, 0, Roll(0), 0) == Receipt(ReceiptCode.TOO_EARLY, (roll_ms,))
    assert run(state, tick_ms - 1, Tick(0), 1) == Receipt(ReceiptCode.NOT_DUE, (1,))
    assert not run(state, tick_ms, Tick(0), 1).code
    assert state.session_in(0).sits_out(0) == (roll_ms < tick_ms)


def test_first_window_of_a_match_restarts_while_the_crowd_grows() -> None:
    state = GameState.genesis(replace(MATCH, betting_min_ms=15_000), 200)
    run(state, 0, Sit(0), 0)
    run(state, 0, PlaceBet(0, CrapsBet.PASS, 0, 10), 0)
    run(state, 4_000, Sit(0), *range(1, 100))
    run(state, 8_000, Leave(0), 99)
    run(state, 8_000, Sit(0), 99)  # Nobody can repeat a restart.
    for time_ms in range(9_000, 19_000, 1_000):
        assert run(state, time_ms, Roll(0), 0) == Receipt(
            ReceiptCode.TOO_EARLY, (19_000 - time_ms,)
        )
    assert not run(state, 19_000, Roll(0), 0).code
    state.settle(0, seed_for(state, 0, outcome_of(1, 3)))
    run(state, 20_000, Sit(0), *range(100, 200))
    assert state.session_in(0).since_ms == 19_000


def test_players_who_leave_shorten_only_the_next_window() -> None:
    state = table_of(300)
    run(state, 0, Leave(0), *range(100, 300))
    state = GameState.from_leaves(PARAMS, state.leaves())
    assert run(state, 2_999, Roll(0), 0).code == ReceiptCode.TOO_EARLY
    assert not run(state, 3_000, Roll(0), 0).code
    state.settle(0, bytes(32))
    assert state.session_in(0).crowd_ms == 1_000


def test_crowd_that_stays_ready_keeps_its_time_unless_all_are_ready() -> None:
    state = table_of(500, GameParams())
    run(state, 0, Ready(0, STAY_READY), *range(500))
    assert run(state, 0, Roll(0), 0) == Receipt(ReceiptCode.TOO_EARLY, (5_000,))
    run(state, 0, Ready(0), *range(500))
    assert not run(state, 0, Roll(0), 0).code


def test_crowd_keeps_its_time_before_a_quick_roll() -> None:
    state = table_of(900, replace(MATCH, betting_min_ms=0))
    run(state, 9_000, Roll(0), 0)
    state.settle(0, seed_for(state, 0, outcome_of(1, 3)))
    assert run(state, state.time_ms, Roll(0), 0) == Receipt(ReceiptCode.TOO_EARLY, (9_000,))
    assert run(state, state.time_ms, Tick(0), 0) == Receipt(ReceiptCode.NOT_DUE, (12_000,))
