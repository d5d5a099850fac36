"""The operations of a player: the wire form of everything a click can mean (PROTOCOL 11)."""

from collections.abc import Sequence
from typing import Annotated, TypeAlias, final

import msgspec

from consensus.encoding import Record

Session = Annotated[int, msgspec.Meta(ge=0, le=1023)]
BetKind = Annotated[int, msgspec.Meta(ge=0, le=255)]
Amount = Annotated[int, msgspec.Meta(ge=0, le=2**53 - 1)]
PARTS_MAX = 64
"""Bets that one operation may place: as many as a seat usually has."""


class CreateSession(Record, frozen=True, tag=1):
    """Open a new session of the game with this registry number."""

    game: Annotated[int, msgspec.Meta(ge=0, le=255)]


class Sit(Record, frozen=True, tag=2):
    """Take the lowest free seat of a session; where none is open, sitting down at 0 opens it."""

    session: Session


class Leave(Record, frozen=True, tag=3):
    """Leave: contract bets ride, the rest comes back to the rack (R30)."""

    session: Session


class PlaceBet(Record, frozen=True, tag=4):
    """Put `amount` chips more on a bet."""

    session: Session
    kind: BetKind
    number: BetKind
    amount: Amount


class Reduce(Record, frozen=True, tag=5):
    """Take `amount` chips off a bet that allows it (R23)."""

    session: Session
    kind: BetKind
    number: BetKind
    amount: Amount


@final
class TakeDown(Record, frozen=True, tag=6):
    """Take a whole bet down."""

    session: Session
    kind: BetKind
    number: BetKind


class Working(Record, frozen=True, tag=7):
    """Call a bet on (1), off (2), or as the rules say (0)."""

    session: Session
    kind: BetKind
    number: BetKind
    working: Annotated[int, msgspec.Meta(ge=0, le=2)]


class Ready(Record, frozen=True, tag=8):
    """Say that this seat has no more bets before the roll."""

    session: Session


class Roll(Record, frozen=True, tag=9):
    """The thrower throws: closes the betting (R7)."""

    session: Session


class PassDice(Record, frozen=True, tag=10):
    """The thrower passes the dice, when the game lets it (R5)."""

    session: Session


class Tick(Record, frozen=True, tag=11):
    """Say that an agreed time has come; the state decides whether a timer fires."""

    session: Session


class Finish(Record, frozen=True, tag=12):
    """End an empty session: nobody seated, nothing on the layout."""

    session: Session


class Fund(Record, frozen=True, tag=13):
    """Put chips of the rack into the pool that pays the winners, where the players own one."""

    amount: Amount


class Withdraw(Record, frozen=True, tag=14):
    """Take chips out of the own part of the pool."""

    amount: Amount


class PlaceBets(Record, frozen=True, tag=15):
    """Put chips on several bets, each [kind, number, amount]: on all of them or on none (R27)."""

    session: Session
    parts: Annotated[
        tuple[tuple[BetKind, BetKind, Amount], ...],
        msgspec.Meta(min_length=2, max_length=PARTS_MAX),
    ]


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
    | Fund
    | Withdraw
    | PlaceBets
)
Restaking: TypeAlias = PlaceBet | Reduce | TakeDown
"""More or fewer chips on one bet: nearly all that is done at a busy table."""


def weight(operation: object) -> int:
    """Return as how many operations one counts: it may place several bets."""
    return len(operation.parts) if type(operation) is PlaceBets else 1


def weight_of(operations: Sequence[object]) -> int:
    """Return as how many they count together."""
    return sum(map(weight, operations)) if PlaceBets in map(type, operations) else len(operations)


def place(session: int, bets: Sequence[tuple[tuple[int, int], int]]) -> PlaceBet | PlaceBets:
    """Return the one operation that places these bets, each a key and chips: all or none."""
    parts = tuple((kind, number, amount) for (kind, number), amount in bets)
    return PlaceBet(session, *parts[0]) if len(parts) == 1 else PlaceBets(session, parts)


def bets_of(operation: object) -> tuple[PlaceBet, ...]:
    """Return the bets that an operation places, one by one; most place none."""
    match operation:
        case PlaceBet():
            return (operation,)
        case PlaceBets(session, parts):
            return tuple(PlaceBet(session, *part) for part in parts)
        case _:
            return ()
