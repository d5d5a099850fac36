"""Tests for `bitcraps rules`, which lists the table rules that `--rule` can change."""

import re

import pytest

from consensus.encoding import Record
from node.cli.main import run_command
from node.game.options import rule_help
from node.game.params import GameParams
from node.game.registry import BUILT_IN, GAMES, game_named
from node.settings.table_rules import parse_params


def output_of(capsys: pytest.CaptureFixture[str], *argv: str) -> str:
    assert run_command(argv) == 0
    return capsys.readouterr().out


@pytest.mark.parametrize("game", BUILT_IN)
def test_every_house_rule_has_a_unit_and_a_meaning(game: str) -> None:
    kind = game_named(game).options
    assert tuple(rule_help(kind)) == kind.__struct_fields__
    assert all(
        rule.label and rule.unit and str(rule.meaning).endswith(".")
        for rule in rule_help(kind).values()
    )


def test_every_table_parameter_that_the_rule_option_can_set_has_help_text() -> None:
    without_help = set(GameParams.__struct_fields__) - set(rule_help(GameParams))
    assert without_help == {
        "version", "buy_in", "bank", "rules", "barred",
        "reserve_bp", "operations_per_block", "bets_per_seat",
    }  # fmt: skip


def test_rules_prints_one_line_per_rule_with_default_unit_and_meaning(
    capsys: pytest.CaptureFixture[str],
) -> None:
    output = output_of(capsys, "rules")
    assert re.search(r"^  betting_min_ms +15000 +ms +Time to bet", output, re.MULTILINE)
    assert re.search(r"^  odds +3-4-5x +times flat +Maximum odds", output, re.MULTILINE)
    names = re.findall(r"^  (?!rule )(\w+)", output, re.MULTILINE)
    kinds: list[type[Record]] = [GameParams, *(game.options for game in GAMES.values())]
    assert names == [name for kind in kinds for name in rule_help(kind)]


def test_game_option_leaves_out_the_rules_of_other_games(
    capsys: pytest.CaptureFixture[str],
) -> None:
    output = output_of(capsys, "rules", "--game", "sicbo")
    assert "triple_pay" in output
    assert "betting_max_ms" in output
    assert "crapless" not in output


@pytest.mark.parametrize("game", BUILT_IN)
def test_listed_defaults_passed_as_rule_options_give_the_default_table(
    capsys: pytest.CaptureFixture[str], game: str
) -> None:
    output = output_of(capsys, "rules", "--game", game)
    listed = re.findall(r"^  (?!rule )(\w+) +(\d\S*)", output, re.MULTILINE)
    assert "5-500" in dict(listed).values()
    params, _ = parse_params(game, [f"{name}={default}" for name, default in listed])
    assert params == parse_params(game, [])[0]


@pytest.mark.parametrize("command", ["host", "odds", "simulate"])
def test_command_help_points_to_rules_command_instead_of_listing_rules(
    capsys: pytest.CaptureFixture[str], command: str
) -> None:
    output = " ".join(output_of(capsys, command, "--help").split())
    assert "`bitcraps rules` lists the rules" in output
    assert "betting_max_ms" not in output
