"""Name validation: real names pass, invisible and look-alike ones do not (PROTOCOL 15)."""

import unicodedata

import pytest

from node.replica.names import (
    NORMALIZED_CHARS_MAX,
    name_key,
    normalize_name,
    validate_name,
    validate_person_name,
)
from tests.programs import UNICODE_DATA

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
        "Nguy\u1ec5n",
        "\u1019\u103c\u103d\u102d\u102f\u1037",
    ],
)
def test_names_with_accents_emoji_and_non_latin_scripts_are_valid(name: str) -> None:
    assert validate_name("nickname", normalize_name(name)) is None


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
        "\U0001d159",
        "\ud800",
    ],
)
def test_name_with_an_invisible_or_control_character_is_rejected(name: str) -> None:
    assert "unprintable character" in (validate_name("nickname", name) or "")


@pytest.mark.parametrize("name", ["Ann (table)", "Ann(TABLE)", "Ann (tabIe)"])
def test_name_of_a_person_cannot_end_like_that_of_a_table(name: str) -> None:
    assert validate_name("nickname", name) is None
    assert "marks a table's screen" in (validate_person_name("nickname", name) or "")
    assert validate_person_name("nickname", f"{name} 2") is None


def test_names_that_differ_only_in_case_or_unicode_form_have_the_same_key() -> None:
    assert name_key("\u2764\ufe0fAnna") == name_key("\u2764anna")
    assert name_key(normalize_name("Ju\u0308rgen")) == name_key("J\xdcRGEN")
    assert name_key("anna") != name_key("hanna")


@pytest.mark.parametrize(
    ("name", "imitation"),
    [
        ("anna", "\u0430nna"),  # Cyrillic
        ("ANNA", "\u0391\u039d\u039d\u0391"),  # Greek
        ("Zo\xeb", "Zo\u0451"),  # Cyrillic with an accent
        ("anna", "\uff41nna"),  # full width
        ("anna", "\U0001d5bann\U0001d5ba"),  # mathematical sans-serif
        ("Bill", "Bi\u217c\u200d\u217c"),  # Roman numerals, which may be joined like emoji
        ("\u0639\u0631", "\u0639\u200d\u0631"),  # Arabic with a joiner
        ("\u0628\u06d5\u0631", "\u0628\u0647\u200c\u0631"),  # Kurdish, in both spellings
        ("\u09b6\u09b0\u09ce", "\u09b6\u09b0\u09a4\u09cd\u200d"),  # Bengali
        ("\u0d30\u0d3e\u0d2e\u0d7b", "\u0d30\u0d3e\u0d2e\u0d28\u0d4d\u200d"),  # Malayalam
        ("Alice", "AIice"),
        ("BOB", "B0B"),
        ("O'Neill", "O\u2019Neill"),
    ],
)
def test_look_alike_names_have_the_same_key(name: str, imitation: str) -> None:
    assert validate_name("nickname", imitation) is None
    assert name_key(imitation) == name_key(name)


def test_names_that_a_reader_can_tell_apart_have_different_keys() -> None:
    names = ("Anna", "\u0410\u043d\u043d\u0430", "Ann a", "Jose", "Jos\xe9", "bot 1", "bot 10")
    assert len(set(map(name_key, names))) == len(names)


def test_name_key_does_not_decompose_or_fold_characters_newer_than_unicode_3_2() -> None:
    for char in ("\U0001f130", "\u1e9e", "\U0001e030"):
        assert name_key(char) == char


def test_name_validation_does_not_depend_on_pythons_unicode_version() -> None:
    """Otherwise, a name with a new emoji could make nodes on different versions diverge."""
    unassigned_char = next(
        char for char in map(chr, range(0x1FA70, 0x1FB00)) if unicodedata.category(char) == "Cn"
    )
    assert validate_name("nickname", unassigned_char) is None


def test_newer_characters_are_not_reordered_or_composed_by_pythons_own_tables() -> None:
    """A Python that does not know these characters would leave them unchanged."""
    for name in ("x\u0301\u1dca", "\u1b05\u1b35"):
        assert unicodedata.normalize("NFC", name) != name
        assert validate_name("nickname", name) is None


@pytest.mark.parametrize("name", ["\u0301", "\u0301" * 24, "\u1dc0", "\u20ddanna"])
def test_combining_mark_without_a_visible_character_is_rejected(name: str) -> None:
    assert "without a visible character" in (validate_name("nickname", name) or "")


def test_every_combining_mark_that_python_knows_can_be_stacked_at_most_four_times() -> None:
    assert validate_name("nickname", "x" + "\u0301" * 4 + "x" + "\u0301" * 4) is None
    assert "more than 4 accents" in (validate_name("nickname", "x" + "\u0301" * 5) or "")
    for mark in map(chr, range(0x20000)):
        if unicodedata.category(mark) in {"Mn", "Me"}:
            name = normalize_name("1" + mark * 5)
            is_invisible = not name_key(mark)
            assert len(name) <= 2 if is_invisible else validate_name("nickname", name), ascii(mark)


@pytest.mark.parametrize(("name", "problem"), [("a" * 99, "99 characters"), ("u\u0308", "NFC")])
def test_name_that_is_too_long_or_not_normalized_is_refused(name: str, problem: str) -> None:
    assert problem in (validate_name("nickname", name) or "")


@pytest.mark.parametrize("name", [FAMILY, ENGLAND, "\u845b\U000e0100", "\u1820\u180b\u0639\u200c"])
def test_bidirectional_control_is_refused_from_peers_and_removed_from_typed_text(name: str) -> None:
    for control in "\u061c\u200e\u200f\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069":
        for index in range(len(name) + 1):
            text = name[:index] + control + name[index:]
            assert "unprintable" in (validate_name("nickname", text) or "")
            assert control not in normalize_name(text)
            assert validate_name("nickname", normalize_name(text)) is None


def unicode_list(file: str) -> list[list[str]]:
    """Return the fields of each entry in a file of the Unicode Character Database."""
    lines = (UNICODE_DATA / file).read_text(encoding="utf-8").splitlines()
    entries = [entry.split(";") for line in lines if (entry := line.partition("#")[0].strip())]
    assert len(entries) > 400
    return entries


@pytest.mark.needs("unicode-data")
@pytest.mark.parametrize(
    ("file", "column"),
    [
        ("emoji/emoji-test.txt", 0),
        ("emoji/emoji-variation-sequences.txt", 0),
        ("StandardizedVariants.txt", 0),
        ("NamedSequences.txt", 1),
    ],
)
def test_every_sequence_that_unicode_lists_is_accepted_unchanged(file: str, column: int) -> None:
    for entry in unicode_list(file):
        name = "_" + "".join(chr(int(code, 16)) for code in entry[column].split())
        assert (normalize_name(name), validate_name("nickname", name)) == (name, None), entry


@pytest.mark.needs("unicode-data")
def test_every_character_can_be_typed_except_controls_and_decoding_errors() -> None:
    for code, _, category, *_ in unicode_list("UnicodeData.txt"):
        if category not in {"Cc", "Cs"} and code != "FFFD":
            assert not validate_name("nickname", normalize_name(f"a{chr(int(code, 16))}")), code


@pytest.mark.needs("unicode-data")
def test_no_ignorable_character_makes_a_name_differ_from_another() -> None:
    entries = unicode_list("DerivedCoreProperties.txt")
    ranges = [entry[0].split("..") for entry in entries if "Default_Ignorable" in entry[1]]
    assert ranges
    for ends in ranges:
        for code in range(int(ends[0], 16), int(ends[-1], 16) + 1):
            assert name_key(f"\u845b{chr(code)}") == "\u845b"


def test_marks_of_a_text_that_is_too_long_for_a_name_are_not_sorted() -> None:
    marks = "\u0301\u0316" * (NORMALIZED_CHARS_MAX // 2)
    for convert in normalize_name, name_key:
        assert convert(marks) != marks
        assert convert("x" + marks) == "x" + marks
