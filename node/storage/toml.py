"""Parse TOML that someone else may have written, in time and memory proportional to its size."""

import re
import tomllib
from typing import Any

KEY_PARTS_MAX = 16
"""Limit on the parts of a dotted key. `tomllib` needs memory quadratic in their number."""
NESTING_MAX = 64
"""Limit on arrays and tables within each other, far below Python's limit on recursion."""
NUMBER_DIGITS_MAX = 100
"""Limit on the digits of an integer. Python refuses to read or print one with thousands."""
_TOO_DEEP = f"its arrays or tables are nested too deeply; the limit is {NESTING_MAX} levels"
_TOO_LARGE = f"a number is longer than the limit of {NUMBER_DIGITS_MAX} digits"
_LONG_KEY = re.compile(
    r"""(?:\.[ \t]*+(?:[\w-]++|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*+')[ \t]*+)""" f"{{{KEY_PARTS_MAX}}}"
)


def parse_toml(text: str) -> dict[str, Any]:
    """Parse a TOML document. Raises `ValueError` if it is invalid or exceeds a limit."""
    if _LONG_KEY.search(text):
        raise ValueError(f"a dotted key has more than {KEY_PARTS_MAX} parts")
    try:
        document = tomllib.loads(text)
    except RecursionError:
        raise ValueError(_TOO_DEEP) from None
    except tomllib.TOMLDecodeError:
        raise
    except ValueError:  # `tomllib` passes on the error of `int`.
        raise ValueError(_TOO_LARGE) from None
    _check_limits(document, 0)
    return document


def _check_limits(value: object, depth: int) -> None:
    if isinstance(value, dict | list):
        if depth > NESTING_MAX:
            raise ValueError(_TOO_DEEP)
        for item in value.values() if isinstance(value, dict) else value:
            _check_limits(item, depth + 1)
    elif isinstance(value, int) and abs(value) >= 10**NUMBER_DIGITS_MAX:
        raise ValueError(_TOO_LARGE)
