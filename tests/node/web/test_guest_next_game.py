"""A guest's page across the games of a group: following, restoring a seat, and the end."""

import re
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest
from playwright.sync_api import Page, expect

from tests.node.processes import run_checked, wait_until
from tests.node.web.apps import App, fetch, start_together
from tests.node.web.conftest import (
    Visit,
    play_one_roll,
    table_with_guests,
)
from tests.node.web.interception import Interceptor
from tests.node.web.pages import skip_ahead
from tests.node.web.phones import (
    VERIFIED,
    ask_for_seat,
    sit_down,
    wait_for_fallbacks,
)
from tests.node.web.playing import bet_on_field, sit

pytestmark = [pytest.mark.extended, pytest.mark.page_modules]


def shows(page: Page, selector: str, text: str) -> None:
    """Wait for a text. The table keeps its last texts while another screen hides it."""
    expect(page.locator(f"{selector}:visible")).to_contain_text(text)


def guest_stacks(guest_url: str) -> list[int]:
    players = fetch(f"{guest_url}api/v1/table")[1]["view"]["players"]
    return [player["stack"] for player in players if player["guest"] and not player["removed"]]


@pytest.mark.usefixtures("hasty_nodes")
def test_guest_follows_the_host_and_is_asked_only_about_new_rules(
    visit: Visit, tmp_path: Path
) -> None:
    data = ("--data", tmp_path / "anna")
    with table_with_guests(tmp_path / "anna") as (_, guest_url):
        phone = sit_down(visit, guest_url, "Bob")
        shows(phone, ".trust", "Anna is the house")
        play_one_roll(guest_url, phone)
        phone.evaluate("sessionStorage.clear()")  # Following must not need the guest invite.
        phone.reload()
        bet_on_field(phone, 5)
        run_checked("play", *data, "-c", "end game")
        shows(phone, "#results", "Ledger and charts")
        run_checked("play", *data, "-c", "continue")
        expect(phone.locator("#history li")).to_have_count(0)
        expect(phone.locator("#players .me:not(.watching)")).to_be_visible()
        assert guest_stacks(guest_url) != [10_000]

        play_one_roll(guest_url, phone)
        phone.locator("#history button").click()
        phone.get_by_role("button", name="Verify this roll").click()
        shows(phone, "#sheet", "the house made it")
        phone.keyboard.press("Escape")
        bet_on_field(phone, 5)
        run_checked("play", *data, "-c", "end game")
        run_checked("play", *data, "-c", "new game buy_in=500")
        shows(phone, "#lobby", "Changed: Buy-in: 500")
        phone.reload()
        shows(phone, "#lobby", "Play on as Bob")
        assert guest_stacks(guest_url) == []
        phone.get_by_role("button", name="Join the next game").click()
        shows(phone, "#rail .stack strong", "500")


def tap_js(operation: str) -> str:
    return f"import('/game/operations.js').then(({{ op, submit }}) => submit([op.{operation}]))"


def roll(shooter: Page) -> None:
    """Roll once, and make no bet after that, as a tap on the primary button could."""
    shooter.evaluate(tap_js("bet('pass', 5)"))
    wait_until(lambda: shooter.evaluate(tap_js("roll()")))


def continue_game(*apps: App) -> None:
    for app in apps:
        app.wait_for_view(lambda view: len(view["next_game"]["dealers"]) == len(apps))
        assert "error" not in app.call("next-game", {})


@pytest.mark.posix("It suspends a process")
def test_pages_keep_the_game_while_a_phones_host_is_absent_and_returns(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna, carl, dora = map(start_app, ("Anna", "Carl", "Dora"))
    phone = ask_for_seat(visit(start_together(anna, carl, dora)), "Bob")
    expect(phone.locator("#players .me:not(.watching)")).to_be_visible()
    roll(phone)
    expect(phone.locator("#history .verified")).to_have_count(1)
    bet_on_field(phone, 5)
    wait_for_fallbacks(phone, 2)
    owner, absent = visit(carl.link), visit(anna.link)
    big_screen = owner.context.new_page()
    big_screen.goto(dora.link.replace("#", "?view=big-screen#"))
    for page in phone, owner, big_screen, absent:
        expect(page.locator("#history .verified")).to_have_count(1)
        page.evaluate("window.isSamePage = true")
    sit(absent)
    bet_on_field(absent, 5)
    wire, host = Interceptor(phone), psutil.Process(anna.process.pid)
    sockets: list[str] = []
    phone.on("websocket", lambda socket: sockets.append(socket.url.replace("ws", "http", 1)))
    host.suspend()
    try:
        phone.locator("#bet-field").click()
        owner.evaluate("void " + tap_js("setLocked(true)"))
        shows(phone, "#headline", "Waiting for Anna.")
        continue_game(carl, dora)
        for page in phone, owner:
            expect(page.locator("body > .toast")).to_contain_text("Your last tap did not count")
        for page in phone, owner, big_screen:
            shows(page, "#hint", "The computers of Carl and Dora now make the dice.")
            expect(page.locator("#history .verified")).to_have_count(1)
    finally:
        host.resume()
    # The page asks its host once more. Each further socket without an answer would add 5 s.
    assert [url.startswith(phone.url) for url in sockets[:2]] == [True, False]
    assert len({sent.envelope for sent in wire.sent("action")}) == 1
    expect(phone.locator("#bet-field .my-chip")).to_have_text("5")
    roll(phone)
    expect(phone.locator("#history .verified")).to_have_count(2)
    anna.wait_for_view(lambda view: view.get("offer"))
    store = phone.evaluate_handle("import('/lib/store.js')")
    assert store.evaluate("({ game }) => game.host") != "Anna"
    absent.get_by_role("button", name="Rejoin the game").click()
    expect(absent.locator("#hint")).to_contain_text(re.compile(r"Since you left, you have \w+ \d+"))

    def has_returned() -> bool:
        skip_ahead(phone, 1_000)  # The page first watches its host for 12 s.
        return bool(store.evaluate("({ game }) => game.host === 'Anna'"))

    wait_until(has_returned)
    bet_on_field(phone, 5)
    phone.locator(".trust").click()
    shows(phone, "#sheet", VERIFIED)
    assert not wire.sent("join")
    shows(absent, ".trust", "3 of 3")
    for page in phone, owner, big_screen, absent:
        assert page.evaluate("window.isSamePage")
        expect(page.locator(".trust.failed")).to_have_count(0)


@pytest.mark.usefixtures("hasty_nodes")
def test_phone_is_told_that_the_remaining_computer_is_the_house(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna, carl = map(start_app, ("Anna", "Carl"))
    phone = ask_for_seat(visit(start_together(anna, carl)), "Bob")
    expect(phone.locator("#players .me:not(.watching)")).to_be_visible()
    bet_on_field(phone, 5)
    wait_for_fallbacks(phone, 1)
    anna.kill()
    continue_game(carl)
    shows(phone, "#hint", "Carl is now the house")
    bet_on_field(phone, 10)
