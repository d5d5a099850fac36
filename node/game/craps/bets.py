"""The kinds of craps bets: their wire numbers, limit classes and valid bet keys.

A bet is identified by `BetKey(kind, number)`, where the number is 0 if the bet has none. A come or
don't come bet has number 0 in the come box, and takes its number when it travels. A hop's number is
10 * the lower die + the higher die.
"""

from collections.abc import Mapping
from enum import IntEnum
from types import MappingProxyType

from node.game.craps.dice import PAIRS
from node.game.rules import BetKey


class CrapsBet(IntEnum):
    """The kinds of craps bets, with their wire numbers."""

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
    """A group of bets that share stake limits (R10). Odds are limited by their flat bet."""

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

FLAT_OF: Mapping[CrapsBet, CrapsBet] = MappingProxyType(
    {
        CrapsBet.PASS_ODDS: CrapsBet.PASS,
        CrapsBet.DONT_PASS_ODDS: CrapsBet.DONT_PASS,
        CrapsBet.COME_ODDS: CrapsBet.COME,
        CrapsBet.DONT_COME_ODDS: CrapsBet.DONT_COME,
        CrapsBet.PUT_ODDS: CrapsBet.PUT,
    }
)
"""The flat bet that each kind of odds requires, on the same number (R17)."""
ODDS_OF: Mapping[int, CrapsBet] = MappingProxyType({flat: odds for odds, flat in FLAT_OF.items()})
LAID_ODDS = (CrapsBet.DONT_PASS_ODDS, CrapsBet.DONT_COME_ODDS)
"""Odds laid against a number. Their limit applies to the amount they can win (R18)."""

LIMIT_CLASSES: Mapping[CrapsBet, LimitClass] = MappingProxyType(
    {
        **dict.fromkeys(
            (CrapsBet.PASS, CrapsBet.DONT_PASS, CrapsBet.COME, CrapsBet.DONT_COME), LimitClass.LINE
        ),
        CrapsBet.PUT: LimitClass.LINE,
        **dict.fromkeys(
            (
                CrapsBet.PLACE,
                CrapsBet.PLACE_LOSE,
                CrapsBet.BUY,
                CrapsBet.LAY,
                CrapsBet.BIG,
                CrapsBet.YES,
                CrapsBet.NO,
            ),
            LimitClass.NUMBER,
        ),
        CrapsBet.FIELD: LimitClass.FIELD,
        **dict.fromkeys(
            (
                CrapsBet.HARD,
                CrapsBet.ANY_SEVEN,
                CrapsBet.ANY_CRAPS,
                CrapsBet.HORN,
                CrapsBet.HOP,
                CrapsBet.NEXT,
            ),
            LimitClass.CENTER,
        ),
        **dict.fromkeys(
            (
                CrapsBet.REPEAT,
                CrapsBet.FIRE,
                CrapsBet.SMALL,
                CrapsBet.TALL,
                CrapsBet.ALL,
                CrapsBet.MUGGSY,
                CrapsBet.HOT_ROLLER,
                CrapsBet.TWICE_HARD,
                CrapsBet.RIDE_LINE,
                CrapsBet.REPLAY,
                CrapsBet.DOUBLES,
            ),
            LimitClass.FEATURE,
        ),
    }
)

KIND_NAMES: Mapping[int, str] = MappingProxyType(
    {
        CrapsBet.PASS: "pass line",
        CrapsBet.DONT_PASS: "don't pass",
        CrapsBet.COME: "come",
        CrapsBet.DONT_COME: "don't come",
        CrapsBet.PASS_ODDS: "pass odds",
        CrapsBet.DONT_PASS_ODDS: "don't pass odds",
        CrapsBet.COME_ODDS: "come odds",
        CrapsBet.DONT_COME_ODDS: "don't come odds",
        CrapsBet.PLACE: "place",
        CrapsBet.PLACE_LOSE: "place to lose",
        CrapsBet.BUY: "buy",
        CrapsBet.LAY: "lay",
        CrapsBet.PUT: "put",
        CrapsBet.PUT_ODDS: "put odds",
        CrapsBet.BIG: "big 6 or 8",
        CrapsBet.FIELD: "field",
        CrapsBet.HARD: "hardway",
        CrapsBet.ANY_SEVEN: "any seven",
        CrapsBet.ANY_CRAPS: "any craps",
        CrapsBet.HORN: "horn number",
        CrapsBet.HOP: "hop",
        CrapsBet.NEXT: "next",
        CrapsBet.YES: "yes",
        CrapsBet.NO: "no",
        CrapsBet.REPEAT: "repeater",
        CrapsBet.FIRE: "fire",
        CrapsBet.SMALL: "small",
        CrapsBet.TALL: "tall",
        CrapsBet.ALL: "all",
        CrapsBet.MUGGSY: "Muggsy's corner",
        CrapsBet.HOT_ROLLER: "hot roller",
        CrapsBet.TWICE_HARD: "twice hard",
        CrapsBet.RIDE_LINE: "ride the line",
        CrapsBet.REPLAY: "replay",
        CrapsBet.DOUBLES: "different doubles",
    }
)

_NUMBERS: Mapping[CrapsBet, tuple[int, ...]] = MappingProxyType(
    {
        CrapsBet.COME: (0, *CRAPLESS_POINTS),
        CrapsBet.DONT_COME: (0, *POINTS),
        CrapsBet.COME_ODDS: CRAPLESS_POINTS,
        CrapsBet.DONT_COME_ODDS: POINTS,
        CrapsBet.PLACE: CRAPLESS_POINTS,
        CrapsBet.PLACE_LOSE: POINTS,
        CrapsBet.BUY: CRAPLESS_POINTS,
        CrapsBet.LAY: CRAPLESS_POINTS,
        CrapsBet.PUT: CRAPLESS_POINTS,
        CrapsBet.PUT_ODDS: CRAPLESS_POINTS,
        CrapsBet.BIG: (6, 8),
        CrapsBet.HARD: HARD_NUMBERS,
        CrapsBet.HORN: HORN_NUMBERS,
        CrapsBet.HOP: tuple(low * 10 + high for low, high in PAIRS),
        CrapsBet.NEXT: TOTALS,
        CrapsBet.YES: CRAPLESS_POINTS,
        CrapsBet.NO: CRAPLESS_POINTS,
        CrapsBet.REPEAT: CRAPLESS_POINTS,
        CrapsBet.TWICE_HARD: (0, *HARD_NUMBERS),
    }
)


def bet_key(kind: CrapsBet, number: int = 0) -> BetKey:
    """Return a `BetKey` of plain integers, the form that code outside craps expects."""
    return BetKey(kind.value, number)


ALL_KEYS: Mapping[BetKey, CrapsBet] = MappingProxyType(
    {bet_key(kind, number): kind for kind in CrapsBet for number in _NUMBERS.get(kind, (0,))}
)
"""The kind of every valid bet key under any house options, in key order."""
