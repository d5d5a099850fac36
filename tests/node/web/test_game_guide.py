"""Follow `docs/writing-a-game.md` in a copy of the source, with its own listings and commands."""

import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from node.game.versions import NEWEST_RULES
from tests.docs.markdown import FENCED_BLOCK
from tests.docs.reader import Reader, Terminal
from tests.node.processes import ROOT
from tests.node.web.apps import create_player
from tests.node.web.conftest import Visit
from tests.node.web.phones import ask_for_seat
from tests.node.web.playing import roll_once

pytestmark = [pytest.mark.extended, pytest.mark.needs("esbuild"), pytest.mark.posix("make")]

BLOCKS = FENCED_BLOCK.findall((ROOT / "docs/writing-a-game.md").read_text("utf-8"))
GENERATORS = "tests/node/web/test_bet_codes.py tests/wire/test_rules_version.py"
"""The part of `make generated` that the game needs. The rest takes long, and writes documents."""


def copy_source(clone: Path) -> None:
    for name in ("consensus", "netsim", "node", "tests", "transport"):
        shutil.copytree(ROOT / name, clone / name)
    for path in filter(Path.is_file, ROOT.glob("[!.]*")):
        shutil.copy(path, clone)
    (clone / "node_modules").symlink_to(ROOT / "node_modules")


def replace_once(path: Path, old: str, new: str) -> None:
    source = path.read_text("utf-8")
    assert source.count(old) == 1, f"{path.name} must contain {old!r} once"
    path.write_text(source.replace(old, new), "utf-8")


def apply_listing(clone: Path, language: str, listing: str) -> None:
    """Write the file that a listing's first line names, or add the new lines of a diff to it."""
    heading, _, body = listing.partition("\n")
    path = clone / heading.removeprefix("# ")
    if language != "diff":
        path.parent.mkdir(exist_ok=True)
        path.write_text(body, "utf-8")
        return
    for hunk in body.split("@@\n"):
        lines = hunk.splitlines(keepends=True)
        old = "".join(line[1:] for line in lines if not line.startswith("+"))
        replace_once(path, old, "".join(line[1:] for line in lines))


def run_make(clone: Path, line: str) -> None:
    """Run a `make` command with this test's packages, and let it install none."""
    installed = ("-o", f"{sys.prefix}/.dev", "-o", "node_modules/.installed")
    options = (*installed, f"VENV={sys.prefix}", f"MAKE=make {' '.join(installed)}")
    variables = {"PYTHONPATH": str(clone), "PYTEST_ADDOPTS": f"-o 'testpaths={GENERATORS}'"}
    subprocess.run([*line.split(), *options], cwd=clone, env=os.environ | variables, check=True)


def play_in_terminal(host: Terminal) -> None:
    host.type("sit")
    host.read("you take a seat")
    host.type("under 10")
    host.read("under 10")
    host.type("roll")
    host.read(r"under [-+]10")
    host.type("leave")
    host.read("you leave a seat")


def play_on_phone(phone: Page) -> None:
    expect(phone.locator("#players .me:not(.watching)")).to_be_visible()
    phone.locator("#bet-seven").click()
    expect(phone.locator("#primary")).to_contain_text("Roll the dice")
    roll_once(phone)
    expect(phone.locator("#hint")).to_contain_text(re.compile(r"You (won 20|lost 5)\b"))
    expect(phone.locator("#headline")).to_contain_text("The roll is ")
    phone.locator("#history button").first.click()
    phone.get_by_role("button", name="Verify this roll").first.click()
    expect(phone.locator(".verify-result")).to_contain_text("the house made it")


def host_in_app(page: Page) -> None:
    page.get_by_role("button", name="New table").click()
    page.get_by_text("More", exact=True).click()
    page.get_by_role("radio", name="Under-over").check()
    page.get_by_role("button", name="Create table").click()
    expect(page.locator("#lobby")).to_contain_text("Under-over")
    expect(page.locator(".how-to-play")).to_have_count(0)
    page.get_by_role("button", name="Start").click()
    expect(page.locator("#dice .die")).to_have_count(2)


def test_game_of_the_guide_is_simulated_and_played(tmp_path: Path, visit: Visit) -> None:
    copy_source(tmp_path)
    commands: list[str] = []
    for language, body in BLOCKS:
        if language == "sh":
            commands += body.splitlines()
        else:
            apply_listing(tmp_path, language, body)
    old, new = (f"NEWEST_RULES = {version}" for version in (NEWEST_RULES, NEWEST_RULES + 1))
    replace_once(tmp_path / "node/game/versions.py", old, new)
    make, netsim, rules, odds, simulate, demo, host = commands
    run_make(tmp_path, make)

    with ExitStack() as stack:
        reader = Reader(tmp_path, stack, source=tmp_path)
        for name in ("Anna", "Carla"):
            create_player(tmp_path / name, name)
        assert re.search(r"bets_settled [1-9]", reader.run_netsim(netsim))
        assert re.search(r"limits +5-500", reader.run("Anna", rules))
        # Of 36 rolls, 15 win 1:1 for under or over, and 6 win 4:1 for seven: each edge is 1/6.
        assert len(re.findall(r":1 +16.6667 %", reader.run("Anna", odds))) == 3
        means = re.findall(r"(\S+) +\S+%", reader.run("Anna", simulate))
        assert [float(mean) < 500 for mean in means] == [True, True], "both strategies bet and lose"
        assert "2 nodes agree" in reader.run("Anna", demo)

        terminal = reader.start("Anna", host)
        link = terminal.read(r":\d+/#invite=\S+(?=\s)")
        play_in_terminal(terminal)
        phone = ask_for_seat(visit(f"http://127.0.0.1{link}"), "Ben")
        play_on_phone(phone)
        host_in_app(visit(reader.start("Carla", "bitcraps").read(r"http://\S+(?=\s)")))
