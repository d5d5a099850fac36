"""Player-facing messages for receipts, and the encoding of block results."""

import re

import pytest

from consensus.encoding import decode_as, encode
from node.game.craps import refusals
from node.game.craps.bets import CrapsBet
from node.game.craps.refusals import CrapsRefusal
from node.game.one_roll import OneRollRefusal
from node.game.operations import PlaceBet, Ready, Roll, TakeDown
from node.game.receipts import (
    GAME_CODES,
    BlockResult,
    Receipt,
    ReceiptCode,
    ReturnedBet,
    RollResult,
    describe,
    receipt_text,
)
from node.game.rules import Refusal
from node.texts import Text
from tests.node.game.tables import GameHarness, with_bank
from tests.node.game.tiny import FIELD, RIDE, STAY, UNIT

VALUES: dict[ReceiptCode, tuple[int, ...]] = {
    ReceiptCode.OTHER_DEVICE: (17,),
    ReceiptCode.VOTE_REQUESTED_TOO_OFTEN: (42,),
    ReceiptCode.NOT_A_MEMBER: (9,),
    ReceiptCode.TOO_MANY_OPERATIONS: (4_096,),
    ReceiptCode.NO_GAME: (2,),
    ReceiptCode.TOO_MANY_SESSIONS: (100,),
    ReceiptCode.TOO_MANY_OWN_SESSIONS: (32,),
    ReceiptCode.NO_SESSION: (7,),
    ReceiptCode.INVALID_AMOUNT: (0, 2**53 - 1),
    ReceiptCode.NOT_ENOUGH_CHIPS: (40, 25),
    ReceiptCode.BANK_CANNOT_COVER: (300, 120),
    ReceiptCode.TOO_MANY_BETS: (64,),
    ReceiptCode.EXCEEDS_STAKE: (30, 20),
    ReceiptCode.INVALID_CALL: (3,),
    ReceiptCode.NOT_SHOOTER: (2,),
    ReceiptCode.NOT_EMPTY: (2, 50),
}


@pytest.mark.parametrize("code", ReceiptCode)
def test_every_receipt_code_has_a_message_that_includes_its_values(code: ReceiptCode) -> None:
    values = VALUES.get(code, ())
    message = describe(Receipt(code, values or (91, 92)))
    assert all(f"{value:,}" in message for value in values)
    assert "{" not in message
    assert message[0].islower() or message[0].isdigit()
    # Every refusal has two parts: the reason, and what to do about it.
    assert code == ReceiptCode.DONE or ": " in message or ", " in message or "; " in message


@pytest.mark.parametrize("code", [ReceiptCode.TOO_EARLY, ReceiptCode.NOT_DUE, ReceiptCode.NOT_IDLE])
def test_wait_is_given_in_seconds_and_rounded_up(code: ReceiptCode) -> None:
    assert " 15 seconds" in describe(Receipt(code, (14_192,)))
    assert re.search(r" 1 second\b", describe(Receipt(code, (1,))))


@pytest.mark.parametrize("code", CrapsRefusal)
def test_every_craps_refusal_fills_its_placeholders(code: CrapsRefusal) -> None:
    assert "{" not in str(refusals.describe(Refusal(code, (CrapsBet.COME_ODDS, 6, 7, 5, 10))))


@pytest.mark.parametrize("code", OneRollRefusal)
def test_every_one_roll_refusal_fills_its_placeholders(code: OneRollRefusal) -> None:
    assert "{" not in str(code.text(7, 5, bet="small", game="sicbo"))


def test_receipt_is_a_sentence_for_the_page_and_a_clause_for_the_terminal() -> None:
    receipt = Receipt(ReceiptCode.NOT_ENOUGH_CHIPS, (1, 0))
    assert receipt_text(receipt) == Text("receipt_not_enough_chips", {"count": 1, "stack": 0})
    assert str(receipt_text(receipt)) == "You need 1 chip but have only 0: bet less."
    assert describe(receipt) == "you need 1 chip but have only 0: bet less"


def test_shared_receipt_codes_are_below_the_game_specific_range() -> None:
    assert max(ReceiptCode) < GAME_CODES


def test_game_specific_refusal_gets_its_message_from_the_games_rules() -> None:
    game = GameHarness().open_session(0)
    receipt = game.expect_refusal(0, PlaceBet(0, STAY, 3, 5))
    assert (receipt.code, receipt.values) == (UNIT, (5, 6))
    assert describe(receipt, game.state.rules_of(0)) == f"tiny refusal {UNIT}"
    assert describe(receipt) == f"refused by the rules of the game (code {UNIT})"


def test_rules_of_a_nonexistent_session_are_none() -> None:
    assert GameHarness().state.rules_of(0) is None
    assert GameHarness().state.rules_of(-1) is None


def test_block_result_records_the_roll_and_round_trips_through_its_encoding() -> None:
    game = GameHarness(params=with_bank(12)).open_session(0, 1)
    game.bet(0, STAY, 6, 4)
    game.bet(0, RIDE, 1)
    game.expect_ok((1, Ready(0)), (0, Roll(0)))
    (receipt,) = game.run_block((1, PlaceBet(0, FIELD, 0, 1)), outcomes=[(0, 3)])
    result = BlockResult(
        game.state.height,
        game.state.time_ms,
        ((1, 1, (receipt,)),),
        tuple(game.results),
        game.closed,
    )
    roll = result.rolls[0]
    assert (roll.dice, roll.board_before, roll.board) == ((4,), (0, 0), (1, 4))
    assert (roll.session, roll.serial, roll.number) == (0, game.session().serial, 1)
    assert [(bet.kind, bet.profit, bet.returned, bet.left) for bet in roll.bets] == [
        (STAY, 7, 7, 6)
    ]
    assert roll.returned == (ReturnedBet(0, 0, STAY, 4, 6),)
    assert decode_as(encode(result), BlockResult) == result
    assert decode_as(encode(roll), RollResult) == roll


def test_take_down_receipt_contains_the_number_of_chips_returned() -> None:
    game = GameHarness().open_session(0)
    game.bet(0, FIELD, 25)
    assert game.expect_ok((0, TakeDown(0, FIELD, 0))) == [(25,)]
