"""How screens name the computers that a player has not approved (PROTOCOL 15.1)."""

from collections.abc import Sequence

import msgspec

from node.texts import NAMES_LISTED_MAX, Text, TextValue


class UnapprovedComputer(msgspec.Struct, frozen=True):
    """A computer that could help to choose the dice. `key` is its identity key in hexadecimal."""

    key: str
    name: str


def unapproved_warning(names: Sequence[str]) -> Text:
    """Return the warning that comes with every click that approves these computers."""
    return Text("note_unapproved", _values(names))


def is_unapproved_warning(note: Text) -> bool:
    """Return True if a note of a lobby is an `unapproved_warning`."""
    return note.code == "note_unapproved"


def bet_refusal(names: Sequence[str]) -> Text:
    """Return why the node takes no bet from its own player."""
    return Text("bet_needs_approval", _values(names))


def guest_bet_refusal(names: Sequence[str]) -> Text:
    """Return why the node takes no bet from a phone."""
    return Text("bet_needs_host_approval", _values(names))


def _values(names: Sequence[str]) -> dict[str, TextValue]:
    # A longer tuple would be shown as "a, b, c and 14 others".
    listed = tuple(names) if len(names) <= NAMES_LISTED_MAX else ", ".join(names)
    return {"names": listed, "count": len(names)}
