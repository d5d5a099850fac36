"""Complete the page's translated catalogs with the English messages that they lack.

A page then downloads one catalog instead of two, which keeps a visit within its size limit.
"""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

PLURAL_SUFFIX = re.compile(r"_(?:zero|one|two|few|many|other)$")
"""Ends the key of a plural form, in the format "i18next JSON v4"."""


def read_catalog(content: bytes) -> dict[str, str]:
    """Return a catalog's messages by their dotted keys. Raises `ValueError` unless it is JSON."""
    return dict(_flatten(json.loads(content), ""))


def with_fallback(translation: bytes, english: bytes) -> bytes:
    """Return a catalog with a section "fallback", which has the English for its missing messages.

    An empty message is missing, and so is a plural without the form "other" or "many". Polish
    and Russian use "other" only for fractions, so translation tools leave it out.
    """
    translated = read_catalog(translation)
    fallback = {
        key: message
        for key, message in read_catalog(english).items()
        if not any(translated.get(PLURAL_SUFFIX.sub(form, key)) for form in ("_other", "_many"))
    }
    return json.dumps(json.loads(translation) | {"fallback": fallback}, ensure_ascii=False).encode()


def _flatten(tree: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, str]]:
    for key, value in tree.items():
        if isinstance(value, str):
            yield prefix + key, value
        else:
            yield from _flatten(value, f"{prefix}{key}.")
