"""The messages of the page's catalogs, by their dotted keys."""

import re
from pathlib import Path

import node
from node.web.catalogs import read_catalog

PLACEHOLDER = re.compile(r"\{\{(\w+)(?:, (?:dative|accusative))?\}\}")
CATALOGS = Path(node.__file__).parent / "web/texts"
TRANSLATIONS = {path.stem: read_catalog(path.read_bytes()) for path in CATALOGS.glob("*.json")}
ENGLISH = TRANSLATIONS.pop("en")
