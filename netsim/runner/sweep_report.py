"""The report of a sweep: the summary of `netsim sweep`, and the text and page of `netsim report`.

A saved sweep may come from an untrusted source, so the type of every value is checked. No value can
inject terminal control codes, markup, or extra text into the shell commands of the report.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from html import escape
from math import ceil
from pathlib import Path
from textwrap import shorten
from typing import Annotated, NamedTuple

from msgspec import Meta, Struct, convert

from netsim.checkers.dice_fairness import CHI_SQUARE_MAX, ROLLS_MIN
from netsim.checkers.house_edge import SIGMAS_MAX, EdgeEstimate
from netsim.checkers.rules import RULES
from netsim.runner.artifacts import REPORT_FILE, SCENARIO_FILE, format_command, query_sweep
from netsim.scenario.counters import COUNTERS
from netsim.scenario.plugin_file import NAME_PATTERN
from netsim.scenario.replay_token import TOKEN_PATTERN
from netsim.scenario.schema import Verdict
from node.analysis.html_report import read_page_file
from node.views.columns import text_width, wrap
from node.views.wording import plural

PRINTED_SEEDS_MAX = 3
"""For each violated rule, the most failing seeds that the report lists with a replay command."""
PAGE_SEEDS_MAX = 10_000
"""Limit on the seeds that the page lists, so that a browser can show it without delay."""
WRAP_COLUMNS = 100
SCREEN_ROWS, SCREEN_COLUMNS = 23, 80
"""The room for a summary: a standard terminal, without the row of the next prompt."""
BRIEF_CHARS_MAX = 150
"""Limit on one message or list in a summary, so that it takes two rows."""
VERDICT_TEXTS = {"ok": "PASSED", "violated": "VIOLATED", "unknown": "INCONCLUSIVE"}
_SEEDS_QUERY = (
    "SELECT seed, verdict, text FROM seed"
    " ORDER BY verdict != 'violated', verdict = 'ok', seed LIMIT ?"
)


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


class _Dice(Struct):
    rolls: int
    chi_square: float
    bets: dict[str, EdgeEstimate]


class Summary(Struct):
    """The fields of `Sweep.to_dict` that the report shows."""

    name: str
    note: str
    verdict: Verdict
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
    unreached: list[str]
    dice: dict[str, _Dice]
    dice_alarm: str
    unfinished: tuple[int, ...] = ()
    lost: int = 0


class _Finding(NamedTuple):
    """One section of the report. Each item is a text, and the command that shows it or ""."""

    heading: str
    items: list[tuple[str, str]]
    is_violation: bool = False
    rule: str = ""


def format_briefly(sweep: Summary, directory: Path | None) -> str:
    """Return a summary that fits on one screen, and that names the command for the full report.

    Examples are left out first, and then the last findings. The first one is always shown.
    """
    findings = [*_findings(sweep, directory)]
    coverage = [f"  {shorten(text, BRIEF_CHARS_MAX)}" for text in _brief_coverage(sweep)]
    ending = ["", "Coverage:", *coverage]
    if directory is not None:
        command = format_command(["report", str(directory)], (), directory)
        ending += f"full report: {command}", f"saved in {directory}"
    choices = [(len(findings), examples) for examples in range(PRINTED_SEEDS_MAX + 1, 0, -1)]
    choices += [(count, 1) for count in range(len(findings) - 1, 0, -1)]
    lines: list[str] = []
    for count, examples in choices:
        lines = _head(sweep)
        for heading, items, *_ in findings[:count]:
            shown = [(shorten(text, BRIEF_CHARS_MAX), line) for text, line in items[:examples]]
            lines += _finding_lines(shorten(heading, BRIEF_CHARS_MAX), shown)
        if count < len(findings):
            lines.append(f"and {plural(len(findings) - count, 'more finding')}")
        lines += ending
        if sum(ceil(text_width(line) / SCREEN_COLUMNS) or 1 for line in lines) <= SCREEN_ROWS:
            break
    return _join_printable(lines)


def format_sweep(sweep: Summary, directory: Path | None) -> str:
    """Return the text of the full report. `directory` is None if the sweep could not be saved."""
    lines = _head(sweep)
    for finding in _findings(sweep, directory, with_skipped=True):
        lines += _finding_lines(finding.heading, finding.items)
    lines.append("")
    for text in _coverage(sweep):
        lines += wrap(text, WRAP_COLUMNS, indent=2)
    return _join_printable(lines)


def _head(sweep: Summary) -> list[str]:
    verdict = f"{sweep.name}: {sweep.verdict}{_caveat(sweep)}"
    return [verdict, f"  {_totals(sweep)}", f"  {sweep.note}"]


def _finding_lines(heading: str, items: Sequence[tuple[str, str]]) -> Iterator[str]:
    yield from ("", heading)
    for text, command in items:
        yield f"  {text}"
        if command:
            yield f"    {command}"


def _join_printable(lines: Iterable[str]) -> str:
    return "\n".join("".join(c if c.isprintable() else " " for c in line) for line in lines)


def render_sweep(sweep: Summary, directory: Path, runs: Mapping[str, str]) -> bytes:
    """Return the report as an HTML page in UTF-8, with the seeds that are saved in `directory`.

    `runs` names, by violated rule, the subdirectory with the report of a run that violates it.

    Raises:
        OperatorError, ValueError: The database is missing or invalid.
    """
    rows = query_sweep(directory, _SEEDS_QUERY, PAGE_SEEDS_MAX)
    title, verdict = escape(f"Sweep of {sweep.name}"), VERDICT_TEXTS[sweep.verdict]
    page = [
        f'<!doctype html><html lang="en"><meta charset="utf-8"><title>{title}: {verdict}</title>',
        f"<style>{read_page_file('css')}</style><main><header>",
        f'<span class="pill {sweep.verdict}">{verdict}{_caveat(sweep)}</span>',
        f'<div><h1>{title}</h1><div class="dim">{_totals(sweep)}</div>',
        f'<div class="dim">{escape(sweep.note)}</div></div></header>',
    ]
    for heading, items, is_violation, rule in _findings(sweep, directory, with_skipped=True):
        style = "card why" if is_violation else "card why inconclusive"
        page.append(f'<section class="{style}"><h3>{escape(heading)}</h3><ul>')
        page += (f"<li>{escape(text)}<br><code>{escape(line)}</code>" for text, line in items)
        page.append("</ul>")
        if name := runs.get(rule):
            page.append(f'<a href="{name}/{REPORT_FILE}">Report of seed {name.split("-")[1]}</a>')
        page.append("</section>")
    page.append('<section class="card"><h2>Coverage</h2>')
    page += (f"<p>{escape(text)}</p>" for text in _coverage(sweep))
    heading = "Seeds" if len(rows) == sweep.seeds else f"{len(rows):,} of the seeds, failures first"
    page.append(f'</section><section class="card why plain"><h2>{heading}</h2><table>')
    page.append("<tr><th>seed<th>verdict<th>reason")
    page += (
        f'<tr class="{"hot" * (result == "violated")}"><td class="r">{seed}'
        f"<td>{VERDICT_TEXTS[result].lower()}<td>{escape(text)}"
        for seed, result, text in convert(rows, list[tuple[int, Verdict, str]])
    )
    return "\n".join((*page, "</table></section></main></html>")).encode()


def _caveat(sweep: Summary) -> str:
    if sweep.verdict == "ok" and sweep.unknown:
        return f", but {sweep.unknown:,} of {sweep.seeds:,} seeds were inconclusive"
    if sweep.verdict == "unknown" and sweep.lost:
        return f", because a worker gave no result for {plural(sweep.lost, 'seed')}"
    return ""


def _totals(sweep: Summary) -> str:
    stopped = f"stopped after {sweep.seeds:,} of " if sweep.seeds < sweep.planned else ""
    return (
        f"{stopped}{sweep.planned:,} seeds: {sweep.ok:,} ok, {sweep.violated:,} violated, "
        f"{sweep.unknown:,} inconclusive; {sweep.run_twice} run twice, "
        f"{len(sweep.mismatches)} nondeterministic"
    )


def _brief_coverage(sweep: Summary) -> Iterator[str]:
    """Yield the amount of play with the plug-ins' own counters, and what no seed has reached."""
    names = [name for name in sweep.counters if name not in COUNTERS] + ["rolls", "bets_settled"]
    counts = [f"{name} {count:,}" for name in names if (count := sweep.counters.get(name))]
    yield ", ".join([f"{sweep.sim_seconds:,} s simulated in {sweep.wall_seconds:,} s", *counts])
    if sweep.unreached:
        yield f"never reached: {', '.join(sweep.unreached)}"


def _coverage(sweep: Summary) -> Iterator[str]:
    """Yield the events, the dice tests that had enough rolls to be applied, and the speed."""
    reached = [f"{name} {count:,}" for name, count in sweep.counters.items() if count]
    for label, names in (("reached", reached), ("never reached", sweep.unreached)):
        if names:
            yield f"{label}: {', '.join(names)}"
    tested = {name: dice for name, dice in sweep.dice.items() if dice.rolls >= ROLLS_MIN}
    for strategy, dice in tested.items():
        yield f"{strategy}: {dice.rolls:,} rolls, chi-square {dice.chi_square}" + "".join(
            f"; {name} {bet.observed:+.2%} of {bet.chips:,} chips "
            f"({bet.expected:+.2%}, {bet.sigmas:+.1f} sigma)"
            for name, bet in dice.bets.items()
            if bet.rolls >= ROLLS_MIN
        )
    if tested and not sweep.dice_alarm:
        yield f"dice within limits (chi-square {CHI_SQUARE_MAX:.0f}, {SIGMAS_MAX} sigma)"
    yield (
        f"{sweep.events:,} events, {sweep.sim_seconds:,} s simulated in "
        f"{sweep.wall_seconds:,} s: {sweep.seeds_per_s} seeds/s, {sweep.sim_seconds_per_s} s/s"
    )


def _findings(
    sweep: Summary, directory: Path | None, *, with_skipped: bool = False
) -> Iterator[_Finding]:
    """Yield the violations, and then what the sweep did not test.

    The optional faults that did not happen decide no verdict, and need `with_skipped`.
    """

    def command(seed: int, token: str = "") -> str:
        if directory is None:
            return format_command(["replay", token], sweep.plugins, Path()) if token else ""
        words = ["replay", str(directory)] if token else ["run", str(directory / SCENARIO_FILE)]
        return format_command([*words, "--seed", str(seed)], sweep.plugins, directory)

    for name, rule in sweep.rules.items():
        explanation = RULES.get(name, rule.explanation)
        items = [
            (f"seed {each.seed} at {each.at_ms} ms: {each.text}", command(each.seed, each.token))
            for each in [each for each in sweep.failures if each.rule == name][:PRINTED_SEEDS_MAX]
        ]
        if rule.count > PRINTED_SEEDS_MAX:
            items.append((f"and {rule.count - PRINTED_SEEDS_MAX:,} more", ""))
        heading = f"{name}, violated by {plural(rule.count, 'seed')}. {explanation}".strip()
        yield _Finding(heading, items, is_violation=True, rule=name)
    if sweep.mismatches:
        heading = (
            f"Two processes produced different digests for {plural(len(sweep.mismatches), 'seed')}."
            " Look for unseeded randomness, iteration over a set, or state that outlives a run."
        )
        items = [(f"seed {seed}", command(seed)) for seed in sweep.mismatches[:PRINTED_SEEDS_MAX]]
        yield _Finding(heading, items, is_violation=True)
    if sweep.dice_alarm:
        yield _Finding("The dice were biased:", [(sweep.dice_alarm, "")], is_violation=True)
    if sweep.unfinished:
        items = [(f"seed {seed}", command(seed)) for seed in sweep.unfinished[:PRINTED_SEEDS_MAX]]
        yield _Finding("The seeds that had been running longest when the sweep stopped:", items)
    if sweep.unmet and not sweep.violated:  # A violation ends its run early.
        yield _Finding("Expected, but missing in every seed:", [(each, "") for each in sweep.unmet])
    skipped = sweep.skipped if with_skipped else []
    for heading, groups in (
        ("Seeds that lacked what they needed (most seeds must be ok):", sweep.missing),
        ("Seeds in which an optional fault or attack did not happen:", skipped),
    ):
        items = []
        for group in groups:
            text = f"{plural(group.count, 'seed')}, such as seed {group.seed}: {group.text}"
            items.append((text, command(group.seed, group.token)))
        if items:
            yield _Finding(heading, items)
