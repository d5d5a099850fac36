"""Checks every bet against casino payouts, for all 36 rolls, points and on/off calls."""

import pytest

from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.rules import BetKey, Board
from tests.node.game.craps import casino
from tests.node.game.craps.casino import DICE_PAIRS, PUCKS, result_for_total
from tests.node.game.craps.table import KEYS, RULES, bet_result, board_at

CALLS = (0, 1, 2)


def results_by_roll(
    rules: CrapsRules, board: Board, key: BetKey, working: int
) -> dict[tuple[int, int], str]:
    return {dice: bet_result(rules, board, key, working, *dice) for dice in DICE_PAIRS}


@pytest.mark.parametrize("name", ["pass", "dont"])
@pytest.mark.parametrize("puck", PUCKS)
def test_line_bet_is_decided_by_the_point(name: str, puck: int) -> None:
    expected = {dice: result_for_total(casino.LINE[name][puck], sum(dice)) for dice in DICE_PAIRS}
    assert results_by_roll(RULES, board_at(puck), KEYS[name], 0) == expected


@pytest.mark.parametrize("name", ["come", "dontcome"])
@pytest.mark.parametrize("number", PUCKS)
@pytest.mark.parametrize("puck", PUCKS)
def test_come_bet_is_decided_by_its_own_number_regardless_of_the_point(
    name: str, number: int, puck: int
) -> None:
    key = KEYS[f"{name} {number}"] if number else KEYS[name]
    expected = {dice: result_for_total(casino.LINE[name][number], sum(dice)) for dice in DICE_PAIRS}
    assert results_by_roll(RULES, board_at(puck), key, 0) == expected


@pytest.mark.parametrize("number", [5, 6, 8, 9])
@pytest.mark.parametrize("puck", PUCKS)
def test_put_bet_behaves_like_a_come_bet_on_its_number(number: int, puck: int) -> None:
    expected = {
        dice: result_for_total(casino.LINE["put"][number], sum(dice)) for dice in DICE_PAIRS
    }
    assert results_by_roll(RULES, board_at(puck), KEYS[f"put {number}"], 0) == expected


@pytest.mark.parametrize("working", CALLS)
@pytest.mark.parametrize(("name", "reference_name"), [("odds", "odds"), ("lay", "lay")])
@pytest.mark.parametrize("puck", PUCKS[1:])
def test_line_odds_are_decided_by_the_point(
    name: str, reference_name: str, puck: int, working: int
) -> None:
    expected = {
        dice: casino.odds_result(reference_name, puck, working == 2, sum(dice))
        for dice in DICE_PAIRS
    }
    assert results_by_roll(RULES, board_at(puck), KEYS[name], working) == expected


@pytest.mark.parametrize("working", CALLS)
@pytest.mark.parametrize(
    ("name", "reference_name", "off_on_come_out"),
    [("odds", "odds", True), ("putodds", "odds", True), ("layodds", "lay", False)],
)
@pytest.mark.parametrize("puck", PUCKS)
def test_come_odds_are_decided_by_their_number_and_taken_odds_are_off_on_the_come_out(
    name: str, reference_name: str, off_on_come_out: bool, puck: int, working: int
) -> None:
    off = working == 2 or (working == 0 and puck == 0 and off_on_come_out)
    for number in (5, 6, 8, 9) if name == "putodds" else PUCKS[1:]:
        expected = {
            dice: casino.odds_result(reference_name, number, off, sum(dice)) for dice in DICE_PAIRS
        }
        assert results_by_roll(RULES, board_at(puck), KEYS[f"{name} {number}"], working) == expected


@pytest.mark.parametrize("working", CALLS)
@pytest.mark.parametrize("puck", PUCKS)
@pytest.mark.parametrize("name", list(casino.NUMBER))
def test_number_bet_is_decided_by_its_number_or_a_seven(name: str, puck: int, working: int) -> None:
    if working and not casino.NUMBER[name][2]:
        working = 0  # This bet cannot be called on or off, as `test_checks` verifies.
    for number in casino.NUMBER[name][1]:
        expected = {
            dice: casino.number_bet_result(name, number, puck, working, sum(dice))
            for dice in DICE_PAIRS
        }
        assert results_by_roll(RULES, board_at(puck), KEYS[f"{name} {number}"], working) == expected


@pytest.mark.parametrize("working", CALLS)
@pytest.mark.parametrize("puck", PUCKS)
@pytest.mark.parametrize("number", list(casino.HARD))
def test_hardway_loses_to_the_easy_way_and_to_any_seven(
    number: int, puck: int, working: int
) -> None:
    expected = {dice: casino.hardway_result(number, working, *dice) for dice in DICE_PAIRS}
    assert results_by_roll(RULES, board_at(puck), KEYS[f"hard {number}"], working) == expected


@pytest.mark.parametrize("puck", PUCKS)
@pytest.mark.parametrize("name", list(casino.ONE_ROLL))
def test_one_roll_bet_is_decided_by_every_roll(name: str, puck: int) -> None:
    expected = {dice: result_for_total(casino.ONE_ROLL[name], sum(dice)) for dice in DICE_PAIRS}
    assert results_by_roll(RULES, board_at(puck), KEYS[name], 0) == expected


@pytest.mark.parametrize("puck", PUCKS)
def test_hop_bet_wins_only_on_its_own_pair_of_dice(puck: int) -> None:
    for low, high in DICE_PAIRS:
        if low > high:
            continue
        win = "30:1" if low == high else "15:1"
        expected = {dice: win if sorted(dice) == [low, high] else "L" for dice in DICE_PAIRS}
        assert results_by_roll(RULES, board_at(puck), KEYS[f"hop {low} {high}"], 0) == expected


@pytest.mark.parametrize("puck", PUCKS)
def test_muggsy_bet_wins_on_a_come_out_seven_or_a_seven_right_after_the_point_is_set(
    puck: int,
) -> None:
    expected = {
        dice: result_for_total(casino.MUGGSY[4 if puck else 0], sum(dice)) for dice in DICE_PAIRS
    }
    assert results_by_roll(RULES, board_at(puck), KEYS["muggsy"], 0) == expected


CUSTOM_RULES = CrapsRules(
    CrapsParams(
        bar=2, field_2=3, field_12=2, hard_off_come_out=1, lay_off_come_out=1, big_as_place=1
    )
)


def test_dont_bets_barring_the_two_push_on_aces_and_win_on_boxcars() -> None:
    for name in ("dont", "dontcome"):
        assert bet_result(CUSTOM_RULES, board_at(0), KEYS[name], 0, 1, 1) == "R"
        assert bet_result(CUSTOM_RULES, board_at(0), KEYS[name], 0, 6, 6) == "1:1"


def test_field_pays_the_configured_odds_on_2_and_12() -> None:
    assert bet_result(CUSTOM_RULES, board_at(0), KEYS["field"], 0, 1, 1) == "3:1"
    assert bet_result(CUSTOM_RULES, board_at(0), KEYS["field"], 0, 6, 6) == "2:1"


@pytest.mark.parametrize("name", ["hard 6", "lay 6", "lose 6", "big 6"])
def test_house_option_turns_a_bet_off_on_the_come_out_unless_it_is_called_on(name: str) -> None:
    for dice in DICE_PAIRS:
        assert bet_result(CUSTOM_RULES, board_at(0), KEYS[name], 0, *dice) == "."
        working_result = bet_result(CUSTOM_RULES, board_at(6), KEYS[name], 0, *dice)
        assert bet_result(CUSTOM_RULES, board_at(0), KEYS[name], 1, *dice) == working_result
    assert "L" in results_by_roll(CUSTOM_RULES, board_at(6), KEYS[name], 0).values()


def test_big_six_stays_up_after_a_win_when_treated_as_a_place_bet() -> None:
    assert bet_result(CUSTOM_RULES, board_at(5), KEYS["big 6"], 0, 4, 2) == "1:1+"


CRAPLESS = CrapsRules(CrapsParams(crapless=1))
CRAPLESS_LINE = {
    0: ". . . . . 1:1 . . . . .",
    2: "1:1 . . . . L . . . . .",
    3: ". 1:1 . . . L . . . . .",
    6: ". . . . 1:1 L . . . . .",
    11: ". . . . . L . . . 1:1 .",
    12: ". . . . . L . . . . 1:1",
}


@pytest.mark.parametrize("puck", list(CRAPLESS_LINE))
def test_crapless_pass_wins_on_a_come_out_seven_and_any_other_total_is_a_point(puck: int) -> None:
    expected = {dice: result_for_total(CRAPLESS_LINE[puck], sum(dice)) for dice in DICE_PAIRS}
    assert results_by_roll(CRAPLESS, board_at(puck), KEYS["pass"], 0) == expected
    for low, high in DICE_PAIRS:
        after, _ = CRAPLESS.advance(
            board_at(0), RULES.outcome_names.index(f"{min(low, high)}-{max(low, high)}")
        )
        assert after[0] == (0 if low + high == 7 else low + high)


def test_crapless_craps_pays_odds_and_place_bets_on_2_3_11_and_12() -> None:
    for (low, high), odds, place in (
        ((1, 1), "6:1", "11:2"), ((1, 2), "3:1", "11:4"),
        ((5, 6), "3:1", "11:4"), ((6, 6), "6:1", "11:2"),
    ):  # fmt: skip
        number = low + high
        board = board_at(number)
        assert bet_result(CRAPLESS, board, KEYS["odds"], 0, low, high) == odds
        assert bet_result(CRAPLESS, board, KEYS[f"odds {number}"], 0, low, high) == odds
        assert bet_result(CRAPLESS, board, KEYS[f"place {number}"], 0, low, high) == place + "+"
        assert bet_result(CRAPLESS, board, KEYS["come"], 0, low, high) == ">"
