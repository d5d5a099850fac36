"""House options of a craps table, stored as one record in the table descriptor.

Fields are in wire order. Amounts are in chips, and flags are 0 or 1.
"""

from typing import Annotated

import msgspec

from consensus.encoding import Record
from node.game.craps.bets import CRAPLESS_POINTS, FLAT_OF, KIND_NAMES, POINTS, CrapsBet, LimitClass
from node.game.options import Bit, Chips, Pay, RuleHelp, StakeLimits
from node.game.rules import BetKey

MULTIPLE_SCALE = 10
"""Odds multiples are stored in tenths, so 25 means 2.5 times the flat bet."""
MULTIPLE_MAX = 100 * MULTIPLE_SCALE
Multiple = Annotated[int, msgspec.Meta(ge=0, le=MULTIPLE_MAX)]
DiceTotal = Annotated[int, msgspec.Meta(ge=2, le=12)]

VIG_PERCENT = 5
VIG_EXACT, VIG_DOWN, VIG_NEAREST, VIG_UP = range(4)
"""Rounding modes for a fractional vig. `VIG_EXACT` refuses any stake that would need rounding."""
VIG_MINIMUM_MAX = 100
_ODDS_ROW = {3: 0, 2: 1, 1: 2, 4: 3, 5: 4}
"""The index in `CrapsParams.odds` for each distance of the point from 7."""


class CrapsParams(Record, frozen=True):
    """The house options of a craps table."""

    crapless: Annotated[
        Bit,
        RuleHelp(
            "0 or 1", "1: crapless craps. Only 7 wins on the come-out; 2, 3, 11 and 12 are points."
        ),
    ] = 0
    bar: Annotated[
        DiceTotal, RuleHelp("2 or 12", "Come-out roll on which don't pass and don't come push.")
    ] = 12
    field_2: Annotated[Pay, RuleHelp("to 1", "Field payout on a 2.")] = 2
    field_12: Annotated[Pay, RuleHelp("to 1", "Field payout on a 12.")] = 2
    odds: Annotated[
        tuple[Multiple, Multiple, Multiple, Multiple, Multiple],
        RuleHelp(
            "times flat",
            "Maximum odds (R18): 2.5x on every point, or 3-4-5x on 4/10, 5/9 and 6/8; a fourth "
            "and fifth multiple are for 3/11 and 2/12.",
        ),
    ] = (30, 40, 50, 20, 10)
    odds_round_up: Annotated[
        Bit,
        RuleHelp(
            "0 or 1", "1: odds may exceed the maximum to reach a bet that pays in full (R10)."
        ),
    ] = 0
    vig_on_win: Annotated[
        Bit, RuleHelp("0 or 1", "1: buy and lay bets pay the vig only when they win, not up front.")
    ] = 0
    vig_rounding: Annotated[
        int,
        msgspec.Meta(ge=VIG_EXACT, le=VIG_UP),
        RuleHelp(
            "choice", "Fractional vig: 0 reject the bet, 1 round down, 2 to nearest, 3 up (R22)."
        ),
    ] = VIG_DOWN
    vig_minimum: Annotated[
        int,
        msgspec.Meta(ge=0, le=VIG_MINIMUM_MAX),
        RuleHelp("chips", "Minimum vig on a buy or lay bet."),
    ] = 1
    buy_numbers: Annotated[
        tuple[DiceTotal, ...], RuleHelp("numbers", "Numbers that take buy bets.")
    ] = POINTS
    lay_numbers: Annotated[
        tuple[DiceTotal, ...], RuleHelp("numbers", "Numbers that take lay bets.")
    ] = POINTS
    # The default omits 4 and 10, where a put bet has a house edge of one third.
    put_numbers: Annotated[
        tuple[DiceTotal, ...],
        RuleHelp(
            "numbers",
            "Numbers that take put bets, which also raise a pass bet on its point (R11, R24).",
        ),
    ] = (5, 6, 8, 9)
    place_lose: Annotated[Bit, RuleHelp("0 or 1", "1: place-to-lose bets are allowed (R24).")] = 1
    hard_off_come_out: Annotated[
        Bit, RuleHelp("0 or 1", "1: hardways are off on the come-out unless called on (R25).")
    ] = 0
    lay_off_come_out: Annotated[
        Bit,
        RuleHelp(
            "0 or 1",
            "1: lay and place-to-lose bets are off on the come-out unless called on (R22).",
        ),
    ] = 0
    big_as_place: Annotated[
        Bit,
        RuleHelp(
            "0 or 1",
            "1: big 6 and 8 are off on the come-out, can be called, and stay up after a win.",
        ),
    ] = 0
    small_tall_pay: Annotated[Pay, RuleHelp("to 1", "Payout of the Small and Tall bets.")] = 34
    all_pay: Annotated[Pay, RuleHelp("to 1", "Payout of the All bet.")] = 175
    new_shooter_only: Annotated[
        Bit,
        RuleHelp(
            "0 or 1", "1: bets on what rolls before a 7 must be made before a shooter's first roll."
        ),
    ] = 0
    closed: Annotated[
        tuple[Annotated[int, msgspec.Meta(ge=0, le=255)], ...],
        RuleHelp("bet names", "Bets that the table does not offer, such as closed=fire,hop."),
    ] = ()
    line: Annotated[
        StakeLimits,
        RuleHelp("chips", "Min-max bet on pass, don't pass, come, don't come and put (R10)."),
    ] = StakeLimits(1, 2_000)
    number: Annotated[
        StakeLimits,
        RuleHelp("chips", "Min-max bet on place, place to lose, buy, lay, big 6/8, Yes and No."),
    ] = StakeLimits(1, 2_000)
    field: Annotated[StakeLimits, RuleHelp("chips", "Min-max bet on the field.")] = StakeLimits(
        1, 2_000
    )
    center: Annotated[
        StakeLimits,
        RuleHelp(
            "chips", "Min-max bet on hardways, any seven, any craps, horn numbers, hops and Next."
        ),
    ] = StakeLimits(1, 1_000)
    feature: Annotated[
        StakeLimits,
        RuleHelp("chips", "Min-max bet on feature bets, such as Fire, Small, Tall and All (R28)."),
    ] = StakeLimits(1, 100)
    prize_max: Annotated[Chips, RuleHelp("chips", "Maximum win of one feature bet.")] = 100_000
    allow_unsound: Annotated[
        Bit, RuleHelp("0 or 1", "1: allow bets with a player advantage or a house edge over 25%.")
    ] = 0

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
        match kind:
            case (
                CrapsBet.DONT_PASS
                | CrapsBet.DONT_PASS_ODDS
                | CrapsBet.DONT_COME
                | CrapsBet.DONT_COME_ODDS
            ):
                return not self.crapless
            case CrapsBet.FIRE | CrapsBet.RIDE_LINE | CrapsBet.REPLAY | CrapsBet.MUGGSY:
                # Their payouts assume six point numbers, and 11 and craps on the come-out.
                return not self.crapless
            case CrapsBet.COME | CrapsBet.COME_ODDS:
                return number == 0 or number in self.points
            case CrapsBet.PLACE:
                return number in self.points
            case CrapsBet.PLACE_LOSE:
                return bool(self.place_lose)
            case CrapsBet.BUY:
                return number in self.buy_numbers
            case CrapsBet.LAY:
                return number in self.lay_numbers
            case CrapsBet.PUT | CrapsBet.PUT_ODDS:
                return number in self.put_numbers
            case _:
                return True

    def validate(self) -> str | None:
        """Return an error message if the options are inconsistent, or None.

        The house edge is checked separately by `node.game.odds.validate_house_edge`, which is slow.
        """
        if self.bar not in {2, 12}:
            return f"bar is {self.bar}; don't pass can bar 2 or 12"
        for name, numbers in (
            ("buy_numbers", self.buy_numbers),
            ("lay_numbers", self.lay_numbers),
            ("put_numbers", self.put_numbers),
        ):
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
