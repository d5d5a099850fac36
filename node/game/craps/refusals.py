"""Refusal codes for craps bets, and their player-facing messages."""

from collections.abc import Mapping

from msgspec.structs import replace

from node.game.craps.bet_names import bet_name
from node.game.craps.bets import CrapsBet
from node.game.rules import BetKey, Refusal, RefusalCode
from node.texts import Text


class CrapsRefusal(RefusalCode):
    """The reasons to refuse a craps bet. The named values follow the bet's kind and number."""

    NO_SUCH_BET = 100, Text("bet_no_such_bet"), "kind", "number"
    NOT_OFFERED = 101, Text("bet_not_offered")
    NOT_POSITIVE = 102, Text("bet_not_positive"), "count"
    NEEDS_PUCK_OFF = 103, Text("bet_needs_puck_off"), "point"
    NEEDS_PUCK_ON = 104, Text("bet_needs_puck_on")
    NEEDS_NEW_HAND = 105, Text("bet_needs_new_hand")
    NEEDS_SEVEN = 106, Text("bet_needs_seven")
    NOT_DIRECTLY_PLACEABLE = 107, Text("bet_not_directly_placeable")
    NO_FLAT_BET = 108, Text("bet_needs_pass")
    UNDER_LIMIT = 109, Text("bet_under_limit"), "count", "limit"
    OVER_LIMIT = 110, Text("bet_over_limit"), "count", "limit"
    NOT_EXACT = 111, Text("bet_not_exact"), "count", "below", "above"
    OVER_ODDS_LIMIT = 112, Text("bet_over_odds_limit"), "count", "limit"
    VIG_TOO_HIGH = 113, Text("bet_vig_too_high"), "count", "limit"
    NO_BET = 114, Text("bet_no_bet")
    CONTRACT = 115, Text("bet_contract")
    EXCEEDS_STAKE = 116, Text("bet_exceeds_stake"), "count", "stake"
    ODDS_TOO_HIGH = 117, Text("bet_odds_too_high"), "count", "odds"
    NOT_CALLABLE = 118, Text("bet_not_callable")
    NO_SUCH_CALL = 119, Text("receipt_invalid_call"), "call"
    NOT_THE_POINT = 120, Text("bet_not_the_point")


_FLAT_BET_HINTS: Mapping[int, Text] = {
    CrapsBet.PASS_ODDS: Text("bet_needs_pass"),
    CrapsBet.DONT_PASS_ODDS: Text("bet_needs_dont_pass"),
    CrapsBet.COME_ODDS: Text("bet_needs_come"),
    CrapsBet.DONT_COME_ODDS: Text("bet_needs_dont_come"),
    CrapsBet.PUT_ODDS: Text("bet_needs_put"),
}
"""For each kind of odds, a hint that names the required flat bet and how to make it."""


def describe(refusal: Refusal) -> Text:
    """Return the player-facing message for a `CrapsRefusal`."""
    code, values = CrapsRefusal(refusal.code), refusal.values
    if code in {CrapsRefusal.NO_SUCH_BET, CrapsRefusal.NO_SUCH_CALL}:
        return code.text(*values, game="craps")
    kind, number, *details = values
    bet = bet_name(BetKey(kind, number))
    match code, details:
        case CrapsRefusal.NO_FLAT_BET, _:
            return replace(_FLAT_BET_HINTS[kind], values={"bet": bet, "number": number})
        case CrapsRefusal.NOT_EXACT, [chips, 0, above]:
            return Text("bet_not_exact_raise", {"count": chips, "bet": bet, "above": above})
        case _:
            return code.text(*details, bet=bet)
