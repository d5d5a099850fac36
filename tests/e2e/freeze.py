"""Freeze a data directory that all later versions must read: `python -m tests.e2e.freeze`."""

import json
import shutil
from pathlib import Path
from tempfile import TemporaryDirectory

from playwright.sync_api import Page, expect, sync_playwright

from node import __version__
from node.group.roster import load_roster
from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir
from node.storage.files import write_file
from node.storage.keystore import load_keys
from tests.e2e.rooms import PHONE, on_loopback
from tests.harness.chromium import CHROMIUM, CHROMIUM_ARGS
from tests.harness.hangs import TIMEOUT_MS
from tests.harness.ports import free_ports
from tests.node.processes import ROOT, UNTIMED_RULES, read_files
from tests.node.web.apps import App, State, roll_once, running_app
from tests.node.web.phones import ask_for_seat
from tests.node.web.playing import place_first_bet

FROZEN = ROOT / "tests/data/frozen"
EXPECTED_FILE = "expected.json"
PHONE_FILE = "phone.json"
"""The local storage of Cleo's browser."""
LOCAL_FILES = ("*.log", "*.lock", "*.sock", "*-shm", "recorder", "peers.bin", "bitcraps-app.bin")
"""The files that can name this machine's paths, addresses or processes."""


def start_game(host: App, friend: App, phone: Page | None = None, **settings: object) -> None:
    link = host.open_lobby("Anna", rules=UNTIMED_RULES, **settings)["lobby"]["link"]
    if phone:
        phone.goto(on_loopback(link))
        ask_for_seat(phone, "Cleo").get_by_text("You’re in").wait_for()
    friend.join_lobby("Ben", link)
    host.wait_for(lambda state: not state["lobby"]["agreement"]["waiting_for"])
    host.start_game()
    friend.wait_for_stage("table")


def play_two_games(host: App, friend: App, phone: Page | None = None) -> None:
    """Finish a game, and stay at the next one, which `phone` joins, after its first roll."""
    bets = {host: {"field": 100}, friend: {"field": 30}}
    start_game(host, friend)
    roll_once(bets)
    for app in bets:
        app.call("operations", {"op": "end_game"})
    for app in bets:
        app.wait_for_view(lambda view: view["ended"])
    friend.call("app/home", {})
    (group,) = host.call("app/home", {})["groups"]
    start_game(host, friend, phone, group=group["id"])
    if phone:
        place_first_bet(phone)
    roll_once(bets)


def lasting_facts(root: Path, standings: State) -> State:
    """Return what must survive an update. Its shape is that of the frozen files, so it is fixed."""
    data_dir, group = DataDir(root), standings["group"]
    roster = load_roster(data_dir.roster(bytes.fromhex(group["id"])))
    return {
        "identity": load_keys(data_dir.identity).identity.public_key.hex(),
        "roster": {entry.identity.hex(): entry.name for entry in roster.entries},
        "group": [group["id"], group["name"], group["games"]],
        "stacks": {row["name"]: row["stack"] for row in standings["game"]["players"]},
        "nets": {row["name"]: row["net"] for row in standings["history"]["players"]},
    }


def thaw(frozen: Path, root: Path) -> None:
    """Copy a frozen directory to `root`, and give it a port for guests."""
    for path, content in read_files(frozen).items():
        write_file(root / path.relative_to(frozen), content, replace=False)  # Git loses the mode.
    update_app_settings(DataDir(root), guest_port=free_ports(1)[0])


def freeze(target: Path, phone: Page) -> None:
    """Play two games, and copy the host's data directory to `target`, which must not exist."""
    with TemporaryDirectory() as temporary:
        root = Path(temporary)
        with running_app(root / "Anna") as anna, running_app(root / "Ben") as ben:
            play_two_games(anna, ben, phone)
            storage = phone.evaluate("({ ...localStorage })")
            facts = lasting_facts(anna.data_dir, anna.call("standings"))
            anna.call("app/home", {})
        shutil.copytree(anna.data_dir, target, ignore=shutil.ignore_patterns(*LOCAL_FILES))
    for name, content in (EXPECTED_FILE, facts), (PHONE_FILE, storage):
        (target / name).write_text(json.dumps(content, indent=2) + "\n", encoding="utf-8")


if __name__ == "__main__":
    expect.set_options(timeout=TIMEOUT_MS)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=CHROMIUM_ARGS)
        freeze(FROZEN / __version__, browser.new_page(viewport=PHONE))
    print(f"Commit {FROZEN / __version__}, and never change it.")
