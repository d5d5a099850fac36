"""The status log reports stalls, clock jumps, progress and low disk space, and nothing else."""

import logging

import pytest
from msgspec.structs import replace

from node.recording.run_summary import Stall
from node.runtime.status_log import (
    CLOCK_JUMP_MS,
    PROGRESS_INTERVAL_MS,
    STALL_MS,
    StatusLog,
    StatusSample,
)
from node.views.diagnosis import Cause

FIRST_SAMPLE = StatusSample(0, 1_700_000_000_000, 10, 0, Cause.PLAYERS, "", 1 << 40)


def logged_lines(caplog: pytest.LogCaptureFixture, *samples: StatusSample) -> list[str]:
    status_log = StatusLog(FIRST_SAMPLE)
    caplog.clear()
    with caplog.at_level(logging.INFO, StatusLog.__module__):
        for sample in samples:
            status_log.update(sample)
    return caplog.messages


def sample_at(ms: int, **changes: object) -> StatusSample:
    return replace(FIRST_SAMPLE, mono_ms=ms, wall_ms=FIRST_SAMPLE.wall_ms + ms, **changes)


def test_stall_logs_its_reason_at_the_start_and_its_recorded_length_at_the_end(
    caplog: pytest.LogCaptureFixture,
) -> None:
    offline = {"cause": Cause.VOTES, "reason": "Ben is offline", "waiting_since_ms": 700}
    samples = [sample_at(ms, **offline) for ms in range(1_000, STALL_MS + 20_000, 1_000)]
    assert logged_lines(
        caplog, *samples, sample_at(60_000, height=11, stall=Stall(700, 58_300))
    ) == [
        "stall height=10 cause=votes reason=Ben is offline",
        "stall ended seconds=58 height=11",
    ]


def test_waiting_for_players_or_slow_progress_is_not_logged_as_a_stall(
    caplog: pytest.LogCaptureFixture,
) -> None:
    assert (
        logged_lines(
            caplog, sample_at(1_000), sample_at(50_000, waiting_since_ms=0), sample_at(100_000)
        )
        == []
    )
    slow = [
        sample_at(ms, cause=Cause.SHARES, waiting_since_ms=ms - ms % 5_000)
        for ms in range(0, 60_000, 2_500)
    ]
    assert logged_lines(caplog, *slow) == []


def test_clock_jump_is_logged_with_its_size(caplog: pytest.LogCaptureFixture) -> None:
    jumped = replace(sample_at(2_000), wall_ms=FIRST_SAMPLE.wall_ms - 3_600_000)
    assert logged_lines(caplog, jumped) == [
        "clock jumped seconds=-3602 reason=the clock was set or the computer slept"
    ]
    assert (
        logged_lines(
            caplog,
            replace(sample_at(2_000), wall_ms=FIRST_SAMPLE.wall_ms + 2_000 + CLOCK_JUMP_MS - 1),
        )
        == []
    )


def test_progress_is_logged_every_ten_minutes_but_not_while_idle(
    caplog: pytest.LogCaptureFixture,
) -> None:
    rolls = [
        sample_at(ms, height=ms // 100, rolls=ms // 10_000) for ms in range(0, 3_000_000, 2_000)
    ]
    lines = logged_lines(caplog, *rolls)
    assert len(lines) == 3_000_000 // PROGRESS_INTERVAL_MS - 1
    assert lines[0] == "progress height=6000 rolls=60"
    assert logged_lines(caplog, *[sample_at(ms) for ms in range(0, 3_000_000, 2_000)]) == []


def test_low_disk_space_is_logged_once_each_time_it_falls_below_the_threshold(
    caplog: pytest.LogCaptureFixture,
) -> None:
    free = [1 << 30, 200 << 20, 100 << 20, 300 << 20, 1 << 30, 90 << 20]
    assert logged_lines(
        caplog, *[sample_at(ms, free_bytes=free_bytes) for ms, free_bytes in enumerate(free)]
    ) == [
        "disk nearly full free_mib=200",
        "disk nearly full free_mib=90",
    ]


def test_stall_is_logged_as_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    stalled = [
        sample_at(ms, cause=Cause.BEHIND, reason="x", waiting_since_ms=0) for ms in (0, STALL_MS)
    ]
    logged_lines(caplog, *stalled)
    assert [record.levelno for record in caplog.records] == [logging.WARNING]
