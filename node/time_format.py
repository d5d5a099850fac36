"""Format and parse dates, times and durations. Times are Unix milliseconds."""

from datetime import UTC, datetime, time, timedelta

SHOWN_MS_MAX = 32_503_680_000_000
"""The latest time that is shown: the start of the year 3000. Windows converts little beyond it."""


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


def parse_time(text: str, end_ms: int) -> int:
    """Parse an ISO date and time, or a time of day, into Unix milliseconds.

    A time without a date means its last occurrence at or before `end_ms`.

    Raises:
        ValueError: The text is not a valid time.
        OverflowError, OSError: The date is outside the range that this computer can convert.
    """
    if len(text) > len("22:14:02.123"):
        return int(datetime.fromisoformat(text).astimezone().timestamp() * 1_000)
    end = local_time(end_ms)
    parsed = datetime.combine(end.date(), time.fromisoformat(text), end.tzinfo)
    if parsed > end:
        parsed -= timedelta(days=1)
    return int(parsed.timestamp() * 1_000)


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
