"""Status lines in `node.log`: starts, matches, progress, stalls, clock jumps and disk space.

Normal play produces at most one line per minute. The details are in the node's recording.
Stalls are measured by the recorder's `RunObserver`, so that `bitcraps log` gives the same lengths.
"""

import logging
import shutil
from collections.abc import Callable
from pathlib import Path

import msgspec

from node import __version__
from node.clock import monotonic_ms, wall_clock_ms
from node.recording.entries import Input, InputKind
from node.recording.quotes import Anonymous
from node.recording.recorder import RecordingTape
from node.recording.ring_buffer import newest_entry
from node.recording.run_summary import Stall
from node.runtime.reporting import diagnose_table
from node.runtime.runtime import ProtocolRuntime
from node.storage.table_file import params_of
from node.views.diagnosis import Cause, Diagnosis
from transport.wakeup import wait_for_tick

log = logging.getLogger(__name__)

CLEAN_SHUTDOWN = "clean shutdown"
"""The stop reason that is logged for a clean shutdown."""
POLL_SECONDS = 2
STALL_MS = 10_000
"""A stall is logged after the table has made no progress for this long."""
CLOCK_JUMP_MS = 5_000
"""A wall-clock jump of at least this size means that the clock was set or the computer slept."""
PROGRESS_INTERVAL_MS = 600_000
"""Interval between the log lines that report the block height and the number of new rolls."""
FREE_BYTES_MIN = 256 << 20
_NORMAL_CAUSES = frozenset({Cause.PLAYERS, Cause.CONSENSUS})
"""Normal reasons for waiting, which are not stalls: players' input, or consensus in progress."""


class StatusSample(msgspec.Struct, frozen=True):
    """One periodic sample of the node's status. `reason` explains what the table waits for."""

    mono_ms: int
    wall_ms: int
    height: int
    rolls: int
    cause: Cause
    reason: str
    free_bytes: int
    waiting_since_ms: int | None = None
    """The monotonic time since which pending work has waited for a block, or None if idle."""
    stall: Stall | None = None
    """The newest stall in the node's recording."""


class StatusLog:
    """Compares successive status samples and logs a line when a condition starts or ends."""

    def __init__(self, first: StatusSample) -> None:
        """Use `first`, taken when the node starts, as the baseline."""
        self._last = first
        self._reported_ms = first.mono_ms
        self._reported_rolls = first.rolls
        self._stalled = self._is_disk_low = False

    def update(self, sample: StatusSample) -> None:
        """Process a new status sample and log the lines that it triggers."""
        last, self._last = self._last, sample
        jump_ms = (sample.wall_ms - last.wall_ms) - (sample.mono_ms - last.mono_ms)
        if abs(jump_ms) >= CLOCK_JUMP_MS:
            reason = Anonymous("the clock was set or the computer slept")
            log.warning("clock jumped seconds=%+d reason=%s", jump_ms // 1000, reason)
        self._log_stall(last, sample)
        if sample.mono_ms - self._reported_ms >= PROGRESS_INTERVAL_MS:
            if (rolls := sample.rolls - self._reported_rolls) > 0:
                log.info("progress height=%d rolls=%d", sample.height, rolls)
            self._reported_ms, self._reported_rolls = sample.mono_ms, sample.rolls
        is_disk_low = sample.free_bytes < FREE_BYTES_MIN * (2 if self._is_disk_low else 1)
        if is_disk_low and not self._is_disk_low:
            log.warning("disk nearly full free_mib=%d", sample.free_bytes >> 20)
        self._is_disk_low = is_disk_low

    def _log_stall(self, last: StatusSample, sample: StatusSample) -> None:
        since_ms, stall = last.waiting_since_ms, sample.stall
        if self._stalled and since_ms is not None and sample.waiting_since_ms != since_ms:
            self._stalled, length_ms = False, sample.mono_ms - since_ms
            if stall is not None and stall.until_ms is not None:  # Else a new run has just begun.
                length_ms = stall.until_ms - stall.since_ms
            log.info("stall ended seconds=%d height=%d", (length_ms + 500) // 1000, sample.height)
        if (
            not self._stalled
            and sample.waiting_since_ms is not None
            and sample.mono_ms - sample.waiting_since_ms >= STALL_MS
            and sample.cause is not Cause.PLAYERS
        ):
            self._stalled = True
            cause = Anonymous(sample.cause.value)
            log.warning("stall height=%d cause=%s reason=%s", sample.height, cause, sample.reason)


def is_blocked(runtime: ProtocolRuntime) -> bool:
    """Return True if the table is stalled, not just waiting for players or a consensus round."""
    return diagnose_table(runtime).cause not in _NORMAL_CAUSES


async def run_status_log(
    runtime: ProtocolRuntime, diagnose: Callable[[], Diagnosis], tape: RecordingTape, data_dir: Path
) -> None:
    """Sample the node's status every 2 s and log notable changes, until cancelled."""
    status_log = StatusLog(_take_sample(runtime, diagnose(), tape, data_dir))
    has_ended = runtime.replica.final.membership.has_ended
    while True:
        try:
            await wait_for_tick(POLL_SECONDS)
        finally:  # The next table may open before the next sample.
            if runtime.replica.final.membership.has_ended and not has_ended:
                has_ended = True
                _log_game(runtime, "ended")
        status_log.update(_take_sample(runtime, diagnose(), tape, data_dir))


def _log_game(runtime: ProtocolRuntime, change: str) -> None:
    kind = "match" if params_of(runtime.table).hands else "game"
    message = f"{kind} {change} table=%s members=%d rolls=%d"
    members = len(runtime.replica.final.membership.members)
    log.info(message, runtime.table.chain_id.hex(), members, runtime.progress[1])


def _take_sample(
    runtime: ProtocolRuntime, diagnosis: Diagnosis, tape: RecordingTape, data_dir: Path
) -> StatusSample:
    height, rolls = runtime.progress
    try:
        free = shutil.disk_usage(data_dir).free
    except OSError:  # If the disk has failed, the journal stops the node.
        free = 0
    observer = tape.observer
    return StatusSample(
        monotonic_ms(),
        wall_clock_ms(),
        height,
        rolls,
        diagnosis.cause,
        diagnosis.player,
        free,
        None if observer is None else observer.waiting_since_ms,
        observer.report.stalls[-1] if observer and observer.report.stalls else None,
    )


def log_start(runtime: ProtocolRuntime, data_dir: Path) -> None:
    """Log the version, table and height at startup, and how the previous run ended."""
    try:
        newest = newest_entry(data_dir)
    except OSError as error_reading:
        log.warning("cannot read the recording reason=%s", error_reading.strerror)
        newest = None
    match newest:
        case None:
            last_stop = "none (first run)"
        case Input(kind=InputKind.END, error=error):
            last_stop = error or CLEAN_SHUTDOWN
        case Input(kind=InputKind.CUT, error=error):
            last_stop = f"unknown, because the recording had failed: {error}"
        case _:
            last_stop = "unknown"
    log.info(
        "start version=%s table=%s height=%d last_stop=%s",
        __version__,
        runtime.table.descriptor.name,
        runtime.progress[0],
        last_stop,
    )
    if newest is None and not (runtime.progress[1] or runtime.table.descriptor.continues):
        _log_game(runtime, "started")
