"""The page's question about unapproved computers, and the screens that name every computer."""

import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from node.views.lobby import LobbyPlayer
from node.views.table import PlayerView
from node.views.unapproved import UnapprovedComputer
from node.web.state.app_state import AppState
from tests.node.processes import UNTIMED_RULES
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import phone_link
from tests.node.web.layout import PHONE
from tests.node.web.pages import press
from tests.node.web.phones import ask_for_seat, wait_for_seat
from tests.node.web.staged_tables import FULL_TABLE, LOBBY, show, take_posted

__all__ = ["show"]

pytestmark = pytest.mark.extended

MASKED = tuple(
    PlayerView(name=f"{name} (table)", stack=0, votes=False, wants_vote=False, is_table=True)
    for name in ("Anna", "Ben")
)


def test_owner_and_phone_wait_until_the_owner_approves_a_newcomer(visit, start_app):
    apps = anna, *others = [start_app(name) for name in ("Anna", "Ben", "Carla", "Dev")]
    state = anna.open_lobby(rules=UNTIMED_RULES)
    for app in others:
        app.call("app/join", {"nickname": app.data_dir.name, "link": state["lobby"]["link"]})
    phone = ask_for_seat(visit(phone_link(state)), "Zoe")
    for app in others:
        app.wait_for(lambda state: state["lobby"] and len(state["lobby"]["players"]) > len(apps))
        app.call("app/ready", {})
    anna.start_game()
    anna.call("operations", {"op": "sit"})
    owner = visit(anna.link)
    for page in owner, phone:
        wait_for_seat(page)
    start_app("Max").call("app/join", {"nickname": "Max", "link": state["lobby"]["link"]})
    expect(owner.get_by_text("wants to join from a computer")).to_be_visible()
    for app in others:
        (request,) = app.wait_for_view(lambda view: view["join_requests"])["join_requests"]
        app.call(f"requests/{request['id']}/approve", {})

    expect(owner.get_by_text("You have not approved the computer Max.")).to_be_visible()
    expect(phone.locator("#primary")).to_contain_text("Waiting for your host")
    expect(phone.get_by_text("until your host approves Max, who could").first).to_be_visible()
    expect(phone.get_by_role("button", name="Approve", exact=True)).to_have_count(0)
    press(owner, "Approve")
    for page in owner, phone:
        expect(page.locator("#primary")).to_contain_text("Pass")


def test_question_names_all_computers_and_lets_bets_come_down(show):
    computers = [UnapprovedComputer(f"{n:064x}", f"Max {n} (table)") for n in range(20)]
    page = show(replace(FULL_TABLE, unapproved=tuple(computers)))
    page.set_viewport_size(PHONE)
    question = page.locator("#overlay .question")
    for text in *(each.name for each in computers), "choose the dice", "stay at risk":
        expect(question).to_contain_text(text)
    expect(question.get_by_role("button")).to_have_text(["Leave", "Approve"])
    assert_accessible(page)

    page.locator("#tool-repeat").click()
    expect(page.get_by_text("You can’t bet until you approve Max 0").first).to_be_attached()
    page.locator("#tool-down").click()
    page.locator("#bet-place-8").dispatch_event("click")
    ((_, operation),) = take_posted(page)
    assert "take_down" in str(operation)
    press(page, "Approve")
    assert take_posted(page) == [["computers/approve", {"keys": [each.key for each in computers]}]]


def test_computer_with_a_players_name_is_counted_and_listed_under_its_own(show):
    page = show(replace(FULL_TABLE, players=(*FULL_TABLE.players, *MASKED)))
    page.locator("#open-players").click()
    expect(page.locator(".roster .who b").nth(-2)).to_have_text("Anna (table)")
    expect(page.get_by_text("10 computers can help to make the dice")).to_contain_text(
        "Ben (table)"
    )


def test_lobby_lists_a_host_that_calls_itself_a_table(show):
    players = LobbyPlayer("Ben (table)", "computer"), LobbyPlayer("Ben", "computer")
    lobby = replace(LOBBY, players=players, is_host=False, is_table=True, you="Ben", count=2)
    page = show(AppState(stage="lobby", lobby=lobby))
    expect(page.locator(".arrivals li").first).to_contain_text("Ben (table)")
