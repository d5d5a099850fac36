"""The report of a sweep, which `netsim sweep` prints at its end and `netsim report` prints again.

The report is made from the sweep's JSON summary alone. That file may come from an untrusted source,
so the type of every value is checked. No value can inject terminal control codes, or extra text
into the shell commands that the report prints.
"""

import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct, convert

from netsim.checkers.dice_fairness import CHI_SQUARE_MAX
from netsim.checkers.house_edge import SIGMAS_MAX
from netsim.checkers.rules import RULES
from netsim.runner.artifacts import replay_command
from netsim.scenario.counters import COUNTERS, never_reached
from netsim.scenario.plugin_file import NAME_PATTERN
from netsim.scenario.replay_token import TOKEN_PATTERN
from node.views.wording import plural

PRINTED_SEEDS_MAX = 3
"""For each violated rule, the most failing seeds that the report lists with a replay command."""
WRAP_CHARS = 100


class _Example(Struct):
    """A seed, a description of what went wrong in its run, and the token that replays the run.

    The token is empty if the worker process returned no result for the seed.
    """

    seed: int
    token: Annotated[str, Meta(pattern=rf"\A(?:{TOKEN_PATTERN.pattern})?\Z")]
    text: str


class _Failure(_Example):
    rule: str
    at_ms: int


class _Group(_Example):
    count: int


class _Rule(Struct):
    count: int
    explanation: str


class _Bet(Struct):
    chips: int
    expected: float
    observed: float
    sigmas: float


class _Dice(Struct):
    rolls: int
    chi_square: float
    bets: dict[str, _Bet]


class _Summary(Struct):
    """The fields of `Sweep.to_dict` that the report shows."""

    name: str
    verdict: str
    plugins: list[Annotated[str, Meta(pattern=rf"\A{NAME_PATTERN}\Z")]]
    planned: int
    seeds: int
    ok: int
    violated: int
    unknown: int
    run_twice: int
    mismatches: list[int]
    rules: dict[str, _Rule]
    failures: list[_Failure]
    missing: list[_Group]
    skipped: list[_Group]
    unmet: list[str]
    events: int
    sim_seconds: float
    wall_seconds: float
    seeds_per_s: float
    sim_seconds_per_s: float
    counters: dict[str, int]
    dice: dict[str, _Dice]
    dice_alarm: str


def format_sweep(summary: object, directory: Path) -> str:
    """Return the report for a result of `Sweep.to_dict`, whose files were saved in `directory`.

    Raises:
        ValueError: A field is missing or invalid.
    """
    sweep = convert(summary, _Summary)
    lines = (*_totals(sweep), *_coverage(sweep), *_findings(sweep, directory))
    return "\n".join("".join(c if c.isprintable() else " " for c in line) for line in lines)


def _totals(sweep: _Summary) -> Iterator[str]:
    title = f"{sweep.name}: {sweep.verdict}"
    if sweep.verdict == "ok" and sweep.unknown:
        title += f", but {sweep.unknown:,} of {sweep.seeds:,} seeds lacked a fault, an attack or"
        title += " an event that they needed"
    yield title
    yield (
        f"  {sweep.seeds:,} seeds: {sweep.ok:,} ok, {sweep.violated:,} violated, "
        f"{sweep.unknown:,} inconclusive; {sweep.run_twice} run twice, "
        f"{len(sweep.mismatches)} nondeterministic"
    )
    if sweep.seeds < sweep.planned:
        yield f"  stopped after {sweep.seeds:,} of {sweep.planned:,} seeds"
    yield (
        f"  {sweep.events:,} events, {sweep.sim_seconds:,} s simulated in "
        f"{sweep.wall_seconds:,} s: {sweep.seeds_per_s} seeds/s, {sweep.sim_seconds_per_s} s/s"
    )
    for strategy, dice in sweep.dice.items():
        if dice.rolls:
            yield f"  {strategy}: {dice.rolls:,} rolls, chi-square {dice.chi_square}" + "".join(
                f"; {name} {bet.observed:+.2%} of {bet.chips:,} chips "
                f"({bet.expected:+.2%}, {bet.sigmas:+.1f} sigma)"
                for name, bet in dice.bets.items()
            )
    if sweep.dice:
        no_alarm = f"dice within limits (chi-square {CHI_SQUARE_MAX:.0f}, {SIGMAS_MAX} sigma)"
        yield f"  {sweep.dice_alarm or no_alarm}"


def _coverage(sweep: _Summary) -> Iterator[str]:
    for label, names in (
        ("reached", [f"{name} {count:,}" for name, count in sweep.counters.items() if count]),
        ("expected by the scenario, but never reached", sweep.unmet),
        ("plug-in events never reached", never_reached(sweep.counters)),
        ("built-in events never reached", sorted(n for n in COUNTERS if not sweep.counters.get(n))),
    ):
        if names:
            text = f"  {label}: {', '.join(names)}"
            yield from textwrap.wrap(text, WRAP_CHARS, subsequent_indent="    ")


def _findings(sweep: _Summary, directory: Path) -> Iterator[str]:
    def command(seed: int, token: str = "") -> str:
        return f"    {replay_command(token, seed, sweep.plugins, directory)}"

    for name, rule in sweep.rules.items():
        explanation = RULES.get(name, rule.explanation)
        yield from ("", f"{name}, violated by {plural(rule.count, 'seed')}. {explanation}".strip())
        for failure in [each for each in sweep.failures if each.rule == name][:PRINTED_SEEDS_MAX]:
            yield f"  seed {failure.seed} at {failure.at_ms} ms: {failure.text}"
            yield command(failure.seed, failure.token)
        if rule.count > PRINTED_SEEDS_MAX:
            yield f"  and {rule.count - PRINTED_SEEDS_MAX:,} more, which results.sqlite lists"
    if sweep.mismatches:
        yield ""
        yield (
            f"Two processes produced different digests for {plural(len(sweep.mismatches), 'seed')}."
            " Look for unseeded randomness, iteration over a set, or state that outlives a run."
        )
        yield from map(command, sweep.mismatches[:PRINTED_SEEDS_MAX])
    for heading, groups in (
        ("Seeds that lacked an event, a fault or an attack that they needed:", sweep.missing),
        ("Seeds in which an optional fault or attack did not happen:", sweep.skipped),
    ):
        yield from ("", heading) if groups else ()
        for group in groups:
            yield f"  {plural(group.count, 'seed')}, such as seed {group.seed}: {group.text}"
            yield command(group.seed, group.token)
