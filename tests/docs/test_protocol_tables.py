"""Check the specification's tables of games and characters (PROTOCOL 17, 18) against the code."""

import json
import re
import sys
from pathlib import Path

import msgspec
import pytest

from consensus.encoding import Record
from node.game.craps import board
from node.game.craps.bets import (
    ALL_KEYS,
    CRAPLESS_POINTS,
    KIND_NAMES,
    KINDS,
    CrapsBet,
)
from node.game.craps.dice import PAIRS
from node.game.craps.params import CrapsParams
from node.game.sicbo.params import SicboParams
from node.game.sicbo.rules import make_rules
from node.replica import names

SPECIFICATION = Path(__file__).parents[2] / "docs/protocol"


def section(file: str, heading: str) -> str:
    text = (SPECIFICATION / file).read_text("utf-8")
    return text.partition(f"# {heading}\n")[2].partition("\n#")[0]


def table(file: str, heading: str) -> list[list[str]]:
    """Return the cells of the first table under a heading, without its header."""
    rows = section(file, heading).partition("---|\n")[2].partition("\n\n")[0].splitlines()
    return [[cell.strip(" `") for cell in row.strip("|").split("|")] for row in rows]


@pytest.mark.parametrize(("game", "options"), [("Craps", CrapsParams()), ("Sic bo", SicboParams())])
def test_options_are_listed_in_wire_order_with_their_defaults(game: str, options: Record) -> None:
    rows = table("games.md", f"{game} options")
    assert tuple(row[0] for row in rows) == options.__struct_fields__
    assert [json.loads(row[1]) for row in rows] == json.loads(msgspec.json.encode(options))


def test_craps_bets_are_listed_with_their_kinds_numbers_and_limits() -> None:
    groups = {"not 7": CRAPLESS_POINTS, "any two dice": [10 * low + high for low, high in PAIRS]}
    rows = table("games.md", "Craps bets")
    assert {int(row[0]): row[1] for row in rows} == KIND_NAMES
    for kind, _, numbers, limits in rows:
        listed = {int(n) for part in numbers.split(", ") for n in groups.get(part, [part])}
        assert listed == {key.number for key in ALL_KEYS if key.kind == int(kind)}, kind
        limit_class = KINDS[CrapsBet(int(kind))].limit_class
        assert limits == ("odds" if limit_class is None else limit_class.name.lower()), kind


def test_craps_board_is_listed_with_the_maximum_of_each_position() -> None:
    maxima: list[int] = []
    for positions, _, cell in table("games.md", "The craps board"):
        first, _, last = positions.partition(" to ")
        assert int(first) == len(maxima)
        values = [int(value) for value in cell.split(", ")]
        maxima += values * ((int(last or first) + 1 - int(first)) // len(values))
    assert tuple(maxima) == board.HIGHEST


def test_sic_bo_bets_are_listed_with_their_kinds() -> None:
    listed = {int(row[0]): row[1] for row in table("games.md", "Sic bo bets")}
    assert listed == make_rules(SicboParams()).kind_names


@pytest.mark.slow
def test_character_ranges_are_those_that_names_are_checked_against() -> None:
    everything = "".join(map(chr, range(sys.maxunicode + 1)))
    for heading, pattern in (
        ("Invisible characters", names._INVISIBLE.pattern),
        ("Emoji", names._EMOJI),
        ("Variation selectors", names._SELECTOR),
        ("Joining characters", names._JOINING),
        ("Marks", names._NEWER_MARK.pattern),
    ):
        lines = re.findall(r"^    (.*)", section("characters.md", heading), re.MULTILINE)
        ranges = re.findall(r"(\w+)(?:-(\w+))?", " ".join(lines))
        listed = "".join(everything[int(a, 16) : int(b or a, 16) + 1] for a, b in ranges)
        # A failed comparison of such long strings would take minutes to explain.
        is_equal = listed == "".join(re.findall(pattern, everything))
        assert is_equal, heading


def test_look_alikes_are_those_that_names_are_compared_with() -> None:
    rows = table("characters.md", "Look-alikes")
    listed = {int(code, 16): plain for plain, codes in rows for code in codes.split()}
    assert listed == names._TO_ASCII
    assert {
        int(letter, 16): "".join(chr(int(code, 16)) for code in parts.split())
        for letter, parts in table("characters.md", "Joined letters")
    } == names._TO_PARTS
