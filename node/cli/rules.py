"""`bitcraps rules`: list the table rules that `--rule NAME=VALUE` can change."""

from collections.abc import Mapping
from typing import NamedTuple

import click

from consensus.encoding import Record
from node.cli.game_choice import GameName, warn_of_packages
from node.game.options import OptionFormat, rule_help
from node.game.params import GameParams
from node.game.registry import all_games, game_named
from node.settings.table_rules import format_rule_value, parse_params
from node.views.columns import align_columns


class RuleRow(NamedTuple):
    """One line of a list of rules. `default` has the form that `--rule` accepts."""

    name: str
    default: str
    unit: str
    meaning: str


_HEADER = RuleRow("rule", "default", "unit", "meaning")


@click.command()
@click.option(
    "--game", type=GameName(), callback=warn_of_packages, help="Leave out the other games' rules."
)
def rules(game: str | None) -> None:
    """List the table rules with their defaults and meanings.

    Change a rule with `--rule NAME=VALUE` on `host`, `odds` or `simulate`. The rules of a table
    are fixed when it opens.
    """
    sections = {"Rules of every table": rule_rows(GameParams(), {})}
    for name in [game] if game else [each.name for each in all_games()]:
        options = parse_params(name, ())[1].options
        sections[f"House rules of {name}"] = rule_rows(options, game_named(name).formats)
    for title, rows in sections.items():
        click.echo(f"{title}:\n{align_columns([_HEADER, *rows], indent='  ')}\n")
    click.echo("Change a rule with `bitcraps host --rule NAME=VALUE`. 100 basis points are 1%.")
    click.echo("R5, R10 and so on refer to the numbered rules in docs/craps.md.")


def rule_rows(defaults: Record, formats: Mapping[str, OptionFormat]) -> list[RuleRow]:
    """Return one row for each rule that a record of table parameters defines.

    Args:
        defaults: The default `GameParams`, or a game's default house rules.
        formats: The text formats of the rules that are not plain numbers, by rule name.
    """
    rows = []
    for name, rule in rule_help(type(defaults)).items():
        default = format_rule_value(name, getattr(defaults, name), formats)
        meaning = str(rule.meaning)
        if rule.reference:
            meaning = f"{meaning.removesuffix('.')} ({rule.reference})."
        values = (f"{value}: {str(label).lower()}." for value, label in rule.choices.items())
        rows.append(RuleRow(name, default, rule.unit, " ".join((meaning, *values))))
    return rows
