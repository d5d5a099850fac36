"""Real craps in a session: whole hands, every bet, a bank that is nearly too small."""

import msgspec

from consensus.encoding import encode
from node.game.craps.bets import CrapsBet
from node.game.craps.params import CrapsParams
from node.game.operations import Leave, PassDice, PlaceBet, Roll, Tick
from node.game.receipts import ReceiptCode, describe
from node.game.registry import CRAPS, GAMES, Choice, encode_choice, load_games
from node.game.session import Phase
from tests.node.game.tables import FAST, Game


def craps_game(players: int = 3, **changes: object) -> Game:
    params = msgspec.structs.replace(FAST, **changes)
    return Game(players=players, params=params, games=GAMES)


def outcome_of(game: Game, low: int, high: int) -> int:
    """Return the index of a pair of dice."""
    return list(game.session().rules.outcome_names).index(f"{low}-{high}")


def test_usual_parameters_are_those_of_no_bytes() -> None:
    rules = load_games(b"")
    assert not isinstance(rules, str)
    assert rules[CRAPS].name == "craps"
    other = load_games(encode_choice(CRAPS, CrapsParams(bar=2)))
    assert not isinstance(other, str)
    assert other[CRAPS] is not rules[CRAPS]


def test_parameters_that_make_no_game_are_named() -> None:
    assert load_games(b"\x00") == "the table's game: Expected `array`, got `int`"
    assert load_games(encode(Choice(99))) == "this version knows no game number 99"
    assert load_games(encode(Choice(CRAPS, b"\x00"))) == (
        "options of craps: Expected `array`, got `int`"
    )
    assert (
        load_games(encode_choice(CRAPS, CrapsParams(bar=3)))
        == "bar is 3; don't pass can bar 2 or 12"
    )


def test_a_hand_of_craps_from_come_out_to_seven_out() -> None:
    game = craps_game().seated(0, 1, game=CRAPS)
    refusal = game.refusal(0, Roll(0))
    assert describe(refusal, game.state.rules_of(0)).startswith("no bet lies on the layout")
    game.bet(0, CrapsBet.PASS, 10)
    game.bet(1, CrapsBet.DONT_PASS, 10)
    result = game.throw(outcome_of(game, 2, 4))
    assert (sum(result.dice), result.hand_ended, result.bets) == (6, 0, ())
    refusal = game.refusal(0, PlaceBet(0, CrapsBet.DONT_PASS, 0, 10))
    assert refusal.code >= 100
    assert describe(refusal, game.state.rules_of(0)) != describe(refusal)
    game.bet(0, CrapsBet.PASS_ODDS, 50)
    game.bet(1, CrapsBet.PLACE, 18, 8)
    game.throw(outcome_of(game, 3, 5))
    assert game.racks[:2] == [10_000 - 60, 10_000 - 28 + 21]
    result = game.throw(outcome_of(game, 3, 4))
    assert (result.hand_ended, result.next_thrower) == (1, (1,))
    assert game.racks[:2] == [10_000 - 60, 10_000 + 21 - 18 + 10]
    assert game.session().phase == Phase.OPEN


def test_dice_are_passed_on_a_come_out_and_a_point_is_inherited() -> None:
    game = craps_game().seated(0, 1, 2, game=CRAPS)
    game.done((0, PassDice(0)))
    game.bet(1, CrapsBet.PASS, 10)
    game.bet(2, CrapsBet.FIELD, 5)
    game.throw(outcome_of(game, 2, 2))
    assert game.refusal(1, PassDice(0)).code == ReceiptCode.HAND_GOES_ON
    game.done((1, Leave(0)))
    assert game.bets(1) == {(CrapsBet.PASS, 0): 10}
    assert game.state.thrower(0) == 2
    game.bet(2, CrapsBet.FIELD, 5)
    game.throw(outcome_of(game, 1, 3))
    assert game.racks[1] == 10_010


def test_a_buy_bet_that_stays_up_pays_its_next_vig_out_of_the_win() -> None:
    game = craps_game(buy_in=53).seated(0, game=CRAPS)
    game.bet(0, CrapsBet.PASS, 10)
    game.throw(outcome_of(game, 2, 4))
    game.bet(0, CrapsBet.BUY, 40, 4)
    assert game.racks[0] == 1
    result = game.throw(outcome_of(game, 1, 3))
    (row,) = result.bets
    assert (row.profit, row.vig, row.left, row.left_vig) == (80, 2, 40, 2)
    assert game.racks[0] == 1 + 80 - 2
    assert game.state.treasury.vig == 2


def test_rake_never_takes_more_than_the_win_brings() -> None:
    options = CrapsParams(vig_minimum=20, vig_on_win=1)
    game = craps_game(buy_in=71, rake_bp=1_000, rules=encode_choice(CRAPS, options)).seated(
        0, game=CRAPS
    )
    game.bet(0, CrapsBet.PASS, 10)
    game.throw(outcome_of(game, 2, 4))
    game.bet(0, CrapsBet.BUY, 60, 5)
    result = game.throw(outcome_of(game, 1, 4))
    (row,) = result.bets
    # 90 won, 20 of vig: the rake is a tenth of the 70 that are left.
    assert (row.profit, row.vig, row.rake, row.returned) == (90, 20, 7, 63)
    assert game.racks[0] == 1 + 63


def after_a_point() -> Game:
    """Seat 0 has just made its point, and seat 1 is the first to bet on the next come-out."""
    game = craps_game(2).seated(0, 1, game=CRAPS)
    game.bet(0, CrapsBet.PASS, 10)
    for _ in range(2):
        game.throw(outcome_of(game, 1, 3))
    assert (game.results[-1].hand_ended, game.bets(0)) == (0, {})
    game.bet(1, CrapsBet.PASS, 10)
    return game


def test_the_dice_stay_with_who_made_the_point_while_others_bet_first() -> None:
    game = after_a_point()
    assert game.refusal(1, Roll(0), ms=FAST.betting_min_ms).values == (0,)
    assert game.refusal(0, Roll(0)).code == ReceiptCode.NOBODY_THROWS
    game.bet(0, CrapsBet.DONT_PASS, 10)
    game.done((0, Roll(0)))


def test_a_shooter_who_does_not_bet_again_loses_the_dice_after_a_while() -> None:
    game = after_a_point()
    due_ms = game.session().due_ms(FAST)
    assert due_ms == game.session().since_ms + FAST.thrower_ms
    game.done((1, Tick(0)), ms=due_ms - game.state.time_ms)
    assert game.state.thrower(0) == 1
    game.done((1, Roll(0)))


def test_a_new_hand_is_for_the_first_who_bets() -> None:
    game = craps_game(3).seated(0, 1, 2, game=CRAPS)
    game.bet(0, CrapsBet.PASS, 10)
    game.throw(outcome_of(game, 1, 3))
    assert game.throw(outcome_of(game, 3, 4)).hand_ended
    game.bet(2, CrapsBet.PASS, 10)
    assert game.state.thrower(0) == 2
