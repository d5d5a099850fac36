"""Browser tests of the betting layout: bets, tools, keyboard, screen sizes, accessibility."""

import re
from pathlib import Path

import msgspec
import pytest
from playwright.sync_api import FloatRect, Locator, Page, expect

from node.game.registry import SICBO, encode_choice
from tests.node.web.accessibility import accessibility_problems
from tests.node.web.conftest import PHONE, UNTIMED, Visit, single_node_table
from tests.node.web.layout import SMALL, WIDE
from tests.node.web.playing import TAP_ALL_JS, roll_once, sit, stack
from tests.node.web.staged_games import show_game
from tests.node.web.staged_tables import FULL_TABLE, Open, show

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]

COMMON_BETS = (
    *(f"place-{number}" for number in (4, 5, 6, 8, 9, 10)),
    "pass", "dont", "come", "dontcome", "field", "odds"
)  # fmt: skip
TOUCH_TARGET_PX = 44
"""Minimum size of a touch target, in pixels."""


def bet_button(page: Page, name: str) -> Locator:
    return page.locator(f"#bet-{name.replace(' ', '-')}:visible")


def toast_after_tap(page: Page, name: str) -> Locator:
    """Tap a betting area even if it is closed, and return the toast."""
    bet_button(page, name).click(force=True)
    return page.locator("body > .toast")


def test_every_kind_of_bet_can_be_placed_and_undone(show: Open) -> None:
    page = show_game(show, (2, 4))
    expect(toast_after_tap(page, "come")).to_have_text("Come opens once the point is set.")
    chips = "#felt [data-bet] .my-chip, #sheet .my-chip"
    tested = {"put", "odds"}  # A put bet cannot be taken down, and odds open a sheet.
    for point in (False, True):
        if point:
            roll_once(page)
        page.locator("#more").click()
        before, chip_count = stack(page), page.locator(chips).count()
        areas = page.locator("[data-bet]:not([aria-disabled])")
        names = areas.evaluate_all("buttons => buttons.map((button) => button.dataset.bet)")
        new = {name.split()[0]: name for name in names if name.split()[0] not in tested}
        tested |= new.keys()
        page.evaluate(TAP_ALL_JS, [f"#bet-{name.replace(' ', '-')}" for name in new.values()])
        expect(page.locator(".my-chip.pending")).to_have_count(0)
        expect(page.locator(chips)).to_have_count(chip_count + len(new))
        assert stack(page) < before
        page.evaluate(TAP_ALL_JS, ["#tool-undo"] * len(new))
        expect(page.locator(chips)).to_have_count(chip_count)
        expect(page.locator(".stack strong")).to_have_text(f"{before:,}")
        page.keyboard.press("Escape")
    assert tested >= {
        "pass", "dont", "come", "dontcome", "odds", "place", "buy", "lay", "field", "hard",
        "hop", "any7", "anycraps", "aces", "yo", "fire", "small", "tall", "all",
    }  # fmt: skip


def test_one_undo_takes_back_all_that_repeat_has_placed(show: Open) -> None:
    page = show_game(show, (2, 4))
    for name in ("field", "any7"):
        bet_button(page, name).click()
    roll_once(page)
    chips = page.locator("#bet-field .my-chip, #bet-any7 .my-chip")
    expect(chips).to_have_count(0)
    page.locator("#tool-repeat").click()
    expect(chips).to_have_count(2)
    page.locator("#tool-undo").click()
    expect(chips).to_have_count(0)


def test_press_undo_take_down_and_explain_tools_work_on_bets(page: Page) -> None:
    sit(page)
    eight, chip = bet_button(page, "place 8"), bet_button(page, "place 8").locator(".my-chip")
    toast = page.locator("body > .toast")
    eight.click()  # Place 8 needs a multiple of 6, so the chip of 5 is rounded.
    expect(toast).to_have_text("Rounded to 6 for a full payout.")
    page.locator("#tool-press").click()
    eight.click()
    expect(chip).to_have_text("OFF12")
    page.locator("#tool-undo").click()
    expect(chip).to_have_text("OFF6")
    page.locator("#tool-down").click()
    eight.click()
    expect(chip).to_have_count(0)
    page.locator("#tool-undo").click()  # Restores the bet that was taken down.
    expect(chip).to_have_text("OFF6")
    expect(chip).to_have_class("my-chip p0")
    page.locator("#tool-explain").click()
    page.route("**/odds?*", lambda route: route.abort(), times=1)  # The sheet asks again.
    eight.click()
    sheet = page.locator("#sheet")
    expect(sheet).to_contain_text("pays 7:6")
    expect(sheet).to_contain_text("House edge 1.52% On average you lose about 1 chip for every 66")
    sheet.get_by_role("button", name="Take it down").click()
    expect(chip).to_have_count(0)
    page.locator(".trust").click()
    # The owner's node signs, so this page has no action of its own to verify.
    expect(sheet).to_contain_text(re.compile(r"6 on Place 8, placed before roll 1\.$"))


def test_page_says_why_a_bet_cannot_change_once_the_point_is_set(show: Open) -> None:
    page = show_game(show, (2, 4))
    roll_once(page)
    expect(toast_after_tap(page, "dont")).to_have_text(
        "Don’t Pass opens again on the next come-out roll."
    )
    bet_button(page, "odds").click()
    page.get_by_role("button", name="Max 25 wins 30").click()
    expect(bet_button(page, "odds").locator(".my-chip")).to_have_class("my-chip p0")
    expect(toast_after_tap(page, "odds")).to_contain_text("Max bet here is 25.")
    page.locator("#tool-down").click()
    expect(toast_after_tap(page, "pass")).to_contain_text("it stays up until it is decided")


def test_hand_can_be_played_with_keyboard_only(show: Open) -> None:
    page = show_game(show, (2, 4), (3, 4))
    page.set_viewport_size(PHONE)
    keyboard = page.keyboard

    def press(target: Locator) -> None:
        """Press Tab until `target` has the focus, then press Enter."""
        for _ in range(100):
            if target.evaluate("element => element === document.activeElement"):
                expect(target).to_be_enabled()
                return keyboard.press("Enter")
            keyboard.press("Tab")
        raise AssertionError("the element is not reachable with Tab")

    field = bet_button(page, "field")
    press(bet_button(page, "place 4"))
    keyboard.press("ArrowRight")
    expect(bet_button(page, "place 5")).to_be_focused()
    for _ in range(2):
        keyboard.press("ArrowDown")
    expect(field).to_be_focused()
    keyboard.press("3")
    keyboard.press("Enter")
    expect(field.locator(".my-chip")).to_have_text("25")
    keyboard.press("p")
    expect(field.locator(".my-chip")).to_have_text("50")
    keyboard.press("u")
    expect(field.locator(".my-chip")).to_have_text("25")
    keyboard.press("i")
    expect(page.locator("#sheet")).to_contain_text("Your bet: 25")
    keyboard.press("Escape")
    expect(field).to_be_focused()
    keyboard.press("Delete")
    expect(field.locator(".my-chip")).to_have_count(0)
    for _ in range(2):
        roll_once(page, press)
    # The live region announces both the roll and the player's result.
    live_region = page.locator("body > [aria-live]")
    expect(live_region).to_contain_text("Seven out!")
    expect(live_region).to_contain_text("You lost")


def test_common_bets_are_visible_and_tappable_at_all_screen_sizes(show: Open) -> None:
    page = show_game(show, (2, 4))
    for point in (False, True):
        if point:
            roll_once(page)
        for size in (SMALL, PHONE, WIDE):
            page.set_viewport_size(size)
            assert page.evaluate("document.documentElement.scrollWidth") == size["width"]
            rail = bounding_box(page, "#rail")["y"]
            for name in COMMON_BETS:
                bounds = bounding_box(page, f"#bet-{name}")
                assert bounds["x"] >= 0
                assert bounds["x"] + bounds["width"] <= size["width"]
                assert bounds["y"] + bounds["height"] <= rail, name
                assert min(bounds["width"], bounds["height"]) >= TOUCH_TARGET_PX


def bounding_box(page: Page, selector: str) -> FloatRect:
    bounds = page.locator(selector).bounding_box()
    assert bounds is not None
    return bounds


def test_table_and_its_sheets_are_accessible_in_the_dark_scheme(show: Open) -> None:
    """All other tests use the light scheme."""
    page = show(FULL_TABLE)
    page.emulate_media(color_scheme="dark")
    page.set_viewport_size(PHONE)
    problems = {"table": accessibility_problems(page)}
    for opener in ("#more", "#my-bets", ".trust"):
        page.locator(opener).click()
        problems[opener] = accessibility_problems(page)
        page.keyboard.press("Escape")
    assert not any(problems.values()), str(problems)


def test_sic_bo_can_be_played_and_verified_in_the_browser(visit: Visit, tmp_path: Path) -> None:
    params = msgspec.structs.replace(UNTIMED, rules=encode_choice(SICBO))
    with single_node_table(tmp_path / "anna", params) as (address, _):
        page = visit(address)
        sit(page)
        bet_button(page, "small").click()
        bet_button(page, "pair 1 2").click()
        expect(page.locator("body > .toast")).to_contain_text("on Pair of 1 and 2")
        roll_once(page)
        expect(page.locator("#dice .die")).to_have_count(3)
        expect(page.locator("#hint")).to_contain_text(re.compile("You (won|lost|broke even)"))
        page.locator("#history button").click()
        page.get_by_role("button", name="Verify this roll").click()
        expect(page.locator(".verify-result")).to_contain_text("the house made it")
        page.close()
