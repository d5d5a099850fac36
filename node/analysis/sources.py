"""Locate recordings and replay their runs in order."""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import TypeAlias

from msgspec.msgpack import decode, encode

from consensus.protocol.messages import FrameType, Message, parse_frame
from node.analysis.bundle import open_bundle
from node.analysis.run_cache import RecordedRun, map_runs_cached, runs_of
from node.analysis.time_format import format_time
from node.errors import OperatorError
from node.recording.entries import Entry, Input, RunStart
from node.recording.playback import Playback
from node.recording.ring_buffer import RING_DIR, Gap, RingReader, ring_files
from node.recording.run_summary import PLAY_SESSION_GAP_MS
from node.replica.effects import ReplicaEffect
from node.storage.config import find_table_dir

TAIL_POLL_SECONDS = 0.2


@dataclass(frozen=True, slots=True)
class TimedRun:
    """A run with the first and last wall-clock time, in ms, of each play session in it."""

    recorded: RecordedRun
    play_sessions: Sequence[tuple[int, int]]
    is_partial: bool = False
    """True if the requested time range covers only part of one of the play sessions."""


@dataclass(frozen=True)
class Recording:
    """The recording in one node's table directory. Its runs are read once, on first use."""

    data_dir: Path

    @property
    def files(self) -> list[Path]:
        """The recording's current files, oldest first."""
        return ring_files(self.data_dir / RING_DIR)

    @cached_property
    def _runs(self) -> list[TimedRun]:
        runs = runs_of(self.files)
        saved_by_run = [run.saved_reports() for run in runs]
        runs_without_report = [
            run for run, saved in zip(runs, saved_by_run, strict=True) if saved is None
        ]
        encoded_times = map_runs_cached(
            "times", encode_play_session_times, runs_without_report, parallel=False
        )
        return [
            TimedRun(
                run,
                decode(next(encoded_times), type=list[tuple[int, int]])
                if saved is None
                else [(run_report.first[1], run_report.last[1]) for run_report in saved],
            )
            for run, saved in zip(runs, saved_by_run, strict=True)
        ]

    def runs(self, since_ms: int | None = None, until_ms: int | None = None) -> Iterator[TimedRun]:
        """Yield the runs that overlap a wall-clock range, and those whose times are unknown."""
        for run in self._runs:
            if not run.play_sessions:
                yield run
                continue
            first_ms, last_ms = run.play_sessions[0][0], run.play_sessions[-1][1]
            is_partial = any(
                (since_ms is not None and begin_ms < since_ms <= end_ms)
                or (until_ms is not None and begin_ms <= until_ms < end_ms)
                for begin_ms, end_ms in run.play_sessions
            )
            if (since_ms is None or last_ms >= since_ms) and (
                until_ms is None or first_ms <= until_ms
            ):
                yield replace(run, is_partial=is_partial)


def encode_play_session_times(run: RecordedRun) -> bytes:
    """Return the encoded (first, last) wall-clock times of each play session in a run."""
    play_sessions: list[tuple[int, int]] = []
    for entry in run.read():
        if isinstance(entry, Input):
            ms = entry.wall_ms
            if not play_sessions or ms > play_sessions[-1][1] + PLAY_SESSION_GAP_MS:
                play_sessions.append((ms, ms))
            play_sessions[-1] = play_sessions[-1][0], ms
    return encode(play_sessions)


def find_sources(paths: Sequence[Path]) -> list[Recording]:
    """Return the recordings in data directories, their parent directories or bundles.

    A data directory stands for its current table. A table directory can be given in its place.

    Raises:
        OperatorError: One of the paths contains no recording.
    """
    return [source for path in paths for source in _sources_at(path)]


def _sources_at(path: Path) -> list[Recording]:
    if path.is_file():
        path = open_bundle(path)
    sources = [
        source
        for directory in (path, *sorted(path.glob("*/")))
        if (source := Recording(find_table_dir(directory).root)).files
    ]
    if not sources:
        raise OperatorError(f"{path} contains no recording; a node creates one while it runs")
    return sources


@dataclass(frozen=True, slots=True)
class RunStarted:
    """Replay item: a run has started and can be replayed."""

    start: RunStart
    playback: Playback


@dataclass(frozen=True, slots=True)
class Step:
    """Replay item: one input, its effects, and the messages parsed while processing it."""

    playback: Playback
    entry: Input
    effects: Sequence[ReplicaEffect]
    messages: Sequence[tuple[FrameType, Message]]


@dataclass(frozen=True, slots=True)
class Divergence:
    """Replay item: at this input, this version behaves differently from the recorded one."""

    entry: Input
    error: Exception


ReplayItem: TypeAlias = RunStarted | Step | Divergence | Gap
"""An item yielded by `replay_entries`."""


@dataclass(slots=True)
class _MessageCollector:
    """Frame parser that also collects the messages parsed during one input."""

    messages: list[tuple[FrameType, Message]] = field(default_factory=list)

    def parse(self, data: bytes) -> tuple[FrameType, Message]:
        parsed = parse_frame(data)
        self.messages.append(parsed)
        return parsed


@dataclass(frozen=True, slots=True)
class Span:
    """Time range of recordings in wall-clock ms, with the start of the last play session."""

    first_ms: int
    last_session_ms: int
    last_ms: int


def span_of(sources: Sequence[Recording]) -> Span:
    """Return the time range of recordings; the newest one determines the last play session."""
    spans = []
    for source in sources:
        first_ms = last_session_ms = last_ms = 0
        for since_ms, until_ms in (times for run in source.runs() for times in run.play_sessions):
            first_ms = first_ms or since_ms
            if since_ms > last_ms + PLAY_SESSION_GAP_MS:
                last_session_ms = since_ms
            last_ms = until_ms
        spans.append(Span(first_ms, last_session_ms, last_ms))
    newest = max(spans, key=lambda span: span.last_ms)
    last_session_ms = min(
        span.last_session_ms
        for span in spans
        if span.last_ms > newest.last_ms - PLAY_SESSION_GAP_MS
    )
    return Span(min(span.first_ms for span in spans), last_session_ms, newest.last_ms)


def tail_entries(source: Recording) -> Iterator[Entry | Gap]:
    """Yield a recording's entries, then poll for new entries indefinitely."""
    reader = RingReader(lambda: source.files)
    while True:
        yield from reader.read()
        time.sleep(TAIL_POLL_SECONDS)


def entries_in_range(
    entries: Iterable[Entry | Gap], since_ms: int | None, until_ms: int | None
) -> Iterator[Entry | Gap]:
    """Yield the entries of the runs that overlap a wall-clock range, up to its end.

    An overlapping run is yielded from its start, because a replay must begin there.
    """
    run: list[Entry | Gap] = []
    last_ms = 0
    for entry in entries:
        if isinstance(entry, RunStart):
            if since_ms is None or last_ms >= since_ms:
                yield from run
            run = []
        if isinstance(entry, Input):
            last_ms = entry.wall_ms
            if until_ms is not None and last_ms > until_ms:
                break
        run.append(entry)
    if since_ms is None or last_ms >= since_ms:
        yield from run


def replay_entries(
    entries: Iterable[Entry | Gap],
    before_input: Callable[[Playback, Input], None] = lambda _playback, _entry: None,
) -> Iterator[ReplayItem]:
    """Replay all runs of a recording. After a gap or divergence, skip to the next run.

    `before_input` is called before each input, while the replica is still in its previous state.
    """
    playback: Playback | None = None
    collector, skipped = _MessageCollector(), _SkippedInputs()
    for entry in entries:
        if not isinstance(entry, Input):
            yield from skipped.flush()
        match entry:
            case Gap():
                playback = None
                yield entry
            case RunStart():
                try:
                    playback = Playback(entry, collector.parse)
                except MemoryError:  # This says nothing about the run, and must not be cached.
                    raise
                # Another version or a forged recording can cause any exception.
                except Exception:  # noqa: BLE001
                    playback, skipped.reason = (
                        None,
                        f"this version cannot restore a run of BitCraps {entry.version}",
                    )
                else:
                    yield RunStarted(entry, playback)
            case Input() if playback is not None:
                collector.messages = []
                before_input(playback, entry)
                try:
                    effects = playback.play(entry)
                except MemoryError:  # This says nothing about the run, and must not be cached.
                    raise
                # Another version or a forged recording can cause any exception.
                except Exception as error:  # noqa: BLE001
                    yield Divergence(entry, error)
                    playback, skipped.reason = None, "the replay diverged earlier in this run"
                else:
                    yield Step(playback, entry, effects, collector.messages)
            case Input():
                skipped.add(entry)
    yield from skipped.flush()


@dataclass(slots=True)
class _SkippedInputs:
    """Counts consecutive inputs that cannot be replayed."""

    reason: str = ""
    count: int = 0
    since_ms: int = 0
    until_ms: int = 0

    def add(self, entry: Input) -> None:
        if not self.count:
            self.since_ms = entry.wall_ms
        self.count += 1
        self.until_ms = entry.wall_ms

    def flush(self) -> Iterator[Gap]:
        """Yield the inputs that replay skipped as one gap, unless another gap explains them."""
        if self.count and self.reason:
            times = f"{format_time(self.since_ms)} to {format_time(self.until_ms)}"
            yield Gap(times, f"{self.count:,} inputs cannot be replayed: {self.reason}")
        self.reason, self.count = "", 0
