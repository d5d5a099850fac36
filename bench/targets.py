"""Make a benchmark fail if it misses a target."""

import sys
from typing import NamedTuple


class Target(NamedTuple):
    """A measured value, and the most that it may be. `name` includes the unit."""

    name: str
    value: float
    maximum: float


def exit_if_missed(*targets: Target) -> None:
    """Exit with status 1 if a target is missed, and name each such target on standard error."""
    misses = [
        f"missed a target: {name} is {value:g}, but must be at most {maximum:g}"
        for name, value, maximum in targets
        if value > maximum
    ]
    if misses:
        sys.exit("\n".join(misses))
