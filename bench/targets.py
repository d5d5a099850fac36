"""Make a benchmark fail if it misses a target."""

import math
import sys
from typing import NamedTuple


class Target(NamedTuple):
    """A measured value, and the most and the least that it may be. `name` includes the unit."""

    name: str
    value: float
    maximum: float = math.inf
    minimum: float = -math.inf


def exit_if_missed(*targets: Target) -> None:
    """Exit with status 1 if a target is missed, and name each such target on standard error."""
    misses = [
        f"missed a target: {name} is {value:g}, but must be "
        + (f"at most {maximum:g}" if value > maximum else f"at least {minimum:g}")
        for name, value, maximum, minimum in targets
        if value > maximum or value < minimum
    ]
    if misses:
        sys.exit("\n".join(misses))
