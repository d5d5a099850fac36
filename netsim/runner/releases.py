"""Tell which release made a replay token, a saved run or a saved sweep.

Almost any change of the code gives a seed another run, so only that release is sure to repeat it.
Each function returns the release's name for a message, or "" if it is this one.
"""

import re
from collections.abc import Mapping

from node import __version__

_RELEASE = re.compile(r"\d{1,4}\.\d{1,4}\.[\w.]{1,20}", re.ASCII)
_BUILD_FIELD = 3


def maker_of_token(token: str) -> str:
    """Name the maker of a token, which may be malformed. Up to 0.6.0, tokens had no release."""
    return _name(_release_in(token), "BitCraps 0.6.0 or earlier")


def maker_of_result(result: Mapping[str, object]) -> str:
    """Name the maker of a run or sweep, given its JSON result. The key `tier` came with 0.6.0."""
    release = str(result.get("release") or _release_in(str(result.get("token"))))
    return _name(release, "BitCraps 0.6.0" if "tier" in result else "BitCraps 0.5.0 or earlier")


def needs_text(maker: str) -> str:
    """Return the sentence that sends a tester to another release."""
    return f"this was simulated by {maker}: use that release to replay or shrink it"


def _release_in(token: str) -> str:
    fields = "".join(token.split()).split(":")
    return "".join(fields[_BUILD_FIELD : _BUILD_FIELD + 1]).partition("-")[0]


def _name(release: str, unnamed: str) -> str:
    if release == __version__:
        return ""
    return f"BitCraps {release}" if _RELEASE.fullmatch(release) else unnamed
