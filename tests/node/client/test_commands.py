"""What people type at a craps table, and what it means at that moment."""

import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given, settings, strategies as st

from node.client.commands import Command, Play, Say, parse_line
from node.client.strategies import LINES_TO_THROW
from node.client.terminal import TABLE_WORDS, help_text
from node.game.craps.bets import ALL_KEYS, FLAT_OF, CrapsBet
from node.game.craps.board import OPENING
from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.operations import Operation, PlaceBet, Working, bets_of
from node.game.options import StakeLimits
from node.game.registry import CRAPS
from node.game.rules import Bet, BetKey, Board
from node.views.table import BetView, PaidView, RollView, TableView
from tests.node.view_fixtures import ANNA, BEN, RULES, TABLE

PAGE = Path(__file__).parents[3] / "docs" / "craps.md"
CODE = re.compile(r"`([^`]+)`")

SAYINGS = """
press 6                    | 5: pass 10, place 6 12       | place 6 12
PRESS THE 6                | 5: place 6 12                | place 6 12
press it                   | 5: place 6 12                | place 6 12
press 6 and 8              | 5: place 6 12, place 8 18    | place 6 12, place 8 18
press the 6 by 6           | 5: place 6 12                | place 6 6
press the hard 8           | 5: hard 8 5, place 8 12      | hard 8 5
press the 4                | 5: buy 4 20                  | buy 4 20
double the 6               | 5: place 6 12                | place 6 12
across 32                  | 0:                           | place 4 5 9 10 5, place 6 8 6
$64 across                 | 0:                           | place 4 5 9 10 10, place 6 8 12
across 27                  | 9:                           | place 4 5 10 5, place 6 8 6
across 10 each             | 0:                           | place 4 5 9 10 10, place 6 8 12
inside 22                  | 0:                           | place 5 9 5, place 6 8 6
outside 20                 | 0:                           | place 4 5 9 10 5
max odds                   | 6: pass 10                   | odds 50
max lay                    | 4: pass 10, dont 10          | lay 60
full odds                  | 4: dont 10                   | lay 60
max odds                   | 6: pass 10, odds 20          | odds 30
max odds on the 9          | 6: pass 10, come 9 10        | odds 9 40
max odds                   | 0: come 9 10                 | odds 9 40
20 odds                    | 6: pass 10                   | odds 20
$20 behind                 | 6: pass 10                   | odds 20
odds 20                    | 6: dont 10                   | lay 20
odds on my come 9 20       | 6: come 9 10                 | odds 9 20
lay odds 24                | 6: dont 10                   | lay 24
all off                    | 5: place 6 12, hard 8 5      | off place 6, off hard 8
all on                     | 0: place 6 12, all 5         | on place 6
off                        | 5: place 6 12                | off place 6
my place bets off          | 5: place 6 12, hard 8 5      | off place 6
turn the 6 off             | 5: place 6 12                | off place 6
6 not working              | 5: place 6 12                | off place 6
working                    | 0: place 6 12                | on place 6
dont pass 10               | 0:                           | dont 10
Don't Pass $10             | 0:                           | dont 10
don’t come 10              | 6:                           | dontcome 10
10 on the pass line        | 0:                           | pass 10
put 10 on the field        | 6:                           | field 10
hop 6 4                    | 0:                           | hop 4 6 1
hop the 6-4 for $5         | 0:                           | hop 4 6 5
hop sevens                 | 0:                           | hop 1 6 1, hop 2 5 1, hop 3 4 1
horn high 12 5             | 0:                           | hornhigh 12 5
horn high ace-deuce 5      | 0:                           | hornhigh 3 5
whirl 5                    | 0:                           | world 5
hi-lo 2                    | 0:                           | aces 1, boxcars 1
eleven 5                   | 0:                           | yo 5
yo 5                       | 0:                           | yo 5
$5 yo!                     | 0:                           | yo 5
five dollar yo             | 0:                           | yo 5
yo                         | 0:                           | yo 1
5 on 11                    | 0:                           | yo 5
any craps 5                | 0:                           | anycraps 5
big red 5                  | 0:                           | any7 5
snake eyes 1               | 0:                           | aces 1
C&E 4                      | 0:                           | ce 4
c and e 4                  | 0:                           | ce 4
hard ways 5 each           | 6:                           | hard 4 6 8 10 5
hardways 20                | 6:                           | hard 4 6 8 10 5
$5 hard eight              | 6:                           | hard 8 5
buy the 4 for 25           | 6:                           | buy 4 25
lay the 10, 40             | 6:                           | lay 10 40
place the 6 and 8 for 12 each | 5:                        | place 6 8 12
place 6/8 $12              | 5:                           | place 6 8 12
put 12 on the 6            | 5:                           | place 6 12
place the 6 for 1,200      | 5:                           | place 6 1200
take down the 6            | 5: place 6 12, hard 6 5      | down place 6
take the 6 down            | 5: place 6 12, place 8 12    | down place 6
take me down               | 5: pass 10, place 6 12       | down place 6
take down my hard ways     | 5: hard 6 5, hard 8 5, yo 1  | down hard 6, down hard 8
take the field and the 6 down | 5: field 5, place 6 12    | down field, down place 6
down 6 8                   | 5: place 6 12, place 8 12    | down place 6, down place 8
down place 8 6             | 5: place 6 12, place 8 12    | down place 8 6
shoot the dice             | 0: pass 10                   | roll
pass the dice              | 0: pass 10                   | decline
"""
"""A typed line; the point (0: none) with what its player has up; what it is the same as."""


def moment(point: int, up: str) -> TableView:
    """Return a table with the puck there, and bets as `NAME CHIPS` of the player at it."""
    lines = (line.rpartition(" ") for line in filter(None, up.split(", ")))
    keys = {RULES.bet_name(key): key for key in ALL_KEYS}
    bets = {keys[name]: Bet(int(chips), 0) for name, _, chips in lines}
    return view_of((point, *OPENING[1:]), bets)


def view_of(board: Board, bets: dict[BetKey, Bet]) -> TableView:
    own = tuple(
        BetView(kind=k.kind, number=k.number, name=RULES.bet_name(k), stake=bet.stake, vig=bet.vig)
        for k, bet in bets.items()
    )
    return replace(TABLE, board=board, players=(ANNA, replace(BEN, bets=own)), last=())


def done(command: Command) -> list[Operation]:
    """Return what a line asks for, a bet of several parts as its parts."""
    assert isinstance(command, Play), command
    return [part for one in command.operations for part in bets_of(one) or (one,)]  # type: ignore[misc]


def check_saying(typed: str, view: TableView, same: list[str]) -> None:
    means = [part for line in same for part in done(parse_line(line, view, RULES))]
    assert sorted(map(repr, done(parse_line(typed, view, RULES)))) == sorted(map(repr, means))


@pytest.mark.parametrize("row", SAYINGS.strip().splitlines(), ids=lambda row: row.split("  ")[0])
def test_what_is_said_at_a_table_is_understood(row: str) -> None:
    typed, when, same = (cell.strip() for cell in row.split("|"))
    point, _, up = when.partition(":")
    check_saying(typed, moment(int(point), up.strip()), same.split(", "))


def sayings_of_page() -> Iterator[tuple[str, str, str]]:
    table = PAGE.read_text(encoding="utf-8").partition("<!-- begin sayings -->")[2]
    for row in table.partition("<!-- end sayings -->")[0].strip().splitlines()[2:]:
        typed, when, same = row.strip("| ").split(" | ")
        yield typed, when, same


@pytest.mark.parametrize(("typed", "when", "same"), [*sayings_of_page()])
def test_what_the_page_of_rules_says_is_understood(typed: str, when: str, same: str) -> None:
    point = re.search(r"point (\d+)", when)
    view = moment(int(point[1]) if point else 0, ", ".join(CODE.findall(when)))
    check_saying(typed.strip("`"), view, CODE.findall(same))


@pytest.mark.parametrize(
    ("typed", "when", "sentence"),
    [
        ("plcae 6 12", "5:", "Did you mean `place 6 12`?"),
        ("pas 10", "0:", "Did you mean `pass 10`?"),
        ("pas 10", "6:", "Did you mean 'pass'? pass is made on the come-out; the puck is on 6"),
        ("dance 5", "0:", "'dance' is no bet; `help` lists them. Now you could type `pass 10`"),
        ("dance 5", "6:", "'dance' is no bet; `help` lists them. Now you could type `come 10`"),
        ("rol", "0:", "Did you mean `roll`?"),
        ("place 6", "5:", "place 6 for how many chips? Type `place 6 12`"),
        ("across", "5:", "across for how many chips? Type `across 32`"),
        ("across 30", "6:", "try `across 32`, or `across 26` without the 6"),
        ("pass", "6:", "pass is made on the come-out; the puck is on 6"),
        ("press 6", "5: place 8 12", "no bet there to press; you could type `place 6 12`"),
        ("press it", "5: place 6 12, place 8 12", "Type `press place 6` or `press place 8`"),
        ("max odds", "6: pass 10, odds 50", "your odds are as many as your bet carries"),
        ("max odds", "0:", "there is no pass bet with a point to stand behind"),
        ("hard ways 5", "0:", "5 chips do not split into 4 parts; try 4 or 8"),
        ("two-way yo", "0:", "there are no dealers here"),
        ("pass 10 field 5", "0:", "'pass' and 'field' are two bets: type one a line"),
        ("pass 10 slowly", "0:", "'slowly' means nothing beside 'pass'"),
        ("take down the 6", "5: place 8 12", "you have no bet 'the 6'; yours are: place 8"),
        ("down place 6", "5: place 8 12", "you have no bet 'place 6'; yours are: place 8"),
        ("down pass", "5: pass 10", "pass is a contract: it stays up until it is decided"),
        ("all off", "5: field 5", "field cannot be called on or off"),
        ("down", "5:", "you have no bet up"),
    ],
)
def test_what_is_not_understood_is_answered_for_the_present_moment(
    typed: str, when: str, sentence: str
) -> None:
    point, _, up = when.partition(":")
    said = parse_line(typed, moment(int(point), up.strip()), RULES)
    assert isinstance(said, Say)
    assert sentence in said.text


def test_taking_all_down_says_which_bets_stay() -> None:
    command = parse_line("take me down", moment(6, "pass 10, place 8 12"), RULES)
    assert isinstance(command, Play)
    assert command.note == "pass is a contract: it stays up until it is decided"


def decided(number: int, *paid: tuple[str, int, int]) -> RollView:
    views = (PaidView(player=1, name=name, stake=stake, chips=won) for name, stake, won in paid)
    other = PaidView(player=0, name="field", stake=50, chips=-50)
    return RollView(serial=0, number=number, dice=(3, 4), paid=(*views, other))


def test_same_bet_makes_again_what_the_last_decision_took() -> None:
    seven = decided(
        7, ("pass", 10, -10), ("odds", 20, -20), ("place 6", 12, -12), ("come 9", 5, -5)
    )
    rolls = (decided(6, ("field", 5, -5)), seven, decided(8))
    command = parse_line("same bet", replace(moment(0, "place 6 6"), last=rolls), RULES)
    assert done(command) == [PlaceBet(0, 1, 0, 10), PlaceBet(0, 9, 6, 6)]
    assert isinstance(command, Play)
    assert command.note.startswith("left out: odds: there is no pass bet with a point")
    assert "come needs a point" in command.note
    up = replace(moment(0, "pass 10"), last=(decided(7, ("pass", 10, 10)),))
    assert parse_line("same bet", up, RULES) == Say("your bets are up as they were")
    assert isinstance(parse_line("same bet", moment(0, "pass 10"), RULES), Say)


# Whatever is said: what the answers offer is understood, and taken where they say so.

TABLES = [
    RULES,
    CrapsRules(CrapsParams(crapless=1)),
    CrapsRules(CrapsParams(odds=(25,) * 5, vig_minimum=3, number=StakeLimits(25, 500))),
    CrapsRules(CrapsParams(closed=(CrapsBet.COME, CrapsBet.FIELD), line=StakeLimits(15, 1_000))),
]
SPOKEN = sorted(
    {word for row in SAYINGS.splitlines() for word in row.partition("|")[0].split()}
    | {form.split()[0] for form, _ in RULES.bet_words}
)


@st.composite
def moments(draw: st.DrawFn) -> tuple[CrapsRules, TableView]:
    """Return a table after some rolls, with bets that its rules took one after the other."""
    rules = draw(st.sampled_from(TABLES))
    board, bets = rules.opening_board(), dict[BetKey, Bet]()
    for outcome in draw(st.lists(st.integers(0, 20), max_size=3)):
        board = rules.advance(board, outcome)[0]
    if draw(st.booleans()) and board[0]:
        bets[BetKey(1, 0)] = Bet(30, 0)
    for key in draw(st.lists(st.sampled_from(sorted(ALL_KEYS)), max_size=4)):
        if rules.check_bet(board, bets, key, 60) is None:
            bets[key] = Bet(60, 0)
    return rules, view_of(board, bets)


def check_examples(text: str, rules: CrapsRules, view: TableView) -> None:
    for example in CODE.findall(text):
        if example.split()[0] not in {"help", "sit"}:
            assert not isinstance(parse_line(example, view, rules), Say), (text, example)
    for offered in re.findall(r"(?:could type|Type|Did you mean) `([^`]+)`", text):
        bets = dict(view.own_bets)
        for part in done(parse_line(offered, view, rules)):
            if isinstance(part, PlaceBet):
                key = BetKey(part.kind, part.number)
                assert rules.check_bet(view.board, bets, key, part.amount) is None, text


@settings(max_examples=150, deadline=None)
@given(moments(), st.lists(st.sampled_from(SPOKEN), min_size=1, max_size=4))
def test_every_answer_offers_only_what_is_understood(
    table: tuple[CrapsRules, TableView], words: list[str]
) -> None:
    rules, view = table
    command = parse_line(" ".join(words), view, rules)
    if isinstance(command, Say):
        check_examples(command.text, rules, view)


@settings(max_examples=100, deadline=None)
@given(moments(), st.text(max_size=40))
def test_no_line_breaks_the_terminal(table: tuple[CrapsRules, TableView], line: str) -> None:
    rules, view = table
    command = parse_line(line, view, rules)
    assert not isinstance(command, Play) or command.operations


@settings(max_examples=60, deadline=None)
@given(moments(), st.sampled_from(sorted(ALL_KEYS)))
def test_the_name_of_every_bet_makes_it_and_finds_it(
    table: tuple[CrapsRules, TableView], key: BetKey
) -> None:
    rules, view = table
    name = rules.bet_name(key)
    if rules.check_bet(view.board, view.own_bets, key, 600) is None:
        (part,) = done(parse_line(f"{name} 600", view, rules))
        assert isinstance(part, PlaceBet)
        assert (part.kind, part.number, part.amount) == (*key, 600)
    for own in view.own_bets:
        if rules.check_working(view.board, view.own_bets, own, 2) is None:
            (call,) = done(parse_line(f"off {rules.bet_name(own)}", view, rules))
            assert call == Working(0, *own, 2)


def test_every_form_of_the_help_is_understood() -> None:
    view = moment(6, "pass 10, place 8 12, come 9 10")
    filled = {"NUMBER": "9", "DIE": "3", "CHIPS": "60", "BET": "place 8", "N": "0"}
    for form, _ in (*RULES.bet_words, *TABLE_WORDS):
        if form.startswith(("admit", "retire", "open", "press")):
            continue
        number = {"hornhigh": "12", "hard": "8", "big": "8"}.get(form.split()[0], "9")
        for one in re.sub(r"[\[\]]", "", form).split(", "):
            line = " ".join((filled | {"NUMBER": number}).get(word, word) for word in one.split())
            assert "means nothing" not in str(parse_line(line, view, RULES)), line
            assert "is no bet" not in str(parse_line(line, view, RULES)), line


def test_refusals_and_documents_show_only_what_is_understood() -> None:
    texts = [
        RULES.describe(refusal)
        for key in ALL_KEYS
        if ALL_KEYS[key] in FLAT_OF and (refusal := RULES.check_bet(OPENING, {}, key, 10))
    ]
    assert len(texts) > 10
    pages = [PAGE, PAGE.parent.parent / "README.md", PAGE.parent / "operating.md"]
    texts += [page.read_text(encoding="utf-8") for page in pages]
    words = {form.split()[0] for form, _ in RULES.bet_words}
    lines = {
        line
        for text in texts
        for line in CODE.findall(text)
        if line.split()[:1] and line.split()[0] in words
    }
    shown = {line for line in lines if line[-1].isdigit() and " " in line}
    assert {"pass 10", "hornhigh 12 5", "dontcome 10"} <= shown
    view = moment(6, "pass 10, place 6 12")
    assert {line for line in shown if isinstance(parse_line(line, view, RULES), Say)} == set()


def test_help_knows_a_bet_by_its_other_names() -> None:
    for topic in ("any craps", "craps", "C&E", "eleven"):
        assert "no word" not in help_text(RULES, topic.lower())
    assert LINES_TO_THROW[CRAPS] in help_text(RULES)
