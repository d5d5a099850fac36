"""Hold the page's animations, and let them finish one at a time."""

from playwright.sync_api import Page

PAUSE_JS = """() => {
  const { animate } = Element.prototype;
  Element.prototype.animate = function (...parameters) {
    const animation = animate.apply(this, parameters);
    animation.pause();
    return animation;
  };
}"""
FINISH_JS = """(element) => new Promise((resolve) => {
  const [animation] = element.getAnimations();
  animation.addEventListener("finish", () => resolve());
  animation.finish();
})"""


def finish_landing(page: Page) -> None:
    """Let the dice lie still, and wait for the redraw."""
    page.locator("#thrown").evaluate(FINISH_JS)
