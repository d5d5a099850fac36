"""Groups in the browser: the next game, a continued game, deleting, and a person's devices.

The rolls are played through the API. Nothing here depends on the dice.
"""

import re

import pytest
from playwright.sync_api import Locator, expect

from tests.e2e.rooms import Player, Room, room
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import UNTIMED_RULES, App, roll_once

__all__ = ["room"]

pytestmark = pytest.mark.extended

AGAINST_THE_FIELD = {
    f"hop {low} {high}": 10 if low == high else 20
    for low in range(1, 7)
    for high in range(low, 7)
    if 5 <= low + high <= 8
}
"""Bets that together win over 100 chips if the Field loses, and otherwise lose 200."""


def play_alone(app: App, nickname: str = "Anna", **settings: object) -> str:
    """Play a game of one roll, go to Home, and return the id of its group."""
    app.open_lobby(nickname, rules=UNTIMED_RULES, **settings)
    app.start_game()
    roll_once({app: {"field": 100}})
    app.call("operations", {"op": "end_game"})
    app.wait_for_view(lambda view: view["ended"])
    return str(app.call("app/home", {})["groups"][0]["id"])


def group_of_created_table(host: Player, app: App) -> str:
    """Send the open form, start the game, go back to Home, and return the game's group."""
    host.press("Create table")
    app.wait_for_stage("lobby")
    app.start_game()
    group = str(app.call("table")["group"])
    app.call("app/home", {})
    return group


def expect_colors(scope: Locator, names: str) -> None:
    """Expect the avatars with these initials to have the colors in order. "-" skips a color."""
    for color, initial in enumerate(names):
        if initial != "-":
            avatar = scope.locator(".avatar:visible", has_text=initial).first
            expect(avatar).to_have_class(re.compile(rf"\bp{color}\b"))


def test_next_game_stays_in_its_group_and_a_new_table_of_that_name_does_not(
    room: Room,
) -> None:
    anna, app = room.computer("Anna"), room.apps["Anna"]
    group = play_alone(app)
    (before,) = app.call("app")["groups"][0]["people"]
    anna.press("Next game of Friday")
    anna.page.get_by_text("More", exact=True).click()
    anna.page.get_by_role("radio", name="Kept").check()
    assert_accessible(anna.page)
    assert group_of_created_table(anna, app) == group
    (row,) = app.call("standings")["game"]["players"]
    assert row["stack"] == before["stack"] != 1_000

    anna.press("New table")
    anna.type_into("Table name", "Friday")
    assert group_of_created_table(anna, app) != group
    expect(anna.page.get_by_role("group", name="Friday")).to_have_count(2)
    assert_accessible(anna.page)
    assert room.errors == []


def test_game_and_then_its_group_are_deleted_by_clicks(room: Room) -> None:
    anna, app = room.computer("Anna"), room.apps["Anna"]
    play_alone(app, name="Office")
    play_alone(app, group=play_alone(app))
    friday = anna.page.get_by_role("group", name="Friday")
    games = friday.get_by_role("button", name="Results")
    expect(games).to_have_count(2)
    people = app.call("app")["groups"][0]["people"]
    friday.get_by_role("button", name="Manage games").click()
    friday.get_by_role("button", name="Delete this game").first.click()
    anna.press("Delete")
    expect(games).to_have_count(1)
    assert app.call("app")["groups"][0]["people"] == people

    anna.press("Delete this group", "Cancel", "Delete this group", "Delete")
    expect(friday).to_have_count(0)
    expect(anna.page.get_by_role("group", name="Office")).to_be_visible()
    assert [group["name"] for group in app.call("standings")["groups"]] == ["Office"]
    assert room.errors == []


@pytest.mark.long
def test_device_counts_under_another_name_and_then_under_its_own_again(
    room: Room,
) -> None:
    anna, _ben = room.computer("Anna"), room.computer("Ben")
    start_table(room, "Anna", "Ben")
    roll_once({room.apps["Anna"]: {"field": 100}, room.apps["Ben"]: {}})
    room.apps["Anna"].call("app/home", {})
    on_home = anna.page.locator("#home .people li")
    expect(on_home).to_have_count(2)
    anna.press("Results")
    sheet = anna.page.get_by_role("dialog")
    sheet.get_by_text("Devices").click()
    assert_accessible(anna.page)
    choice = sheet.get_by_label(f"device {device_of(room.apps['Anna'], 'Ben')}")
    choice.select_option("Anna")
    expect(sheet.locator("tbody").get_by_role("rowheader")).to_have_text(["AAnna (you)"])
    expect(on_home).to_have_count(1)
    choice.select_option(label="The name that it used")
    expect(sheet.locator("tbody").get_by_role("rowheader")).to_have_count(2)
    expect(choice).to_have_value("Ben")
    assert room.errors == []


def device_of(app: App, name: str) -> str:
    (row,) = (row for row in app.call("standings")["game"]["players"] if row["name"] == name)
    return str(row["devices"][0][:8])


def fill_lobby(room: Room, host: str, *others: str) -> None:
    link = room.apps[host].open_lobby(host, rules=UNTIMED_RULES | {"closed": ""})["lobby"]["link"]
    for name in others:
        room.apps[name].join_lobby(name, link)
    for name in others:  # Each has to agree to those who came later.
        app = room.apps[name]
        app.wait_for(lambda state: len(state["lobby"]["players"]) > len(others))
        app.call("app/ready", {})


def start_table(room: Room, *names: str) -> None:
    fill_lobby(room, *names)
    room.apps[names[0]].start_game()
    for name in names:
        room.apps[name].wait_for_stage("table")


@pytest.mark.long
def test_continued_game_keeps_each_color_and_names_the_winner_of_both_tables(
    room: Room,
) -> None:
    anna, ben, carla = (room.computer(name) for name in ("Anna", "Ben", "Carla"))
    ben.page.close()
    apps = {player: room.apps[player.name] for player in (anna, carla)}
    fill_lobby(room, "Anna", "Ben", "Carla")
    for player in apps:
        expect_colors(player.page.locator(".arrivals"), "ABC")
    anna.press("Start now")
    for app in room.apps.values():
        app.wait_for_stage("table")
    roll_once({apps[anna]: {"field": 200}, room.apps["Ben"]: {}, apps[carla]: AGAINST_THE_FIELD})
    for player in apps:
        expect_colors(player.page.locator("#players"), "ABC")
    first = apps[anna].call("table")["view"]
    winner = max(first["players"], key=lambda player: player["net"])["name"]

    room.apps["Ben"].kill()
    anna.press("Waiting for Ben", "Continue without Ben")
    carla.press("Continue without Ben")
    for app in apps.values():
        app.wait_for_view(lambda view: view["chain"] != first["chain"])
    roll_once({app: {"field": 5} for app in apps.values()})  # Both win or lose the same.
    for player, app in apps.items():
        expect_colors(player.page.locator("#players"), "ABC")
        app.call("operations", {"op": "end_game"})
    for player in apps:
        player.sees(f"{winner} wins this game.")
        player.sees("2 rolls")
        expect_colors(player.page.locator("#results .leaders"), "ABC")
    anna.press("Home")
    expect(anna.button("Results")).to_have_count(1)
    assert room.errors == []
