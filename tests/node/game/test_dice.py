"""Choosing the shooter, calling a roll, and the session timers (R2, R4, R5, R7)."""

import pytest
from msgspec.structs import replace

from node.game.operations import Leave, PassDice, PlaceBet, Ready, Roll, Sit, TakeDown, Tick
from node.game.receipts import ReceiptCode
from node.game.session import Phase
from tests.node.game.tables import SHORT_TIMERS, GameHarness
from tests.node.game.tiny import FIELD, MOVE, RIDE, STAY


def test_first_seat_is_the_shooter_until_any_seat_has_a_qualifying_bet() -> None:
    game = GameHarness().open_session(2, 0)
    assert game.state.shooter(0) == 2
    game.bet(0, FIELD, 1)
    assert game.state.shooter(0) == 2
    assert game.expect_refusal(2, Roll(0)).code == ReceiptCode.SHOOTER_NEEDS_BET
    receipt = game.expect_refusal(0, Roll(0))
    assert (receipt.code, receipt.values) == (ReceiptCode.NOT_SHOOTER, (2,))


def test_first_seat_clockwise_with_a_qualifying_bet_is_the_shooter() -> None:
    game = GameHarness().open_session(0, 1, 2)
    game.bet(2, RIDE, 5)
    assert game.state.shooter(0) == 2
    game.bet(1, RIDE, 5)
    assert game.state.shooter(0) == 1
    game.expect_ok((0, Ready(0)), (2, Ready(0)), (1, Roll(0)))
    assert game.session().dice == 1


def test_shooter_keeps_the_dice_while_the_hand_continues() -> None:
    game = GameHarness().open_session(0, 1, 2)
    for outcome, shooter in ((2, 0), (5, 0), (3, 0)):
        if (RIDE, 0) not in game.bets(0):
            game.bet(1, MOVE, 1)
        else:
            game.bet(1, FIELD, 1)
        if not game.bets(0) and game.session().board[0] == 0:
            game.bet(0, RIDE, 1)
        result = game.roll(outcome)
        assert (result.shooter, result.next_shooter, result.hand_ended) == ((shooter,), (0,), 0)


@pytest.fixture
def mid_hand() -> GameHarness:
    """Return a game in the middle of seat 0's hand, with a contract bet at all three seats."""
    game = GameHarness().open_session(0, 1, 2)
    for player in range(3):
        game.bet(player, RIDE, 10)
    game.roll(2)
    return game


def test_end_of_a_hand_passes_the_dice_to_the_next_seat(mid_hand: GameHarness) -> None:
    result = mid_hand.roll(0)
    assert (result.shooter, result.next_shooter, result.hand_ended) == ((0,), (1,), 1)
    mid_hand.bet(0, RIDE, 1)
    mid_hand.bet(2, RIDE, 1)
    assert mid_hand.state.shooter(0) == 2, "seat 1 has no qualifying bet yet"
    mid_hand.bet(1, RIDE, 1)
    assert mid_hand.roll(0).shooter == (1,)
    mid_hand.bet(2, RIDE, 1)
    assert mid_hand.roll(0).shooter == (2,)
    assert mid_hand.state.shooter(0) == 0


def test_shooter_leaving_mid_hand_passes_the_dice_and_changes_no_contract_bet(
    mid_hand: GameHarness,
) -> None:
    board = mid_hand.session().board
    mid_hand.expect_ok((0, Leave(0)))
    assert mid_hand.state.shooter(0) == 1
    assert mid_hand.session().board == board
    assert [mid_hand.bets(player) for player in range(3)] == [{(RIDE, 0): 10}] * 3
    assert mid_hand.roll(3).shooter == (1,)


def test_player_who_takes_the_departed_shooters_seat_does_not_get_the_dice() -> None:
    game = GameHarness().open_session(0, 1)
    game.expect_ok((0, Leave(0)), (2, Sit(0)))
    assert game.session().seat_of == {1: 1, 2: 0}
    assert game.state.shooter(0) == 1


def test_sitting_down_again_resets_the_ready_flag_and_the_absence_timer() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    game.roll(2)
    game.expect_ok((0, Ready(0)), (0, Leave(0)), (0, Sit(0)))
    seat = game.session().seats[0]
    assert seat is not None
    assert not seat.ready
    game.expect_ok((0, Leave(0)))
    for _ in range(4):
        game.run_block(ms=30_000)
        game.expect_ok((1, PlaceBet(0, FIELD, 0, 1)), (1, Tick(0)), ms=0)
        game.run_block(outcomes=[(0, 2)], ms=0)
    game.expect_ok((0, Sit(0)))
    seat = game.session().seats[0]
    assert seat is not None
    assert (seat.ready, seat.riding) == (False, False)
    game.expect_ok((1, Tick(0)), ms=30_000)
    assert game.session().is_seated(0)


def test_dice_can_be_passed_only_before_a_come_out(mid_hand: GameHarness) -> None:
    assert mid_hand.expect_refusal(0, PassDice(0)).code == ReceiptCode.CANNOT_PASS_DICE
    mid_hand.roll(0)
    assert mid_hand.expect_refusal(0, PassDice(0)).code == ReceiptCode.NOT_SHOOTER
    mid_hand.expect_ok((1, PassDice(0)))
    assert mid_hand.state.shooter(0) == 2
    mid_hand.bet(2, RIDE, 1)
    mid_hand.expect_ok((2, PassDice(0)))
    assert mid_hand.session().dice == 0
    assert mid_hand.state.shooter(0) == 2, "no other seat has a qualifying bet"


def test_dice_cannot_be_passed_while_no_other_player_is_seated() -> None:
    game = GameHarness().open_session(3)
    assert game.expect_refusal(3, PassDice(0)).code == ReceiptCode.NO_OTHER_SHOOTER
    game.expect_ok((1, Sit(0)))
    game.expect_ok((3, PassDice(0)))
    assert game.state.shooter(0) == 1


def test_roll_is_refused_before_the_minimum_betting_time() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    opened_ms = game.state.time_ms
    receipt = game.expect_refusal(0, Roll(0), ms=1_999)
    assert (receipt.code, receipt.values) == (ReceiptCode.TOO_EARLY, (1,))
    game.expect_ok((0, Roll(0)), ms=1)
    assert game.closed == (0,)
    assert game.state.time_ms == opened_ms + 2_000


def test_shooter_can_roll_early_once_all_players_who_have_not_left_are_ready() -> None:
    game = GameHarness().open_session(0, 1, 2)
    game.bet(0, RIDE, 10)
    game.bet(2, RIDE, 10)
    game.roll(2)
    game.expect_ok((2, Leave(0)), ms=0)
    assert game.expect_refusal(0, Roll(0), ms=1).code == ReceiptCode.TOO_EARLY
    game.expect_ok((1, Ready(0)), (0, Roll(0)), ms=1)
    assert game.closed == (0,)


def test_lone_player_can_roll_without_waiting() -> None:
    game = GameHarness().open_session(0)
    game.expect_ok((0, PlaceBet(0, RIDE, 0, 1)), (0, Roll(0)))
    assert game.closed == (0,)


def test_roll_is_refused_while_the_dice_beacon_is_not_ready() -> None:
    game = GameHarness().open_session(0)
    game.bet(0, RIDE, 1)
    (receipt,) = game.run_block((0, Roll(0)), can_close=False)
    assert receipt.code == ReceiptCode.NO_DICE
    (receipt,) = game.run_block((0, Tick(0)), can_close=False, ms=30_000)
    assert receipt.code == ReceiptCode.NO_DICE
    assert game.closed == ()
    game.expect_ok((0, Roll(0)))


@pytest.mark.parametrize("idle_ms", [1, 15_000, 31_000])
def test_every_timer_reported_as_due_can_fire_while_the_dice_beacon_is_not_ready(
    idle_ms: int,
) -> None:
    game = GameHarness().open_session(0, 1)
    game.expect_ok((0, PlaceBet(0, RIDE, 0, 1)), (1, PlaceBet(0, RIDE, 0, 1)))
    game.run_block(ms=60_000, can_close=False)  # Only this first gap counts as an outage.
    game.run_block(ms=idle_ms, can_close=False)
    fired = 0
    while (due := game.state.due(can_close=False)) is not None:
        wait_ms = max(due[0] - game.state.time_ms, 1)
        (receipt,) = game.run_block((2, Tick(0)), can_close=False, ms=wait_ms)
        assert receipt.code == ReceiptCode.DONE
        fired += 1
    assert fired
    assert not game.session().layout


def test_no_timer_runs_while_no_bets_are_placed() -> None:
    game = GameHarness().open_session(0, 1)
    assert game.state.due() is None
    assert game.expect_refusal(0, Tick(0), ms=10_000_000).code == ReceiptCode.NO_TIMER
    game.bet(0, FIELD, 1)
    # The timer starts at the first bet and ignores the idle time before it.
    assert game.state.due() == (game.state.time_ms + 30_000, 0)
    game.expect_ok((0, TakeDown(0, FIELD, 0)))
    assert game.state.due() is None


def test_request_to_fire_a_timer_early_is_refused_with_the_time_remaining() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, FIELD, 1)
    receipt = game.expect_refusal(1, Tick(0), ms=29_999)
    assert (receipt.code, receipt.values) == (ReceiptCode.NOT_DUE, (1,))
    game.expect_ok((1, Tick(0)), ms=1)
    assert game.closed == (0,)


def test_player_without_a_seat_can_fire_an_expired_timer() -> None:
    game = GameHarness(players=4).open_session(0)
    game.bet(0, FIELD, 1)
    game.expect_ok((3, Tick(0)), ms=30_000)
    assert game.closed == (0,)


def test_next_betting_window_starts_at_the_payout() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 1)
    game.roll(2)
    paid_ms = game.state.time_ms
    assert game.state.due() == (paid_ms + 30_000, 0)
    game.bet(1, FIELD, 1)
    assert game.state.due() == (paid_ms + 30_000, 0), "a new bet must not extend the timer"


def test_automatic_roll_is_credited_to_the_current_shooter() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(1, RIDE, 1)
    game.expect_ok((0, Tick(0)), ms=30_000)
    game.run_block(outcomes=[(0, 2)])
    assert game.results[-1].shooter == (1,)


def test_absent_player_loses_the_seat_and_only_contract_bets_stay_up() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    game.roll(2)
    game.bet(0, STAY, 6, 4)
    stack = game.stacks[0]
    last_bet_ms = game.state.time_ms
    for _ in range(4):  # Seat 1 keeps playing, and each automatic roll is a harmless 3.
        game.expect_ok((1, PlaceBet(0, FIELD, 0, 1)), (1, Tick(0)), ms=30_000)
        if game.closed:
            game.run_block(outcomes=[(0, 2)], ms=0)
    assert game.state.time_ms - last_bet_ms == 120_000
    seat = game.session().seats[0]
    assert seat is not None
    assert seat.riding
    assert game.bets(0) == {(RIDE, 0): 10}
    assert game.stacks[0] == stack + 6
    assert game.state.shooter(0) == 1


def test_shooter_who_only_rolls_does_not_count_as_absent() -> None:
    game = GameHarness().open_session(0)
    game.bet(0, RIDE, 10)
    for _ in range(5):
        game.roll(2, ms=15_000)
    assert game.expect_refusal(1, Tick(0)).code == ReceiptCode.NOT_DUE
    assert game.session().is_seated(0)


def test_absence_timer_does_not_run_while_no_bets_are_placed() -> None:
    game = GameHarness().open_session(0, 1)
    game.expect_ok((1, Ready(0)), ms=500_000)
    game.bet(1, FIELD, 1)
    assert game.expect_refusal(1, Tick(0), ms=1).code == ReceiptCode.NOT_DUE
    assert game.session().is_seated(0)


def test_session_reopens_without_a_roll_when_an_absence_removes_its_last_bet() -> None:
    params = replace(SHORT_TIMERS, betting_max_ms=SHORT_TIMERS.absent_ms)
    game = GameHarness(params=params).open_session(0)
    game.bet(0, FIELD, 1)
    state = game.state
    # The absence timer and the window timer are both due. The absence is processed first.
    assert game.expect_ok((2, Tick(0)), ms=90_000) == [(1,)]
    assert game.closed == ()
    assert game.session().phase == Phase.OPEN
    assert game.stacks[0] == 10_000
    assert state.sessions[0] is not None
