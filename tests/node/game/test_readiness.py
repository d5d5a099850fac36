"""Operations name their roll, and nobody waits for a sleeping player (PROTOCOL 12.4)."""

import pytest
from msgspec.structs import replace

from node.game.operations import (
    STAY_READY,
    STOP_STAYING_READY,
    Leave,
    Operation,
    PassDice,
    PlaceBet,
    PlaceBets,
    Ready,
    Reduce,
    Roll,
    Sit,
    TakeDown,
    Tick,
    Working,
    for_roll,
)
from node.game.receipts import Receipt, ReceiptCode
from node.game.state import GameState
from tests.node.game.tables import SHORT_TIMERS, GameHarness, sitting_out
from tests.node.game.tiny import FIELD, GAMES, OFF, RIDE, STAY

FULL_MS, SHORT_MS = 15_000, 3_000
TOO_LATE = Receipt(ReceiptCode.TOO_LATE)
BET = PlaceBet(0, FIELD, 0, 1)


@pytest.fixture
def game() -> GameHarness:
    """Return a game of the shooter 0 and player 1, both with bets, right after roll 1."""
    game = GameHarness(params=replace(SHORT_TIMERS, betting_min_ms=FULL_MS)).open_session(0, 1)
    for player in range(2):
        game.bet(player, RIDE, 10)
        game.bet(player, STAY, 12, 4)
    game.roll(2)
    return game


def roll_after(game: GameHarness, ms: int) -> None:
    """Check that the shooter can roll in exactly `ms`, and settle a roll that decides nothing."""
    assert game.expect_refusal(0, Roll(0), ms=ms - 1) == Receipt(ReceiptCode.TOO_EARLY, (1,))
    game.expect_ok((0, Roll(0)), ms=1)
    game.run_block(outcomes=[(0, 2)], ms=1)


@pytest.mark.parametrize(
    "operation",
    [
        BET,
        PlaceBets(0, ((FIELD, 0, 1), (STAY, 4, 6))),
        Reduce(0, STAY, 4, 6),
        TakeDown(0, STAY, 4),
        Working(0, STAY, 4, OFF),
        Ready(0),
        Roll(0),
    ],
)
def test_operation_counts_only_for_the_roll_that_it_names(
    game: GameHarness, operation: Operation
) -> None:
    game.expect_ok((1, Ready(0)))
    before = game.bets(0), game.stacks
    for other_roll in (1, 3):
        assert game.run_block((0, for_roll(operation, other_roll))) == [TOO_LATE]
        assert (game.bets(0), game.stacks, game.closed) == (*before, ())
    game.expect_ok((0, for_roll(operation, 2)))


def test_dice_are_not_passed_for_an_earlier_roll(game: GameHarness) -> None:
    game.roll(0)
    assert game.run_block((1, PassDice(0, 2))) == [TOO_LATE]
    game.expect_ok((1, PassDice(0, 3)))


def test_bet_is_in_time_until_the_end_of_the_block_that_calls_its_roll(game: GameHarness) -> None:
    game.expect_ok((0, Roll(0)), (1, for_roll(BET, 2)), ms=FULL_MS)
    assert game.run_block((1, for_roll(BET, 2))) == [TOO_LATE]


def test_late_tap_changes_nothing_for_a_player_without_a_seat(game: GameHarness) -> None:
    game.expect_ok((1, Leave(0)))
    assert [game.expect_refusal(player, for_roll(BET, 1)) for player in (1, 2)] == [TOO_LATE] * 2
    assert game.expect_refusal(1, Ready(5, roll=1)).code == ReceiptCode.NO_SESSION


def test_table_waits_for_one_window_and_then_not_until_the_player_acts(game: GameHarness) -> None:
    for ms in (FULL_MS, SHORT_MS, SHORT_MS):
        roll_after(game, ms)
    game.expect_ok((1, BET), ms=1_000)
    roll_after(game, FULL_MS - 1_000)


def test_tap_that_came_too_late_counts_as_acting(game: GameHarness) -> None:
    roll_after(game, FULL_MS)
    assert game.run_block((1, for_roll(BET, 2)), ms=1_000) == [TOO_LATE]
    roll_after(game, FULL_MS - 1_000)
    assert sitting_out(game) == []


def test_tap_while_the_dice_are_out_earns_the_next_full_window(game: GameHarness) -> None:
    game.expect_ok((0, Roll(0)), ms=FULL_MS)
    assert sitting_out(game) == [1]
    assert game.run_block((1, for_roll(BET, 2))) == [TOO_LATE]
    game.run_block(outcomes=[(0, 2)])
    roll_after(game, FULL_MS)


def test_player_who_stays_ready_gets_a_short_window_until_they_stop(game: GameHarness) -> None:
    game.expect_ok((1, Ready(0, STAY_READY)), ms=0)
    for _ in range(3):
        roll_after(game, SHORT_MS)
    assert sitting_out(game) == []
    game.expect_ok((1, Ready(0, STOP_STAYING_READY)), ms=0)
    roll_after(game, FULL_MS)


def test_each_bet_restarts_the_short_window_up_to_the_full_time(game: GameHarness) -> None:
    game.expect_ok((1, Ready(0, STAY_READY)), ms=0)
    game.expect_ok((1, BET), ms=2_000)
    roll_after(game, SHORT_MS)
    game.expect_ok((1, BET), ms=FULL_MS - 1_000)
    roll_after(game, 1_000)


def test_roll_is_immediate_only_if_everyone_is_done_for_this_roll(game: GameHarness) -> None:
    game.expect_ok((1, Ready(0, STAY_READY)), (1, Ready(0)), (0, Roll(0)), ms=1)
    game.run_block(outcomes=[(0, 2)])
    roll_after(game, SHORT_MS)


def test_one_player_who_is_still_betting_gets_the_full_time(game: GameHarness) -> None:
    game.expect_ok((1, Ready(0, STAY_READY)), (2, Sit(0)), ms=0)
    roll_after(game, FULL_MS)


def test_staying_ready_keeps_a_seat_only_while_it_has_bets(game: GameHarness) -> None:
    game.expect_ok((2, Sit(0)), *((player, Ready(0, STAY_READY)) for player in (1, 2)), ms=0)
    for _ in range(1 + SHORT_TIMERS.absent_ms // SHORT_TIMERS.betting_max_ms):
        game.expect_ok((0, Ready(0)), (0, Tick(0)), ms=SHORT_TIMERS.betting_max_ms)
        game.run_block(outcomes=[(0, 2)], ms=1)
    assert [game.session().is_seated(seat) for seat in range(3)] == [True, True, False]


def test_sleeping_shooter_who_stays_ready_loses_the_dice(game: GameHarness) -> None:
    game.expect_ok((0, Ready(0, STAY_READY)), ms=0)
    for _ in range(3):
        game.expect_ok((1, Ready(0)), (1, Tick(0)), ms=SHORT_TIMERS.betting_max_ms)
        game.run_block(outcomes=[(0, 2)], ms=1)
    assert game.state.shooter(0) == 1


def test_leaving_ends_staying_ready(game: GameHarness) -> None:
    game.expect_ok((1, Ready(0, STAY_READY)), (1, Leave(0)), (1, Sit(0)), ms=0)
    roll_after(game, FULL_MS)


def test_player_still_stays_ready_in_a_state_restored_from_its_leaves(game: GameHarness) -> None:
    game.expect_ok((1, Ready(0, STAY_READY)), ms=0)
    game.state = GameState.from_leaves(game.state.params, game.state.leaves(), GAMES)
    roll_after(game, SHORT_MS)


def test_tap_that_came_too_late_ends_an_automatic_pause(game: GameHarness) -> None:
    for _ in range(2):
        game.expect_ok((0, Tick(0)), ms=SHORT_TIMERS.betting_max_ms)
        game.run_block(outcomes=[(0, 2)], ms=1)
    paused = game.state.pause
    assert game.run_block((1, for_roll(BET, 3)), ms=1_000) == [TOO_LATE]
    assert (paused.is_paused, game.state.pause.is_paused) == (True, False)
    assert game.session().since_ms == game.state.time_ms
