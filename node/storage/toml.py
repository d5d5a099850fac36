"""Parse TOML that someone else may have written, in time and memory proportional to its size."""

import re
import tomllib
from typing import Any

KEY_PARTS_MAX = 16
"""Limit on the parts of a dotted key. `tomllib` needs memory quadratic in their number."""
_LONG_KEY = re.compile(
    r"""(?:\.[ \t]*+(?:[\w-]++|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*+')[ \t]*+)""" f"{{{KEY_PARTS_MAX}}}"
)


def parse_toml(text: str) -> dict[str, Any]:
    """Parse a TOML document. Raises `ValueError` if it is invalid or nested too deeply."""
    if _LONG_KEY.search(text):
        raise ValueError(f"a dotted key has more than {KEY_PARTS_MAX} parts")
    try:
        return tomllib.loads(text)
    except RecursionError:
        raise ValueError("its arrays or tables are nested too deeply") from None
