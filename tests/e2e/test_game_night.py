"""Game nights by clicks alone, with app processes and phones.

Nothing here depends on the dice. Apart from the clicks, the tests only start and kill processes,
copy data directories, carry the host's link to the other devices, and run commands that only
read.
"""

import codecs
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Locator, Page, ViewportSize, expect

from tests.node.processes import wait_until
from tests.node.web.apps import TIMEOUT_SECONDS, App, running_app

pytestmark = pytest.mark.extended

TIMEOUT_MS = TIMEOUT_SECONDS * 1000
CLICKS_MAX = 3
"""The most clicks from opening the app to a QR code, or to a seat in somebody's lobby."""
LAPTOP = ViewportSize(width=1280, height=800)
PHONE = ViewportSize(width=390, height=844)
CLICKS = "Number(sessionStorage.clicks ?? 0)"  # The count outlasts a reload.
COUNT_CLICKS = f"addEventListener('pointerdown', () => sessionStorage.clicks = {CLICKS} + 1, true)"
REBUY_JS = """async () => {
  const { op, submit } = await import("/lib/operations.js");
  const { game } = await import("/lib/store.js");
  return game.rebuy > 0 && Boolean(await submit([op.rebuy()]));
}"""


@dataclass(frozen=True)
class Player:
    name: str
    page: Page

    def button(self, start: str) -> Locator:
        """Return the button whose name starts with `start`, in the top dialog if one is open."""
        dialogs = self.page.locator("dialog[open]")
        scope = dialogs.last if dialogs.count() else self.page
        return scope.get_by_role("button", name=re.compile(f"^{start}"))

    def press(self, *names: str) -> None:
        for name in names:
            self.button(name).click()

    def sees(self, text: str | re.Pattern[str]) -> None:
        self.page.get_by_text(text).locator("visible=true").first.wait_for()

    def type_into(self, label: str, text: str) -> None:
        field = self.page.get_by_label(label)
        field.click()
        field.fill(text)

    def clicks(self) -> int:
        return int(self.page.evaluate(CLICKS))


class Room:
    """Starts the players' devices. A JavaScript error on any of them is added to `errors`."""

    def __init__(self, browser: Browser, root: Path, stack: ExitStack) -> None:
        self._browser, self._root, self._stack = browser, root, stack
        self.apps: dict[str, App] = {}
        self.errors: list[str] = []

    def computer(self, name: str) -> Player:
        self.apps[name] = self._stack.enter_context(running_app(self._root / name, has_key=False))
        return self.open(name, self.apps[name].link, LAPTOP)

    def restore(self, name: str) -> Player:
        """Start a computer whose app is stopped, from a copy of its data directory."""
        app = self.apps[name]
        original = app.data_dir.rename(app.data_dir.with_suffix(".original"))
        shutil.copytree(original, app.data_dir, ignore=shutil.ignore_patterns("*.sock"))
        app.start()
        return self.open(name, app.link, LAPTOP)

    def phone(self, name: str, link: str) -> Player:
        return self.open(name, re.sub(r"//[^:]+", "//127.0.0.1", link, count=1), PHONE)

    def open(self, name: str, link: str, viewport: ViewportSize) -> Player:
        context = self._browser.new_context(viewport=viewport, reduced_motion="reduce")
        self._stack.enter_context(context)
        context.set_default_timeout(TIMEOUT_MS)
        context.add_init_script(COUNT_CLICKS)
        page = context.new_page()
        page.on("pageerror", lambda error: self.errors.append(f"{name}: {error}"))
        page.goto(link)
        return Player(name, page)


@pytest.fixture
def room(browser: Browser, tmp_path: Path) -> Iterator[Room]:
    with ExitStack() as stack:
        yield Room(browser, tmp_path, stack)


def create_table(host: Player) -> str:
    """Open a lobby on the app's first run, and return its link."""
    host.press("New table")
    before = host.clicks()
    host.page.get_by_role("radio", name="Casino").check()
    host.page.get_by_text("More", exact=True).click()
    host.page.get_by_role("radio", name="Relaxed").check()  # No automatic roll on a slow machine.
    optional = host.clicks() - before
    host.press("Create table")
    host.page.get_by_role("img", name="QR code").wait_for()
    assert host.clicks() - optional <= CLICKS_MAX
    return host.page.locator("#lobby-link").text_content() or ""


def join_from_computers(players: Sequence[Player], link: str) -> None:
    """Follow the link, and press Ready once all of these players are in the lobby."""
    for player in players:
        player.type_into("Your name", player.name)
        player.type_into("Invite link", link)
        player.page.get_by_role("button", name="Join", exact=True).click()
        player.sees(f"Welcome, {player.name}.")
        assert player.clicks() <= CLICKS_MAX
    for player in players:
        player.sees(f"{len(players) + 1} players are here")
        player.press("Ready")
        player.sees(f"You\N{RIGHT SINGLE QUOTATION MARK}re in, {player.name}.")


def join_from_phone(player: Player) -> None:
    player.type_into("Your name", player.name)
    player.press("Take a seat")


def bet(player: Player, name: str) -> None:
    """Put the selected chip on a bet, and wait until it lies on the felt."""
    player.page.locator(f'[data-bet="{name}"]:visible').click()
    player.page.locator(f'[data-bet="{name}"].has-chips:visible').wait_for()


def play_one_roll(players: Sequence[Player]) -> None:
    """Everyone presses the gold button for the first roll of a game. All have a Pass bet."""

    def shooters() -> list[Player]:
        text = re.compile("Done|[Rr]oll")
        labels = (player.page.locator("#primary strong", has_text=text) for player in players)
        pairs = zip(players, labels, strict=True)
        return [player for player, label in pairs if "Done" not in label.inner_text()]

    # A page that does not show the others' bets yet can still expect its own player to shoot.
    wait_until(lambda: len(shooters()) == 1)
    (shooter,) = shooters()
    for player in players:
        if player is not shooter:
            player.press("Done betting")
    shooter.press("Roll the dice.*Everyone is ready")
    for player in players:
        player.page.locator("#history button").first.wait_for()


def rebuy(player: Player) -> bool:
    """Rebuy from the player's page, and return False if the player has lost nothing.

    The page has a button for this only once half of the buy-in is lost.
    """
    return bool(player.page.evaluate(REBUY_JS))


def standings_csv(app: App) -> bytes:
    command = [sys.executable, "-P", "-m", "node", "standings", "--csv", f"--data={app.data_dir}"]
    return subprocess.run(command, check=True, capture_output=True, timeout=TIMEOUT_SECONDS).stdout


def downloaded_csv(player: Player) -> bytes:
    with player.page.expect_download() as download:
        player.press("Ledger and charts", "Download CSV", "Close")
    return download.value.path().read_bytes().removeprefix(codecs.BOM_UTF8)


@pytest.mark.long
def test_three_computers_and_three_phones_play_a_game_night(room: Room) -> None:
    anna, ben, carla = computers = [room.computer(name) for name in ("Anna", "Ben", "Carla")]
    link = create_table(anna)
    join_from_computers((ben, carla), link)
    dev, eve, finn = phones = [room.phone(name, link) for name in ("Dev", "Eve", "Finn")]
    for player in phones:
        join_from_phone(player)
    anna.sees("6 players are here")
    anna.press("Start now")

    # No roll wins both the Field and Any 7, so one of these two players can rebuy afterwards.
    for player in (*computers, *phones):
        bet(player, "pass")
    for player, name in ((anna, "any7"), (dev, "field")):
        bet(player, name)
        bet(player, name)
    play_one_roll([*computers, *phones])
    assert rebuy(anna) or rebuy(dev)

    anna.press("Players", ".*Finn", "Remove", "Remove", "Close")
    ben.press("Agree", "Remove")
    finn.sees("removed you")

    room.apps["Carla"].kill()
    carla.page.close()
    anna.press("Waiting for Carla", "Continue without Carla")
    ben.press("Continue without Carla")
    remaining = [anna, ben, dev, eve]
    for player in remaining:
        bet(player, "field")

    anna.press("Players", "End game", "End game")
    ben.press("Agree", "End game")
    for player in remaining:
        player.sees("Ledger and charts")
    csv = standings_csv(room.apps["Anna"])
    assert all(player.name.encode() in csv for player in (*computers, *phones))
    assert downloaded_csv(anna) == csv
    assert downloaded_csv(eve) == csv

    anna.press("Play again")
    ben.sees("Anna proposed the next game")
    ben.press("Play again")
    for player in remaining:
        bet(player, "pass")
        expect(player.page.locator("#rail .stack strong")).to_have_text("995")
    assert room.errors == []


def status_why(app: App) -> str:
    command = [sys.executable, "-P", "-m", "node", "status", "--why", f"--data={app.data_dir}"]
    output = subprocess.check_output(command, text=True, timeout=TIMEOUT_SECONDS)
    return " ".join(output.split())


def start_game(room: Room, *names: str) -> list[Player]:
    host, *others = players = [room.computer(name) for name in names]
    link = create_table(host)
    join_from_computers(others, link)
    host.sees(f"{len(names)} players are here")
    host.press("Start now")
    for player in players:
        bet(player, "pass")
    return players


def chain_of(app: App) -> str:
    return str(app.wait_for_view(lambda view: view.get("chain"))["chain"])


@pytest.mark.long
def test_table_with_two_restored_computers_says_why_and_continues_with_those_who_agree(
    room: Room,
) -> None:
    anna, ben, *stopped = start_game(room, "Anna", "Ben", "Carla", "Dev")
    old_chain = chain_of(room.apps["Anna"])
    for player in stopped:
        player.page.close()
        room.apps[player.name].kill()
    carla, _dev = (room.restore(player.name) for player in stopped)
    room.apps["Anna"].wait_for_view(lambda view: view.get("offline") == [])
    anna.page.keyboard.press("Escape")
    anna.page.locator('[data-bet="field"]:visible').click()
    for player, reason in (
        (anna, "report a restored or copied data directory"),
        (carla, "cannot vote until it has checked with 3 other voting nodes"),
    ):
        player.page.get_by_text(reason).locator("visible=true").first.wait_for(timeout=90_000)
        why = status_why(room.apps[player.name])
        assert reason in why
        assert "type `continue`" in why
    for player in (anna, ben, carla):
        player.press("Continue at a new table")
    anna.press("Start without Dev")
    for player in (ben, carla):
        player.press("Confirm without Dev")
    for player in (anna, ben, carla):
        room.apps[player.name].wait_for_view(lambda view: view.get("chain", old_chain) != old_chain)
        bet(player, "pass")
    play_one_roll([anna, ben, carla])
    assert chain_of(room.apps["Dev"]) == old_chain
    assert room.errors == []


@pytest.mark.long
def test_last_computer_says_why_the_game_is_over_and_can_continue(room: Room) -> None:
    anna, _ben = start_game(room, "Anna", "Ben")
    assert not room.apps["Ben"].call("leave", {}).get("error")
    anna.sees("too few voting players are left")
    assert "too few voting players are left to keep it fair: type" in status_why(room.apps["Anna"])
    room.apps["Ben"].wait_for_stage("home")
    anna.press("Keep stacks and continue")
    bet(anna, "field")
    assert room.errors == []
