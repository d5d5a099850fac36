"""Running a table from the page: requests, votes, pausing, continuing and leaving."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.node.web.conftest import (
    GUEST_INVITES,
    TIMEOUT_SECONDS,
    Visit,
    read_page_url,
    start_guest_server,
    start_node,
    store_table,
)
from tests.node.web.test_browser_limits import SET_HIDDEN_JS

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
    phone = ask_to_join(visit, f"{guest_url}#invite={GUEST_INVITES[guest_url]}", "Dev")
    shows(anna, "1 of 2")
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
    shows(phone, "removed you")

    computers["Carla"][0].kill()
    shows(anna, "2 of 3 computers online")
    press(anna, "Waiting for Carla")
    press(anna, "Continue without Carla")
    shows(anna, "1 of 2 agreed. Waiting for Ben.")
    shows(ben, "Anna chose to continue")
    press(ben, "Continue without Carla")
    shows(anna, "2 of 2 computers online")
    shows(anna, "The new table is not locked")

    open_players(anna)
    press(anna, "End game")
    confirm(anna, "End game")
    press(ben, "Agree")
    shows(ben, "End the game for everyone?")
    expect(ben.get_by_role("alertdialog").get_by_role("button", name="Agree")).to_have_count(0)
    confirm(ben, "End game")
    press(ben, "Play again")
    shows(anna, "Ben proposed the next game: fresh stacks")
    press(anna, "Play again")
    shows(anna, "2 of 2 computers online")
    open_players(anna)
    press(anna, "Leave")
    shows(anna, "Leave and end the game?")
    confirm(anna, "Leave")
    shows(ben, "Play again")
