"""The limits shown for each betting area match what the rules accept."""

import re
from collections.abc import Iterable
from fractions import Fraction

import pytest
from hypothesis import given, settings, strategies as st

from node.game.craps.bet_names import pays_text
from node.game.craps.bets import ALL_KEYS, CrapsBet, bet_key
from node.game.craps.board import OPENING
from node.game.craps.felt import bets_off, box_labels, combinations
from node.game.craps.params import VIG_EXACT, VIG_UP, CrapsParams
from node.game.craps.resolution import prizes
from node.game.craps.rules import CrapsRules
from node.game.felt import BettingArea, BoxLabel, bet_controls, boxes, static_box_labels
from node.game.options import StakeLimits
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
        exposure = rules.exposure(board, key, 0)
        assert max(exposure.per_unit) * area.step <= (area.win or area.prize) * exposure.unit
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


@st.composite
def seats(draw: st.DrawFn) -> tuple[CrapsRules, Board, Bets]:
    """Draw house rules, a point, and a seat with flat bets that can take odds."""
    limits = st.builds(StakeLimits, st.integers(1, 25), st.integers(500, 2_000))
    pays = st.integers(1, 200)
    params = CrapsParams(
        crapless=draw(st.integers(0, 1)),
        field_12=draw(pays),
        small_tall_pay=draw(pays),
        odds=draw(st.tuples(*[st.integers(10, 100)] * 5)),
        odds_round_up=draw(st.integers(0, 1)),
        vig_rounding=draw(st.integers(VIG_EXACT, VIG_UP)),
        vig_minimum=draw(st.integers(0, 5)),
        number=draw(limits),
        center=draw(limits),
    )
    numbers = st.sampled_from(params.points)
    flats = [bet_key(CrapsBet.PASS), bet_key(CrapsBet.DONT_PASS)]
    flats += [bet_key(kind, draw(numbers)) for kind in (CrapsBet.COME, CrapsBet.DONT_COME)]
    bets = {key: Bet(draw(st.integers(15, 99)), 1) for key in flats if params.allows(key)}
    return CrapsRules(params), (draw(numbers), 1, *OPENING[2:]), bets


@pytest.mark.slow
@settings(max_examples=25)
@given(seats())
def test_any_house_rules_accept_exactly_the_stakes_shown(
    seat: tuple[CrapsRules, Board, Bets],
) -> None:
    rules, board, bets = seat
    check_stakes(rules, board, bets, box_labels(rules, board, bets))
    areas = boxes(rules, board, bets, box_labels(rules, board, bets))
    for combination in combinations(board, bets, areas):
        low, high = combination.min_units, combination.max_units
        for units in (low - 1, low, high, high + 1):
            parts = [
                (BetKey(part.kind, part.number), part.chips * units) for part in combination.parts
            ]
            is_refused = any(rules.check_bet(board, bets, key, chips) for key, chips in parts)
            assert is_refused != (low <= units <= high), (combination.name, units)


@pytest.mark.slow
@settings(max_examples=25)
@given(seats())
def test_every_payout_text_is_exact_and_either_to_one_or_in_a_dealers_small_numbers(
    seat: tuple[CrapsRules, Board, Bets],
) -> None:
    rules, (point, *_), _ = seat
    for key in filter(rules.params.allows, ALL_KEYS):
        ratios = re.findall(r"([\d.]+):(\d+)", pays_text(rules.params, key, point))
        for (win, per), (_, odds) in zip(ratios, prizes(rules.params, key, point), strict=True):
            assert Fraction(win) / int(per) == Fraction(*odds)
            assert per == "1" or max(int(win), int(per)) <= 11, key


def test_sic_bo_payouts_are_all_to_one() -> None:
    for label in static_box_labels(make_rules(SicboParams())):
        assert re.fullmatch(r"\d+:1(, \d+:1)*", label.pays)
        assert label.win == (0 if "," in label.pays else int(label.pays.removesuffix(":1")))


def test_odds_areas_name_their_flat_bet_and_the_unit_that_pays_in_full() -> None:
    areas = areas_by_name(ON_SIX, BETS).values()
    assert {area.flat: (area.name, area.step, area.win) for area in areas if area.flat} == {
        "pass": ("odds", 5, 6),
        "dont": ("lay", 6, 5),
        "come 9": ("odds 9", 2, 3),
        "dontcome 4": ("layodds 4", 2, 1),
    }


@pytest.mark.parametrize("bets", [{}, BETS], ids=["no-bets", "pass-bet"])
def test_each_combination_makes_the_same_bets_as_its_terminal_command(bets: Bets) -> None:
    totals = {}
    for combination in combinations(ON_SIX, bets, areas_by_name(ON_SIX, bets).values()):
        parts = [(BetKey(part.kind, part.number), part.chips) for part in combination.parts]
        total = totals[combination.name] = sum(chips for _, chips in parts)
        assert RULES.parse_bet([combination.name, str(total)], ON_SIX, bets) == parts
    assert (totals["horn"], totals["ce"], totals["hilo"]) == (4, 2, 2)
    assert (totals["inside"], totals["across"]) == ((16, 26) if bets else (22, 32))


def test_combination_with_a_part_that_the_table_does_not_offer_is_left_out() -> None:
    rules = CrapsRules(CrapsParams(closed=(CrapsBet.ANY_CRAPS.value,)))
    areas = boxes(rules, OPENING, {}, box_labels(rules, OPENING, {}))
    names = {combination.name for combination in combinations(OPENING, {}, areas)}
    assert "horn" in names
    assert "ce" not in names


def test_bet_controls_show_contract_bets_and_bets_that_are_off() -> None:
    def controls(board: Board) -> dict[str, tuple[bool, bool, bool]]:
        return {
            control.name: (control.can_take_down, control.can_call, control.is_working)
            for control in bet_controls(RULES, board, BETS, bets_off(RULES, board, BETS))
        }

    assert controls(ON_SIX)["pass"] == (False, False, True)
    assert controls(ON_SIX)["place 8"] == (True, True, True)
    assert controls(OPENING)["pass"] == (True, False, True)
    assert controls(OPENING)["place 8"] == (True, True, False)
