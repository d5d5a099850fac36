"""`bitcraps rules`: list the table rules that `--rule NAME=VALUE` can change."""

from collections.abc import Mapping
from typing import NamedTuple

import click

from consensus.encoding import Record
from node.game.options import OptionFormat, rule_help
from node.game.params import GameParams
from node.game.registry import NUMBERS, OPTION_FORMATS, OPTIONS
from node.settings.table_rules import format_rule_value


class RuleRow(NamedTuple):
    """One line of a list of rules. `default` has the form that `--rule` accepts."""

    name: str
    default: str
    unit: str
    meaning: str


_HEADER = RuleRow("rule", "default", "unit", "meaning")


@click.command()
@click.option("--game", type=click.Choice(tuple(NUMBERS)), help="Leave out the other games' rules.")
def rules(game: str | None) -> None:
    """List the table rules with their defaults and meanings.

    Change a rule with `--rule NAME=VALUE` on `host`, `odds` or `simulate`. The rules of a table
    are fixed when it opens.
    """
    sections = {"Rules of every table": rule_rows(GameParams, {})}
    for name in [game] if game else NUMBERS:
        number = NUMBERS[name]
        sections[f"House rules of {name}"] = rule_rows(OPTIONS[number], OPTION_FORMATS[number])
    for title, rows in sections.items():
        click.echo(f"{title}:\n{_format_rows([_HEADER, *rows])}\n")
    click.echo("Change a rule with `bitcraps host --rule NAME=VALUE`. 100 basis points are 1%.")
    click.echo("R5, R10 and so on refer to the numbered rules in docs/craps.md.")


def rule_rows(kind: type[Record], formats: Mapping[str, OptionFormat]) -> list[RuleRow]:
    """Return one row for each rule that a record of table parameters defines.

    Args:
        kind: `GameParams`, or the record of a game's house rules.
        formats: The text formats of the rules that are not plain numbers, by rule name.
    """
    defaults = kind()
    rows = []
    for name, (_, unit, meaning, choices) in rule_help(kind).items():
        default = format_rule_value(name, getattr(defaults, name), formats)
        values = (f"{value}: {label.lower()}." for value, label in choices.items())
        rows.append(RuleRow(name, default, unit, " ".join((meaning, *values))))
    return rows


def _format_rows(rows: list[RuleRow]) -> str:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ("  ".join(map(str.ljust, row, widths)) for row in rows)
    return "\n".join(f"  {line.rstrip()}" for line in lines)
