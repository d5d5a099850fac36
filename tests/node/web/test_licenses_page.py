"""A player can read the licenses from the page."""

from collections.abc import Callable

import pytest
from playwright.sync_api import BrowserContext, expect

from tests.node.web.apps import App

pytestmark = pytest.mark.extended


def test_link_opens_the_licenses_beside_the_game(
    start_app: Callable[..., App], context: BrowserContext
) -> None:
    page = context.new_page()
    page.goto(start_app("Anna").link)
    page.get_by_role("button", name="Language").click()
    with context.expect_page() as opened:
        page.get_by_role("link", name="Open-source licenses").click()
    expect(opened.value.locator("body")).to_contain_text("@noble/curves")
