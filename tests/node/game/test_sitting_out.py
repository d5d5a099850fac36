"""Idle players and a sleeping shooter sit out and keep their bets (PROTOCOL 12.4)."""

import pytest

from node.game.craps.bets import CrapsBet
from node.game.operations import (
    STAY_READY,
    Leave,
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
from node.game.registry import CRAPS, GAMES
from node.game.session import GuardContext, guard_window_over
from tests.node.game.tables import SHORT_TIMERS, GameHarness, sitting_out
from tests.node.game.tiny import FIELD, OFF, RIDE, STAY

MIN_MS, MAX_MS = SHORT_TIMERS.betting_min_ms, SHORT_TIMERS.betting_max_ms


@pytest.fixture
def mid_hand() -> GameHarness:
    """Return a game in the middle of player 0's hand, with RIDE and STAY bets at four seats."""
    game = GameHarness().open_session(0, 1, 2, 3)
    for player in range(4):
        game.bet(player, RIDE, 10)
        game.bet(player, STAY, 6, 4)
    game.roll(2)
    return game


def roll_automatically(game: GameHarness, *active: int) -> None:
    """Let a betting window run out, in which the `active` players are ready. Nothing is decided."""
    game.expect_ok(*((player, Ready(0)) for player in active), (3, Tick(0)), ms=MAX_MS)
    game.run_block(outcomes=[(0, 2)], ms=1)


@pytest.mark.parametrize("active", [(3,), (0, 3)], ids=["idle", "acts, but does not roll"])
def test_sleeping_shooter_costs_one_window(mid_hand: GameHarness, active: tuple[int, ...]) -> None:
    roll_automatically(mid_hand, *active)
    assert (mid_hand.results[-1].shooter, mid_hand.results[-1].next_shooter) == ((0,), (3,))
    assert sitting_out(mid_hand) == [0, 1, 2]


@pytest.mark.parametrize("handover", [PassDice(0), Leave(0), TakeDown(0, CrapsBet.PASS, 0)])
@pytest.mark.parametrize("stays_ready", [False, True])
def test_player_who_is_handed_the_dice_at_the_last_moment_does_not_sit_out(
    handover: Operation, stays_ready: bool
) -> None:
    game = GameHarness(3, SHORT_TIMERS, GAMES).open_session(0, 1, 2, game=CRAPS)
    for player in range(3):
        game.bet(player, CrapsBet.PASS, 10)
    if stays_ready:
        game.expect_ok((1, Ready(0, STAY_READY)))
        game.state.continue_at(game.state.time_ms + 1)  # The window starts after her bet.
    due_ms = game.session().since_ms + MAX_MS
    game.expect_ok((0, handover), (2, Tick(0)), ms=due_ms - game.state.time_ms)
    game.run_block(outcomes=[(0, 0)], ms=1)
    assert (game.results[-1].shooter, 1 in sitting_out(game)) == ((1,), False)


def test_shooter_who_wakes_up_before_the_next_roll_keeps_the_dice(mid_hand: GameHarness) -> None:
    roll_automatically(mid_hand, 3)
    mid_hand.expect_ok((0, Ready(0)))
    assert mid_hand.state.shooter(0) == 0


def test_player_who_missed_a_window_is_passed_over_at_the_end_of_a_hand(
    mid_hand: GameHarness,
) -> None:
    mid_hand.expect_ok((2, PlaceBet(0, FIELD, 0, 1)), (0, Roll(0)), ms=MIN_MS)
    assert sitting_out(mid_hand) == [1, 3]
    mid_hand.run_block(outcomes=[(0, 0)])
    assert mid_hand.results[-1].next_shooter == (2,)


def test_bets_of_a_player_who_sits_out_keep_working(mid_hand: GameHarness) -> None:
    stacks = mid_hand.stacks
    mid_hand.expect_ok((0, Roll(0)), ms=MIN_MS)
    assert sitting_out(mid_hand) == [1, 2, 3]
    mid_hand.run_block(outcomes=[(0, 5)])  # A roll of 6, so every RIDE bet wins.
    assert [after - before for before, after in zip(stacks, mid_hand.stacks, strict=True)] == [
        20
    ] * 4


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
    roll_automatically(mid_hand, 3)
    mid_hand.expect_ok((2, operation))
    assert sitting_out(mid_hand) == [0, 1]


def test_minimum_betting_time_still_applies_when_all_other_players_sit_out(
    mid_hand: GameHarness,
) -> None:
    roll_automatically(mid_hand, 0)
    assert sitting_out(mid_hand) == [0, 1, 2, 3]
    assert mid_hand.expect_refusal(0, Roll(0), ms=MIN_MS - 1).code == ReceiptCode.TOO_EARLY


def test_shooter_of_an_unattended_table_still_has_the_dice_on_returning(
    mid_hand: GameHarness,
) -> None:
    for _ in range(2):
        roll_automatically(mid_hand)
    assert sitting_out(mid_hand) == [0, 1, 2, 3]
    mid_hand.expect_ok((0, Roll(0)), ms=MIN_MS)
    assert sitting_out(mid_hand) == [1, 2, 3]


def test_dice_cannot_be_passed_to_a_player_who_sits_out() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    game.expect_ok((0, Roll(0)), ms=MIN_MS)
    game.run_block(outcomes=[(0, 0)])
    assert sitting_out(game) == [1]
    assert game.state.shooter(0) == 0
    assert game.expect_refusal(0, PassDice(0)).code == ReceiptCode.NO_OTHER_SHOOTER
    game.expect_ok((1, Ready(0)))
    assert game.state.shooter(0) == 1, "player 1 is back and is next in turn"


def test_automatic_roll_is_refused_until_the_betting_window_is_over(mid_hand: GameHarness) -> None:
    session = mid_hand.session()
    over_ms = session.window_over_ms(SHORT_TIMERS)
    assert over_ms is not None
    early, due = (GuardContext(session, 0, ms, True, SHORT_TIMERS) for ms in (over_ms - 1, over_ms))
    assert guard_window_over(early) is not None
    assert guard_window_over(due) is None


def test_player_who_left_cannot_shoot_and_an_empty_seat_does_nothing(mid_hand: GameHarness) -> None:
    assert mid_hand.session().can_shoot(1)
    mid_hand.expect_ok((1, Leave(0)))
    assert not mid_hand.session().can_shoot(1)
    game = GameHarness().open_session(0, 1)
    game.expect_ok((0, Leave(0)))
    assert (game.session().can_shoot(0), game.session().sits_out(0)) == (False, False)
