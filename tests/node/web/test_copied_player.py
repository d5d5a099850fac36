"""The page warns of a copied data directory, and offers new keys (PROTOCOL 15.2)."""

import shutil
from collections.abc import Callable

import pytest
from playwright.sync_api import Page, expect

from node.storage.config import DataDir, write_config
from node.storage.keystore import load_keys
from tests.english import english
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App
from tests.node.web.conftest import Visit

pytestmark = [pytest.mark.extended, pytest.mark.process]

FOUND = "Another computer is playing as you, because a BitCraps folder was copied"
BUTTON = "Start as a new player"


def start_copy(app: App) -> App:
    """Run a copy of the app's directory. One machine needs another address, and other ports."""
    root = app.data_dir.with_name("copy")
    shutil.copytree(app.data_dir, root, ignore=shutil.ignore_patterns("*.sock", "bitcraps-app.bin"))
    write_config(DataDir(root), app.data_dir.name, "127.0.0.2:0")
    return App(root)


def warns(page: Page, text: str, *, has_button: bool = True) -> None:
    warnings = page.locator("#warnings")
    expect(warnings).to_contain_text(text)
    expect(warnings.get_by_role("button", name=BUTTON)).to_have_count(int(has_button))


def join_as_new_player(page: Page, link: str) -> None:
    page.get_by_role("button", name=BUTTON).click()
    page.get_by_role("button", name="Make new keys").click()
    warns(page, "You are a new player: choose another name.", has_button=False)
    expect(page.get_by_label("Your name")).to_have_value("")
    page.get_by_label("Your name").fill("Cleo")
    page.locator("form.paste input").fill(link)
    page.locator("form.paste button").click()


def names_in_lobby(host: App, *names: str) -> None:
    host.wait_for(lambda state: tuple(p["name"] for p in state["lobby"]["players"]) == names)


def test_copy_joins_the_lobby_of_the_original(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    ben = start_app("Ben")
    with start_copy(ben) as copy:
        assert "no other computer" in copy.call("app/new-player", {})["error"]
        link = ben.open_lobby("Ben")["lobby"]["link"]
        copy.call("app/join", {"nickname": "Cleo", "link": link})
        ben.wait_for(lambda state: FOUND in english(state["copy_warning"]))
        warns(page := visit(copy.link), FOUND)
        assert_accessible(page)
        join_as_new_player(page, link)
        names_in_lobby(ben, "Ben", "Cleo")
        roots = ben.data_dir, copy.data_dir / "old-player-1", copy.data_dir
        original, old, new = (load_keys(DataDir(root).identity).master for root in roots)
        assert original == old != new
