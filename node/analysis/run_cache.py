"""The runs of a recording, and what was worked out of each before.

A run can be played alone, so all processors share them out. What comes of one is kept in the user's cache, under a hash
over the run and this program: it is no second truth, for whatever has changed is played again.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import cache
from hashlib import blake2b
from multiprocessing import get_context
from pathlib import Path

import msgspec

from node.recording.entries import RUN_BEGINS, RUN_TOLD, Entry, RunReportEntry
from node.recording.ring_buffer import Gap, RingReader, RingSegment
from node.recording.run_summary import RunReport, decode_account, is_sound

CACHE_BYTES_MAX = 128 << 20
"""The oldest files go beyond that: some ten full recordings."""
SUM_BYTES = 16
SHARED_BYTES = 2 << 20
"""Less is played sooner than further processes have begun."""


@dataclass(frozen=True, slots=True)
class RecordedRun:
    """A part of a recording that can be played alone."""

    parts: tuple[RingSegment | Gap, ...]

    @property
    def size(self) -> int:
        """Its bytes."""
        return sum(part.size for part in self.parts if isinstance(part, RingSegment))

    def read(self) -> Iterator[Entry | Gap]:
        """Yield its entries."""
        for part in self.parts:
            if isinstance(part, Gap):
                yield part
            else:
                yield from part.read()

    def told(self) -> list[RunReport] | None:
        """Return what the node itself said of the whole run, None if it did not or some of it is missing."""
        first, last = self.parts[0], self.parts[-1]
        if (
            any(isinstance(part, Gap) for part in self.parts)
            or (isinstance(first, RingSegment) and first.kind != RUN_BEGINS)
            or not (isinstance(last, RingSegment) and last.kind == RUN_TOLD)
        ):
            return None
        try:
            (said,) = msgspec.msgpack.decode(last.content(), type=tuple[RunReportEntry])
            accounts = decode_account(said.accounts, list[RunReport])
        except msgspec.DecodeError:  # another version wrote it
            return None
        # Whoever made a bundle may have put anything there; then the run is played.
        return accounts if all(is_sound(one.account) for one in accounts) else None


def runs_of(files: Sequence[Path]) -> list[RecordedRun]:
    """Return the runs in the files of a recording, oldest first."""
    runs: list[list[RingSegment | Gap]] = [[]]
    for found in RingReader(lambda: files).scan():
        part = found if isinstance(found, Gap) else found[0]
        if isinstance(part, RingSegment) and part.kind == RUN_BEGINS and runs[-1]:
            runs.append([])
        runs[-1].append(part)
    return [RecordedRun(tuple(parts)) for parts in runs if parts]


def map_runs_cached(
    what: str, work: Callable[[RecordedRun], bytes], runs: Sequence[RecordedRun], *, plays: bool
) -> Iterator[bytes]:
    """Yield what `work`, a function of a module, makes of each run; `what` names it among what is kept.

    One that `plays` takes long, so several processes share it out.
    """
    kept = [_folder() / f"{_name_of(run)}.{what}" for run in runs]
    was_there = [path.exists() for path in kept]
    missing = [run for run, is_there in zip(runs, was_there, strict=True) if not is_there]
    with ExitStack() as held:
        made: Iterator[bytes] = map(work, missing)
        if plays and len(missing) > 1 and sum(run.size for run in missing) > SHARED_BYTES:
            players = ProcessPoolExecutor(mp_context=get_context("spawn"))
            made = held.enter_context(players).map(work, missing)
        for run, path, is_there in zip(runs, kept, was_there, strict=True):
            found = _kept(path) if is_there else None
            if found is None:  # or it is damaged, or somebody else has tidied up
                found = work(run) if is_there else next(made)
                _keep(path, found)
            yield found


def _keep(path: Path, found: bytes) -> None:
    beside = path.with_suffix(f".{os.getpid()}")
    with suppress(OSError):  # then it is played again the next time
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        beside.write_bytes(_sum(found) + found)
        beside.replace(path)
    _tidy()


def _kept(path: Path) -> bytes | None:
    try:
        content = path.read_bytes()
    except OSError:
        return None
    found = content[SUM_BYTES:]
    return found if content[:SUM_BYTES] == _sum(found) else None


def _sum(content: bytes) -> bytes:
    return blake2b(content, digest_size=SUM_BYTES).digest()


def _folder() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "bitcraps"


def _name_of(run: RecordedRun) -> str:
    content = b"".join(
        part.link if isinstance(part, RingSegment) else f"{part.where}{part.why}".encode()
        for part in run.parts
    )
    return blake2b(_program() + content, digest_size=16).hexdigest()


@cache
def _program() -> bytes:
    """Return a hash over the files of this program: another one may play otherwise."""
    root = Path(__file__).parent.parent.parent
    stamps = sorted(
        (str(path), path.stat().st_size, path.stat().st_mtime_ns)
        for package in ("consensus", "node")
        for path in (root / package).rglob("*.py")
    )
    return blake2b(repr(stamps).encode(), digest_size=16).digest()


def _tidy() -> None:
    """Remove what was kept longest where it is too much."""
    with suppress(OSError):
        files = sorted(_folder().iterdir(), key=lambda path: path.stat().st_mtime, reverse=True)
        size = 0
        for path in files:
            size += path.stat().st_size
            if size > CACHE_BYTES_MAX:
                path.unlink()
