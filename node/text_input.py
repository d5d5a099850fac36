"""Decode the text that a person has saved with an editor, or redirected in a shell.

It can be UTF-8, UTF-16 or UTF-32, with or without a byte order mark, and with any line endings.
A legacy code page is never guessed, because a wrong guess would silently change names and paths.
"""

import codecs
import io
import json
import sys
import tokenize
from collections.abc import Buffer
from contextlib import suppress
from pathlib import Path
from typing import override

from node.system import is_terminal

DETECTION_BYTES = 4
"""The first bytes of a text show its encoding, by a byte order mark or by their zeros."""
_CODEC = "bitcraps_text"


def decode_text(data: bytes, *, is_python: bool = False) -> str:
    """Return a file's text, with LF as newline. Python code may declare its encoding (PEP 263).

    Raises:
        ValueError: It is not text in a known encoding. The message says what to do.
    """
    encoding: str = json.detect_encoding(data)
    if is_python and encoding == "utf-8":
        with suppress(SyntaxError):
            encoding, _ = tokenize.detect_encoding(io.BytesIO(data).readline)
    with suppress(UnicodeError, LookupError):
        text = io.TextIOWrapper(io.BytesIO(data), encoding).read()
        if "\0" not in text:  # PowerShell's `>>` appends UTF-16 to a file in any encoding.
            return text
    raise ValueError("it is not plain Unicode text; save it as UTF-8")


def read_text(path: Path, bytes_max: int, *, is_python: bool = False) -> str:
    """Read a file or pipe with `decode_text`. Raises `OSError` or `ValueError`."""
    with path.open("rb") as file:
        data = file.read(bytes_max + 1)
    if len(data) > bytes_max:
        raise ValueError(f"it is longer than the limit of {bytes_max:,} bytes")
    return decode_text(data, is_python=is_python)


def detect_stdin_encoding() -> None:
    """Make redirected standard input detect its encoding when it is first read as text.

    Invalid bytes become U+FFFD, so that they spoil only their own line.
    """
    if isinstance(sys.stdin, io.TextIOWrapper) and not is_terminal(sys.stdin):
        utf8 = codecs.lookup("utf-8")
        codec = codecs.CodecInfo(
            utf8.encode,
            utf8.decode,
            incrementalencoder=utf8.incrementalencoder,
            incrementaldecoder=_DetectingDecoder,
        )
        codecs.register({_CODEC: codec}.get)
        sys.stdin.reconfigure(encoding=_CODEC, errors="replace", newline=None)


class _DetectingDecoder(codecs.IncrementalDecoder):
    """Holds back the start of a stream until it shows the encoding, or completes a line."""

    _start = b""
    _decoder: codecs.IncrementalDecoder | None = None

    @override
    def decode(self, input: Buffer, final: bool = False) -> str:
        if self._decoder is not None:
            return self._decoder.decode(input, final)
        self._start += bytes(input)
        if len(self._start) < DETECTION_BYTES and b"\n" not in self._start and not final:
            return ""
        self._decoder = codecs.getincrementaldecoder(json.detect_encoding(self._start))(self.errors)
        return self._decoder.decode(self._start, final)
