"""A host's computer as the table, in a browser: it has the controls, but it is not a player."""

import re
from collections.abc import Callable

import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from node.views.lobby import PhoneStart
from node.views.next_game import NextGameView
from node.web.state.app_state import AppState
from node.web.state.feed import game_page_state
from tests.node.processes import UNTIMED_RULES
from tests.node.view_fixtures import RULES
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App, phone_link, roll_once
from tests.node.web.conftest import Visit, play_one_roll
from tests.node.web.layout import SIZES, WIDE
from tests.node.web.pages import shows
from tests.node.web.phones import ask_for_seat, wait_for_seat
from tests.node.web.playing import bet_on_field
from tests.node.web.staged_matches import ENDING, SHORTEST, show_ending
from tests.node.web.staged_tables import Open, send_event, show

__all__ = ["show"]

pytestmark = pytest.mark.extended


def test_table_screen_runs_the_game_and_is_in_no_result(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna = start_app("Anna")
    link = phone_link(anna.open_lobby(rules=UNTIMED_RULES))
    screen = visit(anna.link)
    screen.set_viewport_size(WIDE)
    screen.get_by_role("switch", name="Use this screen as the table").click()
    expect(screen.get_by_text("To play, scan the code and enter Anna.")).to_be_visible()
    phone = visit(link)
    phone.set_viewport_size(SIZES["phone on its side"])
    expect(phone.get_by_role("button", name="Take a seat")).to_be_in_viewport(ratio=0.99)
    ask_for_seat(phone, "Anna")
    shows(phone, "You’re in, Anna.")
    for page, rows in (screen, ["Anna"]), (phone, ["Anna (table)", "Anna (you)"]):
        expect(page.locator(".arrivals .who")).to_have_text(rows)
        expect(page.get_by_role("heading", name="1 player is here")).to_be_visible()
    screen.get_by_role("button", name="Start now").click()
    names = screen.locator(".big-screen #players .player-name b")
    expect(names).to_have_text(["Anna"])
    expect(screen.locator("#join-code img")).to_be_visible()
    assert_accessible(screen)
    phone.locator("#open-players").click()
    expect(phone.locator(".roster .who b")).to_have_text(["Anna (table)", "Anna (you)"])
    expect(phone.locator(".roster .net")).to_have_count(1)
    phone.keyboard.press("Escape")

    late = ask_for_seat(visit(link.partition("#")[0]), "Gus")
    screen.get_by_role("button", name="Approve").click()
    wait_for_seat(late)
    bet_on_field(late, 5)  # Somebody who has only watched is in no result.
    play_one_roll(anna.link, phone, late)
    screen.get_by_role("button", name="Pause").click()
    expect(phone.locator("#primary")).to_contain_text("Paused")
    expect(phone.locator("#headline")).to_have_text("The host paused the game.")
    screen.locator("#screen-controls").get_by_role("button", name="Resume").click()
    expect(phone.locator("#primary")).not_to_contain_text("Paused")
    screen.get_by_role("button", name="End game").click()
    screen.get_by_role("alertdialog").get_by_role("button", name="End game").click()
    for page in (screen, phone):
        expect(page.locator(".leaders")).to_contain_text("Anna")
        expect(page.locator(".leaders")).not_to_contain_text("(table)")
    expect(screen.locator("#results .join-code img")).to_be_in_viewport()
    expect(phone.get_by_text("Stay here to join the next game.")).to_be_visible()
    history = anna.call("report")["standings"]["history"]
    assert {player["name"] for player in history["players"]} == {"Anna", "Gus"}

    screen.evaluate("window.isSamePage = true")
    screen.get_by_role("button", name="Play again").click()
    wait_for_seat(phone)
    expect(names).to_have_count(2)
    assert not anna.call("table")["view"]["players"][0]["seated"]
    assert screen.evaluate("window.isSamePage"), "a reload would turn the sound off"


def test_first_phone_starts_the_game_and_accepts_other_rules_by_waiting_in_their_lobby(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna = start_app("Anna")
    link = phone_link(anna.open_lobby(rules=UNTIMED_RULES))
    anna.call("app/use-as-table", {"on": True})
    screen = visit(anna.link)
    screen.set_viewport_size(WIDE)
    ben = ask_for_seat(visit(link), "Ben")
    expect(screen.get_by_text("Ben can start the game by phone.")).to_be_visible()
    assert_accessible(screen)
    cleo = ask_for_seat(visit(link), "Cleo")
    expect(cleo.get_by_text("Waiting for Ben to start…")).to_be_visible()
    cleo.close()
    expect(screen.locator("#lobby").locator(".setting, .link, .trouble, summary")).to_have_count(0)
    screen.get_by_role("button", name="Options").click()
    assert_accessible(screen)
    switch = screen.get_by_role("switch", name="Let phones start games")
    switch.click()
    expect(ben.get_by_text("Waiting for the host to start…")).to_be_visible()
    expect(switch).not_to_be_checked()
    switch.click()
    expect(switch).to_be_checked()
    ben.set_viewport_size(SHORTEST)
    expect(ben.get_by_role("button", name="Start now")).to_be_in_viewport(ratio=0.99)
    ben.get_by_role("button", name="Start now").click()
    wait_for_seat(ben)
    expect(screen.locator(".big-screen")).to_be_visible()
    expect(screen.get_by_role("dialog")).to_have_count(0)
    screen.close()

    roll_once({anna: {"field": 5}})  # Home lists no game without a roll.
    ben.goto("about:blank")  # An open page would ask the lobby for its table, and log the 503.
    anna.call("operations", {"op": "end_game"})
    anna.wait_for_view(lambda view: view["ended"])
    (group,) = anna.call("app/home", {})["groups"]
    ben.goto(phone_link(anna.open_lobby(rules=UNTIMED_RULES, buy_in=2_000, group=group["id"])))
    shows(ben, "You’re in, Ben.")
    expect(ben.locator("#lobby")).to_contain_text("Buy-in 2,000")
    anna.start_game()
    expect(ben.locator("#rail .stack strong")).to_have_text("2,000")


def test_podium_says_how_many_phones_must_still_tap_again(show: Open) -> None:
    def send_taps(*names: str) -> None:
        start = PhoneStart(id="1", tapped=names, missing=2 - len(names))
        next_game = NextGameView(computers=computers, is_possible=True, phone_start=start)
        view = replace(ENDING, ended=True, players=players, shooter=-1, next_game=next_game)
        send_event(screen, "table", game_page_state(RULES, view))

    table, *others = ENDING.players
    players, computers = (table, *(replace(each, guest=True) for each in others)), (table.name,)
    screen = show_ending(show(AppState(is_table=True)), {"Ben": 5, "Carla": -5})
    send_taps()
    expect(screen.get_by_text("The next match starts when most players tap Again.")).to_be_visible()
    expect(screen.locator("#results footer")).not_to_contain_text("Computers")
    send_taps("Ben")
    expect(screen.get_by_text("Tapped Again: Ben. 1 more player is needed.")).to_be_visible()
    assert_accessible(screen)
    expect(screen.get_by_role("switch")).to_have_count(0)
    expect(screen.get_by_role("button", name=re.compile("Ledger|Picture"))).to_have_count(0)
    screen.get_by_role("button", name="Options").click()
    expect(screen.get_by_role("switch", name="Let phones start games")).to_be_checked()
    screen.get_by_role("button", name="Ledger and charts").click()
    expect(screen.get_by_role("table", name="Ledger")).to_be_visible()
