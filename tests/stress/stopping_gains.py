"""Test that a player cannot profit by stopping a game instead of playing on or cashing out.

A player's *gain* from stopping is their net result in the standings afterwards, minus the worth of
their chips and bets at the last moment when they could take bets down. `GameReference.fair_value`
gives that worth. If stopping is not profitable, the mean gain over many games is at most zero.
"""

from collections.abc import Sequence
from statistics import fmean, stdev

from netsim.checkers.house_edge import SIGMAS_MAX

TRIALS_MIN = 50
"""Minimum number of trials from which a cheater's strategy can be reported as profitable.

With fewer trials, the sample's standard deviation is too uncertain for a statistical test.
"""


def _estimate(gains: Sequence[float]) -> tuple[float, float]:
    """Return the mean of at least two gains, and its standard error."""
    return fmean(gains), stdev(gains) / len(gains) ** 0.5


def describe_gains(gains: Sequence[float]) -> str:
    """Summarize the gains of at least two trials, in chips."""
    mean, error = _estimate(gains)
    return f"{mean:+.1f} chips per trial (error {error:.1f}, {len(gains):,} trials)"


def validate_gains(strategy: str, gains: Sequence[float]) -> str:
    """Return a violation message if a cheater profits from stopping the game, or else "".

    `gains` has the cheater's gain in each trial. A profit counts only if there are enough trials,
    and their mean is more than `SIGMAS_MAX` standard errors above zero.
    """
    mean, error = _estimate(gains)
    is_profitable = len(gains) >= TRIALS_MIN and mean > SIGMAS_MAX * error
    return f"stopping: {strategy} gains {describe_gains(gains)}" if is_profitable else ""
