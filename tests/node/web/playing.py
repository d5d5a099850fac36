"""Sit down, bet and roll on the table screen."""

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

from playwright.sync_api import Locator, Page, expect

from tests.node.processes import run_checked
from tests.node.web.interception import Interceptor

Press = Callable[[Locator], None]
TAP_ALL_JS = "(selectors) => selectors.forEach((css) => document.querySelector(css).click())"
"""Clicks several elements in one JavaScript task, faster than a person could."""
TAP_JS = """async (chips) => {
  const { op, submit } = await import("/game/operations.js");
  window.accepted ??= [];
  const index = accepted.push(null) - 1;
  const operation = chips > 0 ? op.bet("field", chips) : op.reduce("field", -chips);
  submit([operation]).then((height) => (accepted[index] = height > 0));
}"""
ROUND_TRIP_JS = "import('/net/requests.js').then((m) => m.askOnce('seat_proof', { chain: '' }))"
TOO_MUCH = 1_000_000


def roll_once(page: Page, press: Press = lambda button: button.click()) -> None:
    """Press the primary button until one roll has happened."""
    primary, die = page.locator("#primary"), page.locator("#dice .die").first
    # This label is temporary and offers no action yet.
    expect(primary).not_to_contain_text("roll next")
    if "Roll" not in primary.inner_text():
        press(primary)
        expect(primary).to_contain_text("Roll the dice")
    last = die.get_attribute("id")
    assert last is not None
    press(primary)
    expect(die).not_to_have_id(last)
    expect(primary).not_to_contain_text("Rolling")  # The payouts follow the dice.


def throw_first_dice(page: Page, press_roll: Callable[[], None]) -> None:
    """Call `press_roll` for the table's first roll, and again if the page asks for another tap.

    The page does not show whether the dice are ready, and it asks only if they were not.
    """
    outcome = page.locator("#history button, .toast.show:has-text('roll again')")
    while not page.locator("#history button").count():
        press_roll()
        outcome.first.wait_for(state="attached")  # A match on a phone hides the history.
        expect(page.locator(".toast.show", has_text="roll again")).to_have_count(0)


def sit(page: Page) -> None:
    primary = page.locator("#primary")
    if "Sit down" in primary.inner_text():
        primary.click()
        expect(primary).not_to_contain_text("Sit down")


def stack(page: Page) -> int:
    return int(page.locator(".stack strong").inner_text().replace(",", ""))


def bet_on_field(phone: Page, chips: int) -> None:
    """Add 5 chips to the field bet, and wait until a stake of `chips` is final."""
    phone.locator("#bet-field").click()
    chip = phone.locator("#bet-field .my-chip")
    expect(chip).to_have_text(str(chips))
    expect(chip).to_have_class(re.compile(r"^my-chip p[0-7]( striped)?$"))


def tap(wire: Interceptor, chips: int, kind: str = "action") -> None:
    """Change the field bet, and wait until the node has answered a request that was sent later."""
    with wire.expect(kind):
        wire.page.evaluate(TAP_JS, chips)
    assert "error" not in wire.page.evaluate(ROUND_TRIP_JS)


def assert_results(page: Page, accepted: list[bool], stake: int) -> None:
    """Wait for the result of each `tap`, and for this stake on the field."""
    page.wait_for_function("() => !accepted.includes(null)")
    assert page.evaluate("accepted") == accepted
    expect(page.locator("#bet-field .my-chip")).to_have_text(str(stake))


def place_first_bet(page: Page) -> None:
    expect(page.locator("#players .me:not(.watching)")).to_be_visible()
    bet_on_field(page, 5)


def save_proof(page: Page, directory: Path) -> Any:
    """Save the proof of the roll in the open sheet, and return what `bitcraps verify` says."""
    with page.expect_download() as started:
        page.get_by_role("button", name="Save proof").click()
    file = directory / started.value.suggested_filename
    started.value.save_as(file)
    expect(page.locator(".save-result")).to_contain_text(file.name)
    return json.loads(run_checked("verify", "--json", "--data", directory / "nobody", file)[0])
