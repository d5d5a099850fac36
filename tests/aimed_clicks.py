"""Makes each of a test's clicks a deliberate one.

Playwright clicks faster than a person. The page would take two clicks in one place for a double
click, and ignore the second, unless the mouse has been somewhere else in between.
"""

from functools import cache

from playwright.sync_api import Locator


@cache
def aim_each_click():
    """Let `Locator.click` move the mouse away first, in this process."""
    click = Locator.click

    def aimed_click(locator, **options):
        locator.page.mouse.move(0, 0)
        click(locator, **options)

    Locator.click = aimed_click
