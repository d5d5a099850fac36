"""Why craps refuses a bet: the codes on the wire, and the sentence of each for a player."""

from collections.abc import Mapping
from enum import IntEnum
from types import MappingProxyType

from node.game.craps.bet_names import bet_name
from node.game.craps.bets import CrapsBet
from node.game.rules import BetKey, Refusal


class CrapsRefusal(IntEnum):
    """The game's own refusals; the values of each are named in its sentence below."""

    NO_SUCH_BET = 100
    NOT_TAKEN = 101
    NOT_POSITIVE = 102
    NEEDS_PUCK_OFF = 103
    NEEDS_PUCK_ON = 104
    NEEDS_NEW_HAND = 105
    NEEDS_SEVEN = 106
    MOVES_BY_ITSELF = 107
    NO_FLAT_BET = 108
    UNDER_LIMIT = 109
    OVER_LIMIT = 110
    NOT_EXACT = 111
    OVER_ODDS_LIMIT = 112
    VIG_TOO_MUCH = 113
    NO_BET = 114
    CONTRACT = 115
    MORE_THAN_UP = 116
    ODDS_TOO_MUCH = 117
    NOT_CALLABLE = 118
    NO_SUCH_CALL = 119


_SENTENCES: Mapping[int, str] = MappingProxyType(
    {
        CrapsRefusal.NO_SUCH_BET: "craps has no bet {0}/{1}",
        CrapsRefusal.NOT_TAKEN: "{bet} is not taken at this table",
        CrapsRefusal.NOT_POSITIVE: "{chips} on {bet}: the least is 1",
        CrapsRefusal.NEEDS_PUCK_OFF: "{bet} is made on the come-out; the puck is on {2}",
        CrapsRefusal.NEEDS_PUCK_ON: "{bet} needs a point; the puck is off",
        CrapsRefusal.NEEDS_NEW_HAND: "{bet} is made before a new shooter's first roll",
        CrapsRefusal.NEEDS_SEVEN: "{bet} is made right after a seven, before the next roll",
        CrapsRefusal.MOVES_BY_ITSELF: "{bet} is where a bet in the box moves; it is not made directly",
        CrapsRefusal.NO_FLAT_BET: "{bet}: {missing}",
        CrapsRefusal.UNDER_LIMIT: "{chips} on {bet}: the least is {3}",
        CrapsRefusal.OVER_LIMIT: "{chips} on {bet}: the most is {3}",
        CrapsRefusal.NOT_EXACT: "{chips} on {bet} will not pay in whole chips; {choice} in all would",
        CrapsRefusal.OVER_ODDS_LIMIT: "{chips} on {bet}: behind this flat bet the most is {3}",
        CrapsRefusal.VIG_TOO_MUCH: "{chips} on {bet}: the vig would eat the win; the least that makes sense is {3}",
        CrapsRefusal.NO_BET: "there is no bet on {bet}",
        CrapsRefusal.CONTRACT: "{bet} is a contract: it stays up until it is decided",
        CrapsRefusal.MORE_THAN_UP: "{chips} off {bet}: it has {3}",
        CrapsRefusal.ODDS_TOO_MUCH: "{chips} left on {bet} do not carry its odds of {3}: take those first",
        CrapsRefusal.NOT_CALLABLE: "{bet} cannot be called on or off",
        CrapsRefusal.NO_SUCH_CALL: "call {0} is none of 0 (as the rules say), 1 (on), 2 (off)",
    }
)


_MISSING: Mapping[int, str] = MappingProxyType(
    {
        CrapsBet.PASS_ODDS: "there is no pass bet with a point to stand behind; `pass 10` is made on a come-out",
        CrapsBet.DONT_PASS_ODDS: "there is no dont bet with a point to stand behind; `dont 10` is made on a come-out",
        CrapsBet.COME_ODDS: "there is no come bet on {1} to stand behind; `come 10` moves to what the next roll shows",
        CrapsBet.DONT_COME_ODDS: "there is no dontcome bet on {1} to stand behind; `dontcome 10` moves to what the next roll shows",
        CrapsBet.PUT_ODDS: "there is no put bet on {1} to stand behind; `put {1} 10` makes one",
    }
)  # fmt: skip
"""The flat bet that odds need, and how it comes to lie there."""


def describe(refusal: Refusal) -> str:
    """Return the sentence of a refusal with one of this module's codes."""
    code, values = CrapsRefusal(refusal.code), refusal.values
    words: dict[str, str] = {}
    if code not in {CrapsRefusal.NO_SUCH_BET, CrapsRefusal.NO_SUCH_CALL}:
        words["bet"] = bet_name(BetKey(*values[:2]))
    if len(values) > 2:
        words["chips"] = "1 chip" if values[2] == 1 else f"{values[2]} chips"
    if code == CrapsRefusal.NO_FLAT_BET:
        words["missing"] = _MISSING[values[0]].format(*values)
    if code == CrapsRefusal.NOT_EXACT:
        below, above = values[3:]
        words["choice"] = f"{below} or {above}" if below else str(above)
    return _SENTENCES[code].format(*values, **words)
