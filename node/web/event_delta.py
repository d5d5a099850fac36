"""Delta encoding of a guest link's events (PROTOCOL 14.7). `static/lib/link.js` decodes it.

An event repeats large values, such as the table's descriptor and the recent rolls. At a table of
eight, their last copy has already left zlib's window of 32 KiB (`bench.guest_feed`).
"""

from typing import Any

import msgspec

SAME = "\0"
"""Stands for the earlier value at this position. In a list, an offset to the index may follow. No
string in an event starts with a control character.
"""
SHORT_STRING_CHARS = 16
"""Strings up to this length, like numbers, are cheaper to repeat."""
OFFSET_MAX = 4
"""How far a list is searched for an item that has moved toward the front."""


class EventEncoder:
    """Encodes the events of one stream, in order."""

    def __init__(self) -> None:
        """Start without an earlier event."""
        self._state: dict[str, Any] = {"view": {}}

    def encode(self, event: bytes) -> bytes:
        """Return an event's JSON with references to earlier values. A heartbeat stays empty."""
        if not event:
            return b""
        update, state = msgspec.json.decode(event), self._state
        self._state = state | update | {"view": state["view"] | update.get("view", {})}
        return msgspec.json.encode(_delta(update, state))


def _delta(new: object, old: object) -> object:
    match new, old:
        case str(), _ if len(new) <= SHORT_STRING_CHARS:
            return new
        case str() | list() | dict(), _ if new and new == old:
            return SAME
        case dict(), dict():
            return {key: _delta(value, old.get(key)) for key, value in new.items()}
        case list(), list():
            return [_item_delta(item, old[i : i + OFFSET_MAX + 1]) for i, item in enumerate(new)]
        case _:
            return new


def _item_delta(item: object, candidates: list[object]) -> object:
    if isinstance(item, dict) and item in candidates:
        return f"{SAME}{candidates.index(item) or ''}"
    return _delta(item, candidates[0] if candidates else None)
