"""Joining as a guest in a browser: the guest invite, approval, restarts and keys."""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

import pytest
from playwright.sync_api import expect

from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir
from tests.harness.ports import free_ports
from tests.node.processes import UNTIMED_RULES, run_checked, wait_until
from tests.node.web.apps import App, fetch
from tests.node.web.conftest import (
    GUEST_INVITES,
    ROLLED_BY_ANNA,
    Party,
    Visit,
    play_one_roll,
    read_guest_url,
    start_node,
    store_table,
)
from tests.node.web.interception import Interceptor
from tests.node.web.pages import shows
from tests.node.web.phones import ask_for_seat

pytestmark = [pytest.mark.extended, pytest.mark.page_modules]


@pytest.mark.process
def test_guest_server_reveals_the_invite_to_nobody(party: Party) -> None:
    invite = GUEST_INVITES[party.guest_url]
    assert invite not in json.dumps(fetch(f"{party.guest_url}api/v1/table")[1])

    def qr_code(query: str) -> bytes:
        with urlopen(f"{party.guest_url}guests.svg?invite={query}") as response:
            return bytes(response.read())

    assert qr_code("") == qr_code("%C3%A4") == qr_code(invite[:-1]) != qr_code(invite)


@pytest.mark.process
def test_qr_code_of_a_link_that_has_ended_is_blank(party: Party) -> None:
    with urlopen(f"{party.guest_url}guests.svg?link=https://example.org/earlier") as response:
        assert response.read() == b'<svg xmlns="http://www.w3.org/2000/svg"/>'


def test_guest_without_the_invite_waits_until_the_host_approves(
    visit: Visit, private_party: Party
) -> None:
    party = private_party
    host, phone = visit(party.host), visit(f"{party.guest_url}#invite=wrong")
    ask_for_seat(phone, "\u0301" * 24)
    expect(phone.get_by_role("alert")).to_contain_text("without a visible character before it")
    ask_for_seat(phone, "Uma")
    expect(phone.get_by_role("heading", level=1)).to_have_text("Waiting for Anna to let you in.")
    with Interceptor(phone).expect("join"):  # It asks again.
        phone.reload()
    host.get_by_role("button", name="Invite").click()
    assert GUEST_INVITES[party.guest_url] in str(host.locator("#sheet img").get_attribute("src"))
    request = host.get_by_role("group", name=re.compile("^Uma wants to join.*without"))
    request.get_by_role("button", name="Approve").click()
    expect(phone.locator("#players .me")).to_contain_text("You")


def test_waiting_phone_does_not_ask_for_the_seat_of_a_namesake_who_got_in_first(
    visit: Visit, private_party: Party
) -> None:
    guest_url = private_party.guest_url
    typed = ask_for_seat(visit(guest_url), "Bob")
    shows(typed, "Waiting for Anna to let you in.")
    typed.goto("about:blank")
    scanned = ask_for_seat(visit(f"{guest_url}#invite={GUEST_INVITES[guest_url]}"), "Bob")
    expect(scanned.locator("#players .me")).to_contain_text("You")
    typed.goto(guest_url)
    typed.get_by_role("button", name="Join as Bob 2").click()
    shows(typed, "Waiting for Anna to let you in.")
    base, _, token = private_party.host.partition("#")

    def applicants() -> list[str]:
        view = fetch(f"{base}api/v1/table", Authorization=f"Bearer {token}")[1]["view"]
        return [request["name"] for request in view["join_requests"]]

    wait_until(lambda: applicants() == ["Bob 2"])


@pytest.mark.usefixtures("hasty_nodes")
def test_removed_phone_does_not_come_back_through_the_qr_code(
    visit: Visit, private_party: Party, tmp_path: Path
) -> None:
    data, guest_url = ("--data", tmp_path / "anna"), private_party.guest_url
    link = f"{guest_url}#invite={GUEST_INVITES[guest_url]}"
    phone = ask_for_seat(visit(link), "Gina")
    expect(phone.locator("#players .me")).to_contain_text("You")
    run_checked("play", *data, "-c", "remove Gina")
    shows(phone, "You have been removed.")
    run_checked("play", *data, "-c", "end game")
    run_checked("play", *data, "-c", "new game")
    expect(ask_for_seat(phone, "Gina").get_by_role("alert")).to_contain_text("has removed you")


def test_phone_sleeps_through_the_start_and_a_new_link_and_needs_no_tap(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna = start_app("Anna")
    link = anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"]
    phone = visit(link)
    shows(ask_for_seat(phone, "Gus"), "You’re in, Gus.")
    phone.get_by_role("button", name="Leave").click()
    anna.wait_for(lambda state: len(state["lobby"]["players"]) == 1)
    shows(ask_for_seat(phone, "Gina"), "You’re in, Gina.")
    phone.goto("about:blank")  # A phone may also discard a sleeping tab.
    anna.start_game()
    assert "invite" in anna.call("invite/reset", {})
    phone.goto(link)
    expect(phone.locator("#players .me:not(.watching)")).to_be_visible()
    play_one_roll(anna.link, phone)

    phone.goto("about:blank")
    anna.call("operations", {"op": "end_game"})
    anna.wait_for_view(lambda view: view["ended"])
    anna.call("app/home", {})
    (group,) = anna.wait_for(lambda state: state["groups"])["groups"]
    anna.open_lobby(rules=UNTIMED_RULES, group=group["id"])
    phone.goto(link)
    shows(phone, "You’re in, Gina.")
    anna.kill()
    shows(phone, "Can’t reach Anna’s lobby.")


@contextmanager
def node_with_guests(data_dir: DataDir) -> Iterator[str]:
    """Run a node, yield the URL of its guest server, and then kill the node."""
    options = ("--guests", "--admit-all", "--exit-on-eof")
    with start_node("run", "--data", data_dir.root, *options) as node:
        try:
            yield read_guest_url(node)
        finally:
            node.kill()


def new_table(root: Path, guest_port: int) -> DataDir:
    """Create a data directory with a table in a group of its own and this port for guests."""
    store_table({"Anna": root}, group=root.name.encode().ljust(16))
    data_dir = DataDir(root)
    update_app_settings(data_dir, guest_port=guest_port)
    return data_dir


def test_page_outlasts_restarts_of_its_node_and_has_another_key_for_another_group(
    visit: Visit, tmp_path: Path
) -> None:
    (port,) = free_ports(1)
    friday = new_table(tmp_path / "friday", port)
    identity = "import('/net/guest.js').then((guest) => guest.identity)"
    with node_with_guests(friday) as guest_url:
        phone = visit(f"{guest_url}#invite={GUEST_INVITES[guest_url]}")
        assert phone.url == guest_url
        # The node accepts the request, and loses it in the crash.
        wire = Interceptor(phone)
        wire.on_sent["join"] = lambda sent: sent.reply({"status": "waiting"})
        phone.locator("#name").fill("Ben")
        with wire.expect("join"):
            phone.get_by_role("button", name="Take a seat").click()
    wire.on_sent.clear()
    with node_with_guests(friday):
        expect(phone.locator("#players .me")).to_contain_text("You")
        play_one_roll(guest_url, phone)
        expect(phone.locator("#history li").last).to_have_attribute("title", ROLLED_BY_ANNA)
        phone.goto("about:blank")
    with node_with_guests(friday):  # It has the proof of that roll only on its disk.
        phone.goto(guest_url)
        phone.locator("#history button").click()
        phone.get_by_role("button", name="Verify this roll").click()
        expect(phone.locator(".verify-result")).to_contain_text("the house made it")
        expect(phone.locator("#history li")).to_have_attribute("title", ROLLED_BY_ANNA)
        phone.locator("#sheet .close").click()
        play_one_roll(guest_url, phone)
        expect(phone.locator("#history li").last).to_have_attribute("title", ROLLED_BY_ANNA)
        first_key = phone.evaluate(identity)
    with node_with_guests(new_table(tmp_path / "saturday", port)):
        phone.locator("#name").wait_for()
        assert phone.evaluate(identity) != first_key
