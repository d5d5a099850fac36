"""A game night by clicks alone, with app processes and a phone.

Nothing here depends on the dice. Apart from the clicks, the test only starts and kills processes,
turns off the table's timers, carries the host's link to the other devices, and runs a command that
only reads.
"""

import re
import subprocess
import sys
from collections.abc import Sequence

import pytest
from playwright.sync_api import Locator, Route, expect

from tests.e2e.rooms import CLICKS_MAX, Player, Room, downloaded_csv, join_from_phone, room
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import UNTIMED_RULES, wait_until
from tests.node.web.apps import App
from tests.node.web.playing import throw_first_dice

__all__ = ["room"]

pytestmark = pytest.mark.extended


def create_table(host: Player) -> str:
    """Open a lobby on the app's first run, and return its link."""

    def without_timers(route: Route) -> None:
        form = route.request.post_data_json or {}
        route.continue_(post_data=form | {"rules": form["rules"] | UNTIMED_RULES})

    host.page.route("**/app/tables", without_timers, times=1)  # The form cannot turn them off.
    host.press("New table")
    host.page.get_by_role("radio", name="Casino").check()
    host.press("Create table")
    host.page.get_by_role("img", name="QR code").wait_for()
    assert host.clicks() <= CLICKS_MAX + 1  # Casino is not the default.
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


def play_one_roll(players: Sequence[Player]) -> None:
    """Everyone presses the gold button for the first roll of a game. All have a Pass bet."""

    def shooters() -> list[Player]:
        text = re.compile("Done|[Rr]oll")
        labels = (player.page.locator("#primary strong", has_text=text) for player in players)
        pairs = zip(players, labels, strict=True)
        return [player for player, label in pairs if "Done" not in label.inner_text()]

    def is_settled() -> bool:
        """Return True once the other pages name the shooter, whom no later bet can replace."""
        found = shooters()
        others = (each.page.locator("#primary") for each in players if each not in found)
        return len(found) == 1 and all(
            f"{found[0].name} is the shooter" in button.inner_text() for button in others
        )

    # A page that does not show the others' bets yet can still expect its own player to shoot.
    wait_until(is_settled)
    (shooter,) = shooters()
    for player in players:
        if player is not shooter:
            player.press("Done betting")
    throw_first_dice(shooter.page, lambda: shooter.press("Roll the dice.*Everyone is ready"))
    for player in players:
        player.page.locator("#history button").first.wait_for()


def expect_colors(scope: Locator, initials: str) -> None:
    """Expect the avatars with these initials to have the colors in order."""
    for color, initial in enumerate(initials):
        avatar = scope.locator(".avatar:visible", has_text=initial).first
        expect(avatar).to_have_class(re.compile(rf"\bp{color}\b"))


def standings_csv(app: App) -> bytes:
    command = [sys.executable, "-P", "-m", "node", "standings", "--csv", f"--data={app.data_dir}"]
    return subprocess.run(command, check=True, capture_output=True, timeout=TIMEOUT_SECONDS).stdout


def test_three_computers_and_a_phone_play_a_game_night(room: Room) -> None:
    anna, ben, carla = computers = [room.computer(name) for name in ("Anna", "Ben", "Carla")]
    link = create_table(anna)
    join_from_computers((ben, carla), link)
    join_from_phone(dev := room.phone("Dev", link))
    anna.sees("4 players are here")
    expect_colors(carla.page.locator(".arrivals"), "ABC")
    anna.press("Start now")
    for player in (*computers, dev):
        bet(player, "pass")
    play_one_roll([*computers, dev])

    room.apps["Ben"].kill()
    ben.page.close()
    anna.press("Waiting for Ben", "Continue without Ben")
    carla.press("Continue without Ben")
    for player in anna, carla:
        player.sees("2 of 2 computers connected")
        expect_colors(player.page.locator("#players"), "ABC")
    for player in (remaining := (anna, carla, dev)):
        bet(player, "field")

    anna.press("Players", "End game", "End game")
    carla.press("Agree", "End game")
    for player in remaining:
        player.sees("Ledger and charts")
    expect_colors(carla.page.locator("#results .leaders"), "ABC")
    csv = standings_csv(room.apps["Anna"])
    assert all(player.name.encode() in csv for player in (*computers, dev))
    assert downloaded_csv(anna) == downloaded_csv(dev) == csv

    anna.press("Play again")
    carla.sees("Anna proposed the next game")
    carla.press("Play again")
    for player in remaining:
        bet(player, "pass")
        expect(player.page.locator("#rail .stack strong")).to_have_text("995")
    assert room.errors == []
