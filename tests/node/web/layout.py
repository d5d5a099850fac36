"""Screen sizes, and scripts that find what does not fit on a screen."""

from playwright.sync_api import ViewportSize

SIZES = {
    "short phone": ViewportSize(width=375, height=553),
    "phone on its side": ViewportSize(width=844, height=340),
    "tablet": ViewportSize(width=768, height=954),
    "tablet on its side": ViewportSize(width=1024, height=690),
    "laptop at 200 %": ViewportSize(width=640, height=330),
    "monitor at 200 %": ViewportSize(width=960, height=470),
}
CLIPPED_JS = """() => {
  const problems = [];
  const overflows = (box) =>
    box.scrollWidth > box.clientWidth + 1 || box.scrollHeight > box.clientHeight + 1;
  for (const part of document.querySelectorAll("#felt, #seats, #rail, #players button"))
    if (overflows(part)) problems.push(`${part.id || part.textContent} overflows`);
  for (const text of document.querySelectorAll("#bar, #headline, #primary strong"))
    if (text.scrollWidth > text.clientWidth) problems.push(`${text.textContent} is cut off`);
  // A drop-down does not report its overflow, so measure the text of one that cannot wrap.
  const pen = document.createElement("canvas").getContext("2d");
  for (const select of document.querySelectorAll("#new-table select")) {
    const { font, paddingLeft, paddingRight, whiteSpace } = getComputedStyle(select);
    if (!select.checkVisibility() || whiteSpace === "normal") continue;
    pen.font = font;
    const room = select.clientWidth - parseFloat(paddingLeft) - parseFloat(paddingRight);
    for (const { text } of select.options)
      if (pen.measureText(text).width > room) problems.push(`${text} is cut off`);
  }
  const parents = "#table, #rail, .stack, #felt .bet, .chart:has(.series)";
  for (const parent of document.querySelectorAll(parents)) {
    let [parts, slack] = [":scope > *", 1];
    if (parent.matches(".bet")) parts = ".name, .pay, .field-numbers, .chips > *";
    if (parent.matches(".chart")) [parts, slack] = ["text", 4]; // A font is taller than a letter.
    const boxes = [...parent.querySelectorAll(parts)].map((part) => part.getBoundingClientRect());
    const overlap = (a, b) =>
      Math.min(a.right, b.right) - Math.max(a.left, b.left) > 1 &&
      Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top) > slack;
    if (boxes.some((a, index) => boxes.slice(0, index).some((b) => overlap(a, b))))
      problems.push(`parts of ${parent.id || parent.classList} overlap`);
  }
  return problems;
}"""
"""Returns the parts of a screen that overlap, or that do not fit in their box."""
SMALL = ViewportSize(width=320, height=640)
PHONE = ViewportSize(width=390, height=844)
WIDE = ViewportSize(width=1280, height=800)
HIDDEN_JS = """() => {
  const felt = document.querySelector("#felt");
  const problems = felt.scrollHeight > felt.clientHeight ? ["the felt scrolls"] : [];
  const page = document.documentElement;
  if (page.scrollHeight > innerHeight || page.scrollWidth > innerWidth)
    problems.push("the page scrolls");
  for (const button of document.querySelectorAll("#felt button, #players button, #rail button")) {
    if (!button.checkVisibility()) continue;
    const { left, right, bottom } = button.getBoundingClientRect();
    const isInside = (part) => {
      const box = part.getBoundingClientRect();
      return box.left >= left - 1 && box.right <= right + 1;
    };
    const parts = [...button.querySelectorAll(".chips > *")];
    const isOnTop = button.contains(document.elementFromPoint((left + right) / 2, bottom - 3));
    if (!isOnTop || !parts.every(isInside)) problems.push(button.id || button.textContent);
  }
  return problems;
}"""
"""Returns what is covered, or sticks out of its button, or can be reached only by scrolling."""
