"""Check the screen that a page shows against WCAG 2.2 level AA.

axe-core checks roles, names and contrast. `accessibility.js` adds the keyboard, reduced motion,
sideways scrolling, and the contrast of text on gradients, which axe-core cannot determine.
"""

from base64 import b64encode
from pathlib import Path

from axe_playwright_python.base import AXE_SCRIPT
from playwright.sync_api import Page

CHECKS = Path(__file__).with_suffix(".js")


def accessibility_problems(page: Page) -> list[str]:
    """Return one line for each problem on the current screen, or in the open modal dialog.

    The page should be at rest, because a screenshot is compared with its elements. The check
    presses Shift, and restores the focus and the motion preference afterwards.
    """
    # Evaluated scripts are exempt from the page's content security policy.
    if not page.evaluate("'accessibility' in window"):
        for script in (AXE_SCRIPT, CHECKS.read_text(encoding="utf-8")):
            page.evaluate(f"() => {{ {script}\n}}")
    was_reduced = page.evaluate("matchMedia('(prefers-reduced-motion: reduce)').matches")
    page.emulate_media(reduced_motion="reduce")
    page.keyboard.press("Shift")  # The browser shows the focus only after a key press.
    problems: list[str] = page.evaluate("accessibility.check()")
    if page.evaluate("accessibility.hideUnmeasuredText()"):
        screenshot = b64encode(page.screenshot(scale="css", caret="initial")).decode()
        problems += page.evaluate("(png) => accessibility.measureContrast(png)", screenshot)
    page.emulate_media(reduced_motion="reduce" if was_reduced else "no-preference")
    return problems


def assert_accessible(page: Page) -> None:
    """Fail with a list of the problems that `accessibility_problems` finds."""
    problems = accessibility_problems(page)
    assert not problems, "\n".join(problems)
