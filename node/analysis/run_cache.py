"""Split a recording into runs, and cache the results of analyzing each run.

Runs can be replayed independently, so they are distributed over all processors. Results are stored
in the user's cache directory under a hash of the run and of this program's source files. A change
to either causes a new replay, so a cached result cannot be stale.
"""

import os
import re
from bisect import bisect_left
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import cache, cached_property
from hashlib import blake2b
from pathlib import Path

import msgspec

from consensus.encoding import INT_MAX
from node import __version__
from node.analysis.periods import split_where
from node.errors import OperatorError, printable_line
from node.recording.entries import (
    INPUT,
    RUN_REPORT,
    RUN_START,
    Entry,
    Input,
    InputKind,
    RunReportEntry,
)
from node.recording.ring_buffer import Gap, LayoutGap, RingReader, RingSegment, is_late, release_in
from node.recording.run_summary import RunReport, is_valid_report
from node.storage.files import write_file
from node.system import user_directory
from node.workers import worker_pool

CACHE_BYTES_MAX = 128 << 20
"""Cache size beyond which the oldest files are deleted. It holds about ten full recordings."""
DISK_BLOCK_BYTES = 4_096
"""The disk space that even the smallest file takes.

Each cache file counts as at least this much toward `CACHE_BYTES_MAX`, which limits the number of
files. The result of a run that is smaller than this is not cached.
"""
_CACHE_NAME = re.compile(r"\.?[0-9a-f]{32}\.[\w.-]+")
"""Matches cached results and their temporary files. Other files in the cache are not ours."""
REPORT_BYTES_MAX = 1 << 20
"""Size limit for the report that a node saved in its recording. A larger report is ignored.

Decoding a report may take 100 times its size in memory.
"""
CHECKSUM_BYTES = 16
RELEASE_CHARS_MAX = 40
"""The length to which the version in a recording is cut for a message. It may be forged."""
PARALLEL_BYTES_MIN = 2 << 20
"""Below this total size, replaying in one process is faster than starting worker processes."""
_MESSAGE_KINDS = frozenset(
    {InputKind.RECEIVE, InputKind.SUBMIT, InputKind.FORWARD, InputKind.DEADLINE}
)
"""The inputs with which a node receives or signs messages."""


class RecordedRun(msgspec.Struct, frozen=True, dict=True):
    """The part of a recording that covers one run of a node, and that can be replayed on its own.

    An *index* is a position in `segments`, and a *length* is a number of them.

    Attributes:
        parts: The recorded segments in order, with a `Gap` wherever data is missing.
        is_excerpt: True if `parts` has only the beginning of the run, and its last report.
        detailed: The indexes of the only segments whose messages are read, or None for all.
    """

    parts: tuple[RingSegment | Gap, ...]
    is_excerpt: bool = False
    detailed: range | None = None

    @cached_property
    def segments(self) -> list[RingSegment]:
        """The parts that are not gaps."""
        return [part for part in self.parts if isinstance(part, RingSegment)]

    @property
    def size(self) -> int:
        """Total size of the run's segments in bytes."""
        return sum(segment.size for segment in self.segments)

    @property
    def release(self) -> str:
        """The version of BitCraps that recorded the run, or "" if the run's start is missing."""
        return next(map(release_in, self.segments), "")

    def read(self) -> Iterator[Entry | Gap]:
        """Yield the run's entries and gaps in order."""
        layout_gap = None
        for index, part in enumerate(self.parts):
            entries = (part,) if isinstance(part, Gap) else part.read()
            if self.detailed is not None and index not in self.detailed:
                entries = filter(_is_no_message, entries)
            for entry in entries:
                if isinstance(entry, LayoutGap):
                    yield (layout_gap := layout_gap or self._name_release(entry))
                else:
                    yield entry

    def _name_release(self, gap: LayoutGap) -> LayoutGap:
        if (release := self.release) in {"", __version__}:
            return gap
        maker = release_text(release)
        return LayoutGap(
            "", f"this version cannot read all of a recording of {maker}; open it with {maker}"
        )

    def last_reports(self) -> list[RunReport]:
        """Return the last valid reports that the node saved, which may be of a part of the run."""
        return next(filter(None, map(read_reports, reversed(self.segments))), [])

    def saved_reports(self) -> list[RunReport] | None:
        """Return the reports that the node saved for the whole run.

        Returns None if the run is incomplete or does not end with valid reports. Late notes may
        follow the reports.
        """
        segments = [*self.segments]
        if len(segments) < len(self.parts) or segments[0].kind != RUN_START:
            return None
        while segments[-1].kind == INPUT and any(map(is_late, segments[-1].read())):
            segments.pop()
        return read_reports(segments[-1])

    @cached_property
    def report_indexes(self) -> list[int]:
        """The indexes of the segments in which the node saved its reports so far."""
        return [index for index, each in enumerate(self.segments) if each.kind == RUN_REPORT]

    def report_at(self, index: int) -> RunReport | None:
        """Return the report on the newest play session in a segment, if it has a valid one."""
        reports = read_reports(self.segments[index])
        return reports[-1] if reports else None

    def split(self, is_reached: Callable[[RunReport], bool]) -> tuple[int, int]:
        """Return the lengths through the last saved report before a point, and through the next.

        `is_reached` must be False up to some report, and True from there on.
        """

        def is_past(index: int) -> bool:
            return (report := self.report_at(index)) is not None and is_reached(report)

        lengths = [0, *(index + 1 for index in self.report_indexes), len(self.segments)]
        position = bisect_left(self.report_indexes, True, key=is_past)
        return lengths[position], lengths[position + 1]

    def length_before(self, height: int) -> int:
        """Return a length within which the node did not finalize the block at `height`."""
        return self.split(lambda each: each.report.height >= height)[0]

    def length_through(self, height: int) -> int:
        """Return a length within which the node finalized that block, or the length of the run."""
        return self.split(lambda each: each.report.height >= height)[1]

    def height_after(self, index: int) -> int:
        """Return an upper bound on the node's height at the end of the segment at `index`."""
        later = self.report_indexes[bisect_left(self.report_indexes, index) :]
        report = self.report_at(later[0]) if later else None
        return INT_MAX if report is None else report.report.height

    def excerpt(self, length: int) -> RecordedRun:
        """Return the first segments of a run without gaps, and its last report."""
        if not self.report_indexes or length >= self.report_indexes[-1]:
            return self
        last_report = self.segments[self.report_indexes[-1]]
        return RecordedRun((*self.segments[:length], last_report), is_excerpt=True)


def _is_no_message(entry: Entry | Gap) -> bool:
    return not (isinstance(entry, Input) and entry.kind in _MESSAGE_KINDS)


def release_text(release: str) -> str:
    """Name the program that recorded a run, given the version in the run's start."""
    return f"BitCraps {printable_line(release[:RELEASE_CHARS_MAX])}"


def read_reports(segment: RingSegment) -> list[RunReport] | None:
    """Return the reports in a segment, or None unless it holds only valid reports.

    A bundle is untrusted input. Without valid reports, a reader replays the run instead.
    """
    if segment.kind != RUN_REPORT or segment.size > REPORT_BYTES_MAX:
        return None
    try:
        (entry,) = msgspec.msgpack.decode(segment.content(), type=tuple[RunReportEntry])
        reports = msgspec.msgpack.decode(entry.reports, type=list[RunReport])
    except msgspec.DecodeError, RecursionError:  # From another version, or forged.
        return None
    return reports if all(is_valid_report(each.report) for each in reports) else None


def runs_of(files: Sequence[Path]) -> list[RecordedRun]:
    """Return the runs in a recording's files, oldest first."""
    scanned = RingReader(lambda: files).scan()
    parts = (item if isinstance(item, Gap) else item[0] for item in scanned)
    runs = split_where(parts, lambda _, part: not isinstance(part, Gap) and part.kind == RUN_START)
    return [RecordedRun(tuple(run)) for run in runs]


def map_runs_cached(
    result_name: str, compute: Callable[[RecordedRun], bytes], runs: Sequence[RecordedRun]
) -> Generator[bytes]:
    """Yield `compute(run)` for each run, using cached results where they exist.

    Exhaust or close the generator. Only then does it stop its workers and trim the cache.

    Args:
        result_name: Identifies this kind of result in the cache.
        compute: A module-level function, so that it can be sent to a worker process.
        runs: The runs to process.
    """
    directory = user_directory("cache")
    paths = [directory / f"{_cache_key(run)}.{result_name}" if directory else None for run in runs]
    cached_flags = [path is not None and path.is_file() for path in paths]
    missing = [run for run, is_cached in zip(runs, cached_flags, strict=True) if not is_cached]
    with ExitStack() as stack:
        if directory:
            stack.callback(_evict_oldest, directory)
        computed: Iterator[bytes] = map(compute, missing)
        if sum(run.size for run in missing) > PARALLEL_BYTES_MIN:
            workers = min(len(missing), os.process_cpu_count() or 1)
            if workers > 1 and (pool := stack.enter_context(worker_pool(workers))):
                computed = pool.map(compute, missing)
        for run, path, is_cached in zip(runs, paths, cached_flags, strict=True):
            result = _load(path) if path and is_cached else None
            # Not cached, corrupt, or evicted by another process in the meantime.
            if result is None:
                result = compute(run) if is_cached else next(computed)
                # A tiny run replays faster than a file syncs, and a bundle can hold thousands.
                if path and run.size >= DISK_BLOCK_BYTES:
                    _store(path, result)
            yield result


def _store(path: Path, result: bytes) -> None:
    with suppress(OperatorError):  # If caching fails, the run is replayed again next time.
        write_file(path, _checksum(result) + result, replace=True)


def _load(path: Path) -> bytes | None:
    try:
        content = path.read_bytes()
    except OSError:
        return None
    result = content[CHECKSUM_BYTES:]
    return result if content[:CHECKSUM_BYTES] == _checksum(result) else None


def _checksum(content: bytes) -> bytes:
    return blake2b(content, digest_size=CHECKSUM_BYTES).digest()


def _cache_key(run: RecordedRun) -> str:
    content = b"".join(
        part.chain_hash if isinstance(part, RingSegment) else part.text.encode()
        for part in run.parts
    )
    return blake2b(
        _source_fingerprint() + bytes([run.is_excerpt]) + content, digest_size=16
    ).hexdigest()


@cache
def _source_fingerprint() -> bytes:
    """Return a hash of this program's source files, for use in the keys of cached replay results.

    Changed code may replay differently. Only the files' contents are hashed. Their paths and
    modification times are not, because the single-file executable unpacks them again at each start.
    """
    root = Path(__file__).parent.parent.parent
    paths = sorted(path for name in ("consensus", "node") for path in (root / name).rglob("*.py"))
    return blake2b(b"".join(path.read_bytes() for path in paths), digest_size=16).digest()


def _evict_oldest(directory: Path) -> None:
    """Delete the oldest cache files until the cache fits in `CACHE_BYTES_MAX`."""
    with suppress(OSError):
        files = [path for path in directory.iterdir() if _CACHE_NAME.fullmatch(path.name)]
        size = 0
        for path in sorted(files, key=lambda path: path.stat().st_mtime, reverse=True):
            size += max(path.stat().st_size, DISK_BLOCK_BYTES)
            if size > CACHE_BYTES_MAX:
                path.unlink()
