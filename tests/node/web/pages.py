"""Act on any screen of the page as a player would, and wait for what it shows."""

from playwright.sync_api import Page, ViewportSize, expect

SET_HIDDEN_JS = """(value) => {
  Object.defineProperty(document, "hidden", { value, configurable: true });
  document.dispatchEvent(new Event("visibilitychange"));
}"""
"""A headless browser never hides a tab by itself."""
TRANSLATE_JS = """() => {
  const translate = () => {
    const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
    const texts = [];
    while (walker.nextNode()) texts.push(walker.currentNode);
    for (const text of texts) {
      if (!text.data.trim() || text.parentElement.closest("font, [translate=no]")) continue;
      const font = document.createElement("font");
      font.textContent = text.data.toUpperCase();
      text.replaceWith(font);
    }
  };
  const changes = { subtree: true, childList: true, characterData: true };
  new MutationObserver(translate).observe(document.body, changes);
  translate();
}"""
"""Like Chrome, replaces each translatable text node with a `font` element after every change."""


def press(page: Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).click()


def skip_ahead(page: Page, ms: int) -> None:
    """Advance the page's monotonic clock. No timer fires early, so no connection times out."""
    script = """(ms) => {
      const now = performance.now.bind(performance);
      performance.now = () => now() + ms;
    }"""
    page.evaluate(script, ms)


def shows(page: Page, heading: str) -> None:
    expect(page.get_by_role("heading", name=heading)).to_be_visible()


def with_large_font(page: Page, size: ViewportSize) -> Page:
    """Set the browser's font size to 24 px, and the size of the window."""
    page.context.new_cdp_session(page).send("Page.setFontSizes", {"fontSizes": {"standard": 24}})
    page.set_viewport_size(size)
    expect(page.locator("body")).to_have_css("font-size", "22.5px")
    return page
