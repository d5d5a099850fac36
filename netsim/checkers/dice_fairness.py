"""Chi-square test of the dice over a whole sweep. A single run has too few rolls for it."""

from collections.abc import Sequence

from node.views.fairness import chi_square

OUTCOMES = 36
"""The ordered outcomes of two dice, from 1-1 to 6-6. The test has 35 degrees of freedom."""
FAIR_WEIGHTS = (1,) * OUTCOMES
ROLLS_MIN = 5 * OUTCOMES
"""The fewest rolls for which the chi-square test is valid: five expected per outcome."""
CHI_SQUARE_MAX = 95.0
"""The chi-square value above which the dice count as biased.

It corresponds to five standard deviations. Fair dice exceed it in about one of three million
sweeps.
"""


def validate_dice(counts: Sequence[int]) -> str:
    """Return a violation message if the outcome counts show biased dice, otherwise ""."""
    statistic = chi_square(counts, FAIR_WEIGHTS)
    if sum(counts) < ROLLS_MIN or statistic <= CHI_SQUARE_MAX:
        return ""
    return (
        f"unfair: {sum(counts):,} rolls have a chi-square of {statistic:.0f} over "
        f"{OUTCOMES} outcomes; fair dice stay below {CHI_SQUARE_MAX:.0f}"
    )
