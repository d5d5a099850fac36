"""Test whether stopping a game is profitable, compared with what the player could get honestly.

A *gain* is the net result that counts after a player has stopped a game, minus the worth of the
player's chips and bets when they last could have taken bets down. `GameReference.fair_value`
gives that worth. If stopping gains nothing, the mean of the gains is at most zero.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean, stdev

from netsim.checkers.house_edge import SIGMAS_MAX

TRIALS_MIN = 50
"""With fewer trials, the sample's standard deviation is too uncertain for a test."""


@dataclass(frozen=True, slots=True)
class GainEstimate:
    """The mean gain in chips over some trials, and its standard error."""

    trials: int
    mean: float
    error: float

    @property
    def is_profitable(self) -> bool:
        """True if there are enough trials, and their mean is implausibly far above zero."""
        return self.trials >= TRIALS_MIN and self.mean > SIGMAS_MAX * self.error

    def describe(self) -> str:
        """Format the estimate for a report."""
        return f"{self.mean:+.1f} chips per trial (error {self.error:.1f}, {self.trials:,} trials)"


def estimate_gain(gains: Sequence[float]) -> GainEstimate:
    """Summarize the gains of at least two trials."""
    return GainEstimate(len(gains), fmean(gains), stdev(gains) / len(gains) ** 0.5)


def validate_gains(strategy: str, gains: Sequence[float]) -> str:
    """Return a violation message if a stopping strategy is profitable, otherwise ""."""
    estimate = estimate_gain(gains)
    return f"stopping: {strategy} gains {estimate.describe()}" if estimate.is_profitable else ""
