"""The kinds of craps bets: their wire numbers, limit classes and valid bet keys.

A bet is identified by `BetKey(kind, number)`, where the number is 0 if the bet has none. A come or
don't come bet has number 0 in the come box, and takes its number when it travels. A hop's number is
10 * the lower die + the higher die.
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import NamedTuple

from node.game.craps.dice import PAIRS
from node.game.rules import BetKey


class CrapsBet(IntEnum):
    """The kinds of craps bets. Each value identifies its kind in encoded messages."""

    PASS = 1
    DONT_PASS = 2
    COME = 3
    DONT_COME = 4
    PASS_ODDS = 5
    DONT_PASS_ODDS = 6
    COME_ODDS = 7
    DONT_COME_ODDS = 8
    PLACE = 9
    PLACE_LOSE = 10
    BUY = 11
    LAY = 12
    PUT = 13
    PUT_ODDS = 14
    BIG = 15
    FIELD = 16
    HARD = 17
    ANY_SEVEN = 18
    ANY_CRAPS = 19
    HORN = 20
    """A single horn number: aces (2), ace-deuce (3), yo (11) or boxcars (12)."""
    HOP = 21
    NEXT = 22
    YES = 23
    NO = 24
    REPEAT = 25
    FIRE = 26
    SMALL = 27
    TALL = 28
    ALL = 29
    MUGGSY = 30
    HOT_ROLLER = 31
    TWICE_HARD = 32
    RIDE_LINE = 33
    REPLAY = 34
    DOUBLES = 35


class LimitClass(IntEnum):
    """A group of bets that share a minimum and a maximum stake (R10).

    Odds bets are in no group. Their limit depends on the flat bet to which they are added.
    """

    LINE = 0
    NUMBER = 1
    FIELD = 2
    CENTER = 3
    FEATURE = 4


POINTS = (4, 5, 6, 8, 9, 10)
CRAPLESS_POINTS = (2, 3, 4, 5, 6, 8, 9, 10, 11, 12)
TOTALS = (2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12)
HARD_NUMBERS = (4, 6, 8, 10)
HORN_NUMBERS = (2, 3, 11, 12)
CRAPS_NUMBERS = (2, 3, 12)
SMALL_NUMBERS = (2, 3, 4, 5, 6)
TALL_NUMBERS = (8, 9, 10, 11, 12)

FLAT_OF: Mapping[CrapsBet, CrapsBet] = {
    CrapsBet.PASS_ODDS: CrapsBet.PASS,
    CrapsBet.DONT_PASS_ODDS: CrapsBet.DONT_PASS,
    CrapsBet.COME_ODDS: CrapsBet.COME,
    CrapsBet.DONT_COME_ODDS: CrapsBet.DONT_COME,
    CrapsBet.PUT_ODDS: CrapsBet.PUT,
}
"""For each kind of odds bet, the flat (base) bet that it needs on the same number (R17)."""
ODDS_OF: Mapping[int, CrapsBet] = {flat: odds for odds, flat in FLAT_OF.items()}
LAID_ODDS = (CrapsBet.DONT_PASS_ODDS, CrapsBet.DONT_COME_ODDS)
"""The odds bets that win if a 7 is rolled before their number.

The table's odds limit applies to the amount that they can win, not to their stake (R18).
"""

TRAVELING_KINDS = (CrapsBet.COME, CrapsBet.DONT_COME, CrapsBet.TWICE_HARD)
"""Bets that are made without a number, and that get their number from a later roll."""
_HOP_NUMBERS = tuple(low * 10 + high for low, high in PAIRS)


class KindInfo(NamedTuple):
    """The facts about one kind of bet that no house option changes.

    Attributes:
        keyword: The word with which a player makes the bet.
        name: Its full name.
        limit_class: None for odds, which are limited by their flat bet.
        numbers: The numbers that its keys can have.
        since: The first rules version that has this bet, or 0 if every version has it.
    """

    keyword: str
    name: str
    limit_class: LimitClass | None
    numbers: tuple[int, ...] = (0,)
    since: int = 0


KINDS: Mapping[CrapsBet, KindInfo] = {
    CrapsBet.PASS: KindInfo("pass", "pass line", LimitClass.LINE),
    CrapsBet.DONT_PASS: KindInfo("dont", "don't pass", LimitClass.LINE),
    CrapsBet.COME: KindInfo("come", "come", LimitClass.LINE, (0, *CRAPLESS_POINTS)),
    CrapsBet.DONT_COME: KindInfo("dontcome", "don't come", LimitClass.LINE, (0, *POINTS)),
    CrapsBet.PASS_ODDS: KindInfo("odds", "pass odds", None),
    CrapsBet.DONT_PASS_ODDS: KindInfo("lay", "don't pass odds", None),
    CrapsBet.COME_ODDS: KindInfo("odds", "come odds", None, CRAPLESS_POINTS),
    CrapsBet.DONT_COME_ODDS: KindInfo("layodds", "don't come odds", None, POINTS),
    CrapsBet.PLACE: KindInfo("place", "place", LimitClass.NUMBER, CRAPLESS_POINTS),
    CrapsBet.PLACE_LOSE: KindInfo("lose", "place to lose", LimitClass.NUMBER, POINTS),
    CrapsBet.BUY: KindInfo("buy", "buy", LimitClass.NUMBER, CRAPLESS_POINTS),
    CrapsBet.LAY: KindInfo("lay", "lay", LimitClass.NUMBER, CRAPLESS_POINTS),
    CrapsBet.PUT: KindInfo("put", "put", LimitClass.LINE, CRAPLESS_POINTS),
    CrapsBet.PUT_ODDS: KindInfo("putodds", "put odds", None, CRAPLESS_POINTS),
    CrapsBet.BIG: KindInfo("big", "big 6 or 8", LimitClass.NUMBER, (6, 8)),
    CrapsBet.FIELD: KindInfo("field", "field", LimitClass.FIELD),
    CrapsBet.HARD: KindInfo("hard", "hardway", LimitClass.CENTER, HARD_NUMBERS),
    CrapsBet.ANY_SEVEN: KindInfo("any7", "any seven", LimitClass.CENTER),
    CrapsBet.ANY_CRAPS: KindInfo("anycraps", "any craps", LimitClass.CENTER),
    CrapsBet.HORN: KindInfo("horn", "horn number", LimitClass.CENTER, HORN_NUMBERS),
    CrapsBet.HOP: KindInfo("hop", "hop", LimitClass.CENTER, _HOP_NUMBERS),
    CrapsBet.NEXT: KindInfo("next", "next", LimitClass.CENTER, TOTALS),
    CrapsBet.YES: KindInfo("yes", "yes", LimitClass.NUMBER, CRAPLESS_POINTS),
    CrapsBet.NO: KindInfo("no", "no", LimitClass.NUMBER, CRAPLESS_POINTS),
    CrapsBet.REPEAT: KindInfo("repeat", "repeater", LimitClass.FEATURE, CRAPLESS_POINTS),
    CrapsBet.FIRE: KindInfo("fire", "fire", LimitClass.FEATURE),
    CrapsBet.SMALL: KindInfo("small", "small", LimitClass.FEATURE),
    CrapsBet.TALL: KindInfo("tall", "tall", LimitClass.FEATURE),
    CrapsBet.ALL: KindInfo("all", "all", LimitClass.FEATURE),
    CrapsBet.MUGGSY: KindInfo("muggsy", "Muggsy's corner", LimitClass.FEATURE),
    CrapsBet.HOT_ROLLER: KindInfo("hot", "hot roller", LimitClass.FEATURE),
    CrapsBet.TWICE_HARD: KindInfo("twice", "twice hard", LimitClass.FEATURE, (0, *HARD_NUMBERS)),
    CrapsBet.RIDE_LINE: KindInfo("ride", "ride the line", LimitClass.FEATURE),
    CrapsBet.REPLAY: KindInfo("replay", "replay", LimitClass.FEATURE),
    CrapsBet.DOUBLES: KindInfo("doubles", "different doubles", LimitClass.FEATURE),
}

KIND_NAMES: Mapping[int, str] = {kind: info.name for kind, info in KINDS.items()}


def bet_key(kind: CrapsBet, number: int = 0) -> BetKey:
    """Return a `BetKey` of plain integers, the form that code outside craps expects."""
    return BetKey(kind.value, number)


ALL_KEYS: Mapping[BetKey, CrapsBet] = {
    bet_key(kind, number): kind for kind in CrapsBet for number in KINDS[kind].numbers
}
"""The kind of every valid bet key under any house options, in key order."""


def flat_key(odds: BetKey) -> BetKey:
    """Return the key of the flat bet to which an odds bet is added (R17)."""
    return bet_key(FLAT_OF[ALL_KEYS[odds]], odds.number)


def has_traveled(key: BetKey) -> bool:
    """Return True for a bet that a roll has moved to a number, such as a come bet on the 6."""
    return key.number != 0 and key.kind in TRAVELING_KINDS
