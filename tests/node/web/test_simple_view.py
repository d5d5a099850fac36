"""Browser tests of the simple view, of the strip of totals, and of the full table in a match."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace
from playwright.sync_api import Page, expect

from node.game.craps.refusals import CrapsRefusal
from node.game.receipts import Receipt, ReceiptCode, describe
from node.game.registry import CRAPS, encode_choice
from node.views.table import MatchView
from node.web.state.app_state import AppState
from tests.node.web.accessibility import assert_accessible
from tests.node.web.conftest import (
    UNTIMED,
    Visit,
    play_one_roll,
    single_node_table,
    start_guest_server,
)
from tests.node.web.layout import CLIPPED_JS, PHONE, SIZES, SMALL, WIDE
from tests.node.web.phones import sit_down
from tests.node.web.staged_matches import (
    FINALE,
    LAST_HAND,
    OPENING,
    RULES,
    TARGET,
    match,
)
from tests.node.web.staged_tables import (
    FULL_TABLE,
    Open,
    send,
    show,
    show_table,
    table_of,
    wait_for_roll_checks,
)

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]

JARGON = re.compile(r"\b(point|pass (bet|line)|field|come-out|puck|voting player)", re.IGNORECASE)


def test_cards_name_the_shooter_once_that_is_certain(show: Open) -> None:
    page = show(OPENING, RULES)
    for name, view in (
        ("Ben", replace(OPENING, shooter=1)),
        ("yourself", replace(OPENING, shooter=0)),
        ("the shooter", replace(OPENING, shooter_tentative=True)),
    ):
        send(page, view, RULES)
        expect(page.locator(".what b")).to_have_text(
            [f"With {name}", f"Against {name}", "One roll"]
        )


def test_finale_shows_places_and_a_countdown_in_both_views(show: Open) -> None:
    page = show(FINALE, RULES)
    for switch in ("All bets", "Simple view"):
        page.get_by_role("button", name=switch).click()
        send(page, replace(FINALE, roll_allowed_ms=900_000), RULES)
        expect(page.locator("#primary .ring")).to_be_visible()
        expect(page.get_by_role("button", name="Done betting")).to_have_count(0)
        expect(page.get_by_role("img", name="you finish")).to_have_text(["61st", "72nd"])


@pytest.mark.parametrize(
    ("me", "is_over", "text"),
    [(150, False, "^151st of 193$"), (199, False, "^$"), (150, True, "^$")],
)
def test_rank_shows_from_a_decided_bet_until_the_last_roll(
    show: Open, me: int, text: str, *, is_over: bool
) -> None:
    hand = MatchView(hand=5, hands=5, stake=10, next_stake=0, is_over=is_over)
    view = table_of(200, me)
    players = tuple(replace(one, is_ranked=n < 193) for n, one in enumerate(view.players))
    page = show_table(show, replace(view, players=players, match=hand))
    expect(page.locator(".standing b")).to_have_text(re.compile(text))
    expect(page.locator("#seats")).to_be_visible(visible=not is_over)


def test_last_hand_is_named_and_only_its_results_remain_after_it(show: Open) -> None:
    page = show(FINALE, RULES)
    expect(page.locator(".standing span")).to_have_text("Last hand, stakes 100")
    send(page, replace(OPENING, match=replace(LAST_HAND, is_over=True, ending_totals=())), RULES)
    expect(page.locator(".outlook, .offer-card")).to_have_count(0)
    expect(page.locator(".reasons .net")).to_have_text(["−80", "−40"])


def test_take_back_offers_every_bet_that_the_rules_release(show: Open) -> None:
    page = show(match({"pass": 40, "dont": 40, "lay": 60, "place 4": 40}, 6, "24", {}), RULES)
    page.locator("#take-back").click()
    expect(page.locator("#sheet li:not(:has(button))")).to_have_text(
        re.compile("^With .* It stays")
    )
    assert_accessible(page)
    page.get_by_role("button", name="Take back: Every 4").click()
    page.locator("#take-back").click()
    page.get_by_role("button", name="Take back all 140 chips").click()
    page.wait_for_function("posted.length === 2")
    sent = [(each["op"], each["bet"]) for _, tap in page.evaluate("posted") for each in tap]
    assert sent == [("take_down", bet) for bet in ("place 4", "lay", "dont", "place 4")]


def test_no_status_refusal_or_receipt_uses_jargon(show: Open) -> None:
    page = show(OPENING, RULES)
    paused = replace(TARGET, paused=True, paused_by="Ben")
    for view in (OPENING, match({"pass": 40}, 6, "24", {}), paused, FINALE, TARGET):
        send(page, view, RULES)
        wait_for_roll_checks(page)
        assert not JARGON.search(page.locator("body").aria_snapshot())
    assert [code for code in ReceiptCode if JARGON.search(describe(Receipt(code, (2, 3))))] == []

    def answer_a_bet(code: int) -> None:
        page.evaluate("holdsReplies = true, posted.length = 0")
        page.locator("#bet-field").click()
        page.wait_for_function("posted.length")
        refused = describe(Receipt(code, (1, 0, 6)), RULES) if code else ""
        page.evaluate("(result) => reply(result)", {"height": 1, "refused": refused, "code": code})

    answer_a_bet(ReceiptCode.SHOOTER_NEEDS_BET.value)
    page.get_by_text("Bet with or against yourself first").wait_for()
    answer_a_bet(min(CrapsRefusal).value)
    page.get_by_text("The rules don’t allow that now").wait_for()
    answer_a_bet(0)
    page.locator("#trust").click()
    expect(page.locator("#sheet")).to_contain_text("40 on One roll")
    assert not JARGON.search(page.locator("#sheet").inner_text())


def test_each_result_has_a_meaning_in_place_of_the_call_and_a_reason(show: Open) -> None:
    page = show(TARGET, RULES)
    for view, status, reasons in (
        (TARGET, "8: the target is still 6", [
            "+49 Every 8: 8 came before a 7", "−40 One roll: it loses on 8",
            "With Maximilian Featherstone (40) wins on 6.",
        ]),
        (OPENING, "7 before the target: a miss", [
            "−80 With the shooter and More on the target: a 7 came first",
            "−40 One roll: it loses on 7",
        ]),
        (match({"place 8": 42}, 0, "12", {"dont": 40}), "3 at once: the shooter loses", [
            "+40 Against the shooter: 3 on the opening roll",
            "Still in play: Every 8 (42, paused until there is a target)",
        ]),
        (match({}, 0, "24 33", {"dont": -40}), "6 again: the shooter wins", [
            "−40 Against the shooter: 6 came before a 7",
        ]),
    ):  # fmt: skip
        send(page, view, RULES)
        expect(page.locator("#headline")).to_have_text(status)
        expect(page.locator(".reasons li")).to_have_text(reasons)


def test_card_bets_what_it_shows_also_at_the_limit(show: Open) -> None:
    page = show(TARGET, RULES)
    page.get_by_role("radio", name="120").check()
    prices = ["Bet 120 wins 144", "Add 78 wins 91", "Bet 120 wins 168", "Bet 120 wins 120+"]
    expect(page.locator(".price")).to_have_text(prices)
    page.get_by_role("button", name="Every 8").click()
    page.wait_for_function("posted.length")
    ((_, (bet,)),) = page.evaluate("posted")
    assert {"place 8", 78} <= set(bet.values())


def test_card_ignores_a_tap_just_after_the_stake_has_risen(show: Open) -> None:
    page = show(OPENING, RULES)
    expect(page.locator("#bet-field")).to_be_enabled()
    page.evaluate("() => { window.setTimeout = () => -1; }")
    send(page, replace(OPENING, match=MatchView(hand=4, hands=5, stake=60, next_stake=100)), RULES)
    page.locator("#bet-field", has_text="Bet 60").dispatch_event("click")
    assert page.evaluate("posted") == []


def test_no_button_picks_a_bet_and_the_view_is_remembered(show: Open) -> None:
    page = show(OPENING, RULES)
    for switch in ("All bets", "Simple view", "All bets"):
        page.get_by_role("button", name=switch).click()
        for view, label in (
            (OPENING, "Pick a bet"),
            (replace(OPENING, shooter=0), "Pick a bet to roll"),
            (replace(OPENING, shooter=0, roll_allowed_ms=1), "Pick a bet"),
            (TARGET, "Done betting"),
        ):
            send(page, view, RULES)
            expect(page.locator("#primary strong")).to_have_text(label)
            expect(page.locator(".standing span")).to_have_text("Hand 3 of 5, stakes 40")
            expect(page.get_by_role("button", name="Stay ready")).to_have_count(0)
    page = show(TARGET, RULES)
    expect(page.locator(".layout")).to_be_visible()
    expect(page.locator(".tray label")).to_have_text(["40", "80", "120"])
    expect(page.locator("#more, .lane")).to_have_count(0)
    page.get_by_role("button", name="Simple view").click()
    expect(show(FULL_TABLE).locator(".layout")).to_be_visible()  # Casino keeps its own default.


def test_phone_has_at_most_16_controls_and_shows_them_all(show: Open) -> None:
    page = show(TARGET, RULES)
    for size in (WIDE, *SIZES.values(), PHONE, SMALL):
        page.set_viewport_size(size)
        for view in (replace(OPENING, shooter=0), OPENING, FINALE, TARGET):
            send(page, view, RULES)
            assert page.evaluate(CLIPPED_JS) == [], size
            assert size == WIDE or page.locator(":is(button, input, a):visible").count() <= 16
    expect(page.locator("[aria-disabled]")).to_have_count(0)
    assert_accessible(page)
    page.get_by_role("button", name="How to play").click()
    expect(page.get_by_role("dialog").get_by_role("listitem")).to_have_count(4)
    expect(page.get_by_role("dialog")).to_contain_text("most chips by the end of hand 5")
    assert_accessible(page)


def test_strip_promises_only_the_worst_result_of_a_total(show: Open) -> None:
    page = show(FULL_TABLE)
    expect(page.get_by_role("img", name="8: from +9 to +59")).to_have_text("8≥+9")
    expect(page.get_by_role("img", name="7: −87")).to_have_text("7−87")


def test_practice_starts_simple_without_the_lock_or_the_computers(show: Open) -> None:
    page = show(AppState(has_home=True, practice=True))
    send(page, FULL_TABLE)
    expect(page.locator(".offer-card")).to_have_count(4)
    expect(page.locator("#trust")).to_have_count(0)
    page.locator("#open-players").click()
    expect(page.get_by_role("button", name=re.compile("Lock|Pause"))).to_have_text(["Pause"])


def test_rebuy_forgets_the_lost_bets_and_their_chip(show: Open) -> None:
    lost = replace(OPENING, match=None)
    page = show(lost)
    page.get_by_role("radio", name="500").check()
    expect(page.locator("#primary strong")).to_have_text("Same bets")
    anna, *others = lost.players
    send(page, replace(lost, players=(replace(anna, bought_in=11_000), *others)))
    expect(page.locator("#primary strong")).to_have_text("Bet 5 on Pass")


def strip_of(page: Page) -> dict[int, int]:
    titles = page.locator(".outlook > *").evaluate_all("(all) => all.map((cell) => cell.title)")
    cells = (title.replace("−", "-").split(": ") for title in titles)
    return {int(total): int(net) for total, net in cells}


def test_guest_in_a_real_match_is_paid_what_the_strip_shows(visit: Visit, tmp_path: Path) -> None:
    params = replace(UNTIMED, hands=5, rules=encode_choice(CRAPS, RULES.params))
    with single_node_table(tmp_path / "anna", params, "join", "--admit-all") as (address, _):
        phone = sit_down(visit, start_guest_server(address), "Bob")
        phone.get_by_role("button", name=re.compile("^With ")).click()
        phone.get_by_role("radio", name="30").check()
        phone.get_by_role("button", name="One roll").click()
        phone.get_by_role("img", name="11: +40").wait_for()
        strip = strip_of(phone)
        play_one_roll(address, phone)
        phone.locator(".reasons .net").first.wait_for()
        dice = str(phone.locator("#dice").get_attribute("aria-label")).split(" and ")
        net = strip[sum(map(int, dice))]
        expect(phone.locator("#hint b")).to_have_text(
            f"You {'won' if net > 0 else 'lost'} {abs(net)}."
        )
        expect(phone.locator(".standing b")).to_be_empty()  # Only Bob has a rank.
