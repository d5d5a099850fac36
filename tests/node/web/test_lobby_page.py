"""The lobby in a browser: two computers and three phones, up to the start of the game."""

import re
from collections.abc import Callable
from itertools import dropwhile
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from node.game.registry import CHECKING_EDGES
from node.settings.new_table import table_form
from node.texts import Text
from node.views.lobby import Agreement, LobbyPlayer
from node.web.state.app_state import AppState
from tests.node.processes import UNTIMED_RULES
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App
from tests.node.web.conftest import Visit
from tests.node.web.pages import shows
from tests.node.web.phones import ask_for_seat
from tests.node.web.staged_tables import LOBBY, Open, send_event, show, take_posted

__all__ = ["show"]

pytestmark = pytest.mark.extended


def test_phones_in_the_lobby_are_seated_at_the_start_without_another_tap(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    link = anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"]
    ben.call("app/join", {"nickname": "Ben", "link": link})
    link = re.sub(r"//.*?:(\d+)/", r"//127.0.0.1:\1/", link, count=1)
    address = link.partition("#")[0]
    host, joiner = visit(anna.link), visit(ben.link)
    shows(joiner, "Welcome, Ben.")
    expect(joiner.get_by_text("New to you: Anna.")).to_be_visible()

    scanned = ask_for_seat(visit(link), "ben")
    expect(scanned.get_by_role("alert")).to_contain_text("The name ben is taken")
    expect(scanned.locator("#lobby .primary")).to_contain_text("Join as ben 2")
    assert_accessible(scanned)
    shows(ask_for_seat(scanned, "Elena"), "You’re in, Elena.")
    scanned.close()
    scanned = ask_for_seat(visit(link), "Elena")
    scanned.get_by_role("button", name="It’s me").click()
    expect(host.get_by_text("Elena in another browser?")).to_be_visible()
    host.get_by_role("button", name="Approve Elena").click()
    expect(host.locator(".requests li")).to_have_count(0)  # A row that changes ignores Approve.
    shows(scanned, "You’re in, Elena.")
    typed = ask_for_seat(visit(address), "Gus")
    shows(typed, "Waiting for Anna to let you in.")
    stranger = ask_for_seat(visit(address), "Eve")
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


NAMES = ("Anna", "Ben", "Carla", "Dev")
COMPUTERS = tuple(LobbyPlayer(name, "computer") for name in NAMES)
JOINED = replace(LOBBY, you="Ben", is_host=False, players=COMPUTERS[:2])


def test_joiner_confirms_a_table_that_differs_from_the_one_at_ready(show: Open) -> None:
    def send_agreement(**changes: Any) -> None:
        lobby = replace(JOINED, agreement=replace(first, **changes))
        send_event(page, "app", AppState(stage="lobby", lobby=lobby))

    first = Agreement(shown="first", computers=NAMES[:2])
    page = show(AppState(stage="lobby", lobby=replace(JOINED, agreement=first)))
    page.get_by_role("button", name="Ready").click()
    assert take_posted(page) == [["app/ready", {"shown": "first"}]]
    send_agreement(has_agreed=True)
    expect(page.get_by_text("Waiting for Anna to start")).to_be_visible()
    page.get_by_role("button", name="Cancel").click()
    assert take_posted(page) == [["app/cancel", {}]]

    note = Text("note_plays_too", {"name": "Carla"})
    send_agreement(
        shown="second", computers=NAMES[:3], has_agreed=True, must_confirm=True, notes=(note,)
    )
    expect(page.get_by_text("Carla plays too.")).to_be_visible()
    assert_accessible(page)
    page.get_by_role("button", name="Confirm").click()
    assert take_posted(page) == [["app/ready", {"shown": "second"}]]


def test_host_starts_without_a_computer_that_does_not_agree(show: Open) -> None:
    agreement = Agreement(shown="seen", computers=NAMES, has_agreed=True, waiting_for=("Dev",))
    lobby = replace(LOBBY, players=COMPUTERS, agreement=agreement)
    page = show(AppState(stage="lobby", lobby=lobby))
    expect(page.get_by_text("Waiting for Dev to agree.")).to_be_visible()
    page.get_by_role("button", name="Start without Dev").click()
    assert take_posted(page) == [["app/start", {"shown": "seen", "without": ["Dev"]}]]


def test_host_and_joiner_see_that_unusual_rules_are_being_checked(show: Open) -> None:
    home = AppState(stage="home", has_home=True, nickname="Anna")
    page = show(home)
    form = msgspec.json.encode(table_form()).decode()
    page.evaluate("(form) => { window.fetch = async () => new Response(form); }", form)
    page.get_by_role("button", name="New table").click()
    expect(page.get_by_role("button", name="Create table")).to_be_visible()
    send_event(page, "app", replace(home, progress=CHECKING_EDGES))
    expect(page.get_by_role("status").get_by_text(str(CHECKING_EDGES))).to_be_visible()
    send_event(page, "app", AppState(stage="lobby", lobby=JOINED, progress=CHECKING_EDGES))
    expect(page.locator("#lobby").get_by_text(str(CHECKING_EDGES))).to_be_visible()


def test_computer_can_decline_to_serve_phones_in_the_lobby_and_while_it_waits(show: Open) -> None:
    page = show(AppState(stage="lobby", lobby=JOINED, backs_up_phones=True))
    option = page.get_by_label("Also serve phones")
    expect(option).to_be_checked()
    option.click()
    assert take_posted(page) == [["app/phones", {"allows": False}]]
    send_event(page, "app", AppState(stage="joining", backs_up_phones=False))
    expect(page.get_by_role("button", name="Cancel")).to_be_visible()
    expect(option).not_to_be_checked()
    assert_accessible(page)
    option.click()
    assert take_posted(page) == [["app/phones", {"allows": True}]]


RECORD_TEXTS = """() => {
    window.texts = [];
    const options = {childList: true, subtree: true, characterData: true, attributes: true};
    new MutationObserver(() => texts.push(document.body.innerText)).observe(document.body, options);
}"""


def test_pages_tell_the_truth_about_removals(visit: Visit, start_app: Callable[[str], App]) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    link = anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"]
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

    removed = visit(ben.link)
    removed.get_by_role("button", name="Players").wait_for()
    removed.evaluate(RECORD_TEXTS)
    anna.call("remove", {"name": "Ben"})
    shows(removed, "Anna removed you.")
    ben.wait_for_view(lambda view: view["quorum_shortfall"])  # Anna has moved on.
    shows(removed, "Anna removed you.")
    texts = removed.evaluate("window.texts")
    since = list(dropwhile(lambda text: "Anna removed you." not in text, texts))
    assert since
    assert all("Anna removed you." in text and "Waiting for Anna" not in text for text in since)
    expect(removed.get_by_role("button", name=re.compile("Continue|Agree"))).to_have_count(0)
    assert not re.search("not connected|no signal", removed.locator("body").inner_text().lower())
    old = ben.call("table")["view"]["chain"]
    ben.call("remove", {"name": "Anna"})  # Nobody can take a player's own game away.
    ben.wait_for_view(lambda view: view["chain"] != old or view["next_game"]["is_possible"])


def test_guest_who_changes_browsers_just_before_the_start_keeps_their_name(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna = start_app("Anna")
    link = re.sub(
        r"//.*?:", "//127.0.0.1:", anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"], count=1
    )
    scanner = ask_for_seat(visit(link), "Ben")
    shows(scanner, "You’re in, Ben.")
    scanner.close()
    phone = ask_for_seat(visit(link), "Ben")
    phone.get_by_role("button", name="It’s me").click()
    shows(phone, "Waiting for Anna to let you in.")
    anna.start_game()
    (request,) = anna.wait_for_view(lambda view: view["join_requests"])["join_requests"]
    anna.call(f"requests/{request['id']}/approve", {})
    view = anna.wait_for_view(lambda view: len(view["players"]) > 1)
    assert [player["name"] for player in view["players"]] == ["Anna", "Ben"]
    expect(phone.locator("#lobby")).to_have_count(0)


def test_host_sees_who_waits_because_the_lobby_is_full(show: Open) -> None:
    seated = (*LOBBY.players, LobbyPlayer("Ben", "computer", "1"))
    players = (*seated, LobbyPlayer("Cy", "computer", "2", is_latecomer=True))
    lobby = replace(LOBBY, players=players, agreement=Agreement(computers=("Anna", "Ben")))
    page = show(AppState(stage="lobby", lobby=lobby))
    rows = page.locator(".arrivals .who")
    expect(rows).to_have_text(["Anna (you)", "Ben", "CyLobby full: joins after the start"])
    expect(page.locator(".arrivals .down")).to_have_count(0)
    expect(page.locator(".agreement")).to_be_empty()  # The rows name the computers already.


def test_ninth_player_is_welcomed_with_a_chip_in_their_color(show: Open) -> None:
    players = tuple(LobbyPlayer(f"P{n}", "computer") for n in range(9))
    lobby = replace(LOBBY, is_host=False, you="P8", players=players)
    page = show(AppState(stage="lobby", lobby=lobby))
    avatar = page.locator(".arrivals .avatar").last
    color = avatar.evaluate("(avatar) => getComputedStyle(avatar).backgroundColor")
    expect(page.locator(".hero")).to_have_css("background-color", color)
