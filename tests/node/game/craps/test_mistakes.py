"""Regression tests for mistakes that other craps implementations have shipped."""

import pytest

from node.game.craps.bets import ALL_KEYS
from node.game.craps.refusals import CrapsRefusal
from node.game.rules import Bet, BetKey, Bets
from node.texts import as_clause
from tests.node.game.craps.casino import DICE_PAIRS
from tests.node.game.craps.table import KEYS, RULES, board_at, distributed_chips, roll


def layout(*names: str) -> dict[BetKey, Bet]:
    """Return a layout with ten chips on each of the named bets."""
    return {KEYS[name]: Bet(10, 1) for name in names}


def refusal_code(puck: int, bets: Bets, key: BetKey, amount: int) -> int | None:
    refusal = RULES.check_bet(board_at(puck), bets, key, amount)
    return None if refusal is None else refusal.code


def test_seven_out_ends_the_hand_and_a_come_out_seven_does_not() -> None:
    for low, high in DICE_PAIRS:
        for puck in (0, 4, 5, 6, 8, 9, 10):
            ended = roll(RULES, board_at(puck), {}, low, high)[3]
            assert ended == (puck != 0 and low + high == 7)


def test_odds_without_their_flat_bet_are_refused() -> None:
    for odds, flat in (
        ("odds", "pass"), ("odds 6", "come 6"), ("putodds 6", "put 6"), ("layodds 6", "dontcome 6"),
    ):  # fmt: skip
        amount = 30
        assert refusal_code(6, {}, KEYS[odds], amount) == CrapsRefusal.NO_FLAT_BET
        assert refusal_code(6, layout(flat), KEYS[odds], amount) is None
    lay = KEYS["lay"]
    assert refusal_code(6, {}, lay, 30) == CrapsRefusal.NO_FLAT_BET
    assert refusal_code(6, layout("dont"), lay, 30) is None
    # The flat bet is up, but has no point yet.
    assert refusal_code(0, layout("pass"), KEYS["odds"], 10) == CrapsRefusal.NO_FLAT_BET
    assert refusal_code(6, layout("come"), KEYS["odds 6"], 10) == CrapsRefusal.NO_FLAT_BET


@pytest.mark.parametrize("amount", [0, -1, -10])
def test_zero_and_negative_amounts_are_refused(amount: int) -> None:
    bets = layout("pass", "dont", "come 6", "dontcome 6", "put 6")
    for key in ALL_KEYS:
        assert refusal_code(6, bets, key, amount) in {
            CrapsRefusal.NOT_POSITIVE,
            CrapsRefusal.NOT_OFFERED,
        }
        if key in bets:
            refusal = RULES.check_reduce(board_at(6), bets, key, amount)
            assert refusal is not None
            assert refusal.code == CrapsRefusal.NOT_POSITIVE


@pytest.mark.parametrize(
    ("name", "puck", "code"),
    [
        ("pass", 4, CrapsRefusal.NEEDS_PUCK_OFF),
        ("pass", 6, CrapsRefusal.NEEDS_PUCK_OFF),
        ("dont", 6, CrapsRefusal.NEEDS_PUCK_OFF),
        ("come", 0, CrapsRefusal.NEEDS_PUCK_ON),
        ("dontcome", 0, CrapsRefusal.NEEDS_PUCK_ON),
        ("come 6", 6, CrapsRefusal.NOT_DIRECTLY_PLACEABLE),
        ("dontcome 6", 6, CrapsRefusal.NOT_DIRECTLY_PLACEABLE),
        ("twice 4", 6, CrapsRefusal.NOT_DIRECTLY_PLACEABLE),
        ("put 6", 0, CrapsRefusal.NEEDS_PUCK_ON),
        ("put 4", 6, CrapsRefusal.NOT_OFFERED),
        ("muggsy", 6, CrapsRefusal.NEEDS_PUCK_OFF),
        ("fire", 0, CrapsRefusal.NEEDS_NEW_HAND),
        ("ride", 0, CrapsRefusal.NEEDS_NEW_HAND),
        ("replay", 0, CrapsRefusal.NEEDS_NEW_HAND),
        ("place 2", 6, CrapsRefusal.NOT_OFFERED),
    ],
)
def test_bet_made_at_the_wrong_time_or_not_offered_is_refused(
    name: str, puck: int, code: CrapsRefusal | None
) -> None:
    assert refusal_code(puck, {}, KEYS[name], 30) == code


@pytest.mark.parametrize(
    "key", [BetKey(0, 0), BetKey(99, 0), BetKey(255, 255), BetKey(9, 7), BetKey(1, 6)]
)
def test_nonexistent_bet_is_refused(key: BetKey) -> None:
    board = board_at(6)
    for refusal in (
        RULES.check_bet(board, {}, key, 10),
        RULES.check_reduce(board, {}, key, 10),
        RULES.check_working(board, {}, key, 1),
    ):
        assert refusal is not None
        assert refusal.code == CrapsRefusal.NO_SUCH_BET
        assert as_clause(RULES.describe(refusal)) == f"craps has no bet {key.kind}/{key.number}"


def test_settlements_do_not_depend_on_the_order_of_the_bets() -> None:
    names = ("field", "come", "hard 6", "pass", "come 6", "any7", "place 10")
    bets = layout(*names)
    reversed_bets = dict(reversed(bets.items()))
    assert list(bets) != list(reversed_bets)
    for outcome in range(21):
        rows = RULES.settle(board_at(6), bets, outcome)
        assert rows == RULES.settle(board_at(6), reversed_bets, outcome)
        for row in rows:
            assert bets[row.before].stake + row.profit == distributed_chips(row)
