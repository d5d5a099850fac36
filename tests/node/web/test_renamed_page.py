"""What the pages show of a player who has a new name, and to a latecomer who must confirm."""

import pytest
from msgspec.structs import asdict, replace
from playwright.sync_api import expect

from consensus.crypto.signing import key_id
from node.views.next_game import NextGameView
from tests.node.processes import UNTIMED_RULES
from tests.node.web.apps import phone_link, roll_once, start_together
from tests.node.web.conftest import play_one_roll
from tests.node.web.phones import ask_for_seat, wait_for_seat
from tests.node.web.staged_tables import FULL_TABLE, show
from tests.stress.group_cluster import FRESH_TERMS, seated, settle

__all__ = ["show"]

pytestmark = pytest.mark.extended


def play_and_end(*apps):
    roll_once({app: {"field": 50} for app in apps})
    for app in apps:
        app.call("operations", {"op": "end_game"})
    for app in apps:
        app.wait_for_view(lambda view: view["ended"])


def test_player_who_types_a_new_name_at_home_stays_one_person(visit, start_app):
    apps = anna, ben = start_app("Anna"), start_app("Ben")
    start_together(anna, ben)
    play_and_end(*apps)
    first = anna.call("standings")
    for app in apps:
        app.call("app/home", {})
        app.wait_for_stage("home")
    lobby = anna.open_lobby(group=first["group"]["id"], keep_stacks=True, rules=UNTIMED_RULES)

    host, renamed = visit(anna.link), visit(ben.link)
    renamed.locator("#nickname").fill("Benjamin")
    expect(renamed.get_by_text("Play again keeps the old one")).to_be_visible()
    renamed.get_by_label("Invite link").fill(lobby["lobby"]["link"])
    renamed.get_by_label("Invite link").press("Enter")
    expect(host.locator(".arrivals")).to_contain_text("Benjamin")
    renamed.get_by_role("button", name="Ready").click(timeout=15000)
    ben.wait_for(lambda state: state["lobby"]["agreement"]["has_agreed"])
    expect(host.locator("#lobby")).not_to_contain_text("new device")
    anna.start_game()
    ben.wait_for_stage("table")
    play_and_end(*apps)

    rows = anna.call("standings")["history"]["players"]
    assert {row["name"]: row["games"] for row in rows} == {"Anna": 2, "Benjamin": 2}
    expect(host.locator("#results")).to_contain_text("Benjamin")
    host.wait_for_timeout(2500)
    anna.call("app/home", {})
    expect(host.locator("#home")).to_contain_text("Benjamin")
    expect(host.get_by_text("Ben", exact=True)).to_have_count(0)


def test_phone_that_takes_a_new_name_in_the_next_lobby_keeps_its_row_and_stack(visit, start_app):
    anna = start_app("Anna")
    link = phone_link(anna.open_lobby(rules=UNTIMED_RULES))
    phone = ask_for_seat(visit(link), "Zoe")
    anna.wait_for(lambda state: len(state["lobby"]["players"]) == 2)
    anna.start_game()
    wait_for_seat(phone)
    play_one_roll(link.partition("#")[0], phone)
    anna.call("operations", {"op": "end_game"})
    anna.wait_for_view(lambda view: view["ended"])
    first = anna.call("standings")
    (stack,) = (row["stack"] for row in first["game"]["players"] if row["name"] == "Zoe")
    anna.call("app/home", {})
    anna.wait_for_stage("home")
    lobby = anna.open_lobby(group=first["group"]["id"], keep_stacks=True, rules=UNTIMED_RULES)

    phone.goto("about:blank")
    phone.goto(phone_link(lobby))
    phone.get_by_role("button", name="Leave").click()
    ask_for_seat(phone, "Zoey")
    state = anna.wait_for(lambda state: state["lobby"]["players"][-1]["name"] == "Zoey")
    assert (state["lobby"]["players"][-1]["note"], state["lobby"]["agreement"]["notes"]) == ("", [])
    anna.start_game()
    wait_for_seat(phone)
    expect(phone.locator("#rail .stack strong")).to_have_text(f"{stack:,}")
    rows = anna.call("standings")["history"]["players"]
    assert {row["name"]: row["games"] for row in rows if row["name"] != "Anna"} == {"Zoey": 2}


def test_latecomer_reads_that_it_joins_only_after_confirming(show, monkeypatch):
    monkeypatch.setattr("node.group.next_table.lobby.MEMBERS_MAX", 4)
    _, _, cy, *_, flo = nodes = seated("Ann", "Bob", "Cy", "Di", "Ed", "Flo")
    flo.disk.roster = flo.disk.roster.forget([key_id(cy.identity)])
    flo.cluster.close_links(flo, [cy])
    flo.advance()
    flo.press(FRESH_TERMS)
    settle(*nodes)
    next_game = NextGameView(**asdict(flo.agreement), is_possible=True, is_suggested=True)
    page = show(replace(FULL_TABLE, next_game=next_game))
    choices = page.get_by_role("dialog").locator(".choices")
    expect(choices).to_contain_text("your computer joins only after you confirm")
    expect(choices).not_to_contain_text("by itself")
    expect(choices.locator(".primary strong")).to_have_text("Confirm")
