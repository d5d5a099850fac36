"""Open the HTML report of a simulation or of recordings in a browser."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Browser, Page


@contextmanager
def open_report(browser: Browser, path: Path) -> Iterator[Page]:
    """Yield the page of a report after it is drawn. Fail if its script raises an error."""
    errors: list[str] = []
    with browser.new_page(viewport={"width": 1400, "height": 1000}) as page:
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto(path.as_uri())
        assert (errors, page.get_attribute("html", "data-drawn")) == ([], "")
        yield page
        assert errors == []
