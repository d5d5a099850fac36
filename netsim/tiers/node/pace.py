"""The invariant `hostage`: a third party on a link cannot slow a table for long (PROTOCOL 14.8).

In a *turn*, an honest player thinks, acts and waits for the result. The pace is the rate of turns.
All slow turns of a player share one allowance, so an attack that can be repeated exceeds it too.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean

from netsim.checkers.invariants import InvariantViolationError
from netsim.model.distributions import US_PER_S
from netsim.scenario import schema as s

PACE_MIN, SLOW_SECONDS_MAX = 0.8, 30
THINK_SECONDS = 2
"""A quick player's time between actions. The simulated players may act less often, to save time."""


@dataclass(slots=True)
class Wait:
    """The seconds between which the player at `node` waited for an action or a roll."""

    node: int
    start: float
    end: float = math.inf


def check_pace(scenario: s.Scenario, waits: Sequence[Wait]) -> None:
    """Check the pace up to the time of healing, if the resolved scenario sets `liveness.pace`.

    Raises:
        InvariantViolationError: The table was slow for too long, or has no pace to compare with.
    """
    if (window := scenario.liveness.pace) is None:
        return
    faults = (fault for fault in scenario.fault if isinstance(fault, s.FaultyForwarder))
    cheaters = [node for fault in faults for node in s.listed_nodes(fault)]
    honest = [wait for wait in waits if wait.node not in cheaters]
    now = scenario.heals_at.us / US_PER_S

    def turn(wait: Wait) -> float:
        return THINK_SECONDS + min(wait.end, now) - wait.start

    usual = [turn(w) for w in honest if window.first_us <= w.start * US_PER_S < window.last_us]
    if not usual:
        raise InvariantViolationError("hostage: no player acted in the period `liveness.pace`")
    longest = fmean(usual) / PACE_MIN
    slow = [w for w in honest if w.start * US_PER_S >= window.last_us and turn(w) > longest]
    for node in sorted({wait.node for wait in slow}):
        own = [wait for wait in slow if wait.node == node]
        # A turn ends early if the next one begins, so that no second counts twice.
        ends = [*(wait.start for wait in own[1:]), now]
        seconds = sum(min(turn(w), end - w.start) for w, end in zip(own, ends, strict=True))
        if seconds > SLOW_SECONDS_MAX:
            raise InvariantViolationError(
                f"hostage: the table was below {PACE_MIN:.0%} of its pace for {seconds:.0f} s at "
                f"node {node}, from second {own[0].start:.0f} on"
            )
