"""`make screenshots`: capture the web UI during a four-player game, for visual review.

The script runs `bitcraps demo` in a pseudo-terminal and plays the user's seat in a browser.
"""

import os
import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Page, sync_playwright

from bench.browser import CHROMIUM, CHROMIUM_ARGS

PHONE, LAPTOP = (390, 760), (1280, 800)
TIMEOUT_SECONDS = 120


@contextmanager
def demo() -> Iterator[str]:
    """Run `bitcraps demo` in a pseudo-terminal and yield the URL of its web UI."""
    if sys.platform == "win32":
        sys.exit("Taking screenshots needs a pseudo-terminal, which Windows lacks.")
    import pty

    pid, terminal = pty.fork()
    if pid == 0:
        os.environ["SSH_CONNECTION"] = "no desktop"  # Keeps the demo from opening a browser window.
        os.execv(sys.executable, [sys.executable, "-m", "node", "demo"])
    output = ""
    while not (match := re.search(r"http://\S+", output)):
        output += os.read(terminal, 1 << 16).decode(errors="replace")
    try:
        yield match[0]
    finally:
        os.write(terminal, b"quit\n")
        os.waitpid(pid, 0)


def play_until(page: Page, pattern: str) -> None:
    """Tap the primary button until the headline matches `pattern` or the time runs out."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while (
        not re.search(pattern, page.locator("#headline").inner_text())
        and time.monotonic() < deadline
    ):
        primary = page.locator("#primary:not(.passive)")
        if primary.count():
            primary.click()
        page.wait_for_timeout(400)


def capture_all(directory: Path) -> None:
    """Write a screenshot of each main screen to `directory`."""
    with demo() as address, sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=CHROMIUM_ARGS)
        page = browser.new_page(color_scheme="dark")

        def capture(name: str, size: tuple[int, int]) -> None:
            page.set_viewport_size({"width": size[0], "height": size[1]})
            page.wait_for_timeout(700)
            page.screenshot(path=directory / f"{name}.png", scale="css")

        page.goto(address)
        page.locator("#primary").wait_for()
        capture("come-out", PHONE)
        play_until(page, "[Pp]oint is ")
        for bet in ("place-8", "field", "hard-6"):
            page.set_viewport_size({"width": LAPTOP[0], "height": LAPTOP[1]})
            page.locator(f"#bet-{bet}").click()
        capture("point", LAPTOP)
        capture("point-phone", PHONE)
        for name, opener in (("bets", "#more"), ("trust", ".trust"), ("invite", "#bar .table")):
            page.locator(opener).click()
            capture(name, PHONE)
            page.locator("#sheet .close").click()
        play_until(page, "Seven out|made the point")
        capture("result", PHONE)
        browser.close()


if __name__ == "__main__":
    target = Path(sys.argv[1])
    target.mkdir(parents=True, exist_ok=True)
    capture_all(target)
