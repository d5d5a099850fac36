"""The felt in a browser: every kind of bet, the tools, the keyboard alone, and what fits on which screen."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Literal

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import FloatRect, Locator, Page, ViewportSize, expect

from tests.node.client.web.conftest import Visit, table_of_anna
from tests.node.client.web.test_table import TAP, rack, sit

pytestmark = pytest.mark.slow

SMALL = ViewportSize(width=320, height=640)
PHONE = ViewportSize(width=390, height=760)
WIDE = ViewportSize(width=1280, height=800)
COMMON = (
    *(f"place-{number}" for number in (4, 5, 6, 8, 9, 10)), "pass", "dont", "come", "dontcome", "field", "odds"
)  # fmt: skip
TARGET = 44
"""Pixels that a finger hits."""
LONGEST_HINT = """() => {
  document.querySelector("#hint").textContent = "You lost 1,000 chips. You sit out until you bet.";
}"""
ROLLS_MAX = 60
"""A point comes with every second first throw, and is decided by every fourth after it."""
RULES = ("wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice")


def box(page: Page, name: str) -> Locator:
    return page.locator(f"#bet-{name.replace(' ', '-')}:visible")


Press = Callable[[Locator], None]


def throw(page: Page, press: Press = Locator.click) -> None:
    """Do what the golden button says until the dice have fallen."""
    gold, die = page.locator("#gold"), page.locator("#dice .die").first
    expect(gold).not_to_contain_text("throw next")  # in a moment: that offers nothing yet
    if "Roll" not in gold.inner_text():
        press(gold)
        expect(gold).to_contain_text("Roll the dice")
    last = die.get_attribute("id")
    assert last is not None
    press(gold)
    expect(die).not_to_have_id(last)


def throw_until(page: Page, *, point: bool, press: Press = Locator.click) -> None:
    """Throw until the puck is on, or off."""
    puck = page.locator("#puck")
    for _ in range(ROLLS_MAX):
        if (puck.get_attribute("class") == "is-on") == point:
            return
        throw(page, press)
    raise AssertionError(f"the puck is not {'on' if point else 'off'} after {ROLLS_MAX} throws")


def told(page: Page, closed: str) -> Locator:
    """Tap a closed bet; return what the page says of it."""
    box(page, closed).click(force=True)
    return page.locator("body > .toast")


def test_each_kind_of_bet_is_made_and_taken_back(page: Page) -> None:
    page.set_viewport_size(WIDE)
    sit(page)
    throw_until(page, point=False)
    expect(told(page, "come")).to_have_text("Come opens as soon as there is a point.")
    known = {"put"}  # it stays until it is decided
    for point in (False, True):
        throw_until(page, point=point)
        before, lie = rack(page), page.locator(".own").count()
        boxes = page.locator(".bet:not([aria-disabled])")
        names = boxes.evaluate_all("found => found.map((one) => one.dataset.bet)")
        new = {name.split()[0]: name for name in names if name.split()[0] not in known}
        known |= new.keys()
        page.evaluate(TAP, [f"#bet-{name.replace(' ', '-')}" for name in new.values()])
        expect(page.locator(".own.pending")).to_have_count(0)
        expect(page.locator(".own")).to_have_count(lie + len(new))
        assert rack(page) < before
        page.evaluate(TAP, ["#tool-undo"] * len(new))
        expect(page.locator(".own")).to_have_count(lie)
        expect(page.locator(".purse strong")).to_have_text(f"{before:,}")
    assert known >= {
        "pass", "dont", "come", "dontcome", "odds", "place", "buy", "lay", "field", "hard", "hop", "any7",
        "anycraps", "aces", "yo", "fire", "small", "tall", "all",
    }  # fmt: skip


def test_tools_press_take_down_and_explain(page: Page) -> None:
    sit(page)
    throw_until(page, point=True)
    eight, chip = box(page, "place 8"), box(page, "place 8").locator(".own")
    toast = page.locator("body > .toast")
    eight.click()  # a chip of 5 pays in sixes
    expect(toast).to_have_text("6 instead of 5, so that it pays in whole chips.")
    page.locator("#tool-press").click()
    eight.click()
    expect(chip).to_have_text("12")
    page.locator("#tool-undo").click()
    expect(chip).to_have_text("6")
    page.locator("#tool-down").click()
    eight.click()
    expect(chip).to_have_count(0)
    page.locator("#tool-undo").click()  # takes the taking down back
    expect(chip).to_have_text("6")
    expect(chip).to_have_class("own")
    page.locator("#tool-explain").click()
    eight.click()
    sheet = page.locator("#sheet")
    expect(sheet).to_contain_text("pays 7:6")
    expect(sheet).to_contain_text("House edge 1.52 % About 1 chip in 66 is lost")
    sheet.get_by_role("button", name="Take it back").click()
    expect(chip).to_have_count(0)

    expect(told(page, "dont")).to_have_text("Don’t pass opens again when this point is decided.")
    page.locator(".c500").click()
    box(page, "odds").click()  # behind a pass bet of 5 lie 15 to 25
    expect(toast).to_have_text(re.compile("instead of 500: more than (15|20|25) may not lie there"))
    expect(box(page, "odds").locator(".own")).to_have_class("own")
    expect(told(page, "odds")).to_have_text(
        re.compile("^More than (15|20|25) chips may not lie there")
    )
    page.locator("#tool-down").click()
    expect(told(page, "pass")).to_contain_text("it stays up until it is decided")
    page.locator(".trust").click()
    expect(sheet).to_contain_text(
        re.compile(r"\d+ on Odds, taken before throw \d+\.✓ Checked here")
    )


def test_a_hand_is_played_with_the_keyboard_alone(page: Page) -> None:
    keyboard = page.keyboard

    def press(target: Locator) -> None:
        """Tab to something, as far as it takes, and press Enter."""
        for _ in range(100):
            if target.evaluate("one => one === document.activeElement"):
                expect(target).to_be_enabled()
                return keyboard.press("Enter")
            keyboard.press("Tab")
        raise AssertionError("Tab does not lead there")

    if "Sit down" in page.locator("#gold").inner_text():
        press(page.locator("#gold"))
    throw_until(page, point=False, press=press)
    field = box(page, "field")
    press(box(page, "place 4"))
    keyboard.press("ArrowRight")
    expect(box(page, "place 5")).to_be_focused()
    for _ in range(2):
        keyboard.press("ArrowDown")
    expect(field).to_be_focused()
    keyboard.press("3")
    keyboard.press("Enter")
    expect(field.locator(".own")).to_have_text("25")
    keyboard.press("p")
    expect(field.locator(".own")).to_have_text("50")
    keyboard.press("u")
    expect(field.locator(".own")).to_have_text("25")
    keyboard.press("i")
    expect(page.locator("#sheet")).to_contain_text("House edge")
    keyboard.press("Escape")
    expect(field).to_be_focused()
    keyboard.press("Delete")
    expect(field.locator(".own")).to_have_count(0)
    throw_until(page, point=True, press=press)
    throw_until(page, point=False, press=press)
    # What a screen reader says of it is one sentence with the throw, and one with the chips.
    said = page.get_by_role("status").filter(has=page.locator("#say"))
    expect(said).to_contain_text(re.compile(r"\d+! You made the point\.|7\. The round is over\."))
    expect(said).to_contain_text(re.compile(r"You (won|lost) "))


def test_common_bets_are_in_sight_on_every_screen(page: Page) -> None:
    sit(page)
    for point in (False, True):
        throw_until(page, point=point)
        for size in (SMALL, PHONE, WIDE):
            page.set_viewport_size(size)
            page.evaluate(LONGEST_HINT)
            assert page.evaluate("document.documentElement.scrollWidth") == size["width"]
            rail = place_of(page, "#rail")["y"]
            for name in COMMON:
                found = place_of(page, f"#bet-{name}")
                assert found["x"] >= 0
                assert found["x"] + found["width"] <= size["width"]
                assert found["y"] + found["height"] <= rail, name
                assert min(found["width"], found["height"]) >= TARGET


def place_of(page: Page, selector: str) -> FloatRect:
    found = page.locator(selector).bounding_box()
    assert found is not None
    return found


def complaints(page: Page) -> str:
    """Return what a screen reader, weak eyes or a keyboard would stumble over, "" if nothing."""
    # On a gradient nobody can say what stands behind a text; without it the felt is darker by a trace.
    page.evaluate("document.body.style.backgroundImage = 'none'")
    found = Axe().run(page, options={"runOnly": RULES, "resultTypes": ["violations"]})
    return str(found.generate_report()) if found.violations_count else ""


def test_everybody_can_read_and_use_it(page: Page) -> None:
    sit(page)
    while page.locator("#past li").count() < 2:
        throw(page)
    problems: list[str] = []

    def look(what: str) -> None:
        if found := complaints(page):
            problems.append(f"{scheme}, {what}: {found}")

    schemes: tuple[Literal["dark", "light"], ...] = ("dark", "light")
    for scheme in schemes:
        page.emulate_media(color_scheme=scheme, reduced_motion="reduce")
        page.set_viewport_size(WIDE)
        look("wide")
        page.set_viewport_size(PHONE)
        look("phone")
        for opener in ("#more", ".trust", "#bar .table", "#past button"):
            page.locator(opener).click()
            look(opener)
            page.keyboard.press("Escape")
    assert problems == []


def test_any_past_throw_is_worked_out_again(page: Page) -> None:
    sit(page)
    while page.locator("#past li").count() < 2:
        throw(page)
    page.locator("#past button").click()
    sheet = page.locator("#sheet")
    title = sheet.locator("h2").inner_text()
    assert re.match(r"Throw \d+: [1-6] and [1-6] make \d+", title)
    page.get_by_role("button", name="Earlier").click()
    expect(sheet.locator("h2")).not_to_have_text(title)
    page.get_by_role("button", name="Check this throw").click()
    expect(sheet.locator(".verdict")).to_contain_text("The throw is right.")


def test_sic_bo_is_played_on_the_page_too(visit: Visit, tmp_path: Path) -> None:
    with table_of_anna(tmp_path / "anna", "--game", "sicbo") as (address, _):
        page = visit(address)
        sit(page)
        box(page, "small").click()
        box(page, "pair 1 2").click()
        throw(page)
        expect(page.locator("#dice .die")).to_have_count(3)
        expect(page.locator("#hint")).to_contain_text(re.compile("You (won|lost) "))
        page.locator("#past button").click()
        page.get_by_role("button", name="Check this throw").click()
        expect(page.locator(".verdict")).to_contain_text("The throw is right.")
        page.close()
