"""Running a table from the page: requests, votes, pausing, continuing and leaving."""

import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.english import english
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App
from tests.node.web.conftest import (
    Visit,
    read_page_url,
    start_guest_server,
    start_node,
    store_table,
)
from tests.node.web.pages import SET_HIDDEN_JS

pytestmark = pytest.mark.extended

Computers = dict[str, tuple[subprocess.Popen[str], str]]


@pytest.fixture
def computers(tmp_path: Path) -> Iterator[Computers]:
    """Run three validators. Yield the process and the page's URL of each, by name."""
    data_dirs = {name: tmp_path / name for name in ("Anna", "Ben", "Carla")}
    store_table(data_dirs)
    nodes = {name: start_node("play", "--page", "--data", path) for name, path in data_dirs.items()}
    yield {name: (node, read_page_url(node)) for name, node in nodes.items()}
    for node in nodes.values():
        node.terminate()
        node.communicate(timeout=TIMEOUT_SECONDS)


def press(scope: Page | Locator, name: str) -> None:
    scope.get_by_role("button", name=re.compile(rf"^{name}\b")).click()


def open_players(page: Page) -> None:
    press(page.locator("#bar"), "Players")


def confirm(page: Page, action: str) -> None:
    press(page.get_by_role("alertdialog"), action)


def shows(page: Page, text: str) -> None:
    expect(page.get_by_text(text).locator("visible=true").first).to_be_visible()


def ask_to_join(visit: Visit, link: str, name: str) -> Page:
    phone = visit(link)
    phone.locator("#name").fill(name)
    phone.get_by_role("button", name="Take a seat").click()
    return phone


def test_table_is_run_by_clicks_alone(visit: Visit, computers: Computers) -> None:
    anna, ben = (visit(computers[name][1]) for name in ("Anna", "Ben"))
    anna.set_viewport_size({"width": 1280, "height": 800})
    press(anna, "Sit down")
    guest_url = start_guest_server(computers["Anna"][1])

    anna.evaluate(SET_HIDDEN_JS, arg=True)
    stranger = ask_to_join(visit, guest_url, "Sam")
    expect(anna).to_have_title(re.compile(r"\(1\) Sam wants to join"))
    anna.evaluate(SET_HIDDEN_JS, arg=False)
    press(anna, "Decline")
    shows(stranger, "Anna declined your request")
    expect(anna).to_have_title("BitCraps")
    stranger.close()

    open_players(ben)
    expect(ben.locator(".roster li", has_text="Direct")).to_have_count(2)
    press(ben, "End game")  # The request has to be reachable above two dialogs.
    phone = ask_to_join(visit, guest_url, "Dev")
    shows(anna, "Dev wants to join")
    confirm(ben, "Approve")
    confirm(ben, "Cancel")
    open_players(phone)
    expect(phone.get_by_role("button", name="Leave")).to_be_enabled()
    expect(phone.get_by_role("button", name=re.compile("^(Lock|Pause|End game)"))).to_have_count(0)
    press(phone, "Leave")
    confirm(phone, "Leave")
    expect(phone.locator("#primary")).to_contain_text("Sit down")

    press(ben, "Pause")
    shows(phone, "Ben paused the game")
    press(anna, "Resume")
    press(ben, "Lock table")
    shows(anna, "Locked")
    press(ben.get_by_role("dialog"), "Dev")
    press(ben, "Remove")
    confirm(ben, "Remove")
    shows(anna, "Ben voted to remove Dev 1 of 2")
    press(anna, "Agree")
    confirm(anna, "Remove")
    shows(phone, "You have been removed")

    computers["Carla"][0].kill()
    shows(anna, "2 of 3 computers connected")
    press(anna, "Waiting for Carla")
    assert_accessible(anna)
    press(anna, "Continue without Carla")
    shows(anna, "Waiting for Ben to agree.")
    shows(ben, "Anna chose to continue")
    press(ben, "Continue without Carla")
    shows(anna, "2 of 2 computers connected")
    shows(anna, "Locked")
    for page in anna, ben:  # This table was stored without rosters.
        shows(page, "You have not approved the computer Carla.")
        press(page, "Approve")

    open_players(anna)
    press(anna, "End game")
    confirm(anna, "End game")
    press(ben, "Agree")
    shows(ben, "End the game for everyone?")
    expect(ben.get_by_role("alertdialog").get_by_role("button", name="Agree")).to_have_count(0)
    confirm(ben, "End game")
    press(ben, "Play again")
    shows(anna, "Ben proposed the next game: fresh stacks")
    shows(anna, "Computers Anna and Ben")
    for page in (anna, ben):
        assert_accessible(page)
    press(anna, "Play again")
    shows(anna, "2 of 2 computers connected")
    open_players(anna)
    press(anna, "Leave")
    shows(anna, "Leaving does not end the game")
    confirm(anna, "Leave")
    shows(ben, "You would be the house")


def test_others_agree_to_a_removal_at_a_table_of_three_with_one_click(
    visit: Visit, computers: Computers
) -> None:
    anna, ben = (visit(computers[name][1]) for name in ("Anna", "Ben"))
    shows(anna, "Online")
    open_players(anna)
    for name in ("Carla", "Remove"):
        press(anna.get_by_role("dialog"), name)
    shows(anna, "you continue at a new one with Ben.")
    confirm(anna, "Remove")
    shows(anna, "You have not approved the computer Ben.")  # This table was stored without rosters.
    press(anna, "Continue")
    shows(ben, "Anna chose to continue")
    shows(ben, "Anna has removed Carla.")
    assert_accessible(ben)
    press(ben, "Continue without Carla")
    expect(anna.get_by_role("dialog")).to_have_count(0)
    open_players(anna)
    expect(anna.locator(".roster .who b")).to_have_text([re.compile("Anna|Ben")] * 2)


def test_player_is_removed_at_a_table_of_two_and_let_back_in(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    ben.join_lobby("Ben", anna.open_lobby()["lobby"]["link"])
    anna.start_game()
    ben.wait_for_stage("table")
    page, invite = visit(anna.link), anna.call("invite")
    open_players(page)
    for name in ("Ben", "Remove"):
        press(page.get_by_role("dialog"), name)
    for text in ("with nobody else", "All of Ben’s devices", "you would be the house"):
        expect(page.get_by_role("alertdialog")).to_contain_text(text)
    page.get_by_label("Also reset my link").check()
    assert_accessible(page)
    confirm(page, "Remove")
    expect(page.locator(".trust.house")).to_be_visible()  # The game has moved, without a reload.
    open_players(page)
    expect(page.locator(".roster .who b")).to_have_text(["Anna (you)"])
    assert anna.call("invite") != invite
    assert_accessible(page)
    press(page, "Let back in")
    expect(page.get_by_role("heading", name="Removed")).to_have_count(0)

    (group,) = anna.call("app/home", {})["groups"]
    ben.call("app/home", {})
    ben.join_lobby("Ben", anna.open_lobby(group=group["id"])["lobby"]["link"])
    shows(page, "2 players are here")


def test_only_the_new_link_leads_to_the_table_after_a_reset(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    old = anna.open_lobby()["lobby"]["link"]
    anna.start_game()
    page = visit(anna.link)
    press(page, "Friday Invite")
    expect(page.locator("#invite")).to_have_text(old)
    assert_accessible(page)
    press(page, "Reset link")
    confirm(page, "Reset link")
    for part in urlsplit(old).fragment.split("&"):  # One is for phones, and one for computers.
        expect(page.locator("#invite")).not_to_contain_text(part)
    ben.call("app/join", {"nickname": "Ben", "link": old})
    assert "no longer valid" in english(ben.wait_for_stage("home")["error"])
    ben.call("app/join", {"nickname": "Ben", "link": page.locator("#invite").inner_text()})
    shows(page, "Ben wants to join from a computer")
    press(page.get_by_role("dialog"), "Approve")
    ben.wait_for_stage("table")
