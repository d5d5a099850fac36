"""Checks the exact odds analyzer against published figures and direct calculation."""

from collections.abc import Sequence
from fractions import Fraction
from functools import cache
from typing import override

import pytest

from consensus.encoding import encode
from node.game.craps.bets import KIND_NAMES, CrapsBet
from node.game.craps.board import SIZE, board_caps, project_board
from node.game.craps.option_format import OPTION_FORMATS
from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules, load_rules
from node.game.odds import (
    EDGE_MAX,
    OddsRow,
    analyze,
    analyze_wagers,
    parse_wagers,
    validate_house_edge,
)
from node.game.rules import BetKey, Board


@cache
def odds_by_bet(params: CrapsParams) -> dict[str, OddsRow]:
    return {row.bet: row for row in analyze(CrapsRules(params))}


def combined_odds(rules: CrapsRules, texts: Sequence[str], rake_bp: int = 0) -> OddsRow:
    analysis = analyze_wagers(rules, texts, rake_bp)
    assert not isinstance(analysis, str), analysis
    return analysis[0]


def validation_error(params: CrapsParams) -> str | None:
    rules = load_rules(encode(params))
    return rules if isinstance(rules, str) else validate_house_edge(rules)


DEFAULTS = CrapsParams()

# House edges published by the Wizard of Odds ("Craps: the house edge for all major bets" and the
# side bet pages). These figures count a push as a decided bet.
PUBLISHED = {
    "pass": "7/495", "come": "7/495", "dont": "3/220", "dontcome": "3/220",
    "odds 4": "0", "odds 5": "0", "odds 6": "0", "layodds 4": "0", "layodds 9": "0",
    "place 6": "1/66", "place 8": "1/66", "place 5": "1/25", "place 9": "1/25",
    "place 4": "1/15", "place 10": "1/15",
    "lose 6": "1/55", "lose 5": "1/40", "lose 4": "1/33",
    "buy 4": "1/21", "buy 5": "1/21", "buy 6": "1/21",
    "lay 4": "1/41", "lay 5": "1/31", "lay 6": "1/25",
    "put 5": "1/5", "put 6": "1/11", "big 6": "1/11", "big 8": "1/11",
    "field": "1/18",
    "hard 4": "1/9", "hard 10": "1/9", "hard 6": "1/11", "hard 8": "1/11",
    "any7": "1/6", "anycraps": "1/9", "yo": "1/9", "acedeuce": "1/9",
    "aces": "5/36", "boxcars": "5/36", "hop 2 3": "1/9", "hop 3 3": "5/36",
    "horn": "1/8", "world": "2/15", "ce": "1/9",
    "muggsy": "1/18",
}  # fmt: skip

# House edges published as percentages with two decimals.
PUBLISHED_PERCENT = {"fire": "20.76", "small": "7.76", "tall": "7.76", "all": "7.46"}

# Expected return per chip of other bets: payout * P(win) - P(lose), from their pay tables.
EXPECTED_RETURNS = {
    "next 2": Fraction(343, 10) * Fraction(1, 36) - Fraction(35, 36),
    "next 7": Fraction(49, 10) * Fraction(1, 6) - Fraction(5, 6),
    "yes 2": Fraction(588, 100) * Fraction(1, 7) - Fraction(6, 7),
    "yes 6": Fraction(118, 100) * Fraction(5, 11) - Fraction(6, 11),
    "no 2": Fraction(16, 100) * Fraction(6, 7) - Fraction(1, 7),
    "no 9": Fraction(65, 100) * Fraction(6, 10) - Fraction(4, 10),
    "repeat 2": 40 * Fraction(1, 7) ** 2 - (1 - Fraction(1, 7) ** 2),
    "repeat 3": 50 * Fraction(2, 8) ** 3 - (1 - Fraction(2, 8) ** 3),
    "repeat 4": 65 * Fraction(3, 9) ** 4 - (1 - Fraction(3, 9) ** 4),
    "repeat 9": 80 * Fraction(4, 10) ** 5 - (1 - Fraction(4, 10) ** 5),
    "repeat 8": 90 * Fraction(5, 11) ** 6 - (1 - Fraction(5, 11) ** 6),
}


@pytest.mark.slow
@pytest.mark.parametrize(("bet", "edge"), PUBLISHED.items())
def test_house_edge_matches_the_published_fraction(bet: str, edge: str) -> None:
    assert odds_by_bet(DEFAULTS)[bet].house_edge == edge


@pytest.mark.slow
@pytest.mark.parametrize(("bet", "percent"), PUBLISHED_PERCENT.items())
def test_house_edge_of_a_side_bet_matches_the_published_percentage(bet: str, percent: str) -> None:
    edge = Fraction(odds_by_bet(DEFAULTS)[bet].house_edge)
    assert round(edge * 10_000) == int(percent.replace(".", ""))


@pytest.mark.slow
@pytest.mark.parametrize(("bet", "value"), EXPECTED_RETURNS.items())
def test_house_edge_matches_the_value_computed_from_payout_and_win_probability(
    bet: str, value: Fraction
) -> None:
    assert Fraction(odds_by_bet(DEFAULTS)[bet].house_edge) == -value


@pytest.mark.slow
def test_line_bet_probabilities_and_expected_rolls_match_published_figures() -> None:
    line = odds_by_bet(DEFAULTS)["pass"]
    assert (line.win, line.lose, line.push) == ("244/495", "251/495", "0")
    assert line.expected_rolls == "557/165"
    dont = odds_by_bet(DEFAULTS)["dont"]
    assert (dont.win, dont.lose, dont.push) == ("949/1980", "244/495", "1/36")
    assert line.standard_deviation == "0.999900"
    assert dont.standard_deviation == "0.985918"


@pytest.mark.slow
def test_expected_number_of_rolls_in_a_hand_matches_the_published_figure() -> None:
    # The figure is from Ethier and Hoppe (2010), "A world record in Atlantic City".
    assert odds_by_bet(DEFAULTS)["ride"].expected_rolls == "1671/196"


@pytest.mark.slow
@pytest.mark.parametrize("bet", ["place 6", "hard 8", "yes 6", "odds 6"])
def test_bet_decided_by_a_six_or_a_seven_lasts_36_elevenths_rolls_on_average(bet: str) -> None:
    assert odds_by_bet(DEFAULTS)[bet].expected_rolls == "36/11"


@pytest.mark.slow
@pytest.mark.parametrize("bet", ["hot", "twice", "ride", "replay", "doubles", "muggsy"])
def test_custom_side_bets_have_a_house_edge_between_1_and_15_percent(bet: str) -> None:
    assert Fraction(1, 100) <= Fraction(odds_by_bet(DEFAULTS)[bet].house_edge) <= Fraction(15, 100)


@pytest.mark.slow
def test_every_default_bet_has_a_house_edge_in_the_allowed_range() -> None:
    edges = {bet: Fraction(row.house_edge) for bet, row in odds_by_bet(DEFAULTS).items()}
    assert {bet: edge for bet, edge in edges.items() if not 0 <= edge <= EDGE_MAX} == {}
    assert validation_error(DEFAULTS) is None


@pytest.mark.slow
def test_win_lose_and_push_probabilities_of_every_bet_sum_to_one() -> None:
    for row in odds_by_bet(DEFAULTS).values():
        assert Fraction(row.win) + Fraction(row.lose) + Fraction(row.push) == 1


@pytest.mark.slow
def test_house_edges_under_rule_variations_match_published_figures() -> None:
    variant = odds_by_bet(
        CrapsParams(field_12=3, bar=2, vig_on_win=1, small_tall_pay=30, all_pay=150)
    )
    assert variant["field"].house_edge == "1/36"
    assert variant["dont"].house_edge == "3/220"
    assert variant["buy 4"].house_edge == "1/60"
    assert variant["lay 4"].house_edge == "1/60"
    assert round(Fraction(variant["small"].house_edge) * 10_000) == 1_830
    assert round(Fraction(variant["all"].house_edge) * 10_000) == 2_061


@pytest.mark.slow
def test_crapless_pass_has_a_higher_house_edge_and_its_odds_have_none() -> None:
    crapless = odds_by_bet(CrapsParams(crapless=1))
    assert crapless["pass"].house_edge == "373/6930"  # 5.38 %
    assert crapless["odds 2"].house_edge == "0"
    assert crapless["odds 11"].house_edge == "0"
    assert crapless["place 2"].house_edge == "1/14"
    assert crapless["place 3"].house_edge == "1/16"
    assert "dont" not in crapless
    assert validation_error(CrapsParams(crapless=1)) is None


@pytest.mark.parametrize(
    ("texts", "percent"), [(["pass:10", "odds:10"], 848), (["pass:10", "odds:20"], 606)]
)
def test_taking_odds_lowers_the_combined_house_edge_to_the_published_figure(
    texts: list[str], percent: int
) -> None:
    analysis = analyze_wagers(CrapsRules(DEFAULTS), texts)
    assert not isinstance(analysis, str)
    assert round(Fraction(analysis[0].house_edge) * 100_000) == percent


@pytest.mark.parametrize(
    ("texts", "edge", "rolls"),
    [
        (["come:10"], "7/495", "557/165"),
        (["pass:10", "come:10"], "7/495", None),
        # The odds are placed only if the come bet travels to 6 (5 rolls in 36). They add 20 chips
        # with no house edge to the flat 10.
        (["come:10", "odds 6:20"], str(Fraction(7, 495) * 10 / (10 + 20 * Fraction(5, 36))), None),
    ],
)
def test_analyzer_places_bets_that_need_a_point_once_the_point_is_set(
    texts: list[str], edge: str, rolls: str | None
) -> None:
    analysis = analyze_wagers(CrapsRules(DEFAULTS), texts)
    assert not isinstance(analysis, str)
    assert analysis[0].house_edge == edge
    assert rolls is None or analysis[0].expected_rolls == rolls


def test_analyzer_follows_combined_bets_until_the_last_one_is_decided() -> None:
    analysis = analyze_wagers(CrapsRules(DEFAULTS), ["place 6:6", "hard 6:1"])
    assert not isinstance(analysis, str)
    (combined,) = analysis
    # Place bets are off on the come-out, so compare the edge per chip: (6/66 + 1/11) / 7.
    assert Fraction(combined.house_edge) == (6 * Fraction(1, 66) + Fraction(1, 11)) / 7


@pytest.mark.parametrize(
    ("texts", "message"),
    [
        (["pass"], "'pass' is not in the form BET:CHIPS"),
        (
            ["place 5:12"],
            "12 chips on place 5 will not pay in whole chips; make the total 10 or 15",
        ),
        (["pass:10", "odds:60"], "60 chips on odds: max odds on this flat bet are 30"),
        (["dance:1"], "'dance' is not a bet"),
        (["come:70000"], "70,000 chips on come: the maximum is 2,000"),
        (
            ["pass:10", "odds 6:10"],
            "odds 6: you need a come bet on 6 to take odds; "
            "`come 10` travels to the next number rolled",
        ),
    ],
)
def test_analyzer_returns_an_error_message_for_wagers_that_cannot_be_placed(
    texts: list[str], message: str
) -> None:
    assert analyze_wagers(CrapsRules(DEFAULTS), texts) == message


@pytest.mark.parametrize(
    ("odds", "texts", "message"),
    [
        ("3-4-5x", ["pass:10", "odds:40"],
         "40 chips on odds: max odds on this flat bet are 30 (puck ON 4)"),
        ("3-4-5x", ["pass:10", "odds:25"],
         "25 chips on odds will not pay in whole chips; make the total 24 or 26 (puck ON 5)"),
        ("3-4-5x", ["come:10", "odds 6:55"],
         "55 chips on odds 6: max odds on this flat bet are 50"),
        ("2x", ["pass:10", "odds:21"], "21 chips on odds: max odds on this flat bet are 20"),
    ],
)  # fmt: skip
def test_analyzer_rejects_an_odds_amount_that_is_invalid_on_any_possible_point(
    odds: str, texts: list[str], message: str
) -> None:
    multiples = OPTION_FORMATS["odds"].read(odds)
    assert not isinstance(multiples, str)
    first, second, third, fourth, fifth = multiples
    rules = CrapsRules(CrapsParams(odds=(first, second, third, fourth, fifth)))
    assert analyze_wagers(rules, texts) == message


def test_analyzer_matches_odds_to_their_line_bet_regardless_of_argument_order() -> None:
    for texts in (["odds:24", "dont:10"], ["dont:10", "lay:24"]):
        assert combined_odds(CrapsRules(DEFAULTS), texts).house_edge == "3/572"


@pytest.mark.parametrize(
    ("wager", "rake_bp", "edge"),
    [
        ("field:100", 0, Fraction(1, 18)),
        # Of 36 rolls, 2 win 200 and 14 win 100. The rake is 5% of each win.
        ("field:100", 500, Fraction(1, 18) + Fraction(14 * 5 + 2 * 10, 3_600)),
        ("field:1", 500, Fraction(1, 18)),  # The rake rounds down to 0.
        ("buy 4:25", 0, Fraction(1, 26)),
        ("buy 4:10", 0, Fraction(1, 11)),  # The minimum vig is 1 chip.
        # The win is 40 minus a vig of 1, and 10% of 39 rounds down to 3.
        ("buy 4:20", 1_000, Fraction(1, 21) + Fraction(1, 3) * Fraction(3, 21)),
    ],
)
def test_house_edge_of_a_wager_includes_its_vig_and_rake(
    wager: str, rake_bp: int, edge: Fraction
) -> None:
    row = combined_odds(CrapsRules(DEFAULTS), [wager], rake_bp)
    assert Fraction(row.house_edge) == edge
    assert row.chips == int(wager.partition(":")[2])


@pytest.mark.slow
def test_rake_raises_house_edges_and_can_push_them_above_the_allowed_range() -> None:
    slow_kinds = (CrapsBet.ALL, CrapsBet.RIDE_LINE, CrapsBet.REPLAY, CrapsBet.REPEAT)
    rules = CrapsRules(CrapsParams(closed=tuple(sorted(slow_kinds))))
    with_rake = {row.bet: Fraction(row.house_edge) for row in analyze(rules, 500)}
    without_rake = {bet: Fraction(odds_by_bet(DEFAULTS)[bet].house_edge) for bet in with_rake}
    # 100 chips on `no 2` win 16, and the rake on that rounds down to 0.
    assert {bet for bet in without_rake if with_rake[bet] <= without_rake[bet]} == {"no 2", "no 12"}
    assert validate_house_edge(rules, 500) is None
    assert validate_house_edge(rules, 1_000) == (
        "fire at 24:1 for 4, 249:1 for 5, 999:1 for 6 has a house edge of 28.58 %, rake included, "
        "outside 0 to 25 %; set allow_unsound=1 to allow it"
    )


@pytest.mark.slow
def test_negative_house_edge_is_reported_even_if_the_rake_offsets_it_on_large_wins() -> None:
    rules = CrapsRules(CrapsParams(field_12=5))
    assert Fraction(combined_odds(rules, ["field:100"], 1_000).house_edge) > 0
    assert "has a house edge of -2.78 %, outside" in str(validate_house_edge(rules, 1_000))


def test_multi_part_wager_is_split_and_merged_with_wagers_on_the_same_bets() -> None:
    wagers = parse_wagers(CrapsRules(DEFAULTS), ["horn:4", "yo:3"])
    assert not isinstance(wagers, str)
    assert [chips for _, chips in wagers] == [1, 1, 4, 1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("params", "message"),
    [
        (
            CrapsParams(put_numbers=(4,)),
            "put 4 at 1:1 has a house edge of 33.33 %, outside 0 to 25 %; "
            "set allow_unsound=1 to allow it",
        ),
        (
            CrapsParams(small_tall_pay=40),
            "small at 40:1 has a house edge of -8.05 %, outside 0 to 25 %; "
            "set allow_unsound=1 to allow it",
        ),
        (CrapsParams(bar=3), "bar is 3; don't pass can bar 2 or 12"),
    ],
)
def test_house_edge_out_of_range_is_rejected_with_the_bet_and_its_edge(
    params: CrapsParams, message: str
) -> None:
    assert validation_error(params) == message


def test_allow_unsound_option_accepts_a_house_edge_out_of_range() -> None:
    assert validation_error(CrapsParams(put_numbers=(4,), allow_unsound=1)) is None


@pytest.mark.slow
def test_disabled_bets_are_left_out_of_the_odds_table_and_the_house_edge_check() -> None:
    slow_kinds = (26, 29, *range(31, 36))  # These are slow to analyze.
    params = CrapsParams(small_tall_pay=40, closed=tuple(sorted((*slow_kinds, 27, 28))))
    assert validation_error(params) is None
    assert "small" not in odds_by_bet(params)
    assert "muggsy" in odds_by_bet(params)


class UnfoldedRules(CrapsRules):
    """Craps rules that do not merge boards that mirror each other, such as 4 and 10."""

    @override
    def visible_board(self, board: Board, keys: Sequence[BetKey]) -> Board:
        return project_board(
            board, tuple(map(max, (0,) * SIZE, (0,) * SIZE, *map(board_caps, keys), strict=False))
        )


@pytest.mark.slow
def test_merging_symmetric_game_states_does_not_change_the_computed_odds() -> None:
    other_kinds = tuple(
        k for k in KIND_NAMES if k not in {CrapsBet.FIRE, CrapsBet.ALL, CrapsBet.REPLAY}
    )
    params = CrapsParams(closed=other_kinds)
    folded = analyze(CrapsRules(params))
    assert [row.bet for row in folded] == ["fire", "all", "replay"]
    assert analyze(UnfoldedRules(params)) == folded
