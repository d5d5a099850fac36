"""Who goes away with a seat keeps nobody waiting, and loses nothing by it (PROTOCOL 12.4)."""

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
from tests.node.game.tables import FAST, Game
from tests.node.game.tiny import FIELD, OFF, RIDE, STAY

SLOW_MS = FAST.thrower_ms


def out(game: Game) -> list[int]:
    """Return the players who sit out."""
    return [seat.player for seat in game.session().seats if seat is not None and seat.out]


@pytest.fixture
def hand() -> Game:
    """Four seats in the middle of a hand of player 0, each with a bet that rides and one that stays up."""
    game = Game().seated(0, 1, 2, 3)
    for player in range(4):
        game.bet(player, RIDE, 10)
        game.bet(player, STAY, 6, 4)
    game.throw(2)
    return game


def test_three_who_went_away_delay_one_throw_by_one_turn(hand: Game) -> None:
    hand.done((3, Ready(0)))
    assert hand.state.due() == (hand.session().since_ms + SLOW_MS, 0)
    hand.done((3, Tick(0)), ms=SLOW_MS)
    assert out(hand) == [0, 1, 2]
    for outcome in (2, 0, 2):  # the second one ends the hand
        hand.bet(3, RIDE if not hand.session().board[0] else FIELD, 1)
        assert hand.state.thrower(0) == 3
        hand.done((3, Roll(0)), ms=FAST.betting_min_ms)
        hand.block(faces=[(0, outcome)])
    assert [result.thrower for result in hand.results[1:]] == [(3,)] * 3


def test_the_bets_of_who_sits_out_go_on_working(hand: Game) -> None:
    hand.done((3, Ready(0)))
    hand.done((3, Tick(0)), ms=SLOW_MS)
    racks = hand.racks
    hand.done((3, Roll(0)))
    hand.block(faces=[(0, 5)])  # a 6: each ride wins
    assert [after - before for before, after in zip(racks, hand.racks, strict=True)] == [20] * 4


def test_who_throws_fast_makes_nobody_sit_out(hand: Game) -> None:
    heard_ms = hand.state.time_ms - 1_000
    while hand.state.time_ms + FAST.betting_min_ms - heard_ms < SLOW_MS:
        hand.done((0, Roll(0)), ms=FAST.betting_min_ms)
        assert out(hand) == []
        hand.block(faces=[(0, 2)], ms=0)
    hand.done((0, Roll(0)), ms=FAST.betting_min_ms)
    assert out(hand) == [1, 2, 3]


def test_one_word_in_a_window_is_enough_to_be_there(hand: Game) -> None:
    for _ in range(3):
        hand.done((1, PlaceBet(0, FIELD, 0, 1)))
        hand.done((0, Roll(0)), ms=SLOW_MS)
        hand.block(faces=[(0, 2)])
    assert out(hand) == [2, 3]


def test_who_does_not_throw_sits_out_whatever_else_it_does(hand: Game) -> None:
    hand.done((3, Ready(0)))
    hand.done((0, PlaceBet(0, FIELD, 0, 1)), ms=SLOW_MS - 2_000)
    hand.done((3, Tick(0)))
    assert out(hand) == [0, 1, 2]
    assert hand.state.thrower(0) == 3


def test_who_bet_and_went_away_is_not_waited_for_in_turn() -> None:
    game = Game(players=5).seated(0, 1, 2, 3, 4)
    game.bet(0, RIDE, 10)
    game.bet(1, RIDE, 10)
    game.done((2, PlaceBet(0, RIDE, 0, 10)), (4, PlaceBet(0, RIDE, 0, 10)), ms=SLOW_MS // 2 - 1_000)
    game.done((4, Ready(0)), (3, PlaceBet(0, RIDE, 0, 10)), ms=1)
    game.done((4, Tick(0)), ms=SLOW_MS // 2 - 1)
    assert out(game) == [0, 1, 2]
    assert game.state.thrower(0) == 3


@pytest.mark.parametrize(
    "word",
    [
        PlaceBet(0, FIELD, 0, 1),
        Reduce(0, STAY, 4, 6),
        TakeDown(0, STAY, 4),
        Working(0, STAY, 4, OFF),
        Ready(0),
    ],
)
def test_any_word_brings_a_player_back_to_its_turn(hand: Game, word: Operation) -> None:
    hand.done((3, Ready(0)))
    hand.done((3, Tick(0)), ms=SLOW_MS)
    hand.done((2, word))
    assert out(hand) == [0, 1]
    assert hand.state.thrower(0) == 3, "the dice lie before this seat by now"
    hand.done((3, Tick(0)), ms=SLOW_MS - 1_000)
    assert hand.state.thrower(0) == 2


def test_who_sits_out_has_its_time_to_come_back_before_each_throw(hand: Game) -> None:
    hand.done((3, Ready(0)))
    hand.done((3, Tick(0)), ms=SLOW_MS)
    hand.done((3, Roll(0)))
    hand.block(faces=[(0, 2)])
    assert hand.refusal(3, Roll(0), ms=FAST.betting_min_ms - 1).code == ReceiptCode.TOO_EARLY


def test_where_nobody_says_a_word_each_has_its_turn_until_all_sit_out(hand: Game) -> None:
    for slow in (0, 1):
        assert hand.state.thrower(0) == slow
        hand.done((3, Tick(0)), ms=SLOW_MS)
    assert out(hand) == [0, 1]
    hand.done((3, Tick(0)), ms=SLOW_MS)  # the end of the window: the dice are thrown for seat 2
    hand.block(faces=[(0, 2)])
    assert out(hand) == [0, 1, 2, 3]
    assert hand.state.thrower(0) == 2
    # Nobody would throw sooner, so the dice wait for the end of the window.
    assert hand.state.due() == (hand.session().since_ms + FAST.betting_max_ms, 0)
    hand.done((3, Ready(0)))
    assert hand.state.thrower(0) == 3
    hand.done((3, Roll(0)))


def test_one_player_alone_is_thrown_for_and_throws_on() -> None:
    game = Game().seated(0)
    game.bet(0, RIDE, 10)
    for _ in range(2):
        game.done((1, Tick(0)), ms=FAST.betting_max_ms)
        game.block(faces=[(0, 2)])
    assert out(game) == [0]
    game.done((0, Roll(0)))
    assert out(game) == []


def test_dice_are_not_passed_to_who_sits_out() -> None:
    game = Game().seated(0, 1)
    game.bet(0, RIDE, 10)
    game.done((0, Roll(0)), ms=SLOW_MS)
    game.block(faces=[(0, 0)])
    assert out(game) == [1]
    assert game.state.thrower(0) == 0
    assert game.refusal(0, PassDice(0)).code == ReceiptCode.NOBODY_ELSE
    game.done((1, Ready(0)))
    assert game.state.thrower(0) == 1, "it is the next one's turn"


def test_who_comes_back_to_its_turn_has_all_its_time() -> None:
    game = Game().seated(0, 1)
    game.bet(0, RIDE, 10)
    game.done((0, Roll(0)), ms=SLOW_MS)
    game.block(faces=[(0, 0)])
    game.bet(0, RIDE, 10)
    game.done((1, PlaceBet(0, RIDE, 0, 10)), ms=SLOW_MS + 1_000)
    assert game.state.thrower(0) == 1
    assert game.state.due() == (game.state.time_ms + SLOW_MS, 0)
    game.done((1, PlaceBet(0, FIELD, 0, 1)), ms=SLOW_MS - 1_000)  # to say more gains no more
    game.done((0, Tick(0)))
    assert out(game) == [1]
