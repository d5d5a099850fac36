"""Format and parse dates, times and durations. Times are Unix milliseconds."""

import re
from datetime import UTC, datetime, time, timedelta

SHOWN_MS_MAX = 32_503_680_000_000
"""The latest time that is shown: the start of the year 3000. Windows converts little beyond it."""
_DAY_MS = 86_400_000
_UNIT_MS = {"s": 1_000, "min": 60_000, "h": 3_600_000, "d": _DAY_MS}
_TIME_AGO = re.compile(rf"-(\d+)({'|'.join(_UNIT_MS)})")
_TIME_OF_DAY = re.compile(r"(\d\d?):(.+)")
_DAYS_AGO = {"today": 0, "yesterday": 1}


def format_time(ms: int) -> str:
    """Format a Unix time in milliseconds as local HH:MM:SS."""
    return f"{local_time(ms):%H:%M:%S}"


def format_exact_time(ms: int) -> str:
    """Format a Unix time in milliseconds as local HH:MM:SS.mmm."""
    return f"{format_time(ms)}.{ms % 1_000:03}"


def local_time(ms: int) -> datetime:
    """Convert a Unix time in milliseconds to a `datetime` in this computer's time zone.

    The time is clamped to the range from 0 to `SHOWN_MS_MAX`, because a forged result, proof or
    recording can hold a time that the operating system cannot convert.
    """
    return datetime.fromtimestamp(min(max(ms, 0), SHOWN_MS_MAX) / 1_000, UTC).astimezone()


def parse_time(text: str, now_ms: int, near: tuple[int, int]) -> list[int]:
    """Return the Unix times in ms that `text` can mean.

    It is an ISO 8601 date with an optional time, a time of day such as "9:30", "today",
    "yesterday", or a time before now such as "-5min".

    A text has several meanings if it has no date, or if the clocks went back at that time. They are
    sorted by their distance from the period `near`, and in a tie the later one is first.

    Raises:
        ValueError: The text is not a time between the years 1970 and 3000.
    """
    try:
        times = _occurrences(" ".join(text.split()), now_ms, near[1])
    except (OverflowError, OSError) as error:  # a remote year
        raise ValueError(text) from error
    # East of Greenwich, 1970 began before the Unix epoch.
    if not (valid := {max(ms, 0) for ms in times if -_DAY_MS < ms <= SHOWN_MS_MAX}):
        raise ValueError(text)
    return sorted(valid, key=lambda ms: (max(near[0] - ms, 0, ms - near[1]), -ms))


def _occurrences(text: str, now_ms: int, near_ms: int) -> list[int]:
    if ago := _TIME_AGO.fullmatch(text):
        return [now_ms - int(ago[1]) * _UNIT_MS[ago[2]]]
    if text in _DAYS_AGO:
        day = local_time(now_ms).date() - timedelta(days=_DAYS_AGO[text])
        moments = [datetime.combine(day, time.min)]
    elif parts := _TIME_OF_DAY.fullmatch(text):
        clock = time.fromisoformat(f"{parts[1]:0>2}:{parts[2]}")
        day = local_time(near_ms).date()
        moments = [datetime.combine(day + timedelta(days=days), clock) for days in range(-7, 3)]
    else:
        moments = [datetime.fromisoformat(text)]
    return [
        round(moment.replace(fold=fold).timestamp() * 1_000)
        for moment in moments
        for fold in (0, 1)
    ]


def format_timestamp(ms: int) -> str:
    """Format a Unix time in milliseconds as a local date and time that `parse_time` reads."""
    return f"{local_time(ms):%Y-%m-%d %H:%M:%S}"


def format_date(ms: int) -> str:
    """Format a Unix time in milliseconds as a local date."""
    return f"{local_time(ms):%a %d %b %Y}"


def format_duration(ms: int) -> str:
    """Format a duration in rounded seconds, minutes or hours, such as "1.5 s" or "3 min"."""
    seconds = (ms + 500) // 1_000
    if seconds < 100:
        return f"{ms / 1_000:.1f} s" if ms < 10_000 else f"{seconds} s"
    minutes = (seconds + 30) // 60
    return f"{minutes} min" if minutes < 100 else f"{(minutes + 30) // 60} h"
