"""Search for inputs whose CPU time grows faster than their size: `python -m tests.fuzz.growth`.

A trial puts a long repetition into one place of a fuzz target's seed, or of a text that matches a
regular expression. The verdict compares CPU times within this process, so it holds under load.

`patterns` runs all its trials. Each target runs a sample for its share of the time. The exit code
is 1 after a finding.
"""

import gc
import re
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from math import sqrt
from random import Random
from statistics import median
from typing import Any, NamedTuple

import click
from msgspec import DecodeError, msgpack

from tests.fuzz.patterns import PatternUse, examples, pattern_uses
from tests.fuzz.structure import open_nested
from tests.fuzz.target import Target
from tests.fuzz.targets import TARGETS

SIZES = (7_600, 15_200, 60_800)
"""Bytes in a repetition. Each fits a common limit, beyond which an input is refused unread."""
PATTERN_CHARS = 4_000
STEP, GROWTH_MAX = 4, 8
"""Four times the input may take eight times as long. Linear time gives 4, and quadratic time 16."""
TARGET_NOISE_SECONDS, PATTERN_NOISE_SECONDS = 0.01, 0.000_5
"""A repetition that adds less than this is not examined, because noise would decide."""
MEASUREMENTS = 7
UNITS = (
    *(char.encode() for char in " \t0a,.:;/%&=[\"\\<\0"),
    b"a ", b"\r\n ", b"\r\n", b"<a>", b"\xff", b"\x81", "\u0301\u0316".encode(),
)  # fmt: skip
"""What a trial repeats, besides the seed's own parts. Normalization must sort the last one."""
ENDS = (b"", b"\x0b", b"\n\0")
"""What follows a repetition. A pattern backtracks only if its match fails."""
_TOKEN = re.compile(rb"<[a-z ]+>|[\w-]+|\r\n|.", re.DOTALL)
"""A target's placeholder, a word, or a separator."""


class Trial(NamedTuple):
    """`prepare` takes the size of a repetition, and returns the work to measure."""

    description: str
    prepare: Callable[[int], Callable[[], object]]

    def seconds(self, size: int) -> float:
        work = self.prepare(size)
        gc.disable()
        try:
            start = time.process_time()
            work()
            return time.process_time() - start
        finally:
            gc.enable()

    def is_superlinear(self, size: int, noise_seconds: float, usual_seconds: float = 0) -> bool:
        """Return True if the time grows too fast in both steps that lead to `size`.

        A limit or a cache can explain one jump. The first step can be as short as the noise, so
        both halves of the second are examined too. A virtual machine's clock errs in both
        directions, so the medians count.
        """
        if (seconds := self.seconds(size)) < 2 * usual_seconds + noise_seconds:
            return False
        if seconds < STEP * self.seconds(size // STEP):
            return False
        sizes = [size // divisor for divisor in (STEP**4, STEP**2, STEP, 2, 1)]
        rounds = [[*map(self.seconds, sizes)] for _ in range(MEASUREMENTS)]
        fixed, small, middle, half, whole = (median(row[i] for row in rounds) for i in range(5))
        return (
            whole > max(STEP * middle, fixed + noise_seconds)
            and whole - fixed > GROWTH_MAX * (middle - fixed)
            and middle - fixed > GROWTH_MAX * abs(small - fixed)
            and whole - fixed > sqrt(GROWTH_MAX) * (half - fixed)
            and half - fixed > sqrt(GROWTH_MAX) * (middle - fixed)
        )


def pattern_trials(use: PatternUse) -> Iterator[Trial]:
    """Repeat each part of each example, and each start of it, which a search finds many times."""

    def prepare(before: str, unit: str, end: str, size: int) -> Callable[[], object]:
        return partial(use.run, before + unit * (size // len(unit)) + end)

    forms = set[tuple[str, str, str]]()
    for example in examples(use.pattern):
        for stop in range(1, len(example) + 1):
            for start in {0, *range(max(stop - 3, 0), stop)}:
                ends = ("\n\0", example[stop:] + "\0")
                forms.update((example[:start], example[start:stop], end) for end in ends)
    for form in sorted(forms):
        yield Trial("{}: {!a} + {!a} * n + {!a}".format(use.place, *form), partial(prepare, *form))


def pattern_finding(use: PatternUse) -> str | None:
    """Describe a text on which a regular expression takes more than linear time, if any."""
    slow = (
        trial
        for trial in pattern_trials(use)
        if trial.is_superlinear(PATTERN_CHARS, PATTERN_NOISE_SECONDS)
    )
    return next((trial.description for trial in slow), None)


def repeat_part(value: Any, rng: Random, size: int) -> Any:
    """Return `value` with a repetition of about `size` bytes. Only `rng` decides what and where."""
    match value:
        case str():
            return _repeat_in_bytes(value.encode(), rng, size).decode(errors="replace")
        case bytes() if rng.random() < 0.9 and (nested := open_nested(value)):
            return nested[1](repeat_part(nested[0], rng, size))
        case bytes():
            return _repeat_in_bytes(value, rng, size)
        case [_, *_]:
            sizes = [len(msgpack.encode(item)) for item in value]
            (index,) = rng.choices(range(len(value)), [each**0.5 for each in sizes])
            if isinstance(value[index], str | bytes | list) and rng.random() < 0.85:
                items = [repeat_part(value[index], rng, size)]
            else:
                items = [value[index]] * (1 + size // sizes[index])
            return [*value[:index], *items, *value[index + 1 :]]
        case []:
            return [rng.choice((0, b"", "", []))] * size
        case _:
            return value


def _repeat_in_bytes(data: bytes, rng: Random, size: int) -> bytes:
    tokens = _TOKEN.findall(data)
    index = rng.randint(0, len(tokens))
    own = b"".join(tokens[index : index + rng.choice((1, 1, 1, 2, 3, 5, 8))])
    unit = own if own and rng.random() < 0.5 else rng.choice(UNITS)
    return b"".join(
        (*tokens[:index], unit * (size // len(unit)), rng.choice(ENDS), *tokens[index:])
    )


def target_trial(target: Target[Any], seed: bytes, number: int) -> Trial:
    """Return a seed's trial. It raises `DecodeError` if its input does not fit the target."""

    def prepare(size: int) -> Callable[[], object]:
        value = repeat_part(msgpack.decode(seed), Random(number), size)
        return partial(target.run, target.decode(msgpack.encode(value)))

    return Trial(f"--first {number}", prepare)


def search_target(name: str, first: int, seconds: float) -> tuple[int, str | None]:
    """Run trials for `seconds` of CPU time or until a finding. Return their count and that."""
    target, number = TARGETS[name], first
    seeds = target.encoded_seeds()
    usual = [_usual_seconds(partial(target.run, target.decode(seed))) for seed in seeds]
    stop_at, count = time.process_time() + seconds, 0
    while time.process_time() < stop_at:
        index, size = number % len(seeds), SIZES[number // len(seeds) % len(SIZES)]
        trial = target_trial(target, seeds[index], number)
        number += 1
        with suppress(DecodeError):
            trial.prepare(size)
            count += 1
            try:
                if trial.is_superlinear(size, TARGET_NOISE_SECONDS, usual[index]):
                    cost = f"{size} bytes take {trial.seconds(size):.2f} s"
                    return count, f"{name} {trial.description}: {cost}"
            except Exception as error:  # noqa: BLE001  (any exception of a target is a finding)
                return count, f"{name} {trial.description}: {error!r:.300}"
    return count, None


def _usual_seconds(work: Callable[[], object]) -> float:
    return min(Trial("", lambda _: work).seconds(0) for _ in range(2))


@click.command(help=__doc__)
@click.argument("names", nargs=-1, type=click.Choice(["patterns", *TARGETS]))
@click.option("--seconds", type=float, default=300, help="CPU time for all targets together.")
@click.option("--first", type=int, default=0, help="The number of each target's first trial.")
def main(names: tuple[str, ...], seconds: float, first: int) -> None:
    uses = [*pattern_uses()] if not names or "patterns" in names else []
    findings, trials = [*filter(None, map(pattern_finding, uses))], 0
    weights = {name: TARGETS[name].weight for name in names or TARGETS if name in TARGETS}
    for name, weight in weights.items():
        count, finding = search_target(name, first, seconds * weight / sum(weights.values()))
        print(f"{name}: {count} trials", flush=True)
        trials += count
        findings += [finding] if finding else []
    for finding in findings:
        print(f"FAILED {finding}")
    print(
        f"searched {len(uses)} patterns, and {len(weights)} targets in {trials} trials: "
        f"{len(findings)} findings"
    )
    sys.exit(bool(findings))


if __name__ == "__main__":
    main()
