"""The craps pay tables, shared by settlement, the help text and the odds analyzer.

All payouts are "to 1": they give the profit, in addition to the returned stake. The pay tables of
the side bets are keyed by the count that the player must reach.
"""

from collections.abc import Mapping

from node.game.rules import Odds


def _by_number(*rows: tuple[tuple[int, ...], int, int]) -> Mapping[int, Odds]:
    table = {number: Odds(win, per) for numbers, win, per in rows for number in numbers}
    return dict(sorted(table.items()))


EVEN = Odds(1, 1)
"""The payout of pass, don't pass, come, don't come, put, and big 6 and 8."""

TRUE_ODDS = _by_number(
    ((2, 12), 6, 1), ((3, 11), 3, 1), ((4, 10), 2, 1), ((5, 9), 3, 2), ((6, 8), 6, 5)
)
"""Payouts of buy bets and of pass, come and put odds. 2, 3, 11 and 12 are for crapless craps."""
LAY_ODDS: Mapping[int, Odds] = {n: Odds(odds.per, odds.win) for n, odds in TRUE_ODDS.items()}
"""Payouts of lay bets and of don't pass and don't come odds."""
PLACE = _by_number(
    ((2, 12), 11, 2), ((3, 11), 11, 4), ((4, 10), 9, 5), ((5, 9), 7, 5), ((6, 8), 7, 6)
)
PLACE_LOSE = _by_number(((4, 10), 5, 11), ((5, 9), 5, 8), ((6, 8), 4, 5))

FIELD_EVEN = (3, 4, 9, 10, 11)
"""The field numbers that pay 1:1. The payouts on 2 and 12 are house options."""
HARD = _by_number(((4, 10), 7, 1), ((6, 8), 9, 1))
ANY_SEVEN = Odds(4, 1)
ANY_CRAPS = Odds(7, 1)
HORN = _by_number(((2, 12), 30, 1), ((3, 11), 15, 1))
HOP_EASY = Odds(15, 1)
HOP_HARD = Odds(30, 1)

NEXT = _by_number(
    ((2, 12), 343, 10), ((3, 11), 833, 50), ((4, 10), 539, 50), ((5, 9), 196, 25),
    ((6, 8), 152, 25), ((7,), 49, 10),
)  # fmt: skip
YES = _by_number(
    ((2, 12), 147, 25), ((3, 11), 147, 50), ((4, 10), 49, 25), ((5, 9), 147, 100),
    ((6, 8), 59, 50),
)  # fmt: skip
NO = _by_number(
    ((2, 12), 4, 25), ((3, 11), 33, 100), ((4, 10), 49, 100), ((5, 9), 13, 20), ((6, 8), 41, 50)
)

REPEAT_TIMES: Mapping[int, int] = {2: 2, 3: 3, 4: 4, 5: 5, 6: 6, 8: 6, 9: 5, 10: 4, 11: 3, 12: 2}
"""How often each number must roll before any seven for its repeater bet to win."""
REPEAT = _by_number(
    ((2, 12), 40, 1), ((3, 11), 50, 1), ((4, 10), 65, 1), ((5, 9), 80, 1), ((6, 8), 90, 1)
)

FIRE: Mapping[int, Odds] = {4: Odds(24, 1), 5: Odds(249, 1), 6: Odds(999, 1)}
"""Payouts by the number of different points made in the hand; paid on the seven-out."""
MUGGSY_COME_OUT = Odds(2, 1)
"""The payout for a seven on the come-out roll."""
MUGGSY_POINT = Odds(3, 1)
"""The payout of the Muggsy's corner bet for a seven on the roll right after the point is set."""

# The five side bets below have rules and pay tables specific to BitCraps. The odds analyzer
# confirms that each has a house edge between 1% and 15%.

HOT_ROLLER: Mapping[int, Odds] = {10: Odds(2, 1), 15: Odds(4, 1), 20: Odds(10, 1), 30: Odds(50, 1)}
"""Payouts by the minimum number of rolls without a seven; paid when the seven rolls."""
TWICE_HARD_SAME = Odds(180, 1)
"""The payout if the next two rolls are the same hardway."""
TWICE_HARD_OTHER = Odds(40, 1)
"""The payout if the next two rolls are two different hardways."""
RIDE_LINE: Mapping[int, Odds] = {
    3: Odds(1, 1),
    4: Odds(3, 1),
    5: Odds(5, 1),
    6: Odds(10, 1),
    8: Odds(20, 1),
    10: Odds(50, 1),
}
"""Payouts of the ride the line bet, by the number of pass line wins in the hand.

On the seven-out, the bet pays the odds for the highest listed number that was reached.
"""
REPLAY_TIMES = 3
REPLAY = Odds(120, 1)
"""The payout for making the same point three times in one hand."""
DOUBLES: Mapping[int, Odds] = {3: Odds(5, 1), 4: Odds(10, 1), 5: Odds(25, 1), 6: Odds(150, 1)}
"""Payouts by the number of different doubles before a seven; paid when the seven rolls."""
