"""The lobby in a browser: two computers and three phones, up to the start of the game."""

import re
from collections.abc import Callable

import pytest
from playwright.sync_api import Page, expect

from node.game.registry import CHECKING_EDGES
from node.group.roster import load_roster
from node.storage.config import DataDir
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App
from tests.node.web.conftest import Visit
from tests.node.web.pages import shows
from tests.node.web.phones import ask_for_seat

pytestmark = pytest.mark.extended


def test_phones_in_the_lobby_are_seated_at_the_start_without_another_tap(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    link = anna.open_lobby()["lobby"]["link"]
    ben.call("app/join", {"nickname": "Ben", "link": link})
    link = re.sub(r"//.*?:(\d+)/", r"//127.0.0.1:\1/", link, count=1)
    address = link.partition("#")[0]
    host, joiner = visit(anna.link), visit(ben.link)
    shows(joiner, "Welcome, Ben.")

    scanned = ask_for_seat(visit(link), "ben")
    expect(scanned.get_by_role("alert")).to_contain_text("The name ben is taken")
    expect(scanned.locator("#lobby .primary")).to_contain_text("Join as ben 2")
    assert_accessible(scanned)
    shows(ask_for_seat(scanned, "Elena"), "You’re in, Elena.")
    typed, stranger = ask_for_seat(visit(address), "Gus"), ask_for_seat(visit(address), "Eve")
    shows(typed, "Waiting for Anna to let you in.")
    host.get_by_role("button", name="Approve Gus").click()
    shows(typed, "You’re in, Gus.")
    assert_accessible(host)
    host.get_by_role("button", name="Decline Eve").click()
    shows(stranger, "Anna declined your request.")
    stranger.close()
    unwanted = ask_for_seat(visit(link), "Mal")
    shows(unwanted, "You’re in, Mal.")
    host.get_by_role("button", name="Decline Mal").click()
    shows(unwanted, "Anna declined your request.")
    unwanted.close()
    shows(joiner, "4 players are here")
    joiner.get_by_role("button", name="Ready").click()
    expect(host.get_by_text("2 computers: play pauses if one drops.")).to_be_visible()

    host.get_by_role("button", name="Start now").click()
    anna.wait_for_stage("table")
    for page in (host, joiner, scanned, typed):
        page.get_by_role("button", name=re.compile(r"^Bet \d+ on Pass")).wait_for()
    players = ben.call("table")["view"]["players"]
    assert {player["name"] for player in players} == {"Anna", "Ben", "Elena", "Gus"}


def test_joiner_confirms_a_table_that_differs_from_the_one_at_ready(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna, ben, carla, dev = map(start_app, ("Anna", "Ben", "Carla", "Dev"))
    link = anna.open_lobby()["lobby"]["link"]
    ben.call("app/join", {"nickname": "Ben", "link": link})
    host, joiner = visit(anna.link), visit(ben.link)
    expect(joiner.get_by_text("New to you: Anna.")).to_be_visible()
    assert_accessible(joiner)
    for label in ("Ready", "Cancel", "Ready"):
        joiner.get_by_role("button", name=label).click()
    expect(joiner.get_by_text("Waiting for Anna to start")).to_be_visible()

    carla.join_lobby("Carla", link)
    dev.call("app/join", {"nickname": "Dev", "link": link})
    shows(host, "4 players are here")
    host.get_by_role("button", name="Start now").click()
    expect(host.get_by_text("Waiting for Dev to agree.")).to_be_visible()
    assert_accessible(host)
    host.get_by_role("button", name="Start without Dev").click()
    expect(joiner.get_by_text("Carla plays too.")).to_be_visible()
    assert_accessible(joiner)
    assert anna.call("app")["stage"] == "lobby"
    joiner.get_by_role("button", name="Confirm").click()
    ben.wait_for_stage("table")
    players = ben.call("table")["view"]["players"]
    assert {player["name"] for player in players} == {"Anna", "Ben", "Carla"}


def test_host_and_joiner_see_that_unusual_rules_are_being_checked(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    host, joiner = visit(anna.link), visit(ben.link)
    host.get_by_role("button", name="New table").click()
    host.get_by_role("radio", name="Casino").check()
    host.get_by_text("More", exact=True).click()
    host.get_by_label("Field 2 pays").fill("3")
    host.get_by_role("button", name="Create table").click()
    host.get_by_role("status").get_by_text(str(CHECKING_EDGES)).wait_for()

    ben.call("app/join", {"nickname": "Ben", "link": anna.wait_for_stage("lobby")["lobby"]["link"]})
    joiner.get_by_role("button", name="Ready").click()
    joiner.get_by_role("status").get_by_text(str(CHECKING_EDGES)).wait_for()
    host.get_by_role("button", name="Start now").click()
    assert ben.wait_for_stage("table")["progress"] == ""


def test_computer_can_decline_to_serve_phones_before_and_after_the_start(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna, ben, carla = map(start_app, ("Anna", "Ben", "Carla"))
    lobby = anna.open_lobby()["lobby"]
    assert anna.call("app")["backs_up_phones"] is None

    def decline(app: App) -> Page:
        app.call("app/join", {"nickname": app.data_dir.name, "link": lobby["link"]})
        app.wait_for(lambda state: state["backs_up_phones"])
        (page := visit(app.link)).get_by_label("Also serve phones").uncheck()
        app.wait_for(lambda state: state["backs_up_phones"] is False)
        assert_accessible(page)
        return page

    decline(ben).get_by_role("button", name="Ready").click()
    anna.start_game()
    decline(carla)
    for app in anna, ben:
        (request,) = app.wait_for_view(lambda view: view["join_requests"])["join_requests"]
        app.call(f"requests/{request['id']}/approve", {})
    for app in ben, carla:
        app.wait_for_stage("table")
        roster = load_roster(DataDir(app.data_dir).roster(bytes.fromhex(lobby["group"])))
        assert roster.declines_phones


def test_pages_tell_the_truth_about_removals(visit: Visit, start_app: Callable[[str], App]) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    link = anna.open_lobby()["lobby"]["link"]
    phone = ask_for_seat(visit(re.sub(r"//.*?:", "//127.0.0.1:", link, count=1)), "Ann")
    shows(phone, "You’re in, Ann.")
    ben.join_lobby("Ben", link)
    anna.start_game()
    phone.get_by_role("button", name="Invite").click()
    expect(phone.get_by_text("The table may have to approve.")).to_be_visible()
    code = anna.call("table")["guest_invite"]
    expect(phone.locator("#sheet .qr img")).to_have_attribute("src", re.compile(code))

    host = visit(anna.link)
    host.get_by_role("button", name="Players").click()
    anna.call("remove", {"name": "Ann"})
    expect(host.locator("#sheet")).to_contain_text("Removal vote")
    expect(host.locator("#sheet").get_by_text("Ann", exact=True)).to_have_count(1)
    assert anna.call("table")["guest_invite"] not in phone.content()

    anna.call("remove", {"name": "Ben"})
    # The node notices that the link has closed a moment before it concludes that play has stopped.
    ben.wait_for_view(lambda view: view["quorum_shortfall"] and view["next_game"]["removed_by"])
    removed = visit(ben.link)
    shows(removed, "Anna removed you.")
    expect(removed.get_by_role("button", name=re.compile("Continue|Agree"))).to_have_count(0)
    assert "offline" not in removed.locator("body").inner_text().lower()
    old = ben.call("table")["view"]["chain"]
    ben.call("remove", {"name": "Anna"})  # Nobody can take a player's own game away.
    ben.wait_for_view(lambda view: view["chain"] != old or view["next_game"]["is_possible"])


@pytest.mark.parametrize("starts_first", [False, True])
def test_guest_who_changes_browsers_in_the_lobby_keeps_their_name(
    visit: Visit, start_app: Callable[[str], App], starts_first: bool
) -> None:
    anna = start_app("Anna")
    link = re.sub(r"//.*?:", "//127.0.0.1:", anna.open_lobby()["lobby"]["link"], count=1)
    scanner = ask_for_seat(visit(link), "Ben")
    shows(scanner, "You’re in, Ben.")
    scanner.close()
    phone = ask_for_seat(visit(link), "Ben")
    phone.get_by_role("button", name="It’s me").click()
    shows(phone, "Waiting for Anna to let you in.")
    if starts_first:
        anna.start_game()
        (request,) = anna.wait_for_view(lambda view: view["join_requests"])["join_requests"]
        anna.call(f"requests/{request['id']}/approve", {})
    else:
        host = visit(anna.link)
        expect(host.get_by_text("Ben in another browser?")).to_be_visible()
        host.get_by_role("button", name="Approve Ben").click()
        shows(phone, "You’re in, Ben.")
        shows(host, "2 players are here")
        anna.start_game()
    view = anna.wait_for_view(lambda view: len(view["players"]) > 1)
    assert [player["name"] for player in view["players"]] == ["Anna", "Ben"]
    expect(phone.locator("#lobby")).to_have_count(0)
