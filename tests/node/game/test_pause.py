"""Manual and automatic pauses (PROTOCOL 12.4)."""

import pytest

from node.game.operations import (
    CreateSession,
    Operation,
    PlaceBet,
    Ready,
    Roll,
    SetPaused,
    Sit,
    TakeDown,
    Tick,
    place,
)
from node.game.pause import HEARTBEAT_LATE_MS_MAX, HEARTBEAT_MS, TICK_LATE_MS_MAX
from node.game.receipts import ReceiptCode
from tests.node.game.tables import SHORT_TIMERS, GameHarness
from tests.node.game.tiny import FIELD, GAME, RIDE

MIN_MS, MAX_MS = SHORT_TIMERS.betting_min_ms, SHORT_TIMERS.betting_max_ms
HOUR_MS = 3_600_000
PAUSE, RESUME = SetPaused(1), SetPaused(0)
FIELD_BET = PlaceBet(0, FIELD, 0, 1)


@pytest.fixture
def game() -> GameHarness:
    """Return a game in the middle of player 0's hand, with a contract bet at both seats."""
    game = GameHarness().open_session(0, 1)
    for player in range(2):
        game.bet(player, RIDE, 10)
    game.roll(2)
    return game


def roll_automatically(game: GameHarness, count: int = 1) -> None:
    for _ in range(count):
        game.expect_ok((2, Tick(0)), ms=MAX_MS)
        game.run_block(outcomes=[(0, 2)])


def test_manual_pause_stops_rolls_and_timers_and_no_bet_ends_it(game: GameHarness) -> None:
    roll_automatically(game)
    game.expect_ok((2, PAUSE), (1, FIELD_BET), (1, Ready(0)))
    assert (game.state.due(), game.state.pause.paused_by) == (None, 2)
    for player, operation in (0, Roll(0)), (2, Tick(0)), (3, PAUSE):
        assert game.expect_refusal(player, operation, ms=HOUR_MS).code == ReceiptCode.PAUSED
    assert game.expect_refusal(1, TakeDown(0, RIDE, 0)).code, "a contract bet stays up"


def test_resuming_restarts_the_betting_window_and_the_absence_timers(game: GameHarness) -> None:
    game.expect_ok((0, PAUSE))
    game.expect_ok((3, RESUME), ms=HOUR_MS)
    assert game.state.due() == (game.state.time_ms + MAX_MS, 0)
    assert game.expect_refusal(0, Roll(0), ms=MIN_MS - 1).code == ReceiptCode.TOO_EARLY


def test_running_table_cannot_be_resumed_to_restart_its_timers(game: GameHarness) -> None:
    assert game.expect_refusal(0, RESUME).code == ReceiptCode.NOT_PAUSED


@pytest.mark.parametrize("operations", [(PAUSE,), (PAUSE, RESUME)])
def test_called_roll_closes_and_is_paid_despite_a_pause_in_the_same_block(
    game: GameHarness, operations: tuple[Operation, ...]
) -> None:
    since_ms = game.session().since_ms
    game.expect_ok((0, Roll(0)), *((1, operation) for operation in operations), ms=MIN_MS)
    assert game.closed == (0,)
    assert game.session().since_ms == since_ms, "validators check the window's real start"
    game.run_block(outcomes=[(0, 0)])
    assert game.stacks[:2] == [9_990, 9_990]
    assert game.state.pause.paused_by == (1 if operations == (PAUSE,) else None)


def test_each_validator_can_pause_once_per_roll(game: GameHarness) -> None:
    game.expect_ok((0, PAUSE), (0, RESUME), (1, PAUSE), (0, RESUME))
    for player in range(2):
        assert game.expect_refusal(player, PAUSE).code == ReceiptCode.PAUSE_USED
    game.roll(2)
    game.expect_ok((0, PAUSE))


def test_roll_in_another_session_does_not_renew_the_pause(game: GameHarness) -> None:
    game.expect_ok((1, CreateSession(GAME)), (1, Sit(1)), (1, PAUSE), (1, RESUME))
    game.expect_ok((1, PlaceBet(1, RIDE, 0, 1)), (1, Roll(1)))
    assert game.expect_refusal(1, PAUSE).code == ReceiptCode.PAUSE_USED


def test_table_pauses_after_two_automatic_rolls_without_an_operation(game: GameHarness) -> None:
    roll_automatically(game)
    assert game.state.due() is not None
    assert game.expect_refusal(1, Roll(0)).code == ReceiptCode.NOT_SHOOTER
    roll_automatically(game)
    assert (game.state.due(), game.state.pause.paused_by) == (None, None)
    assert game.expect_refusal(2, Tick(0), ms=HOUR_MS).code == ReceiptCode.PAUSED


def test_operation_between_automatic_rolls_prevents_the_pause_without_extending_the_window(
    game: GameHarness,
) -> None:
    for _ in range(3):
        roll_automatically(game)
        due = game.state.due()
        game.expect_ok((0, Ready(0)), (1, Ready(0)))
        assert game.state.due() == due is not None


@pytest.mark.parametrize(
    "operation", [FIELD_BET, place(0, [((FIELD, 0), 1)] * 2), Ready(0), RESUME]
)
def test_any_operation_ends_an_automatic_pause_with_a_full_window(
    game: GameHarness, operation: Operation
) -> None:
    roll_automatically(game, 2)
    game.expect_ok((1, operation), ms=HOUR_MS)
    assert game.state.due() == (game.state.time_ms + MAX_MS, 0)


@pytest.mark.parametrize("operation", [Ready(1), RESUME])
def test_automatic_pauses_from_other_sessions_restart_a_window_only_once(
    game: GameHarness, operation: Operation
) -> None:
    for slot in (1, 2):
        game.expect_ok((1, CreateSession(GAME)), (1, Sit(slot)), (1, PlaceBet(slot, RIDE, 0, 1)))
    game.roll(2)
    starts = []
    for _ in range(2):
        game.run_block(ms=MAX_MS)
        game.expect_ok((1, Tick(1)), (1, Tick(2)), ms=0)
        game.run_block(outcomes=[(1, 2), (2, 2)])
        assert game.state.pause.is_paused
        game.expect_ok((1, operation), ms=1)
        session = game.state.sessions[0]
        assert session is not None
        starts.append(session.since_ms)
    assert starts[0] == starts[1]
    game.expect_ok((0, Tick(0)))


def test_automatic_rolls_that_overtake_an_older_window_do_not_pause(game: GameHarness) -> None:
    for slot in (1, 2):
        game.expect_ok((1, CreateSession(GAME)), (1, Sit(slot)), (1, PlaceBet(slot, RIDE, 0, 1)))
    game.run_block(ms=MAX_MS)
    game.expect_ok((1, Tick(1)), (1, Tick(2)), (0, Tick(0)), ms=0)
    assert (game.closed, game.state.pause.automatic_rolls) == ((0, 1, 2), 1)


def test_roll_ends_an_automatic_pause(game: GameHarness) -> None:
    roll_automatically(game, 2)
    game.expect_ok((0, Roll(0)), ms=HOUR_MS)
    game.run_block(outcomes=[(0, 2)])
    assert game.state.due() == (game.state.time_ms + MAX_MS, 0)


def test_heartbeats_count_down_to_the_next_timer_and_stop_in_a_pause(game: GameHarness) -> None:
    over_ms, before_ms = game.state.time_ms + MAX_MS, []
    while (heartbeat := game.state.heartbeat()) and heartbeat[0] <= over_ms:
        before_ms.append(over_ms - heartbeat[0])
        game.run_block(ms=heartbeat[0] - game.state.time_ms)
    assert before_ms == [25_000, 20_000, 15_000, 10_000, 5_000, 0]
    assert heartbeat is not None
    assert heartbeat[0] + 25_000 == game.session().first_absent_ms(SHORT_TIMERS)
    game.expect_ok((0, SetPaused(1)))
    assert game.state.heartbeat() is None


@pytest.mark.parametrize("beyond_ms", [0, 1])
def test_block_ends_an_outage_if_a_heartbeat_is_too_late(game: GameHarness, beyond_ms: int) -> None:
    opened_ms = game.session().since_ms
    game.run_block(ms=HEARTBEAT_MS + HEARTBEAT_LATE_MS_MAX + beyond_ms, outage=True)
    assert game.session().since_ms == (game.state.time_ms if beyond_ms else opened_ms)


@pytest.mark.parametrize("late_ms", [-5_000, -1, 0, 5_000])
def test_neither_timer_nor_shooter_rolls_right_after_an_outage(
    game: GameHarness, late_ms: int
) -> None:
    game.run_block((2, Tick(0)), (0, Roll(0)), ms=MAX_MS + late_ms, outage=True)
    assert game.closed == ()
    assert game.state.due() == (game.state.time_ms + MAX_MS, 0)


def test_tick_at_the_limit_of_lateness_still_rolls(game: GameHarness) -> None:
    game.run_block(ms=MAX_MS + TICK_LATE_MS_MAX)
    game.expect_ok((2, Tick(0)), ms=0)
    assert game.closed == (0,)


@pytest.mark.parametrize("late_ms", [TICK_LATE_MS_MAX + 1, HOUR_MS])
def test_late_tick_restarts_the_timers_of_all_sessions(game: GameHarness, late_ms: int) -> None:
    game.expect_ok((1, CreateSession(GAME)), (1, Sit(1)), (1, PlaceBet(1, RIDE, 0, 1)), ms=0)
    game.run_block(ms=MAX_MS + late_ms)
    assert game.expect_ok((2, Tick(0)), ms=0) == [(0,)]
    assert game.closed == ()
    assert game.state.due() == (game.state.time_ms + MAX_MS, 0)


def test_outages_restart_a_window_only_once_and_still_pause_an_unattended_table(
    game: GameHarness,
) -> None:
    for _ in range(2):
        game.run_block((2, Tick(0)), ms=HOUR_MS, outage=True)
        assert not game.closed
        (receipt,) = game.run_block((2, Tick(0)), ms=HOUR_MS, outage=True)
        assert (receipt.code, receipt.values) == (0, (0,)), "nobody counts as absent"
        assert list(game.closed) == [0]
        game.run_block(outcomes=[(0, 2)])
    assert game.state.pause.is_paused


@pytest.mark.parametrize("ms", [SHORT_TIMERS.absent_ms - 2_000, SHORT_TIMERS.absent_ms, HOUR_MS])
def test_outage_while_the_dice_are_out_costs_no_seat(game: GameHarness, ms: int) -> None:
    game.expect_ok((0, Roll(0)), ms=MIN_MS)
    game.run_block(outcomes=[(0, 2)], ms=ms)
    assert game.state.may_restart_window(game.session())
    assert game.state.due() == (game.state.time_ms + MAX_MS, 0)
