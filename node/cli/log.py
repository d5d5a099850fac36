"""`bitcraps log`: what happened at the table, from what its nodes were told.

Exit codes are verdicts: 0 fine, 1 something went wrong, 2 it cannot be told, 64 usage.
"""

import code
import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from consensus.encoding import DecodeError
from node.analysis.bet_timeline import explain_bet
from node.analysis.bundle import write_bundle
from node.analysis.debugger import Breakpoint, ReplayDebugger
from node.analysis.divergence import compare
from node.analysis.merge import moments_of
from node.analysis.perfetto import trace_events
from node.analysis.pseudonyms import as_written, pseudonyms_for, with_pseudonyms
from node.analysis.run_summaries import accounts_of
from node.analysis.sources import Recording, find_sources, span_of
from node.analysis.summary import plain, tell
from node.analysis.time_format import day, moment_of
from node.analysis.timeline import KINDS, Filter, facts_of_moment, line_of
from node.cli.broken_pipe import PipedGroup
from node.cli.options import data_option
from node.cli.proofs import VerdictUsageError, to_bet_id
from node.errors import OperatorError
from node.proofs.bet_outcome import BetName
from node.recording.ring_buffer import Gap
from node.recording.tape import DivergenceError
from node.storage.config import DataDir
from node.storage.files import is_held

FINE, WRONG, UNKNOWN = 0, 1, 2
NAMES_INSIDE = "the names and addresses of the players are in it"


class InconclusiveError(click.ClickException):
    """Nothing can be told; the sentence says why."""

    exit_code = UNKNOWN


@contextmanager
def _judging() -> Iterator[None]:
    try:
        yield
    except (OperatorError, DivergenceError, DecodeError) as error:
        raise InconclusiveError(str(error)) from None


def _say(text: str) -> None:
    """Print lines in which others have had a say: nothing of it reaches the terminal as a command."""
    click.echo(
        "".join(c if c.isprintable() or c == "\n" else "\N{REPLACEMENT CHARACTER}" for c in text)
    )


class _Log(PipedGroup):
    """A group that tells the evening unless a word of its own comes first."""

    # `typing.override` came with Python 3.12.
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:  # type: ignore[explicit-override]
        """Put the word in that is left out."""
        if not args or (args[0] not in self.commands and args[0] not in {"-h", "--help"}):
            args = ["evening", *args]
        return super().parse_args(ctx, args)


@click.group(cls=_Log)
def log() -> None:
    """Say what happened at the table, and why it stood still.

    That comes from what nodes were told, which each keeps in its folder. PLACES are folders of nodes, or bundles; this
    node's own folder unless there are any. Exit code 0: all was fine, 1: something went wrong, 2: cannot tell.
    """


_places = click.argument("places", nargs=-1, type=click.Path(path_type=Path))


_since = click.option(
    "--since", metavar="TIME",
    help="From then on: 22:14, or 2026-12-24T22:14; the last evening unless given.",
)  # fmt: skip
_until = click.option("--until", metavar="TIME", help="Up to then.")


def _sources(places: tuple[Path, ...], folder: DataDir) -> list[Recording]:
    return find_sources(places or (folder.root,))


@log.command()
@_places
@data_option
@_since
@_until
@click.option(
    "--replay", is_flag=True, help="Play all of it again, whatever the nodes themselves said of it."
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def evening(
    places: tuple[Path, ...],
    folder: DataDir,
    since: str | None,
    until: str | None,
    *,
    replay: bool,
    as_json: bool,
) -> int:
    """Tell the last evening in a few lines."""
    with _judging():
        sources = _sources(places, folder)
    span = span_of(sources)
    since_ms, until_ms = _to_ms(since, span.last_ms), _to_ms(until, span.last_ms)
    _check_times(since_ms, until_ms)
    if since_ms is None:
        since_ms = span.evening_ms
    accounts = accounts_of(sources, since_ms, until_ms, replays=replay)
    told = list(zip(sources, accounts, strict=True))
    known = [(source, account) for source, account in told if account.runs]
    if not known:
        gaps = [gap for _, account in told for gap in account.gaps]
        raise InconclusiveError("; ".join(gaps) or "nothing was recorded then")
    # What comes behind the chosen time is no end.
    live = [until_ms is not None or is_held(source.where) for source, _ in known]
    story = tell([account for _, account in known], live)
    _say(json.dumps(plain(story)) if as_json else story.text)
    if since is None and not as_json and span.first_ms < since_ms:
        click.echo(f"before    it is recorded since {day(span.first_ms)}: choose with --since")
    if story.is_wrong:
        return WRONG
    return UNKNOWN if any(account.gaps for _, account in told) else FINE


@log.command()
@_places
@data_option
@_since
@_until
@click.option(
    "--peer", default="", metavar="NAME", help="Only what came from a player, or went there."
)
@click.option("--kind", "kinds", multiple=True, metavar="KIND",
              help="Only vote, proposal, final, roll, ...; may be repeated.")  # fmt: skip
@click.option("--block", type=click.IntRange(min=1), metavar="N", help="Only what is about it.")
@click.option("--view", type=click.IntRange(min=1), metavar="N", help="Only what is about it.")
@click.option("--follow", is_flag=True, help="Go on as the node does, until Ctrl-C.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object a line.")
def show(  # noqa: PLR0917  (its options)
    places: tuple[Path, ...],
    folder: DataDir,
    since: str | None,
    until: str | None,
    peer: str,
    kinds: tuple[str, ...],
    block: int | None,
    view: int | None,
    *,
    follow: bool,
    as_json: bool,
) -> int:
    """Show every message, vote, deadline and decision.

    Those of several nodes come in one order: what was sent stands before what came of it.
    """
    if unknown := [kind for kind in kinds if kind not in KINDS]:
        raise VerdictUsageError(f"{unknown[0]!r} is no kind; there are {', '.join(sorted(KINDS))}")
    with _judging():
        sources = _sources(places, folder)
        if follow and len(sources) > 1:
            raise VerdictUsageError("--follow goes with the folder of one node")
        span = span_of(sources)
        since_ms, until_ms = _to_ms(since, span.last_ms), _to_ms(until, span.last_ms)
        _check_times(since_ms, until_ms)
        if since_ms is None:
            since_ms = span.evening_ms
        is_empty = True
        chosen = Filter(
            since_ms=since_ms, until_ms=until_ms, peer=peer, kinds=kinds, block=block, view=view
        )
        for one, names in moments_of(sources, chosen, follows=follow):
            _say(json.dumps(facts_of_moment(one, names)) if as_json else line_of(one, names))
            is_empty = False
    if is_empty:
        runs = (run.of for source in sources for run in source.runs(since_ms, until_ms))
        for gap in (part for run in runs for part in run.parts if isinstance(part, Gap)):
            raise InconclusiveError(
                f"nothing that can be read fits this choice; {gap.where}: {gap.why}"
            )
        click.echo("nothing that was recorded then fits this choice", err=True)
    return FINE


def _check_times(since_ms: int | None, until_ms: int | None) -> None:
    if since_ms is not None and until_ms is not None and since_ms > until_ms:
        raise VerdictUsageError("--since is later than --until")


def _to_ms(text: str | None, end_ms: int) -> int | None:
    try:
        return None if text is None else moment_of(text, end_ms)
    except ValueError:
        raise VerdictUsageError(f"{text!r} is no time, such as 22:14 or 2026-12-24T22:14") from None


@log.command()
@_places
def diff(places: tuple[Path, ...]) -> int:
    """Find where nodes part: the first decision or state that differs.

    PLACES are the folders of two or more, or a bundle of them. What a node signed is held against what this program would have
    signed, so a node with another rule is found as well.
    """
    with _judging():
        sources = find_sources(places)
        if len(sources) < 2:
            raise VerdictUsageError("name the folders of two or more nodes, or a bundle of them")
        found = compare(sources)
    _say("\n".join(found.lines))
    return FINE if found.is_same else WRONG


@log.command()
@click.argument("bet", metavar="HEIGHT.INDEX", callback=to_bet_id)
@_places
@data_option
def explain(bet: BetName, places: tuple[Path, ...], folder: DataDir) -> int:
    """Tell the life of a bet, from the request to the payout.

    `prove --list` names the bets.
    """
    with _judging():
        (source, *_) = _sources(places, folder)
        _say("\n".join(explain_bet(source, bet)))
    return FINE


@log.command()
@_places
@data_option
@click.option("--at", metavar="TIME", help="Begin at this time of the day.")
@click.option("--break", "where", metavar="PLACE", help="Stop where this holds, as 'view > 40'.")
def step(places: tuple[Path, ...], folder: DataDir, at: str | None, where: str | None) -> int:
    """Look at a node as it was at any moment.

    Commands come from standard input: `next`, `back` (each with a number if you like), `go` to the next place where
    the break holds, `python` for a prompt with the live objects, `quit`.
    """
    with _judging():
        (source, *_) = _sources(places, folder)
        stepper = ReplayDebugger(source)
        if at is not None:
            stepper.find_time(_to_ms(at, span_of([source]).last_ms) or 0)
        try:
            stop = None if where is None else Breakpoint.parse(where)
        except ValueError as error:
            raise VerdictUsageError(str(error)) from None
        if stop is not None and not stepper.find(stop):
            raise InconclusiveError(f"{where} holds nowhere in this recording")
        _say(stepper.text())
        while (line := _ask()) not in {"quit", ""}:
            _do(line, stepper, stop)
            _say(stepper.text())
    return FINE


def _ask() -> str:
    if sys.stdin.isatty():
        click.echo("> ", nl=False)
    return sys.stdin.readline().strip()


def _do(line: str, stepper: ReplayDebugger, stop: Breakpoint | None) -> None:
    word, _, number = line.partition(" ")
    count = int(number) if number.isdecimal() else 1
    match word:
        case "next":
            stepper.go(stepper.at + count)
        case "back":
            stepper.go(stepper.at - count)
        case "go" if stop is not None:
            stepper.find(stop)
        case "python":
            here = {"replica": stepper.replica, "effects": stepper.effects, "given": stepper.given}
            code.interact("replica, effects and given are here; Ctrl-D leads back", local=here)
        case _:
            click.echo("next, back, go, python or quit", err=True)


@log.command()
@click.argument("file", type=click.Path(path_type=Path))
@_places
@data_option
@click.option("--names", is_flag=True, help="Leave the names and addresses of the players in it.")
def bundle(file: Path, places: tuple[Path, ...], folder: DataDir, *, names: bool) -> int:
    """Write recordings to one FILE, for whoever helps you.

    It holds no key, no passphrase, no invite and no dice to come, but what the players of the table saw. They have other
    names in it.
    """
    with _judging():
        nodes = [[run.of for run in source.runs()] for source in _sources(places, folder)]
        others = None if names else pseudonyms_for(nodes)
        write_bundle(file, as_written(nodes) if others is None else with_pseudonyms(nodes, others))
    if others is None:
        click.echo(NAMES_INSIDE, err=True)
    elif others.names:
        who = ", ".join(f"{true} is {other}" for true, other in sorted(others.names.items()))
        click.echo(f"in it {who}", err=True)
    return FINE


@log.command()
@_places
@data_option
@click.option("--perfetto", "file", required=True, type=click.Path(path_type=Path),
              help="Write a picture for ui.perfetto.dev to this file.")  # fmt: skip
def export(places: tuple[Path, ...], folder: DataDir, file: Path) -> int:
    """Draw the evening: blocks as bars, messages as arrows."""
    with _judging():
        events = trace_events(moments_of(_sources(places, folder), Filter()))
        try:
            file.write_text(json.dumps({"traceEvents": list(events)}), encoding="utf-8")
        except OSError as error:
            raise OperatorError(f"cannot write {file}: {error.strerror}") from None
    return FINE
