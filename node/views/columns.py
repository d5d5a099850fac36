"""Measure, pad, cut and wrap text by the columns that it takes in a terminal.

A Japanese character or an emoji takes two columns, and a combining accent takes none. `len`,
format widths and `textwrap` count characters, so they are wrong for any text that a person chose.

Each function imports wcwidth itself, so that the app starts without loading its Unicode tables.
"""

import re
from collections.abc import Iterable, Sequence

BREAKABLE_CHARS_MAX = 500
"""The longest text in which `wrap` breaks a word that is wider than a line.

wcwidth takes quadratic time for that, and the text may quote a peer.
"""
_LETTERS = "[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\U00010800-\U00010fff\U0001e800-\U0001efff]+"
_RIGHT_TO_LEFT = re.compile(f"({_LETTERS}(?:['\".\u200c\u200d-]? ?{_LETTERS})*)\u200e?")
"""Matches the words of a name in a right-to-left script, with the punctuation between them."""


def isolate_names(text: str) -> str:
    """Keep each right-to-left name from changing places with the amount or the name after it.

    It gets an invisible left-to-right mark (Unicode Standard Annex 9, 2.6). Call this last, because
    `printable` refuses the mark.
    """
    return _RIGHT_TO_LEFT.sub("\\1\u200e", text)


def text_width(text: str) -> int:
    """Return the number of columns that one line takes."""
    return max_width([text])


def max_width(texts: Iterable[str]) -> int:
    """Return the number of columns that the widest text takes, or 0 if there is none.

    Control codes take none. A forged name could otherwise claim billions by moving the cursor.
    """
    import wcwidth

    return max((wcwidth.width(text, control_codes="ignore") for text in texts), default=0)


def pad(text: str, width: int) -> str:
    """Append spaces until `text` takes at least `width` columns."""
    return text + " " * (width - text_width(text))


def clip(text: str, width: int) -> str:
    """Return the first `width` columns. A space replaces half of a wide character."""
    import wcwidth

    return wcwidth.clip(text, 0, width)


def wrap(text: str, width: int, *, label: str = "", indent: int = 0) -> list[str]:
    """Break `text` at spaces into lines of at most `width` columns.

    The first line starts with `label`, and the others with `indent` spaces. A wider word is
    broken too, within `BREAKABLE_CHARS_MAX`. A blank text has no lines.
    """
    import wcwidth

    if text.strip() and text.isprintable() and text_width(label + text) <= width:
        return [label + text.rstrip()]  # Wrapping a hall's standings would stall the node.
    return wcwidth.wrap(
        text,
        width,
        initial_indent=label,
        subsequent_indent=" " * indent,
        line_break="ascii",  # Unicode's rules would break inside links and Japanese names.
        break_on_hyphens=False,
        break_long_words=len(text) <= BREAKABLE_CHARS_MAX,
    )


def align_columns(rows: Sequence[Sequence[str]], indent: str = "") -> str:
    """Return a line for each row, with left-aligned columns. All rows must have the same length."""
    widths = [max_width(column) for column in zip(*rows, strict=True)]
    return "\n".join(
        indent + "  ".join(map(pad, row, widths, strict=False)).rstrip() for row in rows
    )
