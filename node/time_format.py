"""Format and parse dates, times and durations. Times are Unix milliseconds."""

import re
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from decimal import Decimal
from zoneinfo import ZoneInfo

SHOWN_MS_MAX = 32_503_680_000_000
"""The latest time that is shown: the start of the year 3000. Windows converts little beyond it."""
_DAY_MS = 86_400_000
_UNIT_MS = {
    name: Decimal(ms)
    for names, ms in {
        ("usec", "us", "\N{MICRO SIGN}s", "\N{GREEK SMALL LETTER MU}s"): "0.001",
        ("msec", "ms"): "1",
        ("seconds", "second", "sec", "s", ""): "1_000",
        ("minutes", "minute", "min", "m"): "60_000",
        ("hours", "hour", "hr", "h"): "3_600_000",
        ("days", "day", "d"): "86_400_000",
        ("weeks", "week", "w"): "604_800_000",
        ("months", "month", "M"): "2_629_800_000",
        ("years", "year", "y"): "31_557_600_000",
    }.items()
    for name in names
}
_DAYS_FROM_TODAY = {"yesterday": -1, "today": 0, "tomorrow": 1}
_WEEKDAYS = "monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"
_SPAN_TERM = re.compile(r" ?(\d*\.?\d+) ?([^\W\d]*)")
_TIMESTAMP = re.compile(
    rf"""
    (?: (?P<weekday> {"|".join(f"{name}|{name[:3]}" for name in _WEEKDAYS)} ) \s )?
    (?P<date> \d+-\d\d?-\d\d? | yesterday | today | tomorrow )?
    (?: (?: ^ | \s | T | (?<=\s) ) (?P<time> \d\d?:\d\d? (?: :\d\d? (?: [.,]\d+ )? )? ) )?
    (?: \s? (?P<offset> Z | [+-]\d\d (?: :?\d\d )? ) | \s (?P<zone> [A-Z][\w/+-]* ) )?
    """,
    re.VERBOSE | re.IGNORECASE,
)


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
    """Return the Unix times in ms that a timestamp in the syntax of systemd.time(7) can mean.

    There are several if it has no date, or if the clocks went back at that time. They are sorted by
    their distance from the period `near`, and the later of two equally near ones is first.

    Raises:
        ValueError: The text is not a time between the years 1970 and 3000.
    """
    try:
        times = _occurrences(" ".join(text.split()), now_ms, near[1])
    except (KeyError, OverflowError, OSError) as error:  # an unknown unit or zone, or a remote year
        raise ValueError(text) from error
    # East of Greenwich, 1970 began before the Unix epoch.
    if not (valid := {max(ms, 0) for ms in times if -_DAY_MS < ms <= SHOWN_MS_MAX}):
        raise ValueError(text)
    return sorted(valid, key=lambda ms: (max(near[0] - ms, 0, ms - near[1]), -ms))


def _occurrences(text: str, now_ms: int, near_ms: int) -> list[int]:
    if text == "now":
        return [now_ms]
    if text.startswith("@"):
        return [_parse_span(text[1:])]
    for sign, prefix, suffix in (1, "+", " left"), (-1, "-", " ago"):
        if text.startswith(prefix) or text.endswith(suffix):
            return [now_ms + sign * _parse_span(text.removeprefix(prefix).removesuffix(suffix))]
    match = _TIMESTAMP.fullmatch(text)
    if match is None or not (match["date"] or match["time"]):
        raise ValueError(text)
    zone = _parse_zone(match["offset"], match["zone"], near_ms)
    if match["date"]:
        days = [_parse_date(match["date"].lower(), local_time(now_ms).astimezone(zone).date())]
    else:
        days = [local_time(near_ms).date() + timedelta(days=count) for count in range(-7, 3)]
    # ISO 8601 requires two digits in each field.
    clock = time.fromisoformat(re.sub(r"(?<![\d.,])\d\b", r"0\g<0>", match["time"] or "0:0"))
    # `fromisoformat` reads 24:00 as 0:00, but it means the end of the day.
    carry = timedelta(days=1 if (match["time"] or "").startswith("24:") else 0)
    return [
        round(datetime.combine(day + carry, clock.replace(fold=fold), zone).timestamp() * 1_000)
        for day in days
        if _WEEKDAYS[day.weekday()].startswith((match["weekday"] or "").lower())
        for fold in (0, 1)
    ]


def _parse_span(text: str) -> int:
    """Parse a time span such as "1h 30min" into milliseconds."""
    if not text or _SPAN_TERM.sub("", text):
        raise ValueError(text)
    return int(sum(Decimal(count) * _UNIT_MS[unit] for count, unit in _SPAN_TERM.findall(text)))


def _parse_date(text: str, today: date) -> date:
    if text in _DAYS_FROM_TODAY:
        return today + timedelta(days=_DAYS_FROM_TODAY[text])
    year = "%y" if text.index("-") == 2 else "%Y"
    return datetime.strptime(text, f"{year}-%m-%d").replace(tzinfo=UTC).date()


def _parse_zone(offset: str | None, name: str | None, near_ms: int) -> tzinfo | None:
    """Return the time zone with an offset or a name, or None for this computer's time zone."""
    if offset:
        return time.fromisoformat(f"00:00{offset.upper()}").tzinfo
    if name is None:
        return None
    seasons = (local_time(near_ms + days * _DAY_MS) for days in (-240, -120, 0))
    abbreviations = {season.tzname(): season.tzinfo for season in seasons} | {"UTC": UTC}
    return abbreviations.get(name.upper()) or ZoneInfo(name)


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
