"""Read the text that a person has saved with an editor, or redirected in a shell.

It must be UTF-8. It may have a byte order mark, and any line endings.
"""

import io
import sys
from contextlib import suppress
from pathlib import Path

from node.system import is_terminal

NOT_UTF8 = "it is not UTF-8 text; save it as UTF-8"
_ENCODING = "utf-8-sig"


def is_text(decoded: str) -> bool:
    """Return False if `decoded` has a NUL, as UTF-16 does when it is read as UTF-8."""
    return "\0" not in decoded


def decode_text(data: bytes) -> str:
    """Return a file's text, with LF as newline.

    Raises:
        ValueError: It is not UTF-8 text. The message says what to do.
    """
    with suppress(UnicodeDecodeError):
        if is_text(text := io.TextIOWrapper(io.BytesIO(data), _ENCODING).read()):
            return text
    raise ValueError(NOT_UTF8)


def read_text(path: Path, bytes_max: int) -> str:
    """Read a file or pipe with `decode_text`. Raises `OSError` or `ValueError`."""
    with path.open("rb") as file:
        data = file.read(bytes_max + 1)
    if len(data) > bytes_max:
        raise ValueError(f"it is longer than the limit of {bytes_max:,} bytes")
    return decode_text(data)


def use_utf8_stdin() -> None:
    """Read redirected standard input as UTF-8, whatever the locale is.

    Invalid bytes become U+FFFD, so that they spoil only their own line.
    """
    if isinstance(sys.stdin, io.TextIOWrapper) and not is_terminal(sys.stdin):
        sys.stdin.reconfigure(encoding=_ENCODING, errors="replace", newline=None)
