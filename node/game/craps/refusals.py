"""Refusal codes for craps bets, and their player-facing messages."""

from collections.abc import Mapping
from enum import IntEnum
from types import MappingProxyType

from node.game.craps.bet_names import bet_name
from node.game.craps.bets import CrapsBet
from node.game.rules import BetKey, Refusal


class CrapsRefusal(IntEnum):
    """Wire codes of the craps refusals. `_MESSAGES` shows the values that each one carries."""

    NO_SUCH_BET = 100
    NOT_OFFERED = 101
    NOT_POSITIVE = 102
    NEEDS_PUCK_OFF = 103
    NEEDS_PUCK_ON = 104
    NEEDS_NEW_HAND = 105
    NEEDS_SEVEN = 106
    NOT_DIRECTLY_PLACEABLE = 107
    NO_FLAT_BET = 108
    UNDER_LIMIT = 109
    OVER_LIMIT = 110
    NOT_EXACT = 111
    OVER_ODDS_LIMIT = 112
    VIG_TOO_HIGH = 113
    NO_BET = 114
    CONTRACT = 115
    EXCEEDS_STAKE = 116
    ODDS_TOO_HIGH = 117
    NOT_CALLABLE = 118
    NO_SUCH_CALL = 119


_MESSAGES: Mapping[int, str] = MappingProxyType(
    {
        CrapsRefusal.NO_SUCH_BET: "craps has no bet {0}/{1}",
        CrapsRefusal.NOT_OFFERED: "{bet} is not offered at this table",
        CrapsRefusal.NOT_POSITIVE: "{chips} on {bet}: the minimum is 1",
        CrapsRefusal.NEEDS_PUCK_OFF: "{bet} can only be bet on the come-out; the point is {2}",
        CrapsRefusal.NEEDS_PUCK_ON: "{bet} needs a point; the puck is off",
        CrapsRefusal.NEEDS_NEW_HAND: "{bet} can only be bet before a new shooter's first roll",
        CrapsRefusal.NEEDS_SEVEN: "{bet} can only be bet right after a seven, before the next roll",
        CrapsRefusal.NOT_DIRECTLY_PLACEABLE: (
            "{bet} cannot be bet directly; a roll moves the bet to its number"
        ),
        CrapsRefusal.NO_FLAT_BET: "{bet}: {missing}",
        CrapsRefusal.UNDER_LIMIT: "{chips} on {bet}: the minimum is {3}",
        CrapsRefusal.OVER_LIMIT: "{chips} on {bet}: the maximum is {3}",
        CrapsRefusal.NOT_EXACT: (
            "{chips} on {bet} will not pay in whole chips; make the total {choice}"
        ),
        CrapsRefusal.OVER_ODDS_LIMIT: "{chips} on {bet}: max odds on this flat bet are {3}",
        CrapsRefusal.VIG_TOO_HIGH: (
            "{chips} on {bet} is too little to cover the vig; bet at least {3}"
        ),
        CrapsRefusal.NO_BET: "there is no bet on {bet}",
        CrapsRefusal.CONTRACT: "{bet} is a contract bet: it stays up until it is decided",
        CrapsRefusal.EXCEEDS_STAKE: "cannot take {chips} off {bet}: the bet is only {3}",
        CrapsRefusal.ODDS_TOO_HIGH: (
            "leaving {chips} on {bet} is too little for odds of {3}: reduce the odds first"
        ),
        CrapsRefusal.NOT_CALLABLE: "{bet} cannot be called on or off",
        CrapsRefusal.NO_SUCH_CALL: (
            "{0} is not a valid call: use 1 (on), 2 (off) or 0 (table default)"
        ),
    }
)


_FLAT_BET_HINTS: Mapping[int, str] = MappingProxyType(
    {
        CrapsBet.PASS_ODDS: (
            "you need a pass bet and a point to take odds; bet `pass 10` on a come-out"
        ),
        CrapsBet.DONT_PASS_ODDS: (
            "you need a don't pass bet and a point to lay odds; bet `dont 10` on a come-out"
        ),
        CrapsBet.COME_ODDS: (
            "you need a come bet on {1} to take odds; `come 10` travels to the next number rolled"
        ),
        CrapsBet.DONT_COME_ODDS: (
            "you need a don't come bet on {1} to lay odds; `dontcome 10` travels to the next "
            "number rolled"
        ),
        CrapsBet.PUT_ODDS: "you need a put bet on {1} to take odds; `put {1} 10` makes one",
    }
)
"""For each kind of odds, a hint that names the required flat bet and how to make it."""


def describe(refusal: Refusal) -> str:
    """Return the player-facing message for a `CrapsRefusal`."""
    code, values = CrapsRefusal(refusal.code), refusal.values
    fields: dict[str, str] = {}
    if code not in {CrapsRefusal.NO_SUCH_BET, CrapsRefusal.NO_SUCH_CALL}:
        fields["bet"] = bet_name(BetKey(*values[:2]))
    if len(values) > 2:
        fields["chips"] = "1 chip" if values[2] == 1 else f"{values[2]} chips"
    if code == CrapsRefusal.NO_FLAT_BET:
        fields["missing"] = _FLAT_BET_HINTS[values[0]].format(*values)
    if code == CrapsRefusal.NOT_EXACT:
        below, above = values[3:]
        fields["choice"] = f"{below} or {above}" if below else str(above)
    return _MESSAGES[code].format(*values, **fields)
