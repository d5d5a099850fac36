"""Results of operations and rolls, and the player-facing message for each receipt code.

A block can have thousands of receipts, so a receipt holds only a code and integers. `describe`
formats the message when it is displayed. Codes from 100 up are game-specific, and the game's rules
format those.
"""

from typing import Final, Literal, final

from consensus.encoding import Bytes32, Record
from node.game.rules import GameRules, Refusal, RefusalCode
from node.texts import Text, Wording, as_clause

GAME_CODES = 100
"""The first game-specific receipt code."""
RULES_FAILED: Final = "rules"
"""The `failure` of a roll in which the game's rules failed (PROTOCOL 12.5)."""


class ReceiptCode(RefusalCode):
    """The result of an operation: DONE, or why it was refused.

    Codes are on the wire; never reuse one.
    """

    DONE = 0, Text("receipt_done")
    NOT_A_MEMBER = 1, Text("receipt_not_a_member"), "player"
    UNKNOWN_OPERATION = 2, Text("receipt_unknown_operation")
    BLOCK_FULL = 3, Text("receipt_block_full")
    TOO_MANY_OPERATIONS = 4, Text("receipt_too_many_operations"), "count"
    NO_GAME = 5, Text("receipt_no_game"), "game"
    TOO_MANY_SESSIONS = 6, Text("receipt_too_many_sessions"), "limit"
    TOO_MANY_OWN_SESSIONS = 7, Text("receipt_too_many_own_sessions"), "count"
    NO_SESSION = 8, Text("receipt_no_session"), "session"
    ALREADY_SEATED = 9, Text("receipt_already_seated")
    NOT_SEATED = 10, Text("receipt_not_seated")
    NO_MORE_BETS = 11, Text("receipt_no_more_bets")
    INVALID_AMOUNT = 12, Text("receipt_invalid_amount"), "amount", "count"
    NOT_ENOUGH_CHIPS = 13, Text("receipt_not_enough_chips"), "count", "stack"
    BANK_CANNOT_COVER = 14, Text("receipt_bank_cannot_cover"), "count", "available"
    TOO_MANY_BETS = 15, Text("receipt_too_many_bets"), "count"
    NO_BET = 16, Text("receipt_no_bet")
    EXCEEDS_STAKE = 17, Text("receipt_exceeds_stake"), "count", "stake"
    INVALID_CALL = 18, Text("receipt_invalid_call"), "call"
    NOT_SHOOTER = 19, Text("receipt_not_shooter"), "player"
    SHOOTER_NEEDS_BET = 20, Text("receipt_shooter_needs_bet")
    TOO_EARLY = 21, Text("receipt_too_early")
    NO_DICE = 22, Text("receipt_no_dice")
    NO_BETS_PLACED = 23, Text("receipt_no_bets_placed")
    ROLL_CALLED = 24, Text("receipt_roll_called")
    OWN_ROLL = 25, Text("receipt_own_roll")
    CANNOT_PASS_DICE = 26, Text("receipt_cannot_pass_dice")
    NO_OTHER_SHOOTER = 27, Text("receipt_no_other_shooter")
    NOT_DUE = 28, Text("receipt_not_due")
    NOT_EMPTY = 29, Text("receipt_not_empty"), "count", "chips"
    NOT_IDLE = 30, Text("receipt_not_idle")
    NO_TIMER = 34, Text("receipt_no_timer")
    EXCEEDS_BANK_SHARE = 37, Text("receipt_exceeds_bank_share"), "count", "share"
    PAUSED = 45, Text("receipt_paused")
    NOT_PAUSED = 46, Text("receipt_not_paused")
    PAUSE_USED = 47, Text("receipt_pause_used")
    PAUSE_NEEDS_VOTE = 48, Text("receipt_pause_needs_vote")
    NO_REBUYS_LEFT = 50, Text("receipt_no_rebuys_left"), "limit"
    REBUY_NOT_NEEDED = 51, Text("receipt_rebuy_not_needed"), "count", "limit"
    TOO_MANY_CHIPS = 52, Text("receipt_too_many_chips"), "count"
    STACK_TOO_LARGE = 54, Text("receipt_stack_too_large"), "count", "limit"
    TOO_LATE = 57, Text("receipt_too_late")
    CHEATED = 60, Text("receipt_cheated")
    KEYS_FOR_WRONG_EPOCH = 62, Text("receipt_keys_for_wrong_epoch"), "epoch", "next"
    KEYS_IN_USE = 63, Text("receipt_keys_in_use")
    NOT_A_VALIDATOR = 64, Text("receipt_not_a_validator")
    TABLE_FULL = 65, Text("receipt_table_full"), "count"
    DUPLICATE_MEMBER = 66, Text("receipt_duplicate_member")
    APPROVED_ALREADY = 67, Text("receipt_approved_already")
    CLOSED_TABLE = 69, Text("receipt_closed_table")
    JOIN_INVALID = 70, Text("receipt_join_invalid")
    REMOVED = 71, Text("receipt_removed")
    VALIDATORS_CHANGING = 72, Text("receipt_validators_changing")
    GUEST = 74, Text("receipt_guest")
    VOTE_REQUESTED_TOO_OFTEN = 75, Text("receipt_vote_requested_too_often"), "count"
    LOCKED = 76, Text("receipt_locked")
    NO_SUCH_PLAYER = 77, Text("receipt_no_such_player"), "player"
    VOTE_IS_NEEDED = 78, Text("receipt_vote_is_needed")
    DICE_ARE_OUT = 80, Text("receipt_dice_are_out")
    NOT_A_GUEST = 81, Text("receipt_not_a_guest")
    PARTY_FULL = 85, Text("receipt_party_full"), "count"
    OTHER_DEVICE = 92, Text("receipt_other_device"), "number"
    """This code and all higher ones in this enum are produced locally, and are never in a block."""
    GAME_OVER = 93, Text("receipt_game_over")


@final
class Receipt(Record, frozen=True, cache_hash=True):
    """The result of one operation. Code 0 is success; `values` fill in the code's message."""

    code: int
    values: tuple[int, ...] = ()


class BetResult(Record, frozen=True):
    """The result of one roll for one player's bet.

    `returned` went to the stack, and includes the profit minus the `rake`. `profit` came from the
    bank. `lost`, `vig` and `rake` went to the bank. `left` and `left_vig` stay on the layout under
    `new_kind` and `new_number`.
    """

    player: int
    kind: int
    number: int
    lost: int
    profit: int
    vig: int
    rake: int
    returned: int
    new_kind: int
    new_number: int
    left: int
    left_vig: int


class ReturnedBet(Record, frozen=True):
    """A bet refunded after a roll, because the bank cannot cover it or the game's rules crashed."""

    session: int
    player: int
    kind: int
    number: int
    chips: int


class Posting(Record, frozen=True):
    """A transfer of chips between two ledger accounts: `treasury.BANK`, `LAYOUT` or a stack."""

    debit: int
    credit: int
    amount: int


class RollResult(Record, frozen=True, cache_hash=True, weakref=True, gc=True):
    """The result of one settled roll.

    Attributes:
        serial: The session's unique id.
        number: The count of rolls in the session, including this one.
        shooter: A tuple with the player who rolled, or empty if there was none.
        next_shooter: A tuple with the player who has the dice now, or empty.
        hand_ended: 1 if the roll ended the shooter's hand (R4).
        seed: The hash of the beacon proof that determined the dice (PROTOCOL 11.6). It prevents
            anyone from presenting a different proof for this roll.
        failure: `RULES_FAILED` if the game's rules raised an exception during settlement, or "".
            After a failure, nothing is won or lost, and every bet is refunded.
    """

    session: int
    serial: int
    number: int
    outcome: int
    dice: tuple[int, ...]
    board_before: tuple[int, ...]
    board: tuple[int, ...]
    shooter: tuple[int, ...]
    next_shooter: tuple[int, ...]
    hand_ended: int
    bets: tuple[BetResult, ...]
    returned: tuple[ReturnedBet, ...]
    postings: tuple[Posting, ...]
    seed: Bytes32
    failure: Literal["", "rules"] = ""


class BlockResult(Record, frozen=True):
    """The result of executing one block.

    Attributes:
        actions: The player, sequence number and receipts of each action.
        rolls: The rolls that the block settled.
        closed: The sessions whose betting closed in this block.
        voters: The validator keys of the next epoch, if this block seals an epoch.
        failures: Descriptions of exceptions raised by a game's rules. They are for the local log
            only, and are not part of the replicated state.
    """

    height: int
    time_ms: int
    actions: tuple[tuple[int, int, tuple[Receipt, ...]], ...]
    rolls: tuple[RollResult, ...]
    closed: tuple[int, ...]
    voters: tuple[bytes, ...] = ()
    failures: tuple[str, ...] = ()


DONE = Receipt(ReceiptCode.DONE)


def describe(receipt: Receipt, rules: GameRules | None = None) -> str:
    """Return `receipt_text` as an English clause."""
    return as_clause(receipt_text(receipt, rules))


def receipt_text(receipt: Receipt, rules: GameRules | None = None) -> Wording:
    """Return the player-facing message for a receipt: why it was refused, and what to do.

    Args:
        receipt: The receipt to describe.
        rules: The rules of the operation's session. Without them, a game-specific refusal is
            reported only by its code.
    """
    if receipt.code >= GAME_CODES:
        if rules is not None:
            return rules.describe(Refusal(receipt.code, receipt.values))
        return f"refused by the rules of the game (code {receipt.code})"
    match code := ReceiptCode(receipt.code):
        case ReceiptCode.SHOOTER_NEEDS_BET:
            bet = Text("shooter_bet_qualifying") if rules is None else rules.shooter_requirement
            return code.text(bet=bet)
        case ReceiptCode.TOO_EARLY | ReceiptCode.NOT_DUE | ReceiptCode.NOT_IDLE:
            wait_ms = sum(receipt.values)
            return code.text(count=-(-wait_ms // 1000))
        case _:
            return code.text(*receipt.values)
