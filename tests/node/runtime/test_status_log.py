"""What an operator finds in the log of a node, and what is not worth a line."""

import logging
from dataclasses import replace

from node.runtime.status_log import JUMP_MS, PLAY_MS, STALL_MS, StatusLog, StatusSample
from node.views.diagnosis import Cause

FIRST = StatusSample(0, 1_700_000_000_000, 10, 0, Cause.PLAYERS, "", 1 << 40)


def lines(*looks: StatusSample) -> list[str]:
    book = StatusLog(FIRST)
    return [text % values for look in looks for _, text, values in book.look(look)]


def later(ms: int, **changes: object) -> StatusSample:
    return replace(FIRST, mono_ms=ms, wall_ms=FIRST.wall_ms + ms, **changes)  # type: ignore[arg-type]


def test_a_stall_is_two_lines_with_its_reason_and_how_long_it_was() -> None:
    away = {"cause": Cause.VOTES, "reason": "Ben is away"}
    seen = [later(ms, **away) for ms in range(1_000, STALL_MS + 20_000, 1_000)]
    assert lines(*seen, later(60_000, height=11)) == [
        "stall height=10 reason=Ben is away",
        "stall over seconds=60 height=11",
    ]


def test_a_table_that_waits_for_its_players_or_moves_slowly_is_no_stall() -> None:
    assert lines(later(1_000), later(50_000), later(100_000)) == []
    slow = [later(ms, cause=Cause.SHARES, height=ms // 5_000) for ms in range(0, 60_000, 2_500)]
    assert lines(*slow) == []


def test_a_clock_that_jumps_is_told_by_how_much() -> None:
    jumped = replace(later(2_000), wall_ms=FIRST.wall_ms - 3_600_000)
    assert lines(jumped) == ["clock jumped seconds=-3602 reason=it was set, or this computer slept"]
    assert lines(replace(later(2_000), wall_ms=FIRST.wall_ms + 2_000 + JUMP_MS - 1)) == []


def test_play_is_one_line_in_ten_minutes_and_none_where_nobody_plays() -> None:
    rolls = [later(ms, height=ms // 100, rolls=ms // 10_000) for ms in range(0, 3_000_000, 2_000)]
    told = lines(*rolls)
    assert len(told) == 3_000_000 // PLAY_MS - 1
    assert told[0] == "played height=6000 rolls=60"
    assert lines(*[later(ms) for ms in range(0, 3_000_000, 2_000)]) == []


def test_a_disk_that_fills_is_told_once_before_it_is_full() -> None:
    free = [1 << 30, 200 << 20, 100 << 20, 300 << 20, 1 << 30, 90 << 20]
    assert lines(*[later(at, free_bytes=left) for at, left in enumerate(free)]) == [
        "disk nearly full free_mib=200",
        "disk nearly full free_mib=90",
    ]


def test_all_that_goes_wrong_is_a_warning() -> None:
    book = StatusLog(FIRST)
    stuck = [later(ms, cause=Cause.BEHIND, reason="x") for ms in (0, STALL_MS)]
    assert [level for look in stuck for level, *_ in book.look(look)] == [logging.WARNING]
