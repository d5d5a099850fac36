"""English lists and plurals for messages."""

from collections.abc import Sequence


def name_at(names: Sequence[str], slot: int | None) -> str:
    """Return the nickname at `slot`. A node can hear from a member before it knows the name."""
    return names[slot] if slot is not None and slot < len(names) else "a new player"


def join_names(names: Sequence[str]) -> str:
    """Join names as an English list, such as `anna, ben and carla`."""
    *leading, last = names or [""]
    return f"{', '.join(leading)} and {last}" if leading else last


def plural(count: int, noun: str) -> str:
    """Return a count with a noun whose plural adds an "s", such as `1 roll` or `1,200 rolls`."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"
