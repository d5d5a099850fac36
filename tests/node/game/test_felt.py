"""What the felt says of a bet is what the rules then do with it."""

from collections.abc import Iterable

import pytest

from node.game.craps.bets import CrapsBet, bet_key
from node.game.craps.board import OPENING
from node.game.craps.felt import prints
from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.felt import Box, BoxLabel, boxes, prints_of
from node.game.rules import Bet, BetKey, Bets, Board, GameRules
from node.game.sicbo.params import SicboParams
from node.game.sicbo.rules import SicboBet, make_rules

RULES = CrapsRules(CrapsParams())
ON_SIX: Board = (6, 1, *OPENING[2:])
BETS: Bets = {
    bet_key(CrapsBet.PASS, 0): Bet(10, 1),
    bet_key(CrapsBet.COME, 9): Bet(10, 1),
    bet_key(CrapsBet.DONT_COME, 4): Bet(10, 1),
    bet_key(CrapsBet.PLACE, 8): Bet(12, 1),
}


def felt(board: Board, bets: Bets) -> dict[str, Box]:
    return {box.name: box for box in boxes(RULES, board, bets, prints(RULES, board, bets))}


def check_stakes(rules: GameRules, board: Board, bets: Bets, printed: Iterable[BoxLabel]) -> None:
    for box in boxes(rules, board, bets, printed):
        key = BetKey(box.kind, box.number)
        lies = bets[key].stake if key in bets else 0

        def is_taken(chips: int, key: BetKey = key) -> bool:
            return rules.check_bet(board, bets, key, chips) is None

        if box.closed:
            assert not is_taken(box.step), box.name
            continue
        assert is_taken(box.least), box.name
        assert is_taken(box.least + box.step), box.name
        assert not is_taken(box.least - box.step), box.name
        assert is_taken(box.most - lies), box.name
        assert not is_taken(box.most - lies + box.step), box.name


@pytest.mark.parametrize("board", [OPENING, ON_SIX], ids=["come-out", "point"])
@pytest.mark.parametrize("bets", [{}, BETS], ids=["nothing", "some"])
def test_stakes_of_an_open_bet_are_taken_and_no_others(board: Board, bets: Bets) -> None:
    check_stakes(RULES, board, bets, prints(RULES, board, bets))


def test_a_game_without_memory_has_a_felt_as_well() -> None:
    rules = make_rules(SicboParams())
    bets = {BetKey(SicboBet.SMALL, 0): Bet(10, 1)}
    check_stakes(rules, (), bets, prints_of(rules))
    assert len(prints_of(rules)) == 52


def test_odds_stand_behind_their_flat_bets_alone() -> None:
    behind = {"odds 9", "layodds 4"}
    assert behind <= felt(ON_SIX, BETS).keys()
    assert not behind & felt(ON_SIX, {}).keys()
    assert felt(ON_SIX, {})["odds"].closed
    assert felt(ON_SIX, BETS)["odds"].most == 50


def test_a_full_bet_says_how_much_lies_there_at_most() -> None:
    full = {**BETS, bet_key(CrapsBet.PASS_ODDS, 0): Bet(50, 1)}
    assert felt(ON_SIX, full)["odds"].closed
    assert felt(ON_SIX, full)["odds"].most == 50
    assert felt(ON_SIX, full)["pass"].most == 0
    assert not felt(OPENING, {})["pass"].closed


def test_every_bet_of_the_felt_has_a_row_in_the_table_of_odds() -> None:
    known = {offer.name for offer in RULES.offers()}
    assert felt(ON_SIX, BETS).keys() - known == {"odds", "lay"}  # they have one for each point
