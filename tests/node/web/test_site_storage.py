"""All tables share the static site's origin, but not their stored values."""

import pytest
from playwright.sync_api import Page

from tests.node.tables import INVITE
from tests.node.web.pages import shows
from tests.node.web.phones import phone
from tests.node.web.sites import dead_link, site

__all__ = ["phone", "site"]

pytestmark = [pytest.mark.extended, pytest.mark.page_modules]


def test_other_links_cannot_hide_a_stored_key_by_filling_the_storage(
    phone: Page, site: str
) -> None:
    link = dead_link(site)
    storage = "(await import('./lib/storage.js')).localStorage"
    phone.goto(link)
    shows(phone, "Looking for the table…")
    phone.evaluate(f"async () => {storage}.setItem('seat', 'key')")
    phone.evaluate(
        """() => { for (let size = 1 << 23; size; size >>= 1)
          try { localStorage.setItem(size, "x".repeat(size)); } catch {} }"""
    )
    phone.reload()
    shows(phone, "Looking for the table…")
    read = f"async () => [{storage}.isTemporary, {storage}.getItem('seat')]"
    assert phone.evaluate(read) == [True, "key"]
    phone.goto(f"{link}&padding={'x' * 16_000}")
    shows(phone, "Open your host’s link.")


def test_each_host_has_its_own_storage_of_limited_size(phone: Page, site: str) -> None:
    link = dead_link(site)
    storage = "(await import('./lib/storage.js')).localStorage"
    read = f"async () => [{storage}.getItem('seat'), {storage}.getItem('large')]"
    phone.goto(link)
    shows(phone, "Looking for the table…")
    phone.evaluate(f"async () => {storage}.setItem('seat', 'key')")
    phone.evaluate(f"async () => {storage}.setItem('large', 'x'.repeat(32_000))")
    assert phone.evaluate(read) == ["key", None]
    other_host = phone.context.new_page()
    other_host.goto(link.replace(INVITE.host.hex(), "ab" * 32))
    shows(other_host, "Looking for the table…")
    assert other_host.evaluate(read) == [None, None]
