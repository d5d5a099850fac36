"""Where recordings are, and their runs played again one after the other."""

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
from node.analysis.time_format import clock
from node.errors import OperatorError
from node.recording.entries import Entry, Input, RunBegins
from node.recording.playback import Playback
from node.recording.ring_buffer import RING_FOLDER, Gap, RingReader, ring_files
from node.recording.run_summary import EVENINGS_APART_MS
from node.replica.effects import ReplicaEffect

FOLLOW_SECONDS = 0.2


@dataclass(frozen=True, slots=True)
class TimedRun:
    """A run with its evenings, each from its first to its last input, in milliseconds of the day."""

    of: RecordedRun
    evenings: Sequence[tuple[int, int]]
    is_cut: bool = False
    """Whether only a part of one of them lies in the time that was asked for."""


@dataclass(frozen=True)
class Recording:
    """The recording of one node, as it is when its runs are first asked for."""

    where: Path

    @property
    def files(self) -> list[Path]:
        """Its files by now, oldest first."""
        return ring_files(self.where / RING_FOLDER)

    @cached_property
    def _runs(self) -> list[TimedRun]:
        runs = runs_of(self.files)
        told = [run.told() for run in runs]
        untold = [run for run, said in zip(runs, told, strict=True) if said is None]
        found = map_runs_cached("times", evenings_of_run, untold, plays=False)
        return [
            TimedRun(
                run,
                decode(next(found), type=list[tuple[int, int]])
                if said is None
                else [(one.first[1], one.last[1]) for one in said],
            )
            for run, said in zip(runs, told, strict=True)
        ]

    def runs(self, since_ms: int | None = None, until_ms: int | None = None) -> Iterator[TimedRun]:
        """Yield the runs that were going on in a time of the day, and what cannot be told of."""
        for run in self._runs:
            if not run.evenings:
                yield run
                continue
            first_ms, last_ms = run.evenings[0][0], run.evenings[-1][1]
            is_cut = any(
                (since_ms is not None and begin_ms < since_ms <= end_ms)
                or (until_ms is not None and begin_ms <= until_ms < end_ms)
                for begin_ms, end_ms in run.evenings
            )
            if (since_ms is None or last_ms >= since_ms) and (
                until_ms is None or first_ms <= until_ms
            ):
                yield replace(run, is_cut=is_cut)


def evenings_of_run(run: RecordedRun) -> bytes:
    """Return its evenings, encoded."""
    evenings: list[tuple[int, int]] = []
    for entry in run.read():
        if isinstance(entry, Input):
            ms = entry.wall_ms
            if not evenings or ms > evenings[-1][1] + EVENINGS_APART_MS:
                evenings.append((ms, ms))
            evenings[-1] = evenings[-1][0], ms
    return encode(evenings)


def find_sources(places: Sequence[Path]) -> list[Recording]:
    """Return the recordings in folders of nodes, in folders of such folders, and in bundles.

    Raises:
        OperatorError: There is none in one of the places.
    """
    return [source for place in places for source in _sources_at(place)]


def _sources_at(place: Path) -> list[Recording]:
    if place.is_file():
        place = open_bundle(place)
    found = [
        source
        for folder in (place, *sorted(place.glob("*/")))
        if (source := Recording(folder)).files
    ]
    if not found:
        raise OperatorError(f"{place} has no recording: a node makes one while it runs")
    return found


@dataclass(frozen=True, slots=True)
class RunStarts:
    """A run begins that can be played again."""

    begun: RunBegins
    played: Playback


@dataclass(frozen=True, slots=True)
class Step:
    """An input, what it led to, and the messages that were read meanwhile."""

    played: Playback
    given: Input
    effects: Sequence[ReplicaEffect]
    heard: Sequence[tuple[FrameType, Message]]


@dataclass(frozen=True, slots=True)
class Divergence:
    """Here this program does something else than the one that wrote the recording."""

    given: Input
    error: Exception


Told: TypeAlias = RunStarts | Step | Divergence | Gap
"""What playing a recording again tells."""


@dataclass(slots=True)
class _Ear:
    """Keeps the messages of one input."""

    heard: list[tuple[FrameType, Message]] = field(default_factory=list)

    def parse(self, data: bytes) -> tuple[FrameType, Message]:
        found = parse_frame(data)
        self.heard.append(found)
        return found


@dataclass(frozen=True, slots=True)
class Span:
    """Of when recordings tell: from the first input, the last evening, and its end."""

    first_ms: int
    evening_ms: int
    last_ms: int


def span_of(sources: Sequence[Recording]) -> Span:
    """Return of when recordings tell; the last evening is that of the newest one."""
    spans = []
    for source in sources:
        first_ms = evening_ms = last_ms = 0
        for since_ms, until_ms in (one for run in source.runs() for one in run.evenings):
            first_ms = first_ms or since_ms
            if since_ms > last_ms + EVENINGS_APART_MS:
                evening_ms = since_ms
            last_ms = until_ms
        spans.append(Span(first_ms, evening_ms, last_ms))
    newest = max(spans, key=lambda span: span.last_ms)
    evening_ms = min(
        span.evening_ms for span in spans if span.last_ms > newest.last_ms - EVENINGS_APART_MS
    )
    return Span(min(span.first_ms for span in spans), evening_ms, newest.last_ms)


def follow(source: Recording) -> Iterator[Entry | Gap]:
    """Yield what a recording holds, and what is added to it from now on, without end."""
    reader = RingReader(lambda: source.files)
    while True:
        yield from reader.read()
        time.sleep(FOLLOW_SECONDS)


def within(
    entries: Iterable[Entry | Gap], since_ms: int | None, until_ms: int | None
) -> Iterator[Entry | Gap]:
    """Yield only runs that were going on in a time of the day, up to its end.

    A run is played from its beginning, but what came before or after need not be.
    """
    run: list[Entry | Gap] = []
    last_ms = 0
    for entry in entries:
        if isinstance(entry, RunBegins):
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


def play(
    entries: Iterable[Entry | Gap],
    before: Callable[[Playback, Input], None] = lambda _played, _given: None,
) -> Iterator[Told]:
    """Play all runs of a recording again; what is behind a gap waits for the next run.

    `before` is shown the replica as it was when an input came.
    """
    played: Playback | None = None
    ear, unplayed = _Ear(), _Unplayed()
    for entry in entries:
        if not isinstance(entry, Input):
            yield from unplayed.take()
        match entry:
            case Gap():
                played = None
                yield entry
            case RunBegins():
                try:
                    played = Playback(entry, ear.parse)
                except Exception:  # noqa: BLE001  (whatever another version may lead to, or a liar)
                    played, unplayed.why = None, f"BitCraps {entry.program} plays by other rules"
                else:
                    yield RunStarts(entry, played)
            case Input() if played is not None:
                ear.heard = []
                before(played, entry)
                try:
                    effects = played.play(entry)
                except Exception as error:  # noqa: BLE001  (whatever another version may lead to, or a liar)
                    yield Divergence(entry, error)
                    played, unplayed.why = None, "this program decided otherwise before"
                else:
                    yield Step(played, entry, effects, ear.heard)
            case Input():
                unplayed.add(entry)
    yield from unplayed.take()


@dataclass(slots=True)
class _Unplayed:
    """Inputs that are there and cannot be played again."""

    why: str = ""
    count: int = 0
    since_ms: int = 0
    until_ms: int = 0

    def add(self, given: Input) -> None:
        if not self.count:
            self.since_ms = given.wall_ms
        self.count += 1
        self.until_ms = given.wall_ms

    def take(self) -> Iterator[Gap]:
        """Yield them as one gap, if there are any that no other gap speaks of."""
        if self.count and self.why:
            times = f"{clock(self.since_ms)} to {clock(self.until_ms)}"
            yield Gap(times, f"{self.count:,} inputs cannot be played again: {self.why}")
        self.why, self.count = "", 0
