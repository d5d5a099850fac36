"""Browser tests of the app's home screen and its New table form."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest
from msgspec.structs import replace
from playwright.sync_api import Browser, Page, expect

from node.results.result_store import ResultStore, Source
from node.storage.config import DataDir
from node.storage.keystore import Keys, load_keys
from node.texts import Text
from node.views.lobby import GroupPlace
from node.web.state.app_state import AppState, EarlierGame, HomeGroup
from tests.english import english
from tests.node.processes import UNTIMED_RULES, new_data_dir
from tests.node.results.summaries import result_of
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App, roll_once, running_app
from tests.node.web.conftest import Visit, context, play_one_roll
from tests.node.web.pages import press
from tests.node.web.staged_tables import FULL_TABLE, Open, send, send_event, show

__all__ = ["context", "show"]

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def app(tmp_path_factory: pytest.TempPathFactory) -> Iterator[App]:
    with running_app(tmp_path_factory.mktemp("home") / "Anna", has_key=False) as running:
        yield running


@pytest.fixture
def home(browser: Browser, app: App) -> Iterator[Page]:
    """Anna's home screen. A JavaScript error fails the test."""
    errors: list[str] = []
    with browser.new_context(
        viewport={"width": 1280, "height": 800}, reduced_motion="reduce"
    ) as context:
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto(app.link)
        page.get_by_role("button", name="New table").wait_for()
        yield page
    app.call("app/home", {})
    assert errors == []


def expect_alert(page: Page, text: str) -> None:
    expect(page.get_by_role("alert").filter(has_text=text)).to_be_visible()


def test_form_says_why_internet_play_is_unavailable_and_back_returns_to_home(home: Page) -> None:
    home.get_by_label("Your name").fill("Anna")
    press(home, "New table")
    expect(home.get_by_role("radio", name="This Wi-Fi")).to_be_checked()
    home.get_by_role("radio", name="Over the internet").check()
    expect(home.get_by_text("turns the built-in relays off")).to_be_visible()
    assert_accessible(home)
    home.go_back()
    expect(home.get_by_role("button", name="New table")).to_be_focused()


def test_home_explains_a_missing_name_and_an_invalid_link(home: Page) -> None:
    home.get_by_label("Your name").fill(" ")
    press(home, "New table")
    expect_alert(home, "Enter your name first.")
    expect(home.get_by_label("Your name")).to_be_focused()
    home.get_by_label("Your name").fill("Anna")
    home.get_by_label("Invite link").fill("https://example.org/")
    press(home, "Join")
    expect_alert(home, "invite")
    expect(home.get_by_label("Invite link")).to_have_value("https://example.org/")
    assert_accessible(home)


def test_refusal_appears_where_the_player_has_asked_to_join(show: Open) -> None:
    state = AppState(stage="home", has_home=True, nickname="Ben", log_file="/logs/app.log")
    page = show(state)
    page.evaluate("""() => { window.fetch = async () => Response.json({ stage: "joining" }); }""")
    page.get_by_label("Invite link").fill("link")
    press(page, "Join")
    send_event(page, "app", replace(state, error=Text("join_declined", {"name": "Anna"})))
    expect(page.locator("form.paste + .error")).to_contain_text("Anna declined your request")
    expect(page.locator(".cloth .error")).to_be_empty()
    expect(page.locator("#home")).not_to_contain_text("app.log")


def test_formats_are_described_with_the_rules_that_the_host_has_entered(home: Page) -> None:
    home.get_by_label("Your name").fill("Anna")
    press(home, "New table")
    match = home.locator("label", has=home.get_by_role("radio", name="Match"))
    expect(match).to_contain_text("Five hands")
    home.get_by_text("More", exact=True).click()
    for hands, summary in ("2", "2 hands, rising stakes"), ("1", "1 hand"):
        home.locator("#rule-hands").fill(hands)
        expect(match.locator("small")).to_have_text(summary)
    home.get_by_role("radio", name="Friendly").check()
    home.get_by_text("Advanced rules").click()
    home.get_by_label("Max odds").fill("2x")
    expect(home.get_by_role("radio", name="Friendly With your own rules")).to_be_checked()
    expect(match).to_contain_text("Five hands")


def test_refused_form_names_the_value_and_keeps_the_entries(home: Page, app: App) -> None:
    press(home, "New table")
    expect(home.locator(".preset b:visible")).to_have_text(["Match", "Casino"])
    home.get_by_text("More", exact=True).click()
    home.get_by_role("radio", name="Friendly").check()
    odds = home.get_by_label("Max odds")
    expect(odds).to_be_hidden()
    home.get_by_text("Advanced rules").click()
    expect(odds).to_have_value("10x")
    odds.fill("lots")
    home.get_by_label("Buy-in").fill("2.5")
    press(home, "Create table")
    expect_alert(home, "Buy-in must be a whole number")
    home.get_by_text("Advanced rules").click()
    home.get_by_label("Buy-in").fill("2,500")
    expect(odds).to_be_visible()  # Its error has opened the section again.
    press(home, "Create table")
    expect_alert(home, "Max odds must be a multiple such as 2x")
    assert_accessible(home)

    odds.fill("5x")
    home.get_by_label("Crapless", exact=True).select_option("Yes")
    home.get_by_label("Min bet").fill("10")
    press(home, "Create table")
    lobby = app.wait_for_stage("lobby")["lobby"]
    assert lobby["table"] == "Anna's table"
    assert " · ".join(english(lobby["terms"])) == "Crapless · 5x odds · Bets 10-500 · Buy-in 2,500"


def test_form_fits_a_small_laptop_and_a_match_drops_what_it_has_no_use_for(
    home: Page, app: App
) -> None:
    home.set_viewport_size({"width": 1366, "height": 700})
    press(home, "New table")
    expect(home.get_by_role("radio", name="Match")).to_be_checked()
    expect(home.get_by_role("textbox")).to_have_count(1)
    expect(home.locator("legend:visible")).to_have_text(["Format", "Who can join"])
    for last in ("summary", ".primary"):
        expect(home.locator(f"#new-table {last}")).to_be_in_viewport(ratio=1)

    home.get_by_role("radio", name="Casino").check()
    home.get_by_text("More", exact=True).click()
    expect(home.locator("#rule-hands")).to_have_count(0)
    home.get_by_label("Late arrivals").select_option("With approval")
    home.locator("#rule-minutes").fill("30")
    home.get_by_label("Min bet").fill("lots")
    home.get_by_role("radio", name="Match").check()
    expect(home.locator("#rule-minutes, .amounts, #advanced-rules")).to_have_count(0)
    expect(home.get_by_role("radio", name="30 s to bet, 5 s once there is a")).to_be_visible()
    expect(home.get_by_label("Late arrivals")).to_have_value("1")
    press(home, "Create table")
    assert " · ".join(english(app.wait_for_stage("lobby")["lobby"]["terms"])).endswith(
        "5-hand match"
    )


def test_next_game_of_a_group_starts_from_its_last_rules(home: Page, app: App) -> None:
    settings = {"preset": "crapless", "buy_in": 2_500, "min_bet": 10, "pace": "fast"}
    last = app.open_lobby("Anna", name="Monday", rules={"rebuys_max": "1"}, **settings)["lobby"]
    app.start_game()
    home.get_by_role("button", name="Players").wait_for()
    app.call("app/home", {})
    expect(home.locator("#home .primary")).to_have_text("Back to the gameMonday · Unfinished")
    home.locator("#home .primary").click()
    home.get_by_role("button", name="Players").wait_for()
    app.call("app/home", {})
    press(home, "Next game of Monday")
    for name in ("Crapless", "Fast"):  # More is open, because it has the chosen format.
        expect(home.get_by_role("radio", name=name)).to_be_checked()
    expect(home.locator("#rule-rebuys_max:visible")).to_have_value("1")
    press(home, "Create table")
    lobby = app.wait_for_stage("lobby")["lobby"]
    assert (lobby["group"], lobby["terms"]) == (last["group"], last["terms"])


def test_form_sets_the_length_of_a_game(home: Page, app: App) -> None:
    press(home, "New table")
    home.get_by_role("radio", name="Casino").check()
    home.get_by_text("More", exact=True).click()
    home.locator("#rule-minutes").fill("1")
    home.get_by_role("radio", name="Friendly").check()
    expect(home.get_by_text("Last shooter after 1 min of play")).to_be_visible()
    press(home, "Create table")
    assert " · ".join(english(app.wait_for_stage("lobby")["lobby"]["terms"])).endswith(" · 1 min")


@pytest.mark.parametrize("query", ["", "?view=big-screen"])
def test_table_shows_the_time_left_and_calls_the_last_shooter(show: Open, query: str) -> None:
    view = replace(FULL_TABLE, chain=bytes(32).hex(), minutes_left=1)
    page = show(view, query=query)
    expect(page.locator("#clock")).to_have_text("1 min left")
    send(page, replace(view, minutes_left=0))
    expect(page.locator("#headline")).to_have_text("Last shooter!")
    expect(page.locator("#clock")).to_have_text("Last shooter")


def test_sic_bo_table_is_listed_and_can_be_resumed(home: Page, app: App) -> None:
    press(home, "New table")
    home.get_by_label("Table name").fill("<b>Friday</b>")
    home.get_by_text("More", exact=True).click()
    home.get_by_role("radio", name="Casino").check()
    home.get_by_text("Advanced rules").click()
    home.get_by_label("Field 2 pays").fill("3")  # A rule of craps, which sic bo would refuse.
    home.get_by_role("radio", name="Sic bo").check()
    press(home, "Create table")
    assert " · ".join(english(app.wait_for_stage("lobby")["lobby"]["terms"])).startswith("Sic bo")
    app.start_game()
    home.get_by_role("button", name="Players").wait_for()
    app.call("app/home", {})
    press(home, "Resume <b>Friday</b>")
    home.get_by_role("button", name="Players").wait_for()


def test_first_game_of_the_readme_is_a_practice_table_that_needs_no_key_and_can_be_left(
    tmp_path: Path, visit: Visit
) -> None:
    with App(new_data_dir(tmp_path / "Anna", "open sesame")) as app:
        locked = app.call("app")["error"]
        assert "set BITCRAPS_PASSPHRASE" in app.call("app/tables", {"nickname": "Anna"})["error"]
        press(page := visit(app.link), "Practice with bots")
        expect(page.get_by_role("banner")).to_contain_text("Hand 1 of 5")
        names = {player["name"] for player in app.call("table")["view"]["players"]}
        assert names == {"Anna", "Ben (bot)", "Carla (bot)", "Dmitri (bot)"}
        page.get_by_role("button", name="One roll").click()
        play_one_roll(app.link, page)
        page.locator("#open-players").click()
        press(page, "Leave")
        question = page.get_by_role("alertdialog")
        expect(question).to_contain_text("Practice games are not saved.")
        question.get_by_role("button", name="Leave").click()
        expect(page.get_by_role("button", name="New table")).to_be_visible()
        state = app.call("app")
        assert (state["error"], state["practice"], state["groups"]) == (locked, False, [])
        assert not psutil.Process(app.process.pid).children()


def test_home_leads_to_the_groups_place_and_resumes_only_its_last_game(show: Open) -> None:
    game = EarlierGame(
        id="1", name="Friday", date_ms=1, players=3, winners=(), net=0, can_resume=True,
        has_result=True, has_unsettled_roll=False,
    )  # fmt: skip
    games = tuple(replace(game, id=str(number)) for number in range(4))
    group = HomeGroup(id="g", name="Friday", me=-1, people=(), games=games, results_waiting=0)
    state = AppState(stage="home", has_home=True, nickname="Ben", groups=(group,))
    page = show(state)
    resume = page.get_by_role("button", name="Resume Friday")
    expect(page.locator(".group .list li")).to_have_count(2)
    expect(resume).to_have_count(1)
    expect(page.locator("#game-0")).to_contain_text("Unfinished")
    expect(page.locator("#next-game")).to_have_text("Next gameFriday")  # That game is old.
    place = GroupPlace(id="p", group="g", name="Friday", host="Anna", kind="results")
    send_event(page, "app", replace(state, group_places=(place,)))
    expect(page.locator("#next-game")).to_have_text("Back to the resultsFriday · With Anna")
    expect(resume).to_have_count(0)
    press(page, "Manage games")
    expect(resume).to_have_count(4)
    assert_accessible(page)
    page.evaluate("() => { window.fetch = (url, { body }) => (window.sent = [url, body]); }")
    page.locator("#next-game").click()
    url, body = page.evaluate("window.sent")
    assert url.endswith("app/join")
    assert json.loads(body) == {"nickname": "Ben", "nearby": "p"}


def test_home_counts_waiting_results(start_app: Callable[[str], App], visit: Visit) -> None:
    anna = start_app("Anna")
    anna.open_lobby(rules=UNTIMED_RULES)
    anna.start_game()
    roll_once({anna: {}})
    (group,) = anna.call("app/home", {})["groups"]
    anna.stop()
    missed = result_of("Monday", {"Ben": 5_000})
    missed = replace(missed, summary=replace(missed.summary, group=bytes.fromhex(group["id"])))
    data_dir = DataDir(anna.data_dir)
    store = ResultStore(data_dir.results, load_keys(data_dir.identity).identity.public_key)
    assert store.add(missed, Source.VERIFIED, Keys(bytes(32)).identity.public_key)
    anna.start()
    expect((page := visit(anna.link)).get_by_text("Results to confirm: 1.")).to_be_visible()
    for label in ("Results of Friday", "Review Monday", "Confirm"):
        page.get_by_role("button", name=label).click()
    anna.wait_for(lambda state: not state["groups"][0]["results_waiting"])
