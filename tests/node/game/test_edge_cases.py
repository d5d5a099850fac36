"""PROTOCOL 12: rules of the table that few games reach, each by itself."""

from node.game.craps.bets import CrapsBet
from node.game.operations import Leave, Reduce, TakeDown, Working
from node.game.receipts import GAME_CODES
from node.game.registry import CRAPS
from tests.node.game.test_craps_table import craps_game, outcome_of


def test_a_contract_bet_is_neither_taken_down_nor_made_smaller_nor_called_off() -> None:
    game = craps_game().seated(0, game=CRAPS)
    game.bet(0, CrapsBet.PASS, 10)
    game.throw(outcome_of(game, 2, 4))
    for operation in (
        TakeDown(0, CrapsBet.PASS, 0),
        Reduce(0, CrapsBet.PASS, 0, 5),
        Working(0, CrapsBet.PASS, 0, 2),
    ):
        assert game.refusal(0, operation).code >= GAME_CODES
    assert game.bets(0) == {(CrapsBet.PASS, 0): 10}


def test_the_lowest_game_with_a_seat_of_a_player_is_found_past_free_slots_and_riding_bets() -> None:
    game = craps_game().seated(0, game=CRAPS)
    game.bet(0, CrapsBet.PASS, 10)
    game.throw(outcome_of(game, 2, 4))
    game.seated(0, game=CRAPS)
    assert (game.state.seated_in(0), game.state.seated_in(1)) == (0, None)
    game.done((0, Leave(0)))
    assert game.bets(0) == {(CrapsBet.PASS, 0): 10}
    assert game.state.seated_in(0) == 1
