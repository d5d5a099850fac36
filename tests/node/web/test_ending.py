"""The screen at the end of a game."""

import re
from collections.abc import Callable

import pytest
from msgspec.structs import replace
from playwright.sync_api import Page, expect

from node.results.report import NewDevice
from node.results.summary import Match
from node.views.lobby import JoinRequestView
from node.views.next_game import NextGameView
from node.web.state.app_state import AppState
from node.web.state.feed import game_page_state
from tests.node.processes import UNTIMED_RULES
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App
from tests.node.web.conftest import Visit, play_one_roll
from tests.node.web.layout import SMALL
from tests.node.web.pages import shows, with_large_font
from tests.node.web.phones import ask_for_seat
from tests.node.web.playing import bet_on_field, place_first_bet
from tests.node.web.staged_matches import ENDING, FINALE, RULES, TARGET, show_ending
from tests.node.web.staged_tables import (
    Open,
    player,
    send_event,
    show,
)

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]


@pytest.mark.parametrize(
    ("nets", "steps"),
    [
        ((9, 9, 5, 1), ["Anna P1 1st+9", "P2 3rd+5"]),
        ((9, *[5] * 999), ["Anna 1st+9", "P1 P10 P100 and others 2nd+5"]),
        ((0, 0), []),
    ],
    ids=["tie", "crowd", "all even"],
)
def test_tied_players_share_a_step(show: Open, nets: tuple[int, ...], steps: list[str]) -> None:
    page = show_ending(show(ENDING), {f"P{n}" if n else "Anna": net for n, net in enumerate(nets)})
    items = page.locator(".podium li").all()
    assert [" ".join(item.locator("strong, p").all_text_contents()) for item in items] == steps
    page.set_viewport_size(SMALL)
    assert_accessible(page)


def test_match_that_ended_early_has_no_podium_and_says_why(show: Open) -> None:
    page = show_ending(show(ENDING), {"Anna": 9, "Ben": 5}, match=Match.UNFINISHED)
    expect(page.locator(".summary h1")).to_have_text("This match has no winner.")
    expect(page.locator(".summary .mine")).to_have_text("Your result+9")
    expect(page.get_by_text("It was not played to its end.")).to_be_visible()
    expect(page.locator(".podium")).to_have_count(0)


def test_winner_is_revealed_last_unless_motion_is_reduced(show: Open) -> None:
    page = show_ending(show(ENDING), {"Anna": 9, "Ben": 5, "Carla": 1})
    assert page.evaluate("document.getAnimations().length") == 0
    parts = page.locator(".summary, .podium li")
    # A finished animation is no longer listed.
    parts.evaluate_all("(all) => all.forEach((part) => part.style.animationPlayState = 'paused')")
    page.emulate_media(reduced_motion="no-preference")
    script = "(parts) => parts.map((part) => part.getAnimations()[0].effect.getTiming().delay)"
    headline, first, second, third = parts.evaluate_all(script)
    assert third < second < first <= headline


@pytest.mark.parametrize("saw_the_end", [True, False], ids=["live", "reloaded"])
def test_only_a_page_that_saw_the_end_reveals_the_podium(show: Open, saw_the_end: bool) -> None:
    page = show(ENDING if saw_the_end else AppState())
    page.keyboard.press("a")  # A page that nobody has touched may not vibrate.
    page.evaluate("() => { navigator.vibrate = (pattern) => vibrations.push(pattern.at(-1)); }")
    for _ in range(2):
        show_ending(page, {"Anna": 9, "Ben": 5})
    page.evaluate("new Promise((resolve) => setTimeout(resolve, 1))")  # Timers fire in order.
    assert page.evaluate("vibrations").count(250) == saw_the_end
    page.emulate_media(reduced_motion="no-preference")
    expect(page.locator(".place-1")).to_have_css(
        "animation-name", "reveal" if saw_the_end else "none"
    )


@pytest.mark.parametrize(
    ("nets", "title", "is_win"),
    [
        ({"Anna": 9, "Ben": 5}, "You win!", True),
        ({"Anna": 9, "Ben": 9, "Carla": 1}, "Anna and Ben share first place.", True),
        ({"Anna": 5, "Ben": 9}, "Ben wins this game.", False),
    ],
    ids=["won", "tied", "lost"],
)
def test_win_fills_only_a_winners_screen(
    show: Open, nets: dict[str, int], title: str, *, is_win: bool
) -> None:
    page = show_ending(show(ENDING), nets)
    page.set_viewport_size(SMALL)
    expect(page.locator(".summary h1")).to_have_text(title)
    expect(page.locator(".victory")).to_have_count(int(is_win))
    assert page.evaluate("document.getAnimations().length") == 0
    assert_accessible(page)
    page.emulate_media(reduced_motion="no-preference")
    expect(page.locator(".confetti")).to_be_visible(visible=is_win)


def test_winners_screen_tells_nothing_before_first_place_appears(show: Open) -> None:
    page = show(ENDING)
    page.emulate_media(reduced_motion="no-preference")
    page.clock.install(time=0)
    page.clock.pause_at(1)
    page.evaluate("""() => new MutationObserver(
      () => document.getAnimations().forEach((each) => each.pause()),
    ).observe(document.body, { childList: true, subtree: true })""")
    show_ending(page, {"Anna": 9, "Ben": 5})
    expect(page.locator(".victory, .confetti")).to_have_count(0)
    assert not re.search("Anna|win|1st", page.locator("#results").aria_snapshot())
    page.clock.run_for(1_800)
    expect(page.locator(".victory .confetti")).to_be_visible()


def test_result_starts_at_its_top_after_a_table_that_was_scrolled(show: Open) -> None:
    page = with_large_font(show(replace(TARGET, chain=ENDING.chain), RULES), SMALL)
    page.locator("#primary").scroll_into_view_if_needed()
    assert page.evaluate("scrollY") > 0
    show_ending(page, {"Anna": 5, "Ben": 9, "Carla": 1})
    expect(page.locator(".summary h1")).to_be_in_viewport(ratio=1)


def test_result_takes_a_focus_that_was_anywhere_at_the_table(show: Open) -> None:
    page = show(replace(FINALE, chain=ENDING.chain), RULES)
    page.locator("#table button:visible").first.focus()
    show_ending(page, {"Anna": 5, "Ben": 9})
    expect(page.locator(".summary h1")).to_be_focused()


@pytest.mark.parametrize("has_bet", [True, False])
def test_play_again_lists_the_computers_only_if_one_has_not_played(
    show: Open, *, has_bet: bool
) -> None:
    players = (player("Anna", 0, {}), player("Ben", 0, {"pass": 5} if has_bet else {}))
    view = replace(
        ENDING,
        ended=True,
        players=tuple(replace(each, is_ranked=False) for each in players),
        next_game=NextGameView(is_possible=True, computers=("Anna", "Ben")),
    )
    page = show_ending(show(ENDING), {"Anna": 0, "Ben": -1})
    send_event(page, "table", game_page_state(RULES, view))
    expect(page.get_by_role("button", name="Play again")).to_be_visible()
    expect(page.locator("#results .agreement").get_by_text("Computers")).to_have_count(
        0 if has_bet else 1
    )


def test_question_about_the_game_does_not_cover_its_result(show: Open) -> None:
    request = JoinRequestView(id="1", key="", name="Ben", guest=True, stack=0, replaces=(1,))
    page = show(replace(ENDING, join_requests=(request,)))
    page.get_by_role("button", name="Restore seat").click()
    expect(page.get_by_role("button", name="Move seat")).to_be_visible()
    show_ending(page, {"Anna": 5, "Ben": 9})
    expect(page.locator("#confirm")).to_be_hidden()


def test_ending_offers_to_merge_the_row_of_a_new_device(show: Open) -> None:
    page = show_ending(show(ENDING), {"Anna": 9}, NewDevice("ab", "Gina", "Gina (ab)"))
    expect(page.get_by_role("button", name="Count as Gina")).to_be_in_viewport()


def bet_twice_on_field(phone: Page) -> None:
    """Bet more than the 5 chips on Pass can offset, so that no roll leaves the player even."""
    place_first_bet(phone)
    bet_on_field(phone, 10)


@pytest.mark.usefixtures("hasty_nodes")
def test_phone_saves_the_picture_and_a_newcomer_gets_into_the_next_game(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna = start_app("Anna")
    link = anna.open_lobby(rules=UNTIMED_RULES, preset="casino")["lobby"]["link"]
    link = re.sub(r"//.*?:(\d+)/", r"//127.0.0.1:\1/", link, count=1)
    host, phone = visit(anna.link), ask_for_seat(visit(link), "Ben")
    shows(host, "2 players are here")
    host.get_by_role("button", name="Start now").click()
    bet_twice_on_field(phone)
    play_one_roll(anna.link, phone)
    anna.call("operations", {"op": "end_game"})
    expect(phone.locator(".mine")).to_contain_text("Your result")  # Anna has only watched.
    expect(phone.locator("#results")).not_to_contain_text("1st")
    expect(phone.locator("#results .join-code")).to_have_count(0)
    phone.get_by_role("button", name="Picture").click()
    picture = phone.get_by_role("img", name="Ben played alone.")
    expect(picture).to_have_js_property("naturalWidth", 1080)
    assert_accessible(phone)
    with phone.expect_download() as download:
        phone.get_by_role("button", name="Save picture").click()
    assert download.value.path().read_bytes().startswith(b"\x89PNG")

    code = host.locator("#results .join-code img").get_attribute("src") or ""
    (invite,) = re.findall(r"invite=\w+", code)
    newcomer = ask_for_seat(visit(f"{link.partition('#')[0]}#{invite}"), "Gus")
    shows(newcomer, "Waiting for the next game.")
    host.get_by_role("button", name="Play again").click()
    bet_twice_on_field(newcomer)
    bet_twice_on_field(phone)
    bet_on_field(phone, 15)  # The two cannot tie.
    play_one_roll(anna.link, phone, newcomer)
    anna.call("operations", {"op": "end_game"})
    winner = host.locator("#results .place-1").inner_text()
    for guest in phone, newcomer:  # A table that is closing would refuse their report.
        guest.locator("#results .place-1").wait_for()
    anna.call("app/home", {})
    expect(host.get_by_text(re.compile("(Ben|Gus) won"))).to_have_count(1)  # Alone, nobody wins.
    for name in "Ben", "Gus":
        row = host.locator(".people li", has_text=name)
        expect(row).to_contain_text(f"{name}{int(name in winner)} win")
