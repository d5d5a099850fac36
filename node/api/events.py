"""The events that `Player.events` yields."""

from typing import TypeAlias

import msgspec


class Event(msgspec.Struct, frozen=True, kw_only=True):
    """What all events have.

    Attributes:
        game: The id of the game, which is that of its first table.
        table: The id of the table, as in `TableView.chain`. Continue moves a game to a new table.
        block: The block's height. Heights go on after Continue, and start again in a new game.
        time_ms: The block's time, in milliseconds since the Unix epoch.
        cursor: Pass this text to `Player.events` to get the events that follow this one.
    """

    game: str
    table: str
    block: int
    time_ms: int
    cursor: str


class BetPlaced(Event, frozen=True, kw_only=True):
    """Event: the table has accepted a bet, or more chips for an existing bet.

    Attributes:
        id: The id that `Session.bet` returns, and that `bitcraps prove` and `bitcraps log` take.
            If one call places several bets, their ids end with a further `.0`, `.1` and so on.
        session: The session's number.
        player: The player's nickname.
        bet: The bet's name, such as `pass` or `place 6`.
        chips: The chips that were added to the bet.
    """

    id: str
    session: int
    player: str
    bet: str
    chips: int


class BetTakenDown(Event, frozen=True, kw_only=True):
    """Event: a bet or a part of it has returned to the stack without a roll.

    That also happens to the odds of a bet that is taken down, and when a player leaves a seat.

    Attributes:
        id: As in `Payout`.
        session: The session's number.
        player: The player's nickname.
        bet: The bet's name.
        chips: The chips that were taken off the bet.
    """

    id: str
    session: int
    player: str
    bet: str
    chips: int


class Payout(msgspec.Struct, frozen=True, kw_only=True):
    """What a roll did to one bet.

    Attributes:
        player: The player's nickname.
        bet: The bet's name.
        chips: The profit, or the loss as a negative number. It is 0 if the bet was returned, or
            has moved as a come bet does.
        id: What `Session.bet` returned for the bet's first chips. It is "" if an earlier roll has
            moved or paid the bet, because the table then forgets its origin.
    """

    player: str
    bet: str
    chips: int
    id: str = ""


class DiceRolled(Event, frozen=True, kw_only=True):
    """Event: a roll is settled, and the stacks include its payouts.

    Attributes:
        session: The session's number.
        number: The roll's number in its session, from 1.
        dice: The face of each die. If the game draws an outcome instead, only its index.
        outcome: At a game from a package, the name of the outcome; otherwise "".
        payouts: The bets that the roll decided or moved. All other bets stay up.
    """

    session: int
    number: int
    dice: tuple[int, ...]
    payouts: tuple[Payout, ...]
    outcome: str = ""


class PlayerJoined(Event, frozen=True, kw_only=True):
    """Event: the running table has admitted a computer or a phone. Its founders have no such event.

    Attributes:
        player: The player's nickname.
    """

    player: str


class PlayerSat(Event, frozen=True, kw_only=True):
    """Event: a player has taken a seat.

    Attributes:
        session: The session's number.
        player: The player's nickname.
    """

    session: int
    player: str


class PlayerLeft(Event, frozen=True, kw_only=True):
    """Event: a player has given up a seat, or has lost it through absence or removal.

    Bets that cannot be taken down stay up, and are paid as usual.

    Attributes:
        session: The session's number.
        player: The player's nickname.
    """

    session: int
    player: str


class PlayerRemoved(Event, frozen=True, kw_only=True):
    """Event: a player is no longer a member of the table, such as after a vote to remove them.

    Attributes:
        player: The player's nickname.
    """

    player: str


class GameEnded(Event, frozen=True, kw_only=True):
    """Event: the game is over. Its result is complete, even if events were dropped.

    A game that its players abandon for a new one has no such event.

    Attributes:
        results: The chips that each player has won, or lost if negative, by nickname and from the
            first place down. Bets that were still up count at their cash value.
        winners: The players in first place. It is empty if fewer than two have bet, or if a match
            has ended early.
    """

    results: dict[str, int]
    winners: tuple[str, ...]


class EventsDropped(Event, frozen=True):
    """Event: the node lacks some blocks, so events may be missing here.

    It also reports that the game was continued from an earlier block, so that the latest events no
    longer count. In both cases, correct your totals with `Player.view` or with `GameEnded`.

    `block` is the first block that is concerned, and `time_ms` is 0.

    Attributes:
        count: The number of missing blocks, or 0 if that is unknown.
    """

    count: int


TableEvent: TypeAlias = (
    BetPlaced
    | BetTakenDown
    | DiceRolled
    | PlayerJoined
    | PlayerSat
    | PlayerLeft
    | PlayerRemoved
    | GameEnded
    | EventsDropped
)
