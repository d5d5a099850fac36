"""The limits on a client's JSON count its structure, and nothing inside its strings."""

import msgspec
import pytest

from node.control.json_limits import DIGITS_MAX, NESTING_MAX, check_json_limits


@pytest.mark.parametrize(
    "text",
    [
        b"[" * NESTING_MAX + b"]" * NESTING_MAX,
        b"[" + b'{"a":[1]},' * 1_000 + b"0]",
        b"-" + b"9" * DIGITS_MAX,
        msgspec.json.encode(["\\", '"' + "[{" * 100, "9" * 100, "1e999"]),
        b'"' + b'\\"' * 100_000,
    ],
    ids=["deepest", "wide", "longest number", "strings", "unfinished string"],
)
def test_json_within_the_limits_passes(text):
    assert check_json_limits(text) is None


@pytest.mark.parametrize(
    ("text", "limit"),
    [
        (b"[" * (NESTING_MAX + 1), "32 levels"),
        (b'{"]}":' * (NESTING_MAX + 1), "32 levels"),
        (b'["\\\\",' + b"[ " * NESTING_MAX, "32 levels"),
        (b"9" * (DIGITS_MAX + 1), "32 digits"),
        (b"[-1.5E+0400]", "32 digits"),
    ],
)
def test_json_beyond_a_limit_is_refused_with_that_limit(text, limit):
    with pytest.raises(msgspec.DecodeError, match=f"the limit of {limit}"):
        check_json_limits(text)
