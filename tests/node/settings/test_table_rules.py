"""Changing the rules of a table for the next game."""

import pytest
from msgspec.structs import asdict, replace

from node.errors import OperatorError
from node.game.craps.params import CrapsParams
from node.game.options import rule_help
from node.game.params import GameParams
from node.game.registry import GAMES, rules_of_table
from node.settings.table_rules import (
    change_params,
    changed_settings,
    describe_params,
    parse_params,
    rule_settings,
)


@pytest.mark.parametrize(
    ("changes", "settings"),
    [
        ([], []),
        (["bar=2", "bank=5000000"], ["Bank: 5,000,000", "Don't Pass bars: Aces"]),
        (["crapless=0"], ["Crapless: No"]),
        (["game=sicbo"], ["Game: sicbo"]),
    ],
)
def test_proposal_lists_only_the_changes_in_the_words_of_the_new_table_form(
    changes: list[str], settings: list[str]
) -> None:
    old = parse_params("craps", ["rake_bp=5", "crapless=1"])[0]
    assert list(map(str, changed_settings(old, change_params(old, changes)))) == settings


def test_changed_rules_keep_the_others_and_another_game_drops_the_house_rules() -> None:
    def described(params: GameParams) -> str:
        rules = rules_of_table(params)
        assert not isinstance(rules, str)
        return describe_params(params, rules)

    first = parse_params("craps", ["rake_bp=5", "crapless=1"])[0]
    second = change_params(first, ["buy_in=500"])
    assert described(second) == "craps, bank 500,000,000, buy-in 500, rake_bp=5, crapless=1"
    third = change_params(second, ["game=sicbo", "rake_bp=7"])
    assert described(third) == "sicbo, bank 500,000,000, buy-in 500, rake_bp=7"
    with pytest.raises(OperatorError, match="unknown game 'poker'"):
        change_params(GameParams(), ["game=poker"])


@pytest.mark.parametrize(
    ("changes", "limits"),
    [
        (["buy_in=500"], (5, 500)),
        (["buy_in=1"], (1, 500)),
        (["buy_in=1", "buy_in=50000"], (5, 500)),
        (["buy_in=500", "field=1-2000", "buy_in=600"], (1, 2_000)),
    ],
)
def test_default_minimum_bet_is_at_most_the_buy_in(
    changes: list[str], limits: tuple[int, int]
) -> None:
    params, _ = parse_params("craps", ())
    for change in changes:
        params = change_params(params, [change])
    rules = rules_of_table(params)
    assert not isinstance(rules, str)
    assert isinstance(rules.options, CrapsParams)
    assert (rules.options.field.minimum, rules.options.field.maximum) == limits


@pytest.mark.parametrize(
    "name",
    [n for n, v in asdict(GameParams()).items() if isinstance(v, int) and n != "version"],
)
def test_no_parameter_changes_unseen(name: str) -> None:
    old, rules = parse_params("craps", ["absent_ms=1000000", "join_rule=1"])
    new = replace(old, **{name: getattr(old, name) ^ 1})
    lines = 3 if old.hands != new.hands else 1  # A match also shortens two timers.
    assert len(changed_settings(old, new)) == len(changed_settings(new, old)) == lines
    assert describe_params(new, rules) != describe_params(old, rules)
    assert name == "bank" or rule_settings(new, rules) != rule_settings(old, rules)


def test_every_house_rule_has_a_label_of_its_own() -> None:
    for options in (game.options for game in GAMES.values()):
        labels = {str(rule.label) for rule in rule_help(options).values()}
        labels -= {str(rule.label) for rule in rule_help(GameParams).values()}
        assert len(labels) == len(options.__struct_fields__)
