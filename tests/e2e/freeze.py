"""Freeze one sample of each stored format: `python -m tests.e2e.freeze [BIN]`.

BIN is the folder with the `bitcraps` and `netsim` of a release, by default this checkout. They
write every file, and report every expected value. This module uses only their commands, their HTTP
API and their page.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import override

from playwright.sync_api import Page, expect, sync_playwright

from tests.aimed_clicks import aim_each_click
from tests.e2e.rooms import PHONE, on_loopback
from tests.fork_server import QuickPopen
from tests.frozen import ARCHIVE, EXPECTED_FILE, PASSPHRASE, PHONE_FILE, SAMPLES
from tests.harness.chromium import CHROMIUM, CHROMIUM_ARGS
from tests.harness.hangs import TIMEOUT_MS, TIMEOUT_SECONDS
from tests.node.processes import UNTIMED_RULES, wait_until
from tests.node.web.apps import LISTEN, App, State, roll_once
from tests.node.web.phones import ask_for_seat, wait_for_seat
from tests.node.web.playing import bet_on_field, roll_once as roll_on_page
from tests.private_network import enter_private_network

CONTENTS = ("finished", "unfinished", "lobby", "encrypted", "proofs", "bundle.zip", "netsim")
LOCAL_FILES = ("*.log", "*.lock", "*.sock", "*-shm")
"""The files that name this machine's paths or processes."""
MATCH_RULES = UNTIMED_RULES | {"hands": "2", "field_12": "3"}
SCENARIO = """\
name = "sample"
duration = "6s"

[nodes]
count = 4

[[fault]]
kind = "crash"
at = "2s"
for = "1s"
"""
IMPOSSIBLE_GOAL = """
[liveness]
within = "2s"
rolls = 1000
"""


class Program:
    """The commands in `bin_dir`, or else those of this checkout. They run in `root`."""

    def __init__(self, bin_dir: Path | None, root: Path) -> None:
        self._bin_dir, self.root = bin_dir, root

    def start(self, name: str, *arguments: str, **variables: str) -> subprocess.Popen[str]:
        module = "node" if name == "bitcraps" else name
        command = [str(self._bin_dir / name)] if self._bin_dir else [sys.executable, "-m", module]
        return QuickPopen(
            [*command, *arguments], cwd=self.root, encoding="utf-8",
            env=os.environ | {"XDG_CACHE_HOME": str(self.root / "cache"), **variables},
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        )  # fmt: skip

    def run(self, line: str, codes: tuple[int, ...] = (0,), **variables: str) -> str:
        process = self.start(*line.split(), **variables)
        output, errors = process.communicate(timeout=TIMEOUT_SECONDS)
        assert process.returncode in codes, (line, output, errors)
        return output

    def ask(self, line: str, codes: tuple[int, ...] = (0,)) -> State:
        return json.loads(self.run(f"{line} --json", codes))


class Computer(App):
    """The app of a new player, whose data directory `path` ends with the player's name."""

    def __init__(self, program: Program, path: str) -> None:
        self._program, self.name = program, Path(path).name
        program.run(f"bitcraps init --data {path} --nickname {self.name} --listen {LISTEN}")
        super().__init__(Path(path))

    @override
    def spawn(self, *options: str) -> subprocess.Popen[str]:
        return self._program.start("bitcraps", "app", *options)


def start_game(host: App, friend: App, phone: Page | None = None, **settings: object) -> str:
    """Start a game of Anna, Ben and perhaps Cleo's phone, and return its link."""
    link = host.open_lobby("Anna", **{"rules": UNTIMED_RULES, **settings})["lobby"]["link"]
    if phone:
        phone.goto(on_loopback(link))
        ask_for_seat(phone, "Cleo").get_by_text("You’re in").wait_for()
    friend.join_lobby("Ben", link)
    host.wait_for(lambda state: not state["lobby"]["agreement"]["waiting_for"])
    host.start_game()
    friend.wait_for_stage("table")
    return link


def play_whole_game(program: Program) -> None:
    """Carla becomes a validator after the first roll. The others finish the game without her."""
    with ExitStack() as stack:
        anna, ben, carla = apps = [
            stack.enter_context(Computer(program, f"finished/{name}"))
            for name in ("Anna", "Ben", "Carla")
        ]
        link, bets = start_game(anna, ben), {anna: {"field": 100}, ben: {"field": 30}}
        roll_once(bets)
        carla.call("app/join", {"nickname": "Carla", "link": link})
        for app in bets:
            (request,) = app.wait_for_view(lambda view: view["join_requests"])["join_requests"]
            app.call(f"requests/{request['id']}/approve", {})
        carla.wait_for_stage("table")
        for app in apps:
            app.wait_for_view(lambda view: len(view["validator_slots"]) == len(apps))
        view = carla.call("table")["view"]
        if keys := [each["key"] for each in view.get("unapproved", ())]:
            carla.call("computers/approve", {"keys": keys})
        roll_once(bets | {carla: {"field": 10}})
        carla.stop()
        for app in bets:
            app.wait_for_view(lambda view: view["next_game"]["is_possible"])
            assert "error" not in (reply := app.call("next-game", {})), reply
        for app in bets:
            app.wait_for_view(lambda new: new["chain"] != view["chain"])
        roll_once(bets)
        for app in bets:
            app.call("operations", {"op": "end_game"})
        for app in bets:
            app.wait_for_view(lambda view: view["ended"])
        for app in bets:
            app.call("app/home", {})


def roll_with_phone(apps: list[App], phone: Page) -> None:
    """Play one roll, whoever the shooter is."""
    view = apps[0].call("table")["view"]
    shooters = [app for app in apps if app.call("table")["view"]["me"] == view["shooter"]]
    if shooters:
        wait_until(lambda: not shooters[0].call("operations", {"op": "roll"})[0]["refused"])
    else:
        roll_on_page(phone)
    for app in apps:
        app.wait_for_view(lambda new: new["rolls"] > view["rolls"])


def interrupt_match(program: Program, phone: Page) -> None:
    """Play until a point is set and everybody has a bet up. Then kill Anna's app and stop Ben's."""
    with Computer(program, "unfinished/Anna") as anna, Computer(program, "unfinished/Ben") as ben:
        start_game(anna, ben, phone, preset="match", rules=MATCH_RULES)
        stake = anna.wait_for_view(lambda view: view["match"])["match"]["stake"]
        bets = [{"op": "bet", "bet": bet, "amount": stake} for bet in ("pass", "field")]
        wait_for_seat(phone)
        while not anna.call("table")["point"]:
            for app in anna, ben:
                _, *results = app.call("operations", [{"op": "sit"}, *bets])
                assert not any(result["refused"] for result in results), results
            bet_on_field(phone, stake)
            roll_with_phone([anna, ben], phone)
            expect(phone.locator("#bet-field .my-chip")).to_have_count(0)
        bet_on_field(phone, stake)
        height = anna.call("table")["view"]["height"]
        ben.wait_for_view(lambda view: view["height"] >= height)
        anna.kill()
    (program.root / "unfinished" / PHONE_FILE).write_text(
        json.dumps(phone.evaluate("({ ...localStorage })")), encoding="utf-8"
    )


def write_other_files(program: Program) -> State:
    """Write a lobby, an encrypted key, proofs, a bundle and simulations. Return their facts."""
    with Computer(program, "lobby/Anna") as anna:
        lobby = anna.open_lobby()["lobby"]
        anna.kill()
    program.run(
        "bitcraps init --data encrypted/Anna --nickname Anna --passphrase",
        BITCRAPS_PASSPHRASE=PASSPHRASE,
    )
    (program.root / "proofs").mkdir()
    (first,) = (path.parent.name for path in program.root.glob("finished/Carla/tables/*/table.bin"))
    for name, table, roll in ("", f"--table {first}", 2), ("continued-", "", 3):
        prove = f"bitcraps prove --data finished/Anna {table}"
        bet = re.findall(r"^\s*(\d+\.[\d.]+)", program.run(f"{prove} --list"), re.MULTILINE)[-1]
        program.run(f"{prove} --bet {bet} --out proofs/{name}bet.proof")
        program.run(f"{prove} --roll {roll} --out proofs/{name}roll.proof")
    prove = f"bitcraps prove --data finished/Anna --table {first}"
    operation = re.findall(r"\b\d+\.\d+\b", program.run(f"{prove} --list-operations"))[0]
    program.run(f"{prove} --operation {operation} --out proofs/operation.proof")
    program.run("bitcraps log bundle bundle.zip finished/Anna finished/Ben finished/Carla")
    (program.root / "sample.toml").write_text(SCENARIO, encoding="utf-8")
    (program.root / "failing.toml").write_text(SCENARIO + IMPOSSIBLE_GOAL, encoding="utf-8")
    return {
        "lobby": {key: lobby[key] for key in ("table", "group", "link")},
        "run": program.ask("netsim run sample.toml --seed 1 --runs netsim/run"),
        "sweep": program.ask("netsim sweep sample.toml --seeds 1..3 --jobs 1 --runs netsim/sweep"),
        "failed": program.ask("netsim sweep failing.toml --seeds 1 --runs netsim/failed", (1,)),
    }


def read_back(program: Program) -> State:
    """Return what the release's reading commands report about its own files."""

    def paths(pattern: str) -> list[str]:
        found = program.root.glob(pattern)
        return sorted(path.relative_to(program.root).as_posix() for path in found)

    def table(path: Path) -> State:
        options = f"--data {path.parent.parent} --table {path.name}"
        commands = "status", "verify", "fairness"
        return {name: program.ask(f"bitcraps {name} {options}") for name in commands} | {
            "bets": program.run(f"bitcraps prove --list {options}").splitlines()
        }

    def events(path: str) -> list[State]:
        output = program.run(f"bitcraps log show {path} --kind final --kind roll --json", (0, 1))
        return [json.loads(line) for line in output.splitlines()]

    return {
        "standings": {
            path: program.ask(f"bitcraps standings --data {path}") for path in paths("*finished/*/")
        },
        "tables": {path: table(Path(path)) for path in paths("*finished/*/tables/*/")},
        "proofs": {path: program.ask(f"bitcraps verify {path}") for path in paths("proofs/*")},
        "events": {
            path: events(path) for path in ("finished/Anna", "unfinished/Ben", "bundle.zip")
        },
    }


def anonymize(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    if any(map(Path(entry.name).match, LOCAL_FILES)):
        return None
    return entry.replace(uid=0, gid=0, uname="", gname="", deep=False)


def freeze(bin_dir: Path | None, parent: Path, phone: Page) -> Path:
    """Create the release's folder in `parent`, and return it."""
    with TemporaryDirectory() as temporary:
        program = Program(bin_dir, Path(temporary))
        version = re.search(r"\d+\.\d+\.\d+", program.run("bitcraps --version"))[0]
        target = parent / version
        assert not target.exists(), f"{target} must never change"
        play_whole_game(program)
        interrupt_match(program, phone)
        expected = write_other_files(program)
        # An archive keeps modes and empty folders, and shrinks the preallocated files. It is made
        # first, because a reader may write to a database that a killed node has left.
        with tarfile.open(program.root / ARCHIVE, "w:xz") as archive:
            for name in CONTENTS:
                archive.add(program.root / name, name, filter=anonymize)
        expected |= read_back(program)
        target.mkdir(parents=True)
        shutil.move(program.root / ARCHIVE, target)
    (target / EXPECTED_FILE).write_text(json.dumps(expected, indent=1) + "\n", encoding="utf-8")
    return target


def main(bin_dir: str = "") -> None:
    network = Path("/proc/self/ns/net")
    outside = network.readlink()
    enter_private_network()
    if network.readlink() == outside:
        sys.exit("The samples would contain your addresses. Run this command with `unshare -r`.")
    expect.set_options(timeout=TIMEOUT_MS)
    with sync_playwright() as playwright:
        aim_each_click()
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=CHROMIUM_ARGS)
        phone = browser.new_page(viewport=PHONE)
        target = freeze(Path(bin_dir).absolute() if bin_dir else None, SAMPLES, phone)
    print(f"Commit {target}, and never change it.")


if __name__ == "__main__":
    main(*sys.argv[1:])
