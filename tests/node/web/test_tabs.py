"""Two tabs of one browser at a table: the one that the player looks at plays."""

from collections.abc import Callable

import pytest
from playwright.sync_api import Page, expect

from tests.node.processes import UNTIMED_RULES, wait_until
from tests.node.web.apps import App, phone_link
from tests.node.web.conftest import Visit
from tests.node.web.pages import SET_HIDDEN_JS, shows
from tests.node.web.phones import ask_for_seat, play_to_the_podium, wait_for_seat

pytestmark = [pytest.mark.extended, pytest.mark.slow]

SHORT_MATCH = UNTIMED_RULES | {"hands": "1"}


def open_tab(first: Page, link: str) -> Page:
    tab = first.context.new_page()
    tab.goto(link)
    return tab


def expect_seat_in(playing: Page, *others: Page) -> None:
    for other in others:
        expect(other.get_by_role("button", name="Play here")).to_be_visible()
    expect(playing.get_by_role("button", name="Play here")).to_have_count(0)


@pytest.mark.usefixtures("hasty_nodes")
def test_seat_follows_the_player_between_tabs_from_the_lobby_to_the_next_match(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna = start_app("Anna")
    link = phone_link(anna.open_lobby(preset="match", rules=SHORT_MATCH))
    anna.call("app/use-as-table", {"on": True})
    first = ask_for_seat(visit(link), "Ben")
    shows(first, "You’re in, Ben.")
    first.evaluate("window.isSamePage = true")
    second = open_tab(first, link)
    second.get_by_role("button", name="Start now").click()
    notices = [tab.get_by_role("heading", name="in another tab") for tab in (first, second)]
    wait_until(lambda: sum(notice.count() for notice in notices) == 1)  # Both claim it at once.
    second.close()
    wait_for_seat(first)
    expect_seat_in(first)

    second = open_tab(first, link)
    expect_seat_in(second, first)
    second.evaluate(SET_HIDDEN_JS, arg=True)
    expect_seat_in(first, second)
    first.evaluate(SET_HIDDEN_JS, arg=True)
    second.evaluate(SET_HIDDEN_JS, arg=False)
    expect_seat_in(second, first)
    second.close()
    first.evaluate(SET_HIDDEN_JS, arg=False)
    expect_seat_in(first)
    play_to_the_podium(first)

    second = open_tab(first, link)
    expect_seat_in(second, first)
    first.get_by_role("button", name="Play here").click()
    expect(first.get_by_role("button", name="Again")).to_be_visible()
    expect_seat_in(first, second)
    second.get_by_role("button", name="Play here").click()
    second.get_by_role("button", name="Again").click()
    expect(second.locator("#bet-pass")).to_be_visible()
    second.close()
    first.locator("#bet-pass").click()
    expect(first.locator("#bet-pass .my-chip:not(.pending)")).to_be_visible()
    assert first.evaluate("window.isSamePage"), "a reload fails once the host has gone"
