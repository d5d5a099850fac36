"""Browser tests of a match on a player's screen, and of the strip of totals of the full table."""

import re
from itertools import product
from pathlib import Path

import pytest
from msgspec.structs import replace
from playwright.sync_api import BrowserContext, expect

from node.game.craps.match import rules_in_hand
from node.game.craps.outlook import outlook
from node.game.craps.refusals import CrapsRefusal
from node.game.receipts import Receipt, ReceiptCode, describe
from node.game.registry import CRAPS, encode_choice
from node.game.rules import Bet, BetKey
from node.views.table import MatchView
from node.web.state.app_state import AppState
from tests.node.web.accessibility import assert_accessible
from tests.node.web.catalogs import TRANSLATIONS
from tests.node.web.conftest import (
    UNTIMED,
    Visit,
    play_one_roll,
    single_node_table,
    start_guest_server,
)
from tests.node.web.languages import prefer
from tests.node.web.layout import CLIPPED_JS, HIDDEN_JS, PHONE, SIZES, SMALL, WIDE
from tests.node.web.phones import sit_down
from tests.node.web.staged_matches import (
    BEHIND,
    FINALE,
    LAST_HAND,
    OPENING,
    RIVALS,
    RULES,
    SHORTEST,
    TARGET,
    match,
)
from tests.node.web.staged_tables import (
    BET_KEYS,
    FULL_TABLE,
    Open,
    send,
    show,
    show_table,
    table_of,
    take_posted,
    wait_for_roll_checks,
)

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]

JARGON = re.compile(r"\b(point|pass (bet|line)|field|come-out|puck|voting player)", re.IGNORECASE)
MONEY = re.compile(r"\b(chip|stack|rebuy|buy-in|bank)", re.IGNORECASE)


def test_cards_name_the_shooter_and_then_the_two_totals(show: Open) -> None:
    page = show(OPENING, RULES)
    page.set_viewport_size(PHONE)
    expect(page.locator(".advice")).to_have_text("Hand 3 of 5 · The stakes are now 40.")
    for view, titles in (
        (replace(OPENING, shooter=1), ["With Ben", "Against Ben"]),
        (replace(OPENING, shooter=0), ["With the shooter", "Against the shooter"]),
        (OPENING, ["With Maximilian…", "Against Maximilian…"]),
        (TARGET, ["6 first", "7 first"]),
        (match({}, 6, "24", {}), ["6 first", "7 first"]),
    ):
        send(page, view, RULES)
        expect(page.locator(".what b")).to_have_text([*titles, "One roll"])


def test_phone_shows_one_score_the_leader_and_what_the_two_totals_do(show: Open) -> None:
    page = show_table(show, replace(TARGET, member_keys=("",) * 8, connections=("",) * 8))
    page.set_viewport_size(PHONE)
    expect(page.locator(".score b")).to_have_text("−250")
    expect(page.locator(".standing .vbox > *")).to_have_text(["7th of 8", "Ben leads"])
    expect(page.locator("#hint b")).to_have_text("You lost 40.")
    expect(page.locator(".forecast li")).to_have_text(["On 6: +136", "On 7: −120"])
    expect(page.locator("#bet-buy-6 .my-chip")).to_have_text("120")
    expect(page.locator(".outlook, .stack, #race")).to_have_count(0)


def test_finale_shows_places_and_asks_done_betting_unless_it_is_quick(show: Open) -> None:
    page = show(replace(FINALE, roll_allowed_ms=900_000), RULES)
    expect(page.locator("#bar .table")).to_have_text("Last hand")
    expect(page.locator(".forecast b")).to_have_text(["you’re 1st", "you’re 2nd"])
    expect(page.locator("#primary .ring")).to_be_visible()
    expect(page.locator("#rail button")).to_have_count(0)
    send(page, replace(FINALE, match=replace(LAST_HAND, is_quick=False)), RULES)
    expect(page.locator("#rail button")).to_have_text(["Done betting"])
    send(page, replace(FINALE, players=(RIVALS[0], replace(RIVALS[0], name="Ben"))), RULES)
    expect(page.locator(".forecast b")).to_have_text(["tied for 1st"])
    expect(page.locator("#bet-to-win")).to_contain_text("to win on")
    send(page, replace(OPENING, match=replace(LAST_HAND, is_over=True, ending_totals=())), RULES)
    expect(page.locator("#headline")).to_have_text("7 came first")
    expect(page.locator("#felt")).to_have_text("And the winner is…")
    expect(page.locator("#race")).to_have_count(0)


def test_bet_to_win_makes_the_bet_that_it_has_shown_once(show: Open) -> None:
    page, (anna, ben) = show(BEHIND, RULES), BEHIND.players
    button = page.get_by_role("button", name="to win on")
    expect(button).to_have_text("Bet 200 to win on 6 6 first")
    expect(button).to_be_enabled()
    assert_accessible(page)
    page.evaluate("() => { window.timer = setTimeout; window.setTimeout = () => -1; }")
    send(page, replace(BEHIND, players=(anna, replace(ben, net=200))), RULES)
    button.filter(has_text="Bet 170").dispatch_event("click")
    assert page.evaluate("posted") == []
    page.evaluate("() => { window.setTimeout = timer; holdsReplies = true; }")
    send(page, replace(BEHIND, players=(anna, replace(ben, net=300))), RULES)
    button.filter(has_text="Bet 255").dblclick()
    ((_, (sent,)),) = page.wait_for_function("posted.length && posted").json_value()
    assert (sent["bet"], sent["amount"]) == ("buy 6", 255)
    expect(button).to_have_count(0)


@pytest.mark.parametrize(("me", "text"), [(150, ["151st of 193"]), (199, [])])
def test_place_in_a_crowd_shows_from_a_decided_bet_on(show: Open, me: int, text: list[str]) -> None:
    view = table_of(200, me)
    players = tuple(replace(one, is_ranked=n < 193, bets=()) for n, one in enumerate(view.players))
    page = show_table(show, replace(view, players=players, match=TARGET.match))
    expect(page.locator(".standing .vbox span")).to_have_text("Anna 0 leads")
    expect(page.locator(".standing .vbox b")).to_have_text(text)


def test_take_back_offers_every_bet_that_the_rules_release(show: Open) -> None:
    page = show(match({"pass": 40, "dont": 40, "buy 6": 40, "lay 6": 60}, 6, "24", {}), RULES)
    page.locator("#take-back").click()
    expect(page.locator("#sheet li:not(:has(button))")).to_have_text(
        re.compile("^With .* It stays")
    )
    assert_accessible(page)
    page.get_by_role("button", name="Take back: 6 first").click()
    page.locator("#take-back").click()
    page.get_by_role("button", name="Take back all 140").click()
    page.wait_for_function("posted.length === 2")
    sent = [(each["op"], each["bet"]) for _, tap in page.evaluate("posted") for each in tap]
    assert sent == [("take_down", bet) for bet in ("buy 6", "dont", "buy 6", "lay 6")]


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

    answer_a_bet(min(CrapsRefusal).value)
    page.get_by_text("The rules don’t allow that now").wait_for()
    for code, words in (
        (ReceiptCode.NOT_ENOUGH_CHIPS, "bet that much"),
        (ReceiptCode.NO_REBUYS_LEFT, "top up now"),
        (ReceiptCode.EXCEEDS_BANK_SHARE, "bet that much"),
    ):
        answer_a_bet(code.value)
        page.get_by_text(words).wait_for()
    answer_a_bet(0)
    page.locator("#open-players").click()
    page.locator("#table-trust").click()
    expect(page.locator("#sheet")).to_contain_text("40 on One roll")
    assert not JARGON.search(page.locator("#sheet").inner_text())


def test_each_result_has_a_meaning_in_place_of_the_casinos_call(show: Open) -> None:
    page = show(TARGET, RULES)
    for view, headline, result in (
        (TARGET, "8: the target is still 6", "You lost 40. Ben slips just past the 7!"),
        (OPENING, "7 came first", "You lost 120."),
        (match({}, 0, "12", {"dont": 40}), "3 at once: Ben’s roll loses", "You won 40."),
        (
            match({}, 0, "24 33", {"dont": -40}),
            "6 came first",
            "You lost 40. Ben rolls a double 3!",
        ),
        (
            match({}, 0, "66", {"dont": 0}),
            "12 at once: Ben’s roll loses",
            "Bet returned. A bet against ties on 12.",
        ),
    ):
        send(page, view, RULES)
        expect(page.locator("#headline")).to_have_text(headline)
        expect(page.locator("#hint")).to_have_text(result)


def test_card_offers_only_what_the_rules_accept_and_says_what_it_wins(show: Open) -> None:
    page, rules = show(OPENING, RULES), rules_in_hand(RULES, 3)
    for kind, point in product(("buy", "lay"), (4, 5, 6, 8, 9, 10)):
        name = f"{kind} {point}"
        key, stake, amounts = BetKey(*BET_KEYS[name]), 0, []
        card = page.locator(f"#bet-{name.replace(' ', '-')} .price")
        while stake < 116:  # No unit is larger than 6, and the limit is 120.
            view = match({name: stake} if stake else {}, point, "24", {})
            send(page, replace(view, rolls=10 + stake), RULES)
            amount, win = map(int, re.findall(r"\d+", card.inner_text()))
            assert rules.check_bet(view.board, view.own_bets, key, amount) is None
            nets = outlook(rules, view.board, {key: Bet(amount, 0)}).values()
            assert (min(nets).worst, max(nets).best) == (-amount, win)
            stake += amount
            amounts.append(amount)
        assert len(amounts) == 3
        send(page, match({name: stake}, point, "24", {}), RULES)
        expect(card).to_have_text("At the limit")


def test_card_that_cannot_be_afforded_says_what_to_do(show: Open) -> None:
    page = show(TARGET, RULES)
    for stakes, stack, rebuy, label in (
        ({"pass": 40}, 0, 0, "Wait for the roll"),
        ({"field": 40}, 2, 0, "Take a bet back"),
        ({"field": 40}, 0, 1, "Wait for the roll"),
        ({}, 40, 0, "Pick another card"),  # The least that pays in full on 7 first is 42.
        ({}, 0, 1_000, "Top up first"),
    ):
        view = match(stakes, 6, "24", {})
        anna, *others = view.players
        send(page, replace(view, players=(replace(anna, stack=stack, rebuy=rebuy), *others)), RULES)
        expect(page.locator("#bet-lay-6 .price")).to_have_text(label)
        assert not MONEY.search(page.locator("body").aria_snapshot())
    page.locator("#bet-lay-6").click()
    assert not MONEY.search(page.get_by_role("alertdialog").inner_text())
    page.get_by_role("alertdialog").get_by_role("button", name="Top up").click()
    assert take_posted(page) == [["operations", [{"op": "rebuy"}]]]


def test_lone_player_has_a_score_and_no_race_until_another_sits_down(show: Open) -> None:
    anna, ben = RIVALS
    watcher = replace(ben, seated=False, is_ranked=False, bets=())
    alone = replace(FINALE, shooter=0, players=(anna, watcher))
    page = show(alone, RULES)
    expect(page.locator(".forecast b")).to_have_text(["+40", "−40"])
    expect(page.locator(".board h2")).to_have_text("You’re playing alone")
    expect(page.locator(".finale, #race .first")).to_have_count(0)
    send(page, replace(alone, players=(anna, replace(ben, is_ranked=False))), RULES)
    expect(page.locator(".forecast b")).to_have_text(["you’re 1st", "you’re 2nd"])
    send(page, replace(alone, match=replace(LAST_HAND, is_over=True, ending_totals=())), RULES)
    expect(page.locator("#felt")).to_have_text("The match is over.")


def test_card_ignores_a_tap_just_after_the_stake_has_risen(show: Open) -> None:
    page = show(OPENING, RULES)
    expect(page.locator("#bet-field")).to_be_enabled()
    page.evaluate("() => { window.setTimeout = () => -1; }")
    send(page, replace(OPENING, match=MatchView(hand=4, hands=5, stake=60, next_stake=100)), RULES)
    page.locator("#bet-field", has_text="Bet 60").dispatch_event("click")
    assert page.evaluate("posted") == []


def test_rail_has_a_button_only_for_what_a_tap_does(show: Open) -> None:
    page = show(OPENING, RULES)
    ready = replace(TARGET.players[0], ready=True), *TARGET.players[1:]
    for view, label, buttons in (
        (OPENING, "Tap a card", ["No bet"]),
        (replace(OPENING, shooter=0), "Tap a card", []),
        (TARGET, "Done betting", ["Take back", "Done betting"]),
        (
            replace(TARGET, players=ready, shooter=1, roll_allowed_ms=1),
            "Ben rolls next",
            ["Take back"],
        ),
    ):
        send(page, view, RULES)
        expect(page.locator("#primary strong")).to_have_text(label)
        expect(page.locator("#rail button")).to_have_text(buttons)


def test_invite_and_the_house_notice_move_into_players_with_the_first_bet(show: Open) -> None:
    anna, *others = OPENING.players
    alone = replace(OPENING, validator_slots=(0,))
    page = show(replace(alone, players=(replace(anna, is_ranked=False), *others)), RULES)
    expect(page.locator("#bar")).to_contain_text(re.compile("Invite.*You’re the house"))
    send(page, replace(TARGET, validator_slots=(0,)), RULES)
    expect(page.locator("#bar")).to_have_text("Hand 3 of 5")
    page.locator("#open-players").click()
    expect(page.locator("#sheet")).to_contain_text(re.compile("You’re the house.*Invite"))


def test_player_who_paused_resumes_without_a_notice_over_the_headline(show: Open) -> None:
    anna, *others = TARGET.players
    players = replace(anna, votes=True), *others
    page = show(replace(TARGET, players=players, paused=True, paused_by="Anna"), RULES)
    expect(page.locator("#headline")).to_have_text("You paused the game.")
    expect(page.locator("#overlay")).to_be_empty()
    page.get_by_role("button", name="Resume").click()
    ((_, (operation,)),) = page.wait_for_function("posted.length && posted").json_value()
    assert operation["op"] == "resume"


@pytest.mark.parametrize("tag", ["en", *TRANSLATIONS])
def test_every_stage_fits_the_smallest_phone(show: Open, context: BrowserContext, tag: str) -> None:
    prefer(context, tag)
    page = show(TARGET, RULES)
    page.set_viewport_size(SHORTEST)
    anna, *others = OPENING.players
    craps = match({"field": 40}, 0, "12", {"dont": 120})
    for view in (
        replace(OPENING, players=(replace(anna, is_ranked=False), *others), validator_slots=(0,)),
        replace(craps, recent_rolls=(replace(craps.recent_rolls[0], shooter=6),)),
        replace(OPENING, shooter=0, roll_allowed_ms=1, match=replace(LAST_HAND, ending_totals=())),
        match({}, 0, "66", {"dont": 0}),
        replace(OPENING, players=(replace(anna, stack=0, rebuy=1_000), *others)),
        replace(TARGET, paused=True, paused_by="Maximilian Featherstone"),
        replace(TARGET, roll_allowed_ms=900_000),
        replace(TARGET, players=(replace(TARGET.players[0], stack=0), *others)),
        FINALE,
        BEHIND,
    ):
        send(page, view, RULES)
        assert page.evaluate(CLIPPED_JS) + page.evaluate(HIDDEN_JS) == []


def test_larger_windows_fit_and_show_the_race_instead_of_the_stacks(show: Open) -> None:
    page = show(TARGET, RULES)
    for size in (*SIZES.values(), PHONE, SMALL, WIDE):
        page.set_viewport_size(size)
        for view in (OPENING, FINALE, TARGET):
            send(page, view, RULES)
            assert page.evaluate(CLIPPED_JS) == [], size
        is_roomy = size["width"] >= 700 and size["height"] >= 550
        expect(page.locator("#race li")).to_have_count(8 * is_roomy)
        expect(page.locator("#seats")).to_be_hidden()
    expect(page.locator("#race li").last).to_be_in_viewport(ratio=0.99)
    expect(page.locator("[aria-disabled]")).to_have_count(0)
    assert_accessible(page)
    page.get_by_role("button", name="How to play").click()
    expect(page.get_by_role("dialog").get_by_role("listitem")).to_have_count(4)
    expect(page.get_by_role("dialog")).to_contain_text("highest score at the end of hand 5")
    assert_accessible(page)


def test_strip_promises_only_the_worst_result_of_a_total(show: Open) -> None:
    page = show(FULL_TABLE)
    expect(page.get_by_role("img", name="8: from +9 to +59")).to_have_text("8≥+9")
    expect(page.get_by_role("img", name="7: −87")).to_have_text("7−87")


def test_practice_shows_the_race_without_the_lock_or_the_computers(show: Open) -> None:
    page = show(AppState(has_home=True, practice=True))
    send(page, TARGET, RULES)
    expect(page.locator("#race li")).to_have_count(8)
    expect(page.locator("#trust")).to_have_count(0)
    page.locator("#open-players").click()
    expect(page.get_by_role("button", name=re.compile("Lock|Pause|Invite"))).to_have_text(["Pause"])


def test_rebuy_forgets_the_lost_bets_and_their_chip(show: Open) -> None:
    lost = replace(match({}, 0, "24 61", {"pass": -40}), match=None)
    page = show(lost)
    page.get_by_role("radio", name="500").check()
    expect(page.locator("#primary strong")).to_have_text("Same bets")
    anna, *others = lost.players
    send(page, replace(lost, players=(replace(anna, bought_in=11_000), *others)))
    expect(page.locator("#primary strong")).to_have_text("Bet 5 on Pass")


def test_guest_in_a_real_match_is_paid_what_the_card_says(visit: Visit, tmp_path: Path) -> None:
    params = replace(UNTIMED, hands=5, rules=encode_choice(CRAPS, RULES.options))
    with single_node_table(tmp_path / "anna", params, "join", "--admit-all") as (address, _):
        phone = sit_down(visit, start_guest_server(address), "Bob")
        card = phone.get_by_role("button", name="One roll")
        expect(card.locator(".price")).to_have_text("Bet 10 wins 10+")
        for _ in range(3):
            card.click()
        expect(card.locator(".my-chip:not(.pending)")).to_have_text("30")
        play_one_roll(address, phone)
        phone.locator("#hint b:not(:empty)").wait_for()
        total = sum(
            map(int, str(phone.locator("#dice").get_attribute("aria-label")).split(" and "))
        )
        net = -30 if 5 <= total <= 8 else 60 if total in {2, 12} else 30
        expect(phone.locator("#hint b")).to_have_text(
            f"You {'won' if net > 0 else 'lost'} {abs(net)}."
        )
        expect(phone.locator(".score b")).to_have_text(f"{net:+}".replace("-", "−"))
        expect(phone.locator(".standing .vbox")).to_have_count(0)  # Only Bob has a rank.
