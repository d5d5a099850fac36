"""A guest's page across the games of a group: following, restoring a seat, and the end."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.request import Request, urlopen

import pytest
from playwright.sync_api import Page, expect

from tests.node.processes import run_checked
from tests.node.web.conftest import (
    GUEST_INVITES,
    TIMEOUT_SECONDS,
    FourNodeTable,
    Visit,
    play_one_roll,
    table_with_guests,
)
from tests.node.web.test_guest_failover import bet_on_field, enter_code
from tests.node.web.test_guests import fetch, sit_down

pytestmark = pytest.mark.extended


def shows(page: Page, selector: str, text: str) -> None:
    """Wait for a text. The table keeps its last texts while another screen hides it."""
    expect(page.locator(f"{selector}:visible")).to_contain_text(text)


def guest_stacks(guest_url: str) -> list[int]:
    players = fetch(f"{guest_url}api/v1/table")[1]["view"]["players"]
    return [player["stack"] for player in players if player["guest"] and not player["removed"]]


def test_guest_follows_the_host_and_is_asked_only_about_new_rules(
    visit: Visit, tmp_path: Path
) -> None:
    data = ("--data", tmp_path / "anna")
    with table_with_guests(tmp_path / "anna") as (_, guest_url):
        phone = sit_down(visit, guest_url, "Bob")
        shows(phone, ".trust", "Anna is the house")
        play_one_roll(guest_url, phone)
        phone.evaluate("sessionStorage.clear()")  # Following must not need the guest invite.
        phone.reload()
        bet_on_field(phone, 5)
        code = phone.evaluate("import('/lib/guest.js').then((guest) => guest.rejoinCode())")
        run_checked("end", *data)
        shows(phone, "#results", "Final stack")
        run_checked("continue", *data)
        shows(phone, "#hint", "Your field bet of 5 was cashed out for 5.")
        expect(phone.locator("#players .me:not(.watching)")).to_be_visible()
        assert guest_stacks(guest_url) != [10_000]

        play_one_roll(guest_url, phone)
        phone.locator("#history button").click()
        phone.get_by_role("button", name="Verify this roll").click()
        shows(phone, "#sheet", "The roll checks out.")
        run_checked("end", *data)
        run_checked("new-game", *data, "--rule", "buy_in=500")
        shows(phone, "#lobby", "Changed: Buy-in: 500")
        other = visit(guest_url)
        enter_code(other, code)
        shows(other, "#lobby", "Welcome back, Bob.")
        assert guest_stacks(guest_url) == []
        phone.get_by_role("button", name="Join the next game").click()
        shows(phone, "#rail .stack strong", "500")


@pytest.mark.long
def test_guest_of_an_absent_host_follows_through_a_fallback(
    visit: Visit, four_nodes: FourNodeTable
) -> None:
    phone = sit_down(visit, four_nodes.guest_urls["Anna"], "Bob")
    bet_on_field(phone, 5)
    frame = "document.querySelector('iframe')?.contentDocument"
    phone.wait_for_function(f"() => {frame}?.URL.endsWith('failover-frame')")
    for name in ("Anna", "Dora"):
        four_nodes.nodes[name].kill()
    carl_url = four_nodes.guest_urls["Carl"]
    for _ in range(TIMEOUT_SECONDS * 10):
        if fetch(f"{carl_url}api/v1/table")[1]["view"]["next_game"]["is_possible"]:
            break
        phone.wait_for_timeout(100)
    with ThreadPoolExecutor() as pool:
        data_dirs = [four_nodes.data_dirs[name] for name in ("Carl", "Emil")]
        list(pool.map(lambda data_dir: run_checked("continue", "--data", data_dir), data_dirs))
    shows(phone, "#hint", "Your field bet of 5 was cashed out for 5.")
    shows(phone, "#primary", "Your stack is 10,000 chips")
    expect(phone.locator("#players .me.watching")).to_be_visible()
    phone.once("dialog", lambda dialog: dialog.accept())
    phone.locator("#primary").click()
    expect(phone.locator("#players .me:not(.watching)")).to_be_visible()
    bet_on_field(phone, 5)


@pytest.mark.long
def test_host_adds_seats_restores_a_guest_locks_the_table_and_leaves(
    visit: Visit, tmp_path: Path
) -> None:
    data = ("--data", tmp_path / "anna")
    with table_with_guests(tmp_path / "anna") as (address, guest_url):
        lost = sit_down(visit, guest_url, "Bob")
        run_checked("guests", *data, 1)
        phone = visit(f"{guest_url}#invite={GUEST_INVITES[guest_url]}")
        shows(phone, "#lobby", "The table is full.")
        base, _, secret = address.partition("#")
        headers = {"Authorization": f"Bearer {secret}"}
        urlopen(Request(f"{base}api/v1/guests?seats=2", b"", headers)).close()
        phone.locator("#name").fill("bob")
        phone.get_by_role("button", name="Take a seat").click()
        shows(phone, "#lobby", "Is this you, Bob? Ask the table to restore your seat.")
        phone.get_by_role("button", name="ask the table").click()
        shows(phone, "#lobby", "Waiting for the table to restore your seat.")
        run_checked("restore", *data, "Bob")
        shows(phone, "#players .me", "You")
        shows(lost, "#headline", "moved to another device")

        run_checked("lock", *data)
        shows(phone, "#bar", "Locked")
        third = visit(guest_url)
        shows(third, "#lobby", "This table is locked.")
        enter_code(third, "Bob")
        host = visit(address)
        host.get_by_role("button", name="Restore seat").click()
        question = host.get_by_role("alertdialog", name="chips to the new device?")
        question.get_by_role("button", name="Move chips").click()
        shows(third, "#players .me", "You")

        run_checked("leave", *data)
        store = third.evaluate_handle("import('/lib/store.js')")
        third.wait_for_function("(store) => store.game.connectionError", arg=store)
        shows(third, "#results", "Final stack")
