"""Validation and comparison of nicknames and table names (PROTOCOL 15).

Every node must reach the same result, whichever Unicode version its Python supports. The checks
therefore use only the Unicode 3.2 tables, which every Python includes, and the ranges listed here.
"""

import re
from functools import lru_cache
from itertools import groupby
from typing import Literal
from unicodedata import ucd_3_2_0 as frozen

from node.game.params import PLAYERS_MAX

NAME_CHARS_MAX = 24
STACKED_MARKS_MAX = 4
"""Maximum number of combining marks on one character, as in Unicode Technical Standard 39, 5.4.

This is enough for Burmese, Hebrew or Tibetan. A taller stack covers other text on the screen.
"""
NORMALIZED_CHARS_MAX = 256
"""A longer text is not normalized, because sorting its marks takes quadratic time.

No form of such a text is short enough to be a name.
"""
TABLE_MARK = " (table)"
"""Ends the nickname of a computer that is used as the table (PROTOCOL 16.2)."""

_EMOJI = "[\u203c\u2049\u2122-\u27bf\u2900-\u2bff\u3030-\u303d\u3297\u3299\U0001f000-\U0001faff]"
_JOINING = "[\u0620-\u070e\u0710-\u0dff\u1000-\u109f\u1780-\u17b3\u17b6-\u17ff\u1820-\u18af]"
"""The scripts whose spelling needs joiners: Arabic to Sinhala, Myanmar, Khmer and Mongolian."""
_SPACES = re.compile("[\t-\r \x85\xa0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000]+")
_INVISIBLE = re.compile(
    "[\0-\x1f\x7f-\xa0\xad\u034f\u0600-\u0605\u061c\u070f\u115f\u1160\u1680\u17b4\u17b5\u180b-\u180f"
    "\u2000-\u200f\u2028-\u202f\u205f-\u206f\u2800\u3000\u3164\ud800-\uf8ff\ufe00-\ufe0f\ufeff\uffa0"
    "\ufff0-\uffff\U00013430-\U00013442\U0001bca0-\U0001bca3\U0001d159\U0001d173-\U0001d17a"
    "\U000e0000-\U0010ffff]"
)
"""Matches control, invisible and text-direction characters, and all spaces except U+0020."""
_SELECTOR = "[\ufe00-\ufe0f\U000e0100-\U000e01ef]"
_SEQUENCE = re.compile(
    "\U0001f3f4[\U000e0020-\U000e007e]+\U000e007f"  # the flag of a region
    f"|{_EMOJI}\ufe0f?\u200d(?={_EMOJI})"
    f"|{_JOINING}[\u200c\u200d]"
    "|[\u1820-\u18af][\u180b-\u180f]{1,2}"  # Mongolian letter forms
    f"|(?!{_INVISIBLE.pattern})[^ A-Za-z]{_SELECTOR}"
)
"""Matches a visible character with the invisible ones that decide how it is drawn."""
_GARBLED = "[\0-\x1f\x7f-\x9f\ud800-\udfff\ufffd]"
"""Control characters and decoding errors. Removing them would hide that a name is damaged."""
_KEPT_OR_STRAY = re.compile(
    f"({_SEQUENCE.pattern}|{_SPACES.pattern}|{_GARBLED})|{_INVISIBLE.pattern}"
)
"""Matches all invisible characters. Group 1 has those that `normalize_name` does not remove."""
_NEWER_MARK_RANGES = """
300-36f 483-489 591-5bd 5c4-5c5 5c7-5c9 610-61a 64b-65f 7eb-7f3 7fd 816-819 81b-823 825-827 829-82d
859-85b 897-89f 8ca-8e1 8e3-902 93a 951-957 9fe a01-a02 a51 a75 ae2-ae3 afa-aff b41-b44 b53-b56
b62-b63 c00 c04 c3c c62-c63 c81 cbc ce2-ce3 d00-d01 d3b-d3c d41-d44 d62-d63 d81 eb4-ebc ec8-ece
f8d-f97 1032-1037 1039-103a 103d-103e 105e-1060 1071-1074 1082 1085-1086 108d 109d 135d-135f
17b4-17b5 17dd 180f 1885-1886 1920-1922 1927-1928 1932 1939-193b 1a17-1a18 1a1b 1a56 1a58-1a5e 1a60
1a62 1a65-1a6c 1a73-1a7c 1a7f 1ab0-1b03 1b34 1b36-1b3a 1b3c 1b42 1b6b-1b73 1b80-1b81 1ba2-1ba5
1ba8-1ba9 1bab-1bad 1be6 1be8-1be9 1bed 1bef-1bf1 1c2c-1c33 1c36-1c37 1cd0-1cd2 1cd4-1ce0 1ce2-1ce8
1ced 1cf4 1cf8-1cf9 1dc0-1dff 20d0-20ff 2cef-2cf1 2d7f 2de0-2dff a66f-a672 a674-a67d a69e-a69f
a6f0-a6f1 a802 a806 a80b a825-a826 a82c a8c4-a8c5 a8e0-a8f1 a8ff a926-a92d a947-a951 a980-a982 a9b3
a9b6-a9b9 a9bc-a9bd a9e5 aa29-aa2e aa31-aa32 aa35-aa36 aa43 aa4c aa7c aab0 aab2-aab4 aab7-aab8
aabe-aabf aac1 aaec-aaed aaf6 abe5 abe8 abed fe20-fe2f 101fd 102e0 10376-1037a 10a01-10a03
10a05-10a06 10a0c-10a0f 10a38-10a3a 10a3f 10ae5-10ae6 10d24-10d27 10d69-10d6d 10eab-10eac
10ecb-10ecf 10ef0-10eff 10f46-10f50 10f82-10f85 11001 11038-11046 11070 11073-11074 1107f-11081
110b3-110b6 110b9-110ba 110c2 11100-11102 11127-1112b 1112d-11134 11173 11180-11181 111b6-111be
111c9-111cc 111cf 1122f-11231 11234 11236-11237 1123e 11241 112df 112e3-112ea 11300-11301
1133b-1133c 11340 11366-1136c 11370-11374 113bb-113c0 113ce 113d0 113d2 113e1-113e2 11438-1143f
11442-11444 11446 1145e 114b3-114b8 114ba 114bf-114c0 114c2-114c3 115b2-115b5 115bc-115bd
115bf-115c0 115dc-115dd 11633-1163a 1163d 1163f-11640 116ab 116ad 116b0-116b5 116b7 1171d-1171f
11722-11725 11727-1172b 1182f-11837 11839-1183a 1193b-1193c 1193e 11943 119d4-119d7 119da-119db
119e0 11a01-11a0a 11a33-11a38 11a3b-11a3e 11a47 11a51-11a56 11a59-11a5b 11a8a-11a96 11a98-11a99
11b60 11b62-11b64 11b66 11c30-11c36 11c38-11c3d 11c3f 11c92-11ca7 11caa-11cb0 11cb2-11cb3
11cb5-11cb6 11d31-11d36 11d3a 11d3c-11d3d 11d3f-11d45 11d47 11d90-11d91 11d95 11d97 11df0
11ef3-11ef4 11f00-11f01 11f36-11f3a 11f40 11f42 11f5a 13440 13447-13455 1611e-16129 1612d-1612f
16af0-16af4 16b30-16b36 16f4f 16f8f-16f92 16fe4 1bc9d-1bc9e 1cf00-1cf2d 1cf30-1cf46 1d127-1d128
1d242-1d244 1d25b-1d25c 1da00-1da36 1da3b-1da6c 1da75 1da84 1da9b-1da9f 1daa1-1daaf 1e000-1e006
1e008-1e018 1e01b-1e021 1e023-1e024 1e026-1e02a 1e08f 1e130-1e136 1e2ae 1e2ec-1e2ef 1e4ec-1e4ef
1e5ee-1e5ef 1e6e3 1e6e6 1e6ee-1e6ef 1e6f5 1e8d0-1e8d6 1e944-1e94a
"""
"""Nonspacing and enclosing marks of Unicode 18.0 that Unicode 3.2 lacks, in hexadecimal.

The blocks that are reserved for combining marks are included in full.
"""
_NEWER_MARK = re.compile(
    "[" + re.sub(r"(\w+)\s*", lambda code: chr(int(code[1], 16)), _NEWER_MARK_RANGES.strip()) + "]"
)
_LOOK_ALIKES = {
    "a": "\u0430\u03b1\u0251", "b": "\u0432\u03b2", "c": "\u0441", "d": "\u0501",
    "e": "\u0435\u03b5", "g": "\u0261", "h": "\u043d\u04bb\u03b7", "j": "\u0458\u03f3",
    "k": "\u043a\u03ba", "l": "i1|\u0131\u01c0\u0456\u04cf\u03b9", "m": "\u043c\u03bc",
    "n": "\u03bd", "o": "0\u043e\u03bf", "p": "\u0440\u03c1", "q": "\u051a\u051b", "s": "\u0455",
    "t": "\u0442\u03c4", "v": "\u0475", "w": "\u051c\u051d", "x": "\u0445\u03c7",
    "y": "\u0443\u04af\u03c5", "z": "\u03b6", "'": "\u02bc\u2018\u2019",
    "-": "\u2010\u2012\u2013\u2212",
}  # fmt: skip
"""For each ASCII character, the case-folded characters that look like it in upper or lower case.

Most are Cyrillic or Greek. "i" is listed under "l", because a capital "I" looks like "l". The list
is short on purpose: the complete one in Unicode Technical Standard 39 has thousands of entries and
changes every year.
"""
_TO_ASCII = {ord(char): plain for plain, chars in _LOOK_ALIKES.items() for char in chars}
_TO_PARTS = {
    0x06D5: "\u0647", 0x09CE: "\u09a4\u09cd", 0x0D7A: "\u0d23\u0d4d", 0x0D7B: "\u0d28\u0d4d",
    0x0D7C: "\u0d30\u0d4d", 0x0D7D: "\u0d32\u0d4d", 0x0D7E: "\u0d33\u0d4d", 0x0D7F: "\u0d15\u0d4d",
}  # fmt: skip
"""The Arabic, Bengali and Malayalam letters that look the same as these parts and a joiner."""


def _is_mark(char: str) -> bool:
    """Return True if `char` has no width of its own and is drawn on the preceding character."""
    return frozen.category(char) in {"Mn", "Me"} or _NEWER_MARK.match(char) is not None


def normalize_name(text: str) -> str:
    """Clean a typed or pasted name: single spaces, no stray invisible characters, and NFC.

    Keyboards, dictation and copying leave such characters, and a player cannot see them.
    """
    return _normalize("NFC", _SPACES.sub(" ", _KEPT_OR_STRAY.sub(r"\1", text)).strip(" "))


def _normalize(form: Literal["NFC", "NFKD"], text: str) -> str:
    if len(text) > NORMALIZED_CHARS_MAX:
        return text
    # `frozen.normalize` reorders and composes newer characters by Python's current tables, so it
    # gets only the characters of Unicode 3.2.
    runs = groupby(text, lambda char: frozen.category(char) == "Cn")
    return "".join(
        "".join(run) if is_newer else frozen.normalize(form, "".join(run)) for is_newer, run in runs
    )


@lru_cache(maxsize=2 * PLAYERS_MAX)  # Each step of a lobby compares all names again.
def name_key(name: str) -> str:
    """Return a comparison key that is equal for names that are easily mistaken for each other.

    It ignores case, invisible characters, compatibility forms such as full-width letters, and the
    differences in `_LOOK_ALIKES` and `_TO_PARTS`. It keeps accents.
    """
    visible = _normalize("NFKD", _INVISIBLE.sub("", name))
    folded = "".join(c.casefold() if frozen.category(c) != "Cn" else c for c in visible)
    return folded.translate(_TO_ASCII).translate(_TO_PARTS)


def with_suffix(name: str, suffix: str) -> str:
    """Append `suffix` to the longest start of `name` that gives a valid name, or else return ""."""
    names = (name[:end] + suffix for end in range(NAME_CHARS_MAX, 0, -1))
    return next((name for name in names if not validate_name("name", name)), "")


def table_nickname(owner: str) -> str:
    """Return the nickname of `owner`'s computer as the table, or "" if no start of it is valid."""
    return with_suffix(owner, TABLE_MARK)


def is_table_name(name: str) -> bool:
    """Return True if a name looks like that of a computer that is used as the table."""
    return name_key(name).endswith(name_key(TABLE_MARK.strip()))


def validate_person_name(label: str, name: str) -> str | None:
    """Check a name as `validate_name` does, and also that it does not look like a table's."""
    problem = validate_name(label, name)
    if not problem and is_table_name(name):
        return f"{label} ends in (table), which marks a table's screen; leave that out"
    return problem


def validate_name(label: str, name: str) -> str | None:
    """Check that a name has 1 to `NAME_CHARS_MAX` visible characters in normal form.

    Return an error message that starts with `label`, such as "nickname", or None if it is valid.
    """
    if not 1 <= len(name) <= NAME_CHARS_MAX:
        return f"{label} has {len(name)} characters; it must have 1 to {NAME_CHARS_MAX}"
    problem = _problem_with_characters(name)
    return None if problem is None else f"{label} {problem}"


@lru_cache(maxsize=2 * PLAYERS_MAX)  # Each snapshot and each lobby message has all names again.
def _problem_with_characters(name: str) -> str | None:
    if _INVISIBLE.search(_SEQUENCE.sub("", name)):
        return "has an unprintable character; delete the name and type it again"
    if normalize_name(name) != name:
        return f"{name!r} has extra spaces, or is not in Unicode normal form (NFC)"
    visible = _INVISIBLE.sub("", name)
    if _is_mark(visible[0]):
        return "has an accent without a visible character before it; remove that accent"
    if any(mark and len([*run]) > STACKED_MARKS_MAX for mark, run in groupby(visible, _is_mark)):
        return f"has more than {STACKED_MARKS_MAX} accents on one character; remove some"
    return None
