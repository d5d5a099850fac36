"""`--since` and `--until` read ISO 8601 times, and a few short forms."""

import sys
import time
from datetime import datetime

import click
import pytest

from node.cli.log import time_range
from node.time_format import parse_time


def ms(text: str) -> int:
    return round(datetime.fromisoformat(f"{text}Z").timestamp() * 1_000)


NOW_MS = ms("2027-01-05 12:00")
SESSION = ms("2027-01-01 01:19"), ms("2027-01-01 01:25")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("1:13", "2027-01-01 01:13"),
        ("01:33:05.5", "2027-01-01 01:33:05.500"),
        ("23:50", "2026-12-31 23:50"),
        ("1:13Z", "2027-01-01 01:13"),
        ("2027-01-01", "2027-01-01 00:00"),
        ("2027-01-01 24:00", "2027-01-02 00:00"),
        ("2026-12-26T06:50:29.378Z", "2026-12-26 06:50:29.378"),
        ("2026-12-26T06:50+05:30", "2026-12-26 01:20"),
        ("2026-12-26 06:50 -1100", "2026-12-26 17:50"),
        ("yesterday", "2027-01-04 00:00"),
        ("today", "2027-01-05 00:00"),
        ("-5min", "2027-01-05 11:55"),
        ("-2h", "2027-01-05 10:00"),
        ("-1d", "2027-01-04 12:00"),
    ],
)
def test_timestamp_is_read(text: str, expected: str) -> None:
    assert parse_time(text, NOW_MS, SESSION)[0] == ms(expected)


@pytest.mark.parametrize(
    "text",
    ["", "-", "25:00", "2027-02-30", "Mon 2027-01-01", "1:13 Mars", "2027", "-5 x", "-99999d"],
)
def test_invalid_timestamp_is_a_usage_error(text: str) -> None:
    with pytest.raises(click.UsageError, match="is not a time"):
        time_range([SESSION], text, None)


@pytest.mark.posix("Windows does not read the daylight saving rule in TZ")
@pytest.mark.parametrize(
    ("text", "recorded", "expected"),
    [
        ("22:00", "2026-10-25 03:00", "2026-10-24 20:00"),
        ("2:30", "2026-10-25 00:40", "2026-10-25 00:30"),
        ("2:30", "2026-10-25 01:20", "2026-10-25 01:30"),
        ("2:30+02:00", "2026-10-25 01:20", "2026-10-25 00:30"),
        ("22:00", "2026-03-29 03:00", "2026-03-28 21:00"),
    ],
)
def test_time_of_day_has_its_own_offset_when_the_clocks_change(
    text: str, recorded: str, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
    if sys.platform != "win32":
        time.tzset()
    assert parse_time(text, NOW_MS, (ms(recorded), ms(recorded)))[0] == ms(expected)


@pytest.mark.parametrize(
    ("since", "until", "expected"),
    [
        ("01:13", "01:33", ("2027-01-01 01:13", "2027-01-01 01:33")),
        ("23:50", "0:10", ("2026-12-31 23:50", "2027-01-01 00:10")),
        ("0:00", "23:59", ("2027-01-01 00:00", "2027-01-01 23:59")),
        ("9:00", "2:00", ("2026-12-31 09:00", "2027-01-01 02:00")),
        (None, "2026-12-25", ("2026-12-24 20:00", "2026-12-25 00:00")),
    ],
)
def test_range_is_the_one_nearest_the_recording(
    since: str | None, until: str, expected: tuple[str, str]
) -> None:
    earlier = ms("2026-12-24 20:00"), ms("2026-12-24 21:00")
    assert time_range([earlier, SESSION], since, until) == tuple(map(ms, expected))


@pytest.mark.parametrize(("since", "until"), [("1:33", "1:13"), ("1:22", "1:21")])
def test_swapped_times_are_refused(since: str, until: str) -> None:
    with pytest.raises(click.UsageError, match="--since is later"):
        time_range([SESSION], since, until)
