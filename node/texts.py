"""Messages that the page shows in each player's language (docs/how-to/translate.md).

The node sends a code and values. The English messages are in the section "node" of the page's
catalog, from which the terminal and the logs also take them.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from importlib import resources
from typing import TypeAlias, override

import msgspec

NAMES_LISTED_MAX = 16
NAMES_OF_A_CROWD = 3
_CATALOG = resources.files("node") / "web/texts/en.json"
_SECTIONS = json.loads(_CATALOG.read_bytes())
"""Read at import, because pure code formats messages too, and must do no I/O."""
_ENGLISH: Mapping[str, str] = _SECTIONS["node"]
_ABOUT_YOU: Mapping[str, str] = _SECTIONS["aboutYou"]
_PLACEHOLDER = re.compile(r"\{\{(\w+)\}\}")
_FIRST_WORD = re.compile(r"^(?!Bluetooth)[A-Z][a-z]*\b")
"""Matches a word that has a capital only because it starts the sentence."""


class Text(msgspec.Struct, frozen=True):
    """A message for a player. `str` gives it in English.

    Attributes:
        code: The message's key in the catalog's section "node".
        values: The values of its placeholders. The number `count` also selects the plural form,
            and a tuple becomes a list such as "a, b and c".
    """

    code: str
    values: dict[str, TextValue] = {}

    @override
    def __hash__(self) -> int:
        """Hash the code, so that a record with a message can be a cache key."""
        return hash(self.code)

    @override
    def __str__(self) -> str:
        """Return the English text. Raises `KeyError` for an unknown code or a missing value."""
        return _fill(_message_of(self), self)

    def said_to(self, reader: str) -> str:
        """Return the English text, with "you" if it is about the player named `reader`."""
        subject = self.values.get("name", self.values.get("names"))
        is_about_reader = self.code in _ABOUT_YOU and subject in (reader, (reader,))
        return _fill(_ABOUT_YOU[self.code], self) if is_about_reader else str(self)


TextValue: TypeAlias = str | int | Text | tuple[str | Text, ...]
Wording: TypeAlias = Text | str
"""A `Text`, or a string that stays English, such as a diagnostic. "" means no message."""


def outline_of(code: str) -> str:
    """Return the English message of a code with "…" for its values, or "" if there is none."""
    return re.sub(r"\{\{[^{}]*\}\}", "…", _ENGLISH.get(code) or _ENGLISH.get(f"{code}_other", ""))


def split_text(text: Text) -> Iterator[tuple[str, TextValue | None]]:
    """Yield each piece of the English message with the value after it, or None for the last."""
    *pieces, last = _PLACEHOLDER.split(_message_of(text))
    for piece, name in zip(pieces[::2], pieces[1::2], strict=True):
        yield piece, text.values[name]
    yield last, None


def as_clause(wording: Wording) -> str:
    """Return the English text without a capital and a period, as in an error message.

    A value at the start, such as a name, keeps its spelling. A string is returned unchanged.
    """
    if isinstance(wording, str):
        return wording
    message = _message_of(wording).removesuffix(".")
    return _fill(_FIRST_WORD.sub(lambda word: word[0].lower(), message), wording)


def text_of(wording: Wording) -> Text | msgspec.UnsetType:
    """Return the field `text` of a reply that also has the message in English."""
    return wording if isinstance(wording, Text) else msgspec.UNSET


def join_names(names: Sequence[str]) -> str:
    """Join names as an English list, such as `anna, ben and carla`."""
    *leading, last = names or [""]
    return f"{', '.join(leading)} and {last}" if leading else last


def some_names(names: Sequence[str], count: int = 0) -> str:
    """Join names as an English list, which for a crowd ends like `carla and 997 others`.

    `count` is the size of the crowd, if `names` has only its start.
    """
    if (count := count or len(names)) > NAMES_LISTED_MAX:
        names = *names[:NAMES_OF_A_CROWD], f"{count - NAMES_OF_A_CROWD:,} others"
    return join_names(names)


def _message_of(text: Text) -> str:
    form = "one" if text.values.get("count") == 1 else "other"
    return _ENGLISH.get(text.code) or _ENGLISH[f"{text.code}_{form}"]


def _fill(message: str, text: Text) -> str:
    return _PLACEHOLDER.sub(lambda found: _in_english(text.values[found[1]]), message)


def _in_english(value: TextValue) -> str:
    match value:
        case int():
            return f"{value:,}"
        case tuple():
            return some_names([str(item) for item in value])
        case _:
            return str(value)
