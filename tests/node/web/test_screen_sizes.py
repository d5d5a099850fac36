"""Browser tests of the table's layout on short phones, tablets and zoomed windows."""

import re

import pytest
from playwright.sync_api import ViewportSize, expect

from node.game.rules import GameRules
from tests.node.view_fixtures import RULES
from tests.node.web.test_whole_table import CRAPLESS, FULL_TABLE, PHONE, SMALL, Open, send, show

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]

SIZES = {
    "short phone": ViewportSize(width=375, height=553),
    "phone on its side": ViewportSize(width=844, height=340),
    "tablet": ViewportSize(width=768, height=954),
    "tablet on its side": ViewportSize(width=1024, height=690),
    "laptop at 200 %": ViewportSize(width=640, height=330),
    "monitor at 200 %": ViewportSize(width=960, height=470),
}
ZOOMED_PHONE = ViewportSize(width=195, height=422)

CLIPPED_JS = """() => {
  const problems = [];
  const overflows = (box) =>
    box.scrollWidth > box.clientWidth + 1 || box.scrollHeight > box.clientHeight + 1;
  for (const part of document.querySelectorAll("#felt, #seats, #rail, #players button"))
    if (overflows(part)) problems.push(`${part.id || part.textContent} overflows`);
  for (const text of document.querySelectorAll("#bar, #headline, #primary strong"))
    if (text.scrollWidth > text.clientWidth) problems.push(`${text.textContent} is cut off`);
  for (const parent of document.querySelectorAll("#table, #rail, .stack, #felt .bet")) {
    const parts = parent.matches(".bet") ? ".name, .pay, .field-numbers, .chips > *" : ":scope > *";
    const boxes = [...parent.querySelectorAll(parts)].map((part) => part.getBoundingClientRect());
    const overlap = (a, b) =>
      Math.min(a.right, b.right) - Math.max(a.left, b.left) > 1 &&
      Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top) > 1;
    if (boxes.some((a, index) => boxes.slice(0, index).some((b) => overlap(a, b))))
      problems.push(`parts of ${parent.id || parent.className} overlap`);
  }
  return problems;
}"""
"""Returns the parts of the table that overlap, or that do not fit in their box."""


@pytest.mark.parametrize("rules", [RULES, CRAPLESS], ids=["craps", "crapless"])
def test_whole_table_fits_and_uses_the_width(show: Open, rules: GameRules) -> None:
    page = show(FULL_TABLE, rules)
    problems = {}
    for name, size in {**SIZES, "phone at 200 %": ZOOMED_PHONE}.items():
        page.set_viewport_size(size)
        page.evaluate("new Promise(requestAnimationFrame)")
        send(page, FULL_TABLE, rules)
        problems[name] = page.evaluate(CLIPPED_JS)
        if size != ZOOMED_PHONE:  # That one scrolls.
            for part in page.locator("#dice, #bet-pass, #bet-dont, #primary").all():
                expect(part, name).to_be_in_viewport(ratio=0.99)
            assert page.evaluate("document.getElementById('table').offsetWidth") == size["width"]
    assert not any(problems.values()), problems


FIELD_GAPS_JS = """(numbers) => {
  const boxes = numbers.map((number) => {
    const range = new Range();
    range.selectNodeContents(number);
    return range.getBoundingClientRect();
  });
  return boxes.slice(1).map((box, index) => box.left - boxes[index].right);
}"""
DIGIT_PX = 7


def test_neighboring_numbers_do_not_read_as_one(show: Open) -> None:
    page = show(FULL_TABLE)
    for size in (SMALL, PHONE):
        page.set_viewport_size(size)
        assert min(page.locator(".field-numbers span").evaluate_all(FIELD_GAPS_JS)) >= DIGIT_PX
    zero = page.get_by_role("region", name="Players").get_by_role("button", name="Priya")
    expect(zero).to_have_accessible_name(re.compile("10,000 ±0$"))


LINE_WIDTHS_JS = """() => [...document.querySelectorAll(".layout > * + *, .numbers > * + *")].map(
  (part) => {
    const [a, b] = [part.previousElementSibling, part].map((each) => each.getBoundingClientRect());
    return Math.max(b.left - a.right, b.top - a.bottom);
  })"""


def test_big_screen_keeps_the_lines_between_bets_on_a_small_laptop(show: Open) -> None:
    page = show(FULL_TABLE, query="?view=big-screen")
    page.set_viewport_size(ViewportSize(width=1366, height=650))
    page.evaluate("new Promise(requestAnimationFrame)")
    assert min(page.evaluate(LINE_WIDTHS_JS)) >= 1
