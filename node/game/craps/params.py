"""House options of a craps table, stored as one record in the table descriptor.

Fields are in wire order. Amounts are in chips, and flags are 0 or 1.
"""

from typing import Annotated, override

import msgspec

from consensus.encoding import Record
from node.game.craps.bets import (
    CRAPLESS_POINTS,
    FLAT_OF,
    KIND_NAMES,
    KINDS,
    POINTS,
    CrapsBet,
    LimitClass,
)
from node.game.options import NO_YES, AllowUnsound, Bit, Chips, Pay, RuleHelp, StakeLimits
from node.game.rules import BetKey
from node.game.versions import NEWEST_RULES
from node.texts import Text

MULTIPLE_SCALE = 10
"""Odds multiples are stored in tenths, so 25 means 2.5 times the flat bet."""
MULTIPLE_MAX = 100 * MULTIPLE_SCALE
Multiple = Annotated[int, msgspec.Meta(ge=0, le=MULTIPLE_MAX)]
DiceTotal = Annotated[int, msgspec.Meta(ge=2, le=12)]

VIG_PERCENT = 5
VIG_EXACT, VIG_DOWN, VIG_NEAREST, VIG_UP = range(4)
"""Rounding modes for a fractional vig. `VIG_EXACT` refuses any stake that would need rounding."""
VIG_MINIMUM_MAX = 100
WORKING_OFF = {0: "Working", 1: "Off"}
_ODDS_ROW = {3: 0, 2: 1, 1: 2, 4: 3, 5: 4}
"""The index in `CrapsParams.odds` for each distance of the point from 7."""


class CrapsParams(Record, frozen=True):
    """The house options of a craps table."""

    crapless: Annotated[
        Bit,
        RuleHelp(Text("rule_crapless"), "0 or 1", Text("rule_crapless_help"), NO_YES),
    ] = 0
    bar: Annotated[
        DiceTotal,
        RuleHelp(
            "Don't Pass bars",
            "2 or 12",
            "The come-out roll on which Don't Pass and Don't Come push.",
            {2: "Aces", 12: "Boxcars"},
        ),
    ] = 12
    field_2: Annotated[Pay, RuleHelp(Text("rule_field_2"), "to 1", Text("rule_field_2_help"))] = 2
    field_12: Annotated[
        Pay, RuleHelp(Text("rule_field_12"), "to 1", Text("rule_field_12_help"))
    ] = 2
    odds: Annotated[
        tuple[Multiple, Multiple, Multiple, Multiple, Multiple],
        RuleHelp(Text("rule_odds"), "times flat", Text("rule_odds_help"), reference="R18"),
    ] = (30, 40, 50, 20, 10)
    odds_round_up: Annotated[
        Bit,
        RuleHelp(
            "Round odds up",
            "0 or 1",
            "Odds may exceed the maximum to reach a bet that pays in full.",
            NO_YES,
            reference="R10",
        ),
    ] = 0
    vig_on_win: Annotated[
        Bit,
        RuleHelp(
            "Buy and lay vig",
            "0 or 1",
            "When buy and lay bets pay the 5% commission.",
            {0: "Up front", 1: "On wins only"},
        ),
    ] = 0
    vig_rounding: Annotated[
        int,
        msgspec.Meta(ge=VIG_EXACT, le=VIG_UP),
        RuleHelp(
            "Vig rounding",
            "choice",
            "What happens if the vig is not a whole chip.",
            {VIG_EXACT: "Refuse the bet", VIG_DOWN: "Down", VIG_NEAREST: "Nearest", VIG_UP: "Up"},
            reference="R22",
        ),
    ] = VIG_DOWN
    vig_minimum: Annotated[
        int,
        msgspec.Meta(ge=0, le=VIG_MINIMUM_MAX),
        RuleHelp("Minimum vig", "chips", "Minimum vig on a buy or lay bet."),
    ] = 1
    buy_numbers: Annotated[
        tuple[DiceTotal, ...], RuleHelp("Buy numbers", "numbers", "Numbers that take buy bets.")
    ] = POINTS
    lay_numbers: Annotated[
        tuple[DiceTotal, ...], RuleHelp("Lay numbers", "numbers", "Numbers that take lay bets.")
    ] = POINTS
    # The default omits 4 and 10, where a put bet has a house edge of one third.
    put_numbers: Annotated[
        tuple[DiceTotal, ...],
        RuleHelp(
            "Put numbers",
            "numbers",
            "Numbers that take put bets, which also raise a pass bet on its point.",
            reference="R11, R24",
        ),
    ] = (5, 6, 8, 9)
    place_lose: Annotated[
        Bit,
        RuleHelp(
            "Place to lose",
            "0 or 1",
            "Players may bet that a 7 rolls before a number, without a vig.",
            NO_YES,
            reference="R24",
        ),
    ] = 1
    hard_off_come_out: Annotated[
        Bit,
        RuleHelp(
            "Come-out hardways",
            "0 or 1",
            "Hardways on the come-out, unless the player calls them.",
            WORKING_OFF,
            reference="R25",
        ),
    ] = 0
    lay_off_come_out: Annotated[
        Bit,
        RuleHelp(
            "Come-out lay bets",
            "0 or 1",
            "Lay and place-to-lose bets on the come-out, unless the player calls them.",
            WORKING_OFF,
            reference="R22",
        ),
    ] = 0
    big_as_place: Annotated[
        Bit,
        RuleHelp(
            "Big 6 and 8 stay up",
            "0 or 1",
            "Big 6 and 8 are off on the come-out, can be called, and stay up after a win.",
            NO_YES,
        ),
    ] = 0
    small_tall_pay: Annotated[
        Pay, RuleHelp("Small and Tall pay", "to 1", "Payout of the Small and Tall bets.")
    ] = 34
    all_pay: Annotated[Pay, RuleHelp("All pays", "to 1", "Payout of the All bet.")] = 175
    new_shooter_only: Annotated[
        Bit,
        RuleHelp(
            "Bonus bets need a new shooter",
            "0 or 1",
            "Bets on what rolls before a 7 must be made before a shooter's first roll.",
            NO_YES,
        ),
    ] = 0
    closed: Annotated[
        tuple[Annotated[int, msgspec.Meta(ge=0, le=255)], ...],
        RuleHelp(Text("rule_closed"), "bet names", Text("rule_closed_help")),
    ] = ()
    line: Annotated[
        StakeLimits,
        RuleHelp(Text("rule_line"), "chips", Text("rule_line_help"), reference="R10"),
    ] = StakeLimits(1, 2_000)
    number: Annotated[
        StakeLimits,
        RuleHelp(Text("rule_number"), "chips", Text("rule_number_help")),
    ] = StakeLimits(1, 2_000)
    field: Annotated[
        StakeLimits, RuleHelp(Text("rule_field"), "chips", Text("rule_field_help"))
    ] = StakeLimits(1, 2_000)
    center: Annotated[
        StakeLimits,
        RuleHelp(Text("rule_center"), "chips", Text("rule_center_help")),
    ] = StakeLimits(1, 1_000)
    feature: Annotated[
        StakeLimits,
        RuleHelp(Text("rule_feature"), "chips", Text("rule_feature_help"), reference="R28"),
    ] = StakeLimits(1, 100)
    prize_max: Annotated[
        Chips, RuleHelp("Top bonus prize", "chips", "Maximum win of one feature bet.")
    ] = 100_000
    allow_unsound: AllowUnsound = 0

    @property
    def points(self) -> tuple[int, ...]:
        """The totals that set a point on a come-out roll."""
        return CRAPLESS_POINTS if self.crapless else POINTS

    def limits(self, limit_class: LimitClass) -> StakeLimits:
        """Return the minimum and maximum stake for a class of bets."""
        return (self.line, self.number, self.field, self.center, self.feature)[limit_class]

    def odds_multiple(self, number: int) -> int:
        """Return the maximum odds on `number`, in tenths of the flat bet."""
        return self.odds[_ODDS_ROW[abs(7 - number)]]

    def allows(self, key: BetKey) -> bool:
        """Return True if the table offers this bet under its house options."""
        kind, number = CrapsBet(key.kind), key.number
        if kind in self.closed or FLAT_OF.get(kind) in self.closed:
            return False
        match FLAT_OF.get(kind, kind):  # Odds are offered wherever their flat bet is.
            case CrapsBet.DONT_PASS | CrapsBet.DONT_COME:
                return not self.crapless
            case CrapsBet.FIRE | CrapsBet.RIDE_LINE | CrapsBet.REPLAY | CrapsBet.MUGGSY:
                # Their payouts assume six point numbers, and 11 and craps on the come-out.
                return not self.crapless
            case CrapsBet.COME:
                return number == 0 or number in self.points
            case CrapsBet.PLACE:
                return number in self.points
            case CrapsBet.PLACE_LOSE:
                return bool(self.place_lose)
            case CrapsBet.BUY:
                return number in self.buy_numbers
            case CrapsBet.LAY:
                return number in self.lay_numbers
            case CrapsBet.PUT:
                return number in self.put_numbers
            case _:
                return True

    def validate(self) -> str | None:
        """Return an error message if the options are inconsistent, or None.

        The house edge is checked separately by `node.game.odds.validate_house_edge`, which is slow.
        """
        if self.bar not in {2, 12}:
            return f"bar is {self.bar}; don't pass can bar 2 or 12"
        for name in ("buy_numbers", "lay_numbers", "put_numbers"):
            numbers: tuple[int, ...] = getattr(self, name)
            if list(numbers) != sorted(dict.fromkeys(numbers)):
                return f"{name} is {list(numbers)}; list each number once, in ascending order"
            if non_points := [n for n in numbers if n not in self.points]:
                return f"{name} has {non_points[0]}, which is not a point number in this game"
        if list(self.closed) != sorted(dict.fromkeys(self.closed)):
            return f"closed is {list(self.closed)}; list each kind once, in ascending order"
        if unknown := [kind for kind in self.closed if kind not in KIND_NAMES]:
            return f"closed has {unknown[0]}, which is not a kind of bet"
        for limit_class in LimitClass:
            if error := self.limits(limit_class).validate(limit_class.name.lower()):
                return error
        return None


class VersionedParams(CrapsParams, frozen=True):
    """A table's house options together with its rules version. This record is never encoded."""

    rules_version: int = NEWEST_RULES

    def has_bet(self, key: BetKey) -> bool:
        """Return True if the table's rules version has this kind of bet, under any options."""
        return KINDS[CrapsBet(key.kind)].since <= self.rules_version

    @override
    def allows(self, key: BetKey) -> bool:
        return self.has_bet(key) and super().allows(key)
