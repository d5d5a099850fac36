"""A room of players, each with an app and a browser, whose clicks are counted."""

import codecs
import re
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Locator, Page, ViewportSize

from tests.node.web.apps import App, running_app

CLICKS_MAX = 3
"""The most clicks from opening the app to a QR code, or to a seat in somebody's lobby."""
LAPTOP = ViewportSize(width=1280, height=800)
PHONE = ViewportSize(width=390, height=844)
CLICKS = "Number(sessionStorage.clicks ?? 0)"  # The count outlasts a reload.
COUNT_CLICKS = f"addEventListener('pointerdown', () => sessionStorage.clicks = {CLICKS} + 1, true)"


@dataclass(frozen=True)
class Player:
    name: str
    page: Page

    def button(self, start: str) -> Locator:
        """Return the button whose name starts with `start`, in the top dialog if one is open."""
        dialogs = self.page.locator("dialog[open]")
        scope = dialogs.last if dialogs.count() else self.page
        return scope.get_by_role("button", name=re.compile(f"^{start}"))

    def press(self, *names: str) -> None:
        for name in names:
            self.button(name).click()

    def sees(self, text: str | re.Pattern[str]) -> None:
        self.page.get_by_text(text).locator("visible=true").first.wait_for()

    def type_into(self, label: str, text: str) -> None:
        field = self.page.get_by_label(label)
        field.click()
        field.fill(text)

    def clicks(self) -> int:
        return int(self.page.evaluate(CLICKS))


class Room:
    """Starts the players' devices. A JavaScript error on any of them is added to `errors`."""

    def __init__(self, browser: Browser, root: Path, stack: ExitStack) -> None:
        self._browser, self._root, self._stack = browser, root, stack
        self.apps: dict[str, App] = {}
        self.errors: list[str] = []

    def computer(self, name: str) -> Player:
        self.apps[name] = self._stack.enter_context(running_app(self._root / name, has_key=False))
        return self.open(name, self.apps[name].link, LAPTOP)

    def phone(self, name: str, link: str) -> Player:
        return self.open(name, on_loopback(link), PHONE)

    def open(self, name: str, link: str, viewport: ViewportSize) -> Player:
        context = self._browser.new_context(viewport=viewport, reduced_motion="reduce")
        self._stack.enter_context(context)
        context.add_init_script(COUNT_CLICKS)
        page = context.new_page()
        page.on("pageerror", lambda error: self.errors.append(f"{name}: {error}"))
        page.goto(link)
        return Player(name, page)


@pytest.fixture
def room(browser: Browser, tmp_path: Path) -> Iterator[Room]:
    with ExitStack() as stack:
        yield Room(browser, tmp_path, stack)


def on_loopback(link: str) -> str:
    return re.sub(r"//[^:]+", "//127.0.0.1", link, count=1)


def join_from_phone(player: Player) -> None:
    player.type_into("Your name", player.name)
    player.press("Take a seat")


def downloaded_csv(player: Player) -> bytes:
    with player.page.expect_download() as download:
        player.press("Ledger and charts", "Download CSV", "Close")
    return download.value.path().read_bytes().removeprefix(codecs.BOM_UTF8)
