"""Game nights by clicks alone, with app processes and phones.

Nothing here depends on the dice. Apart from the clicks, the tests only start and kill processes,
copy data directories, carry the host's link to the other devices, and run commands that only
read.
"""

import re
import subprocess
import sys
from collections.abc import Sequence

import pytest
from playwright.sync_api import expect

from tests.e2e.rooms import (
    CLICKS_MAX,
    Player,
    Room,
    downloaded_csv,
    join_from_phone,
    rebuy,
    room,
)
from tests.node.processes import wait_until
from tests.node.web.apps import TIMEOUT_SECONDS, App

__all__ = ["room"]

pytestmark = pytest.mark.extended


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


def bet(player: Player, name: str) -> None:
    """Put the selected chip on a bet, and wait until it lies on the felt."""
    player.page.locator(f'[data-bet="{name}"]:visible').click()
    player.page.locator(f'[data-bet="{name}"].has-chips:visible').wait_for()


def play_one_roll(players: Sequence[Player], reason: str = "Everyone is ready") -> None:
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
    shooter.press(f"Roll the dice.*{reason}")
    for player in players:
        player.page.locator("#history button").first.wait_for()


def standings_csv(app: App) -> bytes:
    command = [sys.executable, "-P", "-m", "node", "standings", "--csv", f"--data={app.data_dir}"]
    return subprocess.run(command, check=True, capture_output=True, timeout=TIMEOUT_SECONDS).stdout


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
    for player, name in ((anna, "any7"), (ben, "field")):
        bet(player, name)
        bet(player, name)
    play_one_roll([*computers, *phones])
    assert rebuy(anna) or rebuy(ben)

    anna.press("Players", ".*Finn", "Remove$", "Remove", "Close")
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
        player.press("Continue where the game stopped")
    anna.press("Start without Dev")
    for player in (ben, carla):
        player.press("Confirm without Dev")
    for player in (anna, ben, carla):
        room.apps[player.name].wait_for_view(lambda view: view.get("chain", old_chain) != old_chain)
        bet(player, "pass")
    # The game keeps its clock, so the time to bet may have run out during the stall.
    play_one_roll([anna, ben, carla], "Everyone (is ready|has had time to bet)")
    assert chain_of(room.apps["Dev"]) == old_chain
    assert room.errors == []


@pytest.mark.long
def test_leave_at_two_computers_is_an_absence_and_the_other_can_continue(room: Room) -> None:
    anna, _ben = start_game(room, "Anna", "Ben")
    old_chain = chain_of(room.apps["Anna"])
    assert not room.apps["Ben"].call("leave", {}).get("error")
    anna.button("Continue without Ben").wait_for()
    assert "Anna would be the house" in status_why(room.apps["Anna"])
    room.apps["Ben"].wait_for_stage("home")
    anna.press("Continue without Ben")
    room.apps["Anna"].wait_for_view(lambda view: view.get("chain", old_chain) != old_chain)
    bet(anna, "field")
    assert room.errors == []
