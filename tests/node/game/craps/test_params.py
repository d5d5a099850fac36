"""Craps house options: encoding, parsing and validation."""

import pytest

from consensus.encoding import decode_as, encode
from node.game.craps.params import CrapsParams
from node.game.craps.payouts import LAY_ODDS, TRUE_ODDS
from node.game.craps.rules import CrapsRules, load_rules
from node.game.options import StakeLimits, parse_options
from node.game.registry import CRAPS, GAMES
from node.game.rules import GameRules, Odds


def test_default_craps_options_match_the_documented_rules() -> None:
    params = CrapsParams()
    assert params.validate() is None
    assert (params.bar, params.field_2, params.field_12) == (12, 2, 2)
    assert [params.odds_multiple(n) for n in (4, 5, 6, 8, 9, 10)] == [30, 40, 50, 50, 40, 30]
    assert [params.odds_multiple(n) for n in (2, 3, 11, 12)] == [10, 20, 20, 10]
    assert (params.small_tall_pay, params.all_pay) == (34, 175)


def test_craps_options_round_trip_through_their_encoding() -> None:
    params = CrapsParams(crapless=1, closed=(26,), line=StakeLimits(5, 500), buy_numbers=(4, 10))
    assert decode_as(encode(params), CrapsParams) == params
    rules = load_rules(encode(params))
    assert isinstance(rules, CrapsRules)
    assert rules.options == params


def test_load_rules_returns_one_shared_instance_per_set_of_options() -> None:
    default, crapless = encode(CrapsParams()), encode(CrapsParams(crapless=1))
    assert load_rules(default) is load_rules(b"") is load_rules(default)
    crapless_rules = load_rules(crapless)
    assert isinstance(crapless_rules, CrapsRules)
    assert crapless_rules is load_rules(crapless) is not load_rules(default)
    assert crapless_rules.params.crapless == 1


def test_craps_rules_implement_the_game_rules_interface() -> None:
    rules: GameRules = CrapsRules(CrapsParams())
    assert rules.name == "craps"
    assert len(rules.outcome_names) == len(rules.outcome_weights) == 21


@pytest.mark.parametrize(
    ("params", "message"),
    [
        (CrapsParams(bar=3), "bar is 3; don't pass can bar 2 or 12"),
        (
            CrapsParams(buy_numbers=(10, 4)),
            "buy_numbers is [10, 4]; list each number once, in ascending order",
        ),
        (
            CrapsParams(lay_numbers=(4, 4)),
            "lay_numbers is [4, 4]; list each number once, in ascending order",
        ),
        (
            CrapsParams(put_numbers=(2,)),
            "put_numbers has 2, which is not a point number in this game",
        ),
        (
            CrapsParams(crapless=1, buy_numbers=(7,)),
            "buy_numbers has 7, which is not a point number in this game",
        ),
        (
            CrapsParams(closed=(27, 26)),
            "closed is [27, 26]; list each kind once, in ascending order",
        ),
        (CrapsParams(closed=(99,)), "closed has 99, which is not a kind of bet"),
        (
            CrapsParams(line=StakeLimits(0, 5)),
            "line limits of 0 to 5 chips are invalid: need 1 <= min <= max",
        ),
        (
            CrapsParams(feature=StakeLimits(6, 5)),
            "feature limits of 6 to 5 chips are invalid: need 1 <= min <= max",
        ),
    ],
)
def test_invalid_craps_options_return_an_error_message(params: CrapsParams, message: str) -> None:
    assert params.validate() == message
    assert load_rules(encode(params)) == message


def test_malformed_option_bytes_return_an_error_message() -> None:
    assert str(load_rules(b"\x80")).startswith("options of craps: ")
    assert str(load_rules(encode([1]))).startswith("options of craps: ")
    assert str(load_rules(b"\xff")).startswith("options of craps: ")


def test_options_given_by_name_are_parsed_and_range_checked() -> None:
    assert parse_options(CrapsParams, "craps", {}) == CrapsParams()
    assert parse_options(CrapsParams, "craps", {"bar": 2, "line": [5, 50]}) == CrapsParams(
        bar=2, line=StakeLimits(5, 50)
    )
    assert str(parse_options(CrapsParams, "craps", {"barr": 2})).startswith(
        "'barr' is not an option of craps; the options"
    )
    assert str(parse_options(CrapsParams, "craps", {"bar": "2"})).startswith("options of craps: ")
    assert (
        parse_options(CrapsParams, "craps", {"bar": 13})
        == "options of craps: bar = 13: the maximum is 12"
    )
    assert parse_options(CrapsParams, "craps", {"odds": [1, 2]}) == (
        "options of craps: odds = 1,2: it takes 5 numbers, not 2"
    )
    assert parse_options(CrapsParams, "craps", {"put_numbers": [1, 6]}) == (
        "options of craps: put_numbers = 1,6: the minimum is 2"
    )


@pytest.mark.parametrize(
    ("name", "text", "value"),
    [
        ("odds", "3-4-5x", [30, 40, 50, 20, 10]),
        ("odds", "3,4,5,2,1", [30, 40, 50, 20, 10]),
        ("odds", "2x", [20] * 5),
        ("odds", "2", [20] * 5),
        ("odds", "2.5X", [25] * 5),
        ("odds", "5x", [50] * 5),
        ("odds", "10x", [100] * 5),
        ("odds", "20x", [200] * 5),
        ("odds", "100x", [1_000] * 5),
        ("odds", "2-2-2.5x", [20, 20, 25, 20, 10]),
        ("odds", "101x", "'101x' exceeds the maximum of 100x"),
        ("odds", "x", "'x' is not an odds multiple such as 2x, 2.5x, 3-4-5x or 100x"),
        ("odds", "3-4x", "'3-4x' is not an odds multiple such as 2x, 2.5x, 3-4-5x or 100x"),
        ("closed", "", []),
        ("closed", "fire,Hop", [21, 26]),
        ("closed", "don't pass,any7,horn", [2, 18, 20]),
        ("closed", "odds", [5, 7]),
        ("closed", "lay", [12]),
        ("closed", "26,30", [26, 30]),
        ("closed", "fire,hoop", "'hoop' is not a bet name; did you mean 'hop'?"),
    ],
)
def test_options_for_max_odds_and_disabled_bets_are_parsed_from_craps_notation(
    name: str, text: str, value: list[int] | str
) -> None:
    option_format = GAMES[CRAPS].formats[name]
    assert option_format.read(text) == value
    if not isinstance(value, str):
        assert option_format.read(option_format.show(value)) == value


def test_true_odds_match_the_ways_to_roll_the_number_against_a_seven() -> None:
    for number, odds in TRUE_ODDS.items():
        ways = 6 - abs(7 - number)
        assert odds.win * ways == odds.per * 6
        assert LAY_ODDS[number] == Odds(odds.per, odds.win)
