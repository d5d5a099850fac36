"""The owner's questions about a hall and about an address, and the phone that waits for them."""

import re
from collections.abc import Callable

import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from node.views.lobby import AddressView, LobbyPlayer
from node.views.table import MotionView
from node.web.state.app_state import AppState
from tests.node.processes import UNTIMED_RULES
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App
from tests.node.web.conftest import Visit
from tests.node.web.layout import PHONE
from tests.node.web.pages import press, shows
from tests.node.web.phones import ask_for_seat, wait_for_seat
from tests.node.web.staged_tables import (
    FULL_TABLE,
    LOBBY,
    Open,
    send,
    send_event,
    show,
    table_of,
    take_posted,
)

__all__ = ["show"]

pytestmark = pytest.mark.extended

HIDDEN_WITH_FOCUS = """(rows) => rows.filter((row) => {
  row.focus();
  row.scrollIntoView({ block: "nearest" });
  const { x, y, width, height } = row.getBoundingClientRect();
  return !row.contains(document.elementFromPoint(x + width / 2, y + height / 2));
}).map((row) => row.textContent)"""
"""Returns the rows that something covers while they have the focus (WCAG 2.4.11)."""


OFFICE = "192.0.2.7"


def test_phone_beyond_the_limit_of_its_address_waits_in_the_lobby_and_at_the_table(
    visit: Visit, start_app: Callable[..., App]
) -> None:
    anna = start_app("Anna", "--seats-per-address", "1")
    link = anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"]
    link = re.sub(r"//.*?:", "//127.0.0.1:", link, count=1)
    shows(ask_for_seat(visit(link), "Ben"), "You’re in, Ben.")
    host, phone = visit(anna.link), ask_for_seat(visit(link), "Zoe")
    expect(phone.get_by_text("from your address, so Anna has been asked")).to_be_visible()
    assert_accessible(phone)
    expect(host.get_by_text("1 phone has joined from 127.0.0.1,")).to_be_visible()
    anna.start_game()
    wait_for_seat(host)
    shows(phone, "Waiting for a seat.")
    press(host, "Allow more")
    wait_for_seat(phone)


def test_host_answers_both_questions_in_the_lobby(show: Open) -> None:
    office = AddressView(address=OFFICE, names=("Ben", "Cleo"), keys=20, is_asking=True)
    players = (*LOBBY.players, *(LobbyPlayer(name, "phone") for name in office.names))
    lobby = replace(LOBBY, players=players, addresses=(office,), asks_for_hall=True)
    host = show(AppState(stage="lobby", lobby=lobby))
    host.set_viewport_size(PHONE)
    expect(host.get_by_text(f"Shares {OFFICE}")).to_have_count(2)
    assert_accessible(host)
    press(host, "Open the hall")
    assert take_posted(host) == [["hall/approve", {}]]
    send_event(host, "app", AppState(stage="lobby", lobby=replace(lobby, asks_for_hall=False)))
    expect(host.get_by_text(f"20 phones have joined from {OFFICE},")).to_be_visible()
    press(host, "Allow more")
    assert take_posted(host) == [["addresses", {"address": OFFICE, "state": "allowed"}]]


def test_owner_opens_the_hall_and_agrees_to_the_votes_of_another(show: Open) -> None:
    page = show(replace(FULL_TABLE, asks_for_hall=True))
    press(page, "Open the hall")
    assert take_posted(page) == [["hall/approve", {}]]
    hall = MotionView(kind="open_hall", approvers=(1,), needed=2)
    send(page, replace(FULL_TABLE, motions=(hall,)))
    expect(page.get_by_text("voted to let a whole hall of phones in")).to_be_visible()
    press(page, "Agree")
    assert take_posted(page) == [["hall/approve", {}]]

    removal = replace(hall, kind="remove_guests", guests="c", names=("Carla", "Dev"), count=64)
    send(page, replace(FULL_TABLE, motions=(removal,)))
    expect(page.get_by_text("and 62 others")).to_be_visible()
    press(page, "Agree")
    page.locator("#confirm .primary").click()
    assert take_posted(page) == [["operations", {"op": "remove_guests", "guests": "c"}]]


def test_owner_removes_the_phones_of_an_address_and_lets_it_back_in(show: Open) -> None:
    view = table_of(16, me=0)
    office = AddressView(address=OFFICE, names=tuple(each.name for each in view.players[1:]))
    page = show(replace(view, addresses=(office,)))
    page.set_viewport_size(PHONE)
    page.locator("#open-players").click()
    expect(page.get_by_text(f"Shares {OFFICE}")).to_have_count(15)
    assert_accessible(page)
    assert not page.locator(".roster button").evaluate_all(HIDDEN_WITH_FOCUS)
    press(page, f"Remove all: {OFFICE}")
    page.locator("#confirm .primary").click()
    assert take_posted(page) == [["addresses", {"address": OFFICE, "state": "blocked"}]]
    send(page, replace(view, addresses=(AddressView(address=OFFICE, state="blocked"),)))
    press(page, f"Let back in: {OFFICE}")
    assert take_posted(page) == [["addresses", {"address": OFFICE, "state": "limited"}]]
