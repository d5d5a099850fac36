"""Serve invented catalogs, and find the texts on a screen that are untranslated or do not fit."""

import json
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from string import ascii_letters

from playwright.sync_api import BrowserContext, Page

from node.web.catalogs import with_fallback
from tests.node.web.catalogs import ENGLISH

PSEUDO = "en-XA"
"""The customary tag of a pseudo-language."""
EXPANSION = 0.4
ACCENTS = str.maketrans(ascii_letters, "áþçðéƒĝĥíĵķĺɱñóƥɋŕšţúʋŵẋýžÁÞÇÐÉƑĜĤÍĴĶĹṀÑÓƤɊŔŠŢÚṼŴẊÝŽ")
INTL_WORDS = r"\b(and|or|min|[AP]M|(Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)[a-z]*)\b"
"""The browser writes the pseudo-language's lists, dates and durations in English."""
SCREEN_TEXTS = Path(__file__).with_name("screen_texts.js")


def pseudo_message(message: str) -> str:
    """Return a message whose words have no ASCII letter, and that is longer by `EXPANSION`."""

    def convert(match: re.Match[str]) -> str:
        if not match["word"]:
            return match[0]
        padding = match["word"].lower()[: round(len(match[0]) * EXPANSION)]
        return (match[0] + padding).translate(ACCENTS)

    return re.sub(r"\{\{\w+\}\}| ?(?P<word>[A-Za-z]+)", convert, message)


PSEUDO_CATALOG = {
    key: pseudo_message(text) for key, text in ENGLISH.items() if not key.startswith("english.")
}


def prefer(context: BrowserContext, *tags: str) -> None:
    """Set the browser's preferred languages for the pages that load from now on."""
    descriptor = json.dumps({"value": tags})
    context.add_init_script(f"Object.defineProperty(navigator, 'languages', {descriptor})")


def use_catalog(context: BrowserContext, catalog: Mapping[str, str]) -> None:
    """Offer and prefer the language `PSEUDO`, with these messages by their dotted keys."""
    body = with_fallback(json.dumps(catalog).encode(), json.dumps(ENGLISH).encode())
    # The first change of the state comes after parsing, and before the loader runs.
    offer = f"""() => {{
      const {{ files, connecting }} = JSON.parse(document.body.dataset.contents ?? "{{}}");
      if (!files) return;
      files["texts/{PSEUDO}.json"] = {{ url: "texts/{PSEUDO}.json", bytes: {len(body)} }};
      connecting["{PSEUDO}"] = connecting.en;
      document.body.dataset.contents = JSON.stringify({{ files, connecting }});
    }}"""
    context.add_init_script(f"document.addEventListener('readystatechange', {offer}, {{once: 1}})")
    context.route(f"**/texts/{PSEUDO}.json", lambda route: route.fulfill(body=body))
    prefer(context, PSEUDO)


def text_problems(page: Page, names: Iterable[str]) -> list[str]:
    """List the clipped texts, and in the pseudo-language also any English that is not marked.

    `names` are patterns for what players have typed, which is not translated.
    """
    found = page.evaluate(f"() => {{ {SCREEN_TEXTS.read_text('utf-8')}\nreturn screenTexts(); }}")
    problems = [f"clipped: {text}" for text in found["clipped"]]
    if page.locator("html").get_attribute("lang") == PSEUDO:
        allowed = re.compile("|".join((*names, INTL_WORDS, "\u2066.*?\u2069")))
        problems += [
            f"untranslated: {text}"
            for text in found["unmarked"]
            if re.search("[A-Za-z]{2}", allowed.sub("", text))
        ]
    return list(dict.fromkeys(problems))
