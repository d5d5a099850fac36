"""The owner's questions about a hall and about an address, and the phone that waits for them."""

import json
import re
from collections.abc import Callable
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from playwright.sync_api import expect

from consensus.encoding import digest
from node.group.addresses import SEATS_PER_ADDRESS
from node.group.credentials import pass_digest
from node.replica.genesis import Join
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_join
from tests.node.processes import wait_until
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App
from tests.node.web.conftest import Visit
from tests.node.web.live_client import LiveClient
from tests.node.web.pages import shows
from tests.node.web.phones import ask_for_seat

pytestmark = pytest.mark.extended

HIDDEN_WITH_FOCUS = """(rows) => rows.filter((row) => {
  row.focus();
  row.scrollIntoView({ block: "nearest" });
  const { x, y, width, height } = row.getBoundingClientRect();
  return !row.contains(document.elementFromPoint(x + width / 2, y + height / 2));
}).map((row) => row.textContent)"""
"""Returns the rows that something covers while they have the focus (WCAG 2.4.11)."""


def keys_of(name: str) -> Keys:
    return Keys(digest("phone", name.encode()))


class Door:
    """The guest server of an app that has just opened a lobby. All phones come from 127.0.0.1."""

    def __init__(self, app: App) -> None:
        lobby = app.open_lobby()["lobby"]
        self.invite, self.chain = lobby["link"], lobby["chain"]
        self.link = re.sub(r"//.*?:(\d+)/", r"//127.0.0.1:\1/", self.invite, count=1)
        self.server = urlsplit(self.link).netloc
        (self._secret,) = parse_qs(urlsplit(self.link).fragment)["invite"]

    def ask(self, name: str, seat_pass: str = "") -> Any:
        keys = keys_of(name)
        envelope = sign_join(keys, bytes.fromhex(self.chain), Join(member_of(keys, name), guest=1))
        with LiveClient(self.link, **{"pass": seat_pass}) as client:
            return client.call("join", chain=self.chain, invite=self._secret, envelope=envelope)

    def admit(self, numbers: range, status: str) -> None:
        """Repeat the requests of these phones until each has had an answer with `status`."""
        waiting = [f"Guest {number}" for number in numbers]

        def is_done() -> bool:
            waiting[:] = [name for name in waiting if self.ask(name).get("status") != status]
            return not waiting

        wait_until(is_done)


def test_app_takes_another_limit_for_an_address(
    visit: Visit, start_app: Callable[..., App]
) -> None:
    anna = start_app("Anna", "--seats-per-address", "1")
    door, host = Door(anna), visit(anna.link)
    door.admit(range(1), "seated")
    ask_for_seat(visit(door.link), "Zoe")
    expect(host.get_by_text("1 phone has joined from 127.0.0.1,")).to_be_visible()


def test_host_answers_both_questions_in_the_lobby(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna = start_app("Anna")
    door, host = Door(anna), visit(anna.link)
    door.admit(range(SEATS_PER_ADDRESS), "seated")
    phone = ask_for_seat(visit(door.link), "Zoe")
    expect(phone.get_by_text("from your address, so Anna has been asked")).to_be_visible()
    expect(host.get_by_text("20 phones have joined from 127.0.0.1,")).to_be_visible()
    expect(host.get_by_text("Shares 127.0.0.1").first).to_be_visible()
    assert_accessible(host)
    host.get_by_role("button", name="Allow more").click()
    shows(phone, "You’re in, Zoe.")
    door.admit(range(SEATS_PER_ADDRESS, PARTY_GUESTS_MAX - 1), "seated")
    late = ask_for_seat(visit(door.link), "Late")
    expect(late.get_by_text("All 64 seats for phones are taken, so Anna has")).to_be_visible()
    assert_accessible(late)
    host.get_by_role("button", name="Open the hall").click()
    shows(late, "You’re in, Late.")
    expect(host.locator(".rules")).to_contain_text("Hall")


def test_owners_open_the_hall_and_remove_an_address_at_the_table(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    door = Door(anna)
    ben.join_lobby("Ben", door.invite)
    anna.start_game()
    door.chain = anna.call("table")["chain"]
    door.admit(range(SEATS_PER_ADDRESS), "done")
    host, other = visit(anna.link), visit(ben.link)
    phone = ask_for_seat(visit(door.link), "Zoe")
    shows(phone, "Waiting for a seat.")
    host.get_by_role("button", name="Allow more").wait_for()
    host.get_by_role("button", name="Allow more").click()
    phone.get_by_role("button", name=re.compile(r"^Bet \d+ on Pass")).first.wait_for()
    door.admit(range(SEATS_PER_ADDRESS, PARTY_GUESTS_MAX - 1), "done")
    late = ask_for_seat(visit(door.link), "Late")
    other.get_by_role("button", name="Open the hall").wait_for()
    other.get_by_role("button", name="Open the hall").click()
    expect(host.get_by_text("voted to let a whole hall of phones in")).to_be_visible()
    host.get_by_role("button", name="Agree").click()
    late.get_by_role("button", name=re.compile(r"^Bet \d+ on Pass")).first.wait_for()

    host.locator("#crowd button").click()
    expect(host.get_by_text("Shares 127.0.0.1").first).to_be_visible()
    assert_accessible(host)
    assert not host.locator(".roster button").evaluate_all(HIDDEN_WITH_FOCUS)
    assert "127.0.0.1" not in json.dumps(ben.call("table")["view"]["addresses"])
    host.get_by_role("button", name="Remove all: 127.0.0.1").click()
    host.locator("#confirm .primary").click()
    expect(other.get_by_text("and 62 others")).to_be_visible()
    other.get_by_role("button", name="Agree").click()
    other.locator("#confirm .primary").click()
    expect(host.locator(".roster li")).to_have_count(2)
    assert "removed all phones of your address" in door.ask("Mal")["refused"]
    host.get_by_role("button", name="Let back in: 127.0.0.1").click()
    wait_until(lambda: door.ask("Mal")["status"] == "waiting")


@pytest.mark.process
def test_seat_is_no_address_from_which_more_phones_can_join(
    start_app: Callable[[str], App],
) -> None:
    anna = start_app("Anna")
    door = Door(anna)
    anna.start_game()
    door.chain = anna.call("table")["chain"]
    door.admit(range(SEATS_PER_ADDRESS), "done")
    keys = keys_of("Guest 0")
    proof = keys.identity.public_key + keys.sign_link(pass_digest(door.server))
    assert door.ask("Mal")["held"]
    reply = door.ask("Mal", proof.hex())
    assert reply["status"] == "done" or reply["held"], "the request was queued"
