"""Take a seat from a guest's page, and follow that page to other computers."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from playwright.sync_api import Browser, Page, StorageState, expect

from tests.node.web.conftest import GUEST_INVITES, PHONE, TAP_JS, Party, Visit
from tests.node.web.playing import bet_on_field

FRAME_IS_LOADED_JS = """() => {
  const frames = document.querySelectorAll("iframe");
  const content = frames.length === 1 ? frames[0].contentDocument : null;
  return content?.URL.endsWith("failover-frame") && content.readyState === "complete";
}"""
VERIFIED = "Verified on this device: the table signed it."
TAPS_MAX = 2_000


def ask_to_restore(phone: Page, name: str) -> None:
    phone.locator("#name").fill(name)
    phone.get_by_role("button", name="Take a seat").click()
    phone.get_by_role("button", name="ask the table").click()
    expect(phone.locator("#lobby")).to_contain_text("Waiting for the table to restore your seat.")


def wait_for_fallbacks(phone: Page, count: int) -> None:
    """Wait until the page can reach the guest servers of this many other computers."""
    store = phone.evaluate_handle("import('/lib/store.js')")
    phone.wait_for_function(f"({{ game }}) => game?.view.guest_servers.length > {count}", arg=store)
    phone.wait_for_function(FRAME_IS_LOADED_JS)


def sit_down(visit: Visit, guest_url: str, name: str) -> Page:
    phone = visit(f"{guest_url}#invite={GUEST_INVITES[guest_url]}")
    expect(phone.get_by_role("heading", level=1)).to_have_text("Join Anna’s table.")
    phone.locator("#name").fill(name)
    phone.get_by_role("button", name="Take a seat").click()
    expect(phone.locator("#players .me")).to_contain_text("You")
    return phone


def ask_for_seat(phone: Page, name: str) -> Page:
    phone.get_by_label("Your name").fill(name)
    phone.get_by_role("button", name="Take a seat").click()
    return phone


def wait_for_seat(phone: Page) -> None:
    phone.locator("#players .me:not(.watching)").wait_for(state="attached")
    phone.locator("#primary").wait_for()


def play_to_the_podium(phone: Page) -> None:
    for _ in range(TAPS_MAX):
        if phone.locator("#results").count():
            return
        phone.locator("#primary").evaluate(TAP_JS)
        phone.wait_for_timeout(100)
    pytest.fail("the match does not end")


def seated(visit: Visit, party: Party, name: str) -> Page:
    """Return the page of a guest whose first bet has a verified receipt."""
    phone = sit_down(visit, party.guest_url, name)
    expect(phone.locator("#players .me:not(.watching)")).to_be_visible()
    bet_on_field(phone, 5)
    phone.locator(".trust").click()
    expect(phone.locator("#sheet")).to_contain_text(VERIFIED)
    phone.locator("#sheet .close").click()
    expect(phone.locator(".trust")).to_contain_text("Anna is the house here")
    return phone


@contextmanager
def open_phone(browser: Browser, storage: StorageState | None = None) -> Iterator[Page]:
    """Yield an empty tab that accepts the test certificates. A JavaScript error fails the test."""
    errors: list[str] = []
    with browser.new_context(
        viewport=PHONE, reduced_motion="reduce", ignore_https_errors=True, storage_state=storage
    ) as context:
        context.on("weberror", lambda error: errors.append(str(error.error)))
        yield context.new_page()
    assert errors == []


@pytest.fixture
def remote(browser: Browser) -> Iterator[Page]:
    """A tab of `open_phone`."""
    with open_phone(browser) as page:
        yield page


@pytest.fixture
def phone(browser: Browser, site: str) -> Iterator[Page]:
    """A tab of `open_phone`, which closes before the site."""
    with open_phone(browser) as page:
        yield page
