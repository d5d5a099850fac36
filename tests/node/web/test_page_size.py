"""A first visit downloads little enough for a phone on a slow network."""

import gzip

import pytest
from playwright.sync_api import BrowserContext

from node.web.static_files import is_static_path, read_static_files
from tests.node.web.catalogs import TRANSLATIONS
from tests.node.web.conftest import Party
from tests.node.web.languages import prefer

pytestmark = pytest.mark.extended

VISIT_BYTES_MAX = 260_000
"""The compressed files that one visit downloads, together. Never remove comments to meet it."""
DOWNLOADS_JS = """() => {
  const entries = ["navigation", "resource"].flatMap((type) => performance.getEntriesByType(type));
  const sizes = Object.fromEntries(
    entries.map((entry) => [new URL(entry.name).pathname, entry.encodedBodySize]),
  );
  return "/verify/verify_worker.js" in sizes && sizes;
}"""
"""Returns the size of each response's body by its path, once the last script has arrived."""


def catalog_size(tag: str) -> int:
    return len(gzip.compress(read_static_files()[f"texts/{tag}.json"]))


@pytest.mark.process
@pytest.mark.parametrize("is_owner", [True, False])
def test_one_visit_in_the_largest_language_fits_in_the_size_limit(
    context: BrowserContext, party: Party, *, is_owner: bool
) -> None:
    largest = max("en", *TRANSLATIONS, key=catalog_size)
    prefer(context, largest)
    page = context.new_page()
    page.goto(party.host if is_owner else party.guest_url)
    page.locator("#primary:visible, #screen > *").wait_for()
    downloads = page.wait_for_function(DOWNLOADS_JS).json_value()
    sizes = {path: size for path, size in downloads.items() if is_static_path(path)}
    assert all(sizes[path] for path in ("/", "/base.css", "/screens/table/felt.js"))
    assert sizes[f"/texts/{largest}.json"]
    assert sum(sizes.values()) <= VISIT_BYTES_MAX
