"""Sic bo rules: payouts for all 216 rolls, published house edges, and bet commands."""

from collections import Counter
from fractions import Fraction
from itertools import product

import pytest

from consensus.encoding import decode_as, encode
from node.game.craps.params import CrapsParams
from node.game.odds import analyze, analyze_wagers, validate_house_edge
from node.game.one_roll import OneRollRefusal
from node.game.options import StakeLimits, parse_options
from node.game.params import GameParams
from node.game.registry import (
    CRAPS,
    SICBO,
    GameChoice,
    decode_choice,
    encode_choice,
    load_games,
    rules_of_table,
)
from node.game.rules import Bet, BetKey, GameRules
from node.game.sicbo.params import SicboParams
from node.game.sicbo.rules import GAME_NAME, ROLLS, SicboBet, load_rules, make_rules
from node.texts import as_clause

RULES = make_rules(SicboParams())
KEYS = {RULES.bet_name(key): key for entry in RULES.bet_catalog() for key, _ in entry.bets}
STAKE = 10


def edges(params: SicboParams) -> dict[str, Fraction]:
    return {row.bet: Fraction(row.house_edge) for row in analyze(make_rules(params))}


def expected_payout(name: str, a: int, b: int, c: int) -> int | None:
    """Return a bet's payout per chip, or None if it loses, independently of the rules."""
    kind, *numbers = name.split()
    n = [int(number) for number in numbers]
    is_triple = a == b == c
    hits = [a, b, c].count(n[0]) if n else 0
    match kind:
        case "small":
            return 1 if 4 <= a + b + c <= 10 and not is_triple else None
        case "big":
            return 1 if 11 <= a + b + c <= 17 and not is_triple else None
        case "odd":
            return 1 if (a + b + c) % 2 and not is_triple else None
        case "even":
            return None if (a + b + c) % 2 or is_triple else 1
        case "single":
            return hits or None
        case "double":
            return 10 if hits in {2, 3} else None
        case "triple":
            return 180 if hits == 3 else None
        case "any":
            return 30 if is_triple else None
        case "pair":
            return 5 if {n[0], n[1]} <= {a, b, c} else None
        case _:
            pays = {4: 60, 5: 30, 6: 18, 7: 12, 8: 8, 9: 7, 10: 6, 11: 6, 12: 7, 13: 8, 14: 12}
            pays |= {15: 18, 16: 30, 17: 60}
            return pays[n[0]] if a + b + c == n[0] else None


def test_outcomes_are_the_56_dice_combinations_weighted_by_the_216_possible_rolls() -> None:
    counts = Counter("-".join(map(str, sorted(dice))) for dice in product(range(1, 7), repeat=3))
    assert len(RULES.outcome_names) == 56
    assert dict(zip(RULES.outcome_names, RULES.outcome_weights, strict=True)) == counts


def test_dice_keep_their_drawn_order_and_biased_seed_bytes_are_skipped() -> None:
    outcome, dice = RULES.outcome(bytes([255, 5, 0, 254, 2]) + bytes(27))
    assert dice == (6, 1, 3)
    assert RULES.outcome_names[outcome] == "1-3-6"


def test_seed_without_a_usable_byte_still_gives_three_dice() -> None:
    outcome, dice = RULES.outcome(bytes([252]) * 32)
    assert RULES.outcome_names[outcome] == "-".join(map(str, sorted(dice)))


@pytest.mark.parametrize("name", list(KEYS))
def test_payout_and_exposure_of_every_bet_are_correct_for_every_roll(name: str) -> None:
    key = KEYS[name]
    exposure = RULES.exposure((), key, 0)
    unit, per_unit = exposure.unit, exposure.per_unit
    for dice in product(range(1, 7), repeat=3):
        outcome = ROLLS.index(tuple(sorted(dice)))
        (row,) = RULES.settle((), {key: Bet(STAKE, 1)}, outcome)
        win = expected_payout(name, *dice)
        if win is None:
            assert (row.lost, row.returned, row.profit) == (STAKE, 0, 0)
        else:
            assert (row.lost, row.returned, row.profit) == (0, STAKE * (win + 1), STAKE * win)
        assert row.left == 0
        assert STAKE // unit * per_unit[outcome] == row.profit - row.lost
    assert RULES.prize(key, STAKE) == max(STAKE // unit * unit_cost for unit_cost in per_unit)


# Published figures. The Australian payouts are from "Sic Bo" on tokyo3.org, mostly in whole
# percents. The British and American ones are from high-rollercasinos.com and cassaon-casino.com.
AUSTRALIAN = SicboParams(
    totals=(62, 31, 18, 12, 8, 7, 6), pair_pay=6, any_triple_pay=31, double_pay=11
)
PUBLISHED = [
    (AUSTRALIAN, "small", "2.8"), (AUSTRALIAN, "big", "2.8"),
    (AUSTRALIAN, "odd", "2.8"), (AUSTRALIAN, "even", "2.8"),
    (AUSTRALIAN, "pair 2 5", "2.8"), (AUSTRALIAN, "triple 4", "16"), (AUSTRALIAN, "any", "11"),
    (AUSTRALIAN, "total 4", "12"), (AUSTRALIAN, "total 17", "12"), (AUSTRALIAN, "total 5", "11"),
    (AUSTRALIAN, "total 6", "12"), (AUSTRALIAN, "total 7", "10"), (AUSTRALIAN, "total 8", "12"),
    (AUSTRALIAN, "total 9", "7"), (AUSTRALIAN, "total 12", "7"), (AUSTRALIAN, "total 10", "12"),
    (SicboParams(), "single 3", "7.87"), (SicboParams(), "pair 1 6", "16.67"),
    (SicboParams(), "double 2", "18.5"), (SicboParams(double_pay=8), "double 2", "33.33"),
]  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize(("params", "bet", "percent"), PUBLISHED)
def test_house_edge_matches_the_published_percentage(
    params: SicboParams, bet: str, percent: str
) -> None:
    unit = Fraction(1, 10 ** len(percent.partition(".")[2]))
    exact = edges(params)[bet] * 100
    # Some published figures are truncated and others are rounded.
    assert exact - unit < Fraction(percent) <= exact + unit / 2


def test_house_edges_are_exact_fractions_of_the_216_rolls() -> None:
    edge_by_bet = edges(SicboParams())
    assert edge_by_bet["small"] == Fraction(6, 216)
    assert edge_by_bet["single 1"] == Fraction(17, 216)
    assert edge_by_bet["total 4"] == Fraction(33, 216)
    assert edge_by_bet["total 9"] == edge_by_bet["total 12"] == Fraction(16, 216)
    assert edge_by_bet["triple 6"] == Fraction(35, 216)
    assert all(Fraction(row.expected_rolls) == 1 for row in analyze(RULES))


def test_default_payouts_pass_the_house_edge_check_and_extreme_ones_are_rejected() -> None:
    assert validate_house_edge(RULES) is None
    assert validate_house_edge(make_rules(SicboParams(triple_pay=150))) == (
        "triple 1 at 150:1 has a house edge of 30.09 %, outside 0 to 25 %; "
        "set allow_unsound=1 to allow it"
    )
    assert validate_house_edge(make_rules(SicboParams(pair_pay=7))) == (
        "pair 1 2 at 7:1 has a house edge of -11.11 %, outside 0 to 25 %; "
        "set allow_unsound=1 to allow it"
    )
    assert validate_house_edge(make_rules(SicboParams(triple_pay=150, allow_unsound=1))) is None


def test_house_edge_of_combined_bets_is_the_stake_weighted_mean() -> None:
    analysis = analyze_wagers(RULES, ["small:10", "any:1"])
    assert not isinstance(analysis, str)
    combined_edge = (10 * Fraction(6, 216) + Fraction(30, 216)) / 11
    assert Fraction(analysis[0].house_edge) == combined_edge


def test_name_of_each_bet_parses_back_to_that_bet() -> None:
    for name, key in KEYS.items():
        assert RULES.parse_bet([*name.split(), "5"], (), {}) == [(key, 5)]
    assert RULES.parse_bet(["pair", "5", "2", "4"], (), {}) == [(KEYS["pair 2 5"], 4)]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("", "'' is not a bet"),
        ("pass 10", "'pass' is not a bet"),
        ("small", "'small' needs an amount: type `small CHIPS`"),
        (
            "small ten",
            "'ten' is not a valid amount (use a whole number, 1 or more): type `small CHIPS`",
        ),
        ("small 3 10", "'small 3 10' is not a bet: type `small CHIPS`"),
        ("total 3 10", "'total 3 10' is not a bet: type `total NUMBER CHIPS`"),
        ("pair 2 2 10", "'pair 2 2 10' is not a bet: type `pair NUMBER NUMBER CHIPS`"),
    ],
)
def test_invalid_bet_command_returns_an_error_message(line: str, message: str) -> None:
    assert RULES.parse_bet(line.split(), (), {}) == message


def test_help_lists_every_kind_of_bet_with_its_payouts() -> None:
    rows = dict(RULES.bet_help)
    assert rows["total NUMBER CHIPS"].startswith("60:1 on 4 17, 30:1 on 5 16, 18:1 on 6 15")
    assert rows["single NUMBER CHIPS"].startswith("1:1, 2:1, 3:1; ")
    assert len(rows) == len(SicboBet)


BOARD = RULES.opening_board()


def refusal_message(
    key: BetKey, amount: int, *, rules: GameRules = RULES, existing_stake: int = 0
) -> str | None:
    bets = {key: Bet(existing_stake, 1)} if existing_stake else {}
    refusal = rules.check_bet(BOARD, bets, key, amount)
    return None if refusal is None else as_clause(rules.describe(refusal))


def test_table_limits_apply_to_the_total_stake_of_a_bet() -> None:
    rules = make_rules(SicboParams(even_money=StakeLimits(5, 50)))
    small = KEYS["small"]
    assert refusal_message(small, 5, rules=rules) is None
    assert refusal_message(small, 4, rules=rules) == "4 chips on small: the minimum is 5"
    assert refusal_message(small, 51, rules=rules) == "51 chips on small: the maximum is 50"
    assert (
        refusal_message(small, 1, rules=rules, existing_stake=50)
        == "51 chips on small: the maximum is 50"
    )
    assert refusal_message(small, 0) == "0 chips on small: the minimum is 1"
    assert refusal_message(BetKey(11, 0), 5) == "sicbo has no bet 11/0"
    assert refusal_message(BetKey(SicboBet.TOTAL, 3), 5) == "sicbo has no bet 5/3"


def test_bet_can_be_taken_down_or_reduced_as_far_as_the_minimum() -> None:
    rules = make_rules(SicboParams(even_money=StakeLimits(5, 50)))
    small, bets = KEYS["small"], {KEYS["small"]: Bet(10, 1)}
    assert rules.check_reduce(BOARD, bets, small, 10) is None
    assert rules.check_reduce(BOARD, bets, small, 5) is None
    for amount, code in (
        (6, OneRollRefusal.UNDER_LIMIT),
        (11, OneRollRefusal.EXCEEDS_STAKE),
        (0, OneRollRefusal.NOT_POSITIVE),
    ):
        refusal = rules.check_reduce(BOARD, bets, small, amount)
        assert refusal is not None
        assert refusal.code == code
    for key, code in (
        (KEYS["big"], OneRollRefusal.NO_BET),
        (BetKey(99, 0), OneRollRefusal.NO_SUCH_BET),
    ):
        refusal = rules.check_reduce(BOARD, bets, key, 1)
        assert refusal is not None
        assert refusal.code == code
        assert as_clause(rules.describe(refusal))


def test_sic_bo_bets_cannot_be_turned_off_have_no_vig_or_dependents_and_are_removable() -> None:
    bets = {KEYS["small"]: Bet(10, 1)}
    refusal = RULES.check_working(BOARD, bets, KEYS["small"], 2)
    assert refusal is not None
    assert "the next roll decides it" in as_clause(RULES.describe(refusal))
    assert RULES.check_working(BOARD, {}, KEYS["small"], 2) is not None
    assert RULES.vig(KEYS["small"], 10) == 0
    assert RULES.dependents(bets, KEYS["small"]) == ()
    assert not RULES.is_contract(BOARD, KEYS["small"])


def test_options_given_by_name_round_trip_through_the_table_parameters() -> None:
    options = parse_options(SicboParams, "sicbo", {"pair_pay": 6, "triple": [1, 50]})
    assert options == SicboParams(pair_pay=6, triple=StakeLimits(1, 50))
    rules = rules_of_table(GameParams(rules=encode_choice(SICBO, options)))
    assert not isinstance(rules, str)
    assert (rules.name, rules.options) == (GAME_NAME, options)
    assert decode_as(encode(options), SicboParams) == options
    default_rules = rules_of_table(GameParams(rules=encode_choice(SICBO)))
    assert not isinstance(default_rules, str)
    assert default_rules.options == SicboParams()


def test_invalid_sic_bo_options_return_an_error_message() -> None:
    assert load_rules(b"\x00") == "options of sicbo: Expected `array`, got `int`"
    assert (
        load_rules(encode(SicboParams(number=StakeLimits(5, 4))))
        == "number limits of 5 to 4 chips are invalid: need 1 <= min <= max"
    )


def test_odd_and_even_bets_are_refused_when_the_option_disables_them() -> None:
    rules = make_rules(SicboParams(odd_even=0))
    assert refusal_message(KEYS["odd"], 5, rules=rules) == "sicbo has no bet 3/0"
    assert rules.parse_bet(["even", "5"], BOARD, {}) == "'even' is not a bet"
    assert refusal_message(KEYS["big"], 5, rules=rules) is None


def test_game_choice_with_default_values_has_exactly_one_valid_encoding() -> None:
    error_suffix = "must be encoded as empty bytes"
    explicit_game_error = load_games(GameParams(rules=encode(GameChoice(CRAPS))))
    assert isinstance(explicit_game_error, str)
    assert explicit_game_error.endswith(error_suffix)
    explicit_options_error = load_games(
        GameParams(rules=encode(GameChoice(SICBO, encode(SicboParams()))))
    )
    assert isinstance(explicit_options_error, str)
    assert explicit_options_error.endswith(error_suffix)
    assert encode_choice(SICBO, SicboParams()) == encode_choice(SICBO)
    assert encode_choice(CRAPS, CrapsParams()) == b""
    assert decode_choice(b"") == GameChoice(CRAPS)


def test_only_the_games_own_bets_on_an_empty_board_are_valid() -> None:
    key = next(iter(RULES.bet_keys))
    assert RULES.is_valid(BOARD, {key: Bet(10, 1)})
    assert not RULES.is_valid((1,), {})
    assert not RULES.is_valid(BOARD, {BetKey(99, 0): Bet(10, 1)})
    assert not RULES.is_valid(BOARD, {key: Bet(10, 1, vig=1)})
