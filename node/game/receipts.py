"""Results of operations and rolls, and the player-facing message for each receipt code.

A block can have thousands of receipts, so a receipt holds only a code and integers. `describe`
formats the message when it is displayed. Codes from 100 up are game-specific, and the game's rules
format those.
"""

from typing import Final, Literal, final

from consensus.encoding import Bytes32, Record
from node.game.rules import GameRules, Refusal, RefusalCode

GAME_CODES = 100
"""The first game-specific receipt code."""
RULES_FAILED: Final = "rules"
"""The `failure` of a roll in which the game's rules failed (PROTOCOL 12.5)."""


class ReceiptCode(RefusalCode):
    """The result of an operation: DONE, or why it was refused.

    Codes are on the wire; never reuse one.
    """

    DONE = 0, "done"
    NOT_A_MEMBER = 1, "player {} is not a member of this table: ask for an invite"
    UNKNOWN_OPERATION = (
        2,
        "this version does not support that operation: update the node that sent it",
    )
    BLOCK_FULL = 3, "the block is full: try again"
    TOO_MANY_OPERATIONS = (
        4,
        "the limit is {} operations per player in one block: send the rest again",
    )
    NO_GAME = 5, "this table has no game type {}: choose one that it offers"
    TOO_MANY_SESSIONS = 6, "the table's rules limit the sets of dice to {}: join an open session"
    TOO_MANY_OWN_SESSIONS = 7, "you are at the limit of {} open sessions: finish one first"
    NO_SESSION = 8, "session {} has ended or was never opened: sit to join or open one"
    ALREADY_SEATED = 9, "you already have a seat: place a bet, or leave first"
    NOT_SEATED = 10, "you have no seat: sit down first"
    NO_MORE_BETS = 11, "no more bets: the dice are out, so wait for the roll"
    INVALID_AMOUNT = 12, "{} is not a valid amount: bet 1 to {} chips"
    NOT_ENOUGH_CHIPS = 13, "you need {} chips but have only {}: bet less"
    BANK_CANNOT_COVER = (
        14,
        "the bank needs {} more chips to cover this bet but has only {} available: bet less, or "
        "wait for other bets to be decided",
    )
    TOO_MANY_BETS = 15, "you can have at most {} bets up at once: take one down first"
    NO_BET = 16, "you don't have that bet up: check your bets"
    EXCEEDS_STAKE = 17, "you can't take down {0} chips from that bet: choose 1 to {1}"
    INVALID_CALL = 18, "{} is not a valid call: use 1 (on), 2 (off) or 0 (table default)"
    NOT_SHOOTER = 19, "player {} is the shooter: wait for your turn"
    SHOOTER_NEEDS_BET = 20, "you can't roll yet: the shooter needs {needs} first"
    TOO_EARLY = 21, "the other players have {wait} left to bet: roll after that"
    NO_DICE = 22, "the dice are not ready yet: roll again in a moment"
    NO_BETS_PLACED = 23, "there are no bets on the table: place a bet to roll"
    ROLL_CALLED = 24, "the roll has already been called: wait for the dice"
    OWN_ROLL = 25, "you have called the roll, so you can't change your bets: wait for the dice"
    CANNOT_PASS_DICE = 26, "you can't pass the dice now: roll, or leave your seat"
    NO_OTHER_SHOOTER = 27, "no other player can take the dice: roll, or wait for someone to join"
    NOT_DUE = 28, "no timer has expired in this session: the next one expires in {wait}"
    NOT_EMPTY = 29, "the session is in use: it has {} occupied seats and {} chips in bets"
    NOT_IDLE = 30, "only the player who opened this session can end it now; anyone can in {wait}"
    NO_TIMER = 34, "no timer is running: timers run only while there are bets"
    EXCEEDS_BANK_SHARE = (
        37,
        "your bets would tie up {} chips of the bank, and your share is {}: bet less, or wait for "
        "some of them to be decided",
    )
    PAUSED = 45, "the table is paused: wait until it is resumed"
    NOT_PAUSED = 46, "the table is not paused: keep playing"
    PAUSE_USED = (
        47,
        "you have already paused before this roll: wait for the roll, or pause on another computer",
    )
    PAUSE_NEEDS_VOTE = 48, "only computers that vote can pause or resume: ask at one of them"
    NO_REBUYS_LEFT = (
        50,
        "you have no rebuys left, as this table allows {}: start a new game for more chips",
    )
    REBUY_NOT_NEEDED = (
        51,
        "you have {} chips, counting your bets: rebuy when you have fewer than {}",
    )
    TOO_MANY_CHIPS = 52, "the table has reached its limit of {} chips: start a new game"
    STACK_TOO_LARGE = (
        54,
        "an opening stack of {} chips is over the limit of {}: admit the player with fewer",
    )
    TOO_LATE = 57, "too late for that roll: check the table, and try again"
    CHEATED = (
        60,
        "this seat signed twice or cheated, so it can no longer vote; it can still play",
    )
    KEYS_FOR_WRONG_EPOCH = (
        62,
        "these keys are for epoch {}, but the next epoch is {}: send keys for that epoch",
    )
    KEYS_IN_USE = 63, "these keys are invalid or already in use at this table: generate new ones"
    NOT_A_VALIDATOR = 64, "only computers that vote can decide that: ask at one of them"
    TABLE_FULL = 65, "the table is full, with {} seats used: ask the host for another table"
    DUPLICATE_MEMBER = (
        66,
        "a member of this table already uses this name or a similar one, or you have already "
        "joined: if you are new here, choose another name",
    )
    APPROVED_ALREADY = 67, "you have already approved this player: more approvals are needed"
    CLOSED_TABLE = 69, "this table is closed to new players: start a new table"
    JOIN_INVALID = 70, "the join request is not valid for this table: ask to join again"
    REMOVED = 71, "the other players have removed this seat: play at another table"
    VALIDATORS_CHANGING = 72, "the table is changing which computers vote: roll again in a moment"
    GUEST = 74, "guests can't vote or manage the table: join with your own node to do that"
    VOTE_REQUESTED_TOO_OFTEN = (
        75,
        "voting has been switched on too often at this table: keep playing, and ask again in {} "
        "minutes",
    )
    LOCKED = 76, "this table is locked: ask a player with a computer to unlock it"
    NO_SUCH_PLAYER = 77, "player {} is not at this table: check the list of players"
    VOTE_IS_NEEDED = (
        78,
        "with fewer than four voting computers, no vote can remove one of them: continue at a new "
        "table without that player",
    )
    DICE_ARE_OUT = (
        80,
        "that player is waiting for the dice: try again after the roll, or pause the table first",
    )
    NOT_A_GUEST = (
        81,
        "only a guest's seat can be restored, and only for a guest: join as a new player",
    )
    PARTY_FULL = 85, "this table seats {} phones: ask the players with computers to let more in"
    OTHER_DEVICE = (
        92,
        "another device is playing with your key and already used action number {}, so your "
        "request was dropped: try again, and use only one device",
    )
    """This code and all higher ones in this enum are produced locally, and are never in a block."""
    GAME_OVER = 93, "the game is over: continue, or start a new game"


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
    needs = "a qualifying bet" if rules is None else rules.shooter_requirement
    seconds = -(-sum(receipt.values) // 1000)  # The only value of a wait is in milliseconds.
    wait = "1 second" if seconds == 1 else f"{seconds:,} seconds"
    return ReceiptCode(receipt.code).message.format(*receipt.values, needs=needs, wait=wait)
