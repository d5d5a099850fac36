/** @file Lists the texts of the current screen, or of its open dialog, for languages.py. */

const LABELS = ["aria-label", "title", "placeholder", "alt"];
/** Text must stay inside these, even where CSS would let it overflow. */
const BOXES = "button, label, li, td, th, dialog, #stage, .example";

/** Return true if a text is cut off or sticks out. Scrolling down to it is fine. */
function isClipped(node) {
  const range = new Range();
  range.selectNode(node);
  const text = range.getBoundingClientRect();
  // A font's box is taller than its letters.
  const slack = Number.parseFloat(getComputedStyle(node.parentElement).fontSize) / 2;
  let scrolls = false;
  for (let parent = node.parentElement; parent !== document.body; parent = parent.parentElement) {
    const [box, style] = [parent.getBoundingClientRect(), getComputedStyle(parent)];
    if (style.display === "contents") continue;
    if (box.width < 2) return false; // It is for screen readers, and 1px grows with the font.
    scrolls ||= ["auto", "scroll"].includes(style.overflowY);
    if (style.overflow === "visible" && !parent.matches(BOXES)) continue;
    if (text.left < box.left - 1 || text.right > box.right + 1) return true;
    if (!scrolls && (text.top < box.top - slack || text.bottom > box.bottom + slack)) return true;
  }
  return text.left < -1 || text.right > innerWidth + 1;
}

/** Return the texts that are clipped, and the texts and labels without a language of their own. */
window.screenTexts = () => {
  const root = document.querySelector("dialog[open]") ?? document.body;
  const found = { clipped: [], unmarked: [] };
  for (const element of root.querySelectorAll("*")) {
    if (!element.checkVisibility({ visibilityProperty: true, opacityProperty: true })) continue;
    const nodes = [...element.childNodes].filter((node) => node.nodeValue?.trim());
    found.clipped.push(...nodes.filter(isClipped).map((node) => node.data));
    if (element.closest("body [lang], code")) continue;
    const labels = LABELS.flatMap((name) => element.getAttribute(name) ?? []);
    found.unmarked.push(...nodes.map((node) => node.data), ...labels);
  }
  return found;
};
