"""A position in the events of a group's games, which a program stores as text."""

import re
from typing import NamedTuple, TypedDict

from consensus.encoding import INT_MAX
from node.errors import ErrorCode, OperatorError
from node.storage.table_file import Table

GAME_OVER = INT_MAX
"""The height of the cursor that follows all events of a game."""
_CURSOR = re.compile(r"([0-9a-f]{64})\.([1-9][0-9]{0,19})\.([0-9]{1,9})")


class Cursor(NamedTuple):
    """The position of the next event: its block, and its index among the events of that block."""

    table: bytes
    height: int
    event: int = 0

    @classmethod
    def parse(cls, text: str) -> Cursor:
        """Return the cursor with this `text`. Raises `OperatorError` if there is none."""
        if (match := _CURSOR.fullmatch(text.strip())) is None:
            raise OperatorError(f"{text[:100]!r} is not the cursor of an event", ErrorCode.INVALID)
        return cls(bytes.fromhex(match[1]), int(match[2]), int(match[3]))

    @property
    def text(self) -> str:
        """The value of `Event.cursor`."""
        return f"{self.table.hex()}.{self.height}.{self.event}"


class Place(TypedDict):
    """The fields of `Event`."""

    game: str
    table: str
    block: int
    time_ms: int
    cursor: str


def game_of(table: Table) -> bytes:
    """Return the id of the game that is played at a table."""
    return table.descriptor.continues or table.chain_id
