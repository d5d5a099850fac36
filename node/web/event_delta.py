"""Delta encoding of a guest link's events (PROTOCOL 14.7). `static/lib/link.js` decodes it.

Events repeat large values, such as the table's descriptor and the recent rolls. Compression alone
does not remove them: at a table of eight, the previous copy is already outside zlib's window of 32
KiB (measured by `bench.guest_feed`).
"""

from typing import Any

import msgspec

SAME = "\0"
"""The marker for a value that equals the one at the same position in the previous event.

In a list, the marker may be followed by a number n. The item at index i then equals the item at
index i + n of the previous event's list. The marker cannot be mistaken for data, because no string
in an event starts with a control character.
"""
SHORT_STRING_CHARS = 16
"""Strings up to this length are always sent in full, like numbers, because that is cheaper."""
OFFSET_MAX = 4
"""How many positions further down the previous event's list the encoder looks for an equal item.

A JSON object that has moved toward the front of its list by at most this many positions is sent as
the marker `SAME` and its offset, instead of in full.
"""


class EventEncoder:
    """Encodes the events of one stream, in order."""

    def __init__(self) -> None:
        """Create an encoder with no previous event, so that it encodes the first event in full."""
        self._state: dict[str, Any] = {"view": {}}

    def encode(self, event: bytes) -> bytes:
        """Return an event's JSON, with the values that are unchanged replaced by short markers.

        An empty event is a heartbeat, and is returned as it is.
        """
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
