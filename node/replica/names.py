"""Names of players and tables: what may stand in one, and which two are the same (PROTOCOL 15).

Every node decides this alike, whatever Unicode its Python knows: only the tables of Unicode 3.2 are
asked, which each of them has, and ranges that stand here.
"""

import re
from unicodedata import ucd_3_2_0 as frozen

NAME_CHARS_MAX = 24

_PICTURE = (
    "[\u203c\u2049\u2122-\u27bf\u2900-\u2bff\u3030-\u303d\u3297\u3299\U0001f000-\U0001faff]\ufe0f?"
)
_PICTURES = re.compile(
    f"\U0001f3f4[\U000e0020-\U000e007e]+\U000e007f|{_PICTURE}(?:\u200d{_PICTURE})*|[0-9#*]\ufe0f\u20e3"
)
"""An emoji of several characters, with the invisible ones that join them: a family, a flag."""
_UNSEEN = re.compile(
    "[\0-\x1f\x7f-\xa0\xad\u034f\u0600-\u0605\u061c\u070f\u115f\u1160\u1680\u17b4\u17b5\u180b-\u180f"
    "\u2000-\u200f\u2028-\u202f\u205f-\u206f\u2800\u3000\u3164\ud800-\uf8ff\ufe00-\ufe0f\ufeff\uffa0"
    "\ufff0-\uffff\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0000-\U0010ffff]"
)
"""Control characters, those that show nothing or turn the text around, and other spaces than one."""


def typed_name(text: str) -> str:
    """Return a name as somebody typed it in the one form that all nodes write: a Mac splits an ü."""
    return frozen.normalize("NFC", text)


def name_key(name: str) -> str:
    """Return what two names have in common that a reader takes for the same."""
    shown = name.replace("\ufe0f", "")
    return "".join(c.casefold() if frozen.category(c) != "Cn" else c for c in shown)


def validate_name(what: str, name: str) -> str | None:
    """Return why `name` cannot be shown to others, or None: 1 to `NAME_CHARS_MAX` visible characters."""
    if not 1 <= len(name) <= NAME_CHARS_MAX:
        return f"{what} {name[:40]!r} has {len(name)} characters; allowed are 1 to {NAME_CHARS_MAX}"
    if unseen := _UNSEEN.search(_PICTURES.sub("", name)):
        return f"{what} {name!r} has a character that does not print, {unseen[0]!r}"
    if typed_name(name) != name:
        return f"{what} {name!r} is not in normal form"
    if " ".join(name.split()) != name:
        return f"{what} {name!r} begins, ends or is filled with spaces"
    return None
