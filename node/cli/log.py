"""`bitcraps log`: analyze the recordings that nodes keep of their inputs.

Exit codes: 0 no problem found, 1 problem found, 2 inconclusive, 64 usage error.
"""

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from functools import wraps
from pathlib import Path

import click
from typing_extensions import override

from consensus.encoding import DecodeError
from node.analysis.bet_timeline import explain_bet
from node.analysis.bundle import memory_allowance, write_bundle
from node.analysis.divergence import compare
from node.analysis.html_report import render_report
from node.analysis.incidents import Kind
from node.analysis.merge import merged_events
from node.analysis.perfetto import trace_events
from node.analysis.pseudonyms import original_segments, pseudonyms_for
from node.analysis.recording_report import report_of_recordings
from node.analysis.sources import Recording, find_sources, span_of
from node.analysis.summary import summarize_recordings, summary_to_dict
from node.analysis.timeline import EVENT_KINDS, EventFilter, event_to_dict, format_event
from node.cli.broken_pipe import BrokenPipeGroup
from node.cli.options import data_option
from node.cli.proofs import to_bet_id
from node.errors import OperatorError, printable
from node.game.parsing import parse_amount
from node.proofs.bet_outcome import BetId
from node.recording.entries import TIME_MS_MAX
from node.recording.ring_buffer import Gap
from node.recording.tape import DivergenceError
from node.storage.config import DataDir
from node.storage.files import atomic_file
from node.system import limit_memory
from node.time_format import format_date, parse_time

EXIT_OK, EXIT_PROBLEM, EXIT_INCONCLUSIVE = 0, 1, 2
REAL_NAMES_WARNING = "the bundle contains the players' real names and addresses"


class InconclusiveError(click.ClickException):
    """The recordings cannot answer the question. The message gives the reason."""

    exit_code = EXIT_INCONCLUSIVE


@contextmanager
def _inconclusive_on_error(paths: Sequence[Path]) -> Iterator[None]:
    """Convert errors from reading or replaying a recording to `InconclusiveError`.

    If `paths` include a bundle file of recordings, which may be forged, also limit the memory that
    the process may use inside the `with` block.
    """
    bundles = [path for path in paths if path.is_file()]
    allowance = memory_allowance(bundles)
    try:
        with limit_memory(allowance) if bundles else nullcontext():
            yield
    except MemoryError:
        limit = f"the limit of {allowance >> 20:,} MiB" if bundles else "is available"
        raise InconclusiveError(
            f"the recordings need more memory than {limit}: they are forged or too long, so "
            "analyze fewer nodes or a shorter time"
        ) from None
    except (OperatorError, DivergenceError, DecodeError) as error:
        raise InconclusiveError(str(error)) from None


def _print_sanitized(text: str) -> None:
    """Print text that may come from peers, replacing terminal control characters."""
    click.echo(printable(text))


class _LogGroup(BrokenPipeGroup):
    """Click group for `log` that runs `summary` when no subcommand is given."""

    @override
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert `summary` before the arguments unless they start with a subcommand or `--help`."""
        if not args or (args[0] not in self.commands and args[0] not in {"-h", "--help"}):
            args = ["summary", *args]
        return super().parse_args(ctx, args)


@click.group(cls=_LogGroup)
def log() -> None:
    """Analyze recordings: what happened, and why play stalled.

    Every node records its inputs in its data directory. Each PATH is a data directory, the
    directory of an older table (DATA/tables/ID) or a file made by `log bundle`; the default is this
    node's current table. Without a subcommand, runs `summary`.

    Exit code: 0 no problem found, 1 problem found, 2 inconclusive.
    """


_paths_argument = click.argument(
    "paths", nargs=-1, metavar="[PATH]...", type=click.Path(path_type=Path)
)


_since_option = click.option(
    "--since", metavar="TIME",
    help="Start time, such as 22:14 or 2026-12-24T22:14. Default: start of the last play session.",
)  # fmt: skip
_until_option = click.option("--until", metavar="TIME", help="End time, in the same form.")


def _to_range(text: str) -> tuple[int, int]:
    """Parse `N` or `N..M` into an inclusive range."""
    start, dots, end = text.partition("..")
    first, last = parse_amount(start), parse_amount(end if dots else start)
    if not (first and last and first <= last):
        raise click.UsageError(f"{text!r} is not a positive number or a range such as 40..45")
    return first, last


def _reads_recordings(body: Callable[..., int | None]) -> Callable[..., int | None]:
    """Decorate a `log` subcommand so that `body` receives the recordings to analyze.

    The decorator adds the path arguments and the `--data` option, and finds the recordings there.
    """

    @_paths_argument
    @data_option
    @wraps(body)
    def command(paths: tuple[Path, ...], data_dir: DataDir, **arguments: object) -> int | None:
        with _inconclusive_on_error(paths):
            return body(find_sources(paths or (data_dir.root,)), **arguments)

    return command


def _to_kind(kind: str) -> str:
    if kind in EVENT_KINDS:
        return kind
    raise click.UsageError(
        f"{kind!r} is a kind of incident, not of event; pass the views that the summary prints "
        "for it to --view, or its times to --since and --until"
        if kind in {*Kind, "stall"}
        else f"unknown event kind {kind!r}; choose from {', '.join(sorted(EVENT_KINDS))}"
    )


@log.command()
@_reads_recordings
@_since_option
@_until_option
@click.option(
    "--replay",
    is_flag=True,
    help="Replay the recordings instead of using the summaries that the nodes saved.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def summary(
    sources: list[Recording], since: str | None, until: str | None, *, replay: bool, as_json: bool
) -> int:
    """Summarize the last play session."""
    sources = [Recording(source.data_dir, force_replay=replay) for source in sources]
    since_ms, until_ms = _time_range(sources, since, until)
    report = summarize_recordings(sources, since_ms, until_ms)
    text = "\n".join((report.text, *report.hints))
    _print_sanitized(json.dumps(summary_to_dict(report)) if as_json else text)
    if since is None and not as_json and (first_ms := span_of(sources).first_ms) < since_ms:
        click.echo(f"earlier   recordings go back to {format_date(first_ms)}; see --since")
    if report.has_problems:
        return EXIT_PROBLEM
    return EXIT_INCONCLUSIVE if report.gaps else EXIT_OK


@log.command()
@_reads_recordings
@_since_option
@_until_option
@click.option(
    "--peer", default="", metavar="NAME", help="Show only messages from or to this player."
)
@click.option(
    "--kind",
    "kinds",
    type=_to_kind,
    multiple=True,
    metavar="KIND",
    help="Show only this kind of event (vote, proposal, final, roll, ...); repeatable.",
)
@click.option(
    "--block", "blocks", type=_to_range, metavar="N[..M]",
    help="Show only events for block N, or for blocks N to M.",
)  # fmt: skip
@click.option(
    "--view", "views", type=_to_range, metavar="N[..M]",
    help="Show only events for view N, or for views N to M.",
)  # fmt: skip
@click.option("--follow", is_flag=True, help="Keep printing new events until Ctrl-C.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per event.")
def show(
    sources: list[Recording],
    *,
    since: str | None,
    until: str | None,
    peer: str,
    kinds: tuple[str, ...],
    blocks: tuple[int, int] | None,
    views: tuple[int, int] | None,
    follow: bool,
    as_json: bool,
) -> None:
    """Show every message, vote, timeout and decision.

    The events of several nodes are merged in causal order: a message is sent before it is received.
    """
    if follow and len(sources) > 1:
        raise click.UsageError("--follow needs the data directory of a single node")
    since_ms, until_ms = _time_range(sources, since, until)
    is_empty = True
    event_filter = EventFilter(
        since_ms=since_ms, until_ms=until_ms, peer=peer, kinds=kinds, blocks=blocks, views=views
    )
    for event, names in merged_events(sources, event_filter, tail=follow):
        _print_sanitized(
            json.dumps(event_to_dict(event, names)) if as_json else format_event(event, names)
        )
        is_empty = False
    if is_empty:
        runs = (run.recorded for source in sources for run in source.runs(since_ms, until_ms))
        for gap in (part for run in runs for part in run.parts if isinstance(part, Gap)):
            raise InconclusiveError(f"no readable events match; {gap.text}")
        click.echo("no recorded events match", err=True)


def _time_range(
    sources: Sequence[Recording], since: str | None, until: str | None
) -> tuple[int, int]:
    """Parse `--since` and `--until` into Unix ms. The default is the last play session."""
    span = span_of(sources)
    since_ms = span.last_session_ms if since is None else _to_ms(since, span.last_ms)
    until_ms = TIME_MS_MAX if until is None else _to_ms(until, span.last_ms)
    if since and until and since_ms > until_ms:
        raise click.UsageError("--since is later than --until")
    return since_ms, until_ms


def _to_ms(text: str, end_ms: int) -> int:
    try:
        return parse_time(text, end_ms)
    except (ValueError, OverflowError, OSError):
        raise click.UsageError(
            f"{text!r} is not a time such as 22:14 or 2026-12-24T22:14"
        ) from None


@log.command()
@_paths_argument
def diff(paths: tuple[Path, ...]) -> int:
    """Find the first decision or state at which nodes diverge.

    Give the data directories of two or more nodes, or a bundle of them. Each node's votes are also
    compared with the votes that this version would cast, which finds a node that follows different
    rules.
    """
    with _inconclusive_on_error(paths):
        sources = find_sources(paths)
        if len(sources) < 2:
            raise click.UsageError(
                "give the data directories of two or more nodes, or a bundle of them"
            )
        comparison = compare(sources)
    _print_sanitized("\n".join(comparison.lines))
    return EXIT_OK if comparison.is_same else EXIT_PROBLEM


@log.command()
@click.argument("bet", metavar="HEIGHT.INDEX", type=to_bet_id)
@_reads_recordings
def explain(sources: list[Recording], bet: BetId) -> None:
    """Trace one bet from submission to payout, and show where it spent its time.

    `prove --list` shows the HEIGHT.INDEX of each bet.
    """
    _print_sanitized("\n".join(explain_bet(sources, bet)))


@log.command()
@click.argument("file", type=click.Path(path_type=Path))
@_reads_recordings
@click.option("--names", is_flag=True, help="Keep the players' real names and addresses.")
def bundle(sources: list[Recording], file: Path, *, names: bool) -> None:
    """Pack recordings into one FILE for a bug report.

    The file contains what the players saw at the table, with their names replaced by pseudonyms. It
    contains no keys, passphrases, invites or future rolls.
    """
    nodes = [[run.recorded for run in source.runs()] for source in sources]
    pseudonyms = None if names else pseudonyms_for([run for runs in nodes for run in runs])
    write_bundle(file, map(original_segments if pseudonyms is None else pseudonyms.rewrite, nodes))
    _print_sanitized(str(file))
    if pseudonyms is None:
        click.echo(REAL_NAMES_WARNING, err=True)
    elif pseudonyms.names:
        mapping = ", ".join(
            f"{real_name} is {pseudonym}"
            for real_name, pseudonym in sorted(pseudonyms.names.items())
        )
        click.echo(f"pseudonyms: {mapping}", err=True)


@log.command()
@_reads_recordings
@click.option("--perfetto", "file", required=True, type=click.Path(path_type=Path),
              help="Write the trace to this new file, for ui.perfetto.dev.")  # fmt: skip
def export(sources: list[Recording], file: Path) -> None:
    """Export a trace for the Perfetto viewer.

    Blocks are shown as bars, and messages as arrows.
    """
    events = trace_events(merged_events(sources, EventFilter()))
    with atomic_file(file, replace=False) as stream:
        stream.write(b'{"traceEvents": [')
        for index, event in enumerate(events):  # A whole trace may exceed the memory limit.
            stream.write(b", " * bool(index) + json.dumps(event).encode())
        stream.write(b"]}")


@log.command("report")
@_reads_recordings
@_since_option
@_until_option
@click.option("--out", "file", default="report.html", show_default=True, metavar="FILE",
              type=click.Path(path_type=Path), help="Write to this new file.")  # fmt: skip
def write_report(
    sources: list[Recording], since: str | None, until: str | None, file: Path
) -> None:
    """Write an HTML report of the last play session.

    It shows the incidents, blocks and messages on one timeline, and contains the players' names.
    """
    since_ms, until_ms = _time_range(sources, since, until)
    with atomic_file(file, replace=False) as stream:
        stream.write(render_report(report_of_recordings(sources, since_ms, until_ms)))
    _print_sanitized(str(file))
