"""Idle players sit out, so they delay nobody and keep their bets (PROTOCOL 12.4)."""

import pytest

from node.game.operations import (
    Operation,
    PassDice,
    PlaceBet,
    Ready,
    Reduce,
    Roll,
    TakeDown,
    Tick,
    Working,
)
from node.game.receipts import ReceiptCode
from tests.node.game.tables import SHORT_TIMERS, GameHarness
from tests.node.game.tiny import FIELD, OFF, RIDE, STAY

SHOOTER_TIMEOUT_MS = SHORT_TIMERS.shooter_ms


def sitting_out(game: GameHarness) -> list[int]:
    """Return the players who are sitting out."""
    return [seat.player for seat in game.session().seats if seat is not None and seat.sitting_out]


@pytest.fixture
def mid_hand() -> GameHarness:
    """Return a game in the middle of player 0's hand, with RIDE and STAY bets at four seats."""
    game = GameHarness().open_session(0, 1, 2, 3)
    for player in range(4):
        game.bet(player, RIDE, 10)
        game.bet(player, STAY, 6, 4)
    game.roll(2)
    return game


def test_three_idle_players_delay_play_by_only_one_shooter_timeout(mid_hand: GameHarness) -> None:
    mid_hand.expect_ok((3, Ready(0)))
    assert mid_hand.state.due() == (mid_hand.session().since_ms + SHOOTER_TIMEOUT_MS, 0)
    mid_hand.expect_ok((3, Tick(0)), ms=SHOOTER_TIMEOUT_MS)
    assert sitting_out(mid_hand) == [0, 1, 2]
    for outcome in (2, 0, 2):  # The second outcome ends the hand.
        mid_hand.bet(3, RIDE if not mid_hand.session().board[0] else FIELD, 1)
        assert mid_hand.state.shooter(0) == 3
        mid_hand.expect_ok((3, Roll(0)), ms=SHORT_TIMERS.betting_min_ms)
        mid_hand.run_block(outcomes=[(0, outcome)])
    assert [result.shooter for result in mid_hand.results[1:]] == [(3,)] * 3


def test_bets_of_a_player_who_sits_out_keep_working(mid_hand: GameHarness) -> None:
    mid_hand.expect_ok((3, Ready(0)))
    mid_hand.expect_ok((3, Tick(0)), ms=SHOOTER_TIMEOUT_MS)
    racks = mid_hand.racks
    mid_hand.expect_ok((3, Roll(0)))
    mid_hand.run_block(outcomes=[(0, 5)])  # A roll of 6, so every RIDE bet wins.
    assert [after - before for before, after in zip(racks, mid_hand.racks, strict=True)] == [20] * 4


def test_fast_shooter_cannot_force_others_to_sit_out_before_the_timeout(
    mid_hand: GameHarness,
) -> None:
    last_active_ms = mid_hand.state.time_ms - 1_000
    while (
        mid_hand.state.time_ms + SHORT_TIMERS.betting_min_ms - last_active_ms < SHOOTER_TIMEOUT_MS
    ):
        mid_hand.expect_ok((0, Roll(0)), ms=SHORT_TIMERS.betting_min_ms)
        assert sitting_out(mid_hand) == []
        mid_hand.run_block(outcomes=[(0, 2)], ms=0)
    mid_hand.expect_ok((0, Roll(0)), ms=SHORT_TIMERS.betting_min_ms)
    assert sitting_out(mid_hand) == [1, 2, 3]


def test_one_bet_per_betting_window_keeps_a_player_from_sitting_out(mid_hand: GameHarness) -> None:
    for _ in range(3):
        mid_hand.expect_ok((1, PlaceBet(0, FIELD, 0, 1)))
        mid_hand.expect_ok((0, Roll(0)), ms=SHOOTER_TIMEOUT_MS)
        mid_hand.run_block(outcomes=[(0, 2)])
    assert sitting_out(mid_hand) == [2, 3]


def test_shooter_who_keeps_betting_but_does_not_roll_sits_out(mid_hand: GameHarness) -> None:
    mid_hand.expect_ok((3, Ready(0)))
    mid_hand.expect_ok((0, PlaceBet(0, FIELD, 0, 1)), ms=SHOOTER_TIMEOUT_MS - 2_000)
    mid_hand.expect_ok((3, Tick(0)))
    assert sitting_out(mid_hand) == [0, 1, 2]
    assert mid_hand.state.shooter(0) == 3


def test_shooter_timeout_also_skips_players_who_bet_and_then_went_idle() -> None:
    game = GameHarness(players=5).open_session(0, 1, 2, 3, 4)
    game.bet(0, RIDE, 10)
    game.bet(1, RIDE, 10)
    game.expect_ok(
        (2, PlaceBet(0, RIDE, 0, 10)),
        (4, PlaceBet(0, RIDE, 0, 10)),
        ms=SHOOTER_TIMEOUT_MS // 2 - 1_000,
    )
    game.expect_ok((4, Ready(0)), (3, PlaceBet(0, RIDE, 0, 10)), ms=1)
    game.expect_ok((4, Tick(0)), ms=SHOOTER_TIMEOUT_MS // 2 - 1)
    assert sitting_out(game) == [0, 1, 2]
    assert game.state.shooter(0) == 3


@pytest.mark.parametrize(
    "operation",
    [
        PlaceBet(0, FIELD, 0, 1),
        Reduce(0, STAY, 4, 6),
        TakeDown(0, STAY, 4),
        Working(0, STAY, 4, OFF),
        Ready(0),
    ],
)
def test_any_bet_or_ready_operation_ends_sitting_out(
    mid_hand: GameHarness, operation: Operation
) -> None:
    mid_hand.expect_ok((3, Ready(0)))
    mid_hand.expect_ok((3, Tick(0)), ms=SHOOTER_TIMEOUT_MS)
    mid_hand.expect_ok((2, operation))
    assert sitting_out(mid_hand) == [0, 1]
    assert mid_hand.state.shooter(0) == 3, "the dice have already moved past seat 2"
    mid_hand.expect_ok((3, Tick(0)), ms=SHOOTER_TIMEOUT_MS - 1_000)
    assert mid_hand.state.shooter(0) == 2


def test_minimum_betting_time_still_applies_when_all_other_players_sit_out(
    mid_hand: GameHarness,
) -> None:
    mid_hand.expect_ok((3, Ready(0)))
    mid_hand.expect_ok((3, Tick(0)), ms=SHOOTER_TIMEOUT_MS)
    mid_hand.expect_ok((3, Roll(0)))
    mid_hand.run_block(outcomes=[(0, 2)])
    assert (
        mid_hand.expect_refusal(3, Roll(0), ms=SHORT_TIMERS.betting_min_ms - 1).code
        == ReceiptCode.TOO_EARLY
    )


def test_when_all_players_are_idle_each_shooter_times_out_until_all_sit_out(
    mid_hand: GameHarness,
) -> None:
    for shooter in (0, 1):
        assert mid_hand.state.shooter(0) == shooter
        mid_hand.expect_ok((3, Tick(0)), ms=SHOOTER_TIMEOUT_MS)
    assert sitting_out(mid_hand) == [0, 1]
    # The window ends, and the dice roll automatically with seat 2 as the shooter.
    mid_hand.expect_ok((3, Tick(0)), ms=SHOOTER_TIMEOUT_MS)
    mid_hand.run_block(outcomes=[(0, 2)])
    assert sitting_out(mid_hand) == [0, 1, 2, 3]
    assert mid_hand.state.shooter(0) == 2
    # No active player could take the dice, so only the window timer runs.
    assert mid_hand.state.due() == (mid_hand.session().since_ms + SHORT_TIMERS.betting_max_ms, 0)
    mid_hand.expect_ok((3, Ready(0)))
    assert mid_hand.state.shooter(0) == 3
    mid_hand.expect_ok((3, Roll(0)))


def test_lone_player_who_sits_out_after_automatic_rolls_can_roll_again() -> None:
    game = GameHarness().open_session(0)
    game.bet(0, RIDE, 10)
    for _ in range(2):
        game.expect_ok((1, Tick(0)), ms=SHORT_TIMERS.betting_max_ms)
        game.run_block(outcomes=[(0, 2)])
    assert sitting_out(game) == [0]
    game.expect_ok((0, Roll(0)))
    assert sitting_out(game) == []


def test_dice_cannot_be_passed_to_a_player_who_sits_out() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    game.expect_ok((0, Roll(0)), ms=SHOOTER_TIMEOUT_MS)
    game.run_block(outcomes=[(0, 0)])
    assert sitting_out(game) == [1]
    assert game.state.shooter(0) == 0
    assert game.expect_refusal(0, PassDice(0)).code == ReceiptCode.NO_OTHER_SHOOTER
    game.expect_ok((1, Ready(0)))
    assert game.state.shooter(0) == 1, "player 1 is back and is next in turn"


def test_player_who_stops_sitting_out_on_their_turn_gets_the_full_shooter_timeout() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    game.expect_ok((0, Roll(0)), ms=SHOOTER_TIMEOUT_MS)
    game.run_block(outcomes=[(0, 0)])
    game.bet(0, RIDE, 10)
    game.expect_ok((1, PlaceBet(0, RIDE, 0, 10)), ms=SHOOTER_TIMEOUT_MS + 1_000)
    assert game.state.shooter(0) == 1
    assert game.state.due() == (game.state.time_ms + SHOOTER_TIMEOUT_MS, 0)
    # Another bet does not extend the timeout.
    game.expect_ok((1, PlaceBet(0, FIELD, 0, 1)), ms=SHOOTER_TIMEOUT_MS - 1_000)
    game.expect_ok((0, Tick(0)))
    assert sitting_out(game) == [1]
