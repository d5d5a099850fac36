"""`bitcraps log`: analyze the recordings that nodes keep of their inputs.

Exit codes: 0 no problem found, 1 problem found, 2 inconclusive, 64 usage error.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from functools import cached_property, partial, wraps
from itertools import chain, islice, product
from pathlib import Path
from typing import override

import click
import msgspec

from consensus.encoding import DecodeError
from node.analysis.bet_steps import bet_events
from node.analysis.bet_timeline import explain_bet
from node.analysis.bundle import memory_allowance, write_bundle
from node.analysis.diagnostic_notation import diagnostic_lines
from node.analysis.divergence import compare
from node.analysis.excerpts import Excerpter
from node.analysis.html_report import render_report
from node.analysis.incidents import Kind
from node.analysis.merge import events_of_tables, tail_events
from node.analysis.perfetto import trace_events
from node.analysis.periods import Period
from node.analysis.pseudonyms import original_segments, pseudonyms_for
from node.analysis.recording_report import report_of_recordings
from node.analysis.redactable import Omissions, redactable_part
from node.analysis.sources import (
    Recording,
    find_sources,
    missing_recordings,
    play_sessions,
    recordings_of_node,
)
from node.analysis.summary import NothingRecordedError, gap_line, summarize_session, summary_to_dict
from node.analysis.tables import RecordedTable, group_by_table
from node.analysis.timeline import (
    EVENT_KINDS,
    EventFilter,
    TimelineEvent,
    event_to_dict,
    format_event,
)
from node.cli.broken_pipe import BrokenPipeGroup
from node.cli.options import data_option
from node.cli.progress import ProgressLine, showing_activity
from node.cli.proofs import to_bet_id
from node.clock import wall_clock_ms
from node.errors import OperatorError, printable
from node.game.parsing import parse_amount
from node.proofs.bet_outcome import BetId
from node.recording.entries import TIME_MS_MAX
from node.recording.tape import DivergenceError
from node.storage.config import DataDir
from node.storage.files import atomic_file, exists, is_system_file
from node.system import limit_memory
from node.time_format import format_date, format_timestamp, parse_time
from node.views.columns import isolate_names

EXIT_OK, EXIT_PROBLEM, EXIT_INCONCLUSIVE = 0, 1, 2
TIME_EXAMPLES = "22:14, '2026-12-24 22:14', yesterday or -5min"
READING = "reading the recordings"
NAMES_HINT = "use --names to include them with the real names"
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
    click.echo(isolate_names(printable(text)))


def _report_gaps(gaps: Iterable[str]) -> int:
    """Print once each part that a command could not examine, and return the exit code."""
    distinct = dict.fromkeys(map(gap_line, gaps))
    for line in distinct:
        click.echo(printable(line), err=True)
    return EXIT_INCONCLUSIVE if distinct else EXIT_OK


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
    directory of one table (DATA/tables/ID) or a file made by `log bundle`; the default is this
    node's data directory. A command covers every table of the last play session. Without a
    subcommand, runs `summary`.

    Exit code: 0 no problem found, 1 problem found, 2 inconclusive.
    """


class _Selection(msgspec.Struct, frozen=True, dict=True):
    """The recordings and the period that a command's arguments select."""

    paths: Sequence[Path]
    table_id: str
    since: str | None
    until: str | None
    force_replay: bool = False
    warns: bool = True
    """Whether to name the directories without a recording on standard error."""

    @cached_property
    def all_tables(self) -> list[RecordedTable]:
        """The tables that match `--table`, at any time."""
        sources = [Recording(each.data_dir, self.force_replay) for each in find_sources(self.paths)]
        for text in missing_recordings(self.paths) if self.warns else ():
            click.echo(printable(text), err=True)
        tables = group_by_table(sources)
        if matching := [table for table in tables if table.id.startswith(self.table_id)]:
            return matching
        ids = ", ".join(table.short_id for table in tables)
        raise OperatorError(f"there is no recording of table {self.table_id!r}, only of {ids}")

    @cached_property
    def sessions(self) -> list[Period]:
        sources = (source for table in self.all_tables for source in table.sources)
        return play_sessions(sources) or [(0, 0)]

    @cached_property
    def period(self) -> Period:
        return time_range(self.sessions, self.since, self.until)

    @property
    def tables(self) -> list[RecordedTable]:
        """The tables that were in use during the period."""
        return [table for table in self.all_tables if table.overlaps(*self.period)]

    def require_tables(self) -> list[RecordedTable]:
        if tables := self.tables:
            return tables
        since, until = map(format_timestamp, self.period)
        bounds = f" since {since}" * bool(self.since) + f" until {until}" * bool(self.until)
        first, last = map(format_timestamp, self.sessions[-1])
        raise OperatorError(
            f"nothing was recorded{bounds}; the last play session was from {first} to {last}"
        )


def time_range(sessions: Sequence[Period], since: str | None, until: str | None) -> Period:
    """Parse `--since` and `--until` into Unix ms, given the play sessions that were recorded.

    Without `since`, the range starts with the last play session that began before its end.
    """
    first_ms, last_ms = sessions[-1]
    ends = [TIME_MS_MAX] if until is None else _to_times(until, sessions[-1])
    if since is None:
        return max((start for start, _ in sessions if start <= ends[0]), default=0), ends[0]
    starts = _to_times(since, sessions[-1])
    if starts[0] <= ends[0] or until is None:
        return starts[0], ends[0]
    # One end of a long range, such as 9:00 to 23:00, can be nearer on the wrong day.
    overlapping = [
        (start, end)
        for start, end in product(starts[:2], ends[:2])
        if max(start, first_ms) <= min(end, last_ms) and (start == starts[0] or end == ends[0])
    ]
    are_swapped = first_ms <= ends[0] and starts[0] <= last_ms
    if overlapping and not are_swapped:
        return overlapping[0]
    raise click.UsageError(
        f"--since is later than --until ({format_timestamp(starts[0])} and "
        f"{format_timestamp(ends[0])})"
    )


def _to_times(text: str, near: Period) -> list[int]:
    try:
        return parse_time(text, wall_clock_ms(), near)
    except ValueError:
        raise click.UsageError(f"{text!r} is not a time such as {TIME_EXAMPLES}") from None


def _to_range(text: str) -> tuple[int, int]:
    """Parse `N` or `N..M` into an inclusive range."""
    start, dots, end = text.partition("..")
    first, last = parse_amount(start), parse_amount(end if dots else start)
    if not (first and last and first <= last):
        raise click.UsageError(f"{text!r} is not a positive number or a range such as 40..45")
    return first, last


def _reads_recordings(body: Callable[..., int | None]) -> Callable[..., int | None]:
    """Add the arguments that select recordings to a subcommand, and pass it their `_Selection`."""

    @click.argument("paths", nargs=-1, metavar="[PATH]...", type=click.Path(path_type=Path))
    @data_option
    @click.option(
        "--table", default="", metavar="ID", help="Read only the table with this id prefix."
    )
    @click.option(
        "--since", metavar="TIME",
        help=f"Start time, such as {TIME_EXAMPLES}. Default: start of the last play session.",
    )  # fmt: skip
    @click.option("--until", metavar="TIME", help="End time, in the same form.")
    @wraps(body)
    def command(
        paths: tuple[Path, ...],
        data_dir: DataDir,
        table: str,
        since: str | None,
        until: str | None,
        **arguments: object,
    ) -> int | None:
        # A pattern such as `folder/*` also matches what a system has added to the folder.
        paths = tuple(path for path in paths if not is_system_file(path.name)) or paths
        with _inconclusive_on_error(paths):
            return body(_Selection(paths or (data_dir.root,), table, since, until), **arguments)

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
@click.option(
    "--replay",
    is_flag=True,
    help="Replay the recordings instead of using the summaries that the nodes saved.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def summary(selection: _Selection, *, replay: bool, as_json: bool) -> int:
    """Summarize the last play session."""
    selection = msgspec.structs.replace(selection, force_replay=replay, warns=False)
    with showing_activity(READING):
        tables, missing = selection.require_tables(), missing_recordings(selection.paths)
        report = summarize_session(tables, *selection.period, missing)
    _print_sanitized(json.dumps(summary_to_dict(report)) if as_json else report.text)
    first_ms, _ = selection.sessions[0]
    if selection.since is None and not as_json and first_ms < selection.period[0]:
        click.echo(f"earlier   recordings go back to {format_date(first_ms)}; see --since")
    if report.has_problems:
        return EXIT_PROBLEM
    return EXIT_INCONCLUSIVE if report.is_inconclusive else EXIT_OK


@log.command()
@_reads_recordings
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
@click.option(
    "--bet", type=to_bet_id, metavar="ID",
    help="Show each step of this bet at each node. `prove --list` shows the ids.",
)  # fmt: skip
@click.option("--decode", is_flag=True, help="Also print each message in CBOR diagnostic notation.")
@click.option("--follow", is_flag=True, help="Keep printing new events until Ctrl-C.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per event.")
def show(
    selection: _Selection,
    *,
    peer: str,
    kinds: tuple[str, ...],
    blocks: tuple[int, int] | None,
    views: tuple[int, int] | None,
    bet: BetId | None,
    decode: bool,
    follow: bool,
    as_json: bool,
) -> int:
    """Show every message, vote, timeout, decision and logged warning.

    The events of several nodes are merged in causal order: a message is sent before it is received.
    """
    if bet and follow:
        raise click.UsageError("--bet cannot be combined with --follow")
    followed, period = _followed(selection) if follow else (None, selection.period)
    since_ms, until_ms = period
    is_empty, gaps = True, list[str]()
    event_filter = EventFilter(
        since_ms=since_ms, until_ms=until_ms, peer=peer, kinds=kinds, blocks=blocks, views=views,
        with_frames=decode,
    )  # fmt: skip
    if bet:  # It may be from an earlier play session at its table.
        event_filter = msgspec.structs.replace(
            event_filter, since_ms=since_ms if selection.since else 0
        )
        events = bet_events(_table_of_bet(selection).sources, bet, event_filter, gaps.append)
    elif followed is None:
        events = _events_in(selection.tables, event_filter, gaps.append)
    else:
        events = tail_events(followed, event_filter)
    with nullcontext() if follow else showing_activity(READING):
        first = [*islice(events, 1)]
    for event, names in chain(first, events):
        _print_sanitized(_event_text(event, names, as_json=as_json))
        is_empty = False
    if is_empty:
        click.echo(f"no {'readable' if gaps else 'recorded'} events match", err=True)
    return _report_gaps(gaps)


def _events_in(
    tables: Sequence[RecordedTable], event_filter: EventFilter, on_gap: Callable[[str], None]
) -> Iterator[tuple[TimelineEvent, Sequence[str]]]:
    blocks, views = event_filter.blocks, event_filter.views
    period = event_filter.since_ms, event_filter.until_ms
    excerpts = [
        RecordedTable(table.id, Excerpter(table.sources).matching(blocks, views, period))
        for table in tables
    ]
    yield from events_of_tables(excerpts, event_filter, on_gap)


def _event_text(event: TimelineEvent, names: Sequence[str], *, as_json: bool) -> str:
    decoded = diagnostic_lines(event.frame) if event.frame else []
    if as_json:
        fields = {"decoded": "\n".join(decoded)} if decoded else {}
        return json.dumps(event_to_dict(event, names) | fields)
    return "\n    ".join([format_event(event, names), *decoded])


def _table_of_bet(selection: _Selection) -> RecordedTable:
    """Return the last selected table, and name the others. Each table has its own bet ids."""
    *earlier, table = selection.require_tables()
    if earlier:
        ids = ", ".join(each.short_id for each in earlier)
        click.echo(f"at table {table.short_id}; --table selects an earlier one: {ids}", err=True)
    return table


def _followed(selection: _Selection) -> tuple[Path, Period]:
    """Return the directory and the period for `--follow`. The node may be in its first lobby."""
    path, *others = selection.paths
    if others or not (recordings_of_node(path) or exists(DataDir(path).identity)):
        raise click.UsageError("--follow needs the data directory of a single node")
    if selection.table_id:
        return selection.all_tables[-1].sources[0].data_dir, selection.period
    if recordings_of_node(path):
        return path, selection.period
    click.echo("waiting for the first table to start", err=True)
    now_ms = wall_clock_ms()
    since_ms, until_ms = time_range([(now_ms, now_ms)], selection.since, selection.until)
    return path, (since_ms if selection.since else 0, until_ms)


@log.command()
@_reads_recordings
def diff(selection: _Selection) -> int:
    """Find the first decision or state at which nodes diverge.

    Give the data directories of two or more nodes, or a bundle of them. Each node's votes are also
    compared with the votes that this version would cast, which finds a node that follows different
    rules.
    """
    if missing := missing_recordings(selection.paths):  # The others cannot vouch for that node.
        raise OperatorError("; ".join(missing))
    if len(selection.paths) < 2 and all(len(table.sources) < 2 for table in selection.all_tables):
        raise click.UsageError(
            "give the data directories of two or more nodes, or a bundle of them"
        )
    tables = selection.require_tables()
    if not (shared := [table for table in tables if len(table.sources) > 1]):
        raise OperatorError("the recordings of that period are from different tables; see --since")
    codes, said = set(), set[str]()
    for table in shared:
        if len(tables) > 1:
            click.echo(f"table {table.short_id}")
        try:
            with ProgressLine() as progress:
                count = partial(progress.count, units="parts of the recordings")
                comparison = compare(table.sources, count)
        except OperatorError as error:  # Another table may still show a divergence.
            lines: Sequence[str] = str(error).splitlines()
            codes.add(EXIT_INCONCLUSIVE)
        else:
            lines = comparison.lines
            agreed = EXIT_OK if comparison.is_complete else EXIT_INCONCLUSIVE
            codes.add(agreed if comparison.is_same else EXIT_PROBLEM)
        _print_sanitized("\n".join(line for line in lines if line not in said))
        said.update(line for line in lines if line.startswith(gap_line("")))
    return EXIT_PROBLEM if EXIT_PROBLEM in codes else max(codes)


@log.command()
@click.argument("bet", metavar="HEIGHT.INDEX", type=to_bet_id)
@_reads_recordings
def explain(selection: _Selection, bet: BetId) -> int:
    """Trace one bet from submission to payout, and show where it spent its time.

    `prove --list` shows the HEIGHT.INDEX of each bet.
    """
    table = _table_of_bet(selection)
    with showing_activity(READING):
        lines, gaps = explain_bet(table.sources, bet)
    _print_sanitized("\n".join(lines))
    return _report_gaps(gaps)


@log.command()
@click.argument("file", type=click.Path(path_type=Path))
@_reads_recordings
@click.option("--names", is_flag=True, help="Keep real names, addresses and paths.")
def bundle(selection: _Selection, file: Path, *, names: bool) -> None:
    """Pack recordings into one FILE for a bug report.

    The file contains what the players saw at the table, with their names replaced by pseudonyms. It
    contains no keys, passphrases, invites or future rolls. Parts in which names cannot be replaced,
    such as recordings of an unknown version, are left out.
    """
    sources = [source for table in selection.require_tables() for source in table.sources]
    omissions = Omissions()
    with showing_activity(READING):
        nodes = [([run.recorded for run in each.runs()], each.is_running) for each in sources]
        if names:
            pseudonyms, rewrite = None, original_segments
        else:
            nodes = [
                ([redactable_part(run, omissions) for run in runs], is_up) for runs, is_up in nodes
            ]
            nodes = [(runs, is_up) for runs, is_up in nodes if any(run.segments for run in runs)]
            if not nodes:
                raise OperatorError(f"everything would be {omissions.text}; {NAMES_HINT}")
            pseudonyms = pseudonyms_for([run for runs, _ in nodes for run in runs])
            rewrite = partial(pseudonyms.rewrite, omissions=omissions)
        write_bundle(
            file, [(rewrite(runs), is_up) for runs, is_up in nodes], lambda: omissions.text
        )
    _print_sanitized(str(file))
    if omissions.text:
        click.echo(f"{omissions.text}; {NAMES_HINT}", err=True)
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
def export(selection: _Selection, file: Path) -> int:
    """Export a trace for the Perfetto viewer.

    Blocks are shown as bars, and actions and consensus messages as arrows.
    """
    since_ms, until_ms = selection.period
    event_filter = EventFilter(since_ms=since_ms, until_ms=until_ms)
    gaps: list[str] = []
    events = trace_events(events_of_tables(selection.require_tables(), event_filter, gaps.append))
    with atomic_file(file, replace=False) as stream, showing_activity(READING):
        if (first := next(events, None)) is None:
            raise NothingRecordedError([*dict.fromkeys(gaps)])
        stream.write(b'{"traceEvents": [' + json.dumps(first).encode())
        for event in events:  # A whole trace may exceed the memory limit.
            stream.write(b", " + json.dumps(event).encode())
        stream.write(b"]}")
    return _report_gaps(gaps)


@log.command("report")
@_reads_recordings
@click.option("--out", "file", default="report.html", show_default=True, metavar="FILE",
              type=click.Path(path_type=Path), help="Write to this new file.")  # fmt: skip
def write_report(selection: _Selection, file: Path) -> int:
    """Write an HTML report of the last play session.

    It shows the incidents, blocks and messages on one timeline, and contains the players' names.
    """
    tables = selection.require_tables()
    with atomic_file(file, replace=False) as stream, showing_activity(READING):
        report = report_of_recordings(tables, *selection.period)
        stream.write(render_report(report))
    _print_sanitized(str(file))
    return _report_gaps(report.missing)
