"""The vig (commission) on buy and lay bets: 5% of a buy's stake or of a lay's win (R22)."""

from itertools import count
from math import gcd

from node.game.craps.bets import CrapsBet
from node.game.craps.params import VIG_DOWN, VIG_NEAREST, VIG_PERCENT, VersionedParams
from node.game.craps.payouts import LAY_ODDS, TRUE_ODDS
from node.game.rules import BetKey

VIG_KINDS = (CrapsBet.BUY, CrapsBet.LAY)
VIG_SHARE_DIVISOR = 4
"""Limits the vig (commission) to a quarter of what a player pays for a bet: stake plus vig.

A larger vig would exceed the limit of 25% on the house edge.
"""


def gross_win(key: BetKey, stake: int) -> int:
    """Return the profit of a winning buy or lay bet, before the vig."""
    return (TRUE_ODDS if key.kind == CrapsBet.BUY else LAY_ODDS)[key.number].profit(stake)


def _vig_base(key: BetKey, stake: int) -> int:
    return stake if key.kind == CrapsBet.BUY else gross_win(key, stake)


def vig_due(params: VersionedParams, key: BetKey, stake: int) -> int:
    """Return the vig of a buy or lay bet in whole chips, rounded as the house options say."""
    hundredths = VIG_PERCENT * _vig_base(key, stake)
    if params.vig_rounding == VIG_DOWN:
        chips = hundredths // 100
    elif params.vig_rounding == VIG_NEAREST:
        chips = (hundredths + 50) // 100
    else:
        # Round up. This also serves VIG_EXACT, where the vig is always a whole number.
        chips = -(-hundredths // 100)
    return max(chips, params.vig_minimum)


def exact_vig_unit(key: BetKey, unit: int) -> int:
    """Return the smallest multiple of `unit` whose vig is a whole number of chips."""
    chips_per_vig = 100 // VIG_PERCENT
    return unit * (chips_per_vig // gcd(_vig_base(key, unit), chips_per_vig))


def minimum_stake_for_vig(params: VersionedParams, key: BetKey, unit: int) -> int:
    """Return the smallest multiple of `unit` that is large enough for its vig.

    The vig must be less than the win, and at most a quarter of stake plus vig. The vig grows much
    more slowly than the stake, so every larger stake also qualifies.
    """
    for stake in count(unit, unit):
        vig = vig_due(params, key, stake)
        if VIG_SHARE_DIVISOR * vig <= stake + vig and vig < gross_win(key, stake):
            return stake
    raise AssertionError("unreachable: a large enough stake always covers its vig")
