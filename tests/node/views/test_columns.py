"""A name is laid out like an ASCII name that takes as many columns in a terminal."""

from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from node.analysis.timeline import TimelineEvent, format_event
from node.results.result_store import ResultStore, Source
from node.results.standings_text import standings_text
from node.terminal.table_text import render_table, wrap_lines
from node.views.columns import BREAKABLE_CHARS_MAX, align_columns, isolate_names, wrap
from tests.node.results.summaries import key_of, report_of, result_of
from tests.node.view_fixtures import TABLE

COLUMNS = {
    "山田たろう": 10,
    "ﾔﾏﾀ": 3,
    "Zoe\u0308": 3,
    "\U0001f469\u200d\U0001f680": 2,  # an astronaut, joined from two emoji
}


def table(name: str) -> str:
    first, *others = TABLE.players
    view = replace(TABLE, table=name, players=(replace(first, name=name), *others))
    return "".join(render_table(view, width=width) for width in (32, 60, 78))


def message(name: str) -> str:
    return wrap_lines(f"{name} wins. " * 9, 40)


def log(name: str) -> str:
    event = TimelineEvent(ms=0, node=name, kind="vote", direction=">")
    return "\n".join(format_event(replace(event, peer=peer), [name, "Anna"]) for peer in (0, 1))


def rows(name: str) -> str:
    return align_columns([(name, "1"), ("Anna", "2")])


@pytest.mark.parametrize("name", COLUMNS)
@pytest.mark.parametrize("render", [table, message, log, rows])
def test_name_does_not_shift_columns(render: Callable[[str], str], name: str) -> None:
    plain = "x" * COLUMNS[name]
    assert render(name).replace(name, plain) == render(plain)


def test_name_does_not_shift_the_standings(tmp_path: Path) -> None:
    store = ResultStore(tmp_path, key_of("Ann"))
    store.add(result_of("first", {"Ann": -10, "山田たろう": 10}), Source.OWN)
    lines = standings_text(report_of(store)).replace("山田たろう", "x" * 10).splitlines()
    winner, loser = (line for line in lines if line.endswith(("+10", "-10")))
    assert len(winner) == len(loser)


def test_wide_word_is_broken_unless_that_would_take_long() -> None:
    assert wrap("山" * 5, 5) == ["山山", "山山", "山"]
    word = "山" * BREAKABLE_CHARS_MAX
    assert wrap(f"a {word} b", 40) == ["a", word, "b"]


@pytest.mark.parametrize("marked", ["NN|  1,000", "NN N'N|, NN| and Ann", "NN|  NN|", "Ann 5"])
@pytest.mark.parametrize("letter", ["\u05d3", "\u0646"], ids=["Hebrew", "Arabic"])
def test_right_to_left_name_ends_with_one_mark(marked: str, letter: str) -> None:
    marked = marked.replace("N", letter).replace("|", "\u200e")
    assert isolate_names(marked.replace("\u200e", "")) == isolate_names(marked) == marked
