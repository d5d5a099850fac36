"""Keys, groups and standings survive an update, and versions that meet say who has to update.

The newer version is the copy of this code in `newer_program.py`.
"""

import json
from pathlib import Path

import pytest

from node.app.servers import OTHER_VERSION
from node.results.result_store import ResultStore
from node.storage.config import DataDir
from tests.e2e.freeze import start_game
from tests.e2e.newer_program import NewerApp, newer, run_newer
from tests.e2e.rooms import LAPTOP, Room, join_from_phone, room
from tests.english import english
from tests.frozen import lasting_facts
from tests.node.processes import (
    read_files,
    usage_error,
    wait_until,
)
from tests.node.web.apps import App, roll_once, running_app

__all__ = ["newer", "room"]

pytestmark = pytest.mark.extended


def play_two_games(host: App, friend: App) -> None:
    """Finish a game, and stay at the next one after its first roll."""
    bets = {host: {"field": 100}, friend: {"field": 30}}
    start_game(host, friend)
    roll_once(bets)
    for app in bets:
        app.call("operations", {"op": "end_game"})
    for app in bets:
        app.wait_for_view(lambda view: view["ended"])
    friend.call("app/home", {})
    (group,) = host.call("app/home", {})["groups"]
    start_game(host, friend, group=group["id"])
    roll_once(bets)


def stored_net(app: App) -> int:
    results = ResultStore(DataDir(app.data_dir).results, b"").results
    group = bytes.fromhex(app.call("table")["group"])
    return sum(p.net for r in results(group) for p in r.summary.players if p.name == "Anna")


@pytest.mark.process
def test_standings_survive_new_rules_and_the_group_plays_on(newer: Path, tmp_path: Path) -> None:
    """Anna's app is killed in the second game, and Ben leaves it open."""
    with running_app(tmp_path / "Anna") as anna, running_app(tmp_path / "Ben") as ben:
        play_two_games(anna, ben)
        before = {
            app.data_dir: lasting_facts(app.data_dir, app.call("standings")) for app in (anna, ben)
        }
        facts = before[anna.data_dir]
        wait_until(lambda: stored_net(anna) == facts["nets"]["Anna"])
        anna.kill()
        ben.call("app/home", {})
    tables = map(DataDir(anna.data_dir).table_dir, DataDir(anna.data_dir).table_ids())
    files = {each.table: each.table.read_bytes() for each in tables}
    for root, expected in before.items():
        output, errors = run_newer(newer, "standings", "--json", "--data", root)
        assert (errors, lasting_facts(root, json.loads(output))) == ("", expected)

    with NewerApp(newer, anna.data_dir) as anna, NewerApp(newer, ben.data_dir) as ben:
        anna.wait_for_stage("table")
        (group,) = anna.call("app/home", {})["groups"]
        assert {row["name"]: row["net"] for row in group["people"]} == facts["nets"]
        games = sorted((game["has_older_rules"], game["can_resume"]) for game in group["games"])
        assert games == [(False, False), (False, True)]
        start_game(anna, ben, group=group["id"], keep_stacks=True)
        after = lasting_facts(ben.data_dir, ben.call("standings"))
        assert (after["stacks"], after["nets"]) == (facts["stacks"], facts["nets"])
        roll_once({anna: {}, ben: {}})
        assert anna.call("standings")["group"]["games"] == 3
    assert [path for path, content in files.items() if path.read_bytes() != content] == []


@pytest.mark.process
def test_two_versions_never_share_a_directory(newer: Path, tmp_path: Path) -> None:
    with running_app(tmp_path / "Anna") as old:
        data = "--data", old.data_dir
        _, errors = run_newer(newer, "status", *data, code=2)
        assert "another version of BitCraps is running" in errors
        assert old.link in run_newer(newer, "app", "--no-browser", *data)[0]
        old.wait_for(lambda state: str(OTHER_VERSION) in english(state["warnings"]))
    with NewerApp(newer, old.data_dir) as new:
        new.open_lobby()
        new.start_game()
    files = read_files(old.data_dir)
    for command in "app", "host", "standings":
        assert usage_error(command, *data).endswith("with that version or a later one")
    assert read_files(old.data_dir) == files


def test_open_pages_reload_and_a_phone_keeps_its_key(
    newer: Path,
    room: Room,
    tmp_path: Path,
) -> None:
    with running_app(tmp_path / "Anna") as old:
        anna = room.open("Anna", old.link, LAPTOP)
        join_from_phone(cleo := room.phone("Cleo", old.open_lobby()["lobby"]["link"]))
        old.wait_for(lambda state: len(state["lobby"]["players"]) == 2)
        old.start_game()
        old.wait_for_view(lambda view: len(view["players"]) == 2)
        cleo.page.locator("#felt").wait_for()
        table = old.call("table")
        old.call("app/home", {})
        anna.sees("Your groups")
    with NewerApp(newer, old.data_dir) as new:
        anna.page.locator("meta[name=newer]").wait_for(state="attached")
        anna.press("Next game of Friday")
        anna.page.get_by_role("radio", name="Casino").check()  # Another format costs Cleo a tap.
        anna.press("Create table")
        cleo.page.locator("meta[name=newer]").wait_for(state="attached")
        new.wait_for(lambda state: state["lobby"] and len(state["lobby"]["players"]) == 2)
        new.start_game()
        view = new.wait_for_view(lambda view: len(view["players"]) == 2)
        assert view["member_keys"] == table["view"]["member_keys"]
    assert room.errors == []
