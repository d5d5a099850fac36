"""PROTOCOL 15: names as people type them, and none that shows nothing or looks like another."""

import unicodedata

import pytest

from node.replica.names import name_key, typed_name, validate_name

FAMILY = "\U0001f468\u200d\U0001f469\u200d\U0001f467\u200d\U0001f466"
ENGLAND = "\U0001f3f4\U000e0067\U000e0062\U000e0065\U000e006e\U000e0067\U000e007f"


@pytest.mark.parametrize(
    "name",
    [
        "Ju\u0308rgen",
        f"The Smiths {FAMILY}",
        f"{ENGLAND} Harry",
        "\u2764\ufe0f Eve",
        "\U0001f468\U0001f3fd\u200d\U0001f680",
        "Nr. 1\ufe0f\u20e3",
        "\u674e \u5c0f\u9f99",
        "\u0646\u0648\u0631",
        "O'Neill-Jones",
    ],
)
def test_a_name_may_be_what_people_type(name: str) -> None:
    assert validate_name("nickname", typed_name(name)) is None


@pytest.mark.parametrize(
    "name",
    [
        "a\x07b",
        "a\x1b[2J",
        "an\u200bna",
        "a\u200dnna",
        "anna\ufe0f",
        "\u202eanna",
        "a\xa0b",
        "\u3164",
        "\ud800",
    ],
)
def test_a_name_with_a_character_that_nobody_sees_is_refused(name: str) -> None:
    assert "does not print" in (validate_name("nickname", typed_name(name)) or "")


def test_names_that_look_alike_are_the_same() -> None:
    assert name_key("\u2764\ufe0fAnna") == name_key("\u2764anna")
    assert name_key(typed_name("Ju\u0308rgen")) == name_key("J\xdcRGEN")
    assert name_key("anna") != name_key("hanna")


def test_what_a_python_knows_of_unicode_decides_nothing() -> None:
    """Two nodes would otherwise hold another state after a newcomer with a new emoji in the name."""
    unknown = next(
        char for char in map(chr, range(0x1FA70, 0x1FB00)) if unicodedata.category(char) == "Cn"
    )
    assert validate_name("nickname", unknown) is None
