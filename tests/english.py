"""The English words of the messages that a node sends to the page."""

from typing import Any

import msgspec

from node.texts import Text


def english(value: object) -> Any:
    """Return `value` with its English words in place of each `Text`, also of one in JSON form."""
    match value:
        case Text():
            return str(value)
        case {"code": _, "values": _}:
            return str(msgspec.convert(value, Text))
        case list() | tuple():
            return type(value)(map(english, value))
        case _:
            return value
