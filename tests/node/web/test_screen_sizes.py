"""Browser tests of the table's layout on short phones, tablets and zoomed windows."""

import re

import pytest
from playwright.sync_api import ViewportSize, expect

from node.game.rules import GameRules
from tests.node.view_fixtures import RULES
from tests.node.web.layout import CLIPPED_JS, PHONE, SIZES, SMALL
from tests.node.web.staged_tables import CRAPLESS, FULL_TABLE, Open, send, show

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]

ZOOMED_PHONE = ViewportSize(width=195, height=422)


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
