"""The limits shown for each betting area match what the rules accept."""

from collections.abc import Iterable

import pytest

from node.game.craps.bets import CrapsBet, bet_key
from node.game.craps.board import OPENING
from node.game.craps.felt import box_labels
from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.felt import BettingArea, BoxLabel, boxes, static_box_labels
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


def areas_by_name(board: Board, bets: Bets) -> dict[str, BettingArea]:
    return {area.name: area for area in boxes(RULES, board, bets, box_labels(RULES, board, bets))}


def check_stakes(rules: GameRules, board: Board, bets: Bets, labels: Iterable[BoxLabel]) -> None:
    """Assert that the rules accept each area's minimum and maximum, and nothing beyond them."""
    for area in boxes(rules, board, bets, labels):
        key = BetKey(area.kind, area.number)
        stake = bets[key].stake if key in bets else 0

        def is_accepted(chips: int, key: BetKey = key) -> bool:
            return rules.check_bet(board, bets, key, chips) is None

        if area.closed_reason:
            assert not is_accepted(area.step), area.name
            continue
        assert is_accepted(area.min_bet), area.name
        assert is_accepted(area.min_bet + area.step), area.name
        assert not is_accepted(area.min_bet - area.step), area.name
        assert is_accepted(area.max_bet - stake), area.name
        assert not is_accepted(area.max_bet - stake + area.step), area.name


@pytest.mark.parametrize("board", [OPENING, ON_SIX], ids=["come-out", "point"])
@pytest.mark.parametrize("bets", [{}, BETS], ids=["no-bets", "with-bets"])
def test_craps_rules_accept_exactly_the_stakes_shown_for_each_betting_area(
    board: Board, bets: Bets
) -> None:
    check_stakes(RULES, board, bets, box_labels(RULES, board, bets))


def test_sic_bo_rules_accept_exactly_the_stakes_shown_for_each_betting_area() -> None:
    rules = make_rules(SicboParams())
    bets = {BetKey(SicboBet.SMALL, 0): Bet(10, 1)}
    check_stakes(rules, (), bets, static_box_labels(rules))
    assert len(static_box_labels(rules)) == 52


def test_come_odds_areas_appear_only_when_their_flat_bet_is_up() -> None:
    odds_areas = {"odds 9", "layodds 4"}
    assert odds_areas <= areas_by_name(ON_SIX, BETS).keys()
    assert not odds_areas & areas_by_name(ON_SIX, {}).keys()
    assert areas_by_name(ON_SIX, {})["odds"].closed_reason
    assert areas_by_name(ON_SIX, BETS)["odds"].max_bet == 50


def test_betting_area_at_its_maximum_is_closed_and_still_shows_the_maximum() -> None:
    bets_at_max = {**BETS, bet_key(CrapsBet.PASS_ODDS, 0): Bet(50, 1)}
    assert areas_by_name(ON_SIX, bets_at_max)["odds"].closed_reason
    assert areas_by_name(ON_SIX, bets_at_max)["odds"].max_bet == 50
    assert areas_by_name(ON_SIX, bets_at_max)["pass"].max_bet == 0
    assert not areas_by_name(OPENING, {})["pass"].closed_reason


def test_every_betting_area_has_an_entry_in_the_bet_catalog() -> None:
    catalog_names = {offer.name for offer in RULES.bet_catalog()}
    # The catalog lists these two once for each point.
    assert areas_by_name(ON_SIX, BETS).keys() - catalog_names == {"odds", "lay"}
