"""Session rules that ordinary play rarely exercises (PROTOCOL 12)."""

from node.game.craps.bets import CrapsBet
from node.game.operations import Leave, Reduce, TakeDown, Working
from node.game.receipts import GAME_CODES
from node.game.registry import CRAPS
from tests.node.game.real_games import craps_game, outcome_of


def test_contract_bet_cannot_be_taken_down_reduced_or_called_off() -> None:
    game = craps_game().open_session(0, game=CRAPS)
    game.bet(0, CrapsBet.PASS, 10)
    game.roll(outcome_of(game, 2, 4))
    for operation in (
        TakeDown(0, CrapsBet.PASS, 0),
        Reduce(0, CrapsBet.PASS, 0, 5),
        Working(0, CrapsBet.PASS, 0, 2),
    ):
        assert game.expect_refusal(0, operation).code >= GAME_CODES
    assert game.bets(0) == {(CrapsBet.PASS, 0): 10}


def test_seated_in_returns_the_lowest_session_that_the_player_has_not_left() -> None:
    game = craps_game().open_session(0, game=CRAPS)
    game.bet(0, CrapsBet.PASS, 10)
    game.roll(outcome_of(game, 2, 4))
    game.open_session(0, game=CRAPS)
    assert (game.state.seated_in(0), game.state.seated_in(1)) == (0, None)
    game.expect_ok((0, Leave(0)))
    assert game.bets(0) == {(CrapsBet.PASS, 0): 10}
    assert game.state.seated_in(0) == 1
