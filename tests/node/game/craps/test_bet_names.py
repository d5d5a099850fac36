"""Parsing of craps bet commands, bet names and the help table."""

from collections.abc import Sequence

import pytest

from node.game.craps.bets import ALL_KEYS, CrapsBet, bet_key
from node.game.craps.dice import PAIRS
from node.game.craps.params import CrapsParams
from node.game.craps.resolution import BetEffect, CrapsRoll, decide, prizes
from node.game.craps.rules import CrapsRules
from node.game.parsing import tokenize
from node.game.rules import Bet, BetKey
from tests.node.game.craps.table import RULES, board_at

BOARD = board_at(6)


def parse(line: str, *existing: BetKey) -> Sequence[tuple[BetKey, int]] | str:
    return RULES.parse_bet(tokenize(line), BOARD, {key: Bet(10, 1) for key in existing})


@pytest.mark.parametrize(
    ("line", "standard_line"),
    [
        ("don't 10", "dont 10"),
        ("place 6,8 12", "place 6 8 12"),
        ("place 5,6,10 for $30", "place 5 6 10 30"),
        ("field 1'000", "field 1000"),
        ("seven 1", "any7 1"),
        ("midnight 1", "boxcars 1"),
        ("hop 3 2 5", "hop 2 3 5"),
    ],
)
def test_bet_alias_parses_to_the_same_bet_as_the_standard_name(
    line: str, standard_line: str
) -> None:
    assert parse(line) == parse(standard_line)
    assert not isinstance(parse(line), str)


def test_command_with_several_numbers_makes_one_bet_on_each() -> None:
    assert parse("place 6 8 12") == [((9, 6), 12), ((9, 8), 12)]
    assert parse("hard 4 6 8 10 1") == [((17, n), 1) for n in (4, 6, 8, 10)]


@pytest.mark.parametrize(
    ("line", "parts"),
    [
        ("horn 4", {2: 1, 3: 1, 11: 1, 12: 1}),
        ("hornhigh 12 5", {2: 1, 3: 1, 11: 1, 12: 2}),
        ("hornhigh 3 10", {2: 2, 3: 4, 11: 2, 12: 2}),
    ],
)
def test_horn_bet_is_parsed_into_its_four_component_bets(line: str, parts: dict[int, int]) -> None:
    assert parse(line) == [((20, number), chips) for number, chips in parts.items()]


def test_world_and_c_and_e_bets_are_parsed_into_their_component_bets() -> None:
    assert parse("world 10") == [*(((20, n), 2) for n in (2, 3, 11, 12)), ((18, 0), 2)]
    assert parse("ce 2") == [((19, 0), 1), ((20, 11), 1)]
    assert parse("c&e 2") == parse("ce 2")


def test_odds_command_picks_the_odds_bet_that_matches_the_players_flat_bet() -> None:
    dont, dont_come = bet_key(CrapsBet.DONT_PASS), bet_key(CrapsBet.DONT_COME, 6)
    assert parse("odds 12", dont) == [((6, 0), 12)]
    assert parse("odds 12", dont, bet_key(CrapsBet.PASS)) == [((5, 0), 12)]
    assert parse("odds 6 12", dont_come) == [((8, 6), 12)]
    assert parse("odds 6 12", dont_come, bet_key(CrapsBet.PUT, 6)) == [((14, 6), 12)]
    assert parse("odds 6 12", dont_come, bet_key(CrapsBet.COME, 6)) == [((7, 6), 12)]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("", "'' is not a bet"),
        ("passs 10", "'passs' is not a bet"),
        ("pass -5", "'-5' is not a valid amount (use a whole number, 1 or more)"),
        ("pass 1.5", "'1.5' is not a valid amount (use a whole number, 1 or more)"),
        ("pass 1'5", '"1\'5" is not a valid amount (use a whole number, 1 or more)'),
        (
            "pass 12345678901234567",
            "'12345678901234567' is not a valid amount (use a whole number, 1 or more)",
        ),
        ("pass 6 10", "'pass 6 10' is not a bet; you could type `come 10`"),
        ("place 7 12", "'place 7 12' is not a bet; you could type `place 4 10`"),
        ("place 2 12", "place 2 is not offered at this table"),
        ("come 6 10", "'come 6 10' is not a bet; you could type `come 10`"),
        ("twice 4 1", "'twice 4 1' is not a bet; you could type `twice 10`"),
        ("hard 0 5", "'hard 0 5' is not a bet; you could type `hard 4 10`"),
        ("hop 0 7 5", "'hop 0 7 5' is not a bet; you could type `hop 1 1 10`"),
        ("hop 1 13 5", "'hop 1 13 5' is not a bet; you could type `hop 1 1 10`"),
        ("odds 7 5", "'odds 7 5' is not a bet; you could type `come 10`"),
        ("horn 5", "5 chips do not split into 4 parts; try 4 or 8"),
        ("horn 3", "3 chips do not split into 4 parts; try 4"),
        ("horn 0", "0 chips do not split into 4 parts; try 4"),
        ("world 4", "4 chips do not split into 5 parts; try 5"),
        ("horn 6 4", "'horn' takes no number: `horn 4` bets 1 chip each"),
        ("hornhigh 5", "horn high needs one high number (2, 3, 11 or 12), as in `hornhigh 12 5`"),
        ("hornhigh 4 5", "horn high needs one high number (2, 3, 11 or 12), as in `hornhigh 12 5`"),
    ],
)
def test_invalid_bet_command_returns_an_error_message(line: str, message: str) -> None:
    assert parse(line) == message


@pytest.mark.parametrize("line", ["pass 1,5", "place 6 4,50", "place $4,5 6", "4,5 on the 6"])
def test_comma_that_may_be_decimal_is_refused_with_advice(line: str) -> None:
    assert "put a space after each comma" in parse(line)


def test_name_of_each_bet_parses_back_to_that_bet() -> None:
    traveling_kinds = (CrapsBet.COME, CrapsBet.DONT_COME, CrapsBet.TWICE_HARD)
    rules = CrapsRules(CrapsParams(put_numbers=(4, 5, 6, 8, 9, 10)))
    for key, kind in ALL_KEYS.items():
        if not rules.params.allows(key) or (key.number and kind in traveling_kinds):
            continue
        tokens = [*rules.bet_name(key).split(), "60"]
        if kind == CrapsBet.PUT_ODDS:
            flat_bets = {bet_key(CrapsBet.PUT, key.number): Bet(10, 1)}
            assert rules.parse_bet(["odds", str(key.number), "60"], BOARD, flat_bets) == [(key, 60)]
        assert rules.parse_bet(tokens, BOARD, {}) == [(key, 60)]


def test_bet_names_are_unique() -> None:
    names = [RULES.bet_name(key) for key in ALL_KEYS]
    assert len(set(names)) == len(names)


def test_help_lists_exactly_the_bets_that_the_table_offers() -> None:
    commands = {row[0].split()[0] for row in RULES.bet_help}
    for key in ALL_KEYS:
        name = RULES.bet_name(key).split()[0]
        assert name in commands
    closed = CrapsRules(CrapsParams(closed=(CrapsBet.ANY_CRAPS, CrapsBet.FIRE)))
    remaining = {row[0].split()[0] for row in closed.bet_help}
    assert commands - remaining == {"fire", "anycraps", "ce"}
    assert closed.parse_bet(["ce", "2"], BOARD, {}) == "anycraps is not offered at this table"


def test_help_shows_the_payout_of_each_bet() -> None:
    rows = dict(RULES.bet_help)
    assert rows["place NUMBER CHIPS"].startswith("9:5 on 4 10, 7:5 on 5 9, 7:6 on 6 8;")
    assert rows["odds CHIPS"].startswith("2:1 on 4 10, 3:2 on 5 9, 6:5 on 6 8;")
    assert rows["odds NUMBER CHIPS"].startswith("2:1 on 4 10, 3:2 on 5 9, 6:5 on 6 8;")
    assert rows["fire CHIPS"].startswith("24:1 for 4, 249:1 for 5, 999:1 for 6;")
    assert rows["yo CHIPS"] == "15:1; one-roll bet on 11"
    triple = CrapsRules(CrapsParams(field_12=3))
    assert "3:1 on 12" in dict(triple.bet_help)["field CHIPS"]


@pytest.mark.slow
@pytest.mark.parametrize("crapless", [0, 1])
def test_listed_payouts_match_the_payouts_that_rolls_produce(crapless: int) -> None:
    params = CrapsParams(crapless=crapless)
    rules = CrapsRules(params)
    for key in ALL_KEYS:
        if not params.allows(key) or (key.kind in {5, 6}):
            continue
        listed = {odds for _, odds in prizes(params, key, 0)}
        paid = set()
        boards = [rules.opening_board()]
        if key.kind >= CrapsBet.REPEAT:
            continue  # These side bets need several rolls to win; see `test_features`.
        boards += [board_at(point) for point in params.points]
        for board in boards:
            for outcome, (low, high) in enumerate(PAIRS):
                roll = CrapsRoll(board, rules.advance(board, outcome)[0], low, high)
                decision = decide(params, key, 1 if key.kind in {9, 11} else 0, roll)
                if decision.effect in {BetEffect.WIN, BetEffect.WIN_AND_STAY}:
                    paid.add(decision.odds)
        assert paid == listed
