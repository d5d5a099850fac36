"""Wire format of the game operations that a player can submit (PROTOCOL 11)."""

from collections.abc import Iterable, Sequence
from typing import Annotated, TypeAlias

import msgspec
from msgspec.structs import replace

from consensus.encoding import Record

Session = Annotated[int, msgspec.Meta(ge=0, le=1023)]
BetKind = Annotated[int, msgspec.Meta(ge=0, le=255)]
Amount = Annotated[int, msgspec.Meta(ge=0, le=2**53 - 1)]
RollNumber = Annotated[int, msgspec.Meta(ge=0, le=2**32 - 1)]
"""The number of the roll that an operation is meant for, or 0 if it is valid for any roll.

Each session counts its rolls from 1. The operation is refused once betting for that roll has closed
(PROTOCOL 12.4).
"""
STAY_READY, STOP_STAYING_READY = 1, 2
PARTS_MAX = 64
"""The most bets in one `PlaceBets` operation; equal to the default limit per seat."""


class CreateSession(Record, frozen=True, tag=1):
    """Open a new session, which has its own dice, seats and bets.

    `game` is the number of the game to play, as listed in `node.game.registry`.
    """

    game: Annotated[int, msgspec.Meta(ge=0, le=255)]


class Sit(Record, frozen=True, tag=2):
    """Take the lowest free seat in a session.

    If the table has no open session, a `Sit` for session 0 first opens that session.
    """

    session: Session


class Leave(Record, frozen=True, tag=3):
    """Leave a session. Contract bets stay up, and all other bets return to the stack (R30)."""

    session: Session


class PlaceBet(Record, frozen=True, tag=4):
    """Make a bet of `amount` chips, or add that many chips to an existing bet."""

    session: Session
    kind: BetKind
    number: BetKind
    amount: Amount
    roll: RollNumber = 0


class Reduce(Record, frozen=True, tag=5):
    """Take `amount` chips off a bet, if the rules allow it (R23)."""

    session: Session
    kind: BetKind
    number: BetKind
    amount: Amount
    roll: RollNumber = 0


class TakeDown(Record, frozen=True, tag=6):
    """Take down a whole bet and return its chips to the stack."""

    session: Session
    kind: BetKind
    number: BetKind
    roll: RollNumber = 0


class Working(Record, frozen=True, tag=7):
    """Turn a bet on (1) or off (2), or restore the game's default (0).

    A bet that is off neither wins nor loses.
    """

    session: Session
    kind: BetKind
    number: BetKind
    working: Annotated[int, msgspec.Meta(ge=0, le=2)]
    roll: RollNumber = 0


class Ready(Record, frozen=True, tag=8):
    """Tell the table that it need not wait for this player to bet.

    With `stay` 0, that applies to the next roll only. With `STAY_READY`, it applies to every roll,
    until the player sends `STOP_STAYING_READY`.
    """

    session: Session
    stay: Annotated[int, msgspec.Meta(ge=0, le=2)] = 0
    roll: RollNumber = 0


class Roll(Record, frozen=True, tag=9):
    """Roll the dice, which closes the betting. Only the shooter may do this (R7)."""

    session: Session
    roll: RollNumber = 0


class PassDice(Record, frozen=True, tag=10):
    """Pass the dice to the next player, if the rules allow the shooter to do so now (R5)."""

    session: Session
    roll: RollNumber = 0


class Tick(Record, frozen=True, tag=11):
    """Fire any timer of the session that has expired by the block's timestamp."""

    session: Session


class Finish(Record, frozen=True, tag=12):
    """Close a session that has no seated players and no bets."""

    session: Session


class PlaceBets(Record, frozen=True, tag=15):
    """Make several bets atomically: all or none. Each part is [kind, number, amount] (R27)."""

    session: Session
    parts: Annotated[
        tuple[tuple[BetKind, BetKind, Amount], ...],
        msgspec.Meta(min_length=2, max_length=PARTS_MAX),
    ]
    roll: RollNumber = 0


class Rebuy(Record, frozen=True, tag=16):
    """Give the player new chips, so that their stack and bets add up to the table's buy-in.

    The new chips count as bought, not as winnings.
    """


class SetPaused(Record, frozen=True, tag=26):
    """Pause (1) or resume (0) all sessions at the table. Only a validator may (PROTOCOL 12.4)."""

    paused: Annotated[int, msgspec.Meta(ge=0, le=1)]


Operation: TypeAlias = (
    CreateSession
    | Sit
    | Leave
    | PlaceBet
    | Reduce
    | TakeDown
    | Working
    | Ready
    | Roll
    | PassDice
    | Tick
    | Finish
    | PlaceBets
    | Rebuy
    | SetPaused
)


def weight(operation: object) -> int:
    """Return an operation's weight for block limits: 1, or one per bet for `PlaceBets`."""
    return len(operation.parts) if type(operation) is PlaceBets else 1


def total_weight(operations: Sequence[object]) -> int:
    """Return the total `weight` of the operations."""
    return sum(map(weight, operations))


def for_roll[AnyRecord: Record](operation: AnyRecord, roll: int) -> AnyRecord:
    """Return a copy of an operation that is valid only for roll number `roll`.

    An operation without a `roll` field is returned unchanged. See `RollNumber`.
    """
    return replace(operation, roll=roll) if hasattr(operation, "roll") else operation


BET_OPERATIONS = (PlaceBet, PlaceBets, Reduce, TakeDown, Working)
"""The operations that make, take down or call a bet."""


def place(session: int, bets: Sequence[tuple[tuple[int, int], int]]) -> PlaceBet | PlaceBets:
    """Return a single operation that makes all the (key, chips) bets atomically."""
    parts = tuple((kind, number, amount) for (kind, number), amount in bets)
    return PlaceBet(session, *parts[0]) if len(parts) == 1 else PlaceBets(session, parts)


def has_bet(operations: Iterable[object]) -> bool:
    """Return True if any of the operations makes a bet, or adds chips to one."""
    return any(map(bets_of, operations))


def bets_of(operation: object) -> tuple[PlaceBet, ...]:
    """Return each bet that an operation makes as a `PlaceBet`; empty if it makes none."""
    match operation:
        case PlaceBet():
            return (operation,)
        case PlaceBets(session, parts):
            return tuple(PlaceBet(session, *part) for part in parts)
        case _:
            return ()
