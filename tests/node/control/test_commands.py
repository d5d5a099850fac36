"""Parsing of the phrases that players type at a craps table, given the current game state."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given, settings, strategies as st
from msgspec.structs import replace

from node.bots.strategies import shooter_command
from node.control.commands import (
    Command,
    ListAddresses,
    Play,
    Refused,
    join_request_text,
    parse_line,
)
from node.control.requests import (
    DecideAddress,
    DecideHall,
    DecideRequest,
    GetInvite,
    LeaveTable,
    LetBack,
    NextGame,
    RemovePlayer,
    ResetInvite,
)
from node.game.craps.bets import ALL_KEYS, FLAT_OF, CrapsBet
from node.game.craps.board import OPENING
from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.operations import Operation, PlaceBet, Working, bets_of
from node.game.options import StakeLimits
from node.game.rules import Bet, BetKey, Board
from node.terminal.completion import complete_line
from node.terminal.table_text import COMMAND_HELP, help_text
from node.texts import Text, as_clause
from node.views.lobby import JoinRequestView
from node.views.next_game import NextGameView, OfferView, next_game_text
from node.views.table import BetView, MatchView, PayoutView, RollView, TableView
from tests.node.view_fixtures import ANNA, BEN, RULES, TABLE

CRAPS_DOC = Path(__file__).parents[3] / "docs" / "craps.md"
CODE_SPAN = re.compile(r"`([^`]+)`")

PHRASES = """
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
take 6 off the 8           | 5: place 6 12, place 8 12    | down place 8 6
take $6 off of my 6        | 5: place 6 12, place 8 12    | down place 6 6
take 5 chips from the field | 5: field 10, place 5 10     | down field 5
take 6 off                 | 5: place 6 12, place 8 12    | off place 6
down place 8 6             | 5: place 6 12, place 8 12    | down place 8 6
12 each on the 6 and 8     | 5:                           | place 6 8 12
across 26                  | 6:                           | place 4 5 9 10 5, place 8 6
odds 4 20                  | 4: pass 10                   | odds 20
hop sevens 15              | 0:                           | hop 1 6 5, hop 2 5 5, hop 3 4 5
horn high yo 5             | 0:                           | aces 1, acedeuce 1, yo 2, boxcars 1
turn the 6 on              | 0: place 6 12                | on place 6
shoot the dice             | 0: pass 10                   | roll
pass the dice              | 0: pass 10                   | decline
"""
"""Rows of: typed phrase | point (0 for none) and the player's bets | equivalent commands."""


def view_at(point: int, open_bets: str) -> TableView:
    """Return a view with this point and the player's bets, given as `NAME CHIPS, ...`."""
    lines = (line.rpartition(" ") for line in filter(None, open_bets.split(", ")))
    keys = {RULES.bet_name(key): key for key in ALL_KEYS}
    bets = {keys[name]: Bet(int(chips), 0) for name, _, chips in lines}
    return make_view((point, *OPENING[1:]), bets)


def make_view(board: Board, bets: dict[BetKey, Bet]) -> TableView:
    bet_views = tuple(
        BetView(kind=k.kind, number=k.number, name=RULES.bet_name(k), stake=bet.stake, vig=bet.vig)
        for k, bet in bets.items()
    )
    return replace(
        TABLE, board=board, players=(ANNA, replace(BEN, bets=bet_views)), recent_rolls=()
    )


def operations_in(command: Command) -> list[Operation]:
    """Return the operations of a command, with multi-part bets split into their parts."""
    assert isinstance(command, Play), command
    return [part for operation in command.operations for part in bets_of(operation) or (operation,)]  # type: ignore[misc]


def check_phrase(typed: str, view: TableView, equivalent: list[str]) -> None:
    """Assert that `typed` parses to the same operations as the `equivalent` commands."""
    expected = [
        part for line in equivalent for part in operations_in(parse_line(line, view, RULES))
    ]
    assert sorted(map(repr, operations_in(parse_line(typed, view, RULES)))) == sorted(
        map(repr, expected)
    )


@pytest.mark.parametrize("row", PHRASES.strip().splitlines(), ids=lambda row: row.split("  ")[0])
def test_craps_phrase_parses_like_its_equivalent_commands(row: str) -> None:
    typed, game_state, equivalent = (cell.strip() for cell in row.split("|"))
    point, _, open_bets = game_state.partition(":")
    check_phrase(typed, view_at(int(point), open_bets.strip()), equivalent.split(", "))


def documented_phrases() -> Iterator[tuple[str, str, str]]:
    """Yield (phrase, game state, equivalent commands) from the table in docs/craps.md."""
    table = CRAPS_DOC.read_text(encoding="utf-8").partition("<!-- begin phrases -->")[2]
    for row in table.partition("<!-- end phrases -->")[0].strip().splitlines()[2:]:
        typed, game_state, equivalent = row.strip("| ").split(" | ")
        yield typed, game_state, equivalent


@pytest.mark.parametrize(("typed", "game_state", "equivalent"), [*documented_phrases()])
def test_documented_phrase_parses_like_its_equivalent_commands(
    typed: str, game_state: str, equivalent: str
) -> None:
    point = re.search(r"point (\d+)", game_state)
    view = view_at(int(point[1]) if point else 0, ", ".join(CODE_SPAN.findall(game_state)))
    check_phrase(typed.strip("`"), view, CODE_SPAN.findall(equivalent))


@pytest.mark.parametrize(
    ("typed", "game_state", "hint"),
    [
        ("plcae 6 12", "5:", "Did you mean `place 6 12`?"),
        ("pas 10", "0:", "Did you mean `pass 10`?"),
        (
            "pas 10",
            "6:",
            "Did you mean 'pass'? pass can only be bet on the come-out; the point is 6",
        ),
        (
            "dance 5",
            "0:",
            "'dance' is not a bet; `help bets` lists them. You could type `pass 10`",
        ),
        (
            "dance 5",
            "6:",
            "'dance' is not a bet; `help bets` lists them. You could type `come 10`",
        ),
        ("rol", "0:", "Did you mean `roll`?"),
        ("place 6", "5:", "place 6 for how many chips? Type `place 6 12`"),
        ("across", "5:", "across for how many chips? Type `across 32`"),
        ("across 30", "6:", "try `across 32`, or `across 26` without the 6"),
        ("pass", "6:", "pass can only be bet on the come-out; the point is 6"),
        ("press 6", "5: place 8 12", "no bet there to press; you could type `place 6 12`"),
        ("press it", "5: place 6 12, place 8 12", "Type `press place 6` or `press place 8`"),
        ("max odds", "6: pass 10, odds 50", "you already have max odds"),
        ("max odds", "0:", "you need a pass bet and a point to take odds"),
        ("hard ways 5", "0:", "5 chips do not split into 4 parts; try 4 or 8"),
        ("two-way yo", "0:", "there are no dealers here"),
        ("pass 10 field 5", "0:", "'pass' and 'field' are two bets: type one per line"),
        ("pass 10 slowly", "0:", "'slowly' doesn't go with 'pass'"),
        ("take down the 6", "5: place 8 12", "you have no bet 'the 6'; your bets: place 8"),
        ("down place 6", "5: place 8 12", "you have no bet 'place 6'; your bets: place 8"),
        ("down pass", "5: pass 10", "pass is a contract bet: it stays up until it is decided"),
        ("all off", "5: field 5", "field cannot be called on or off"),
        ("take 6 off the 6", "5: place 8 12", "you have no bet 'the 6'; your bets: place 8"),
        ("take 18 off the 8", "5: place 8 12", "'18' is not an amount from 1 to 12"),
        ("take 6 off 6 and 8", "5: place 6 12, place 8 12", "as in `take 6 off place 6`"),
        ("down", "5:", "you have no bets up"),
    ],
)
def test_invalid_input_gets_a_hint_that_fits_the_current_game_state(
    typed: str, game_state: str, hint: str
) -> None:
    point, _, open_bets = game_state.partition(":")
    reply = parse_line(typed, view_at(int(point), open_bets.strip()), RULES)
    assert isinstance(reply, Refused)
    assert hint in reply.text


def test_take_me_down_command_reports_the_contract_bets_that_stay_up() -> None:
    command = parse_line("take me down", view_at(6, "pass 10, place 8 12"), RULES)
    assert isinstance(command, Play)
    assert command.note == "pass is a contract bet: it stays up until it is decided"


def roll_with_payouts(number: int, *payouts: tuple[str, int, int]) -> RollView:
    """Return a roll with the player's (name, stake, chips won) payouts and another player's."""
    views = (
        PayoutView(player=1, name=name, stake=stake, chips=won) for name, stake, won in payouts
    )
    other = PayoutView(player=0, name="field", stake=50, chips=-50)
    return RollView(serial=0, number=number, dice=(3, 4), payouts=(*views, other))


def test_same_bet_command_repeats_the_bets_that_the_last_deciding_roll_resolved() -> None:
    seven = roll_with_payouts(
        7, ("pass", 10, -10), ("odds", 20, -20), ("place 6", 12, -12), ("come 9", 5, -5)
    )
    rolls = (roll_with_payouts(6, ("field", 5, -5)), seven, roll_with_payouts(8))
    command = parse_line("same bet", replace(view_at(0, "place 6 6"), recent_rolls=rolls), RULES)
    assert operations_in(command) == [PlaceBet(0, 1, 0, 10), PlaceBet(0, 9, 6, 6)]
    assert isinstance(command, Play)
    assert command.note.startswith("skipped: odds: you need a pass bet and a point")
    assert "come needs a point" in command.note
    view = replace(view_at(0, "pass 10"), recent_rolls=(roll_with_payouts(7, ("pass", 10, 10)),))
    assert parse_line("same bet", view, RULES) == Refused("those bets are already up")
    assert isinstance(parse_line("same bet", view_at(0, "pass 10"), RULES), Refused)


# Property tests: every suggested command must parse, and every suggested bet must be legal.

RULE_VARIANTS = [
    RULES,
    CrapsRules(CrapsParams(crapless=1)),
    CrapsRules(CrapsParams(odds=(25,) * 5, vig_minimum=3, number=StakeLimits(25, 500))),
    CrapsRules(CrapsParams(closed=(CrapsBet.COME, CrapsBet.FIELD), line=StakeLimits(15, 1_000))),
]
VOCABULARY = sorted(
    {word for row in PHRASES.splitlines() for word in row.partition("|")[0].split()}
    | {form.split()[0] for form, _ in RULES.bet_help}
)


@st.composite
def game_states(draw: st.DrawFn) -> tuple[CrapsRules, TableView]:
    """Draw house rules and a view after a few rolls, with bets that those rules accept."""
    rules = draw(st.sampled_from(RULE_VARIANTS))
    board, bets = rules.opening_board(), dict[BetKey, Bet]()
    for outcome in draw(st.lists(st.integers(0, 20), max_size=3)):
        board = rules.advance(board, outcome)[0]
    if draw(st.booleans()) and board[0]:
        bets[BetKey(1, 0)] = Bet(30, 0)
    for key in draw(st.lists(st.sampled_from(sorted(ALL_KEYS)), max_size=4)):
        if rules.check_bet(board, bets, key, 60) is None:
            bets[key] = Bet(60, 0)
    return rules, make_view(board, bets)


def check_examples(text: str, rules: CrapsRules, view: TableView) -> None:
    """Assert that the commands quoted in `text` parse and that suggested bets are legal."""
    for example in CODE_SPAN.findall(text):
        if example.split()[0] not in {"help", "sit"}:
            assert not isinstance(parse_line(example, view, rules), Refused), (text, example)
    for suggestion in re.findall(r"(?:could type|Type|Did you mean) `([^`]+)`", text):
        bets = dict(view.own_bets)
        for part in operations_in(parse_line(suggestion, view, rules)):
            if isinstance(part, PlaceBet):
                key = BetKey(part.kind, part.number)
                assert rules.check_bet(view.board, bets, key, part.amount) is None, text


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(game_states(), st.lists(st.sampled_from(VOCABULARY), min_size=1, max_size=4))
def test_error_messages_suggest_only_valid_commands(
    table: tuple[CrapsRules, TableView], words: list[str]
) -> None:
    rules, view = table
    command = parse_line(" ".join(words), view, rules)
    if isinstance(command, Refused):
        check_examples(command.text, rules, view)


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(game_states(), st.text(max_size=40))
def test_parser_does_not_crash_on_arbitrary_text(
    table: tuple[CrapsRules, TableView], line: str
) -> None:
    rules, view = table
    command = parse_line(line, view, rules)
    assert not isinstance(command, Play) or command.operations


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(game_states(), st.sampled_from(sorted(ALL_KEYS)))
def test_every_bet_can_be_placed_and_called_off_by_its_name(
    table: tuple[CrapsRules, TableView], key: BetKey
) -> None:
    rules, view = table
    name = rules.bet_name(key)
    if rules.check_bet(view.board, view.own_bets, key, 600) is None:
        (part,) = operations_in(parse_line(f"{name} 600", view, rules))
        assert isinstance(part, PlaceBet)
        assert (part.kind, part.number, part.amount) == (*key, 600)
    for key_of_bet in view.own_bets:
        if rules.check_working(view.board, view.own_bets, key_of_bet, 2) is None:
            (call,) = operations_in(parse_line(f"off {rules.bet_name(key_of_bet)}", view, rules))
            assert call == Working(0, *key_of_bet, 2)


def test_every_command_form_in_the_help_parses() -> None:
    view = view_at(6, "pass 10, place 8 12, come 9 10")
    placeholders = {"NUMBER": "9", "DIE": "3", "CHIPS": "60", "BET": "place 8", "N": "0"}
    for form, _ in (*RULES.bet_help, *COMMAND_HELP):
        if form.startswith(("admit", "remove", "open", "press")):
            continue
        number = {"hornhigh": "12", "hard": "8", "big": "8"}.get(form.split()[0], "9")
        for variant in re.sub(r"[\[\]]", "", form).split(", "):
            line = " ".join(
                (placeholders | {"NUMBER": number}).get(word, word) for word in variant.split()
            )
            assert "can't understand" not in str(parse_line(line, view, RULES)), line
            assert "is not a bet" not in str(parse_line(line, view, RULES)), line
            assert "doesn't go with" not in str(parse_line(line, view, RULES)), line


def test_example_bets_in_refusals_and_documents_all_parse() -> None:
    texts = [
        as_clause(RULES.describe(refusal))
        for key in ALL_KEYS
        if ALL_KEYS[key] in FLAT_OF and (refusal := RULES.check_bet(OPENING, {}, key, 10))
    ]
    assert len(texts) > 10
    documents = [
        CRAPS_DOC,
        CRAPS_DOC.parent.parent / "README.md",
        *CRAPS_DOC.parent.glob("tutorials/*.md"),
        *CRAPS_DOC.parent.glob("how-to/*.md"),
        *CRAPS_DOC.parent.glob("reference/*.md"),
    ]
    texts += [page.read_text(encoding="utf-8") for page in documents]
    bet_words = {form.split()[0] for form, _ in RULES.bet_help}
    lines = {
        line
        for text in texts
        for line in CODE_SPAN.findall(text)
        if line.split()[:1] and line.split()[0] in bet_words
    }
    examples = {line for line in lines if line[-1].isdigit() and " " in line}
    assert {"pass 10", "hornhigh 12 5", "dontcome 10"} <= examples
    view = view_at(6, "pass 10, place 6 12")
    assert {
        line for line in examples if isinstance(parse_line(line, view, RULES), Refused)
    } == set()


def test_help_finds_a_bet_by_its_alternative_names() -> None:
    for topic in ("any craps", "craps", "C&E", "eleven"):
        assert help_text(RULES, topic.lower())
    assert shooter_command(RULES) in help_text(RULES)


@pytest.mark.parametrize(
    ("typed", "lines"),
    [
        ("ro", ["roll"]),
        ("PL", ["place", "players"]),
        ("qu", ["quit"]),
        ("new ", ["new game", "new game keep"]),
        ("max ", ["max odds"]),
        ("help hardw", ["help hardways"]),
        ("down ", ["down pass", "down place 8"]),
        ("press pl", ["press place 8"]),
        ("admit ", ["admit Eva Maria"]),
        ("admit eva m", ["admit Eva Maria"]),
        ("restore ", ["restore Finn"]),
        ("remove ", [f"remove {ANNA.name}"]),
        ("let back ", ["let back Gone"]),
        ("place ", []),
    ],
)
def test_completion_offers_commands_bets_and_names(typed: str, lines: list[str]) -> None:
    request = JoinRequestView(id="", key="", name="Eva Maria", stack=0)
    view = replace(
        TABLE,
        me=1,
        players=(ANNA, BEN, replace(ANNA, name="Gone", removed=True)),
        join_requests=(request, replace(request, name="Finn", replaces=(3,))),
        removed_names=("Gone",),
    )
    assert complete_line(typed, view, RULES) == lines


def test_completion_offers_only_the_bets_of_a_match() -> None:
    view = replace(TABLE, match=MatchView(hand=1, hands=5, stake=2, next_stake=4))
    lines = [complete_line(typed, view, RULES) for typed in ("hard", "max ", "fie")]
    assert lines == [[], [], ["field"]]


EVA = JoinRequestView(id="aaaaaa01", key="01", name="Eva", stack=1_000, approved=True)
DOUBLE = JoinRequestView(id="bbbbbb02", key="02", name="eva", stack=700, guest=True, uninvited=True)
NAMED_LIKE_AN_ID = JoinRequestView(id="cccccc03", key="03", name="bbbbbb", stack=1_000)


@pytest.mark.parametrize(
    ("typed", "command"),
    [
        (
            "admit Eva",
            Refused(
                "2 devices ask as eva: type `admit aaaaaa` for the computer with 1,000 chips that "
                "you have approved, or `admit bbbbbb` for the phone with 700 chips without an "
                "invite"
            ),
        ),
        ("admit AAAAAA", DecideRequest(EVA.id, "approve")),
        ("admit bbbbbb", DecideRequest(DOUBLE.id, "approve")),
        (f"admit {ANNA.name}", Refused(f"{ANNA.name} is already at the table")),
        ("remove Eva Maria", RemovePlayer("eva maria")),
        ("hall open", DecideHall("approve")),
        ("hall decline", DecideHall("decline")),
        ("address", ListAddresses()),
        ("address allow 2001:DB8::/56", DecideAddress("2001:db8::/56", "allowed")),
        ("address remove relay", DecideAddress("relay", "blocked")),
        ("let back Eva Maria", LetBack("eva maria")),
        ("invite", GetInvite()),
        ("invite reset", ResetInvite()),
        ("leave table", LeaveTable()),
    ],
)
def test_command_about_a_person_means_exactly_one_request(typed: str, command: Command) -> None:
    view = replace(TABLE, join_requests=(EVA, DOUBLE, NAMED_LIKE_AN_ID))
    assert parse_line(typed, view, RULES) == command


@pytest.mark.parametrize(
    ("line", "offer"), [("continue", ""), ("start without ben", ""), ("accept", "new")]
)
def test_only_accept_agrees_to_a_new_game_before_this_one_is_over(line: str, offer: str) -> None:
    next_game = NextGameView(offer="new", terms=("fresh",), consequences=(Text("move_ends_game"),))
    command = parse_line(line, replace(TABLE, next_game=next_game), RULES)
    assert isinstance(command, NextGame)
    assert command.offer == offer


def test_accept_needs_a_proposal_or_another_table() -> None:
    stopped = replace(TABLE, next_game=NextGameView(is_possible=True))
    assert isinstance(parse_line("accept", stopped, RULES), Refused)
    offered = replace(stopped, offer=OfferView(("anna",)))
    assert isinstance(parse_line("accept", offered, RULES), NextGame)


@pytest.mark.parametrize("has_agreed", [False, True])
def test_player_in_a_dispute_is_told_a_command_that_leaves_the_other_out(has_agreed: bool) -> None:
    next_game = NextGameView(
        offer="terms", shown="screen", supporters=("anna",), disputed=("anna",),
        notes=(Text("note_removed_you", {"by": "anna"}),), has_agreed=has_agreed,
    )  # fmt: skip
    (line,) = CODE_SPAN.findall(next_game_text(next_game, "anna"))
    command = parse_line(line, replace(TABLE, next_game=next_game), RULES)
    assert isinstance(command, NextGame)
    assert (command.shown, command.without) == ("screen", ("anna",))
    assert command.action == ("start" if has_agreed else "continue")


def test_request_that_the_player_has_approved_asks_for_nothing() -> None:
    assert join_request_text(EVA, EVA.stack) == "Eva wants to join: you approved."
