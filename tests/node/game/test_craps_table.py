"""Craps played through a `GameSession`: hands, vig, rake and the choice of shooter."""

from consensus.encoding import encode
from node.game.craps.bets import CrapsBet
from node.game.craps.params import CrapsParams
from node.game.operations import Leave, PassDice, PlaceBet, Roll, Tick
from node.game.params import GameParams
from node.game.receipts import ReceiptCode, describe
from node.game.registry import CRAPS, GameChoice, encode_choice, load_games
from node.game.session import Phase
from tests.node.game.real_games import craps_game, outcome_of
from tests.node.game.tables import SHORT_TIMERS, GameHarness


def test_empty_game_choice_loads_craps_with_default_rules() -> None:
    rules = load_games(GameParams())
    assert not isinstance(rules, str)
    assert rules[CRAPS].name == "craps"
    bar_two_rules = load_games(GameParams(rules=encode_choice(CRAPS, CrapsParams(bar=2))))
    assert not isinstance(bar_two_rules, str)
    assert bar_two_rules[CRAPS] is not rules[CRAPS]


def test_invalid_game_choice_returns_an_error_message() -> None:
    assert (
        load_games(GameParams(rules=b"\x00")) == "invalid game choice: Expected `array`, got `int`"
    )
    assert (
        load_games(GameParams(rules=encode(GameChoice(99))))
        == "this version does not support game number 99"
    )
    assert load_games(GameParams(rules=encode(GameChoice(CRAPS, b"\x00")))) == (
        "options of craps: Expected `array`, got `int`"
    )
    assert (
        load_games(GameParams(rules=encode_choice(CRAPS, CrapsParams(bar=3))))
        == "bar is 3; don't pass can bar 2 or 12"
    )


def test_hand_from_come_out_to_seven_out_pays_bets_and_passes_the_dice() -> None:
    game = craps_game().open_session(0, 1, game=CRAPS)
    refusal = game.expect_refusal(0, Roll(0))
    assert describe(refusal, game.state.rules_of(0)).startswith("there are no bets on the table")
    game.bet(0, CrapsBet.PASS, 10)
    game.bet(1, CrapsBet.DONT_PASS, 10)
    result = game.roll(outcome_of(game, 2, 4))
    assert (sum(result.dice), result.hand_ended, result.bets) == (6, 0, ())
    refusal = game.expect_refusal(0, PlaceBet(0, CrapsBet.DONT_PASS, 0, 10))
    assert refusal.code >= 100
    assert describe(refusal, game.state.rules_of(0)) != describe(refusal)
    game.bet(0, CrapsBet.PASS_ODDS, 50)
    game.bet(1, CrapsBet.PLACE, 18, 8)
    game.roll(outcome_of(game, 3, 5))
    assert game.stacks[:2] == [10_000 - 60, 10_000 - 28 + 21]
    result = game.roll(outcome_of(game, 3, 4))
    assert (result.hand_ended, result.next_shooter) == (1, (1,))
    assert game.stacks[:2] == [10_000 - 60, 10_000 + 21 - 18 + 10]
    assert game.session().phase == Phase.OPEN


def test_shooter_passes_dice_only_on_come_out_and_next_shooter_inherits_the_point() -> None:
    game = craps_game().open_session(0, 1, 2, game=CRAPS)
    game.expect_ok((0, PassDice(0)))
    game.bet(1, CrapsBet.PASS, 10)
    game.bet(2, CrapsBet.FIELD, 5)
    game.roll(outcome_of(game, 2, 2))
    assert game.expect_refusal(1, PassDice(0)).code == ReceiptCode.CANNOT_PASS_DICE
    game.expect_ok((1, Leave(0)))
    assert game.bets(1) == {(CrapsBet.PASS, 0): 10}
    assert game.state.shooter(0) == 2
    game.bet(2, CrapsBet.FIELD, 5)
    game.roll(outcome_of(game, 1, 3))
    assert game.stacks[1] == 10_010


def test_buy_bet_that_stays_up_pays_its_next_vig_out_of_the_win() -> None:
    game = craps_game(buy_in=53).open_session(0, game=CRAPS)
    game.bet(0, CrapsBet.PASS, 10)
    game.roll(outcome_of(game, 2, 4))
    game.bet(0, CrapsBet.BUY, 40, 4)
    assert game.stacks[0] == 1
    result = game.roll(outcome_of(game, 1, 3))
    (row,) = result.bets
    assert (row.profit, row.vig, row.left, row.left_vig) == (80, 2, 40, 2)
    assert game.stacks[0] == 1 + 80 - 2
    assert game.state.treasury.vig == 2


def test_rake_is_charged_on_the_profit_left_after_the_vig() -> None:
    options = CrapsParams(vig_minimum=20, vig_on_win=1)
    game = craps_game(buy_in=71, rake_bp=1_000, rules=encode_choice(CRAPS, options)).open_session(
        0, game=CRAPS
    )
    game.bet(0, CrapsBet.PASS, 10)
    game.roll(outcome_of(game, 2, 4))
    game.bet(0, CrapsBet.BUY, 60, 5)
    result = game.roll(outcome_of(game, 1, 4))
    (row,) = result.bets
    # The profit is 90 and the vig is 20, so the rake is 10% of the remaining 70.
    assert (row.profit, row.vig, row.rake, row.returned) == (90, 20, 7, 63)
    assert game.stacks[0] == 1 + 63


def game_after_point_made() -> GameHarness:
    """Return a game in which seat 0 has just made its point and only seat 1 has bet since."""
    game = craps_game(2).open_session(0, 1, game=CRAPS)
    game.bet(0, CrapsBet.PASS, 10)
    for _ in range(2):
        game.roll(outcome_of(game, 1, 3))
    assert (game.results[-1].hand_ended, game.bets(0)) == (0, {})
    game.bet(1, CrapsBet.PASS, 10)
    return game


def test_shooter_who_made_the_point_keeps_the_dice_when_another_player_bets_first() -> None:
    game = game_after_point_made()
    assert game.expect_refusal(1, Roll(0), ms=SHORT_TIMERS.betting_min_ms).values == (0,)
    assert game.expect_refusal(0, Roll(0)).code == ReceiptCode.SHOOTER_NEEDS_BET
    game.bet(0, CrapsBet.DONT_PASS, 10)
    game.expect_ok((0, Roll(0)))


def test_shooter_who_does_not_bet_again_loses_the_dice_after_an_automatic_come_out_roll() -> None:
    game = game_after_point_made()
    game.expect_ok((1, Tick(0)), ms=SHORT_TIMERS.betting_max_ms)
    assert game.closed == (0,)
    assert game.state.shooter(0) == 1


def test_first_player_to_bet_after_a_seven_out_becomes_the_shooter() -> None:
    game = craps_game(3).open_session(0, 1, 2, game=CRAPS)
    game.bet(0, CrapsBet.PASS, 10)
    game.roll(outcome_of(game, 1, 3))
    assert game.roll(outcome_of(game, 3, 4)).hand_ended
    game.bet(2, CrapsBet.PASS, 10)
    assert game.state.shooter(0) == 2
