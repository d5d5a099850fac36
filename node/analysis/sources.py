"""Locate recordings and replay their runs in order.

A `Recording` takes and returns times on the common timeline of `node/analysis/clocks.py`.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from functools import cached_property
from itertools import chain, islice, takewhile
from pathlib import Path
from typing import TypeAlias

import msgspec
from msgspec.msgpack import decode, encode
from msgspec.structs import replace

from consensus.protocol.messages import FrameType, Message, parse_frame
from node import __version__
from node.analysis.bundle import RUNNING_FILE, open_bundle
from node.analysis.clocks import RunClock, run_clocks
from node.analysis.periods import Period
from node.analysis.run_cache import RecordedRun, map_runs_cached, release_text, runs_of
from node.analysis.transcript import Finding, Transcript
from node.analysis.transcript_report import TranscriptObserver
from node.errors import OperatorError
from node.game.registry import missing_package_in
from node.recording.clock_log import SteadyClock
from node.recording.entries import TIME_MS_MAX, Entry, Input, RunStart
from node.recording.log_setup import LOG_FILE
from node.recording.playback import Playback
from node.recording.ring_buffer import RING_DIR, Gap, LayoutGap, read_entries, ring_files
from node.recording.run_summary import (
    LOST,
    PLAY_SESSION_GAP_MS,
    RunObserver,
    RunReport,
)
from node.replica.effects import ReplicaEffect
from node.storage.config import DataDir
from node.storage.files import exists, is_locked, list_directory
from node.texts import as_clause

FOLDER_DEPTH_MAX = 2
"""How far below a given path the data directories of nodes are looked for."""
NOT_REPLAYED = (
    "timeouts, refusals, payouts, the contents of a node's own blocks, the unsigned messages that "
    "it sent, and, in a bundle, the dice"
)
"""What only a replay shows."""
NO_STALLS = "a node has not saved a summary of all that time, so stalls may be missing"


class ReplayedReports(msgspec.Struct, array_like=True):
    """The result of replaying a node's recorded run: its reports, and the gaps in the recording."""

    run_reports: list[RunReport]
    gaps: list[str]
    is_transcribed: bool = False
    """True if the run's start is readable, but this version cannot replay all of the run."""


class TimedRun(msgspec.Struct, frozen=True):
    """One recorded run of a node, with the clock correction that puts it on the common timeline.

    `play_sessions` has the first and last time, in ms, of each stretch of play without a long
    pause.
    """

    recorded: RecordedRun
    reports: ReplayedReports
    """The reports on this run that the node saved, or else reports produced by replaying the run.

    Their times are by the node's own clock, and are not converted to the common timeline.
    """
    clock: RunClock
    play_sessions: Sequence[tuple[int, int]]

    @property
    def is_replayable(self) -> bool:
        """True if the run has reports, and no part of it is known to be damaged or foreign."""
        reports = self.reports
        is_whole = len(self.recorded.segments) == len(self.recorded.parts)
        return (
            is_whole and bool(reports.run_reports) and not (reports.gaps or reports.is_transcribed)
        )

    @property
    def is_continuation(self) -> bool:
        """True if the process that recorded the previous run also recorded this one."""
        return any(each.same_process for each in self.reports.run_reports[:1])

    @property
    def height(self) -> int:
        """The height of the last block that was final in this run, or 0 if it is unknown."""
        return max((each.report.height for each in self.reports.run_reports), default=0)

    def length_before(self, ms: int) -> int:
        """Return the number of segments through the last report that was saved before a time."""
        return self.recorded.split(lambda each: self.clock.correct(each.last[1]) >= ms)[0]

    def is_cut_by(self, since_ms: int, until_ms: int) -> bool:
        """Return True if a range of times begins or ends within a play session of this run."""
        return any(
            begin_ms < since_ms <= end_ms or begin_ms <= until_ms < end_ms
            for begin_ms, end_ms in self.play_sessions
        )

    def read(self, until_ms: int = TIME_MS_MAX) -> Iterator[Entry | Gap]:
        """Yield the run's entries up to `until_ms`, with the times that the node's own clock gave.

        `until_ms` itself is a time on the common timeline of all nodes' recordings.
        """
        if until_ms >= TIME_MS_MAX:
            return self.recorded.read()
        clock = SteadyClock()

        def is_in_time(entry: Entry | Gap) -> bool:
            return not isinstance(entry, Input) or (
                self.clock.correct(clock.read(entry.mono_ms, entry.wall_ms)) <= until_ms
            )

        return takewhile(is_in_time, self.recorded.read())


class Recording(msgspec.Struct, frozen=True, dict=True):
    """The recording in one node's table directory. Its runs are read once, on first use."""

    data_dir: Path
    force_replay: bool = False
    """True if the reports that the node saved are ignored."""
    excerpt_of: tuple[Recording, list[TimedRun]] | None = None
    """The whole recording, and the runs that stand in for its own."""

    def with_runs(self, runs: list[TimedRun]) -> Recording:
        """Return this recording with shortened runs (see `node/analysis/excerpts.py`)."""
        return replace(self, excerpt_of=(self, runs))

    @property
    def files(self) -> list[Path]:
        """The recording's current files, oldest first."""
        return ring_files(self.data_dir / RING_DIR)

    @cached_property
    def chain_id(self) -> bytes | None:
        """The chain id of the recorded table, or None if no run has a readable start."""
        starts = (entry for entry in read_entries(self.files) if isinstance(entry, RunStart))
        return next((start.chain_id for start in starts), None)

    @cached_property
    def _snapshot(self) -> tuple[list[RecordedRun], bool]:
        """The runs, and whether the node ran. It may start or stop while the files are read."""
        if self.excerpt_of:
            return self.excerpt_of[0]._snapshot  # noqa: SLF001
        was_locked = is_locked(self.data_dir)
        return runs_of(self.files), was_locked or is_locked(self.data_dir)

    @property
    def is_running(self) -> bool:
        """True if the node was running when its recording was read, or packed into a bundle."""
        _, was_locked = self._snapshot
        return was_locked or exists(self.data_dir / RING_DIR / RUNNING_FILE)

    def is_running_at(self, ms: int) -> bool:
        """Return True if the process that recorded the last input up to `ms` outlived that time.

        A node that is still running counts as outliving any time.
        """
        for run in self.runs(ms + 1):
            if run.play_sessions:
                return run.play_sessions[0][0] <= ms or run.is_continuation
        return self.is_running

    @cached_property
    def _runs(self) -> list[TimedRun]:
        if self.excerpt_of:
            return self.excerpt_of[1]
        runs, _ = self._snapshot
        saved_by_run = [None if self.force_replay else _sufficient_reports(run) for run in runs]
        unsaved = [run for run, saved in zip(runs, saved_by_run, strict=True) if saved is None]
        with closing(map_runs_cached("report", encode_replayed_reports, unsaved)) as replayed:
            reports = [
                _decode_replayed(next(replayed)) if saved is None else ReplayedReports(saved, [])
                for saved in saved_by_run
            ]
        clocks = run_clocks([each.run_reports for each in reports])
        timed_runs = []
        for run, each, clock in zip(runs, reports, clocks, strict=True):
            times = [(report.first[1], report.last[1]) for report in each.run_reports]
            if each.gaps:  # The reports omit the inputs that could not be replayed.
                times = _play_session_times(run)
            sessions = [(clock.correct(first), clock.correct(last)) for first, last in times]
            timed_runs.append(TimedRun(run, each, clock, sessions))
        return timed_runs

    @property
    def slots(self) -> set[int | None]:
        """The member slots that the node had, with None for the time before it was admitted."""
        return {each.report.me for run in self._runs for each in run.reports.run_reports}

    def replay(self, until_ms: int = TIME_MS_MAX, *, since_ms: int = 0) -> Iterator[ReplayItem]:
        """Replay the recording up to `until_ms`, and yield each step of the replay.

        `until_ms` and each item's `entry.wall_ms` are times on the common timeline of all nodes'
        recordings. The runs that end before `since_ms` are skipped.
        """
        for run in self.runs(since_ms, until_ms):
            items = replay_entries(run.read(until_ms), get_saved=run.recorded.last_reports)
            yield from with_corrected_times(items, [run.clock])

    def runs(self, since_ms: int = 0, until_ms: int = TIME_MS_MAX) -> Iterator[TimedRun]:
        """Yield the runs that overlap a range of times, and those whose times are unknown."""
        for run in self._runs:
            times = run.play_sessions
            if not times or (since_ms <= times[-1][1] and times[0][0] <= until_ms):
                yield run


def _sufficient_reports(run: RecordedRun) -> list[RunReport] | None:
    """Return the reports that the node saved, unless only a replay can tell what else is missing.

    That is the case for a run of another release whose start this version cannot restore.
    """
    saved = run.saved_reports()
    if saved is None or run.release == __version__:
        return saved
    first = next(replay_entries(islice(run.read(), 1)), None)
    return saved if isinstance(first, RunStarted) and first.playback else None


def _play_session_times(run: RecordedRun) -> list[tuple[int, int]]:
    """Return the (first, last) input times of each play session in a recorded run.

    A play session ends when there is no input for over `PLAY_SESSION_GAP_MS`. The times are those
    of a `SteadyClock`, which never goes back.
    """
    clock = SteadyClock()
    inputs = (entry for entry in run.read() if isinstance(entry, Input))
    times = (clock.read(entry.mono_ms, entry.wall_ms) for entry in inputs)
    return _join_play_sessions((ms, ms) for ms in times)


def _join_play_sessions(periods: Iterable[Period]) -> list[Period]:
    """Join periods, which are sorted by their start, unless a long pause separates them."""
    sessions: list[Period] = []
    for first_ms, last_ms in periods:
        if sessions and first_ms <= sessions[-1][1] + PLAY_SESSION_GAP_MS:
            sessions[-1] = sessions[-1][0], max(sessions[-1][1], last_ms)
        else:
            sessions.append((first_ms, last_ms))
    return sessions


def play_sessions(sources: Iterable[Recording]) -> list[Period]:
    """Return the play sessions in recordings, oldest first. One may span several tables."""
    times = (times for source in sources for run in source.runs() for times in run.play_sessions)
    return _join_play_sessions(sorted(times))


def find_sources(paths: Sequence[Path]) -> list[Recording]:
    """Return the recordings in data directories, table directories, their parents or bundles.

    Raises:
        OperatorError: A path does not exist, or none of them contains a recording.
    """
    found = [source for path in paths for source in _sources_at(path)]
    if not found:
        raise OperatorError("; ".join(missing_recordings(paths)))
    return [*{source.data_dir.resolve(): source for source in found}.values()]


def missing_recordings(paths: Sequence[Path]) -> list[str]:
    """Return a sentence about each directory among `paths` that contains no recording."""
    return [
        f"{path} contains no recording; "
        + (f"see its {LOG_FILE}" if exists(path / LOG_FILE) else "a node creates one while it runs")
        for path in paths
        if path.is_dir() and not _sources_at(path)
    ]


def recordings_of_node(path: Path) -> list[Recording]:
    """Return the recordings of all tables in a data directory, or that in a table directory."""
    data_dir = DataDir(path)
    roots = (data_dir.table_dir(chain_id).root for chain_id in data_dir.table_ids())
    return [source for source in map(Recording, (path, *roots)) if source.files]


def _sources_at(path: Path) -> list[Recording]:
    if not exists(path):
        raise OperatorError(f"{path} does not exist; give a node's data directory or a bundle")
    root = open_bundle(path) if path.is_file() else path
    directories = [root]
    for _ in range(FOLDER_DEPTH_MAX + 1):
        if sources := [*chain.from_iterable(map(recordings_of_node, directories))]:
            return sources
        contents = chain.from_iterable(map(list_directory, directories))
        directories = [
            each for each in contents if exists(each, skips_closed=True) and each.is_dir()
        ]
    return []


class RunStarted(msgspec.Struct, frozen=True):
    """Marks the start of a recorded run. `playback` is None if this version cannot restore it."""

    start: RunStart
    playback: Playback | None


class Step(msgspec.Struct, frozen=True):
    """One step of a replay: a recorded input, its effects, and the messages parsed for it."""

    playback: Playback
    entry: Input
    effects: Sequence[ReplicaEffect]
    messages: Sequence[tuple[FrameType, Message]]


class Divergence(msgspec.Struct, frozen=True):
    """Replay item: at this input, the current code behaves differently from the recorded node."""

    entry: Input
    error: Exception


class Transcribed(msgspec.Struct, frozen=True):
    """Replay item: an input that cannot be replayed, and what it shows without a replay."""

    transcript: Transcript
    entry: Input
    findings: Sequence[Finding]


class ReplayGap(Gap, frozen=True):
    """Says why the `Transcribed` inputs after it are not replayed, and what they therefore lack."""


ReplayItem: TypeAlias = RunStarted | Step | Divergence | Transcribed | Gap
"""An item yielded by `replay_entries`."""
CAUGHT_UP = Gap("the end", "not recorded yet")
"""Marks the current end of a growing recording. Unlike other gaps, it does not end a run."""


def with_corrected_times(
    items: Iterable[ReplayItem], clocks: Iterable[RunClock] = ()
) -> Iterator[ReplayItem]:
    """Yield the items of a replay with the time of each input converted to the common timeline.

    `clocks` has one clock for each run. If it is empty, the times become steady times instead:
    wall-clock times adjusted so that they never run backward (see `node/recording/clock_log.py`).
    """
    clocks, clock = iter(clocks), RunClock()
    correct = clock.input_corrector()
    for item in items:
        if isinstance(item, RunStarted):
            clock = next(clocks, clock.continued())
            correct = clock.input_corrector()
        yield (
            replace(item, entry=correct(item.entry))
            if isinstance(item, Step | Divergence | Transcribed)
            else item
        )


def replay_entries(
    entries: Iterable[Entry | Gap],
    before_input: Callable[[Input], None] = lambda _entry: None,
    get_saved: Callable[[], Sequence[RunReport]] = list,
) -> Iterator[ReplayItem]:
    """Replay all runs of a recording, and transcribe the inputs that this version cannot replay.

    After a damaged part, skip to the next run.

    Args:
        entries: The recording.
        before_input: Is called before each replayed input, while the replica is still in its
            previous state.
        get_saved: Returns the last reports that the node saved, if `entries` are a single run.
    """
    run: _RunReplay | None = None
    for entry in entries:
        if isinstance(entry, RunStart):
            run = _RunReplay(entry, get_saved)
            yield RunStarted(entry, run.playback)
        elif isinstance(entry, Gap):
            yield entry
            if run and isinstance(entry, LayoutGap):
                run.playback = None
            elif entry is not CAUGHT_UP:
                run = None
        elif run:
            if run.playback:
                before_input(entry)
            yield from run.items_of(entry)


class _RunReplay:
    """Replays one run for as long as that is possible, and transcribes the rest."""

    def __init__(self, start: RunStart, get_saved: Callable[[], Sequence[RunReport]]) -> None:
        self._start, self._get_saved = start, get_saved
        self._messages: list[tuple[FrameType, Message]] = []  # Those parsed for the current input.
        self._replayed: list[Input] = []  # A transcript has to catch up on them.
        self._transcript: Transcript | None = None
        self._has_diverged = False
        self.playback: Playback | None = None
        try:
            self.playback = Playback(start, self._parse)
        except MemoryError:  # This says nothing about the run, and must not be cached.
            raise
        except Exception:  # noqa: BLE001  (another version or a forged run can cause any error)
            return

    def _parse(self, data: bytes) -> tuple[FrameType, Message]:
        self._messages.append(parse_frame(data))
        return self._messages[-1]

    def items_of(self, entry: Input) -> Iterator[ReplayItem]:
        if self.playback is not None:
            self._messages = []
            try:
                effects = self.playback.play(entry)
            except MemoryError:
                raise
            except Exception as error:  # noqa: BLE001
                self.playback, self._has_diverged = None, True
                yield Divergence(entry, error)
            else:
                self._replayed.append(entry)
                yield Step(self.playback, entry, effects, self._messages)
                return
        if self._transcript is None:
            yield self._gap()
            self._transcript = Transcript(self._start, self._get_saved())
            for replayed in self._replayed:
                self._transcript.read(replayed)
            self._replayed.clear()
        yield Transcribed(self._transcript, entry, self._transcript.read(entry))

    def _gap(self) -> ReplayGap:
        if missing := missing_package_in(self._start.params):
            return ReplayGap("", f"{as_clause(missing)}; only that package shows {NOT_REPLAYED}")
        maker = release_text(self._start.version)
        if self._start.version == __version__:
            maker = f"another build of {maker}"
        cause = (
            f"the replay diverged from a recording of {maker}"
            if self._has_diverged
            else f"this version cannot replay a recording of {maker}"
        )
        return ReplayGap("", f"{cause}; only that program shows {NOT_REPLAYED}")


def _decode_replayed(encoded: bytes) -> ReplayedReports:
    """Decode the reports of a replay, or return a gap if a forged run put a value out of range."""
    try:
        return decode(encoded, type=ReplayedReports)
    except msgspec.DecodeError:
        return ReplayedReports([], ["a run has impossible times or counts"])


def encode_replayed_reports(run: RecordedRun) -> bytes:
    """Replay a run and return its encoded `ReplayedReports`."""
    replayed = replay_reports(run, run.read(), RunClock())
    if replayed.is_transcribed:
        replayed.run_reports = run.saved_reports() or replayed.run_reports
    return encode(replayed)


def replay_reports(
    run: RecordedRun, entries: Iterable[Entry | Gap], clock: RunClock, since_ms: int | None = None
) -> ReplayedReports:
    """Replay `entries`, with which a run begins, and return reports on them from `since_ms` on.

    `since_ms` is in time corrected by `clock`. The times in the reports are the node's own,
    uncorrected ones.
    """
    correct = clock.input_corrector()
    observer: RunObserver | None = None
    transcribed = TranscriptObserver()
    gaps, is_cut_off, is_transcribed = [], False, False
    steady_clock, steady_ms = SteadyClock(), 0

    def sample_stall(entry: Input) -> None:
        if observer is not None and entry.mono_ms >= observer.next_sample_ms:
            observer.sample_stall(entry.mono_ms)

    for item in replay_entries(entries, sample_stall, run.last_reports):
        if isinstance(item, Step | Transcribed):
            steady_ms = steady_clock.read(item.entry.mono_ms, item.entry.wall_ms)
            if since_ms is not None and correct(item.entry).wall_ms >= since_ms:
                since_ms = None
                transcribed.reset()
                if observer is not None:
                    observer.reset()
        match item:
            case RunStarted(start, Playback() as playback):
                observer = RunObserver(playback.replica, same_process=bool(start.same_process))
            case RunStarted():
                is_transcribed = True
            case Step(_, entry, effects) if observer is not None:
                observer.observe(
                    entry.kind, entry.mono_ms, entry.wall_ms, entry.arguments, effects, entry.error
                )
            case Transcribed(transcript, entry, findings):
                is_transcribed = True
                transcribed.observe(transcript, replace(entry, wall_ms=steady_ms), findings)
            case Gap():
                gaps.append(item.text)
                is_cut_off |= not isinstance(item, ReplayGap)
            case _:
                pass
    run_reports = [] if observer is None else observer.reports()
    if transcribed.reports:
        run_reports = transcribed.appended_to(run_reports, run.last_reports())
        gaps += [NO_STALLS] * (run.saved_reports() is None)
    if is_cut_off and run_reports and run_reports[-1].report.runs[-1].end is None:
        run_reports[-1].report.runs[-1].end = LOST
    return ReplayedReports(run_reports, gaps, is_transcribed)
