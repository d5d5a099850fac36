"""Tell which release made a replay token, a saved run or a saved sweep.

Almost any change of the code gives a seed another run, so only that release is sure to repeat it.
Each function returns the release's name for a message, or "" if it is this one.
"""

import re
from collections.abc import Mapping

from node import __version__

_RELEASE = re.compile(r"\d{1,4}\.\d{1,4}\.[\w.]{1,20}", re.ASCII)
_BUILD_FIELD = 3
_RELEASES_BY_KEY = {"tier": "BitCraps 0.6.0", "skipped": "BitCraps 0.5.0 or earlier"}
"""Results that name no release are told apart by the keys that later releases have added."""


def maker_of_token(token: str) -> str:
    """Name the maker of a token, which may be malformed. Up to 0.6.0, tokens had no release."""
    return _name(_release_in(token), "BitCraps 0.6.0 or earlier")


def maker_of_result(result: Mapping[str, object]) -> str:
    """Name the maker of a run or sweep, given its JSON result."""
    release = str(result.get("release") or _release_in(str(result.get("token"))))
    guesses = (name for key, name in _RELEASES_BY_KEY.items() if key in result)
    return _name(release, next(guesses, "BitCraps 0.1.0"))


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
