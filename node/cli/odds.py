"""`bitcraps odds`: compute the exact odds of each bet, or of a combination of bets."""

import dataclasses
import json
from fractions import Fraction
from pathlib import Path

import click

from node.cli.options import data_option, input_validation
from node.cli.table_options import (
    game_option,
    load_or_parse_params,
    rules_option,
    table_file_option,
)
from node.errors import OperatorError
from node.game.odds import OddsRow, analyze, analyze_wagers
from node.storage.config import DataDir
from node.views.wording import align_columns

FRACTION_CHARS_MAX = 15
"""Longest fraction shown in the text table; `--json` prints all fractions in full.

Bets that last a whole hand have fractions with hundreds of digits.
"""


@click.command()
@data_option
@game_option
@rules_option
@table_file_option
@click.option(
    "--with",
    "wagers",
    metavar="BET:CHIPS,...",
    help="Analyze a combination such as `pass:10,odds:30`; each bet is made as soon as it is "
    "allowed.",
)
@click.option(
    "--json", "as_json", is_flag=True, help="Print one JSON array, with fractions as strings."
)
def odds(  # noqa: PLR0917  # click passes every option by keyword
    data_dir: DataDir,
    game: str,
    rules: tuple[str, ...],
    table: Path | None,
    wagers: str | None,
    as_json: bool,
) -> None:
    """Show the exact odds and house edge of every bet.

    Each bet is followed through all possible rolls until it is decided; a push counts as decided.
    Bets that can be off are treated as working. The edge is the expected loss per chip bet,
    including the vig and rake on a bet of the size shown. "dev." is the standard deviation of the
    result per chip.

    Without --game, --rule or --table, uses the table in the data directory, if there is one.
    """
    with input_validation():
        params, game_rules = load_or_parse_params(data_dir, table, game, rules)
        if wagers is None:
            rows: tuple[OddsRow, ...] | str = analyze(game_rules, params.rake_bp)
        else:
            rows = analyze_wagers(game_rules, wagers.split(","), params.rake_bp)
        if isinstance(rows, str):
            raise OperatorError(rows)
    if as_json:
        click.echo(json.dumps([dataclasses.asdict(row) for row in rows]))
    else:
        click.echo(align_columns([_COLUMN_TITLES, *map(_cells, rows)]))


_COLUMN_TITLES = (
    "bet",
    "chips",
    "pays",
    "edge",
    "",
    "win",
    "",
    "lose",
    "",
    "push",
    "",
    "rolls",
    "",
    "dev.",
    "rule",
)


def _cells(row: OddsRow) -> tuple[str, ...]:
    percentages = [_percent(value) for value in (row.house_edge, row.win, row.lose)]
    exact = [_exact(value) for value in (row.house_edge, row.win, row.lose)]
    paired = [cell for pair in zip(percentages, exact, strict=True) for cell in pair]
    rolls = f"{float(Fraction(row.expected_rolls)):.3f}"
    push = ("", "") if row.push == "0" else (_percent(row.push), _exact(row.push))
    deviation = f"{float(row.standard_deviation):.4f}"
    exact_rolls = _exact(row.expected_rolls)
    return (
        row.bet,
        f"{row.chips:,}",
        row.pays,
        *paired,
        *push,
        rolls,
        exact_rolls,
        deviation,
        row.rule,
    )


def _percent(value: str) -> str:
    return f"{float(Fraction(value)) * 100:.4f} %"


def _exact(value: str) -> str:
    """Return the fraction unchanged, or an ellipsis if it is too long for the table."""
    return value if len(value) <= FRACTION_CHARS_MAX else "…"
