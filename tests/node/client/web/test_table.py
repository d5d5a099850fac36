"""The table in a browser, from the first tap to a payout and its proof."""

import re

from playwright.sync_api import Page, Route, expect

from node.game.craps.rules import load_rules
from node.game.operations import PlaceBet
from node.runtime.inspection import dice_of
from tests.node.client.web.conftest import throw

TAP = "(all) => all.forEach((one) => document.querySelector(one).click())"
"""Quicker than a finger."""


def sit(page: Page) -> None:
    gold = page.locator("#gold")
    if "Sit down" in gold.inner_text():
        gold.click()
        expect(gold).not_to_contain_text("Sit down")


def rack(page: Page) -> int:
    return int(page.locator(".purse strong").inner_text().replace(",", ""))


def test_a_hand_is_played_by_taps_and_its_throw_checked(page: Page) -> None:
    sit(page)
    gold, dice = page.locator("#gold"), page.locator("#past li")
    before, rolls = rack(page), dice.count()
    done: list[list[int]] = []
    page.on("request", lambda sent: done.extend(sent.post_data_json or []))
    expect(gold).to_be_enabled()
    # "Bet 5 on Pass"; then it would throw, but nobody can have meant that yet.
    page.evaluate(TAP, ["#gold", "#gold", "#bet-field"])
    for bet in ("pass", "field"):
        chip = page.locator(f"#bet-{bet} .own")
        expect(chip).to_have_text("5")
        expect(chip).not_to_have_class(re.compile("pending"))
    assert {kind for kind, *_ in done} == {PlaceBet.__struct_config__.tag}
    expect(page.locator(".purse strong")).to_have_text(f"{before - 10:,}")
    expect(gold).to_contain_text("Roll the dice")
    page.route("**/api/v1/rolls/*", Route.abort)  # what shows a new roll comes with it
    gold.click()
    expect(dice).to_have_count(rolls + 1)
    # Dice and pays were held against the votes, by the page itself.
    expect(dice.last).to_have_class(re.compile("signed"))

    page.locator(".trust").click()
    expect(page.locator("#sheet")).to_contain_text("Anna is the house here.")
    page.get_by_role("button", name="Check this throw").click()
    expect(page.locator(".verdict")).to_contain_text("The throw is right.")


def test_the_last_seconds_before_a_throw_are_counted_down(page: Page) -> None:
    sit(page)
    drawn = """async () => {
      const names = ["game", "draw", "node"];
      const [{ read }, { drawStage }, { left }] = await Promise.all(names.map((n) => import(`/${n}.js`)));
      const headers = { Authorization: `Bearer ${sessionStorage.getItem("secret")}` };
      const game = read(await (await fetch("/api/v1/table", { headers })).json());
      return [61_500, 7_500, -500].map((ms) => {
        drawStage({ ...game, dueMs: ms - left(0), lies: {}, checks: new Map() }, null);
        return document.querySelector("#soon").textContent;
      });
    }"""
    assert page.evaluate(drawn) == ["", "The dice are thrown in 8 s.", ""]


def test_a_page_of_an_earlier_start_says_where_the_next_one_is(page: Page) -> None:
    sit(page)
    expect(page.locator(".trust")).to_contain_text("Anna is the house here")
    page.clock.install()
    page.reload()
    page.locator("#gold").wait_for()
    page.context.set_offline(offline=True)
    page.clock.run_for(30_000)
    expect(page.locator("#say")).to_have_text("This page was for the last start.")
    expect(page.locator("#gold")).to_contain_text("Not connected")
    expect(page.locator(".trust")).to_have_count(0)


def test_one_changed_byte_of_a_proof_raises_the_alarm(page: Page) -> None:
    def change(route: Route) -> None:
        answer = route.fetch()
        shown = answer.json()
        last = int(shown["block"][-1], 16) ^ 1
        route.fulfill(response=answer, json={**shown, "block": f"{shown['block'][:-1]}{last:x}"})

    sit(page)
    expect(page.locator(".trust")).to_contain_text("Anna is the house here")
    page.route("**/api/v1/blocks/*", change)
    page.locator("#bet-field").click()
    expect(page.locator(".trust")).to_contain_text("This does not add up")
    page.locator(".trust").click()
    expect(page.locator("#sheet")).to_contain_text("Stop playing.")


def test_another_proof_of_the_same_dice_is_refused(page: Page, address: str) -> None:
    rules = load_rules(b"")
    assert not isinstance(rules, str)

    def change(route: Route) -> None:
        answer = route.fetch()
        shown = answer.json()
        dice, proof = tuple(shown["dice"]), bytes.fromhex(shown["proof"])
        last = len(proof) - 1
        others = (
            proof[:at] + bytes((proof[at] ^ bits,)) + proof[at + 1 :]
            for at in range(last, last - 32, -1)  # the last secret
            for bits in range(1, 256)
        )
        same = next(
            other
            for other in others
            if dice_of(rules, other, shown["session"], shown["number"]) == dice
        )
        route.fulfill(response=answer, json={**shown, "proof": same.hex()})

    sit(page)
    throw(address, page)
    throw(address, page)
    page.route("**/api/v1/rolls/*", change)
    page.reload()  # it asks for all rolls but the newest, which comes by itself
    expect(page.locator(".trust")).to_contain_text("This does not add up")
