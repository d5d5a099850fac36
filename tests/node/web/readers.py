"""Use a page as a player with a screen reader does: by its live regions, its names and keys."""

import re

from playwright.sync_api import Page

LISTEN_JS = """() => {
  window.heard = [];
  const regions = "[aria-live], [role=status], [role=alert], [role=log]";
  new MutationObserver((changes) => {
    for (const { target, addedNodes, type } of changes) {
      const region = (type === "childList" ? target : target.parentElement)?.closest(regions);
      const modal = [...document.querySelectorAll(":modal")].at(-1) ?? document;
      if (!region?.checkVisibility() || !modal.contains(region)) continue;
      for (const node of type === "childList" ? addedNodes : [target])
        heard.push(...(node.innerText ?? node.data).split("\\n").filter(Boolean));
    }
  }).observe(document.body, { subtree: true, childList: true, characterData: true });
}"""
"""Collects in `heard` each line that is added to any live region."""
TAB_STOPS_MAX = 20


def _is_button(tree: str, name: str) -> bool:
    return bool(re.match(f"- '?button \"(?:{name})", tree))


class Reader:
    """A player who sees nothing of `page`. `transcript` has all that `listen` has returned."""

    def __init__(self, page: Page) -> None:
        self.page = page
        self.transcript: list[str] = []
        page.evaluate(LISTEN_JS)

    def listen(self) -> list[str]:
        """Return the lines that were announced since the last call."""
        lines: list[str] = self.page.evaluate("heard.splice(0)")
        self.transcript += lines
        return lines

    def is_about_to_hear(self, pattern: str) -> bool:
        """Return true if a line that `listen` has not yet returned starts with `pattern`."""
        return any(re.match(pattern, line) for line in self.page.evaluate("heard"))

    def focused(self) -> str:
        """Return the accessibility tree of what has the focus, or "" if nothing has it."""
        element = self.page.locator(":focus, :root:not(:focus-within) head")
        return element.aria_snapshot()

    def tab_to(self, name: str) -> bool:
        """Press Tab until the focus is on a button whose name starts with the pattern `name`."""
        buttons = self.page.get_by_role("button", name=re.compile(f"^(?:{name})"))
        for _ in range(TAB_STOPS_MAX):
            if not buttons.count():
                break
            if _is_button(self.focused(), name):
                return True
            self.page.keyboard.press("Tab")
        return False

    def press(self, name: str) -> bool:
        """Like `tab_to`, but also press Enter once the button is enabled."""
        while self.tab_to(name):
            focused = self.focused()  # It is empty if the page has just replaced the button.
            if _is_button(focused, name) and "[disabled]" not in focused:
                self.page.keyboard.press("Enter")
                return True
            self.page.wait_for_timeout(50)
        return False
