"""The named operations of `POST /operations`, and their translation to the protocol's form.

A client names operations and bets, as in `{"op": "bet", "bet": "field", "amount": 10}`, so it needs
none of the numbers of PROTOCOL 11.8. The docstrings and descriptions here become the OpenAPI file.
"""

import difflib
from collections.abc import Mapping
from functools import lru_cache
from typing import Annotated, Literal, TypeAlias

import msgspec
from msgspec import Meta

from node.errors import ErrorCode, OperatorError
from node.game import operations as game
from node.game.params import PLAYERS_MAX
from node.game.registry import game_named
from node.game.rules import BetKey, GameRules
from node.replica import membership
from node.replica.mempool import AnyOperation

OPERATIONS_MAX = 64
"""The most operations in one request: enough for a player to repeat all of their bets at once."""
_BET_NAME_CHARS_MAX = 40
_WORKING = {"default": 0, "on": 1, "off": 2}
_STAY = {None: 0, True: game.STAY_READY, False: game.STOP_STAYING_READY}

BetName = Annotated[
    str,
    Meta(
        max_length=_BET_NAME_CHARS_MAX,
        description="A `name` from the table's `betting_areas` or `bet_controls`.",
        examples=["field", "place 6"],
    ),
]
Chips = Annotated[game.Amount, Meta(description="A number of chips.")]


class _Named(msgspec.Struct, frozen=True, kw_only=True, tag_field="op", forbid_unknown_fields=True):
    """Base class of the operations that a client selects by name, in the JSON field `op`."""


class _InSession(_Named, frozen=True, kw_only=True):
    """Base class of the operations that apply to one of the table's open sessions."""

    session: Annotated[
        game.Session | None,
        Meta(description="The session, if several are open. The default is the view's `session`."),
    ] = None


class _ForRoll(_InSession, frozen=True, kw_only=True):
    """Base class of the operations that can name a roll, and are refused after that roll."""

    roll: Annotated[
        game.RollNumber,
        Meta(description="The view's `rolls` + 1, to be refused after that roll. 0 is any roll."),
    ] = 0


class SitOperation(_InSession, frozen=True, tag="sit"):
    """Take a seat. If no session is open, this opens one."""


class LeaveOperation(_InSession, frozen=True, tag="leave"):
    """Give up the seat. Contract bets stay up, and all other bets return to the stack."""


class BetOperation(_ForRoll, frozen=True, tag="bet"):
    """Make a bet, or add chips to a bet that is already up."""

    bet: BetName
    amount: Chips


class BetPart(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One of several bets that are made together."""

    bet: BetName
    amount: Chips


class BetsOperation(_ForRoll, frozen=True, tag="bets"):
    """Make several bets, such as the parts of a combination. Either all are accepted or none."""

    bets: Annotated[tuple[BetPart, ...], Meta(min_length=1, max_length=game.PARTS_MAX)]


class TakeDownOperation(_ForRoll, frozen=True, tag="take_down"):
    """Take `amount` chips off a bet. Without `amount`, take down the whole bet."""

    bet: BetName
    amount: Chips | None = None


class CallOperation(_ForRoll, frozen=True, tag="call"):
    """Call a bet on or off for the coming rolls, or restore the game's default."""

    bet: BetName
    working: Literal["on", "off", "default"]


class ReadyOperation(_ForRoll, frozen=True, tag="ready"):
    """Declare that the player has finished betting for the next roll.

    Without `stay`, this applies to the next roll only. `stay` true makes the player count as ready
    for every roll, and `stay` false turns that setting off.
    """

    stay: bool | None = None


class RollOperation(_ForRoll, frozen=True, tag="roll"):
    """Roll the dice, which closes the betting. Only the shooter may do this."""


class PassDiceOperation(_ForRoll, frozen=True, tag="pass_dice"):
    """Pass the dice to the next player."""


class FinishSessionOperation(_InSession, frozen=True, tag="finish_session"):
    """Close a session that has no seated players and no bets. The table stays open."""


class OpenSessionOperation(_Named, frozen=True, tag="open_session"):
    """Open another session at the table. It appears in the view's `sessions`."""


class RebuyOperation(_Named, frozen=True, tag="rebuy"):
    """Top the player's chips up to the buy-in."""


class EndGameOperation(_Named, frozen=True, tag="end_game"):
    """Vote to end play at the whole table. It takes a majority of the validators."""


class RemoveGuestsOperation(_Named, frozen=True, tag="remove_guests"):
    """Agree to a motion to remove several phones. `guests` is copied from the view's `motions`."""

    guests: Annotated[str, Meta(pattern=r"^([0-9a-f]{2})*$", max_length=PLAYERS_MAX // 4)]


class LockOperation(_Named, frozen=True, tag="lock"):
    """Stop admitting new players."""


class UnlockOperation(_Named, frozen=True, tag="unlock"):
    """Admit new players again."""


class PauseOperation(_Named, frozen=True, tag="pause"):
    """Pause all sessions at the table."""


class ResumeOperation(_Named, frozen=True, tag="resume"):
    """Resume play after a pause."""


NamedOperation: TypeAlias = (
    SitOperation | LeaveOperation | BetOperation | BetsOperation | TakeDownOperation
    | CallOperation | ReadyOperation | RollOperation | PassDiceOperation | FinishSessionOperation
    | OpenSessionOperation | RebuyOperation | EndGameOperation | LockOperation | UnlockOperation
    | PauseOperation | ResumeOperation | RemoveGuestsOperation
)  # fmt: skip
OperationsRequest: TypeAlias = (
    NamedOperation
    | Annotated[tuple[NamedOperation, ...], Meta(min_length=1, max_length=OPERATIONS_MAX)]
)
"""The body of `POST /operations`: one operation, or several that are applied in order."""


def needs_default_session(operation: NamedOperation) -> bool:
    """Return True if the operation applies to a session and does not say to which."""
    return isinstance(operation, _InSession) and operation.session is None


def to_protocol(operation: NamedOperation, rules: GameRules, default_session: int) -> AnyOperation:
    """Return the operation that the node signs. The table decides whether it is allowed now.

    Raises:
        OperatorError: The operation names a bet that the game does not have.
    """
    named = operation.session if isinstance(operation, _InSession) else None
    translated = _translate(operation, rules, default_session if named is None else named)
    return game.for_roll(translated, operation.roll if isinstance(operation, _ForRoll) else 0)


def _translate(operation: NamedOperation, rules: GameRules, session: int) -> AnyOperation:
    match operation:
        case SitOperation():
            return game.Sit(session)
        case LeaveOperation():
            return game.Leave(session)
        case BetOperation(bet=bet, amount=amount):
            return game.PlaceBet(session, *_key_of(bet, rules), amount)
        case BetsOperation(bets=parts):
            return game.place(session, [(_key_of(part.bet, rules), part.amount) for part in parts])
        case TakeDownOperation(bet=bet, amount=amount):
            key = _key_of(bet, rules)
            if amount is None:
                return game.TakeDown(session, *key)
            return game.Reduce(session, *key, amount)
        case CallOperation(bet=bet, working=working):
            return game.Working(session, *_key_of(bet, rules), _WORKING[working])
        case ReadyOperation(stay=stay):
            return game.Ready(session, _STAY[stay])
        case RollOperation():
            return game.Roll(session)
        case PassDiceOperation():
            return game.PassDice(session)
        case FinishSessionOperation():
            return game.Finish(session)
        case OpenSessionOperation():
            return game.CreateSession(game_named(rules.name).number)
        case RebuyOperation():
            return game.Rebuy()
        case EndGameOperation():
            return membership.EndGame()
        case RemoveGuestsOperation(guests=guests):
            return membership.RemoveGuests(bytes.fromhex(guests))
        case LockOperation() | UnlockOperation():
            return membership.SetLocked(int(isinstance(operation, LockOperation)))
        case PauseOperation() | ResumeOperation():
            return game.SetPaused(int(isinstance(operation, PauseOperation)))


@lru_cache(maxsize=8)
def _keys_by_name(rules: GameRules) -> Mapping[str, BetKey]:
    return {rules.bet_name(key): key for key in rules.bet_keys}


def _key_of(name: str, rules: GameRules) -> BetKey:
    keys = _keys_by_name(rules)
    if name not in keys:
        similar = difflib.get_close_matches(name.lower(), keys, 1)
        raise OperatorError(
            f"{rules.name} has no bet {name!r}: use a name from the table's `betting_areas`"
            + "".join(f", such as {match!r}" for match in similar),
            ErrorCode.INVALID,
        )
    return keys[name]
