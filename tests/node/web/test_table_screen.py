"""A host's computer as the table, in a browser: it has the controls, but it is not a player."""

import re
from collections.abc import Callable

import pytest
from msgspec.structs import replace
from playwright.sync_api import Page, expect

from node.group.roster import load_roster
from node.replica.names import table_nickname
from node.results.result_store import ResultStore, Source
from node.storage.config import DataDir
from node.storage.keystore import load_keys
from tests.node.results.summaries import result_of
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import UNTIMED_RULES, App, State, roll_once
from tests.node.web.conftest import Visit, play_one_roll
from tests.node.web.layout import SIZES, WIDE
from tests.node.web.pages import shows
from tests.node.web.phones import ask_for_seat

pytestmark = pytest.mark.extended


def phone_link(state: State) -> str:
    return re.sub(r"//.*?:(\d+)/", r"//127.0.0.1:\1/", state["lobby"]["link"], count=1)


def end_game(app: App) -> State:
    """End the game, and return its group as Home lists it."""
    app.call("operations", {"op": "end_game"})
    app.wait_for_view(lambda view: view["ended"])
    group: State = app.call("app/home", {})["groups"][0]
    return group


def wait_for_seat(phone: Page) -> None:
    phone.locator("#players .me:not(.watching)").wait_for()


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
    for page, row in (screen, "Anna"), (phone, "Anna (you)"):
        expect(page.locator(".arrivals .who")).to_have_text([row])
        expect(page.get_by_role("heading", name="1 player is here")).to_be_visible()
    assert "Anna is here on another" in anna.call("app/use-as-table", {"on": False})["error"]
    assert_accessible(screen)
    screen.get_by_role("button", name="Start now").click()
    names = screen.locator(".big-screen #players .player-name b")
    expect(names).to_have_text(["Anna"], timeout=40_000)
    expect(screen.locator("#join-code img")).to_be_visible()
    play_one_roll(anna.link, phone)
    assert_accessible(screen)
    phone.locator("#open-players").click()
    expect(phone.locator(".roster .who b")).to_have_text(["Anna’s computer", "Anna (you)"])
    expect(phone.locator(".roster .net")).to_have_count(1)
    phone.keyboard.press("Escape")

    late = ask_for_seat(visit(link.partition("#")[0]), "Gus")
    screen.get_by_role("button", name="Approve").click()
    wait_for_seat(late)
    late.locator("#bet-field").click()  # Somebody who has only watched is in no result.
    expect(late.locator("#bet-field .my-chip")).to_be_visible()
    play_one_roll(anna.link, phone, late)
    screen.get_by_role("button", name="Pause").click()
    expect(phone.locator("#primary")).to_contain_text("Paused")
    screen.locator("#screen-controls").get_by_role("button", name="Resume").click()
    expect(phone.locator("#primary")).not_to_contain_text("Paused")
    screen.get_by_role("button", name="End game").click()
    screen.get_by_role("alertdialog").get_by_role("button", name="End game").click()
    for page in (screen, phone):
        expect(page.locator(".leaders")).to_contain_text("Anna")
        expect(page.locator(".leaders")).not_to_contain_text("(table)")
    expect(screen.locator("#results .join-code img")).to_be_in_viewport()
    history = anna.call("report")["standings"]["history"]
    assert {player["name"] for player in history["players"]} == {"Anna", "Gus"}

    screen.get_by_role("button", name="Play again").click()
    wait_for_seat(phone)
    expect(names).to_have_count(2, timeout=40_000)
    assert not anna.call("table")["view"]["players"][0]["seated"]

    for page in (screen, phone, late):
        page.goto("about:blank")
    anna.kill()
    anna.start()
    screen.goto(anna.link)
    expect(screen.locator("#screen-controls")).to_be_visible(timeout=40_000)


def test_phones_start_the_match_and_the_next_one(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna = start_app("Anna")
    link = phone_link(anna.open_lobby(rules=UNTIMED_RULES | {"hands": "1"}))
    anna.call("app/use-as-table", {"on": True})
    screen = visit(anna.link)
    screen.set_viewport_size(WIDE)
    ben = ask_for_seat(visit(link), "Ben")
    expect(screen.get_by_text("Ben can start the game by phone.")).to_be_visible()
    cleo = ask_for_seat(visit(link), "Cleo")
    expect(cleo.get_by_text("Waiting for Ben to start…")).to_be_visible()
    switch = screen.get_by_role("switch", name="Let phones start games")
    switch.click()
    expect(ben.get_by_text("Waiting for Anna to start…")).to_be_visible()
    switch.click()
    ben.set_viewport_size({"width": 320, "height": 460})
    expect(ben.get_by_role("button", name="Start now")).to_be_in_viewport(ratio=0.99)
    ben.get_by_role("button", name="Start now").click()
    anna.wait_for_stage("table")
    first = anna.wait_for_view(
        lambda view: sum(player["seated"] for player in view["players"]) == 2
    )
    while not anna.call("table")["view"]["ended"]:
        play_one_roll(anna.link, ben, cleo)

    expect(screen.get_by_text("The next match starts when most players tap Again.")).to_be_visible()
    expect(screen.locator("#results footer")).not_to_contain_text("Computers")
    screen.evaluate("window.isSamePage = true")
    expect(ben.get_by_role("button", name="Again")).to_be_in_viewport(ratio=0.99)
    ben.get_by_role("button", name="Again").click()
    for page in screen, ben, cleo:
        expect(page.get_by_text("Tapped Again: Ben. 1 more player is needed.")).to_be_visible()
    expect(ben.get_by_text("Tapped Again: Ben.")).to_be_in_viewport(ratio=0.99)
    assert_accessible(screen)
    cleo.get_by_role("button", name="Again").click()
    anna.wait_for_view(
        lambda view: (
            view["chain"] != first["chain"] and sum(p["seated"] for p in view["players"]) > 1
        )
    )
    expect(screen.locator("#screen-controls")).to_be_visible()
    assert screen.evaluate("window.isSamePage"), "a reload would turn the sound off"
    assert not anna.call("table")["view"]["players"][0]["seated"]

    anna.call("operations", {"op": "end_game"})
    expect(ben.get_by_text("Stay here to join the next game.")).to_be_visible()
    for page in screen, ben, cleo:
        page.goto("about:blank")
    anna.stop()
    anna.start()
    assert anna.open_lobby()["lobby"]["is_table"], "also at the table of a new group"


@pytest.mark.parametrize("is_late", [False, True], ids=["in the lobby", "late"])
def test_host_is_one_person_on_her_computer_and_on_her_phone(
    visit: Visit, start_app: Callable[[str], App], is_late: bool
) -> None:
    anna = start_app("Anna")
    anna.open_lobby(rules=UNTIMED_RULES)
    anna.start_game()
    roll_once({anna: {"field": 100}})
    group = end_game(anna)["id"]

    link = phone_link(anna.open_lobby(rules=UNTIMED_RULES, group=group))
    anna.call("app/use-as-table", {"on": True})
    if is_late:
        anna.start_game()
    phone = ask_for_seat(visit(link), "Anna")
    if is_late:
        (request,) = anna.wait_for_view(lambda view: view["join_requests"])["join_requests"]
        assert not request["approved"]
        anna.call(f"requests/{request['id']}/approve", {})
    else:
        shows(phone, "You’re in, Anna.")
        anna.start_game()
    wait_for_seat(phone)
    play_one_roll(anna.link, phone)
    anna.call("remove", {"name": "Anna"})
    roster = load_roster(DataDir(anna.data_dir).roster(bytes.fromhex(group)))
    assert [entry.guest for entry in roster.removed] == [1]
    anna.call("let-back", {"name": "Anna"})
    phone.close()
    assert [(row["name"], row["games"]) for row in end_game(anna)["people"]] == [("Anna", 2)]

    anna.stop()
    anna.start()
    assert anna.open_lobby(rules=UNTIMED_RULES, group=group)["lobby"]["is_table"]
    anna.call("app/use-as-table", {"on": False})
    anna.start_game()
    roll_once({anna: {"field": 100}})
    assert [(row["name"], row["games"]) for row in end_game(anna)["people"]] == [("Anna", 3)]


@pytest.mark.process
def test_table_stays_one_after_continue_and_is_listed_once_it_bets(
    start_app: Callable[[str], App],
) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    link = anna.open_lobby("Annabella Maria Rossi", rules=UNTIMED_RULES)["lobby"]["link"]
    ben.join_lobby("Ben", link)
    anna.call("app/use-as-table", {"on": True})
    ben.wait_for(lambda state: state["lobby"]["is_table"])
    anna.call("app/start", {})
    changed = ben.wait_for(lambda state: state["lobby"]["agreement"]["must_confirm"])
    ben.call("app/ready", {"shown": changed["lobby"]["agreement"]["shown"]})
    assert [app.wait_for_stage("table")["is_table"] for app in (anna, ben)] == [True, False]
    roll_once({ben: {"field": 100}})
    assert ben.call("table")["totals"]["players"] == 1
    assert [row["name"] for row in ben.call("standings")["game"]["players"]] == ["Ben"]

    first = anna.wait_for_view(lambda view: view["rolls"])["chain"]
    anna.call("remove", {"name": "Ben"})
    view = anna.wait_for_view(lambda view: view["chain"] != first)
    assert [player["is_table"] for player in view["players"] if not player["removed"]] == [True]
    roll_once({anna: {"field": 100}})
    assert anna.call("table")["totals"]["players"] == 1
    assert {row["name"] for row in end_game(anna)["people"]} == {"Annabella Maria (table)", "Ben"}


@pytest.mark.process
def test_phone_that_waits_in_a_lobby_with_other_rules_is_seated_at_start(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna = start_app("Anna")
    phone = ask_for_seat(visit(phone_link(anna.open_lobby(rules=UNTIMED_RULES))), "Ben")
    anna.call("app/use-as-table", {"on": True})
    shows(phone, "You’re in, Ben.")
    anna.start_game()
    wait_for_seat(phone)
    play_one_roll(anna.link, phone)
    phone.goto("about:blank")  # An open page would ask the lobby for its table, and log the 503.
    link = phone_link(anna.open_lobby(buy_in=2_000, group=end_game(anna)["id"]))
    phone.goto(link)
    shows(phone, "You’re in, Ben.")
    expect(phone.locator("#lobby")).to_contain_text("Buy-in 2,000")
    anna.start_game()
    expect(phone.locator("#rail .stack strong")).to_have_text("2,000")


@pytest.mark.process
def test_home_counts_only_the_owners_row_for_a_table_with_a_shortened_name(
    start_app: Callable[[str], App],
) -> None:
    anna, name = start_app("Anna"), "Annabella Maria Rossi"
    data_dir = DataDir(anna.data_dir)
    anna.open_lobby(name)
    anna.stop()
    me = load_keys(data_dir.identity).identity.public_key
    result = result_of("first", {table_nickname(name): 0, name: 30, f"{name}/false": 900})
    table, *phones = result.summary.players
    summary = replace(result.summary, players=(replace(table, identity=me), *phones))
    ResultStore(data_dir.results, me).add(replace(result, summary=summary), Source.OWN)
    anna.start()
    (group,) = anna.wait_for(lambda state: state["groups"])["groups"]
    assert group["people"][group["me"]]["name"] == name
