"""Test whether stopping a game is profitable, compared with what the player could get honestly.

A *gain* is the net result that counts after a player has stopped a game, minus the worth of the
player's chips and bets when they last could have taken bets down. `GameReference.fair_value`
gives that worth. If stopping gains nothing, the mean of the gains is at most zero.
"""

from collections.abc import Sequence
from statistics import fmean, stdev

from netsim.checkers.house_edge import SIGMAS_MAX

TRIALS_MIN = 50
"""With fewer trials, the sample's standard deviation is too uncertain for a test."""


def _estimate(gains: Sequence[float]) -> tuple[float, float]:
    """Return the mean of at least two gains, and its standard error."""
    return fmean(gains), stdev(gains) / len(gains) ** 0.5


def describe_gains(gains: Sequence[float]) -> str:
    """Summarize the gains of at least two trials, in chips."""
    mean, error = _estimate(gains)
    return f"{mean:+.1f} chips per trial (error {error:.1f}, {len(gains):,} trials)"


def validate_gains(strategy: str, gains: Sequence[float]) -> str:
    """Return a violation message if enough trials have a mean implausibly far above zero, or ""."""
    mean, error = _estimate(gains)
    is_profitable = len(gains) >= TRIALS_MIN and mean > SIGMAS_MAX * error
    return f"stopping: {strategy} gains {describe_gains(gains)}" if is_profitable else ""
