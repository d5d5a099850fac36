"""`bitcraps odds`: compute the exact odds of each bet, or of a combination of bets."""

import json
from fractions import Fraction

import click
import msgspec

from node.cli.progress import showing_activity
from node.cli.table_options import params_options
from node.game.odds import OddsRow, analyze, analyze_wagers
from node.game.params import GameParams
from node.game.rules import GameRules
from node.views.columns import align_columns

FRACTION_CHARS_MAX = 15
"""Longest fraction shown in the text table; `--json` prints all fractions in full.

Bets that last a whole hand have fractions with hundreds of digits.
"""


@click.command()
@params_options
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
def odds(params: GameParams, rules: GameRules, wagers: str | None, as_json: bool) -> None:
    """Show the exact odds and house edge of every bet.

    Each bet is followed through all possible rolls until it is decided; a push counts as decided.
    Bets that can be off are treated as working. The edge is the expected loss per chip bet,
    including the vig and rake on a bet of the size shown. "dev." is the standard deviation of the
    result per chip.

    Without --game, --rule or --table, uses the table in the data directory, if there is one.
    """
    with showing_activity("computing the odds"):
        if wagers is None:
            rows: tuple[OddsRow, ...] | str = analyze(rules, params.rake_bp)
        else:
            rows = analyze_wagers(rules, wagers.split(","), params.rake_bp)
    if isinstance(rows, str):
        raise click.UsageError(rows)
    if as_json:
        click.echo(json.dumps([msgspec.to_builtins(row) for row in rows]))
    else:
        table_rows = [_cells(row) for row in rows]
        titles = [title for title, _ in table_rows[0]]
        click.echo(align_columns([titles, *([text for _, text in row] for row in table_rows)]))


def _cells(row: OddsRow) -> list[tuple[str, str]]:
    """Return (title, text) for each column of one row of the odds table.

    Some values take two columns: a rounded number, and then the exact fraction, which has no title.
    """
    cells = [("bet", row.bet), ("chips", f"{row.chips:,}"), ("pays", row.pays)]
    shares = {"edge": row.house_edge, "win": row.win, "lose": row.lose, "push": row.push}
    for title, share in shares.items():
        if (title, share) == ("push", "0"):
            cells += [(title, ""), ("", "")]
        else:
            cells += [(title, f"{float(Fraction(share)) * 100:.4f} %"), ("", _exact(share))]
    rolls = row.expected_rolls
    cells += [("rolls", f"{float(Fraction(rolls)):.3f}"), ("", _exact(rolls))]
    return [*cells, ("dev.", f"{float(row.standard_deviation):.4f}"), ("rule", row.rule)]


def _exact(value: str) -> str:
    """Return the fraction unchanged, or an ellipsis if it is too long for the table."""
    return value if len(value) <= FRACTION_CHARS_MAX else "…"
