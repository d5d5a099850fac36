"""Limits on the JSON of a client, which are checked before it is decoded.

The decoder has limits of its own, but they depend on the interpreter, and its errors name none.
"""

import re
from itertools import accumulate

import msgspec

NESTING_MAX = 32
"""The most arrays and objects inside each other. A valid request has fewer than 10."""
DIGITS_MAX = 32
"""The most digits of a number. A valid request has at most 20."""
_STRING = re.compile(rb'"(?:[^"\\]++|\\.)*+"?')
"""The closing quote is optional, or each quote in an unfinished string would start a search."""
_LONG_NUMBER = re.compile(rb"\d{%d}|\d[eE]\+?0*+\d{3}" % (DIGITS_MAX + 1))
_STEPS = dict.fromkeys(b"[{", 1) | dict.fromkeys(b"]}", -1)
_NO_BRACKETS = bytes(byte for byte in range(256) if byte not in _STEPS)


def check_json_limits(text: bytes) -> None:
    """Raise `msgspec.DecodeError` if JSON is nested too deeply, or has too long a number."""
    structure = _STRING.sub(b'""', text)
    if _LONG_NUMBER.search(structure):
        raise msgspec.DecodeError(f"a number has more than the limit of {DIGITS_MAX} digits")
    steps = map(_STEPS.__getitem__, structure.translate(None, _NO_BRACKETS))
    if NESTING_MAX + 1 in accumulate(steps):
        raise msgspec.DecodeError(f"it is nested deeper than the limit of {NESTING_MAX} levels")
