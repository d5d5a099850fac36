"""Generates the tables in `docs/craps.md` from the code and checks that they are current."""

import re
from collections.abc import Callable, Iterator
from fractions import Fraction
from itertools import groupby
from pathlib import Path

import pytest

from node.cli.rules import rule_rows
from node.game.craps.option_format import OPTION_FORMATS
from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.odds import OddsRow, analyze
from node.settings.table_rules import parse_params

RULES_DOC = Path(__file__).parents[4] / "docs" / "craps.md"


def options_table() -> Iterator[str]:
    """Yield the Markdown table of the house rules, with the rows that `bitcraps rules` prints."""
    yield "| rule | default | unit | meaning |"
    yield "|---|---|---|---|"
    for row in rule_rows(parse_params("craps", ())[1].options, OPTION_FORMATS):
        yield f"| `{row.name}` | {row.default} | {row.unit} | {row.meaning} |"


def bets_table() -> Iterator[str]:
    """Yield the Markdown table of all default bets. Bets that differ only in name share a row.

    A row does not repeat the rule of the row above.
    """
    yield "| Bet | Pays | House edge | Chance to win | Average rolls | How it works |"
    yield "|---|---|---|---|---|---|"
    rows = analyze(CrapsRules(CrapsParams()))
    previous_rule = ""
    for (pays, edge, win, rolls, rule), group in groupby(
        sorted(rows, key=_sort_key(rows)), _group_key
    ):
        names = _join_names([row.bet for row in group])
        percent = f"{float(Fraction(edge)) * 100:.2f}%"
        chance = f"{float(Fraction(win)) * 100:.2f}%"
        duration = f"{float(Fraction(rolls)):.2f}"
        how = "the same" if rule == previous_rule else rule
        previous_rule = rule
        yield f"| {names} | {pays} | {percent} | {chance} | {duration} | {how} |"


def _group_key(row: OddsRow) -> tuple[str, ...]:
    return row.pays, row.house_edge, row.win, row.expected_rolls, row.rule


def _sort_key(rows: tuple[OddsRow, ...]) -> Callable[[OddsRow], tuple[int, int]]:
    """Return a sort key that groups equal rows of one kind and otherwise keeps their order."""
    first_index: dict[tuple[str, ...], int] = {}
    for index, row in enumerate(rows):
        first_index.setdefault((row.bet.split()[0], *_group_key(row)), index)
    index_of = {row.bet: index for index, row in enumerate(rows)}
    return lambda row: (first_index[row.bet.split()[0], *_group_key(row)], index_of[row.bet])


def _join_names(bets: list[str]) -> str:
    """Join the names of bets that share a row, as in `place 6, 8`."""
    kinds = {bet.split()[0] for bet in bets}
    if len(bets) == 1 or len(kinds) > 1:
        return ", ".join(bets)
    kind = bets[0].split()[0]
    return f"{kind} " + ", ".join(bet.removeprefix(f"{kind} ") for bet in bets)


TABLES = {"options": options_table, "bets": bets_table}


@pytest.mark.slow
@pytest.mark.parametrize("name", TABLES)
def test_tables_in_the_craps_rules_document_match_the_code(name: str, rewrite: bool) -> None:
    document = RULES_DOC.read_text(encoding="utf-8")
    begin, end = f"<!-- begin {name} -->\n", f"<!-- end {name} -->"
    before, rest = document.split(begin)
    table, after = rest.split(end)
    generated = "\n".join(TABLES[name]()) + "\n"
    if rewrite:
        RULES_DOC.write_text(before + begin + generated + end + after, encoding="utf-8")
        return
    assert table == generated


def test_craps_rules_document_lists_every_numbered_rule_once_and_in_order() -> None:
    document = RULES_DOC.read_text(encoding="utf-8")
    assert [int(n) for n in re.findall(r"^- \*\*R(\d+)\*\*", document, re.MULTILINE)] == [
        *range(1, 34)
    ]


def test_every_rule_number_cited_in_the_code_exists_in_the_craps_rules_document() -> None:
    root = RULES_DOC.parent.parent
    cited = {
        int(number)
        for path in root.glob("node/**/*.py")
        for number in re.findall(r"\bR(\d+)\b", path.read_text(encoding="utf-8"))
    }
    assert cited <= set(range(34))
    assert len(cited) > 20
