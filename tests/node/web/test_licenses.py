"""Whoever gets the page also gets the licenses of the libraries in it."""

import json
import re
from pathlib import Path

from node.web.site.export import write_site

ROOT = Path(__file__).parents[3]
LICENSES = ROOT / "node/web/static/licenses.txt"


def test_each_locked_library_has_its_full_license() -> None:
    packages = json.loads((ROOT / "package-lock.json").read_text("utf-8"))["packages"]
    libraries = {
        f"{path.rpartition('node_modules/')[2]} {package['version']}": package["license"]
        for path, package in packages.items()
        if path and not package.get("dev")
    }
    _, *parts = re.split("={80}", LICENSES.read_text("utf-8"))
    texts = dict(zip(map(str.strip, parts[::2]), parts[1::2], strict=True))
    assert texts.pop("BitCraps").strip() == (ROOT / "LICENSE").read_text("utf-8").strip()
    assert texts.keys() == libraries.keys()
    assert set(libraries.values()) == {"MIT"}, "add the other license to pyproject.toml"
    assert all("Copyright" in text and "hereby granted" in text for text in texts.values())


def test_site_has_the_licenses(tmp_path: Path) -> None:
    assert (write_site(tmp_path) / "licenses.txt").read_text("utf-8") == LICENSES.read_text("utf-8")
