"""A host's computer as the table, in a browser: it has the controls, but it is not a player."""

import re
from collections.abc import Callable

import pytest
from playwright.sync_api import expect

from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import UNTIMED_RULES, App
from tests.node.web.conftest import Visit, play_one_roll
from tests.node.web.test_lobby_page import ask_for_seat, shows
from tests.node.web.test_screen_sizes import SIZES
from tests.node.web.test_whole_table import WIDE

pytestmark = pytest.mark.extended


def test_table_screen_runs_the_game_and_is_in_no_result(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna = start_app("Anna")
    link = anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"]
    link = re.sub(r"//.*?:(\d+)/", r"//127.0.0.1:\1/", link, count=1)
    screen = visit(anna.link)
    screen.set_viewport_size(WIDE)
    screen.get_by_label("Use this screen as the table").click()
    expect(screen.get_by_text("To play, scan the code too.")).to_be_visible()
    phone = visit(link)
    phone.set_viewport_size(SIZES["phone on its side"])
    expect(phone.get_by_role("button", name="Take a seat")).to_be_in_viewport(ratio=0.99)
    ask_for_seat(phone, "Annie")
    shows(phone, "You’re in, Annie.")
    expect(screen.locator(".arrivals .who")).to_have_text(["Annie"])
    expect(screen.get_by_text("1 player is here")).to_be_visible()
    screen.get_by_role("button", name="Start now").click()
    names = screen.locator(".big-screen #players .player-name b")
    expect(names).to_have_text(["Annie"], timeout=40_000)
    expect(screen.locator("#join-code img")).to_be_visible()
    play_one_roll(anna.link, phone)
    assert_accessible(screen)
    phone.locator("#open-players").click()
    expect(phone.locator(".roster .who b")).to_have_text(["Anna’s computer", "Annie (you)"])
    expect(phone.locator(".roster .amount")).to_have_count(1)
    phone.keyboard.press("Escape")

    late = ask_for_seat(visit(link.partition("#")[0]), "Gus")
    screen.get_by_role("button", name="Approve").click()
    late.locator("#players .me:not(.watching)").wait_for()
    screen.get_by_role("button", name="Pause").click()
    expect(phone.locator("#primary")).to_contain_text("Paused")
    screen.locator("#screen-controls").get_by_role("button", name="Resume").click()
    expect(phone.locator("#primary")).not_to_contain_text("Paused")
    screen.get_by_role("button", name="End game").click()
    screen.get_by_role("alertdialog").get_by_role("button", name="End game").click()
    for page in (screen, phone):
        expect(page.locator(".leaders")).to_contain_text("Annie")
        expect(page.locator(".leaders")).not_to_contain_text("Anna")
    expect(screen.locator("#results .join-code img")).to_be_in_viewport()
    history = anna.call("report")["standings"]["history"]
    assert "Anna" not in {player["name"] for player in history["players"]}

    screen.get_by_role("button", name="Play again").click()
    phone.locator("#players .me:not(.watching)").wait_for()
    expect(names).to_have_count(2, timeout=40_000)
    assert not anna.call("table")["view"]["players"][0]["seated"]
    screen.get_by_role("button", name="Players").click()
    screen.get_by_role("button", name="Play here").click()
    screen.locator("#primary", has_text="Sit down").wait_for()
