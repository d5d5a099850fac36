"""Refusal codes for craps bets, and their player-facing messages."""

from collections.abc import Mapping

from node.game.craps.bet_names import bet_name
from node.game.craps.bets import CrapsBet
from node.game.rules import BetKey, Refusal, RefusalCode


class CrapsRefusal(RefusalCode):
    """The reasons to refuse a craps bet, each as a wire code and a message template.

    The template's placeholders are filled in from the values of the `Refusal`.
    """

    NO_SUCH_BET = 100, "craps has no bet {0}/{1}"
    NOT_OFFERED = 101, "{bet} is not offered at this table"
    NOT_POSITIVE = 102, "{chips} on {bet}: the minimum is 1"
    NEEDS_PUCK_OFF = 103, "{bet} can only be bet on the come-out; the point is {2}"
    NEEDS_PUCK_ON = 104, "{bet} needs a point; the puck is off"
    NEEDS_NEW_HAND = 105, "{bet} can only be bet before a new shooter's first roll"
    NEEDS_SEVEN = 106, "{bet} can only be bet right after a seven, before the next roll"
    NOT_DIRECTLY_PLACEABLE = 107, "{bet} cannot be bet directly; a roll moves the bet to its number"
    NO_FLAT_BET = 108, "{bet}: {missing}"
    UNDER_LIMIT = 109, "{chips} on {bet}: the minimum is {3}"
    OVER_LIMIT = 110, "{chips} on {bet}: the maximum is {3}"
    NOT_EXACT = 111, "{chips} on {bet} will not pay in whole chips; make the total {choice}"
    OVER_ODDS_LIMIT = 112, "{chips} on {bet}: max odds on this flat bet are {3}"
    VIG_TOO_HIGH = 113, "{chips} on {bet} is too little to cover the vig; bet at least {3}"
    NO_BET = 114, "there is no bet on {bet}"
    CONTRACT = 115, "{bet} is a contract bet: it stays up until it is decided"
    EXCEEDS_STAKE = 116, "cannot take {chips} off {bet}: the bet is only {3}"
    ODDS_TOO_HIGH = (
        117,
        "leaving {chips} on {bet} is too little for odds of {3}: reduce the odds first",
    )
    NOT_CALLABLE = 118, "{bet} cannot be called on or off"
    NO_SUCH_CALL = 119, "{0} is not a valid call: use 1 (on), 2 (off) or 0 (table default)"


_FLAT_BET_HINTS: Mapping[int, str] = {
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
    return code.message.format(*values, **fields)
