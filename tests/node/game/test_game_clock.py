"""The clock of a game with a length, and its last hands (R32, PROTOCOL 12.4)."""

import pytest
from msgspec.structs import replace

from node.game.game_clock import CLOCK_STEP_MS_MAX, CLOCK_TICK_MS, MINUTE_MS, OVERTIME_MS, GameClock
from node.game.operations import CreateSession, Finish, Leave, PlaceBet, SetPaused, TakeDown, Tick
from node.game.params import GameParams
from node.game.sicbo.rules import SicboBet
from tests.node.game.real_games import sicbo_game
from tests.node.game.tables import SHORT_TIMERS, GameHarness
from tests.node.game.tiny import FIELD, GAME, RIDE

HOUR_MS = 60 * MINUTE_MS
WINDOW_MS = SHORT_TIMERS.betting_max_ms
ENDS_HAND, DECIDES_NOTHING, RIDE_WINS = 0, 2, 5


def timed_game(**changes: int) -> GameHarness:
    """Return a game of one minute, whose clock has just been started by player 0's contract bet."""
    game = GameHarness(params=replace(SHORT_TIMERS, **{"minutes": 1} | changes)).open_session(0, 1)
    game.bet(0, RIDE, 10)
    return game


def left_ms(game: GameHarness) -> int:
    return game.state.clock.left_ms(game.state.params)


def is_over(game: GameHarness) -> bool:
    return game.state.clock.is_over(game.state.params)


def run_out(game: GameHarness, until_ms: int = 0) -> None:
    """Run empty blocks until `until_ms` is left."""
    while left_ms(game) > until_ms:
        game.run_block(ms=min(CLOCK_TICK_MS, left_ms(game) - until_ms))


def test_open_ended_game_has_no_clock() -> None:
    game = timed_game(minutes=0)
    game.roll(ENDS_HAND, ms=HOUR_MS)
    assert (game.state.clock, game.state.due(), is_over(game)) == (GameClock(), None, False)
    assert game.state.clock.minutes_left(game.state.params) is None


def test_clock_starts_with_the_first_bet_and_then_runs_without_bets() -> None:
    game = GameHarness(params=replace(SHORT_TIMERS, minutes=1)).open_session(0)
    game.run_block(ms=HOUR_MS)
    game.bet(0, FIELD, 1)
    assert left_ms(game) == MINUTE_MS
    game.expect_ok((0, TakeDown(0, FIELD, 0)), ms=1_000)
    assert game.state.due() == (game.state.time_ms + CLOCK_TICK_MS - 1_000, 0)
    run_out(game, 1)
    assert (is_over(game), game.state.due()) == (False, (game.state.time_ms + 1, 0))
    game.run_block(ms=1)
    assert (is_over(game), game.state.due()) == (True, None)


def test_outage_or_jump_of_block_time_counts_as_one_step() -> None:
    game = timed_game()
    game.run_block(ms=HOUR_MS, outage=True)
    assert game.state.clock == GameClock(CLOCK_STEP_MS_MAX)


def test_manual_pause_stops_the_clock() -> None:
    game = timed_game()
    game.expect_ok((0, SetPaused(1)), ms=1_000)
    game.bet(1, FIELD, 1)
    assert game.state.due() is None
    game.expect_ok((1, SetPaused(0)), ms=HOUR_MS)
    game.run_block(ms=1_000)
    assert left_ms(game) == MINUTE_MS - 2_000


def test_automatic_pause_stops_the_clock() -> None:
    game = timed_game(minutes=5)
    for _ in range(2):
        game.expect_ok((2, Tick(0)), ms=WINDOW_MS)
        game.run_block(outcomes=[(0, DECIDES_NOTHING)])
    before_ms = left_ms(game)
    game.expect_ok((1, PlaceBet(0, FIELD, 0, 1)), ms=HOUR_MS)
    assert left_ms(game) == before_ms


def test_game_ends_with_the_hand_in_which_time_runs_out() -> None:
    game = timed_game()
    game.roll(ENDS_HAND)
    game.bet(1, RIDE, 10)
    run_out(game)
    game.roll(DECIDES_NOTHING)
    assert not is_over(game)
    game.roll(ENDS_HAND)
    assert is_over(game)


def test_shooter_finishes_the_hand_if_time_runs_out_between_a_payout_and_the_next_bet() -> None:
    game = timed_game()
    run_out(game, 3_000)
    game.roll(RIDE_WINS)
    game.expect_ok((2, CreateSession(GAME)), (2, Finish(1)), ms=1)
    run_out(game)
    assert not is_over(game)
    game.bet(0, FIELD, 10)
    game.roll(ENDS_HAND)
    assert is_over(game)


def test_last_hand_ends_with_its_session() -> None:
    game = timed_game()
    run_out(game)
    game.roll(RIDE_WINS)
    game.expect_ok((0, Leave(0)), (1, Leave(0)), (0, Finish(0)))
    game.run_block()
    assert is_over(game)


def test_last_shooter_cannot_end_the_game_by_leaving() -> None:
    game = timed_game()
    game.roll(DECIDES_NOTHING)
    run_out(game)
    game.expect_ok((0, Leave(0)))
    game.run_block(ms=WINDOW_MS)
    assert not is_over(game)


def test_last_hand_outlasts_a_win_that_empties_the_layout_for_one_betting_window() -> None:
    game = timed_game()
    run_out(game)
    game.roll(RIDE_WINS)
    assert not game.state.needs_roll()
    game.expect_ok((0, SetPaused(1)))
    game.expect_ok((0, SetPaused(0)), ms=HOUR_MS)
    game.run_block(ms=WINDOW_MS - 1)
    assert not is_over(game)
    game.run_block(ms=1)
    assert is_over(game)


def test_each_session_with_bets_finishes_its_hand_and_later_hands_do_not_count() -> None:
    game = timed_game().open_session(2).open_session(3)
    game.bet(2, RIDE, 10, slot=1)
    run_out(game)
    game.bet(3, RIDE, 10, slot=2)
    game.roll(ENDS_HAND, 1)
    game.bet(2, RIDE, 10, slot=1)
    assert not is_over(game)
    game.roll(ENDS_HAND, 0)
    assert is_over(game)


@pytest.mark.slow
def test_taking_a_bet_down_before_every_roll_delays_the_end_only_by_the_overtime() -> None:
    game = timed_game().open_session(2)
    game.bet(2, FIELD, 1, slot=1)
    run_out(game)
    game.roll(ENDS_HAND)
    while left_ms(game) > -OVERTIME_MS:
        assert not is_over(game)
        game.expect_ok((2, TakeDown(1, FIELD, 0)), (2, PlaceBet(1, FIELD, 0, 1)), ms=WINDOW_MS - 1)
    assert is_over(game)


def test_sic_bo_finishes_its_roll() -> None:
    game = sicbo_game(minutes=1)
    game.bet(0, SicboBet.BIG, 10)
    run_out(game)
    assert not is_over(game)
    game.roll(1)
    assert is_over(game)


@pytest.mark.parametrize(
    ("played_ms", "shown"), [(0, 8), (1, 8), (MINUTE_MS, 7), (8 * MINUTE_MS - 1, 1), (HOUR_MS, 0)]
)
def test_minutes_are_shown_rounded_up(played_ms: int, shown: int) -> None:
    assert GameClock(played_ms).minutes_left(GameParams(minutes=8)) == shown


def test_move_to_a_new_table_costs_no_playing_time_and_no_time_to_bet() -> None:
    game = timed_game()
    run_out(game, until_ms=50_000)
    state, time_ms = game.state, game.state.time_ms + HOUR_MS
    state.continue_at(time_ms)
    state.begin_block(state.height + 1, time_ms, can_close=True)
    assert (left_ms(game), state.session_in(0).since_ms) == (50_000, time_ms)


def test_clock_does_not_run_backward_from_a_state_with_a_forged_time() -> None:
    game = timed_game()
    game.run_block(ms=1_000)
    game.run_block(ms=-500)
    assert game.state.clock == GameClock(1_000)
