"""Validation and comparison of nicknames and table names (PROTOCOL 15).

Every node must reach the same result, whichever Unicode version its Python supports. The checks
therefore use only the Unicode 3.2 tables, which every Python includes, and the ranges listed here.
"""

import re
from unicodedata import ucd_3_2_0 as frozen

NAME_CHARS_MAX = 24

_EMOJI = (
    "[\u203c\u2049\u2122-\u27bf\u2900-\u2bff\u3030-\u303d\u3297\u3299\U0001f000-\U0001faff]\ufe0f?"
)
_EMOJI_SEQUENCE = re.compile(
    f"\U0001f3f4[\U000e0020-\U000e007e]+\U000e007f|{_EMOJI}(?:\u200d{_EMOJI})*|[0-9#*]\ufe0f\u20e3"
)
"""Matches an emoji sequence, such as a family or a flag, including its invisible joiners."""
_INVISIBLE = re.compile(
    "[\0-\x1f\x7f-\xa0\xad\u034f\u0600-\u0605\u061c\u070f\u115f\u1160\u1680\u17b4\u17b5\u180b-\u180f"
    "\u2000-\u200f\u2028-\u202f\u205f-\u206f\u2800\u3000\u3164\ud800-\uf8ff\ufe00-\ufe0f\ufeff\uffa0"
    "\ufff0-\uffff\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0000-\U0010ffff]"
)
"""Matches control, invisible and text-direction characters, and all spaces except U+0020."""


def normalize_name(text: str) -> str:
    """Normalize a typed name to NFC. For example, macOS may enter "ü" as two code points."""
    return frozen.normalize("NFC", text)


def name_key(name: str) -> str:
    """Return a comparison key that is equal for names that differ only in case or emoji style."""
    visible = name.replace("\ufe0f", "")
    return "".join(c.casefold() if frozen.category(c) != "Cn" else c for c in visible)


def validate_name(label: str, name: str) -> str | None:
    """Check that a name has 1 to `NAME_CHARS_MAX` visible characters in normal form.

    Return an error message that starts with `label`, such as "nickname", or None if it is valid.
    """
    if not 1 <= len(name) <= NAME_CHARS_MAX:
        return (
            f"{label} {name[:40]!r} has {len(name)} characters; it must have 1 to {NAME_CHARS_MAX}"
        )
    if invisible := _INVISIBLE.search(_EMOJI_SEQUENCE.sub("", name)):
        return f"{label} {name!r} contains the unprintable character {invisible[0]!r}"
    if normalize_name(name) != name:
        return f"{label} {name!r} is not in Unicode normal form (NFC)"
    if " ".join(name.split()) != name:
        return f"{label} {name!r} has leading, trailing or repeated spaces"
    return None
