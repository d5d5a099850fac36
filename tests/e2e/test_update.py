"""Keys, groups and standings survive an update, and versions that meet say who has to update.

The newer version is a copy of this code with a higher rules version and one more table parameter.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import override
from urllib.parse import urljoin

import pytest
from playwright.sync_api import expect

from node.app.servers import OTHER_VERSION
from node.results.result_store import ResultStore
from node.storage.config import DataDir
from node.web.static_files import served_page
from tests.e2e.freeze import (
    EXPECTED_FILE,
    FROZEN,
    PHONE_FILE,
    freeze,
    lasting_facts,
    play_two_games,
    start_game,
    thaw,
)
from tests.e2e.rooms import LAPTOP, Player, Room, join_from_phone, on_loopback, room
from tests.english import english
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import (
    ROOT,
    UNTIMED_RULES,
    messages,
    read_files,
    run_checked,
    usage_error,
    wait_until,
)
from tests.node.web.apps import App, State, roll_once, running_app
from tests.node.web.playing import place_first_bet

__all__ = ["room"]

pytestmark = pytest.mark.extended

CHANGES = (
    ("game/versions.py", "\nNEWEST_RULES = ", "\nNEWEST_RULES = 1 + "),
    ("game/params.py", "\n    kb_per_minute:", "\n    added: int = 0\n    kb_per_minute:"),
    ("web/static/index.html", "<title>", '<meta name="newer" /><title>'),
)


@pytest.fixture(scope="module")
def newer(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory with the newer version's package `node`."""
    package = Path(shutil.copytree(ROOT / "node", tmp_path_factory.mktemp("newer") / "node"))
    for name, old, new in CHANGES:
        source = (package / name).read_text(encoding="utf-8")
        assert source.count(old) == 1, name
        (package / name).write_text(source.replace(old, new), encoding="utf-8")
    return package.parent


def start_newer(newer: Path, *arguments: str | Path) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-P", "-m", "node", *arguments],
        env=os.environ | {"PYTHONPATH": f"{newer}{os.pathsep}{ROOT}"}, encoding="utf-8",
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    )  # fmt: skip


def run_newer(newer: Path, *arguments: str | Path) -> tuple[str, str]:
    output, errors = start_newer(newer, *arguments).communicate(timeout=TIMEOUT_SECONDS)
    return output, messages(errors)


class NewerApp(App):
    def __init__(self, newer: Path, data_dir: Path) -> None:
        self._newer = newer
        super().__init__(data_dir)

    @override
    def spawn(self, *options: str) -> subprocess.Popen[str]:
        return start_newer(self._newer, "app", *options)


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
    files = read_files(DataDir(anna.data_dir).tables_root)
    for root, expected in before.items():
        output, errors = run_newer(newer, "standings", "--json", "--data", root)
        assert (errors, lasting_facts(root, json.loads(output))) == ("", expected)

    with NewerApp(newer, anna.data_dir) as anna, NewerApp(newer, ben.data_dir) as ben:
        (group,) = anna.wait_for_stage("home")["groups"]
        assert {row["name"]: row["net"] for row in group["people"]} == facts["nets"]
        assert [(g["has_older_rules"], g["can_resume"]) for g in group["games"]] == [
            (True, False)
        ] * 2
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
        assert "another version of BitCraps is running" in run_newer(newer, "status", *data)[1]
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
        anna.sees("Played with an older version")
        expect(anna.page.locator("meta[name=newer]")).to_have_count(1)
        anna.press("Next game of Friday")
        anna.page.get_by_role("radio", name="Casino").check()  # Another format costs Cleo a tap.
        anna.press("Create table")
        cleo.page.locator("meta[name=newer]").wait_for(state="attached")
        new.wait_for(lambda state: state["lobby"] and len(state["lobby"]["players"]) == 2)
        new.start_game()
        view = new.wait_for_view(lambda view: len(view["players"]) == 2)
        assert view["member_keys"] == table["view"]["member_keys"]
    assert room.errors == []


def return_to_lobby(room: Room, link: str, storage: dict[str, str]) -> Player:
    """Open a lobby's link in a browser with this local storage. Cleo gets in without a tap."""
    cleo = room.phone("Cleo", urljoin(link, served_page().urls["icon.svg"]))  # It runs no script.
    cleo.page.evaluate("(items) => { Object.assign(localStorage, items); }", storage)
    cleo.page.goto(on_loopback(link))
    cleo.sees("You’re in, Cleo.")
    return cleo


def restore(frozen: Path, root: Path) -> State:
    """Copy a frozen directory to `root`, check what is read from it, and return those facts."""
    for content in read_files(frozen).values():
        assert not any(os.fsencode(p) + b"/" in content for p in (ROOT, tempfile.gettempdir()))
    thaw(frozen, root)
    expected: State = json.loads((frozen / EXPECTED_FILE).read_bytes())
    output, errors = run_checked("standings", "--json", "--data", root)
    assert (errors, lasting_facts(root, json.loads(output))) == ("", expected)
    return expected


def open_next_lobby(app: App) -> State:
    (group,) = app.wait_for_stage("home")["groups"]
    assert len(group["games"]) == 2
    return app.open_lobby(group=group["id"], keep_stacks=True, rules=UNTIMED_RULES)


@pytest.mark.process
@pytest.mark.parametrize("version", sorted(path.name for path in FROZEN.glob("*/")))
def test_frozen_directory_is_read_and_its_group_plays_on(version: str, tmp_path: Path) -> None:
    expected = restore(FROZEN / version, root := tmp_path / "Anna")
    with App(root) as app:
        open_next_lobby(app)
        app.start_game()
        facts = lasting_facts(root, app.call("standings"))
        assert facts["stacks"] == {"Anna": expected["stacks"]["Anna"]}
        assert facts["nets"] == expected["nets"]


@pytest.mark.process
def test_frozen_match_keeps_its_win_and_a_killed_one_counts(tmp_path: Path) -> None:
    """Release 0.4.0 made this directory. Both computers were killed in their second match."""
    restore(FROZEN / "0.4.0-unfinished", root := tmp_path / "Anna")
    with App(root) as app:
        (group,) = app.wait_for_stage("home")["groups"]
    assert {row["name"]: row["wins"] for row in group["people"]} == {"Anna": 0, "Ben": 1}
    assert [(game["net"], game["winners"], game["can_resume"]) for game in group["games"]] == [
        (-5, [], False),
        (-20, ["Ben"], False),
    ]


@pytest.mark.parametrize(
    "version", [*sorted(path.parent.name for path in FROZEN.glob(f"*/{PHONE_FILE}")), "this"]
)
def test_frozen_phone_keeps_its_seat_in_the_next_game(
    version: str, room: Room, tmp_path: Path
) -> None:
    """No phone played in `0.3.0`, so `0.3.0-phone` was made later with the same release."""
    frozen, root = FROZEN / version, tmp_path / "Anna"
    if version == "this":
        with room.phone("Cleo", "about:blank").page as phone:
            freeze(frozen := tmp_path / "frozen", phone)
    expected, storage = restore(frozen, root), json.loads((frozen / PHONE_FILE).read_bytes())
    with App(root) as app:
        cleo = return_to_lobby(room, open_next_lobby(app)["lobby"]["link"], storage)
        app.start_game()
        app.call("operations", {"op": "sit"})  # Or Anna's computer counts as the table.
        place_first_bet(cleo.page)
        _, key = app.wait_for_view(lambda view: len(view["players"]) == 2)["member_keys"]
        assert expected["roster"][key] == "Cleo"
        facts = lasting_facts(root, app.call("standings"))
        del expected["stacks"]["Ben"]
        for fact in "roster", "stacks", "nets":
            assert facts[fact] == expected[fact], fact
    assert room.errors == []
