"""Tests for the app's New table form and the table settings that it gives."""

from typing import Any

import pytest

from node.errors import OperatorError
from node.game.params import GameParams, decode_params
from node.game.registry import rules_of_table
from node.game.rules import GameRules
from node.game.session import GameSession
from node.settings.new_table import (
    Pace,
    TableRequest,
    request_for,
    table_form,
    table_settings,
    table_summary,
)
from node.settings.table_rules import changed_settings, describe_params, parse_params, rule_settings
from node.texts import Text
from tests.english import english

SKIP_EDGES = {"allow_unsound": "1"}


def table_of(request: TableRequest) -> tuple[GameParams, GameRules]:
    params = decode_params(table_settings(request)[1])
    rules = rules_of_table(params)
    assert not isinstance(rules, str), rules
    return params, rules


@pytest.mark.parametrize(
    ("preset", "game"),
    [
        ("casino", "Craps · 3-4-5x odds"),
        ("friendly", "Craps · 10x odds"),
        ("crapless", "Crapless · 3-4-5x odds"),
        ("sicbo", "Sic bo"),
    ],
)
def test_every_preset_gives_a_table_with_the_default_limits(preset: str, game: str) -> None:
    table = table_of(TableRequest("Anna", preset=preset))
    assert " · ".join(english(table_summary(*table))) == f"{game} · Bets 5-500 · Buy-in 1,000"


@pytest.mark.parametrize(
    "form",
    [
        *(TableRequest("", preset=preset.id) for preset in table_form().presets),
        TableRequest("", preset="friendly", buy_in=300, min_bet=2, max_bet=50, pace="relaxed"),
        TableRequest("", preset="casino", rules={"minutes": "45", "closed": ""}),
        TableRequest("", rules={"hands": "3", "field_12": "3"}),
        TableRequest("", rules=SKIP_EDGES | {"bar": "2", "field": "1-20", "rebuys_max": "1"}),
    ],
)
def test_form_can_be_recovered_from_its_table(form: TableRequest) -> None:
    assert request_for(table_of(form)[0]) == form


def test_match_neither_lists_nor_keeps_the_options_that_it_ignores() -> None:
    older = table_of(TableRequest("", rules={"odds": "1x", "closed": "advanced"}))
    assert rule_settings(*older) == rule_settings(*table_of(TableRequest("")))
    assert request_for(older[0]) == TableRequest("")


def test_limits_and_pace_become_rules_and_other_rules_override_them() -> None:
    rules = SKIP_EDGES | {"field": "1-20", "vig_on_win": "1"}
    request = TableRequest("Anna", "", "casino", min_bet=10, max_bet=300, pace="fast", rules=rules)
    assert table_settings(request)[0] == "Anna's table"
    assert set(map(str, rule_settings(*table_of(request)))) >= {
        "Line bet limits: 10-300",
        "Field limits: 1-20",
        "Center bet limits: 1-300",
        "Bonus bet limits: 1-100",
        "Time to bet: 5 s",
        "Length: open-ended",
        "Buy and lay vig: On wins only",
        "Field 2 pays: 2 to 1",
    }


@pytest.mark.parametrize("preset", ["casino", "sicbo"])
def test_defaults_shown_in_the_form_change_nothing(preset: str) -> None:
    form = table_form()
    shown = {rule.name: rule.default for rule in form.rules[preset] if rule.default}
    assert table_settings(TableRequest("Anna", preset=preset, rules=shown | SKIP_EDGES)) == (
        table_settings(TableRequest("Anna", preset=preset, rules=SKIP_EDGES))
    )
    assert not any("(R" in str(rule.meaning) for rule in form.rules[preset])


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"name": "x" * 25}, "table name"),
        ({"buy_in": 0}, "the buy-in is 0"),
        ({"buy_in": 4}, "the min bet is 5; .* buy-in of 4"),
        ({"max_bet": 4}, "the max bet is 4"),
        ({"preset": "poker"}, "'poker' is not one of match, casino"),
        ({"rules": {"minutes": "5"}}, "^Hands is 5, but a match cannot also last 5 minutes"),
        ({"pace": "slow"}, "'slow' is not one of relaxed"),
        ({"rules": {"odds": "lots"}}, "^Max odds must be a multiple .* not “lots”"),
        ({"rules": {"hands": "x"}}, "^Hands must be a whole number from 0 to 10, not “x”"),
        ({"buy_in": 99}, "^the last hand's stake of 100 is above the buy-in of 99"),
        ({"rules": {"field_2": "5000"}}, "^Field 2 pays must be a whole number from 0 to 1,000"),
        ({"rules": {"field_2": "9"}}, 'set "Unusual house edges" to Yes'),
    ],
)
def test_invalid_value_is_refused_with_its_label(values: dict[str, Any], message: str) -> None:
    with pytest.raises(OperatorError, match=message):
        table_settings(TableRequest("Anna", **values))


def test_rules_of_a_match_can_be_translated() -> None:
    texts = [
        text
        for rule in table_form().rules["match"]
        for text in (rule.label, rule.meaning, *rule.choices.values())
    ]
    next_game = TableRequest("Anna", preset="casino", buy_in=500, min_bet=2, pace="fast")
    texts += changed_settings(table_of(TableRequest("Anna"))[0], table_of(next_game)[0])
    assert [text for text in texts if not isinstance(text, Text)] == []


def test_lobbies_name_the_rule_that_allows_several_sets_of_dice() -> None:
    table = parse_params("craps", ["max_sessions=100"])
    assert " · ".join(english(table_summary(*table))).endswith(
        "Up to 100 sets of dice: players can roll on their own"
    )
    assert describe_params(*table).endswith("max_sessions=100")


@pytest.mark.parametrize("preset", ["casino", "sicbo"])
def test_few_rules_are_outside_the_advanced_section(preset: str) -> None:
    rules = table_form().rules[preset]
    assert [rule.name for rule in rules if not rule.is_advanced] == ["minutes", "join_rule"]


@pytest.mark.parametrize("pace", table_form().paces, ids=lambda pace: pace.id)
def test_pace_and_settings_state_the_timers_of_a_quick_roll(pace: Pace) -> None:
    params, rules = table_of(TableRequest("Anna", pace=pace.id))
    session = GameSession(rules, game=0, serial=0, creator=0, board=(), is_quick=True)
    assert pace.quick_ms == session.time_to_bet_ms(params)
    settings = dict(str(setting).split(": ") for setting in rule_settings(params, rules))
    for label, usual_ms, quick_ms in (
        ("Time to bet", params.betting_min_ms, session.time_to_bet_ms(params)),
        ("Automatic roll after", params.betting_max_ms, session.window_ms(params)),
    ):
        seconds = {1_000 * int(word) for word in settings[label].split() if word.isdigit()}
        assert seconds == {usual_ms, quick_ms}


def test_default_table_is_a_match() -> None:
    summary = " · ".join(english(table_summary(*table_of(TableRequest("Anna")))))
    assert summary == "Craps · Stakes 10-100 · 5-hand match"


def test_match_of_one_hand_names_one_stake() -> None:
    table = table_of(TableRequest("Anna", rules={"hands": "1"}))
    assert "Stakes 10" in english(table_summary(*table))


def test_casino_offers_the_unusual_bets_only_on_request() -> None:
    def offered(**rules: str) -> set[str]:
        table = table_of(TableRequest("Anna", preset="casino", rules=rules))
        return {entry.name.split()[0] for entry in table[1].bet_catalog()}

    assert {"come", "hard", "fire"} <= offered()
    assert {"hop", "yes", "muggsy"} <= offered(closed="") - offered()
