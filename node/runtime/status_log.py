"""What an operator finds in `node.log`: start and end of the node, and why nothing became final between.

At most a line a minute while people play. What the node did in detail is in its recording.
"""

import logging
import os
from collections.abc import Iterator
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path

import trio

from node.recording.entries import Input, Kind
from node.recording.ring_buffer import newest_entry
from node.runtime.runtime import ProtocolRuntime, wall_clock_ms
from node.views.diagnosis import Cause

log = logging.getLogger(__name__)

ORDERLY = "it was asked to"
"""Why a node ended that nothing ailed."""
LOOK_SECONDS = 2
STALL_MS = 10_000
"""So long a table may stand still before that is written down."""
JUMP_MS = 5_000
"""From here on the clock of the computer was set, or it slept."""
PLAY_MS = 600_000
"""How often a line says how far play has got."""
FREE_BYTES_MIN = 256 << 20
_MOVES = frozenset({Cause.PLAYERS, Cause.AGREEING})
"""Nothing is wrong: the table waits for players, or for an answer that is on its way."""

Line = tuple[int, str, tuple[object, ...]]
"""Level, format and values of a line."""


@dataclass(frozen=True, slots=True)
class StatusSample:
    """What one look at the node has shown; `reason` says why nothing moves."""

    mono_ms: int
    wall_ms: int
    height: int
    rolls: int
    cause: Cause
    reason: str
    free_bytes: int


class StatusLog:
    """Compares each look with those before it, and says what has begun or ended."""

    def __init__(self, first: StatusSample) -> None:
        """Begin with a node that has just started."""
        self._last = first
        self._moved_ms = self._told_ms = first.mono_ms
        self._told_rolls = first.rolls
        self._stalled = self._is_full = False

    def look(self, seen: StatusSample) -> Iterator[Line]:
        """Yield the lines that a look is worth."""
        last, self._last = self._last, seen
        jump_ms = (seen.wall_ms - last.wall_ms) - (seen.mono_ms - last.mono_ms)
        if abs(jump_ms) >= JUMP_MS:
            yield (
                logging.WARNING,
                "clock jumped seconds=%+d reason=it was set, or this computer slept",
                (jump_ms // 1000,),
            )
        yield from self._stalls(last, seen)
        if seen.mono_ms - self._told_ms >= PLAY_MS:
            if seen.rolls > self._told_rolls:
                values = seen.height, seen.rolls - self._told_rolls
                yield logging.INFO, "played height=%d rolls=%d", values
            self._told_ms, self._told_rolls = seen.mono_ms, seen.rolls
        is_full = seen.free_bytes < FREE_BYTES_MIN * (2 if self._is_full else 1)
        if is_full and not self._is_full:
            yield logging.WARNING, "disk nearly full free_mib=%d", (seen.free_bytes >> 20,)
        self._is_full = is_full

    def _stalls(self, last: StatusSample, seen: StatusSample) -> Iterator[Line]:
        if seen.height != last.height or seen.cause in _MOVES:
            if self._stalled:
                seconds = (seen.mono_ms - self._moved_ms) // 1000
                yield logging.INFO, "stall over seconds=%d height=%d", (seconds, seen.height)
            self._stalled, self._moved_ms = False, seen.mono_ms
        elif not self._stalled and seen.mono_ms - self._moved_ms >= STALL_MS:
            self._stalled = True
            yield logging.WARNING, "stall height=%d reason=%s", (seen.height, seen.reason)


async def run_status_log(runtime: ProtocolRuntime, folder: Path) -> None:
    """Glimpse at a node again and again, until cancelled."""
    book = StatusLog(_look(runtime, folder))
    while True:
        await trio.sleep(LOOK_SECONDS)
        for level, text, values in book.look(_look(runtime, folder)):
            log.log(level, text, *values)


def _look(runtime: ProtocolRuntime, folder: Path) -> StatusSample:
    why, (height, rolls) = runtime.diagnosis(), runtime.progress
    try:
        disk = os.statvfs(folder)
        free = disk.f_bavail * disk.f_frsize
    except OSError:  # the journal ends a node if need be
        free = 0
    return StatusSample(
        round(trio.current_time() * 1000),
        wall_clock_ms(),
        height,
        rolls,
        why.cause,
        why.player,
        free,
    )


def write_start(runtime: ProtocolRuntime, folder: Path) -> None:
    """Write down which node starts at which table, and how it ended the last time."""
    try:
        newest = newest_entry(folder)
    except OSError as problem:
        log.warning("the recording cannot be read reason=%s", problem.strerror)
        newest = None
    match newest:
        case None:
            before = "this is its first run"
        case Input(kind=Kind.END, error=error):
            before = error or ORDERLY
        case _:
            before = "it was killed, or the power failed"
    log.info(
        "start version=%s table=%s height=%d last_end=%s",
        version("bitcraps"),
        runtime.table.descriptor.name,
        runtime.progress[0],
        before,
    )
