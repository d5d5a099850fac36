"""Browser tests of the app's home screen and its New table form."""

import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from msgspec.structs import replace
from playwright.sync_api import Browser, Page, expect

from node.results.result_store import ResultStore, Source
from node.storage.config import DataDir
from tests.english import english
from tests.node.processes import wait_until
from tests.node.results.summaries import result_of
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import TIMEOUT_SECONDS, App, State, roll_once, running_app
from tests.node.web.conftest import Visit, play_one_roll, store_table
from tests.node.web.pages import press

pytestmark = pytest.mark.extended

TIMEOUT_MS = TIMEOUT_SECONDS * 1000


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
        context.set_default_timeout(TIMEOUT_MS)
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto(app.link)
        page.get_by_role("button", name="New table").wait_for()
        yield page
    app.call("app/home", {})
    assert errors == []


def expect_alert(page: Page, text: str) -> None:
    expect(page.get_by_role("alert").filter(has_text=text)).to_be_visible()


def test_back_returns_from_the_form_to_home(home: Page) -> None:
    home.get_by_label("Your name").fill("Anna")
    press(home, "New table")
    expect(home.get_by_label("Table name")).to_be_visible()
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


def test_refused_form_names_the_value_and_keeps_the_entries(home: Page, app: App) -> None:
    press(home, "New table")
    expect(home.locator(".preset b:visible")).to_have_text(["Match", "Casino"])
    home.get_by_text("More", exact=True).click()
    home.get_by_role("radio", name="Friendly").check()
    odds = home.get_by_label("Max odds")
    expect(odds).to_have_value("10x")
    odds.fill("lots")
    home.get_by_label("Buy-in").fill("2.5")
    press(home, "Create table")
    expect_alert(home, "Buy-in must be a whole number")
    home.get_by_label("Buy-in").fill("2,500")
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
    expect(home.locator("#rule-minutes, #table-min_bet, #rule-vig_on_win")).to_have_count(0)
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
    expect(home.locator("#home .primary")).to_have_text("Next gameMonday")
    home.locator("#home .primary").click()
    for name in ("Crapless", "Fast"):  # More is open, because it has the chosen format.
        expect(home.get_by_role("radio", name=name)).to_be_checked()
    expect(home.locator("#rule-rebuys_max")).to_have_value("1")
    press(home, "Create table")
    lobby = app.wait_for_stage("lobby")["lobby"]
    assert (lobby["group"], lobby["terms"]) == (last["group"], last["terms"])


@pytest.mark.long
def test_game_with_a_length_calls_the_last_shooter_and_ends_with_that_hand(
    home: Page, app: App
) -> None:
    press(home, "New table")
    home.get_by_role("radio", name="Casino").check()
    home.get_by_text("More", exact=True).click()
    home.locator("#rule-minutes").fill("1")
    home.get_by_role("radio", name="Friendly").check()
    expect(home.get_by_text("Last shooter after 1 min of play")).to_be_visible()
    home.get_by_role("radio", name="Relaxed").check()
    press(home, "Create table")
    assert " · ".join(english(app.wait_for_stage("lobby")["lobby"]["terms"])).endswith(" · 1 min")
    app.start_game()
    with home.expect_popup() as opened:
        press(home, "Open the big screen")
    pages = home, opened.value
    for page in pages:
        expect(page.locator("#clock")).to_have_text("1 min left")

    def roll() -> State:
        """Bet on the Field, and on Pass if it is open. Roll, and return the next view."""
        rolls = app.call("table")["view"]["rolls"]
        app.call(
            "operations", [{"op": "bet", "bet": name, "amount": 5} for name in ("pass", "field")]
        )
        wait_until(lambda: not app.call("operations", {"op": "roll"})[0]["refused"])
        return app.wait_for_view(lambda view: view["rolls"] > rolls)

    # The first bet starts the clock. A later one keeps the automatic roll from hiding the call.
    bet = {"op": "bet", "bet": "field", "amount": 5}
    for operation in {"op": "sit"}, bet, {"op": "take_down", "bet": "field"}:
        app.call("operations", operation)
    home.wait_for_timeout(30_000)
    assert not app.call("operations", bet)[0]["refused"]
    for page in pages:
        expect(page.locator("#headline")).to_have_text("Last shooter!", timeout=2 * TIMEOUT_MS)
        expect(page.locator("#clock")).to_have_text("Last shooter")
    assert_accessible(home)
    while not (view := roll())["ended"]:
        pass
    assert sum(view["recent_rolls"][-1]["dice"]) == 7
    for page in pages:
        expect(page.locator("#results h1")).to_have_text(
            re.compile("Anna played alone|breaks even")
        )
    press(home, "Keep stacks and continue")
    later = app.wait_for_view(lambda later: later["chain"] != view["chain"])
    assert (later["minutes_left"], later["players"][0]["stack"]) == (1, view["players"][0]["stack"])


def test_form_offers_internet_play_and_says_why_it_is_unavailable(home: Page) -> None:
    press(home, "New table")
    expect(home.get_by_role("radio", name="This Wi-Fi")).to_be_checked()
    home.get_by_role("radio", name="Over the internet").check()
    expect(home.get_by_text("turns the built-in relays off")).to_be_visible()
    assert_accessible(home)


@pytest.mark.long
def test_sic_bo_table_is_listed_and_can_be_resumed(home: Page, app: App) -> None:
    press(home, "New table")
    home.get_by_label("Table name").fill("<b>Friday</b>")
    home.get_by_text("More", exact=True).click()
    home.get_by_label("Field 2 pays").fill("3")  # A rule of craps, which sic bo would refuse.
    home.get_by_role("radio", name="Sic bo").check()
    press(home, "Create table")
    assert " · ".join(english(app.wait_for_stage("lobby")["lobby"]["terms"])).startswith("Sic bo")
    app.start_game()
    home.get_by_role("button", name="Players").wait_for()
    app.call("app/home", {})
    press(home, "Resume <b>Friday</b>")
    home.get_by_role("button", name="Players").wait_for()


@pytest.mark.long
def test_first_game_of_the_readme_is_a_practice_table_that_can_be_left(
    home: Page, app: App
) -> None:
    home.get_by_label("Your name").fill("Anna")
    press(home, "Practice with bots")
    expect(home.get_by_role("banner")).to_contain_text("Hand 1 of 5", timeout=TIMEOUT_MS)
    home.get_by_role("button", name="One roll").click()
    play_one_roll(app.link, home)
    home.locator("#open-players").click()
    press(home, "Leave")
    question = home.get_by_role("alertdialog")
    expect(question).to_contain_text("Practice games are not saved.")
    question.get_by_role("button", name="Leave").click()
    expect(home.get_by_role("button", name="New table")).to_be_visible()
    expect(home.locator(".error:not(:empty)")).to_have_count(0)


def test_home_counts_waiting_results_and_does_not_offer_a_game_that_removed_the_player(
    tmp_path: Path, visit: Visit
) -> None:
    data_dirs = {name: tmp_path / name for name in ("Anna", "Ben", "Carla", "Dev")}
    keys = store_table(data_dirs)
    with ExitStack() as stack:
        anna, *others = apps = [stack.enter_context(App(path)) for path in data_dirs.values()]
        for app in apps:
            app.call("app/resume", {"id": app.call("app")["groups"][0]["games"][0]["id"]})
            app.wait_for_stage("table")
        roll_once({app: {} for app in apps})
        for app in others:
            app.call("remove", {"name": "Anna"})
        (group,) = anna.wait_for_stage("home")["groups"]
        assert [game["can_resume"] for game in group["games"]] == [False]
        assert group["results_waiting"] == 0

        anna.stop()
        missed = result_of("Monday", {"Ben": 5_000})
        missed = replace(missed, summary=replace(missed.summary, group=bytes.fromhex(group["id"])))
        store = ResultStore(DataDir(anna.data_dir).results, keys["Anna"].identity.public_key)
        assert store.add(missed, Source.VERIFIED, keys["Ben"].identity.public_key)
        anna.start()
        expect((page := visit(anna.link)).get_by_text("Results to confirm: 1.")).to_be_visible()
        for label in ("Results of Friday", "Review Monday", "Confirm"):
            page.get_by_role("button", name=label).click()
        anna.wait_for(lambda state: not state["groups"][0]["results_waiting"])
