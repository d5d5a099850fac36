"""The catalogs agree with each other, and with the code that uses their keys.

The patterns for JavaScript rely on Biome's formatting.
"""

import ast
import json
import re
import runpy
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import TypeAlias

import pytest
from babel import Locale

import node
from node.web.catalogs import PLURAL_SUFFIX, with_fallback
from node.web.static_files import read_build
from tests.node.web.catalogs import ENGLISH, PLACEHOLDER, TRANSLATIONS
from tests.page_builds import read_page_modules

Catalog: TypeAlias = Mapping[str, str]

SCRIPTS = "".join(read_page_modules().values())


def values_by_key(catalog: Catalog) -> dict[str, set[str]]:
    """Return the names of the values that each key needs, for all of its plural forms."""
    values: dict[str, set[str]] = {}
    for key, message in catalog.items():
        base, is_plural = PLURAL_SUFFIX.subn("", key)
        values.setdefault(base, set()).update(PLACEHOLDER.findall(message), ["count"] * is_plural)
    return values


@cache
def counts_by_form(tag: str) -> Mapping[str, list[int]]:
    """Return each plural form of a language (CLDR), with the counts below 1,000 that select it.

    A form without any is optional: "many" is for millions in Spanish, and "other" is for fractions
    in Polish. Translation tools save the first one empty, and drop the second.
    """
    rule = Locale.parse(tag.partition("-")[0]).plural_form
    return {form: [n for n in range(1_000) if rule(n) == form] for form in {*rule.tags, "other"}}


def translation_problems(english: Catalog, translation: Catalog, tag: str) -> Iterator[str]:
    """Report missing and unused keys, and messages whose values or numbers differ."""
    forms = counts_by_form(tag)
    expected: dict[str, tuple[str, list[int] | None]] = {}
    for key, original in english.items():
        if key.endswith("_other"):
            base = key.removesuffix("other")
            expected |= {base + form: (original, counts) for form, counts in forms.items()}
        elif not PLURAL_SUFFIX.search(key):
            expected[key] = original, None
    expected = {
        key: each
        for key, each in expected.items()
        if not key.startswith(("english.", "drawn.english."))
    }
    yield from (f"{key} is unused" for key in translation if key not in expected)
    for key, (original, counts) in expected.items():
        if not (message := translation.get(key)):
            if counts is None or counts:
                yield f"{key} is missing"
            continue
        differing = {*PLACEHOLDER.findall(message)} ^ {*PLACEHOLDER.findall(original)}
        if counts and max(counts) <= 2:
            differing.discard("count")  # A word may stand for the number.
        if differing or re.search("[{}]", PLACEHOLDER.sub("", message)):
            yield f"{key} has other values than in English"
        is_card = key.startswith(("plain.bets.", "plain.sides."))
        if is_card and dice_totals(message) != dice_totals(original):
            yield f"{key} names other totals than in English"


def dice_totals(message: str) -> set[int]:
    return {*map(int, re.findall(r"\d+", message))} & {*range(2, 13)}


def page_problems(english: Catalog, source: str) -> Iterator[str]:
    """Report keys that are missing or unused, and plain calls of `t` that leave out a value.

    A template stands for every key that it matches, and a prefix for every key below it.
    """
    needs = values_by_key(english)
    sections = "|".join({key.partition(".")[0] for key in needs})
    # A text for games without dice is used in place of the one with the rest of its key.
    unused = {key for key in needs if not key.startswith("node.")} - {f"drawn.{k}" for k in needs}
    mention = rf'(?<!\bh\()(["`])((?:{sections})\.(?:[\w.-]|\$\{{.*?\}})+)\1'
    for _, name in sorted({*re.findall(mention, re.sub(r"\(\s+", "(", source))}):
        pattern = re.compile(".+".join(map(re.escape, re.split(r"\$\{.*?\}", name))) + r"(\..+)?")
        if not (keys := {*filter(pattern.fullmatch, needs)}):
            yield f"{name} is missing"
        unused -= keys
    yield from (f"{key} is unused" for key in sorted(unused))
    for key, given in re.findall(r'\bt\("([\w.-]+)"(?:, (\{[^{}]*\}))?\)', source):
        names = {*re.findall(r"[{,]\s*(\w+)(?=:|,|\s*\})", given)}
        if key not in needs:
            yield f"{key} is not a text"
        elif "..." not in given and needs[key] - names:
            yield f"{key} needs {sorted(needs[key] - names)}"


def node_texts() -> Iterator[tuple[str, set[str] | None]]:
    """Yield each literal code of a `Text` in the node, with any literal names of its values."""
    for path in Path(node.__file__).parent.rglob("*.py"):
        source = path.read_text("utf-8")
        is_filled_later = "(RefusalCode)" in source  # test_receipts.py checks those values.
        for call in ast.walk(ast.parse(source if "Text(" in source else "")):
            match call:
                case ast.Call(ast.Name("Text"), [ast.Constant(str(code))]):
                    yield code, None if is_filled_later else set()
                case ast.Call(ast.Name("Text"), [ast.Constant(str(code)), ast.Dict(keys)]):
                    names = {str(key.value) for key in keys if isinstance(key, ast.Constant)}
                    yield code, names if len(names) == len(keys) else None
                case ast.Call(ast.Name("Text"), [ast.Constant(str(code)), _]):
                    yield code, None
                case _:
                    pass


@pytest.mark.parametrize("language", sorted({"de", "es", "ja", *TRANSLATIONS}))
def test_translation_has_the_keys_and_values_of_english(language: str) -> None:
    assert list(translation_problems(ENGLISH, TRANSLATIONS[language], language)) == []


def test_standalone_file_has_the_catalogs_and_the_bundle_but_not_its_source() -> None:
    root = Path(__file__).resolve().parents[3]
    packed = runpy.run_path(str(root / ".ci/standalone/contents.py"))["data_files"]()
    web = root / "node/web"
    served = {web / name if "/" in name else web / "static" / name for name in read_build()}
    assert {Path(path) for path, _ in packed if Path(path).is_relative_to(web)} == served


@pytest.mark.slow
def test_page_uses_exactly_the_english_keys() -> None:
    assert list(page_problems(ENGLISH, SCRIPTS + read_build()["index.html"].decode())) == []


@pytest.mark.slow
def test_node_sends_exactly_the_english_codes_with_their_values() -> None:
    needs, texts = values_by_key(ENGLISH), [(f"node.{code}", names) for code, names in node_texts()]
    assert {key for key, _ in texts} == {key for key in needs if key.startswith("node.")}
    assert [key for key, names in texts if names is not None and needs[key] - names] == []


@pytest.mark.parametrize(
    ("translation", "problem"),
    [
        ({}, "is missing"),
        ({"plain.bets.odds": "{{n}} vor 7", "old": "alt"}, "is unused"),
        ({"plain.bets.odds": "{{m}} vor 7"}, "other values"),
        ({"plain.bets.odds": "{{n}} {n} vor 7"}, "other values"),
        ({"plain.bets.odds": "{{n}} vor 8"}, "other totals"),
    ],
)
def test_bad_translation_is_reported(translation: Catalog, problem: str) -> None:
    (found,) = translation_problems({"plain.bets.odds": "{{n}} before 7"}, translation, "de")
    assert problem in found


@pytest.mark.parametrize(
    ("tag", "forms", "problems"),
    [
        ("es", {"one": "una", "many": "", "other": "{{count}}"}, []),
        ("es", {"other": "{{count}}"}, ["n_one is missing"]),
        ("pt-BR", dict.fromkeys(("one", "many", "other"), "{{count}}"), []),
        ("pl", dict.fromkeys(("one", "few", "many"), "{{count}}"), []),
        ("pl", dict.fromkeys(("one", "few", "many", "other"), "{{count}}"), []),
        ("pl", dict.fromkeys(("one", "many", "other"), "{{count}}"), ["n_few is missing"]),
        ("ja", dict.fromkeys(("one", "other"), "{{count}}"), ["n_one is unused"]),
        ("lv", {"zero": "{{count}}", "one": "viens", "other": "{{count}}"},
         ["n_one has other values than in English"]),  # It is also for 21.
    ],
)  # fmt: skip
def test_translation_needs_the_plural_forms_of_its_language(
    tag: str, forms: Catalog, problems: list[str]
) -> None:
    english = {"n_one": "a chip", "n_other": "{{count}} chips"}
    translation = {f"n_{form}": message for form, message in forms.items()}
    assert list(translation_problems(english, translation, tag)) == problems


@pytest.mark.parametrize(
    ("source", "problem"),
    [
        ("", "is unused"),
        ('t(won ? "home.won" : "home.lost", values)', "is missing"),
        ('t("home.won", { n: name })', "needs ['name']"),
    ],
)
def test_bad_use_of_a_key_is_reported(source: str, problem: str) -> None:
    (found,) = page_problems({"home.won": "{{name}} won"}, source)
    assert problem in found


def test_served_catalog_gets_the_english_only_for_what_it_lacks() -> None:
    english = {"a": {"yes": "Yes", "no": "No", "go": "Go"}, "n_one": "win", "n_other": "wins"}
    german = {"a": {"yes": "Ja", "no": ""}, "n_other": "Siege"}
    served = with_fallback(json.dumps(german).encode("utf-16"), json.dumps(english).encode())
    assert json.loads(served.decode()) == german | {"fallback": {"a.no": "No", "a.go": "Go"}}


def test_plural_without_the_form_for_fractions_needs_no_english() -> None:
    polish = {"n_one": "żeton", "n_few": "żetony", "n_many": "żetonów"}
    served = with_fallback(json.dumps(polish).encode(), b'{"n_one": "chip", "n_other": "chips"}')
    assert json.loads(served)["fallback"] == {}
