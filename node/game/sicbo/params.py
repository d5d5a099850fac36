"""House options of a sic bo table: the payouts that vary between casinos, and the limits.

Fields are in wire order. Payouts are to 1, amounts are in chips, and flags are 0 or 1.
"""

from typing import Annotated

from consensus.encoding import Record
from node.game.options import NO_YES, AllowUnsound, Bit, Pay, RuleHelp, StakeLimits


class SicboParams(Record, frozen=True):
    """The house options of a sic bo table.

    Payouts vary between casinos. For comparison with the defaults, other casinos pay the following
    profit per chip staked:

    - On totals, in order from 4/17 to 10/11: 60 30 18 12 8 6 6, or 62 31 18 12 8 7 6.
    - On a double: from 8 to 11. On a pair of numbers: 5 or 6.
    - On a specific triple: from 150 to 180. On any triple: from 24 to 31.
    - On a single number that shows on all three dice: 3 or 12.
    """

    totals: Annotated[
        tuple[Pay, Pay, Pay, Pay, Pay, Pay, Pay],
        RuleHelp(
            "Totals pay",
            "to 1",
            "Payouts of the totals 4/17, 5/16, 6/15, 7/14, 8/13, 9/12 and 10/11.",
        ),
    ] = (60, 30, 18, 12, 8, 7, 6)
    number_pays: Annotated[
        tuple[Pay, Pay, Pay],
        RuleHelp(
            "Single numbers pay",
            "to 1",
            "Payouts of a single number that shows on one, two or three dice.",
        ),
    ] = (1, 2, 3)
    double_pay: Annotated[Pay, RuleHelp("Doubles pay", "to 1", "Payout of a specific double.")] = 10
    pair_pay: Annotated[
        Pay, RuleHelp("Pairs pay", "to 1", "Payout of a pair of two different numbers.")
    ] = 5
    triple_pay: Annotated[Pay, RuleHelp("Triples pay", "to 1", "Payout of a specific triple.")] = (
        180
    )
    any_triple_pay: Annotated[Pay, RuleHelp("Any triple pays", "to 1", "Payout of any triple.")] = (
        30
    )
    odd_even: Annotated[
        Bit, RuleHelp("Odd and Even", "0 or 1", "The table offers the Odd and Even bets.", NO_YES)
    ] = 1
    even_money: Annotated[
        StakeLimits,
        RuleHelp("Even-money limits", "chips", "Min-max bet on small, big, odd and even."),
    ] = StakeLimits(1, 2_000)
    number: Annotated[
        StakeLimits,
        RuleHelp(
            "Number bet limits",
            "chips",
            "Min-max bet on totals, single numbers, pairs and doubles.",
        ),
    ] = StakeLimits(1, 2_000)
    triple: Annotated[
        StakeLimits, RuleHelp("Triple limits", "chips", "Min-max bet on triples.")
    ] = StakeLimits(1, 200)
    allow_unsound: AllowUnsound = 0

    def validate(self) -> str | None:
        """Return an error message if any stake limits are invalid, or None."""
        for name in ("even_money", "number", "triple"):
            limits: StakeLimits = getattr(self, name)
            if error := limits.validate(name):
                return error
        return None
