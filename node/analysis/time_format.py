"""Times as people read them: of the day, on the clock of this computer."""

from datetime import UTC, datetime, time, timedelta


def clock(ms: int) -> str:
    """Return the time of the day here."""
    return f"{local_time(ms):%H:%M:%S}"


def local_time(ms: int) -> datetime:
    """Return a time of the day here."""
    return datetime.fromtimestamp(ms / 1_000, UTC).astimezone()


def moment_of(text: str, end_ms: int) -> int:
    """Return when it was last a time of the day, before the end of a recording; or a date and time.

    Raises:
        ValueError: It is none.
    """
    if len(text) > len("22:14:02.123"):
        return int(datetime.fromisoformat(text).astimezone().timestamp() * 1_000)
    end = local_time(end_ms)
    at = datetime.combine(end.date(), time.fromisoformat(text), end.tzinfo)
    if at > end:
        at -= timedelta(days=1)
    return int(at.timestamp() * 1_000)


def day(ms: int) -> str:
    """Return the date here."""
    return f"{local_time(ms):%a %d %b %Y}"


def lasted(ms: int) -> str:
    """Return how long that is, as people say it."""
    seconds = (ms + 500) // 1_000
    if seconds < 100:
        return f"{ms / 1_000:.1f} s" if ms < 10_000 else f"{seconds} s"
    minutes = (seconds + 30) // 60
    return f"{minutes} min" if minutes < 100 else f"{(minutes + 30) // 60} h"
