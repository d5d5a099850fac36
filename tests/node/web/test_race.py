"""A match on the big screen, and the lobby of a computer that is the table."""

import pytest
from msgspec.structs import replace
from playwright.sync_api import Page, ViewportSize, expect

from node.views.lobby import LobbyPlayer
from node.views.needs import needs_of
from node.views.table import MatchView, PlayerView, TableView
from node.web.state.app_state import AppState
from tests.node.view_fixtures import RULES
from tests.node.web.accessibility import assert_accessible
from tests.node.web.staged_matches import RULES as MATCH_RULES
from tests.node.web.staged_tables import (
    DICE,
    FULL_TABLE,
    LOBBY,
    Open,
    player,
    rolls,
    send,
    show,
    show_table,
    table_of,
)

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]

BIG = "?view=big-screen"
SCREENS = ViewportSize(width=1024, height=768), ViewportSize(width=1920, height=1080)
OVERFLOWING_JS = """() =>
  [...document.querySelectorAll("html, #stage, #felt, #race li, .riding, #standings, #progress")]
    .filter((box) =>
      box.scrollHeight > box.clientHeight + 2 || box.scrollWidth > box.clientWidth + 2)
    .map((box) => box.id || box.className || box.tagName)"""
ANNA = replace(player("Anna", 20, {"pass": 40}), is_ranked=True)
BEN = replace(player("Ben", 90, {"dont": 80}), is_ranked=True, color=1)
CARLA = replace(player("Carla", -30, {"pass": 60}), is_ranked=True, color=2)
THIRD_HAND = MatchView(hand=3, hands=5, stake=40, next_stake=60)
LAST_HAND = MatchView(hand=5, hands=5, stake=100, next_stake=0)
FINALE = replace(LAST_HAND, ending_totals=(6, 7))
MATCH = replace(
    FULL_TABLE, match=THIRD_HAND, shooter=0, players=(ANNA, BEN, CARLA), recent_rolls=rolls(*DICE)
)
NEW_HAND = replace(MATCH, board=RULES.opening_board(), rolls=8, recent_rolls=rolls(*DICE, (3, 4)))


def match_of(size: int) -> TableView:
    """Return a match in which every third player is against the shooter."""
    view = table_of(size, me=0)
    players = (
        replace(one, bets=MATCH.players[n % 3].bets, is_ranked=True)
        for n, one in enumerate(view.players)
    )
    return replace(view, match=THIRD_HAND, players=tuple(players))


def before_first_roll(view: TableView) -> TableView:
    players = tuple(replace(one, net=0, is_ranked=False) for one in view.players)
    match = replace(THIRD_HAND, hand=1)
    return replace(
        view, match=match, players=players, board=NEW_HAND.board, rolls=0, recent_rolls=()
    )


def resize(page: Page, size: ViewportSize) -> None:
    """Resize the window, and wait for the frame in which the page handles that."""
    page.set_viewport_size(size)
    page.wait_for_function("(width) => innerWidth === width", arg=size["width"])
    page.evaluate("new Promise(requestAnimationFrame)")


def test_race_shows_the_lead_and_what_each_player_has_riding(show: Open) -> None:
    late = PlayerView(name="Dev", stack=1_000, seated=True)
    page = show(replace(MATCH, players=(*MATCH.players, late)), query=BIG)
    expect(page.locator("#felt h2")).to_have_text("Ben leads by 70")
    expect(page.locator("#race strong")).to_have_text(["Ben", "Anna", "Carla", "Dev"])
    expect(page.locator(".race-place")).to_have_text(["1", "2", "3", "\u2013"])
    expect(page.locator("#racer-1 .riding span")).to_have_text(["+80 on 7"])
    expect(page.locator("#race .side")).to_have_text(["7 first", "6 first", "6 first"])
    ben, anna, carla, _ = page.locator(".track b").evaluate_all(
        "(bars) => bars.map((bar) => bar.offsetWidth)"
    )
    assert (ben - anna) / (anna - carla) == pytest.approx(70 / 50, rel=0.1)
    assert_accessible(page)


def test_nobody_leads_from_below_an_unranked_player_with_bets(show: Open) -> None:
    unranked = replace(ANNA, net=0, is_ranked=False)
    page = show(replace(MATCH, players=(unranked, CARLA)), query=BIG)
    expect(page.locator("#felt h2")).to_have_text("Nobody leads yet")
    expect(page.locator(".track")).to_have_text(["\u221230", "0"])
    send(page, replace(MATCH, players=(replace(unranked, bets=()), CARLA)))
    expect(page.locator("#felt h2")).to_have_text("Carla leads")


@pytest.mark.parametrize("query", [BIG, ""])
def test_shooter_who_lost_the_dice_to_the_clock_is_named(show: Open, query: str) -> None:
    before = replace(MATCH, shooter=1, rolls=len(DICE))
    players = (ANNA, replace(BEN, sits_out=True), CARLA)
    seven_out = replace(NEW_HAND, shooter=2, players=players)
    page = show(before, query=query)
    send(page, replace(seven_out, board=MATCH.board, recent_rolls=rolls(*DICE, (1, 1))))
    expect(page.locator("#hint")).to_contain_text("Ben didn\u2019t roll in time")
    page = show(before, query=query)
    send(page, seven_out)
    expect(page.locator("#hint")).to_have_text("")


def test_rules_stay_until_the_first_roll_although_players_have_bet(show: Open) -> None:
    page = show(before_first_roll(MATCH), query=BIG)
    rules = page.get_by_role("list", name="How to play")
    expect(rules).to_be_in_viewport(ratio=0.99)
    expect(page.locator("#progress")).to_contain_text("Anna has the dice")
    assert_accessible(page)
    send(page, MATCH)
    expect(rules).to_have_count(0)


def test_hand_shooter_and_new_leader_are_announced_until_the_next_roll(show: Open) -> None:
    page = show(MATCH, query=BIG)
    players = (replace(ANNA, net=100), BEN, CARLA)
    send(page, replace(NEW_HAND, match=LAST_HAND, shooter=1, players=players))
    expect(page.locator("#headline")).to_have_text("7 came first")
    expect(page.locator("#felt h2")).to_have_text(["Last hand", "Anna takes the lead by 10!"])
    expect(page.get_by_text("Ben has the dice")).to_have_count(1)
    expect(page.locator("#race .side")).to_have_text(["With", "Against", "With"])
    assert page.evaluate("document.getAnimations().length") == 0, "motion is reduced"
    assert_accessible(page)
    send(page, replace(MATCH, players=players, rolls=9, recent_rolls=rolls(*DICE, (3, 4), (3, 3))))
    expect(page.locator("#felt h2")).to_have_text(["Anna leads by 10"])


def test_finale_names_each_winner_and_no_ranking_follows_the_last_roll(show: Open) -> None:
    page = show(replace(MATCH, match=FINALE), query=BIG)
    expect(page.locator(".finale b")).to_have_text(["6", "7"])
    expect(page.locator(".finale strong")).to_have_text(["Anna wins", "Ben wins"])
    assert_accessible(page)
    send(page, replace(NEW_HAND, match=replace(LAST_HAND, is_over=True)))
    expect(page.locator("#felt")).to_have_text("And the winner is…")
    assert "Ben" not in page.locator("#table").inner_text()


def test_finale_with_one_winner_says_so_and_shows_the_closest_contest(show: Open) -> None:
    captions = {300: "Unless a new bet catches up", 900: "No bet can catch up on this roll"}
    page = show(MATCH, MATCH_RULES, BIG)
    for lead, caption in captions.items():
        players = (*MATCH.players, player("Dev", lead, {}), player("Eve", -35, {"pass": 20}))
        send(page, replace(MATCH, match=FINALE, players=players), MATCH_RULES)
        expect(page.locator(".finale li")).to_have_text(
            [f"{caption}Dev wins either way", "The closest contestBen and Anna, 70 apart"]
        )


def test_big_screen_says_what_the_table_waits_for(show: Open) -> None:
    page, later_ms = show(MATCH, query=BIG), MATCH.clock_ms + 600_000
    ready = tuple(replace(one, ready=True) for one in MATCH.players)
    for view, prompt in (
        (replace(NEW_HAND, shooter=-1), "Scan the code with your phone to play."),
        (replace(NEW_HAND, roll_allowed_ms=0), "Tap a card on your phone to bet."),
        (replace(NEW_HAND, roll_allowed_ms=later_ms), "Bet on your phone, then tap Done betting."),
        (replace(NEW_HAND, roll_allowed_ms=later_ms, players=ready), "Anna, tap Roll the dice."),
    ):
        send(page, view)
        expect(page.locator(".prompt")).to_have_text(prompt)


def test_quick_roll_is_counted_down(show: Open) -> None:
    quick = replace(THIRD_HAND, is_quick=True)
    page = show(replace(MATCH, match=quick, roll_allowed_ms=MATCH.clock_ms + 600_000), query=BIG)
    expect(page.get_by_role("timer")).to_contain_text("Next roll")


def test_crowd_is_counted_and_sees_how_it_is_split(show: Open) -> None:
    assert needs_of(RULES, match_of(300)) == needs_of(RULES, match_of(30))
    page = show_table(show, match_of(300), BIG)
    expect(page.locator("#race li")).to_have_count(12)
    expect(page.locator(".unlisted")).to_have_text("288 more players")
    expect(page.locator(".sides b")).to_have_text(["67 % are with Ben 1", "33 % are against"])
    assert_accessible(page)


@pytest.mark.parametrize("size", [4, 16, 300])
def test_players_with_the_longest_names_fit(show: Open, size: int) -> None:
    view = match_of(size)
    players = (replace(one, name=f"Maximilian Feathers {one.color:04}") for one in view.players)
    view = replace(view, match=FINALE, players=tuple(players))
    for state in view, before_first_roll(view):
        page = show_table(show, state, BIG)
        for screen in SCREENS:
            resize(page, screen)
            assert page.evaluate(OVERFLOWING_JS) == []


def test_casino_table_lists_16_players(show: Open) -> None:
    page = show_table(show, table_of(16, me=0), BIG)
    for screen in SCREENS:
        resize(page, screen)
        expect(page.locator("#players li").nth(15)).to_be_in_viewport(ratio=0.9)


@pytest.mark.parametrize("size", [16, 300])
def test_lobby_shows_the_newest_arrivals_and_start(show: Open, size: int) -> None:
    guests = (LobbyPlayer(f"Guest {n + 1}", "phone") for n in range(size))
    lobby = replace(LOBBY, is_table=True, players=(*LOBBY.players, *guests), count=size + 1)
    page = show(AppState(stage="lobby", lobby=lobby))
    names = page.locator(".arrivals .who")
    expect(names.first).to_have_text(f"Guest {size}")
    for screen in SCREENS:
        resize(page, screen)
        expect(names.nth(15 if size == 16 else 0)).to_be_in_viewport(ratio=0.9)
        expect(page.get_by_role("button", name="Start now")).to_be_in_viewport(ratio=0.9)
    if size > 16:  # The lobby of a crowd also has the controls for searching.
        assert_accessible(page)


def test_lobby_explains_the_goal_of_a_match(show: Open) -> None:
    page = show(AppState(stage="lobby", lobby=replace(LOBBY, is_table=True, hands=3)))
    for screen in SCREENS:
        resize(page, screen)
        expect(page.get_by_role("list", name="How to play")).to_contain_text("the end of hand 3")
        expect(page.get_by_role("button", name="Start now")).to_be_in_viewport(ratio=0.9)
    assert_accessible(page)


def test_table_screen_names_a_player_before_it_declines_them(show: Open) -> None:
    players = (*LOBBY.players, LobbyPlayer("Eve", "phone", request="7"))
    page = show(AppState(stage="lobby", lobby=replace(LOBBY, is_table=True, players=players)))
    page.get_by_label("Decline Eve").click()
    question = page.get_by_role("alertdialog", name="Send Eve away?")
    expect(question).to_be_visible()
    assert page.evaluate("posted") == []
    question.get_by_role("button", name="Decline").click()
    page.wait_for_function("() => posted.length")
    assert page.evaluate("posted") == [["requests/7/decline", {}]]
