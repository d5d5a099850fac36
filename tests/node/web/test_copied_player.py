"""Two apps run on copies of one data directory, as after a migration assistant (PROTOCOL 15.2)."""

import shutil
from collections.abc import Callable

import pytest
from playwright.sync_api import Page, expect

from node.storage.config import DataDir, write_config
from node.storage.keystore import load_keys
from tests.english import english
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import UNTIMED_RULES, App, roll_once
from tests.node.web.conftest import Visit

pytestmark = [pytest.mark.extended, pytest.mark.process]

FOUND = "Another computer is playing as you, because a BitCraps folder was copied"
REPORTED = "Anna's computer sees two computers playing as you, because a BitCraps folder was copied"
SEEN = "Two computers are playing as Ben, because a BitCraps folder was copied"
BUTTON = "Start as a new player"


def start_copy(app: App) -> App:
    """Run a copy of the app's directory. One machine needs another address, and other ports."""
    root = app.data_dir.with_name("copy")
    shutil.copytree(app.data_dir, root, ignore=shutil.ignore_patterns("*.sock", "bitcraps-app.bin"))
    write_config(DataDir(root), app.data_dir.name, "127.0.0.2:0")
    return App(root)


def warns(page: Page, text: str, *, has_button: bool = True) -> None:
    warnings = page.locator("#warnings")
    expect(warnings).to_contain_text(text, timeout=40_000)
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
        warns(visit(ben.link), FOUND)
        warns(page := visit(copy.link), FOUND)
        assert_accessible(page)
        join_as_new_player(page, link)
        names_in_lobby(ben, "Ben", "Cleo")
        roots = ben.data_dir, copy.data_dir / "old-player-1", copy.data_dir
        original, old, new = (load_keys(DataDir(root).identity).master for root in roots)
        assert original == old != new


def test_copy_joins_the_table_of_the_original_instead_of_resuming_it(
    start_app: Callable[[str], App],
) -> None:
    ben = start_app("Ben")
    link = ben.open_lobby("Ben", rules=UNTIMED_RULES)["lobby"]["link"]
    ben.start_game()
    roll_once({ben: {}})
    with start_copy(ben) as copy:
        copy.call("app/join", {"nickname": "Ben", "link": link})
        state = copy.wait_for(lambda state: state["error"])
        assert (state["stage"], english(state["copy_warning"])[: len(FOUND)]) == ("home", FOUND)
        assert (
            ben.wait_for(lambda state: FOUND in english(state["copy_warning"]))["stage"] == "table"
        )

        copy.kill()  # Leave what a crash leaves after the key has been moved.
        data_dir = DataDir(copy.data_dir)
        data_dir.setting_aside.mkdir()
        data_dir.identity.rename(DataDir(data_dir.setting_aside).identity)
        copy.start()
        assert copy.wait_for_stage("home")["groups"] == []
        assert DataDir(copy.data_dir / "old-player-1").current() is not None
        copy.call("app/join", {"nickname": "Cleo", "link": link})
        ben.wait_for_view(lambda view: [r["name"] for r in view["join_requests"]] == ["Cleo"])


def test_both_join_the_lobby_of_a_third_player(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    link = anna.open_lobby()["lobby"]["link"]
    with start_copy(ben) as copy:
        ben.join_lobby("Ben", link)
        copy.call("app/join", {"nickname": "Ben", "link": link})
        warns(visit(anna.link), SEEN, has_button=False)
        warns(visit(ben.link), REPORTED)
        warns(page := visit(copy.link), REPORTED)
        join_as_new_player(page, link)
        names_in_lobby(anna, "Anna", "Ben", "Cleo")


def test_both_resume_one_table_after_a_restart_that_is_no_copy(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    ben.join_lobby("Ben", link := anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"])
    anna.start_game()
    ben.wait_for_stage("table")
    ben.kill()
    ben.start()
    ben.wait_for_stage("table")
    roll_once({anna: {}, ben: {}})
    assert anna.call("app")["warnings"] == ben.call("app")["warnings"] == []
    with start_copy(ben) as copy:
        copy.call("app/resume", {"id": copy.call("app")["groups"][0]["games"][0]["id"]})
        warns(visit(anna.link), SEEN, has_button=False)
        reason = "playing as you, because a BitCraps folder was copied"  # Anna's report, or a vote.
        warns(visit(ben.link), reason)
        warns(page := visit(copy.link), reason)
        join_as_new_player(page, link)
        anna.wait_for_view(lambda view: [r["name"] for r in view["join_requests"]] == ["Cleo"])
        anna.wait_for_view(lambda view: not view["quorum_shortfall"])
