"""`make shots`: pictures of the page while a table of four is played, to be looked at.

A demo runs behind a pseudo-terminal, as for a person, and a browser plays at its seat.
"""

import os
import pty
import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Page, sync_playwright

from bench.browser import CHROMIUM, QUIET

PHONE, LAPTOP = (390, 760), (1280, 800)
SECONDS_MAX = 120


@contextmanager
def demo() -> Iterator[str]:
    """Run `bitcraps demo` as at a terminal; yield the address of its page."""
    pid, terminal = pty.fork()
    if pid == 0:
        os.environ["SSH_CONNECTION"] = "no desktop"  # nobody wants a browser window
        os.execv(sys.executable, [sys.executable, "-m", "node", "demo"])
    said = ""
    while not (found := re.search(r"http://\S+", said)):
        said += os.read(terminal, 1 << 16).decode(errors="replace")
    try:
        yield found[0]
    finally:
        os.write(terminal, b"quit\n")
        os.waitpid(pid, 0)


def play_until(page: Page, wanted: str) -> None:
    """Tap the golden button until the page says so."""
    until = time.monotonic() + SECONDS_MAX
    while not re.search(wanted, page.locator("#say").inner_text()) and time.monotonic() < until:
        gold = page.locator("#gold:not(.quiet)")
        if gold.count():
            gold.click()
        page.wait_for_timeout(400)


def shoot(folder: Path) -> None:
    """Write a picture of each main state."""
    with demo() as address, sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=QUIET)
        page = browser.new_page(color_scheme="dark")

        def shot(name: str, size: tuple[int, int]) -> None:
            page.set_viewport_size({"width": size[0], "height": size[1]})
            page.wait_for_timeout(700)
            page.screenshot(path=folder / f"{name}.png", scale="css")

        page.goto(address)
        page.locator("#gold").wait_for()
        shot("come-out", PHONE)
        play_until(page, "needs? an? ")
        for bet in ("place-8", "field", "hard-6"):
            page.set_viewport_size({"width": LAPTOP[0], "height": LAPTOP[1]})
            page.locator(f"#bet-{bet}").click()
        shot("point", LAPTOP)
        shot("point-phone", PHONE)
        for name, opener in (("bets", "#more"), ("trust", ".trust"), ("invite", "#bar .table")):
            page.locator(opener).click()
            shot(name, PHONE)
            page.locator("#sheet .x").click()
        play_until(page, "round is over|made the point")
        shot("result", PHONE)
        browser.close()


if __name__ == "__main__":
    target = Path(sys.argv[1])
    target.mkdir(parents=True, exist_ok=True)
    shoot(target)
