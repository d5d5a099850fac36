"""Durations and their random distributions in scenario syntax, such as `20ms` or `exp(8s)`.

All values are integer microseconds. The caller always supplies the random generator.
"""

import random
import re
from collections.abc import Callable
from typing import override

US_PER_MS = 1_000
US_PER_S = 1_000_000
_UNITS = {"us": 1, "ms": US_PER_MS, "s": US_PER_S, "m": 60 * US_PER_S, "h": 3_600 * US_PER_S}
_DURATION_PATTERN = re.compile(r"([+-]?\d+(?:\.\d+)?)(us|ms|s|m|h)")
_DISTRIBUTION_PATTERN = re.compile(r"(uniform|normal|lognormal|exp)\((.*)\)")
DURATION_US_MAX = 400 * 24 * 3_600 * US_PER_S
"""Longest duration that a scenario may contain, 400 days. A longer one is assumed to be a typo."""


def parse_duration(text: str) -> int:
    """Parse a duration such as `1.5s` or `-200ms` into microseconds.

    Raises:
        ValueError: The text is malformed, or its magnitude exceeds `DURATION_US_MAX`.
    """
    parsed = _DURATION_PATTERN.fullmatch(text.strip())
    if parsed is None:
        raise ValueError(f"{text!r} is not a duration: use a form like 250us, 20ms, 1.5s, 2m or 1h")
    duration_us = float(parsed[1]) * _UNITS[parsed[2]]  # This may be infinite.
    if abs(duration_us) > DURATION_US_MAX:
        raise ValueError(f"{text!r} exceeds the maximum duration of 400 days")
    return round(duration_us)


def duration_literal(duration_us: int) -> str:
    """Return the text that `parse_duration` reads as exactly this duration, in the largest unit."""
    for unit in ("h", "m", "s", "ms"):
        if duration_us and duration_us % _UNITS[unit] == 0:
            return f"{duration_us // _UNITS[unit]}{unit}"
    return f"{duration_us}us" if duration_us else "0s"


class _Time:
    """The base class of time values that a scenario file writes as strings, such as "20ms".

    It is not a dataclass, because msgspec must decode it from a string.
    """

    @override
    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Time) and str(other) == str(self)

    @override
    def __hash__(self) -> int:
        return hash(str(self))


class Duration(_Time):
    """A duration in microseconds. Scenarios reject negative values."""

    def __init__(self, us: int) -> None:
        """Create a duration of `us` microseconds."""
        self.us = us

    @property
    def ms(self) -> int:
        """The duration in milliseconds, rounded down."""
        return self.us // US_PER_MS

    @override
    def __str__(self) -> str:
        return duration_literal(self.us)


class ClockJump(Duration):
    """The size of a clock jump. A negative value sets the clock back."""


class DurationDistribution(_Time):
    """A random distribution of durations. `draw(rng)` returns a sample in microseconds."""

    def __init__(self, text: str) -> None:
        """Parse a constant such as `20ms`, or a distribution.

        The distributions are `uniform(5ms,20ms)`, `normal(0s,200ms)`, `lognormal(20ms,0.5)` and
        `exp(8s)`. The arguments of `lognormal` are the median and the standard deviation of the
        logarithm.

        Raises:
            ValueError: The text has none of these forms.
        """
        self.text = text.strip()
        self.draw: Callable[[random.Random], int]
        call = _DISTRIBUTION_PATTERN.fullmatch(self.text)
        if call is None:
            duration_us = self.mean_us = parse_duration(self.text)
            self.draw = lambda _rng: duration_us
            return
        name, arguments = call[1], [part.strip() for part in call[2].split(",")]
        arity = 1 if name == "exp" else 2
        if len(arguments) != arity:
            raise ValueError(f"{text!r}: {name} takes {arity} arguments")
        first = parse_duration(arguments[0])
        match name:
            case "exp":
                self.mean_us = first
                self.draw = lambda rng: int(rng.expovariate(1 / first)) if first else 0
            case "uniform":
                span = parse_duration(arguments[1]) - first
                if span < 0:
                    raise ValueError(f"{text!r}: the upper bound is less than the lower bound")
                self.mean_us = first + span // 2
                self.draw = lambda rng: first + int(rng.random() * (span + 1))
            case "normal":
                sigma_us = parse_duration(arguments[1])
                self.mean_us = first
                self.draw = lambda rng: int(rng.gauss(first, sigma_us))
            case _:
                self._init_lognormal(first, arguments[1])

    def _init_lognormal(self, median_us: int, text: str) -> None:
        try:
            sigma = float(text)
        except ValueError:
            raise ValueError(f"{self.text!r}: sigma {text!r} is not a number") from None
        if not 0 <= sigma <= 3:
            raise ValueError(f"{self.text!r}: sigma {sigma} is not between 0 and 3")
        self.mean_us = median_us
        self.draw = lambda rng: int(median_us * rng.lognormvariate(0, sigma))

    @override
    def __str__(self) -> str:
        return self.text


class Offset(DurationDistribution):
    """A distribution of clock offsets from the true time. Offsets may be negative."""


class Window(_Time):
    """A start time that is either fixed (`10s`) or drawn uniformly from a range (`5s..20s`)."""

    def __init__(self, first_us: int, last_us: int) -> None:
        """Create a window with inclusive bounds in microseconds."""
        self.first_us, self.last_us = first_us, last_us

    @classmethod
    def parse(cls, text: str) -> Window:
        """Parse `10s` or `5s..20s`. Raises `ValueError` for a malformed or reversed range."""
        first, dots, last = text.partition("..")
        first_us = parse_duration(first)
        last_us = parse_duration(last) if dots else first_us
        if not 0 <= first_us <= last_us:
            raise ValueError(f"{text!r} is not a non-negative time or an ascending range of times")
        return cls(first_us, last_us)

    def draw(self, rng: random.Random) -> int:
        """Return a random time within the window, in microseconds."""
        return self.first_us + int(rng.random() * (self.last_us - self.first_us + 1))

    @override
    def __str__(self) -> str:
        first = duration_literal(self.first_us)
        return (
            first if self.first_us == self.last_us else f"{first}..{duration_literal(self.last_us)}"
        )
